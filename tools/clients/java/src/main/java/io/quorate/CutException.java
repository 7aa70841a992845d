package io.quorate;

/**
 * The cluster has lost messages that the subscriber may have read. Undo those after {@link #last},
 * and subscribe at {@link #restart}.
 */
public final class CutException extends QuorateException {
  private static final long serialVersionUID = 1;

  private final long last;
  private final long generation;

  CutException(String message, long last, long generation) {
    super(message);
    this.last = last;
    this.generation = generation;
  }

  /** Returns the number of the last message that is in both histories. */
  public long last() {
    return last;
  }

  /** Returns where the new history continues. */
  public Start restart() {
    return Start.at(last + 1, generation);
  }
}
