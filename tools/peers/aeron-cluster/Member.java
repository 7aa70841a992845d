import io.aeron.archive.Archive;
import io.aeron.archive.ArchiveThreadingMode;
import io.aeron.archive.client.AeronArchive;
import io.aeron.cluster.ConsensusModule;
import io.aeron.cluster.service.ClusteredServiceContainer;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import java.io.File;
import org.agrona.concurrent.AgentInvoker;

/**
 * One cluster member: media driver, archive, consensus module and echo service in one JVM.
 *
 * <p>Arguments: directory, member id, member list, archive endpoint. Orders: {@code rest}, {@code run}.
 */
final class Member {
    private static final String LOCAL_CONTROL = "aeron:ipc?term-length=64k";

    private Member() {}

    public static void main(String[] arguments) {
        File directory = new File(arguments[0]);
        File clusterDirectory = new File(directory, "cluster");
        RestingIdleStrategy idle = new RestingIdleStrategy();
        Host.readOrders(order -> idle.rest(order.equals("rest")));

        MediaDriver.Context driver = Host.driver(directory).sharedIdleStrategy(idle);
        String aeronDirectory = driver.aeronDirectoryName();
        Archive.Context archive = new Archive.Context()
            .aeronDirectoryName(aeronDirectory)
            .archiveDir(new File(directory, "archive"))
            .controlChannel("aeron:udp?endpoint=" + arguments[3])
            .localControlChannel(LOCAL_CONTROL)
            .replicationChannel(Host.ANY_PORT)
            .archiveClientContext(new AeronArchive.Context().controlResponseChannel(Host.ANY_PORT))
            .recordingEventsEnabled(false)
            .idleStrategySupplier(() -> idle)
            .errorHandler(Throwable::printStackTrace);
        AeronArchive.Context localArchive = new AeronArchive.Context()
            .aeronDirectoryName(aeronDirectory)
            .controlRequestChannel(LOCAL_CONTROL)
            .controlResponseChannel(LOCAL_CONTROL);
        ConsensusModule.Context consensus = new ConsensusModule.Context()
            .aeronDirectoryName(aeronDirectory)
            .clusterDir(clusterDirectory)
            .clusterMemberId(Integer.parseInt(arguments[1]))
            .clusterMembers(arguments[2])
            .ingressChannel("aeron:udp")
            .replicationChannel(Host.ANY_PORT)
            .archiveContext(localArchive.clone())
            .idleStrategySupplier(() -> idle)
            .errorHandler(Throwable::printStackTrace);
        ClusteredServiceContainer.Context service = new ClusteredServiceContainer.Context()
            .aeronDirectoryName(aeronDirectory)
            .clusterDir(clusterDirectory)
            .clusteredService(new EchoService())
            .archiveContext(localArchive.clone())
            .idleStrategySupplier(() -> idle)
            .errorHandler(Throwable::printStackTrace);

        // All of these run on their own threads until the process exits.
        launchArchive(MediaDriver.launch(driver), archive, idle);
        ConsensusModule.launch(consensus);
        ClusteredServiceContainer.launch(service);
    }

    /** Starts the archive on one thread, which also runs the driver if that has none. */
    private static void launchArchive(MediaDriver driver, Archive.Context archive, RestingIdleStrategy idle) {
        if (driver.context().threadingMode() != ThreadingMode.INVOKER) {
            Archive.launch(archive.threadingMode(ArchiveThreadingMode.SHARED));
            return;
        }
        AgentInvoker invoker = Archive.launch(archive
            .threadingMode(ArchiveThreadingMode.INVOKER)
            .mediaDriverAgentInvoker(driver.sharedAgentInvoker())).invoker();
        new Thread(() -> {
            while (!invoker.isClosed()) {
                idle.idle(invoker.invoke());
            }
        }, "archive").start();
    }
}
