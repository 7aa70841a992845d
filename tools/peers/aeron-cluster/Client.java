import io.aeron.Aeron;
import io.aeron.cluster.client.AeronCluster;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import io.aeron.logbuffer.BufferClaim;
import io.aeron.logbuffer.Header;
import java.io.File;
import java.util.Arrays;
import java.util.Locale;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.agrona.DirectBuffer;
import org.agrona.concurrent.AgentInvoker;
import org.agrona.concurrent.NoOpLock;
import org.agrona.concurrent.YieldingIdleStrategy;

/**
 * The load generator. It runs its media driver on its own thread, which saves two context switches per command.
 *
 * <p>Arguments: directory, ingress endpoints. Each order is answered with one line of JSON:
 * {@code latency MS}, {@code throughput MS IN_FLIGHT}, and {@code failover PID...} with the members' process ids.
 */
final class Client {
    private static final int COMMAND_BYTES = 32;
    private static final int SAMPLES_MAX = 4_000_000;
    private static final long PATIENCE_NS = TimeUnit.SECONDS.toNanos(60);
    /** The failover load is 1,000 commands a second, as in {@code quorate-bench failover}. */
    private static final long INTERVAL_NS = TimeUnit.MILLISECONDS.toNanos(1);
    /** Replies that one leader must give before it is killed, and its successor afterwards. */
    private static final int STEADY_REPLIES = 1_000;
    private static final int RECOVERED_REPLIES = 100;

    private final AgentInvoker driver;
    private final AgentInvoker conductor;
    private final AeronCluster cluster;
    private final BufferClaim claim = new BufferClaim();
    private final long[] samples = new long[SAMPLES_MAX];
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
                case "latency" -> latency(TimeUnit.MILLISECONDS.toNanos(numbers[0]));
                case "throughput" -> throughput(TimeUnit.MILLISECONDS.toNanos(numbers[0]), numbers[1]);
                case "failover" -> failover(numbers);
                default -> throw new IllegalArgumentException("unknown order: " + order);
            });
        }
    }

    /** Sends one command at a time. A percentile is null unless ten samples lie above it. */
    private String latency(long durationNs) {
        int count = 0;
        long begin = System.nanoTime();
        for (long now = begin; now - begin < durationNs && count < SAMPLES_MAX; ) {
            long sentAt = now;
            while (!trySend()) {
                check(sentAt);
                poll();
            }
            drain();
            now = System.nanoTime();
            samples[count++] = now - sentAt;
        }
        Arrays.sort(samples, 0, count);
        return String.format("{\"p50\":%s,\"p99\":%s,\"p99_9\":%s}",
            microseconds(count, 2), microseconds(count, 100), microseconds(count, 1_000));
    }

    /** The sample that one in {@code oneIn} exceeds. */
    private Double microseconds(int count, int oneIn) {
        return count < 10 * oneIn ? null : samples[count - count / oneIn] / 1e3;
    }

    /** Starts the clock once the pipeline is full, as {@code quorate-bench} does. */
    private String throughput(long durationNs, long inFlight) {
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
        return String.format(Locale.ROOT, "{\"per_second\":%.0f}", perSecond);
    }

    private void refill(long inFlight) {
        boolean accepted = true;
        while (accepted && sent - answered < inFlight) {
            accepted = trySend();
        }
        poll();
    }

    /** Kills the leader under a steady load. The outage is the longest time without a reply afterwards. */
    private String failover(long[] processes) {
        mayLose = true;
        long begin = System.nanoTime();
        long term;
        do {
            term = cluster.leadershipTermId();
            sendSteadily(STEADY_REPLIES, term - 1, begin);
        } while (term != cluster.leadershipTermId());
        ProcessHandle.of(processes[cluster.leaderMemberId()]).orElseThrow().destroyForcibly();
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
        if (cluster.tryClaim(COMMAND_BYTES, claim) < 0) {
            return false;
        }
        claim.buffer().putLong(claim.offset() + AeronCluster.SESSION_HEADER_LENGTH, sent++);
        claim.commit();
        return true;
    }

    private void onReply(long session, long timestamp, DirectBuffer buffer, int offset, int length, Header header) {
        long number = buffer.getLong(offset);
        if (length != COMMAND_BYTES || (number != answered && !mayLose)) {
            System.err.println("expected reply " + answered + ", got " + number + " with " + length + " bytes");
            System.exit(1);
        }
        answered = number + 1;
    }

    private void drain() {
        long begin = System.nanoTime();
        while (answered < sent) {
            check(begin);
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
