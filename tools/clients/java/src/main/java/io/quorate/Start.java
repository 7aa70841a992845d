package io.quorate;

import java.util.OptionalLong;

/** Where a {@link Subscriber} starts to read. */
public final class Start {
  /** At the next message that is published. */
  public static final Start NEW = new Start(0, OptionalLong.empty(), null);

  /** At the oldest message that is still stored. */
  public static final Start OLDEST = new Start(-1, OptionalLong.empty(), null);

  private final long number;
  private final OptionalLong generation;
  private final byte[] position;

  private Start(long number, OptionalLong generation, byte[] position) {
    this.number = number;
    this.generation = generation;
    this.position = position;
  }

  /** Starts at a message number, from 1. To resume, prefer {@link #after}. */
  public static Start at(long number) {
    if (number < 1) {
      throw new IllegalArgumentException("the start is " + number + "; messages count from 1");
    }
    return new Start(number, OptionalLong.empty(), null);
  }

  /** Starts at a number, for a program that has read the earlier messages in that generation. */
  public static Start at(long number, long generation) {
    return new Start(at(number).number, OptionalLong.of(generation), null);
  }

  /** Starts after a saved {@link Message#position}, and detects any loss of earlier messages. */
  public static Start after(String position) {
    return new Start(0, OptionalLong.empty(), Bytes.utf8(position));
  }

  long subscribe(long config, String stream) {
    return Native.subscriberNew(
        config, Bytes.utf8(stream), number, generation.isPresent(), generation.orElse(0), position);
  }
}
