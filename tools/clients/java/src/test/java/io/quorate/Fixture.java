package io.quorate;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.sun.management.ThreadMXBean;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.function.LongSupplier;
import org.junit.jupiter.api.function.Executable;

/** The sequencer that tests/test_java.py has started, and what the tests share. */
final class Fixture {
  static final Duration PATIENCE = Duration.ofSeconds(60);

  private static final ThreadMXBean THREADS = (ThreadMXBean) ManagementFactory.getThreadMXBean();

  private Fixture() {}

  /** A call that is waiting on a thread of its own. */
  record Waiter(Thread thread, Future<?> result) {
    void interrupt() {
      thread.interrupt();
      failure(InterruptedException.class, result);
    }
  }

  static Config config() {
    return Config.of(Path.of("client.toml")).withTimeout(PATIENCE).withSessionTimeout(PATIENCE);
  }

  /** Skips the messages of earlier tests, which a lagging node would deliver as new. */
  static Subscriber newMessages() throws InterruptedException {
    Subscriber stream = Subscriber.open(config(), "commands", Start.NEW);
    try (Client client = Client.connect(config())) {
      long marker = client.execute(bytes("marker")).join().sequence();
      long read = 0;
      while (read < marker) {
        read = stream.poll(PATIENCE).sequence();
      }
    }
    return stream;
  }

  static byte[] bytes(String text) {
    return text.getBytes(UTF_8);
  }

  static <T extends Throwable> T failure(Class<T> type, Future<?> future) {
    return assertInstanceOf(type, assertThrows(ExecutionException.class, future::get).getCause());
  }

  static long allocatedBytes() {
    return THREADS.getCurrentThreadAllocatedBytes();
  }

  /** Repeats a request that an election refuses. The client reconnects without being polled. */
  static long send(LongSupplier request) throws InterruptedException {
    long id;
    while ((id = request.getAsLong()) == PolledClient.AGAIN) {
      Thread.sleep(1);
    }
    return id;
  }

  /** Returns once the call has reached a method with that name. */
  static Waiter waiting(String method, Callable<?> call) throws InterruptedException {
    FutureTask<?> task = new FutureTask<>(call);
    Thread thread = new Thread(task);
    thread.start();
    while (!Arrays.toString(thread.getStackTrace()).contains(method + "(")) {
      assertFalse(task.isDone(), task::toString);
      Thread.sleep(2);
    }
    return new Waiter(thread, task);
  }

  static void freeze() throws IOException, InterruptedException {
    shell("kill -STOP $NODE_PROCESSES; for node in $NODE_PROCESSES; do"
        + " while grep -q '^State:.[RS]' /proc/$node/task/*/status; do sleep 0.01; done; done");
  }

  static void thaw() throws IOException, InterruptedException {
    shell("kill -CONT $NODE_PROCESSES");
  }

  static void whileFrozen(Executable body) throws Throwable {
    freeze();
    try {
      body.execute();
    } finally {
      thaw();
    }
  }

  private static void shell(String script) throws IOException, InterruptedException {
    assertEquals(0, new ProcessBuilder("sh", "-ec", script).inheritIO().start().waitFor());
  }
}
