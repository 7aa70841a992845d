package io.quorate;

import java.nio.ByteBuffer;

/** The result of a command of a replaced client. See {@link Takeover#replies}. */
public final class StoredReply {
  private final long number;
  private final long sequence;
  private final int rejection;
  private final byte[] bytes;

  StoredReply(ByteBuffer fields) {
    number = fields.getLong();
    sequence = fields.getLong();
    rejection = fields.getInt();
    bytes = new byte[Math.toIntExact(fields.getLong())];
    fields.get(bytes);
  }

  /** Returns the command's number in the session, from 1. */
  public long number() {
    return number;
  }

  /** Returns the sequence number of the command's log entry. */
  public long sequence() {
    return sequence;
  }

  /** Returns whether the command was rejected. The bytes are then the rejection's payload. */
  public boolean isRejected() {
    return rejection >= 0;
  }

  /** Returns the rejection's code, or -1. */
  public int rejection() {
    return rejection;
  }

  /** Returns the reply, without copying it. See also {@link Schema#storedReply}. */
  public byte[] bytes() {
    return bytes;
  }
}
