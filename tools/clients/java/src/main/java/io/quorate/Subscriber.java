package io.quorate;

import java.time.Duration;
import java.util.function.Function;

/**
 * Reads one output stream in order, without gaps or repeats, and moves to another node when its
 * node fails. Polling allocates nothing. While the program does not poll, a native thread keeps the
 * connection going.
 *
 * <p>One thread at a time may use the subscriber, and any thread may close it. A call that overlaps
 * another, or finds the subscriber closed, throws {@link IllegalStateException}.
 */
public final class Subscriber implements AutoCloseable {
  /** In place of a stream's name: every stream that the credential permits, in log order. */
  public static final String ALL_STREAMS = "*";

  private final Handle handle;
  private final Message message;
  private final Waits.Step receive;

  private Subscriber(long address, String stream) {
    handle = new Handle("subscriber", address, Native::subscriberFree);
    message = new Message(handle, new Delivery(), stream);
    receive = message::receive;
  }

  /**
   * Subscribes to a stream such as {@code trades} or {@code @alice}. It waits until the start is
   * fixed, so that no later message is missed. If no node accepts the subscription within the
   * timeout, the first poll throws.
   *
   * @throws ConfigException if the client file has no output address, or a file is unusable
   * @throws IllegalArgumentException if the stream's name or the position is invalid
   */
  public static Subscriber open(Config config, String stream, Start start)
      throws InterruptedException {
    Function<Long, Subscriber> subscribe =
        file -> new Subscriber(start.subscribe(file, stream), stream);
    Subscriber subscriber = config.create(subscribe, Subscriber::close);
    try {
      Waits.await(subscriber.handle, Native::subscriberAwaitStart, Long.MAX_VALUE);
      return subscriber;
    } catch (InterruptedException | RuntimeException failure) {
      subscriber.close();
      throw failure;
    }
  }

  /**
   * Returns the next message, or null. Never blocks. An exception skips no message, and the next
   * call tries again.
   *
   * @throws UnavailableException if no node has served the stream for the configured timeout
   * @throws DeniedException if the credential does not allow reading the stream
   * @throws TooOldException if retention has deleted the next message
   * @throws CutException if the cluster has lost messages that were already read
   */
  public Message poll() {
    long address = handle.enter();
    try {
      return receive.await(address, 0) ? message : null;
    } finally {
      handle.exit();
    }
  }

  /** Like {@link #poll()}, but waits up to {@code timeout}. An interrupt loses no message. */
  public Message poll(Duration timeout) throws InterruptedException {
    return Waits.await(handle, receive, Waits.nanos(timeout)) ? message : null;
  }

  /**
   * Returns the position after everything that has been returned, or null while a message is
   * waiting and before the first login. For {@link #ALL_STREAMS} it also passes the messages that
   * the subscriber may not read. Save it whenever a poll returns nothing, so that retention does
   * not overtake a quiet subscriber.
   */
  public String progress() {
    byte[] position = handle.call(Native::subscriberProgress);
    return position == null ? null : Bytes.text(position);
  }

  /**
   * Reports that the program has stored the messages through {@code number} for good. For all
   * streams, that is an overall number. From the first call on, nodes measure the margin from it.
   */
  public void commit(long number) {
    if (number < 0) {
      throw new IllegalArgumentException("number is " + number + "; expected 0 or more");
    }
    long address = handle.enter();
    try {
      Native.subscriberCommit(address, number);
    } finally {
      handle.exit();
    }
  }

  /** Returns whether all messages that existed at the first connection have been returned. */
  public boolean isCaughtUp() {
    long address = handle.enter();
    try {
      return Native.subscriberIsCaughtUp(address);
    } finally {
      handle.exit();
    }
  }

  /** Disconnects. Later calls do nothing. */
  @Override
  public void close() {
    handle.close(message::keepPosition);
  }
}
