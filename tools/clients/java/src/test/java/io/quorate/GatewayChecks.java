package io.quorate;

import static io.quorate.Fixture.bytes;
import static io.quorate.Fixture.config;
import static io.quorate.Fixture.whileFrozen;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class GatewayChecks {
  private static final int SESSIONS = 30;
  private static final byte[] COMMAND = bytes("gateway");

  @Test
  void sessionsShareTheThreadsAndTheLastCloseEndsThem() throws Exception {
    final Set<Thread> before = Thread.getAllStackTraces().keySet();
    final long nativeBefore = processThreads();
    List<Client> clients = new ArrayList<>();
    Gateway gateway = Gateway.open(config());
    for (int number = 0; number < SESSIONS; number++) {
      clients.add(gateway.connect(config().withName("user-" + number)));
    }
    gateway.close();
    assertThrows(IllegalStateException.class, () -> gateway.connect(config()));
    assertTrue(processThreads() < nativeBefore + SESSIONS / 2);

    List<CompletableFuture<Reply>> replies =
        clients.stream().map(client -> client.execute(COMMAND)).toList();
    assertEquals(SESSIONS, replies.stream().map(it -> it.join().sequence()).distinct().count());
    Set<Thread> started = new HashSet<>(Thread.getAllStackTraces().keySet());
    started.removeIf(it -> before.contains(it) || !it.getName().matches("quorate-(comp|watch).*"));
    assertEquals(2, started.size());
    clients.forEach(Client::close);
    assertTrue(started.stream().noneMatch(Thread::isAlive));
  }

  @Test
  void actionMayWaitForAnotherSessionAndCloseBoth() throws Throwable {
    try (Gateway gateway = Gateway.open(config())) {
      Client first = gateway.connect(config());
      Client second = gateway.connect(config());
      Runnable action = () -> {
        second.execute(COMMAND).join();
        second.close();
        first.close();
      };
      List<Future<?>> done = new ArrayList<>();
      whileFrozen(() -> done.add(first.execute(COMMAND).thenRun(action)));
      done.get(0).get();
    }
  }

  @Test
  void eachSessionHasItsOwnCredential() throws Exception {
    Config revoked = config().withCredentialFile(Path.of("revoked.credential"));
    try (Gateway gateway = Gateway.open(config());
        Client allowed = gateway.connect(config())) {
      assertThrows(DeniedException.class, () -> gateway.connect(revoked));
      assertTrue(allowed.execute(COMMAND).get().sequence() > 0);
    }
  }

  private static long processThreads() throws IOException {
    try (Stream<Path> threads = Files.list(Path.of("/proc/self/task"))) {
      return threads.count();
    }
  }
}
