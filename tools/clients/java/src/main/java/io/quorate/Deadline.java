package io.quorate;

import java.time.Duration;
import java.time.Instant;

/** When the commands of a client's view expire. */
interface Deadline {
  Deadline NONE = () -> 0;

  /** The deadline of a command that is made now, in nanoseconds since 1970, or 0 for none. */
  long nanos();

  /** An age of 0 means no deadline. */
  static Deadline after(long maxAgeNanos) {
    if (maxAgeNanos == 0) {
      return NONE;
    }
    return () -> {
      Instant now = Instant.now();
      long nowNanos = now.getEpochSecond() * 1_000_000_000L + now.getNano();
      return nowNanos + Math.min(maxAgeNanos, Long.MAX_VALUE - nowNanos);
    };
  }

  static Deadline at(Instant time) {
    // A time up to 1970 has passed, and must not turn into "none".
    long nanos = Math.max(1, Waits.nanos(Duration.between(Instant.EPOCH, time)));
    return () -> nanos;
  }
}
