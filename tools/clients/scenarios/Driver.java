import static java.nio.charset.StandardCharsets.UTF_8;

import io.quorate.Client;
import io.quorate.Config;
import io.quorate.CutException;
import io.quorate.DeniedException;
import io.quorate.Message;
import io.quorate.NotSentException;
import io.quorate.NumberReusedException;
import io.quorate.ReplacedException;
import io.quorate.Reply;
import io.quorate.SessionEvent;
import io.quorate.Start;
import io.quorate.StoppedException;
import io.quorate.Subscriber;
import io.quorate.Takeover;
import io.quorate.UnknownOutcomeException;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;

/** The Java client, as a program that drivers.py controls. */
final class Driver {
  private static final Duration PATIENCE = Duration.ofSeconds(60);

  private final Config config;
  private final Map<Client, BlockingQueue<SessionEvent>> events = new HashMap<>();
  private final Queue<CompletableFuture<Reply>> pending = new ArrayDeque<>();
  private Client client;
  private Client spare;
  private Subscriber subscriber;

  private Driver(Path file) throws InterruptedException {
    config = Config.of(file).withTimeout(PATIENCE);
    client = watched(Client.connect(config));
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
    driver.events.keySet().forEach(Client::close);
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
        subscriber = Subscriber.open(config, words[1].split(":")[0], Start.after(words[1]));
        return "ok";
      case "all":
        subscriber.close();
        subscriber = Subscriber.open(config, Subscriber.ALL_STREAMS, Start.at(1));
        return "ok";
      case "entry":
        return entry();
      case "progress":
        return "progress " + subscriber.progress();
      case "ticket":
        return "ticket " + client.ticket().get();
      case "take-over":
        return adopt(Client.takeOver(config, words[1]));
      case "try-over":
        try {
          return adopt(Client.takeOver(config.withTimeout(Duration.ofMillis(300)), words[1]));
        } catch (UnknownOutcomeException expected) {
          return "unknown";
        }
      case "open":
        Duration timeout = Duration.ofMillis(Long.parseLong(words[2]));
        return adopt(Client.openSession(config.withTimeout(timeout), words[1]));
      case "fail":
        try (Client failing = spare) {
          throw new ArithmeticException(failing.toString());
        } catch (ArithmeticException expected) {
          return "ok";
        }
      case "end":
        spare.endSession();
        return "ok";
      case "rejoin":
        spare = watched(Client.connect(config.withTicket(words[1])));
        return "ok";
      case "swap":
        Client other = spare;
        spare = client;
        client = other;
        return "ok";
      case "event":
        return events.get(client).take().kind().name().toLowerCase(Locale.ROOT).replace('_', '-');
      case "loss":
        return loss();
      case "interrupt":
        Thread main = Thread.currentThread();
        new Thread(() -> interruptWhileAlive(main)).start();
        return "ok";
      default:
        throw new IllegalArgumentException(words[0]);
    }
  }

  private String loss() throws InterruptedException {
    while (true) {
      SessionEvent event = events.get(client).take();
      var range = event.lostCommands().or(event::commandsInDoubt);
      if (range.isPresent()) {
        String word = event.lostCommands().isPresent() ? "lost " : "in-doubt ";
        return word + range.get().first() + " " + range.get().last();
      }
    }
  }

  private Client watched(Client opened) {
    events.put(opened, new LinkedBlockingQueue<>());
    opened.onEvent(events.get(opened)::add);
    return opened;
  }

  private String adopt(Takeover<Client> takeover) {
    spare = watched(takeover.client());
    return takeover.replies().stream()
        .map(stored -> stored.number() + ":" + stored.sequence())
        .collect(Collectors.joining(" ", "took " + takeover.lastApplied() + " ", ""));
  }

  private String result() throws InterruptedException, ExecutionException {
    try {
      pending.element().get();
      return "applied " + pending.remove().join().buffer().getLong();
    } catch (ExecutionException failure) {
      pending.remove();
      if (failure.getCause() instanceof ReplacedException) {
        return "replaced";
      }
      if (failure.getCause() instanceof NumberReusedException) {
        return "number-reused";
      }
      if (failure.getCause() instanceof UnknownOutcomeException) {
        return "unknown";
      }
      if (failure.getCause() instanceof NotSentException
          || failure.getCause() instanceof StoppedException) {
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

  private String entry() throws InterruptedException {
    StringBuilder words = new StringBuilder();
    Message message;
    do {
      message = subscriber.poll(PATIENCE);
      words.append(message.stream() + ":" + message.number() + ":" + message.sequence() + " ");
    } while (!message.endsEntry());
    return words + message.position();
  }

  private static void interruptWhileAlive(Thread thread) {
    while (thread.isAlive()) {
      thread.interrupt();
      LockSupport.parkNanos(1_000_000);
    }
  }
}
