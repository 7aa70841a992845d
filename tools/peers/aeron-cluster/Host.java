import io.aeron.driver.MediaDriver;
import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.function.Consumer;
import org.agrona.IoUtil;

/** What members and the client share. Their tuning arrives as Aeron's own system properties. */
final class Host {
    /** A UDP channel on loopback whose port the kernel chooses. */
    static final String ANY_PORT = "aeron:udp?endpoint=127.0.0.1:0";

    private Host() {}

    /** Returns a media driver's settings. The directory is removed when the process exits. */
    static MediaDriver.Context driver(File directory) {
        Runtime.getRuntime().addShutdownHook(new Thread(() -> IoUtil.delete(directory, true)));
        return new MediaDriver.Context()
            .aeronDirectoryName(new File(directory, "driver").getPath())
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
