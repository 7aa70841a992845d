package io.quorate;

/**
 * The base of this package's exceptions. Do not retry a command on this type, because it includes
 * {@link UnknownOutcomeException}.
 */
public class QuorateException extends RuntimeException {
  private static final long serialVersionUID = 1;

  QuorateException(String message) {
    super(message);
  }
}
