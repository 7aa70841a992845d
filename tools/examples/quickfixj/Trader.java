import java.io.OutputStream;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import quickfix.ApplicationAdapter;
import quickfix.DefaultMessageFactory;
import quickfix.FieldNotFound;
import quickfix.FileLogFactory;
import quickfix.MemoryStoreFactory;
import quickfix.Message;
import quickfix.Session;
import quickfix.SessionID;
import quickfix.SessionSettings;
import quickfix.SocketInitiator;
import quickfix.field.ClOrdID;
import quickfix.field.ExecType;
import quickfix.field.MsgType;
import quickfix.field.OrdType;
import quickfix.field.OrderQty;
import quickfix.field.Price;
import quickfix.field.Side;
import quickfix.field.Symbol;
import quickfix.field.Text;
import quickfix.field.TransactTime;
import quickfix.fix44.NewOrderSingle;

/**
 * Buys and sells ACME in turn until stdin ends, and fails unless each order is filled exactly once.
 */
public final class Trader extends ApplicationAdapter {
  private static final int UNFILLED_MAX = 50;
  private static final int PATIENCE_SECONDS = 90;

  private final Semaphore room = new Semaphore(UNFILLED_MAX);
  private final Set<String> filled = ConcurrentHashMap.newKeySet();

  /** Takes the path of a QuickFIX/J settings file with one session. */
  public static void main(String[] args) throws Exception {
    SessionSettings settings = new SessionSettings(args[0]);
    Trader trader = new Trader();
    SocketInitiator initiator =
        new SocketInitiator(
            trader,
            new MemoryStoreFactory(),
            settings,
            new FileLogFactory(settings),
            new DefaultMessageFactory());
    initiator.start();
    trader.trade(Session.lookupSession(initiator.getSessions().get(0)));
    initiator.stop();
    System.out.println("every order was filled once");
  }

  private void trade(Session session) throws InterruptedException {
    FutureTask<Long> input =
        new FutureTask<>(() -> System.in.transferTo(OutputStream.nullOutputStream()));
    new Thread(input).start();
    for (int sent = 0; !input.isDone() || sent % 100 != 0 || sent == 0; sent++) {
      await(1);
      Side side = new Side(sent % 2 == 0 ? Side.BUY : Side.SELL);
      NewOrderSingle order =
          new NewOrderSingle(
              new ClOrdID("order-" + sent), side, new TransactTime(), new OrdType(OrdType.LIMIT));
      order.set(new Symbol("ACME"));
      order.set(new OrderQty(100));
      order.set(new Price(10.25));
      // Without a connection the order is stored, and the acceptor requests it after the Logon.
      session.send(order);
      Thread.sleep(1);
    }
    await(UNFILLED_MAX);
  }

  private void await(int fills) throws InterruptedException {
    require(room.tryAcquire(fills, PATIENCE_SECONDS, TimeUnit.SECONDS), "a fill is missing");
  }

  @Override
  public void fromApp(Message message, SessionID session) throws FieldNotFound {
    require(message.isSetField(ExecType.FIELD), message);
    if (message.getChar(ExecType.FIELD) == ExecType.NEW) {
      return;
    }
    require(message.getChar(ExecType.FIELD) == ExecType.TRADE, message);
    require(filled.add(message.getString(ClOrdID.FIELD)), message);
    if (filled.size() % 100 == 0) {
      System.out.println(filled.size() + " fills");
    }
    room.release();
  }

  @Override
  public void fromAdmin(Message message, SessionID session) {
    String text = message.getOptionalString(Text.FIELD).orElse("");
    // Each further Logon would have a higher number, until one is accepted by accident.
    if (text.startsWith("MsgSeqNum too low")) {
      System.err.println(
          "error: the venue ended the session: "
              + text
              + ". It remembers an earlier run, and this program keeps no sequence numbers."
              + " Use another SenderCompID.");
      System.exit(1);
    }
    toAdmin(message, session);
  }

  @Override
  public void toAdmin(Message message, SessionID session) {
    String type = message.getHeader().getOptionalString(MsgType.FIELD).orElseThrow();
    require(!type.equals(MsgType.REJECT), message);
  }

  private static void require(boolean holds, Object otherwise) {
    if (!holds) {
      System.err.println("unexpected: " + otherwise.toString().replace('\001', '|'));
      System.exit(1);
    }
  }
}
