package io.quorate;

/** The session of a {@link PolledClient} has ended. Close the client and connect again. */
public final class SessionEndedException extends QuorateException {
  private static final long serialVersionUID = 1;

  SessionEndedException(String message) {
    super(message);
  }
}
