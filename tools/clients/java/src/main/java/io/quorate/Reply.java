package io.quorate;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.OptionalInt;

/** The service's reply to a request of a {@link Client} or {@link JsonClient}. */
public final class Reply {
  private final byte[] bytes;
  private final long sequence;
  private final int node;
  private final long stalenessNanos;

  Reply(byte[] bytes, long sequence, int node, long stalenessNanos) {
    this.bytes = bytes;
    this.sequence = sequence;
    this.node = node;
    this.stalenessNanos = stalenessNanos;
  }

  /** Returns the reply, without copying it. */
  public byte[] bytes() {
    return bytes;
  }

  /** Returns a new little-endian view of the reply. */
  public ByteBuffer buffer() {
    return ByteBuffer.wrap(bytes).order(ByteOrder.LITTLE_ENDIAN);
  }

  /** Decodes the reply as UTF-8. For a {@link JsonClient}, this is the JSON. */
  public String text() {
    return Bytes.text(bytes);
  }

  /** Returns the reply to each command of {@link Client#executeBatch}. */
  public List<byte[]> items() {
    return Bytes.split(bytes);
  }

  /** Returns a command's log entry, or the last entry that a local read reflects. */
  public long sequence() {
    return sequence;
  }

  /** Returns the node that answered a local read. */
  public OptionalInt node() {
    return node < 0 ? OptionalInt.empty() : OptionalInt.of(node);
  }

  /** Returns an upper bound of a local read's staleness, if the node knows one. */
  public Optional<Duration> staleness() {
    return stalenessNanos < 0 ? Optional.empty() : Optional.of(Duration.ofNanos(stalenessNanos));
  }
}
