package io.quorate;

/** The JSON does not match the service's type, or the service is not typed. Nothing was sent. */
public final class EncodeException extends QuorateException {
  private static final long serialVersionUID = 1;

  private final String path;

  EncodeException(String message, String path) {
    super(message);
    this.path = path;
  }

  /** Returns the wrong field, such as {@code Transfer.legs[2].amount}, or an empty string. */
  public String path() {
    return path;
  }
}
