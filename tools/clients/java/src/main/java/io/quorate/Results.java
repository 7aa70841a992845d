package io.quorate;

import java.lang.ref.Reference;
import java.nio.ByteBuffer;

/**
 * Reads the native queue of results, which delivers many of them in one call; see results.rs. One
 * thread uses it at a time. A method that runs out of heap can be called again.
 */
final class Results {
  private static final int BATCH_BYTES = 16 << 10;
  private static final int SEQUENCE_AT = 8;
  private static final int LENGTH_AT = 16;
  private static final int REPLY_AT = 24;

  private final Delivery delivery = new Delivery(BATCH_BYTES);
  private final ByteBuffer batch = delivery.buffer();

  /** The native queue. Its owner frees it. */
  final long address = Native.resultsNew();

  /** The offsets of the current record, and of the end of the batch. */
  private int at;
  private int end;

  /** Returns whether there is a current result, after a wait of at most {@code waitNanos}. */
  boolean await(long waitNanos) {
    if (at == end) {
      end = (int) Native.resultsAwait(address, delivery.address, waitNanos);
      at = 0;
      Reference.reachabilityFence(delivery);
    }
    return at < end;
  }

  long token() {
    return batch.getLong(at);
  }

  /** Returns the current result, or throws it if it is a failure. */
  Reply reply() {
    int length = replyLength();
    if (length < 0) {
      byte[] bytes = Native.resultsTake(address, delivery.address);
      return new Reply(bytes, delivery.field(0), (int) delivery.field(1), delivery.field(2));
    }
    byte[] bytes = new byte[length];
    batch.get(at + REPLY_AT, bytes);
    return new Reply(bytes, batch.getLong(at + SEQUENCE_AT), -1, -1);
  }

  /** Discards the current result. */
  void advance() {
    at += REPLY_AT + Math.max(0, replyLength());
  }

  /** Returns -1 if the batch leaves the result out. */
  private int replyLength() {
    return (int) batch.getLong(at + LENGTH_AT);
  }
}
