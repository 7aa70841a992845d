import io.aeron.Aeron;
import io.aeron.cluster.client.AeronCluster;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import io.aeron.logbuffer.BufferClaim;
import io.aeron.logbuffer.Header;
import java.io.File;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Locale;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.agrona.DirectBuffer;
import org.agrona.concurrent.AgentInvoker;
import org.agrona.concurrent.NoOpLock;
import org.agrona.concurrent.UnsafeBuffer;
import org.agrona.concurrent.YieldingIdleStrategy;

/**
 * The load generator. It runs its media driver on its own thread, which saves two context switches per command.
 *
 * <p>Arguments: directory, ingress endpoints. Each order is answered with one line of JSON:
 * {@code latency MS BYTES}, {@code throughput MS IN_FLIGHT BYTES}, {@code rate WARM_UP_MS MS PER_SECOND GATHER_US},
 * and {@code failover}, which first prints a line with the member that the parent must kill.
 */
final class Client {
    private static final int COMMAND_BYTES = 32;
    private static final int MESSAGE_BYTES_MAX = 65_536;
    /** A message of up to this size fits every configuration's datagrams, so it can be written in place. */
    private static final int CLAIM_BYTES_MAX = 1_024;
    /** An open loop may have as many commands in flight as one Quorate session. */
    private static final int IN_FLIGHT_MAX = 8_192;
    /** How long an open loop that has fallen behind goes on after its end. */
    private static final long OVERTIME_NS = TimeUnit.MILLISECONDS.toNanos(250);
    private static final long PATIENCE_NS = TimeUnit.SECONDS.toNanos(60);
    /** A waiting client sends a keep-alive this often, which shows the leader that a command before it was lost. */
    private static final long KEEP_ALIVE_NS =
        TimeUnit.MICROSECONDS.toNanos(Long.getLong("peer.keep.alive.us", Long.MAX_VALUE));
    /** The failover load is 1,000 commands a second, as in {@code quorate-bench failover}. */
    private static final long INTERVAL_NS = TimeUnit.MILLISECONDS.toNanos(1);
    /** Replies that one leader must give before it is killed, and its successor afterwards. */
    private static final int STEADY_REPLIES = 1_000;
    private static final int RECOVERED_REPLIES = 100;

    private final AgentInvoker driver;
    private final AgentInvoker conductor;
    private final AeronCluster cluster;
    private final BufferClaim claim = new BufferClaim();
    private final UnsafeBuffer large = new UnsafeBuffer(ByteBuffer.allocateDirect(MESSAGE_BYTES_MAX));
    private final Latencies latencies = new Latencies();
    private int messageBytes = COMMAND_BYTES;
    private long sent;
    private long answered;
    /** Aeron Cluster does not resend the commands that were in flight during a failover. */
    private boolean mayLose;

    private Client(File directory, String endpoints) {
        MediaDriver.Context settings = Host.driver(directory).threadingMode(ThreadingMode.INVOKER);
        driver = MediaDriver.launch(settings).sharedAgentInvoker();
        Aeron aeron = Aeron.connect(new Aeron.Context()
            .aeronDirectoryName(settings.aeronDirectoryName())
            .useConductorAgentInvoker(true)
            .clientLock(NoOpLock.INSTANCE)
            .driverAgentInvoker(driver)
            .awaitingIdleStrategy(YieldingIdleStrategy.INSTANCE));
        conductor = aeron.conductorAgentInvoker();
        cluster = AeronCluster.connect(new AeronCluster.Context()
            .aeron(aeron)
            .agentInvoker(driver)
            .idleStrategy(YieldingIdleStrategy.INSTANCE)
            .messageTimeoutNs(PATIENCE_NS)
            .newLeaderTimeoutNs(PATIENCE_NS)
            .ingressChannel("aeron:udp?" + Host.MTU)
            .ingressEndpoints(endpoints)
            .egressChannel(Host.ANY_PORT + "|" + Host.MTU)
            .egressListener(this::onReply));
    }

    public static void main(String[] arguments) {
        BlockingQueue<String> orders = new LinkedBlockingQueue<>();
        Host.readOrders(orders::add);
        try {
            new Client(new File(arguments[0]), arguments[1]).serve(orders);
        } catch (InterruptedException | RuntimeException error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    private void serve(BlockingQueue<String> orders) throws InterruptedException {
        while (true) {
            String order = orders.poll(100, TimeUnit.MILLISECONDS);
            if (order == null) {
                cluster.sendKeepAlive();
                poll();
                continue;
            }
            String[] words = order.split(" ");
            long[] numbers = Arrays.stream(words).skip(1).mapToLong(Long::parseLong).toArray();
            System.out.println(switch (words[0]) {
                case "latency" -> latency(TimeUnit.MILLISECONDS.toNanos(numbers[0]), numbers[1]);
                case "throughput" -> throughput(TimeUnit.MILLISECONDS.toNanos(numbers[0]), numbers[1], numbers[2]);
                case "rate" -> rate(
                    new Schedule(numbers[0], numbers[1], numbers[2]), TimeUnit.MICROSECONDS.toNanos(numbers[3]));
                case "failover" -> failover();
                default -> throw new IllegalArgumentException("unknown order: " + order);
            });
        }
    }

    /** Sends one command at a time. */
    private String latency(long durationNs, long bytes) {
        messageBytes = Math.toIntExact(bytes);
        latencies.clear();
        long begin = System.nanoTime();
        for (long now = begin; now - begin < durationNs && latencies.hasRoom(); ) {
            long sentAt = now;
            while (!trySend()) {
                check(sentAt);
                poll();
            }
            drain();
            now = System.nanoTime();
            latencies.add(now - sentAt);
        }
        messageBytes = COMMAND_BYTES;
        return "{" + latencies.percentiles() + "}";
    }

    /**
     * An open loop. Latency counts from the time at which each command was due, as in {@code quorate-bench drive}.
     *
     * <p>The client sends at once when nothing is unanswered. Otherwise it gathers commands until {@code gatherNs} have
     * passed since its last send, so that they share a datagram.
     */
    private String rate(Schedule schedule, long gatherNs) {
        latencies.clear();
        long base = sent;
        long timely = 0;
        long lastSend = 0;
        long now = 0;
        long begin = System.nanoTime();
        while (answered - base < schedule.commands() && now < schedule.endNs() + OVERTIME_NS) {
            if (sent == answered || now - lastSend >= gatherNs) {
                lastSend = sendUpTo(Math.min(base + schedule.dueBy(now), answered + IN_FLIGHT_MAX)) ? now : lastSend;
            }
            long before = answered;
            poll();
            now = System.nanoTime() - begin;
            timely += schedule.isMeasured(now) ? answered - before : 0;
            schedule.record(before - base, answered - base, now, latencies);
        }
        // Leaving out the commands that still wait would make an overloaded cluster look fast.
        schedule.record(answered - base, schedule.commands(), now, latencies);
        boolean complete = answered - base == schedule.commands();
        drain();
        return String.format(Locale.ROOT, "{\"per_second\":%.0f,\"complete\":%b,%s}",
            schedule.perSecond(timely), complete, latencies.percentiles());
    }

    /** Sends until {@code limit} messages have been sent in all, or one is refused. Returns whether it sent any. */
    private boolean sendUpTo(long limit) {
        long before = sent;
        boolean accepted = true;
        while (accepted && sent < limit) {
            accepted = trySend();
        }
        return sent > before;
    }

    /** Starts the clock once the pipeline is full, as {@code quorate-bench} does. */
    private String throughput(long durationNs, long inFlight, long bytes) {
        messageBytes = Math.toIntExact(bytes);
        long started = System.nanoTime();
        for (long full = answered + inFlight; answered < full; ) {
            check(started);
            refill(inFlight);
        }
        long before = answered;
        long begin = System.nanoTime();
        long now = begin;
        for (; now - begin < durationNs; now = System.nanoTime()) {
            refill(inFlight);
        }
        double perSecond = (answered - before) * 1e9 / (now - begin);
        drain();
        messageBytes = COMMAND_BYTES;
        return String.format(Locale.ROOT, "{\"per_second\":%.0f}", perSecond);
    }

    private void refill(long inFlight) {
        sendUpTo(answered + inFlight);
        poll();
    }

    /** Has the leader killed under a steady load. The outage is the longest time without a reply afterwards. */
    private String failover() {
        mayLose = true;
        long begin = System.nanoTime();
        long term;
        do {
            term = cluster.leadershipTermId();
            sendSteadily(STEADY_REPLIES, term - 1, begin);
        } while (term != cluster.leadershipTermId());
        System.out.println(new StringBuilder("{\"kill\":").append(cluster.leaderMemberId()).append("}"));
        long outageNs = sendSteadily(RECOVERED_REPLIES, term, System.nanoTime());
        return String.format(Locale.ROOT, "{\"outage_ms\":%.1f}", outageNs / 1e6);
    }

    /** Sends until that many polls have found replies in a term after the given one. Returns the longest silence. */
    private long sendSteadily(int replies, long afterTerm, long begin) {
        long lastReply = System.nanoTime();
        long due = lastReply;
        long longestNs = 0;
        for (int left = replies; left > 0; ) {
            check(begin);
            if (System.nanoTime() - due >= 0) {
                trySend();
                due = System.nanoTime() + INTERVAL_NS;
            }
            long before = answered;
            poll();
            if (answered != before) {
                long now = System.nanoTime();
                longestNs = Math.max(longestNs, now - lastReply);
                lastReply = now;
                left -= cluster.leadershipTermId() > afterTerm ? 1 : 0;
            }
        }
        return longestNs;
    }

    private boolean trySend() {
        if (messageBytes > CLAIM_BYTES_MAX) {
            large.putLong(0, sent);
            boolean accepted = cluster.offer(large, 0, messageBytes) > 0;
            sent += accepted ? 1 : 0;
            return accepted;
        }
        if (cluster.tryClaim(messageBytes, claim) < 0) {
            return false;
        }
        claim.buffer().putLong(claim.offset() + AeronCluster.SESSION_HEADER_LENGTH, sent++);
        claim.commit();
        return true;
    }

    private void onReply(long session, long timestamp, DirectBuffer buffer, int offset, int length, Header header) {
        long number = buffer.getLong(offset);
        if (length != messageBytes || (number != answered && !mayLose)) {
            System.err.println("expected reply " + answered + ", got " + number + " with " + length + " bytes");
            System.exit(1);
        }
        answered = number + 1;
    }

    private void drain() {
        long begin = System.nanoTime();
        long lastSend = begin;
        while (answered < sent) {
            check(begin);
            if (System.nanoTime() - lastSend >= KEEP_ALIVE_NS) {
                cluster.sendKeepAlive();
                lastSend = System.nanoTime();
            }
            poll();
        }
    }

    private void poll() {
        int work = Host.invoke(driver) + conductor.invoke();
        for (int polled = cluster.pollEgress(); polled > 0; polled = cluster.pollEgress()) {
            work += polled;
        }
        if (work == 0) {
            Thread.yield();
        }
    }

    private void check(long waitingSince) {
        if (cluster.isClosed() || System.nanoTime() - waitingSince > PATIENCE_NS) {
            throw new IllegalStateException("the cluster closed the session or stopped replying");
        }
    }
}
