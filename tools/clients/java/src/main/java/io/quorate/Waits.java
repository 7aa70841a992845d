package io.quorate;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.function.Supplier;

/** Makes native waits interruptible, and keeps them off the carriers of virtual threads. */
final class Waits {
  /** The longest native wait, and so the delay of an interrupt or of closing. */
  static final long SLICE_NANOS = 10_000_000;

  private static final long PARK_NANOS_MIN = 20_000;
  private static final Duration LONGEST = Duration.ofNanos(Long.MAX_VALUE);

  /** Java 17 has no {@code Thread.isVirtual}, and reflection would allocate at each call. */
  private static final ClassValue<Boolean> IS_VIRTUAL =
      new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
          try {
            return (Boolean) Thread.class.getMethod("isVirtual").invoke(Thread.currentThread());
          } catch (ReflectiveOperationException beforeJava21) {
            return false;
          }
        }
      };

  /** One native wait, which returns whether the awaited event has happened. */
  interface Step {
    boolean await(long address, long waitNanos);
  }

  private Waits() {}

  /** Repeats the step until it succeeds, the time is up, or the handle is closed. */
  static boolean await(Handle handle, Step step, long timeoutNanos) throws InterruptedException {
    long address = handle.enter();
    try {
      // Under load something is usually ready, and then the clock is not read.
      if (slice(address, step, 0, 0)) {
        return true;
      }
      long start = System.nanoTime();
      for (long waited = 0; waited < timeoutNanos; waited = System.nanoTime() - start) {
        if (slice(address, step, waited, timeoutNanos)) {
          return true;
        }
        handle.checkOpen();
      }
      return false;
    } finally {
      handle.exit();
    }
  }

  /** Checks for an interrupt only before the step, so that nothing is consumed and then lost. */
  static boolean slice(long address, Step step, long waitedNanos, long timeoutNanos)
      throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    }
    long nanos = Math.min(timeoutNanos - waitedNanos, SLICE_NANOS);
    if (nanos == 0 || !isVirtual()) {
      return step.await(address, nanos);
    }
    if (step.await(address, 0)) {
      return true;
    }
    LockSupport.parkNanos(Math.min(nanos, Math.max(waitedNanos / 8, PARK_NANOS_MIN)));
    return false;
  }

  /**
   * Yields the CPU briefly, as the Rust client does before it sleeps. Under load the future is then
   * usually done, and the thread that completes it need not wake the caller.
   */
  static void yieldUntilDone(Future<?> future, long timeoutNanos) {
    if (timeoutNanos > 0 && !isVirtual()) {
      Native.yieldUntilDone(future, timeoutNanos);
    }
  }

  private static boolean isVirtual() {
    return IS_VIRTUAL.get(Thread.currentThread().getClass());
  }

  /** Runs a native constructor, which waits for files and DNS, on a thread of its own. */
  static <T> T create(Supplier<T> constructor, Consumer<T> discard) throws InterruptedException {
    CompletableFuture<T> created =
        CompletableFuture.supplyAsync(constructor, task -> daemon("quorate-connect", task).start());
    try {
      return created.get();
    } catch (InterruptedException interrupt) {
      created.thenAccept(discard);
      throw interrupt;
    } catch (ExecutionException failure) {
      Throwable cause = failure.getCause().fillInStackTrace();
      if (cause instanceof Error error) {
        throw error;
      }
      throw (RuntimeException) cause;
    }
  }

  /** The stack's size is fixed, because native code cannot survive a small {@code -Xss}. */
  static Thread daemon(String name, Runnable task) {
    Thread thread = new Thread(null, task, name, 4 << 20, false);
    thread.setDaemon(true);
    return thread;
  }

  /** Saturates. A negative time counts as zero, as in {@code java.util.concurrent}. */
  static long nanos(Duration time) {
    if (time.isNegative()) {
      return 0;
    }
    return time.compareTo(LONGEST) < 0 ? time.toNanos() : Long.MAX_VALUE;
  }

  static long positiveNanos(Duration timeout) {
    if (nanos(timeout) == 0) {
      throw new IllegalArgumentException("the timeout is " + timeout + "; it must be positive");
    }
    return nanos(timeout);
  }
}
