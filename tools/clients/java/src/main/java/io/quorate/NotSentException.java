package io.quorate;

/** The request was not applied. It can be sent again, unless it is too long or denied. */
public final class NotSentException extends QuorateException {
  private static final long serialVersionUID = 1;

  NotSentException(String message) {
    super(message);
  }

  NotSentException(DeniedException cause) {
    this("the request was not sent: " + cause.getMessage());
    initCause(cause);
  }
}
