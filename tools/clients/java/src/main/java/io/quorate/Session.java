package io.quorate;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.ReentrantLock;

/** A native shared client, which is freed once it is closed and has no request left. */
final class Session {
  private static final int REQUESTS_MAX = 1 << 20;

  final Completer completer;
  private final AtomicInteger incomplete = new AtomicInteger();
  private final CountDownLatch ended = new CountDownLatch(1);

  /** Orders submitting, closing and freeing. A monitor would pin virtual threads. */
  private final ReentrantLock lock = new ReentrantLock();

  /** It is 0 after the client was freed. */
  private long address;

  private volatile boolean isClosed;

  /** With a {@code gateway} of 0, the client has a socket and a native thread of its own. */
  Session(Completer completer, long gateway, long config) {
    this.completer = completer;
    address = Native.sharedNew(completer.results, gateway, config);
    completer.retain();
  }

  /** Creates a session that belongs to no gateway. */
  static Session alone(long config) {
    Completer completer = Completer.start();
    try {
      return new Session(completer, 0, config);
    } finally {
      completer.release();
    }
  }

  /** A request that cannot be queued has failed by the time that this returns. */
  Request submit(int operation, byte[] bytes, boolean isJson, long timeoutNanos, Demand demand) {
    boolean isCommand = operation == Native.COMMAND || operation == Native.BATCH;
    Request request = new Request(this, isCommand, isJson);
    Long token = completer.newToken();
    boolean isQueued = false;
    lock.lock();
    incomplete.incrementAndGet();
    try {
      if (isClosed) {
        throw new IllegalStateException("the client is closed");
      }
      if (operation != Native.CLOSE) {
        checkLimits();
      }
      completer.expect(token, request);
      Native.sharedSubmit(
          address, token, operation, bytes, isJson, timeoutNanos,
          demand.withinNanos, demand.atLeast, demand.waitNanos, demand.node);
      isQueued = true;
    } catch (QuorateException refusal) {
      request.fail(refusal);
    } finally {
      lock.unlock();
      if (!isQueued) {
        completer.forget(token);
        countEnd();
        freeIfDone();
      }
    }
    return request;
  }

  private void checkLimits() {
    if (incomplete.get() > REQUESTS_MAX) {
      throw new NotSentException(REQUESTS_MAX + " futures are already incomplete");
    }
    if (completer.isOutOfThreads()) {
      throw new NotSentException(Completer.TOO_MANY_THREADS);
    }
  }

  /** Starts to close, without waiting. The earlier requests have their own timeouts. */
  void close() {
    lock.lock();
    try {
      if (!isClosed) {
        submit(Native.CLOSE, null, false, Long.MAX_VALUE, Demand.ANY);
        isClosed = true;
      }
    } finally {
      lock.unlock();
    }
  }

  /** Accepts no more requests. The native client closes the session, unless it has a ticket. */
  void release() {
    lock.lock();
    isClosed = true;
    lock.unlock();
    freeIfDone();
  }

  void awaitEnd() throws InterruptedException {
    if (ended.getCount() > 0) {
      completer.beforeBlocking();
      ended.await();
    }
    completer.awaitEndIfUnused();
  }

  /** Counts a request that has ended. Call {@link #freeIfDone} next. */
  void countEnd() {
    incomplete.decrementAndGet();
  }

  void freeIfDone() {
    if (!isClosed || incomplete.get() > 0) {
      return;
    }
    lock.lock();
    try {
      if (address != 0) {
        Native.sharedFree(address);
        address = 0;
        completer.release();
      }
    } finally {
      lock.unlock();
    }
    ended.countDown();
  }
}
