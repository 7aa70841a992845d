package io.quorate;

/** The service or the engine rejected the request. The state did not change. */
public class RejectedException extends QuorateException {
  /** The code of a message that a typed service cannot decode, or that needs a later version. */
  public static final int UNKNOWN_MESSAGE = 2;

  private static final long serialVersionUID = 1;

  private final int code;
  private final byte[] payload;

  RejectedException(String message, int code, byte[] payload) {
    super(message);
    this.code = code;
    this.payload = payload;
  }

  static RejectedException of(String message, int code, byte[] payload) {
    return code == CommandExpiredException.CODE
        ? new CommandExpiredException(message, payload)
        : new RejectedException(message, code, payload);
  }

  /** Returns the service's code. Codes from 0xFF00 are the engine's. */
  public int code() {
    return code;
  }

  /** Returns the details that came with the code. */
  public byte[] payload() {
    return payload.clone();
  }
}
