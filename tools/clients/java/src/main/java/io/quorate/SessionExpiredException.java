package io.quorate;

/**
 * The session has expired, and the client does not open another. See {@link
 * Config#withStopOnExpiry}.
 */
public final class SessionExpiredException extends StoppedException {
  private static final long serialVersionUID = 1;

  SessionExpiredException(String message) {
    super(message);
  }
}
