package io.quorate;

/** No node stores the next message. Rebuild your state by a query, and subscribe again. */
public final class TooOldException extends QuorateException {
  private static final long serialVersionUID = 1;

  private final long oldest;

  TooOldException(String message, long oldest) {
    super(message);
    this.oldest = oldest;
  }

  /** Returns the number of the oldest message that is still stored. */
  public long oldest() {
    return oldest;
  }
}
