package io.quorate;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture.AsynchronousCompletionTask;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;

/**
 * The thread that completes the futures of one client, or of all clients of a gateway.
 *
 * <p>A dependent action that waits for a future may be waiting for its own thread, so a successor
 * thread then takes over.
 *
 * <p>Any step can fail because another part of the program has filled the heap. The queue
 * therefore keeps a result until its task has it, and every step can be repeated.
 */
final class Completer {
  private static final int THREADS_MAX = 1024;
  static final String TOO_MANY_THREADS =
      THREADS_MAX + " dependent actions already wait for futures; use thenCompose";
  private static final long WATCH_NANOS_MIN = 500_000;

  /** An exiting JVM waits for threads in native code, so even an idle one must return soon. */
  private static final long WAIT_NANOS = 100_000_000;

  /** Each failed allocation costs a full collection, so attempts are spaced out. */
  private static final long RETRY_NANOS = 50_000_000;

  /** The least time that closing gives one action, however short the client's timeout is. */
  private static final long ACTION_NANOS_MIN = 1_000_000_000;

  /** What to do when a token arrives. The thread repeats a method that has thrown. */
  interface Task {
    /** Copies the current result. It runs no code of the program. */
    void take(Results results);

    /** Runs the program's actions. */
    void finish();

    /** Ends whatever {@link #finish} may have left incomplete when it threw {@code cause}. */
    void recover(Throwable cause);

    /** Called after the actions have returned, or once a successor has taken over from them. */
    void retire();
  }

  private final Map<Long, Task> tasks = new ConcurrentHashMap<>();
  private final AtomicLong lastToken = new AtomicLong();
  private final AtomicInteger threads = new AtomicInteger();
  private final CountDownLatch ended = new CountDownLatch(1);
  private final Thread watcher = Waits.daemon("quorate-watch", this::watchActions);

  /** The task whose actions are running. The thread that clears it continues with the next one. */
  private final AtomicReference<Task> acting = new AtomicReference<>();

  /** Its native queue is valid until the last user has called {@link #release}. */
  final Results results = new Results();

  private int users = 1;
  private volatile boolean isStopping;
  private volatile Thread current;

  /** The last task that a closing thread saw running, and since when. */
  private Task watched;

  private long watchedSince;

  private Completer() {}

  /** Starts the threads. The caller is the first user. */
  static Completer start() {
    Completer completer = new Completer();
    Waits.daemon("quorate-completions", () -> completer.completeTasks(null)).start();
    try {
      completer.watcher.start();
      ExitHook.add(completer);
    } catch (OutOfMemoryError noThread) {
      completer.release();
      throw noThread;
    }
    return completer;
  }

  /** Adds a user. The caller must already be one. */
  synchronized void retain() {
    users++;
  }

  /** Removes a user. The threads end after the last one. */
  synchronized void release() {
    if (--users == 0) {
      isStopping = true;
      Native.resultsWake(results.address);
    }
  }

  /** Waits for the threads to end, unless they still have a user. */
  void awaitEndIfUnused(long timeoutNanos) throws InterruptedException {
    if (isStopping && await(ended, timeoutNanos)) {
      current.join();
      watcher.join();
    }
  }

  /**
   * Waits for something that this thread must do. Returns false if one action has held it up for
   * the timeout, because that action may be waiting for the caller.
   */
  boolean await(CountDownLatch done, long timeoutNanos) throws InterruptedException {
    if (done.getCount() > 0) {
      beforeBlocking();
    }
    while (done.getCount() > 0) {
      if (actionNanos() > Math.max(timeoutNanos, ACTION_NANOS_MIN)) {
        System.err.println(
            "quorate: warning: closing no longer waits for a dependent action that has run for"
                + " longer than the timeout; the remaining futures complete after it returns");
        return false;
      }
      done.await(WAIT_NANOS, TimeUnit.NANOSECONDS);
    }
    return true;
  }

  /** It is shared, so that the clients of a gateway do not each wait for the same action. */
  private synchronized long actionNanos() {
    Task task = acting.get();
    if (task == null || task != watched) {
      watched = task;
      watchedSince = System.nanoTime();
    }
    return System.nanoTime() - watchedSince;
  }

  /** Returns the token boxed, so that {@link #forget} works while the heap is full. */
  Long newToken() {
    return lastToken.incrementAndGet();
  }

  void expect(Long token, Task task) {
    tasks.put(token, task);
  }

  void forget(Long token) {
    tasks.remove(token);
  }

  List<Task> incomplete() {
    return List.copyOf(tasks.values());
  }

  /** Whether the caller is a dependent action that could not wait for another future. */
  boolean isOutOfThreads() {
    return Thread.currentThread() == current && !canAddThread();
  }

  /** Starts a successor at once, if the caller is a dependent action. */
  void beforeBlocking() {
    Task task = acting.get();
    if (task != null && Thread.currentThread() == current) {
      if (!canAddThread()) {
        throw new IllegalStateException(TOO_MANY_THREADS);
      }
      startSuccessor(task);
    }
  }

  /**
   * Notices waits for futures that are not a {@link Stage}, such as that of {@code allOf}. Waits
   * for locks and queues start no successor, which would reorder the actions.
   */
  private void watchActions() {
    long pauseNanos = WATCH_NANOS_MIN;
    while (!isStopping || ended.getCount() > 0) {
      try {
        pause(pauseNanos);
        pauseNanos = Math.min(2 * pauseNanos, WAIT_NANOS);
        Task task = acting.get();
        if (task != null
            && LockSupport.getBlocker(current) instanceof AsynchronousCompletionTask
            && canAddThread()) {
          startSuccessor(task);
          pauseNanos = WATCH_NANOS_MIN;
        }
      } catch (OutOfMemoryError full) {
        pauseNanos = WAIT_NANOS;
      }
    }
  }

  private boolean canAddThread() {
    return threads.get() < THREADS_MAX;
  }

  private void startSuccessor(Task blocked) {
    Runnable takeOver = () -> {
      if (acting.compareAndSet(blocked, null)) {
        completeTasks(blocked);
      }
    };
    Waits.daemon("quorate-completions", takeOver).start();
  }

  private void completeTasks(Task blocked) {
    Task finished = blocked;
    boolean isCounted = false;
    long pauseNanos = 0;
    while (true) {
      try {
        // The pause is inside the block, because linking its first call can allocate.
        if (pauseNanos > 0) {
          pause(pauseNanos);
          pauseNanos = 0;
        }
        if (!isCounted) {
          current = Thread.currentThread();
          threads.incrementAndGet();
          isCounted = true;
        }
        if (finished != null) {
          finished.retire();
          finished = null;
        }
        if (isStopping) {
          end();
          return;
        }
        Task task = takeNext();
        if (task != null && !finish(task)) {
          break;
        }
        finished = task;
      } catch (OutOfMemoryError full) {
        pauseNanos = RETRY_NANOS;
      }
    }
    threads.decrementAndGet();
  }

  private Task takeNext() {
    if (!results.await(WAIT_NANOS)) {
      return null;
    }
    Long token = results.token();
    Task task = tasks.get(token);
    if (task != null) {
      task.take(results);
    }
    results.advance();
    if (task != null) {
      acting.set(task);
      try {
        tasks.remove(token);
      } catch (OutOfMemoryError full) {
        // The map allocates only for its size counter, after it has removed the entry.
      }
    }
    return task;
  }

  /** Never throws. Returns false if a successor has taken over. */
  private boolean finish(Task task) {
    Throwable escaped = null;
    while (true) {
      try {
        if (escaped != null) {
          pause(RETRY_NANOS);
        }
        // As in an executor, the interrupt of one task does not reach the next.
        Thread.interrupted();
        if (escaped == null || escaped instanceof OutOfMemoryError) {
          task.finish();
        }
        if (escaped != null) {
          task.recover(escaped);
        }
        return acting.compareAndSet(task, null);
      } catch (RuntimeException | Error thrown) {
        escaped = thrown;
      }
    }
  }

  private void end() {
    ExitHook.remove(this);
    // The last user may still be waking the queue.
    synchronized (this) {
      if (users == 0) {
        Native.resultsFree(results.address);
        users = -1;
      }
    }
    ended.countDown();
    LockSupport.unpark(watcher);
  }

  private static void pause(long nanos) {
    // An interrupt would end every later pause at once.
    Thread.interrupted();
    LockSupport.parkNanos(nanos);
  }
}
