package io.quorate;

/** A reply or message does not have the expected type. Its command <b>was</b> applied. */
public final class DecodeException extends QuorateException {
  private static final long serialVersionUID = 1;

  private final byte[] bytes;

  DecodeException(String message, byte[] bytes) {
    super(message);
    this.bytes = bytes;
  }

  /** Returns the bytes as they arrived. */
  public byte[] bytes() {
    return bytes.clone();
  }
}
