package io.quorate;

/** The credential is unusable, was refused, or does not allow reading the stream. */
public final class DeniedException extends QuorateException {
  private static final long serialVersionUID = 1;

  DeniedException(String message) {
    super(message);
  }
}
