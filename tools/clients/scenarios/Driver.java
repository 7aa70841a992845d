import static java.nio.charset.StandardCharsets.UTF_8;

import io.quorate.Client;
import io.quorate.Config;
import io.quorate.CutException;
import io.quorate.DeniedException;
import io.quorate.Message;
import io.quorate.NotSentException;
import io.quorate.Reply;
import io.quorate.Start;
import io.quorate.Subscriber;
import io.quorate.UnknownOutcomeException;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.locks.LockSupport;

/** The Java client, as a program that drivers.py controls. */
final class Driver {
  private static final Duration PATIENCE = Duration.ofSeconds(60);

  private final Config config;
  private final Client client;
  private final Queue<CompletableFuture<Reply>> pending = new ArrayDeque<>();
  private Subscriber subscriber;

  private Driver(Path file) throws InterruptedException {
    config = Config.of(file).withTimeout(PATIENCE);
    client = Client.connect(config);
    subscriber = Subscriber.open(config, "commands", Start.NEW);
  }

  public static void main(String[] arguments) throws Exception {
    Driver driver = new Driver(Path.of(arguments[0]));
    System.out.println("ok");
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      try {
        System.out.println(driver.answer(line.split(" ")));
      } catch (InterruptedException interrupt) {
        System.out.println("interrupted");
      }
    }
    driver.subscriber.close();
    driver.client.close();
  }

  private String answer(String[] words) throws InterruptedException, ExecutionException {
    switch (words[0]) {
      case "result":
        return result();
      case "read":
        return read();
      case "send":
        pending.add(client.execute(words[1].getBytes(UTF_8)));
        return "ok";
      case "resume":
        subscriber.close();
        subscriber = Subscriber.open(config, "commands", Start.after(words[1]));
        return "ok";
      case "interrupt":
        Thread main = Thread.currentThread();
        new Thread(() -> interruptWhileAlive(main)).start();
        return "ok";
      default:
        throw new IllegalArgumentException(words[0]);
    }
  }

  private String result() throws InterruptedException, ExecutionException {
    try {
      pending.element().get();
      return "applied " + pending.remove().join().buffer().getLong();
    } catch (ExecutionException failure) {
      pending.remove();
      if (failure.getCause() instanceof UnknownOutcomeException) {
        return "unknown";
      }
      if (failure.getCause() instanceof NotSentException) {
        return "not-sent";
      }
      throw failure;
    }
  }

  private String read() throws InterruptedException {
    try {
      Message message = subscriber.poll(PATIENCE);
      return "message " + message.number() + " " + message.sequence() + " "
          + new String(message.bytes(), UTF_8) + " " + message.position();
    } catch (CutException cut) {
      return "cut " + (cut.last() + 1);
    } catch (DeniedException denied) {
      return "denied";
    }
  }

  private static void interruptWhileAlive(Thread thread) {
    while (thread.isAlive()) {
      thread.interrupt();
      LockSupport.parkNanos(1_000_000);
    }
  }
}
