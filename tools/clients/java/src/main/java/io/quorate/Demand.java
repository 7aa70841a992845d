package io.quorate;

import java.time.Duration;

/** What a local read requires of the node's state. Each method returns a changed copy. */
public final class Demand {
  /** Whatever any node has applied, even without a leader. */
  public static final Demand ANY = new Demand(-1, 0, Duration.ofSeconds(1).toNanos(), -1);

  final long withinNanos;
  final long atLeast;
  final long waitNanos;
  final int node;

  private Demand(long withinNanos, long atLeast, long waitNanos, int node) {
    this.withinNanos = withinNanos;
    this.atLeast = atLeast;
    this.waitNanos = waitNanos;
    this.node = node;
  }

  /** Requires every command that was acknowledged more than that long ago. Zero is linearizable. */
  public Demand within(Duration staleness) {
    return new Demand(Waits.nanos(staleness), atLeast, waitNanos, node);
  }

  /** Requires a log entry. Pass a command's {@link Reply#sequence} to read your own write. */
  public Demand atLeast(long sequence) {
    requireNatural("sequence", sequence);
    return new Demand(withinNanos, sequence, waitNanos, node);
  }

  /** Sets how long a node may wait to meet the requirements. The default is 1 s. */
  public Demand waitingUpTo(Duration time) {
    return new Demand(withinNanos, atLeast, Waits.nanos(time), node);
  }

  /** Asks only the node with this id. */
  public Demand atNode(int id) {
    requireNatural("node", id);
    return new Demand(withinNanos, atLeast, waitNanos, id);
  }

  private static void requireNatural(String name, long value) {
    if (value < 0) {
      throw new IllegalArgumentException("the " + name + " is " + value + "; expected 0 or more");
    }
  }
}
