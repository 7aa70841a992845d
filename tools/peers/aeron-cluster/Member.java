import io.aeron.archive.Archive;
import io.aeron.archive.ArchiveThreadingMode;
import io.aeron.archive.client.AeronArchive;
import io.aeron.cluster.ConsensusModule;
import io.aeron.cluster.ElectionState;
import io.aeron.cluster.service.ClusteredServiceContainer;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import java.io.File;
import java.util.concurrent.locks.LockSupport;

/**
 * One cluster member: media driver, archive, consensus module and echo service in one JVM.
 *
 * <p>Arguments: directory, member id, member list, archive endpoint. Orders: {@code rest}, {@code run}, {@code merge}.
 */
final class Member {
    private static final String LOCAL_CONTROL = "aeron:ipc?term-length=64k";
    private static final int JOIN_MS = 10_000;

    private Member() {}

    public static void main(String[] arguments) {
        File directory = new File(arguments[0]);
        File clusterDirectory = new File(directory, "cluster");
        RestingIdleStrategy idle = new RestingIdleStrategy();
        OneThread agents = new OneThread(idle);

        MediaDriver.Context driver = Host.driver(directory).sharedIdleStrategy(idle);
        String aeronDirectory = driver.aeronDirectoryName();
        Archive.Context archive = new Archive.Context()
            .aeronDirectoryName(aeronDirectory)
            .archiveDir(Host.removedAtExit(new File(System.getProperty("peer.archive"))))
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
            .logChannel("aeron:udp?term-length=" + System.getProperty("peer.log.term") + "|" + Host.MTU)
            .useAgentInvoker(true)
            .replicationChannel(Host.ANY_PORT)
            .archiveContext(localArchive.clone())
            .idleStrategySupplier(() -> idle)
            .errorHandler(Throwable::printStackTrace);
        ClusteredServiceContainer.Context service = new ClusteredServiceContainer.Context()
            .aeronDirectoryName(aeronDirectory)
            .clusterDir(clusterDirectory)
            .clusteredService(new EchoService())
            .archiveContext(localArchive.clone())
            .idleStrategySupplier(() -> agents)
            .errorHandler(Throwable::printStackTrace);

        Host.readOrders(order -> {
            if (order.equals("merge")) {
                requireLeader(consensus, JOIN_MS);
                agents.merge();
            } else if (agents.isMerged()) {
                requireLeader(consensus, 0);
            }
            idle.rest(order.equals("rest"));
        });
        launchArchive(MediaDriver.launch(driver), archive, agents);
        agents.start("consensus", () -> ConsensusModule.launch(consensus).conductorAgentInvoker());
        ClusteredServiceContainer.launch(service);
    }

    /** Exits if the member is still in an election after the wait, so that two members are never measured as three. */
    private static void requireLeader(ConsensusModule.Context consensus, int waitMs) {
        for (int waitedMs = 0; waitedMs <= waitMs; waitedMs++) {
            var state = consensus.electionStateCounter();
            if (state != null && state.get() == ElectionState.CLOSED.code()) {
                return;
            }
            LockSupport.parkNanos(1_000_000);
        }
        System.err.println("member " + consensus.clusterMemberId() + " has no leader");
        System.exit(1);
    }

    /** Starts the archive, and the driver if that has no thread of its own. */
    private static void launchArchive(MediaDriver driver, Archive.Context archive, OneThread agents) {
        boolean invokesDriver = driver.context().threadingMode() == ThreadingMode.INVOKER;
        if (Boolean.getBoolean("peer.driver.agent")) {
            agents.start("driver", driver::sharedAgentInvoker);
        } else if (invokesDriver) {
            archive.mediaDriverAgentInvoker(driver.sharedAgentInvoker());
        }
        if (invokesDriver && !Boolean.getBoolean("peer.archive.thread")) {
            agents.start("archive", Archive.launch(archive.threadingMode(ArchiveThreadingMode.INVOKER))::invoker);
        } else {
            Archive.launch(archive.threadingMode(ArchiveThreadingMode.SHARED));
        }
    }
}
