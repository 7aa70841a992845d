package io.quorate;

import static io.quorate.Fixture.PATIENCE;
import static io.quorate.Fixture.bytes;
import static io.quorate.Fixture.config;
import static io.quorate.Fixture.failure;
import static io.quorate.Fixture.send;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/** Ends without closing its client: {@code Program CASE PREFIX [LEADER_PROCESS]}. */
final class Program {
  private static final int COMMANDS = 200;

  private Program() {}

  public static void main(String[] arguments) throws Exception {
    // With one command in flight, most are still queued at the exit.
    Client client = Client.connect(config().withInFlightMax(1));
    String prefix = arguments[1] + "-";
    switch (arguments[0]) {
      case "return" -> queue(client, prefix);
      case "exit" -> queueAndExit(client, prefix);
      case "action" -> client.query(bytes("")).thenRun(() -> queueAndExit(client, prefix)).get();
      case "hook" -> Runtime.getRuntime().addShutdownHook(new Thread(() -> queue(client, prefix)));
      case "polled" -> queuePolled(prefix);
      case "crash" -> pollThroughCrash(prefix, Long.parseLong(arguments[2]));
      case "expiry" -> outliveSessions();
      case "failed" -> failTwiceAndLookOnce(client);
      case "unhandled" -> leaveOneFailureUnhandled(client);
      default -> leaveUnanswered(client);
    }
  }

  private static void queue(Client client, String prefix) {
    for (int number = 0; number < COMMANDS; number++) {
      client.execute(bytes(prefix + number));
    }
  }

  private static void queueAndExit(Client client, String prefix) {
    queue(client, prefix);
    System.exit(0);
  }

  private static void queuePolled(String prefix) throws InterruptedException {
    PolledClient client = PolledClient.connect(config());
    for (int number = 0; number < COMMANDS; number++) {
      byte[] command = bytes(prefix + number);
      send(() -> client.send(command));
    }
  }

  private static void pollThroughCrash(String prefix, long leader) throws InterruptedException {
    PolledClient client = PolledClient.connect(config().withInFlightMax(32));
    int sent = 0;
    int answered = 0;
    while (answered < COMMANDS) {
      while (sent < COMMANDS && client.send(bytes(prefix + sent)) != PolledClient.AGAIN) {
        if (++sent == COMMANDS / 2) {
          client.flush();
          assertTrue(ProcessHandle.of(leader).orElseThrow().destroyForcibly());
        }
      }
      Answer answer = client.poll(PATIENCE);
      if (answer != null) {
        assertEquals(++answered, answer.request());
      }
    }
  }

  /** Stops this process for longer than its sessions' timeout. */
  private static void outliveSessions() throws Exception {
    Config brief = config().withSessionTimeout(Duration.ofSeconds(2));
    Client stopping = Client.connect(brief.withStopOnExpiry(true));
    Client reopening = Client.connect(brief);
    CountDownLatch expired = new CountDownLatch(2);
    for (Client client : List.of(stopping, reopening)) {
      client.onEvent(event -> {
        if (event.kind() == SessionEvent.Kind.SESSION_EXPIRED) {
          expired.countDown();
        }
      });
    }
    do {
      String pause = "kill -STOP $PPID; sleep 3; kill -CONT $PPID";
      new ProcessBuilder("sh", "-c", pause).start().waitFor();
    } while (!expired.await(3, TimeUnit.SECONDS));
    reopening.execute(bytes("again")).get();
    Throwable cause = failure(StoppedException.class, stopping.execute(bytes("never")));
    System.out.println("stopped: " + cause.getClass().getSimpleName());
  }

  private static void failTwiceAndLookOnce(Client client) {
    byte[] tooLong = new byte[(int) Native.REQUEST_BYTES_MAX + 1];
    CompletableFuture<Reply> seen = client.execute(tooLong);
    client.execute(tooLong);
    client.execute(bytes("last")).join();
    failure(NotSentException.class, seen);
  }

  private static void leaveOneFailureUnhandled(Client client) {
    byte[] tooLong = new byte[(int) Native.REQUEST_BYTES_MAX + 1];
    client.execute(tooLong).thenAccept(Reply::sequence);
    client.execute(tooLong).thenApply(Reply::sequence).exceptionally(failure -> 0L);
    client.execute(tooLong).whenCompleteAsync((reply, failure) -> {});
    failure(NotSentException.class, client.execute(tooLong).thenApply(Reply::sequence));
  }

  private static void leaveUnanswered(Client client) throws Exception {
    Fixture.freeze();
    client.withTimeout(Duration.ofMillis(1300)).execute(bytes("unanswered"));
  }
}
