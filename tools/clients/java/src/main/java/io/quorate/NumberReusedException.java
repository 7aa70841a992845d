package io.quorate;

/**
 * A resumed client has sent other bytes under a number that the session had already used. Use
 * {@link Client#takeOver} to learn which commands were applied.
 */
public final class NumberReusedException extends StoppedException {
  private static final long serialVersionUID = 1;

  NumberReusedException(String message) {
    super(message);
  }
}
