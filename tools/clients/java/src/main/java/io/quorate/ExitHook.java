package io.quorate;

import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.locks.LockSupport;

/**
 * Lets the futures of queued commands complete at a normal exit. It closes nothing, because the
 * program's own hooks may still send. After the JVM has halted, the native library waits for the
 * commands that remain, and reports the failures that the program has not seen.
 *
 * <p>The hook is registered only while a client is open, because it keeps the class loader alive.
 */
final class ExitHook {
  /** Short, because the thread that completes the futures may be the one that called exit. */
  private static final long PATIENCE_NANOS = 1_000_000_000;

  private static final Set<Completer> RUNNING = new HashSet<>();
  private static Thread hook;

  private ExitHook() {}

  static synchronized void add(Completer completer) {
    RUNNING.add(completer);
    if (hook == null) {
      Thread created = Waits.daemon("quorate-exit", ExitHook::run);
      try {
        Runtime.getRuntime().addShutdownHook(created);
        hook = created;
      } catch (IllegalStateException alreadyExiting) {
        // The native library still waits for the commands.
      }
    }
  }

  static synchronized void remove(Completer completer) {
    RUNNING.remove(completer);
    if (RUNNING.isEmpty() && hook != null) {
      try {
        Runtime.getRuntime().removeShutdownHook(hook);
        hook = null;
      } catch (IllegalStateException alreadyExiting) {
        // The hook has started, and ends by itself.
      }
    }
  }

  private static void run() {
    List<Completer> running;
    synchronized (ExitHook.class) {
      running = List.copyOf(RUNNING);
    }
    running.forEach(ExitHook::awaitCommands);
  }

  private static void awaitCommands(Completer completer) {
    for (Completer.Task task : completer.incomplete()) {
      long start = System.nanoTime();
      while (task instanceof Request request && request.isCommand && !request.hasEnded) {
        if (System.nanoTime() - start > PATIENCE_NANOS) {
          return;
        }
        LockSupport.parkNanos(1_000_000);
      }
    }
  }
}
