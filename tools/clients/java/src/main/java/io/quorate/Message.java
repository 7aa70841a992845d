package io.quorate;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** One message of a {@link Subscriber}. The next poll overwrites it. */
public final class Message {
  private final Handle subscriber;
  private final Delivery delivery;
  private final List<String> streams = new ArrayList<>();
  private final CompletableFuture<byte[]> lastPosition = new CompletableFuture<>();

  Message(Handle subscriber, Delivery delivery, String stream) {
    this.subscriber = subscriber;
    this.delivery = delivery;
    streams.add(stream);
  }

  /** Polls once. The native library numbers the streams in the order in which they first occur. */
  boolean receive(long address, long waitNanos) {
    boolean hasArrived = delivery.receive(Native::subscriberPoll, address, waitNanos);
    if (delivery.moreField(0) == streams.size()) {
      streams.add(Bytes.text(Native.subscriberStream(address)));
    }
    return hasArrived;
  }

  /** Returns the name of the stream on which the message was published. */
  public String stream() {
    return streams.get((int) delivery.moreField(0));
  }

  /**
   * Returns the number that {@link Start} and the exceptions refer to. It differs from {@link
   * #number} for {@link Subscriber#ALL_STREAMS}, where it counts the messages of all streams.
   */
  public long overallNumber() {
    return delivery.moreField(1);
  }

  /**
   * For {@link Subscriber#ALL_STREAMS}, returns whether this is the last message of its log entry.
   * If not, the next one has already arrived. Always false for a subscriber of one stream.
   */
  public boolean endsEntry() {
    return delivery.moreField(2) != 0;
  }

  /** Returns the number in the stream, from 1 without gaps. */
  public long number() {
    return delivery.field(0);
  }

  /** Returns the history that the number belongs to. It changes when numbers may be reused. */
  public long generation() {
    return delivery.field(1);
  }

  /** Returns the log entry that published the message, or 0 if that was below feature level 4. */
  public long sequence() {
    return delivery.field(2);
  }

  /** Returns that entry's cluster time in nanoseconds since 1970, or 0 likewise. */
  public long timestampNanos() {
    return delivery.field(3);
  }

  /**
   * Returns the text for {@link Start#after}. To process each message exactly once across restarts,
   * save it in the same transaction as the message's effect.
   */
  public String position() {
    try {
      return Bytes.text(subscriber.call(Native::subscriberPosition));
    } catch (IllegalStateException failure) {
      if (!subscriber.isClosed()) {
        throw failure;
      }
      return Bytes.text(lastPosition.join());
    }
  }

  /** A program must be able to save the position even if another thread has just closed. */
  void keepPosition(long address) {
    lastPosition.completeAsync(() -> Native.subscriberPosition(address), Runnable::run);
  }

  /**
   * Returns a direct, little-endian buffer with the message from index 0 to its limit. Wrap it anew
   * for each message, because a longer one may come in another buffer.
   */
  public ByteBuffer buffer() {
    return delivery.buffer();
  }

  /** Returns the message's length in bytes. */
  public int length() {
    return delivery.length();
  }

  /** Returns a copy of the message. */
  public byte[] bytes() {
    return delivery.copy();
  }
}
