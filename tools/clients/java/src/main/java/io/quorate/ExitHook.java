package io.quorate;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;

/**
 * Lets the futures of queued commands complete at a normal exit, and reports unseen failures. It
 * closes nothing, because the program's own hooks may still send. After the JVM has halted, the
 * native library waits for the commands that remain, and reports them likewise.
 */
final class ExitHook {
  static final Set<Session> SESSIONS = ConcurrentHashMap.newKeySet();

  /** Short, because the thread that completes the futures may be the one that called exit. */
  private static final long PATIENCE_NANOS = 1_000_000_000;

  private static final AtomicLong UNSEEN = new AtomicLong();
  private static volatile String lastCause;
  private static volatile boolean hasRun;

  static {
    try {
      Runtime.getRuntime().addShutdownHook(Waits.daemon("quorate-exit", ExitHook::run));
    } catch (IllegalStateException alreadyExiting) {
      hasRun = true;
    }
  }

  private ExitHook() {}

  static void failedUnseen(Throwable cause) {
    lastCause = cause.getMessage();
    UNSEEN.incrementAndGet();
    if (hasRun) {
      warn(1);
    }
  }

  static void failureSeen() {
    UNSEEN.decrementAndGet();
  }

  private static void run() {
    SESSIONS.forEach(ExitHook::awaitCommands);
    hasRun = true;
    if (UNSEEN.get() > 0) {
      warn(UNSEEN.get());
    }
  }

  private static void awaitCommands(Session session) {
    for (Request request : session.incomplete()) {
      long start = System.nanoTime();
      while (request.isCommand && !request.hasEnded) {
        if (System.nanoTime() - start > PATIENCE_NANOS) {
          return;
        }
        LockSupport.parkNanos(1_000_000);
      }
    }
  }

  /** Not through a logger, whose own hook may have closed it. */
  private static void warn(long commands) {
    System.err.println(
        "quorate: warning: " + commands + " command(s) may not have been applied, and the program"
            + " has not read their results; the last failure: " + lastCause);
  }
}
