import io.aeron.ExclusivePublication;
import io.aeron.Image;
import io.aeron.Publication;
import io.aeron.cluster.codecs.CloseReason;
import io.aeron.cluster.service.ClientSession;
import io.aeron.cluster.service.Cluster;
import io.aeron.cluster.service.ClusteredService;
import io.aeron.logbuffer.Header;
import org.agrona.DirectBuffer;

/** Replies to each command with the command. Like Quorate's echo, it keeps a hash of their bytes. */
final class EchoService implements ClusteredService {
    private static final boolean HASHES = !Boolean.getBoolean("peer.no.hash");

    private Cluster cluster;
    private long hash;

    @Override
    public void onStart(Cluster started, Image snapshot) {
        cluster = started;
    }

    @Override
    public void onSessionMessage(
        ClientSession session, long timestamp, DirectBuffer buffer, int offset, int length, Header header) {
        long result = session.offer(buffer, offset, length);
        while (result == Publication.BACK_PRESSURED || result == Publication.ADMIN_ACTION) {
            cluster.idleStrategy().idle();
            result = session.offer(buffer, offset, length);
        }
        if (HASHES) {
            addToHash(buffer, offset, length);
        }
    }

    /** One wide multiplication for every 16 bytes, each of which waits for the one before. */
    private void addToHash(DirectBuffer buffer, int offset, int length) {
        long state = hash;
        for (int at = offset; at + 16 <= offset + length; at += 16) {
            long left = state ^ buffer.getLong(at) ^ 0x9E3779B97F4A7C15L;
            long right = buffer.getLong(at + 8) ^ 0x6A09E667F3BCC909L;
            state = (left * right) ^ Math.multiplyHigh(left, right);
        }
        hash = state;
    }

    @Override
    public void onSessionOpen(ClientSession session, long timestamp) {}

    @Override
    public void onSessionClose(ClientSession session, long timestamp, CloseReason reason) {}

    @Override
    public void onTimerEvent(long correlationId, long timestamp) {}

    @Override
    public void onTakeSnapshot(ExclusivePublication snapshot) {}

    @Override
    public void onRoleChange(Cluster.Role role) {}

    @Override
    public void onTerminate(Cluster ended) {}
}
