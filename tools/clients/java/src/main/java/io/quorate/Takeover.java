package io.quorate;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.List;

/**
 * A client that has opened a named session or taken one over, and how far its earlier clients had
 * got.
 *
 * @param <C> {@link Client} or {@link PolledClient}
 */
public final class Takeover<C> {
  private final C client;
  private final long lastApplied;
  private final List<StoredReply> replies;

  /** Parses the encoding of takeover.rs. */
  Takeover(C client, byte[] encoded) {
    ByteBuffer fields = ByteBuffer.wrap(encoded).order(ByteOrder.LITTLE_ENDIAN);
    this.client = client;
    this.lastApplied = fields.getLong();
    List<StoredReply> stored = new ArrayList<>();
    while (fields.hasRemaining()) {
      stored.add(new StoredReply(fields));
    }
    this.replies = List.copyOf(stored);
  }

  /** Returns the new client, which the caller must close or detach. */
  public C client() {
    return client;
  }

  /**
   * Returns the number of the session's last applied or rejected command, or 0 if there is none.
   * The new client's first command has the next number.
   */
  public long lastApplied() {
    return lastApplied;
  }

  /**
   * Returns the replies that the cluster still had, oldest first. The last belongs to {@link
   * #lastApplied}.
   */
  public List<StoredReply> replies() {
    return replies;
  }
}
