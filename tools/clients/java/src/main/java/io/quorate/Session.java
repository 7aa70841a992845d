package io.quorate;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import java.util.function.LongFunction;

/** A native shared client, which is freed once it is closed and has no request left. */
final class Session {
  private static final int REQUESTS_MAX = 1 << 20;

  /** With this many incomplete futures there is no room, because the actions are too slow. */
  private static final int BACKLOG_MAX = 1 << 16;

  final Completer completer;
  private final AtomicInteger incomplete = new AtomicInteger();
  private final CountDownLatch ended = new CountDownLatch(1);

  /** Orders submitting, closing and freeing. A monitor would pin virtual threads. */
  private final ReentrantLock lock = new ReentrantLock();

  /** It is 0 after the client was freed. */
  private long address;

  /** The token that announces the next events, once there is a listener. */
  private Long eventToken;

  private volatile boolean isClosed;
  private boolean usesCompleter = true;

  /** With a {@code gateway} of 0, the client has a socket and a native thread of its own. */
  Session(Completer completer, long gateway, long config) {
    this.completer = completer;
    address = Native.sharedNew(completer.results.address, gateway, config);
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
  Request submit(
      int operation, byte[] bytes, boolean isJson, long timeoutNanos, long deadlineNanos,
      Demand demand) {
    boolean isCommand = operation == Native.COMMAND || operation == Native.BATCH;
    Request request = new Request(this, isCommand, isJson);
    Long token = completer.newToken();
    boolean isQueued = false;
    lock.lock();
    incomplete.incrementAndGet();
    try {
      checkOpen();
      if (operation != Native.CLOSE && operation != Native.END_SESSION) {
        checkLimits();
      }
      completer.expect(token, request);
      Native.sharedSubmit(
          address, token, operation, bytes, bytes.length, isJson, timeoutNanos, deadlineNanos,
          demand.withinNanos, demand.atLeast, demand.waitNanos, demand.node);
      isQueued = true;
    } catch (QuorateException refusal) {
      request.fail(refusal);
    } finally {
      try {
        if (!isQueued) {
          withdraw(token, isCommand);
        }
      } finally {
        lock.unlock();
      }
    }
    return request;
  }

  /** The caller holds the lock, so that no other thread's command can pass the unsent one. */
  private void withdraw(Long token, boolean isCommand) {
    completer.forget(token);
    countEnd();
    if (isCommand) {
      reportUnsent();
    }
    freeIfDone();
  }

  private void checkOpen() {
    if (isClosed) {
      throw new IllegalStateException("the client is closed");
    }
  }

  private void checkLimits() {
    if (incomplete.get() > REQUESTS_MAX) {
      throw new NotSentException(REQUESTS_MAX + " futures are already incomplete");
    }
    if (completer.isOutOfThreads()) {
      throw new NotSentException(Completer.TOO_MANY_THREADS);
    }
  }

  /** Makes a native call that does not wait. */
  <T> T call(LongFunction<T> function) {
    lock.lock();
    try {
      checkOpen();
      return function.apply(address);
    } finally {
      lock.unlock();
    }
  }

  boolean hasRoom() {
    return call(Native::sharedHasRoom) && incomplete.get() < BACKLOG_MAX;
  }

  /** Tells the native client of a command that it will not get. */
  void reportUnsent() {
    lock.lock();
    try {
      if (address != 0) {
        Native.sharedReportUnsent(address);
      }
    } finally {
      lock.unlock();
    }
  }

  void listen(Consumer<SessionEvent> listener) {
    lock.lock();
    try {
      checkOpen();
      if (eventToken != null) {
        throw new IllegalStateException("the client already has an event listener");
      }
      new EventPump(this, listener).arm();
    } finally {
      lock.unlock();
    }
  }

  /** Runs the task once, when there is an event. */
  void watchEvents(Completer.Task task) {
    lock.lock();
    try {
      if (address != 0) {
        eventToken = completer.newToken();
        completer.expect(eventToken, task);
        Native.sharedWatchEvents(address, eventToken);
      }
    } finally {
      lock.unlock();
    }
  }

  boolean nextEvent(Delivery delivery) {
    lock.lock();
    try {
      return address != 0 && Native.sharedNextEvent(address, delivery.address);
    } finally {
      lock.unlock();
    }
  }

  /** Starts to close, without waiting. The earlier requests have their own timeouts. */
  void close() {
    lock.lock();
    try {
      if (!isClosed) {
        submit(Native.CLOSE, new byte[0], false, Long.MAX_VALUE, 0, Demand.ANY);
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

  /**
   * Like {@link #release}, but frees the native client at once. A named session's requests have no
   * deadline until then. Their results still arrive.
   */
  void abandon() {
    lock.lock();
    try {
      isClosed = true;
      freeClient();
    } finally {
      lock.unlock();
    }
    freeIfDone();
  }

  void awaitEnd(long timeoutNanos) throws InterruptedException {
    if (completer.await(ended, timeoutNanos)) {
      completer.awaitEndIfUnused(timeoutNanos);
    }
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
      freeClient();
      if (usesCompleter) {
        usesCompleter = false;
        completer.release();
      }
    } finally {
      lock.unlock();
    }
    ended.countDown();
  }

  private void freeClient() {
    if (address != 0) {
      if (eventToken != null) {
        completer.forget(eventToken);
      }
      Native.sharedFree(address);
      address = 0;
    }
  }
}
