package io.quorate;

import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A typed service rejected a request of a {@link JsonClient} with its own error. */
public final class ServiceException extends RejectedException {
  /** The code of a rejection whose payload is a typed service's error. */
  public static final int CODE = 1;

  private static final long serialVersionUID = 1;
  private static final Pattern NAME = Pattern.compile("\\{?\"([^\"\\\\]*)\"");

  ServiceException(byte[] json) {
    super("the service rejected the request: " + Bytes.text(json), CODE, json);
  }

  /** Returns the error, such as {@code "Overflow"} or {@code {"NoAccount":7}}. */
  public String json() {
    return Bytes.text(payload());
  }

  /** Returns the variant's name, such as {@code NoAccount}, if the error type is an enum. */
  public String name() {
    Matcher name = NAME.matcher(json());
    return name.lookingAt() ? name.group(1) : "";
  }
}
