package io.quorate;

/**
 * The leader did not log the command within its {@linkplain Config#withMaxAge age limit}, so it is
 * never applied. It has used its number, and does not stop a client with strict order.
 */
public final class CommandExpiredException extends RejectedException {
  /** The code that {@link Answer#rejection} and {@link StoredReply#rejection} return for it. */
  public static final int CODE = 0xFF23;

  private static final long serialVersionUID = 1;

  CommandExpiredException(String message, byte[] payload) {
    super(message, CODE, payload);
  }
}
