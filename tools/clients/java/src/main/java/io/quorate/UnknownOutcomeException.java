package io.quorate;

/**
 * No reply is available. The command was applied once or not at all, or may still be applied.
 * <b>Sending it again may apply it twice.</b> Learn the outcome with {@link Client#takeOver}, or
 * ask the service.
 */
public class UnknownOutcomeException extends QuorateException {
  private static final long serialVersionUID = 1;

  private final long request;

  UnknownOutcomeException(String message, long request) {
    super(message);
    this.request = request;
  }

  /** Returns the request's id if {@link PolledClient#poll()} threw this, and otherwise 0. */
  public long request() {
    return request;
  }
}
