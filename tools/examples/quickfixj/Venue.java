import java.io.ByteArrayInputStream;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.Deque;
import quickfix.ApplicationAdapter;
import quickfix.CompositeLogFactory;
import quickfix.DefaultMessageFactory;
import quickfix.FieldNotFound;
import quickfix.FileStoreFactory;
import quickfix.LogFactory;
import quickfix.Message;
import quickfix.Session;
import quickfix.SessionID;
import quickfix.SessionSettings;
import quickfix.SocketAcceptor;
import quickfix.field.AvgPx;
import quickfix.field.ClOrdID;
import quickfix.field.CumQty;
import quickfix.field.ExecID;
import quickfix.field.ExecType;
import quickfix.field.LastPx;
import quickfix.field.LastQty;
import quickfix.field.LeavesQty;
import quickfix.field.OrdStatus;
import quickfix.field.OrderID;
import quickfix.field.OrderQty;
import quickfix.field.Price;
import quickfix.field.Side;
import quickfix.field.Symbol;
import quickfix.field.TransactTime;
import quickfix.fix44.ExecutionReport;

/**
 * The unreplicated acceptor of {@code exchange bench}. It sends as many reports as the exchange,
 * but has no book, feed or message log, and does not sync its file store.
 */
public final class Venue extends ApplicationAdapter {
  private static final String SETTINGS =
      """
      [SESSION]
      ConnectionType=acceptor
      BeginString=FIX.4.4
      SenderCompID=VENUE
      TargetCompID=ALICE
      NonStopSession=Y
      SocketAcceptAddress=127.0.0.1
      SocketAcceptPort=0
      """;
  private static final int[] REPEATED = {
    ClOrdID.FIELD, Symbol.FIELD, Side.FIELD, OrderQty.FIELD, Price.FIELD, TransactTime.FIELD
  };

  private final Deque<Message> bids = new ArrayDeque<>();
  private int executions;

  /** Takes the store's directory, prints the listening address, and runs until stdin ends. */
  public static void main(String[] args) throws Exception {
    SessionSettings settings =
        new SessionSettings(new ByteArrayInputStream(SETTINGS.getBytes(StandardCharsets.UTF_8)));
    settings.setString("FileStorePath", args[0]);
    settings.setBool("SocketTcpNoDelay", true);
    SocketAcceptor acceptor =
        new SocketAcceptor(
            new Venue(),
            new FileStoreFactory(settings),
            settings,
            new CompositeLogFactory(new LogFactory[0]),
            new DefaultMessageFactory());
    acceptor.start();
    InetSocketAddress address =
        (InetSocketAddress) acceptor.getEndpoints().iterator().next().getLocalAddress();
    System.out.println("127.0.0.1:" + address.getPort());
    System.in.readAllBytes();
    acceptor.stop(true);
  }

  @Override
  public void fromApp(Message order, SessionID id) throws FieldNotFound {
    Session session = Session.lookupSession(id);
    session.send(report(order, false));
    if (order.getChar(Side.FIELD) == Side.BUY) {
      bids.push(order);
    } else if (!bids.isEmpty()) {
      session.send(report(bids.pop(), true));
      session.send(report(order, true));
    }
  }

  private Message report(Message order, boolean isFill) throws FieldNotFound {
    Message report = new ExecutionReport();
    for (int tag : REPEATED) {
      report.setString(tag, order.getString(tag));
    }
    report.setInt(ExecID.FIELD, ++executions);
    report.setString(OrderID.FIELD, order.getString(ClOrdID.FIELD));
    report.setChar(ExecType.FIELD, isFill ? ExecType.TRADE : ExecType.NEW);
    report.setChar(OrdStatus.FIELD, isFill ? OrdStatus.FILLED : OrdStatus.NEW);
    String quantity = order.getString(OrderQty.FIELD);
    report.setString(LeavesQty.FIELD, isFill ? "0" : quantity);
    report.setString(CumQty.FIELD, isFill ? quantity : "0");
    report.setString(AvgPx.FIELD, isFill ? order.getString(Price.FIELD) : "0");
    if (isFill) {
      report.setString(LastQty.FIELD, quantity);
      report.setString(LastPx.FIELD, order.getString(Price.FIELD));
    }
    return report;
  }
}
