package io.quorate;

/**
 * Another client has taken the session over, and this one has stopped. A command that was in flight
 * may have been applied before the takeover, but never after it.
 */
public final class ReplacedException extends UnknownOutcomeException {
  private static final long serialVersionUID = 1;

  ReplacedException(String message, long request) {
    super(message, request);
  }
}
