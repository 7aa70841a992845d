import io.aeron.driver.MediaDriver;
import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.function.Consumer;
import org.agrona.IoUtil;
import org.agrona.concurrent.AgentInvoker;

/** What members and the client share. Their tuning arrives as system properties. */
final class Host {
    /** A UDP channel on this host whose port the kernel chooses. */
    static final String ANY_PORT = "aeron:udp?endpoint=" + System.getProperty("peer.address") + ":0";
    /** The datagram size of the ingress, egress and log channels, as a channel parameter. */
    static final String MTU = "mtu=" + System.getProperty("peer.mtu", System.getProperty("aeron.mtu.length", "1408"));
    private static final int CYCLES_MAX = Integer.getInteger("peer.cycles", 1);

    private Host() {}

    /** Runs an agent until it is idle, but for at most {@code peer.cycles} duty cycles. Returns those with work. */
    static int invoke(AgentInvoker agent) {
        int cycles = 0;
        while (cycles < CYCLES_MAX && agent.invoke() > 0) {
            cycles++;
        }
        return cycles;
    }

    static File removedAtExit(File directory) {
        Runtime.getRuntime().addShutdownHook(new Thread(() -> IoUtil.delete(directory, true)));
        return directory;
    }

    /** Returns a media driver's settings. The directory is removed when the process exits. */
    static MediaDriver.Context driver(File directory) {
        return new MediaDriver.Context()
            .aeronDirectoryName(new File(removedAtExit(directory), "driver").getPath())
            .errorHandler(Throwable::printStackTrace);
    }

    /** Passes each line of standard input to the handler, and exits when the parent closes it. */
    static void readOrders(Consumer<String> handler) {
        Thread reader = new Thread(() -> {
            try (var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8))) {
                lines.lines().forEach(handler);
            } catch (IOException error) {
                error.printStackTrace();
            }
            System.exit(0);
        }, "orders");
        reader.start();
    }
}
