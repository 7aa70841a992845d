package io.quorate;

import java.nio.ByteBuffer;
import java.util.List;

/** The answer to a request of a {@link PolledClient}. The next poll overwrites it. */
public final class Answer {
  private final Delivery delivery;

  Answer(Delivery delivery) {
    this.delivery = delivery;
  }

  /** Returns the id that sending the request returned. */
  public long request() {
    return delivery.field(0);
  }

  /** Returns the sequence number of a command's log entry. */
  public long sequence() {
    return delivery.field(1);
  }

  /** Returns whether the request was rejected. The bytes are then the rejection's payload. */
  public boolean isRejected() {
    return rejection() >= 0;
  }

  /** Returns the rejection's code, or -1. Codes from 0xFF00 are the engine's. */
  public int rejection() {
    return (int) delivery.field(2);
  }

  /**
   * Returns a direct, little-endian buffer with the reply from index 0 to its limit. Wrap it anew
   * for each answer, because a longer reply may come in another buffer.
   */
  public ByteBuffer buffer() {
    return delivery.buffer();
  }

  /** Returns the reply's length in bytes. */
  public int length() {
    return delivery.length();
  }

  /** Returns a copy of the reply. */
  public byte[] bytes() {
    return delivery.copy();
  }

  /** Returns a copy of the reply to each command of a batch. */
  public List<byte[]> items() {
    return Bytes.split(bytes());
  }
}
