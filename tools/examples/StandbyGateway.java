import io.quorate.*;
import java.io.*;
import java.net.*;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.*;
import java.time.Duration;
import java.util.concurrent.*;

/** A gateway with a hot standby. The JSON on line N of its input is the session's command N. */
public final class StandbyGateway {
  /** The last order that is known to have a result. Heartbeats carry it. */
  private static volatile long answered;

  /** The file that records that an order of this journal was acknowledged, until it is written. */
  private static volatile Path mark;

  public static void main(String[] arguments) throws Exception {
    if (arguments.length < 5 || arguments.length > 6 || !arguments[0].matches("primary|standby")) {
      fail("usage: StandbyGateway primary|standby CLIENT_FILE SESSION HOST:PORT PEER_HOST:PORT"
          + " [MARK_FILE]");
    }
    Config config = Config.of(Path.of(arguments[1])).withSessionTimeout(Duration.ofSeconds(30));
    Gateway gateway = Gateway.open(config); // Checks the client file long before a takeover.
    DatagramSocket socket = new DatagramSocket(address(arguments[3]));
    InetSocketAddress peer = address(arguments[4]);
    long expected = arguments[0].equals("standby") ? awaitSilence(socket) : 0;
    Takeover<Client> session = gateway.openSession(config, arguments[2]);
    if ((answered = session.lastApplied()) < expected) {
      fail("the session lacks order " + expected + ", which had a result; check the journal");
    }
    mark = arguments.length == 6 ? Path.of(arguments[5]).toAbsolutePath() : null;
    if (answered > 0) {
      noteAcknowledged();
    } else if (mark != null && !Files.notExists(mark)) {
      fail("the name is at 0, so orders would be repeated; see `quorate names`");
    }
    System.err.println("continuing after order " + answered);
    Executors.newSingleThreadScheduledExecutor().scheduleWithFixedDelay(() -> {
      try {
        socket.send(new DatagramPacket(ByteBuffer.allocate(8).putLong(answered).array(), 8, peer));
      } catch (IOException failure) {
        fail("cannot send a heartbeat: " + failure);
      }
    }, 0, 200, TimeUnit.MILLISECONDS);
    try (Client client = session.client()) {
      Schema schema = client.schema().get();
      for (StoredReply it : session.replies()) {
        try {
          System.out.println(it.number() + " " + schema.storedReply(it) + " (stored)");
        } catch (ServiceException | CommandExpiredException rejected) { // Any other one halts.
          System.out.println(it.number() + " " + rejected.getMessage() + " (stored)");
        }
      }
      BufferedReader input = new BufferedReader(new InputStreamReader(System.in, "UTF-8"));
      CompletableFuture<Void> printed = CompletableFuture.completedFuture(null);
      for (String order : (Iterable<String>) input.lines().skip(answered)::iterator) {
        CompletableFuture<Reply> result = client.json().send(order);
        printed = printed.thenCompose(none -> result.handle(StandbyGateway::print));
      }
      printed.get();
    } catch (Exception failure) {
      fail(failure.toString());
    }
    System.exit(0);
  }

  private static Void print(Reply reply, Throwable failure) {
    if (failure != null && !(failure instanceof RejectedException)) {
      fail("order " + (answered + 1) + ": " + failure);
    }
    noteAcknowledged();
    System.out.println(++answered + " " + (failure == null ? reply.text() : failure.getMessage()));
    return null;
  }

  private static void noteAcknowledged() {
    if (mark == null) {
      return;
    }
    try (FileChannel directory = FileChannel.open(mark.getParent())) {
      Files.write(mark, new byte[0]);
      directory.force(true);
      mark = null;
    } catch (IOException failure) {
      fail("cannot write " + mark + ": " + failure);
    }
  }

  /** Returns the order in the last heartbeat. Without any, it returns 0. */
  private static long awaitSilence(DatagramSocket socket) throws IOException {
    System.err.println("standing by");
    ByteBuffer heartbeat = ByteBuffer.allocate(8);
    socket.setSoTimeout(2000);
    try {
      while (true) {
        socket.receive(new DatagramPacket(heartbeat.array(), 8));
      }
    } catch (SocketTimeoutException silence) {
      return heartbeat.getLong(0);
    }
  }

  private static InetSocketAddress address(String text) {
    URI parsed = URI.create("udp://" + text);
    return new InetSocketAddress(parsed.getHost(), parsed.getPort());
  }

  private static void fail(String message) {
    System.err.println("error: " + message);
    Runtime.getRuntime().halt(1);
  }
}
