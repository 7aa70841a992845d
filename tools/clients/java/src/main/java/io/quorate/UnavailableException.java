package io.quorate;

/** No node served the session, subscription or local read in time. */
public final class UnavailableException extends QuorateException {
  private static final long serialVersionUID = 1;

  UnavailableException(String message) {
    super(message);
  }
}
