package io.quorate;

import java.util.Optional;

/**
 * One change of a client's session. See {@link Client#onEvent}. An event of any kind can also
 * report a loss: see {@link #lostCommands} and {@link #commandsInDoubt}.
 */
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

  /**
   * Consecutive commands of a session, which numbers its commands and batches from 1.
   *
   * @param first the number of the first command
   * @param last the number of the last command, which is part of the range
   */
  public record CommandRange(long first, long last) {}

  private static final int LOST = 1;
  private static final int IN_DOUBT = 2;

  private final Kind kind;
  private final long number;
  private final int loss;
  private final CommandRange commands;

  /** Reads the fields that events.rs has written. */
  SessionEvent(Delivery delivery) {
    kind = Kind.values()[(int) delivery.field(0)];
    number = delivery.field(1);
    loss = (int) (delivery.field(0) >>> Integer.SIZE);
    commands = loss == 0 ? null : new CommandRange(delivery.field(2), delivery.field(3));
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

  /**
   * Returns the acknowledged commands that a forced recovery, a site take-over or a restore has
   * discarded. Only one event has them, usually {@link Kind#LEADER_CHANGED}. The cluster closes the
   * session at its next command.
   */
  public Optional<CommandRange> lostCommands() {
    return loss == LOST ? Optional.of(commands) : Optional.empty();
  }

  /**
   * Returns the acknowledged commands of a session that the cluster no longer has after such a
   * recovery. They may be lost. Only one event has them, usually {@link Kind#SESSION_EXPIRED}.
   */
  public Optional<CommandRange> commandsInDoubt() {
    return loss == IN_DOUBT ? Optional.of(commands) : Optional.empty();
  }

  @Override
  public String toString() {
    String text = kind + (kind == Kind.OVERFLOWED ? " by " : " session ") + number;
    if (commands == null) {
      return text;
    }
    String fate = loss == LOST ? " are lost" : " may be lost";
    return text + ", commands " + commands.first() + " to " + commands.last() + fate;
  }
}
