import static java.nio.charset.StandardCharsets.UTF_8;

import io.quorate.Answer;
import io.quorate.Client;
import io.quorate.Config;
import io.quorate.PolledClient;
import io.quorate.Reply;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;

/** The Java side of compare.py. It does the same as reference.rs. */
final class Benchmark {
  private static final Duration TIMEOUT = Duration.ofSeconds(10);

  private Benchmark() {}

  /** Applies that many commands, with the window full, and waits for the last. */
  private interface Load {
    void run(int commands) throws InterruptedException;
  }

  public static void main(String[] arguments) throws Exception {
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      String[] words = line.split(" ");
      int window = Integer.parseInt(words[1]);
      int commands = Integer.parseInt(words[2]);
      byte[] command = new byte[Integer.parseInt(words[3])];
      long nanos = Long.parseLong(words[4]);
      Config config = Config.of(Path.of(arguments[0])).withInFlightMax(window);
      long median;
      if (words[0].equals("polled")) {
        try (PolledClient client = PolledClient.connect(config)) {
          median = medianNanos(count -> polled(client, window, command, count), commands, nanos);
        }
      } else {
        try (Client client = Client.connect(config)) {
          median = medianNanos(count -> shared(client, window, command, count), commands, nanos);
        }
      }
      System.out.println(median);
    }
  }

  private static long medianNanos(Load load, int commands, long nanos) throws InterruptedException {
    List<Long> times = new ArrayList<>();
    long begin = System.nanoTime();
    while (times.isEmpty() || System.nanoTime() - begin < nanos) {
      long start = System.nanoTime();
      load.run(commands);
      times.add(System.nanoTime() - start);
    }
    times.sort(null);
    return times.get(times.size() / 2);
  }

  private static void polled(PolledClient client, int window, byte[] command, int commands)
      throws InterruptedException {
    int sent = 0;
    while (sent < commands || client.inFlight() > 0) {
      while (sent < commands && client.inFlight() < window && client.send(command) > 0) {
        sent++;
      }
      Answer answer = client.poll(TIMEOUT);
      if (answer == null ? client.inFlight() > 0 : answer.isRejected()) {
        throw new IllegalStateException("a command was not applied");
      }
    }
  }

  private static void shared(Client client, int window, byte[] command, int commands) {
    Queue<CompletableFuture<Reply>> pending = new ArrayDeque<>();
    for (int sent = 0; sent < commands; sent++) {
      if (pending.size() == window) {
        pending.remove().join();
      }
      pending.add(client.execute(command));
    }
    pending.forEach(CompletableFuture::join);
  }
}
