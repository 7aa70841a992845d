package io.quorate;

import static io.quorate.Fixture.PATIENCE;
import static io.quorate.Fixture.allocatedBytes;
import static io.quorate.Fixture.bytes;
import static io.quorate.Fixture.config;
import static io.quorate.Fixture.failure;
import static io.quorate.Fixture.send;
import static io.quorate.Fixture.waiting;
import static io.quorate.Fixture.whileFrozen;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Collections;
import java.util.List;
import java.util.function.LongSupplier;
import org.agrona.concurrent.UnsafeBuffer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

class PolledChecks {
  private static final byte[] COMMAND = bytes("polled");

  @Test
  void commandsAndMessagesInAgronaBuffersAllocateNothing() throws Exception {
    try (PolledClient client = PolledClient.connect(config());
        Subscriber stream = Fixture.newMessages()) {
      UnsafeBuffer command = new UnsafeBuffer(ByteBuffer.allocateDirect(64));
      UnsafeBuffer view = new UnsafeBuffer();
      LongSupplier request = () -> client.send(command.byteBuffer(), 16, Long.BYTES);
      long least = Long.MAX_VALUE;
      // The first rounds load classes and link calls.
      for (int round = 0; round < 10 && least > 0; round++) {
        long before = allocatedBytes();
        for (long number = 0; number < 100; number++) {
          command.putLong(16, number);
          long id = send(request);
          Answer answer = client.poll(PATIENCE);
          assertEquals(id, answer.request());
          view.wrap(answer.buffer(), 0, answer.length());
          assertEquals(answer.sequence(), view.getLong(0));
          Message message = stream.poll(PATIENCE);
          view.wrap(message.buffer(), 0, message.length());
          assertEquals(number, view.getLong(0));
          assertNull(client.poll());
          assertNull(stream.poll());
        }
        least = Math.min(least, allocatedBytes() - before);
      }
      assertEquals(0, least);
    }
  }

  @Test
  void longRepliesAndQueriesArrive() throws Exception {
    try (PolledClient client = PolledClient.connect(config())) {
      send(() -> client.sendBatch(Collections.nCopies(500, COMMAND)));
      Answer batch = client.poll(PATIENCE);
      assertEquals(500, batch.items().size());
      long sequence = batch.sequence();
      long id = send(() -> client.query(new byte[0]));
      Answer answer = client.poll(ChronoUnit.FOREVER.getDuration());
      assertEquals(id, answer.request());
      assertEquals(sequence, answer.buffer().getLong(8));
    }
  }

  @Test
  void badRequestsLeaveTheClientUsable() throws Exception {
    try (PolledClient client = PolledClient.connect(config().withSharedMemory(false))) {
      ByteBuffer buffer = ByteBuffer.allocateDirect(8);
      assertThrows(IndexOutOfBoundsException.class, () -> client.send(buffer, 4, 8));
      assertThrows(IndexOutOfBoundsException.class, () -> client.send(buffer, 0, -1));
      assertThrows(NullPointerException.class, () -> client.send((byte[]) null));
      assertThrows(NotSentException.class, () -> client.send(new byte[32 << 20]));
      assertEquals(1, send(() -> client.send(buffer.asReadOnlyBuffer())));
      assertFalse(client.poll(PATIENCE).isRejected());
    }
  }

  @Test
  void sessionOutlivesItsTimeoutWithoutPolling() throws Exception {
    Config config = config().withSessionTimeout(Duration.ofSeconds(4));
    try (PolledClient client = PolledClient.connect(config);
        Subscriber stream = Fixture.newMessages()) {
      Thread.sleep(5000);
      send(() -> client.send(COMMAND));
      assertEquals(stream.poll(PATIENCE).sequence(), client.poll(PATIENCE).sequence());
    }
  }

  @Test
  void interruptOutageAndFullWindowLoseNothing() throws Throwable {
    try (PolledClient client = PolledClient.connect(config().withInFlightMax(1))) {
      waiting("polledPoll", () -> client.poll(PATIENCE)).interrupt();
      whileFrozen(() -> {
        while (client.problem().isEmpty()) {
          assertNull(client.poll(Duration.ofMillis(10)));
        }
      });
      while (client.send(COMMAND) == PolledClient.AGAIN) {
        assertNull(client.poll(ChronoUnit.FOREVER.getDuration()));
      }
      assertEquals(PolledClient.AGAIN, client.send(COMMAND));
      Thread.currentThread().interrupt();
      assertThrows(InterruptedException.class, () -> client.poll(PATIENCE));
      assertEquals(1, client.poll(PATIENCE).request());
      assertEquals(0, client.inFlight());
    }
  }

  @Test
  void ticketResolvesAnUnknownOutcome() throws Exception {
    try (Subscriber stream = Fixture.newMessages()) {
      PolledClient first = PolledClient.connect(config());
      final Config resuming = config().withTicket(first.ticket());
      send(() -> first.send(COMMAND));
      first.flush();
      final long sequence = stream.poll(PATIENCE).sequence();
      Thread.currentThread().interrupt();
      assertThrows(UnknownOutcomeException.class, first::close);
      assertTrue(Thread.interrupted());
      try (PolledClient second = PolledClient.connect(resuming)) {
        send(() -> second.send(COMMAND));
        assertEquals(sequence, second.poll(PATIENCE).sequence());
      }
    }
    Config unknown = config().withTicket("1-1-1-1");
    assertThrows(SessionEndedException.class, () -> PolledClient.connect(unknown));
  }

  @Test
  void closingDuringCallsThrows() throws Exception {
    PolledClient client = PolledClient.connect(config());
    send(() -> client.send(COMMAND));
    final Answer answer = client.poll(PATIENCE);
    Fixture.Waiter poller = waiting("polledPoll", () -> client.poll(PATIENCE));
    assertThrows(IllegalStateException.class, () -> client.send(COMMAND));
    client.close();
    failure(IllegalStateException.class, poller.result());
    for (Executable call : List.<Executable>of(client::poll, client::flush, client::ticket)) {
      assertThrows(IllegalStateException.class, call);
    }
    client.close();
    assertEquals(answer.sequence(), answer.buffer().getLong(0));
  }
}
