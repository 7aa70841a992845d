import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.agrona.concurrent.IdleStrategy;

/**
 * Yields, like Agrona's {@code YieldingIdleStrategy}, but sleeps while another system is measured.
 * The JVM thus stays warm between rounds without using the CPUs.
 */
final class RestingIdleStrategy implements IdleStrategy {
    /** The benchmark waits longer than this after it wakes a member. */
    private static final long SLEEP_NS = TimeUnit.MILLISECONDS.toNanos(100);

    private volatile boolean resting;

    void rest(boolean rests) {
        resting = rests;
    }

    @Override
    public void idle(int workCount) {
        if (workCount <= 0) {
            idle();
        }
    }

    @Override
    public void idle() {
        if (resting) {
            LockSupport.parkNanos(SLEEP_NS);
        } else {
            Thread.yield();
        }
    }

    @Override
    public void reset() {}
}
