package io.quorate;

import static io.quorate.Fixture.PATIENCE;
import static io.quorate.Fixture.bytes;
import static io.quorate.Fixture.config;
import static io.quorate.Fixture.failure;
import static io.quorate.Fixture.send;
import static io.quorate.Fixture.waiting;
import static io.quorate.Fixture.whileFrozen;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.quorate.SessionEvent.Kind;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** Takeovers, events and back-pressure. */
class SessionChecks {
  private static final byte[] COMMAND = bytes("session");
  private static final byte[] LARGE = new byte[64 << 10];

  @Test
  void sessionPassesFromPolledClientToGatewayAndBack() throws Exception {
    try (PolledClient first = PolledClient.connect(config());
        Gateway gateway = Gateway.open(config())) {
      String ticket = first.ticket();
      send(() -> first.send(COMMAND));
      long sequence = first.poll(PATIENCE).sequence();

      Takeover<Client> second = gateway.takeOver(config(), ticket);
      assertLastReply(second, 1, sequence);
      assertThrows(SessionEndedException.class, () -> first.poll(PATIENCE));
      assertInstanceOf(ReplacedException.class, first.stopped().orElseThrow());
      List<Kind> kinds = new ArrayList<>();
      for (SessionEvent event = first.pollEvent(); event != null; event = first.pollEvent()) {
        kinds.add(event.kind());
      }
      assertEquals(Kind.CONNECTED, kinds.get(0));
      assertEquals(Kind.REPLACED, kinds.get(kinds.size() - 1));

      try (Client carried = second.client()) {
        sequence = carried.execute(COMMAND).get().sequence();
        Takeover<PolledClient> third = PolledClient.takeOver(config(), ticket);
        try (PolledClient polled = third.client()) {
          assertLastReply(third, 2, sequence);
          failure(ReplacedException.class, carried.execute(COMMAND));
          assertEquals(3, send(() -> polled.send(COMMAND)));
        }
      }
    }
  }

  @Test
  void namedSessionOutlivesEveryKindOfClientUntilItIsEnded() throws Exception {
    String name = "kinds-" + System.nanoTime();
    long sequence;
    try (PolledClient first = PolledClient.openSession(config(), name).client()) {
      send(() -> first.send(COMMAND));
      sequence = first.poll(PATIENCE).sequence();
    }
    try (Gateway gateway = Gateway.open(config())) {
      assertThrows(IllegalArgumentException.class, () -> gateway.openSession(config(), ""));
      Takeover<Client> second = gateway.openSessionAsync(config(), name).get();
      assertLastReply(second, 1, sequence);
      Takeover<PolledClient> third = PolledClient.openSession(config(), name);
      failure(ReplacedException.class, second.client().execute(COMMAND));
      assertThrows(ReplacedException.class, second.client()::endSession);
      assertEquals(2, send(() -> third.client().send(COMMAND)));
      third.client().poll(PATIENCE);
      assertLastReply(third, 1, sequence);
      third.client().endSession();
      Takeover<Client> fourth = gateway.openSession(config(), name);
      assertEquals(0, fourth.lastApplied());
      fourth.client().endSession();
    }
  }

  @Test
  void namedClientGivesUpInAnOutageOnceItIsDetached() throws Throwable {
    Config impatient = config().withTimeout(Duration.ofMillis(100));
    String name = "outage-" + System.nanoTime();
    Client client = Client.openSession(impatient, name).client();
    whileFrozen(() -> {
      CompletableFuture<Reply> unanswered = client.execute(COMMAND);
      client.detach();
      failure(QuorateException.class, unanswered);
    });
  }

  private static void assertLastReply(Takeover<?> takeover, long number, long sequence) {
    StoredReply last = takeover.replies().get(takeover.replies().size() - 1);
    assertEquals(List.of(number, number), List.of(takeover.lastApplied(), last.number()));
    assertEquals(sequence, last.sequence());
    assertEquals(sequence, ByteBuffer.wrap(last.bytes()).order(ByteOrder.LITTLE_ENDIAN).getLong());
    assertFalse(last.isRejected());
  }

  @Test
  void takeoverNeedsTheTicketOfAnOpenSession() {
    String gone = "fffff-1-1-1";
    assertThrows(SessionExpiredException.class, () -> Client.takeOver(config(), gone));
    assertThrows(SessionExpiredException.class, () -> PolledClient.takeOver(config(), gone));
    assertThrows(IllegalArgumentException.class, () -> Client.takeOver(config(), "1-2"));
    assertThrows(IllegalArgumentException.class, () -> PolledClient.takeOver(config(), "1-2"));
  }

  @Test
  void manyTakeoversRunAtOnce() throws Throwable {
    try (Gateway old = Gateway.open(config());
        Gateway gateway = Gateway.open(config())) {
      List<Client> primaries = new ArrayList<>();
      List<String> tickets = new ArrayList<>();
      for (int number = 0; number < 10; number++) {
        primaries.add(old.connect(config()));
        primaries.get(number).execute(COMMAND);
        tickets.add(primaries.get(number).ticket().get());
      }
      List<CompletableFuture<Takeover<Client>>> takeovers = new ArrayList<>();
      whileFrozen(() -> {
        for (String ticket : tickets) {
          takeovers.add(gateway.takeOverAsync(config(), ticket));
        }
      });
      for (CompletableFuture<Takeover<Client>> takeover : takeovers) {
        try (Client standby = takeover.get().client()) {
          assertEquals(1, takeover.get().lastApplied());
          assertTrue(standby.execute(COMMAND).get().sequence() > 0);
        }
      }
      primaries.forEach(Client::close);
      failure(SessionExpiredException.class, Client.takeOverAsync(config(), "fffff-1-1-1"));
      assertThrows(IllegalArgumentException.class, () -> gateway.takeOverAsync(config(), "1-2"));
    }
  }

  @Test
  void lostTakeoverIsReportedAsReplaced() throws Exception {
    ExecutorService threads = Executors.newCachedThreadPool();
    try (Client primary = Client.connect(config())) {
      String ticket = primary.ticket().get();
      // A takeover is lost if a rival arrives while it fetches these replies.
      IntStream.range(0, 200).mapToObj(number -> primary.execute(COMMAND)).toList()
          .forEach(CompletableFuture::join);
      Callable<Client> rival = () -> Client.takeOver(config(), ticket).client();
      int losses = 0;
      for (int round = 0; round < 50 && losses == 0; round++) {
        for (Future<Client> result : threads.invokeAll(Collections.nCopies(8, rival))) {
          try {
            result.get().detach();
          } catch (ExecutionException lost) {
            assertInstanceOf(ReplacedException.class, lost.getCause());
            losses++;
          }
        }
      }
      rival.call().close();
    } finally {
      threads.shutdown();
    }
  }

  @Test
  void polledClientWithOtherBytesGetsNoReply() throws Exception {
    try (Client first = Client.connect(config())) {
      String ticket = first.ticket().get();
      first.execute(COMMAND).get();
      try (PolledClient second = PolledClient.connect(config().withTicket(ticket))) {
        send(() -> second.send(bytes("cancel")));
        assertThrows(NumberReusedException.class, () -> second.poll(PATIENCE));
        assertEquals(0, second.inFlight());
      }
    }
  }

  @Test
  void listenerThatThrowsStillGetsLaterEvents() throws Exception {
    BlockingQueue<Kind> kinds = new LinkedBlockingQueue<>();
    try (Client client = Client.connect(config())) {
      client.onEvent(event -> {
        kinds.add(event.kind());
        throw new IllegalStateException("expected by the test: " + event);
      });
      assertThrows(IllegalStateException.class, () -> client.onEvent(event -> {}));
      assertEquals(Kind.CONNECTED, kinds.take());
      Client.takeOver(config(), client.ticket().get()).client().close();
      Kind kind = kinds.take();
      while (kind != Kind.REPLACED) {
        kind = kinds.take();
      }
    }
  }

  @Test
  void closeDoesNotWaitForAnActionThatWaitsForTheCaller() throws Throwable {
    Client client = Client.connect(config());
    Object monitor = new Object();
    List<CompletableFuture<Void>> actions = new ArrayList<>();
    Runnable action = () -> {
      synchronized (monitor) {
        monitor.notifyAll();
      }
    };
    synchronized (monitor) {
      whileFrozen(() -> {
        actions.add(client.execute(COMMAND).thenRun(action));
        actions.add(client.execute(COMMAND).thenRun(action));
      });
      assertTimeoutPreemptively(PATIENCE, client.withTimeout(Duration.ofMillis(1))::close);
    }
    actions.forEach(CompletableFuture::join);
    client.close();
  }

  @Test
  void sendWaitsForRoom() throws Throwable {
    try (Client client = Client.connect(config().withInFlightMax(1))) {
      List<CompletableFuture<Reply>> replies = new ArrayList<>();
      List<Fixture.Waiter> sender = new ArrayList<>();
      whileFrozen(() -> {
        while (client.queuedBytes() < (1 << 20) + 2 * LARGE.length) {
          replies.add(client.execute(LARGE));
        }
        assertTrue(client.queuedRequests() >= 16);
        Client brief = client.withTimeout(Duration.ofMillis(50));
        assertThrows(NotSentException.class, () -> brief.send(COMMAND));
        waiting("Stage.get", () -> client.send(COMMAND)).interrupt();
        sender.add(waiting("Stage.get", () -> client.send(COMMAND).get()));
      });
      Reply last = (Reply) sender.get(0).result().get();
      replies.forEach(reply -> assertTrue(reply.join().sequence() < last.sequence()));
      assertEquals(0, client.queuedRequests());
    }
  }

  @Test
  void strictOrderSendsNothingAfterAnUnsentCommand() throws Exception {
    try (Client client = Client.connect(config().withStrictOrder(true))) {
      final CompletableFuture<Reply> earlier = client.execute(COMMAND);
      assertTrue(client.stopped().isEmpty());
      assertThrows(IllegalArgumentException.class, () -> client.json().execute("😀".substring(1)));
      failure(StoppedException.class, client.send(COMMAND));
      assertTrue(earlier.get().sequence() > 0);
      assertEquals(StoppedException.class, client.stopped().orElseThrow().getClass());
    }
  }

  @Test
  void strictOrderKeepsThePlaceOfWaitingSends() throws Throwable {
    try (Client client = Client.connect(config().withInFlightMax(1).withStrictOrder(true))) {
      List<Fixture.Waiter> senders = new ArrayList<>();
      List<CompletableFuture<Reply>> later = new ArrayList<>();
      whileFrozen(() -> {
        while (client.queuedBytes() < (1 << 20) + 2 * LARGE.length) {
          client.execute(LARGE);
        }
        for (int number = 0; number < 12; number++) {
          senders.add(waiting("Stage.get", () -> client.send(COMMAND).get()));
          if (number == 2) {
            later.add(client.execute(COMMAND));
          }
        }
      });
      List<Long> sequences = new ArrayList<>();
      for (Fixture.Waiter sender : senders) {
        sequences.add(((Reply) sender.result().get()).sequence());
      }
      sequences.add(3, later.get(0).get().sequence());
      assertEquals(sequences.stream().sorted().toList(), sequences);
    }
  }
}
