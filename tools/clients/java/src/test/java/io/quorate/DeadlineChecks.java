package io.quorate;

import static io.quorate.Fixture.PATIENCE;
import static io.quorate.Fixture.bytes;
import static io.quorate.Fixture.config;
import static io.quorate.Fixture.failure;
import static io.quorate.Fixture.whileFrozen;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;

class DeadlineChecks {
  private static final byte[] ORDER = bytes("deadline");
  private static final Duration BRIEF = Duration.ofNanos(1);

  @Test
  void queuedCommandsExpireAndStrictOrderGoesOn() throws Throwable {
    Config config = config().withMaxAge(BRIEF).withStrictOrder(true).withInFlightMax(1);
    try (Client client = Client.connect(config)) {
      Client unlimited = client.withoutMaxAge();
      List<Future<Reply>> late = new ArrayList<>();
      List<Future<Reply>> timely = new ArrayList<>();
      whileFrozen(() -> {
        // The others are sent only after its reply.
        timely.add(unlimited.execute(ORDER));
        late.add(client.send(ORDER));
        late.add(client.withTimeout(PATIENCE).executeBatch(List.of(ORDER)));
        late.add(unlimited.withMaxAge(BRIEF).execute(ORDER));
        timely.add(client.withMaxAge(PATIENCE).execute(ORDER));
        timely.add(unlimited.execute(ORDER));
        Thread.sleep(5);
      });
      late.forEach(future -> failure(CommandExpiredException.class, future));
      for (Future<Reply> future : timely) {
        assertTrue(future.get().sequence() > 0);
      }
    }
  }

  @Test
  void fixedDeadlineReplacesTheAgeLimit() throws Throwable {
    try (Client client = Client.connect(config().withMaxAge(PATIENCE).withStrictOrder(true))) {
      for (Instant past : List.of(Instant.now().minusSeconds(1), Instant.EPOCH, Instant.MIN)) {
        Client late = client.withDeadline(past);
        failure(CommandExpiredException.class, late.execute(ORDER));
        failure(CommandExpiredException.class, late.send(ORDER));
        failure(
            CommandExpiredException.class, late.withTimeout(PATIENCE).executeBatch(List.of(ORDER)));
        assertTrue(late.withoutMaxAge().execute(ORDER).get().sequence() > 0);
        assertTrue(late.withMaxAge(PATIENCE).execute(ORDER).get().sequence() > 0);
      }
      for (Instant future : List.of(Instant.now().plus(PATIENCE), Instant.MAX)) {
        Client timely = client.withMaxAge(BRIEF).withDeadline(future);
        assertTrue(timely.execute(ORDER).get().sequence() > 0);
      }
    }
  }

  @Test
  void polledClientChangesItsAgeLimit() throws Exception {
    try (PolledClient client = PolledClient.connect(config().withMaxAge(BRIEF))) {
      assertExpires(client);
      client.clearMaxAge();
      assertFalse(sendLate(client).isRejected());
      client.setMaxAge(BRIEF);
      assertExpires(client);
    }
  }

  /** The client's own thread may transmit a command in time, so it takes several tries. */
  private static void assertExpires(PolledClient client) throws InterruptedException {
    int rejection = -1;
    for (int tries = 0; tries < 100 && rejection < 0; tries++) {
      rejection = sendLate(client).rejection();
    }
    assertEquals(CommandExpiredException.CODE, rejection);
  }

  private static Answer sendLate(PolledClient client) throws InterruptedException {
    Fixture.send(() -> client.send(ORDER));
    Thread.sleep(5);
    return client.poll(PATIENCE);
  }
}
