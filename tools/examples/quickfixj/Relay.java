import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import quickfix.ApplicationAdapter;
import quickfix.ConfigError;
import quickfix.Connector;
import quickfix.DefaultMessageFactory;
import quickfix.FileLogFactory;
import quickfix.MemoryStoreFactory;
import quickfix.Message;
import quickfix.Session;
import quickfix.SessionID;
import quickfix.SessionSettings;
import quickfix.SocketAcceptor;
import quickfix.SocketInitiator;
import quickfix.field.MsgType;
import quickfix.field.PossResend;

/**
 * Connects a QuickFIX/J session to stdin and stdout. The manual's page {@code
 * docs/internals/testing.md} describes the lines.
 */
public final class Relay extends ApplicationAdapter {
  /** The session while it takes messages, and otherwise null. */
  private volatile Session session;

  /** An acceptor stores messages for a resend while it is logged out. */
  private volatile boolean keepsSending;

  /** Takes the path of a settings file with one session, and runs until stdin ends. */
  public static void main(String[] args) throws ConfigError, IOException {
    SessionSettings settings = new SessionSettings(args[0]);
    Relay relay = new Relay();
    SessionID id = settings.sectionIterator().next();
    boolean accepts = settings.getString(id, "ConnectionType").equals("acceptor");
    MemoryStoreFactory store = new MemoryStoreFactory();
    FileLogFactory log = new FileLogFactory(settings);
    DefaultMessageFactory messages = new DefaultMessageFactory();
    Connector connector =
        accepts
            ? new SocketAcceptor(relay, store, settings, log, messages)
            : new SocketInitiator(relay, store, settings, log, messages);
    relay.keepsSending = accepts;
    connector.start();
    try {
      new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8))
          .lines()
          .forEach(relay::send);
    } finally {
      connector.stop();
    }
  }

  private void send(String line) {
    Message message = new Message();
    for (String field : line.split("\\|")) {
      String[] parts = field.split("=", 2);
      int tag = Integer.parseInt(parts[0]);
      boolean isInHeader = tag == MsgType.FIELD || tag == PossResend.FIELD;
      (isInHeader ? message.getHeader() : message).setString(tag, parts[1]);
    }
    Session current = session;
    if (current != null) {
      current.send(message);
    }
  }

  @Override
  public void onLogon(SessionID id) {
    session = Session.lookupSession(id);
    System.out.println("logon");
  }

  @Override
  public void onLogout(SessionID id) {
    if (!keepsSending) {
      session = null;
    }
    System.out.println("logout");
  }

  @Override
  public void fromApp(Message message, SessionID id) {
    print("in ", message);
  }

  @Override
  public void fromAdmin(Message message, SessionID id) {
    print("in ", message);
  }

  @Override
  public void toAdmin(Message message, SessionID id) {
    print("out ", message);
  }

  private static void print(String direction, Message message) {
    System.out.println(direction + message.toString().replace('\001', '|'));
  }
}
