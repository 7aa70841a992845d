import java.util.concurrent.TimeUnit;

/** When the commands of an open loop are due. They are numbered from 0, and times count from the warm-up's start. */
final class Schedule {
    private static final long SECOND_NS = TimeUnit.SECONDS.toNanos(1);

    private final long warmUpNs;
    private final long endNs;
    private final long perSecond;
    private final long firstMeasured;
    private final long commands;
    /** One less than a power of two. A long run samples only the commands whose numbers have none of these bits. */
    private final long skipped;

    Schedule(long warmUpMs, long measuredMs, long perSecond) {
        this.perSecond = perSecond;
        warmUpNs = TimeUnit.MILLISECONDS.toNanos(warmUpMs);
        endNs = TimeUnit.MILLISECONDS.toNanos(warmUpMs + measuredMs);
        firstMeasured = warmUpNs * perSecond / SECOND_NS;
        commands = endNs * perSecond / SECOND_NS;
        skipped = Long.highestOneBit(2 * (commands / Latencies.SAMPLES_MAX) + 1) - 1;
    }

    long endNs() {
        return endNs;
    }

    long commands() {
        return commands;
    }

    /** The number of commands that are due at this time or earlier. */
    long dueBy(long nowNs) {
        return Math.min(commands, nowNs * perSecond / SECOND_NS + 1);
    }

    boolean isMeasured(long nowNs) {
        return nowNs >= warmUpNs && nowNs < endNs;
    }

    /** The rate of this many replies in the measured time. */
    double perSecond(long replies) {
        return replies * 1e9 / (endNs - warmUpNs);
    }

    /** Records how long the commands from {@code first} to before {@code end} have waited. */
    void record(long first, long end, long nowNs, Latencies latencies) {
        for (long number = Math.max(first, firstMeasured); number < end; number++) {
            if ((number & skipped) == 0) {
                latencies.add(nowNs - number * SECOND_NS / perSecond);
            }
        }
    }
}
