package io.quorate;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture.AsynchronousCompletionTask;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;

/**
 * The native shared client, and the thread that completes its futures. That thread frees the client
 * once it is closed and has no request left. A dependent action that waits for a future may be
 * waiting for its own thread, so a successor then takes over.
 */
final class Session {
  private static final int REQUESTS_MAX = 1 << 20;
  private static final int THREADS_MAX = 1024;
  private static final String TOO_MANY_THREADS =
      THREADS_MAX + " dependent actions already wait for futures; use thenCompose";
  private static final long WATCH_NANOS_MIN = 500_000;

  /** An exiting JVM waits for threads in native code, so even an idle one must return soon. */
  private static final long WAIT_NANOS = 100_000_000;

  private final Delivery delivery = new Delivery();
  private final Map<Long, Request> requests = new ConcurrentHashMap<>();
  private final CountDownLatch ended = new CountDownLatch(1);
  private final AtomicInteger threads = new AtomicInteger();
  private final long address;

  /** Orders submitting and closing. A monitor would pin virtual threads. */
  private final ReentrantLock lock = new ReentrantLock();

  /** The request whose actions are running. The thread that clears it completes the next one. */
  private final AtomicReference<Request> acting = new AtomicReference<>();

  private long lastToken;
  private volatile boolean isClosed;
  private volatile Thread completer;

  private Session(long config) {
    address = Native.sharedNew(config);
  }

  static Session start(long config) {
    Session session = new Session(config);
    Waits.daemon("quorate-completions", session::completeRequests).start();
    try {
      Waits.daemon("quorate-watch", session::watchActions).start();
    } catch (OutOfMemoryError noThread) {
      session.release();
      throw noThread;
    }
    ExitHook.SESSIONS.add(session);
    return session;
  }

  Request submit(int operation, byte[] bytes, boolean isJson, long timeoutNanos, Demand demand) {
    boolean isCommand = operation == Native.COMMAND || operation == Native.BATCH;
    Request request = new Request(this, isCommand, isJson);
    lock.lock();
    long token = ++lastToken;
    try {
      if (isClosed) {
        throw new IllegalStateException("the client is closed");
      }
      if (requests.size() >= REQUESTS_MAX) {
        request.fail(new NotSentException(REQUESTS_MAX + " futures are already incomplete"));
        return request;
      }
      if (operation != Native.CLOSE && Thread.currentThread() == completer && !canAddThread()) {
        request.fail(new NotSentException(TOO_MANY_THREADS));
        return request;
      }
      requests.put(token, request);
      Native.sharedSubmit(
          address, token, operation, bytes, isJson, timeoutNanos,
          demand.withinNanos, demand.atLeast, demand.waitNanos, demand.node);
      return request;
    } catch (RuntimeException | Error notQueued) {
      requests.remove(token);
      throw notQueued;
    } finally {
      lock.unlock();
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
  }

  void awaitEnd() throws InterruptedException {
    beforeBlocking();
    ended.await();
  }

  List<Request> incomplete() {
    return List.copyOf(requests.values());
  }

  /** Starts a successor at once, if the caller is a dependent action. */
  void beforeBlocking() {
    Request request = acting.get();
    if (request != null && Thread.currentThread() == completer) {
      if (!canAddThread()) {
        throw new IllegalStateException(TOO_MANY_THREADS);
      }
      startSuccessor(request);
    }
  }

  /**
   * Notices waits for futures that are not a {@link Stage}, such as that of {@code allOf}. Waits
   * for locks and queues start no successor, which would reorder the actions.
   */
  private void watchActions() {
    long pauseNanos = WATCH_NANOS_MIN;
    while (ended.getCount() > 0) {
      // An interrupt would end every later pause at once.
      Thread.interrupted();
      LockSupport.parkNanos(pauseNanos);
      pauseNanos = Math.min(2 * pauseNanos, WAIT_NANOS);
      Request request = acting.get();
      if (request != null
          && LockSupport.getBlocker(completer) instanceof AsynchronousCompletionTask
          && canAddThread()) {
        try {
          startSuccessor(request);
          pauseNanos = WATCH_NANOS_MIN;
        } catch (OutOfMemoryError noThread) {
          pauseNanos = WAIT_NANOS;
        }
      }
    }
  }

  private boolean canAddThread() {
    return threads.get() < THREADS_MAX;
  }

  private void startSuccessor(Request blocked) {
    Runnable takeOver = () -> {
      if (acting.compareAndSet(blocked, null)) {
        completeRequests();
      }
    };
    Waits.daemon("quorate-completions", takeOver).start();
  }

  private void completeRequests() {
    threads.incrementAndGet();
    completer = Thread.currentThread();
    while (!isClosed || !requests.isEmpty()) {
      Request request = requests.remove(Native.sharedAwait(address, WAIT_NANOS));
      if (request != null && !complete(request)) {
        threads.decrementAndGet();
        return;
      }
    }
    Native.sharedFree(address);
    ExitHook.SESSIONS.remove(this);
    ended.countDown();
  }

  /** Returns false if a successor has taken over. */
  private boolean complete(Request request) {
    Reply reply = null;
    Throwable failure = null;
    try {
      reply = new Reply(Native.sharedTake(address, delivery.address), delivery);
    } catch (RuntimeException | Error thrown) {
      failure = thrown;
    }
    acting.set(request);
    if (failure == null) {
      request.complete(reply);
    } else {
      request.fail(failure);
    }
    request.hasEnded = true;
    return acting.compareAndSet(request, null);
  }
}
