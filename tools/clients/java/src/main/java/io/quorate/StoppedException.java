package io.quorate;

/**
 * The command was not applied, and neither is any later one of this client. This class itself is
 * thrown under {@link Config#withStrictOrder}, after an earlier command was not sent, or the engine
 * has rejected it.
 */
public class StoppedException extends QuorateException {
  private static final long serialVersionUID = 1;

  StoppedException(String message) {
    super(message);
  }
}
