import java.util.Arrays;

/** The latencies of one measurement. */
final class Latencies {
    static final int SAMPLES_MAX = 4_000_000;

    private final long[] samples = new long[SAMPLES_MAX];
    private int count;

    void clear() {
        count = 0;
    }

    boolean hasRoom() {
        return count < SAMPLES_MAX;
    }

    void add(long latencyNs) {
        samples[count++] = latencyNs;
    }

    /** Returns members of a JSON object, in microseconds. A percentile is null unless ten samples lie above it. */
    String percentiles() {
        Arrays.sort(samples, 0, count);
        return String.format("\"p50\":%s,\"p99\":%s,\"p99_9\":%s",
            microseconds(2), microseconds(100), microseconds(1_000));
    }

    /** The sample that one in {@code oneIn} exceeds. */
    private Double microseconds(int oneIn) {
        return count < 10 * oneIn ? null : samples[count - count / oneIn] / 1e3;
    }
}
