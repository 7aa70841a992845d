import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Supplier;
import org.agrona.concurrent.AgentInvoker;
import org.agrona.concurrent.IdleStrategy;

/**
 * The service's idle strategy, through which its thread can run the member's other agents too.
 *
 * <p>Agents wait for each other while they start, elect a leader or open a session. Each therefore has its own thread
 * until {@link #merge}, and a merged member cannot fail over.
 */
final class OneThread implements IdleStrategy {
    private final IdleStrategy idle;
    private final List<CompletableFuture<AgentInvoker>> released = new CopyOnWriteArrayList<>();
    private volatile boolean merging;
    private volatile AgentInvoker[] merged = {};

    OneThread(IdleStrategy idle) {
        this.idle = idle;
    }

    /** Launches an agent on a new thread, which runs it until the merge. */
    void start(String name, Supplier<AgentInvoker> launch) {
        CompletableFuture<AgentInvoker> release = new CompletableFuture<>();
        released.add(release);
        new Thread(() -> {
            AgentInvoker agent = launch.get();
            if (!agent.isStarted()) {
                agent.start();
            }
            while (!agent.isClosed() && !merging) {
                idle.idle(agent.invoke());
            }
            release.complete(agent);
        }, name).start();
    }

    /** Moves all agents to the service's thread. */
    void merge() {
        merging = true;
        merged = released.stream().map(CompletableFuture::join).toArray(AgentInvoker[]::new);
    }

    boolean isMerged() {
        return merged.length > 0;
    }

    @Override
    public void idle(int serviceWork) {
        int work = serviceWork;
        for (AgentInvoker agent : merged) {
            work += Host.invoke(agent);
        }
        idle.idle(work);
    }

    @Override
    public void idle() {
        idle(0);
    }

    @Override
    public void reset() {}
}
