package io.quorate;

import static io.quorate.Fixture.PATIENCE;
import static io.quorate.Fixture.bytes;
import static io.quorate.Fixture.config;
import static io.quorate.Fixture.failure;
import static io.quorate.Fixture.waiting;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.ByteBuffer;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;

class SubscriberChecks {
  private static Subscriber open(Start start) throws InterruptedException {
    return Subscriber.open(config(), "commands", start);
  }

  @Test
  void messagesOfAnySizeSurviveAnInterrupt() throws Exception {
    try (Client client = Client.connect(config());
        Subscriber stream = Fixture.newMessages()) {
      for (int length : new int[] {0, 4096, 4097, 1, 32_768}) {
        byte[] command = new byte[length];
        new Random(length).nextBytes(command);
        client.execute(command).get();
        Thread.currentThread().interrupt();
        assertThrows(InterruptedException.class, () -> stream.poll(PATIENCE));
        Message message = stream.poll(PATIENCE);
        assertEquals(ByteBuffer.wrap(command), message.buffer());
        message.buffer().limit(0);
        assertArrayEquals(command, message.bytes());
        assertEquals(System.currentTimeMillis(), message.timestampNanos() / 1e6, 600_000);
      }
      assertTrue(stream.isCaughtUp());
    }
  }

  @Test
  void positionOutlivesClosingDuringPoll() throws Exception {
    try (Client client = Client.connect(config())) {
      Subscriber stream = Fixture.newMessages();
      client.execute(bytes("first")).get();
      final Message first = stream.poll(PATIENCE);
      Fixture.Waiter poller = waiting("subscriberPoll", () -> stream.poll(PATIENCE));
      stream.close();
      failure(IllegalStateException.class, poller.result());
      assertThrows(IllegalStateException.class, stream::poll);
      client.execute(bytes("second")).get();

      Start saved = Start.after(first.position());
      for (Start start : List.of(saved, Start.at(first.number() + 1, first.generation()))) {
        try (Subscriber resumed = open(start)) {
          assertArrayEquals(bytes("second"), resumed.poll(PATIENCE).bytes());
        }
      }
      try (Subscriber all = open(Start.OLDEST)) {
        assertEquals(1, all.poll(PATIENCE).number());
        assertFalse(all.isCaughtUp());
      }
      assertThrows(IllegalArgumentException.class, () -> Subscriber.open(config(), "other", saved));
    }
  }

  @Test
  void closingRacesWithBusyPolling() throws Exception {
    for (int round = 0; round < 20; round++) {
      Subscriber stream = open(Start.OLDEST);
      Fixture.Waiter poller = waiting("poll", () -> {
        while (true) {
          stream.poll();
        }
      });
      new Thread(stream::close).start();
      stream.close();
      failure(IllegalStateException.class, poller.result());
    }
  }

  @Test
  void badSubscriptionsAreRefused() throws Exception {
    assertThrows(IllegalArgumentException.class, () -> Start.at(0));
    assertThrows(IllegalArgumentException.class, () -> open(Start.after("commands:1")));
    assertThrows(IllegalArgumentException.class, () -> Subscriber.open(config(), "a\0", Start.NEW));
    try (Subscriber foreign = Subscriber.open(config(), "@alice", Start.NEW)) {
      assertThrows(DeniedException.class, () -> foreign.poll(PATIENCE));
    }
  }
}
