package io.quorate;

import static io.quorate.Fixture.PATIENCE;
import static io.quorate.Fixture.bytes;
import static io.quorate.Fixture.config;
import static io.quorate.Fixture.failure;
import static io.quorate.Fixture.waiting;
import static io.quorate.Fixture.whileFrozen;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.OptionalInt;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledForJreRange;
import org.junit.jupiter.api.condition.JRE;

class ClientChecks {
  private static final byte[] COMMAND = bytes("shared");

  @Test
  void eachThreadGetsItsOwnReplies() throws Exception {
    share(Executors.newFixedThreadPool(8));
  }

  @Test
  void resultsThatPileUpKeepTheirOrderAndContent() throws Throwable {
    for (boolean gathers : new boolean[] {true, false}) {
      try (Client client = Client.connect(config().withGather(gathers))) {
        List<CompletableFuture<Reply>> replies = new ArrayList<>();
        Fixture.whileFrozen(() -> {
          // The action holds back all results until the last command has been sent.
          client.execute(COMMAND).thenRun(() -> {
            while (client.queuedRequests() > 0) {
              LockSupport.parkNanos(1_000_000);
            }
          });
          for (int number = 1; number <= 3000; number++) {
            // The reply to this batch is longer than the buffer for results.
            replies.add(number % 1000 == 0
                ? client.executeBatch(Collections.nCopies(1500, new byte[1]))
                : client.execute(COMMAND));
          }
        });
        long last = 0;
        for (int number = 1; number <= 3000; number++) {
          Reply reply = replies.get(number - 1).get();
          assertTrue(reply.sequence() > last);
          last = reply.sequence();
          if (number % 1000 == 0) {
            assertEquals(1500, reply.items().size());
          } else {
            assertEquals(last, reply.buffer().getLong());
          }
        }
      }
    }
  }

  @Test
  @EnabledForJreRange(min = JRE.JAVA_21)
  void virtualThreadsWaitWithoutBlockingTheirCarrier() throws Exception {
    ExecutorService threads =
        (ExecutorService) Executors.class.getMethod("newVirtualThreadPerTaskExecutor").invoke(null);
    Future<?> idle;
    try (Subscriber silent = Subscriber.open(config(), "silent", Start.NEW)) {
      idle = threads.submit(() -> silent.poll(PATIENCE));
      share(threads);
    }
    failure(IllegalStateException.class, idle);
  }

  private static void share(ExecutorService threads) throws Exception {
    try (Client client = Client.connect(config());
        Subscriber stream = Fixture.newMessages()) {
      Map<Long, String> sent = new ConcurrentHashMap<>();
      List<Callable<String>> tasks = new ArrayList<>();
      for (int number = 0; number < 500; number++) {
        String text = "task-" + number;
        tasks.add(() -> sent.put(client.execute(bytes(text)).get().buffer().getLong(), text));
      }
      for (Future<String> earlier : threads.invokeAll(tasks)) {
        assertNull(earlier.get());
      }
      while (!sent.isEmpty()) {
        Message message = threads.submit(() -> stream.poll(PATIENCE)).get();
        assertEquals(sent.remove(message.sequence()), Bytes.text(message.bytes()));
      }
    } finally {
      threads.shutdown();
    }
  }

  @Test
  void batchIsOneEntryThatLocalReadsSee() throws Exception {
    try (Client client = Client.connect(config())) {
      long before = client.query(new byte[0]).get().buffer().getLong();
      Reply batch = client.executeBatch(List.of(COMMAND, new byte[0], COMMAND)).get();
      assertEquals(3, batch.items().size());
      for (int node = 0; node < 3; node++) {
        Demand demand = Demand.ANY.atNode(node).atLeast(batch.sequence()).waitingUpTo(PATIENCE);
        Reply read = client.queryLocal(new byte[0], demand.within(PATIENCE)).get();
        assertEquals(before + 3, read.buffer().getLong());
        assertEquals(batch.sequence(), read.buffer().getLong(8));
        assertEquals(OptionalInt.of(node), read.node());
        assertTrue(read.staleness().isPresent());
      }
      Demand unmet = Demand.ANY.atLeast(Long.MAX_VALUE).waitingUpTo(Duration.ZERO);
      failure(UnavailableException.class, client.queryLocal(new byte[0], unmet));
    }
  }

  @Test
  void resumedSessionRepeatsTheResult() throws Exception {
    Client first = Client.connect(config());
    String ticket = first.ticket().get();
    long sequence = first.execute(COMMAND).get().sequence();
    first.detach();
    try (Client second = Client.connect(config().withTicket(ticket + "\r\n"))) {
      assertEquals(sequence, second.execute(ByteBuffer.wrap(COMMAND)).get().sequence());
      assertTrue(second.execute(COMMAND).get().sequence() > sequence);
    }
  }

  @Test
  void timeoutAfterSendingIsUnknown() throws Throwable {
    try (Client client = Client.connect(config())) {
      Client brief = client.withTimeout(Duration.ofMillis(100));
      Throwable[] ending = new Throwable[1];
      // On a slow host, the client can notice the silence before it sends.
      do {
        whileFrozen(() -> ending[0] = failure(Throwable.class, brief.execute(COMMAND)));
        client.execute(COMMAND).get();
      } while (ending[0] instanceof NotSentException);
      assertInstanceOf(UnknownOutcomeException.class, ending[0]);
    }
  }

  @Test
  void cancellingLosesNothing() throws Throwable {
    try (Client client = Client.connect(config())) {
      List<CompletableFuture<Reply>> kept = new ArrayList<>();
      whileFrozen(() -> {
        kept.add(client.execute(COMMAND));
        assertFalse(kept.get(0).cancel(true));
        waiting("park", kept.get(0)::get).interrupt();
      });
      assertTrue(kept.get(0).get().sequence() > 0);
    }
  }

  @Test
  void dependentActionsMayWaitAndClose() throws Throwable {
    Client client = Client.connect(config());
    Runnable action = () -> {
      client.execute(COMMAND).thenApply(Reply::sequence).join();
      client.close();
    };
    List<Future<?>> done = new ArrayList<>();
    whileFrozen(() -> done.add(client.execute(COMMAND).thenRun(action)));
    done.get(0).get();
    assertThrows(IllegalStateException.class, () -> client.execute(COMMAND));
  }

  @Test
  void dependentActionsMayWaitForCombinedFutures() throws Throwable {
    Client client = Client.connect(config());
    Runnable all = () -> CompletableFuture.allOf(client.execute(COMMAND)).join();
    Runnable composed =
        () -> CompletableFuture.completedFuture(COMMAND).thenCompose(client::execute).join();
    List<Future<?>> done = new ArrayList<>();
    whileFrozen(() -> {
      for (int number = 0; number < 20; number++) {
        done.add(client.execute(COMMAND).thenRun(number % 2 == 0 ? all : composed));
      }
    });
    for (Future<?> action : done) {
      action.get();
    }
    client.close();
  }

  @Test
  void interruptOfOneActionDoesNotReachTheNext() throws Throwable {
    try (Client client = Client.connect(config())) {
      List<Future<Boolean>> inherited = new ArrayList<>();
      whileFrozen(() -> {
        client.execute(COMMAND).thenRun(() -> Thread.currentThread().interrupt());
        inherited.add(client.execute(COMMAND).thenApply(reply -> Thread.interrupted()));
      });
      assertFalse(inherited.get(0).get());
    }
  }

  @Test
  void fullQueueFailsTheFutureBeforeExecuteReturns() throws Exception {
    try (Client client = Client.connect(config())) {
      CompletableFuture<Reply> refused = client.execute(new byte[65 << 20]);
      assertTrue(refused.isCompletedExceptionally());
      assertTrue(failure(NotSentException.class, refused).getMessage().contains("64 MiB"));
    }
  }

  @Test
  void revokedCredentialIsDenied() {
    Config revoked = config().withCredentialFile(Path.of("revoked.credential"));
    refused(DeniedException.class, "does not accept", revoked);
  }

  @Test
  void closeCompletesEveryAcceptedRequest() throws Exception {
    Client client = Client.connect(config());
    List<CompletableFuture<Reply>> accepted = new ArrayList<>();
    Fixture.Waiter sender = waiting("parkNanos", () -> {
      while (true) {
        accepted.add(client.execute(COMMAND));
        LockSupport.parkNanos(1);
      }
    });
    client.close();
    failure(IllegalStateException.class, sender.result());
    accepted.forEach(reply -> assertNotNull(reply.getNow(null)));
    client.close();
  }

  @Test
  void connectingTimesOutAndCanBeInterrupted() throws Throwable {
    Config brief = config().withTimeout(Duration.ofMillis(50));
    whileFrozen(() -> {
      assertThrows(UnavailableException.class, () -> Client.connect(brief));
      assertThrows(UnavailableException.class, () -> PolledClient.connect(brief));
      waiting("Stage.get", () -> Client.connect(config())).interrupt();
      waiting("AwaitOpen", () -> PolledClient.connect(config())).interrupt();
      waiting("AwaitStart", () -> Subscriber.open(config(), "commands", Start.NEW)).interrupt();
    });
  }

  @Test
  void badSettingsNameTheirCause() {
    refused(ConfigException.class, "absent.toml", Config.of(Path.of("absent.toml")));
    refused(DeniedException.class, "absent", config().withCredentialFile(Path.of("absent")));
    refused(IllegalArgumentException.class, "ticket", config().withTicket("1-2"));
    refused(IllegalArgumentException.class, "68", config().withName("😀".repeat(17)));
    refused(IllegalArgumentException.class, "100000", config().withInFlightMax(100_000));
    assertThrows(IllegalArgumentException.class, () -> config().withName("😀".substring(1)));
    assertThrows(IllegalArgumentException.class, () -> config().withTimeout(Duration.ZERO));
  }

  private static void refused(Class<? extends Exception> type, String part, Config config) {
    String message = assertThrows(type, () -> Client.connect(config)).getMessage();
    assertTrue(message.contains(part), message);
    assertThrows(type, () -> PolledClient.connect(config));
  }
}
