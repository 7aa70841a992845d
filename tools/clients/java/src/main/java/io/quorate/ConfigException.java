package io.quorate;

/** A client, key or trust file is missing, unreadable or invalid. */
public final class ConfigException extends QuorateException {
  private static final long serialVersionUID = 1;

  ConfigException(String message) {
    super(message);
  }
}
