package io.quorate;

/** One change of a client's session. See {@link Client#onEvent}. */
public final class SessionEvent {
  /** What has happened. Later versions may add kinds. */
  public enum Kind {
    /** The session is open: for the first time, again, or in place of an expired one. */
    CONNECTED,
    /** Another node has become the leader. {@link #CONNECTED} follows. */
    LEADER_CHANGED,
    /** The client has lost its leader and is looking for one. The session usually survives this. */
    DISCONNECTED,
    /** The cluster has closed the session, so the service may have cancelled its orders. */
    SESSION_EXPIRED,
    /** Another client has taken the session over, and this client has stopped. */
    REPLACED,
    /** Older events were dropped, because a client keeps only 256 unread ones. */
    OVERFLOWED
  }

  private final Kind kind;
  private final long number;

  /** Reads the fields that events.rs has written. */
  SessionEvent(Delivery delivery) {
    kind = Kind.values()[(int) delivery.field(0)];
    number = delivery.field(1);
  }

  /** Returns what has happened. */
  public Kind kind() {
    return kind;
  }

  /** Returns the session's id, or 0 for {@link Kind#OVERFLOWED}. */
  public long session() {
    return kind == Kind.OVERFLOWED ? 0 : number;
  }

  /** Returns how many events were dropped for {@link Kind#OVERFLOWED}, and otherwise 0. */
  public long dropped() {
    return kind == Kind.OVERFLOWED ? number : 0;
  }

  @Override
  public String toString() {
    return kind + (kind == Kind.OVERFLOWED ? " by " : " session ") + number;
  }
}
