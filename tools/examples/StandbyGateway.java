import io.quorate.Client;
import io.quorate.Config;
import io.quorate.RejectedException;
import io.quorate.Reply;
import io.quorate.Schema;
import io.quorate.ServiceException;
import io.quorate.StoredReply;
import io.quorate.Takeover;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.DatagramPacket;
import java.net.DatagramSocket;
import java.net.InetSocketAddress;
import java.net.SocketTimeoutException;
import java.nio.channels.FileChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/**
 * A gateway for a typed service, with a hot standby that takes over when heartbeats stop.
 *
 * <p>Both gateways read the same JSON commands on standard input. The command on line N is the
 * session's command N. See {@code docs/how-to/run-a-standby-gateway.md}.
 */
public final class StandbyGateway {
  private static final String USAGE =
      "usage: StandbyGateway primary|standby CLIENT_FILE TICKET_FILE OWN_HOST:PORT PEER_HOST:PORT";
  private static final int HEARTBEAT_MILLIS = 200;
  private static final int SILENCE_MILLIS = 2000;

  private StandbyGateway() {}

  /** Exits with 1 after a failure, and leaves the session open for the other gateway. */
  public static void main(String[] arguments) {
    try {
      if (arguments.length != 5 || !arguments[0].matches("primary|standby")) {
        throw new IllegalArgumentException(USAGE);
      }
      run(arguments);
    } catch (FileAlreadyExistsException ticket) {
      fail(
          "the ticket file "
              + ticket.getFile()
              + " exists, so a primary has run before; start this gateway as a standby. If the"
              + " session has expired, see \"Start a new session\" in the manual");
    } catch (Exception failure) {
      fail(failure.toString());
    }
  }

  private static void run(String[] arguments) throws Exception {
    Config config =
        Config.of(Path.of(arguments[1]))
            .withStrictOrder(true)
            .withStopOnExpiry(true)
            .withSessionTimeout(Duration.ofSeconds(30));
    Path ticketFile = Path.of(arguments[2]).toAbsolutePath();
    DatagramSocket socket = new DatagramSocket(address(arguments[3]));
    InetSocketAddress peer = address(arguments[4]);

    if (arguments[0].equals("primary")) {
      if (Files.exists(ticketFile)) {
        throw new FileAlreadyExistsException(ticketFile.toString());
      }
      Client client = Client.connect(config);
      startHeartbeats(socket, peer);
      saveTicket(client.ticket().get(), ticketFile);
      forward(client, 0);
      return;
    }
    // This also loads the native library and checks the client file, long before they are needed.
    Schema schema = Schema.fetch(config);
    System.err.println("standing by");
    do {
      awaitSilence(socket);
    } while (!Files.exists(ticketFile));
    startHeartbeats(socket, peer);
    Takeover<Client> takeover = Client.takeOver(config, Files.readString(ticketFile).strip());
    System.err.println("took over after order " + takeover.lastApplied());
    for (StoredReply stored : takeover.replies()) {
      System.out.println(stored.number() + " " + describe(stored, schema) + " (stored)");
    }
    forward(takeover.client(), takeover.lastApplied());
  }

  private static String describe(StoredReply stored, Schema schema) {
    if (!stored.isRejected()) {
      return schema.decode(Schema.Part.REPLY, stored.bytes());
    }
    if (stored.rejection() == ServiceException.CODE) {
      String error = schema.decode(Schema.Part.ERROR, stored.bytes());
      return "the service rejected the request: " + error;
    }
    return "rejected with code " + stored.rejection();
  }

  /** Sends the orders after the first {@code done}, and prints their results in order. */
  private static void forward(Client client, long done) throws Exception {
    BufferedReader orders =
        new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    CompletableFuture<Void> printed = CompletableFuture.completedFuture(null);
    long line = 0;
    for (String order; (order = orders.readLine()) != null; ) {
      long number = ++line;
      if (number > done) {
        CompletableFuture<Reply> result = client.json().send(order);
        // An order that is not sent fails at once, so wait for the results before it.
        printed =
            printed.thenCompose(none -> result.handle((reply, why) -> print(number, reply, why)));
      }
    }
    printed.get();
    // Unlike close(), this leaves the session open, so that another gateway can continue.
    client.detach();
  }

  private static Void print(long number, Reply reply, Throwable failure) {
    if (failure == null) {
      System.out.println(number + " " + reply.text());
    } else if (failure instanceof RejectedException) {
      System.out.println(number + " " + failure.getMessage());
    } else {
      // Only a takeover can tell what became of this order and the later ones.
      fail("order " + number + ": " + failure);
    }
    return null;
  }

  private static void saveTicket(String ticket, Path file) throws IOException {
    // Only its owner can read a temporary file.
    Path draft = Files.createTempFile(file.getParent(), "ticket", ".new");
    try {
      Files.writeString(draft, ticket, StandardOpenOption.WRITE, StandardOpenOption.SYNC);
      // The link makes the whole ticket appear at once, and lets only one of two primaries start.
      Files.createLink(file, draft);
    } finally {
      Files.delete(draft);
    }
    try (FileChannel directory = FileChannel.open(file.getParent())) {
      directory.force(true);
    }
  }

  private static void startHeartbeats(DatagramSocket socket, InetSocketAddress peer) {
    Thread thread =
        new Thread(
            () -> {
              try {
                while (true) {
                  socket.send(new DatagramPacket(new byte[1], 1, peer));
                  Thread.sleep(HEARTBEAT_MILLIS);
                }
              } catch (IOException | InterruptedException failure) {
                fail("cannot send a heartbeat: " + failure);
              }
            });
    thread.setDaemon(true);
    thread.start();
  }

  private static void awaitSilence(DatagramSocket socket) throws IOException {
    socket.setSoTimeout(SILENCE_MILLIS);
    try {
      while (true) {
        socket.receive(new DatagramPacket(new byte[1], 1));
      }
    } catch (SocketTimeoutException silence) {
      System.err.println("no heartbeat for " + SILENCE_MILLIS + " ms");
    }
  }

  private static InetSocketAddress address(String text) {
    int colon = text.lastIndexOf(':');
    if (colon < 0) {
      throw new IllegalArgumentException("expected HOST:PORT, found " + text);
    }
    return new InetSocketAddress(
        text.substring(0, colon), Integer.parseInt(text.substring(colon + 1)));
  }

  /** A normal exit would keep sending heartbeats while it waits for the queued orders. */
  private static void fail(String message) {
    System.err.println("error: " + message);
    Runtime.getRuntime().halt(1);
  }
}
