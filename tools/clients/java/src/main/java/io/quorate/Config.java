package io.quorate;

import java.nio.charset.Charset;
import java.nio.file.Path;
import java.time.Duration;
import java.util.function.Consumer;
import java.util.function.Function;

/**
 * A client file, as written by {@code quorate config client}, and settings that override it. Each
 * {@code with} method returns a changed copy. The file is read when a client connects.
 */
public final class Config {
  private final byte[] file;
  private byte[] name;
  private byte[] credentialFile;
  private byte[] ticket;
  private byte[] session;
  private long timeoutNanos = Duration.ofSeconds(10).toNanos();
  private long maxAgeNanos;
  private long sessionTimeoutNanos;
  private int inFlightMax;
  private int sharedMemory;
  private int gather;
  private boolean stopOnExpiry;
  private boolean strictOrder;

  private Config(byte[] file) {
    this.file = file;
  }

  /** Returns the settings of a client file. */
  public static Config of(Path file) {
    return new Config(encode(file));
  }

  /** Sets the session's name in the log: up to 64 bytes of UTF-8. */
  public Config withName(String name) {
    return with(copy -> copy.name = Bytes.utf8(name));
  }

  /** Sets the file from {@code quorate identity issue}, which is read for each new session. */
  public Config withCredentialFile(Path file) {
    return with(copy -> copy.credentialFile = encode(file));
  }

  /**
   * Limits connecting, and then each request of a {@link Client}. The default is 10 s. A
   * {@linkplain Client#openSession named session} only prints a warning after this time.
   */
  public Config withTimeout(Duration timeout) {
    return with(copy -> copy.timeoutNanos = Waits.positiveNanos(timeout));
  }

  /**
   * Gives each command and batch a deadline, this long after its call. If the leader has not logged
   * it by then, it fails with {@link CommandExpiredException}. Keep the age well below the timeout.
   * By default commands have no deadline.
   */
  public Config withMaxAge(Duration maxAge) {
    return with(copy -> copy.maxAgeNanos = Waits.positiveNanos(maxAge));
  }

  /** Sets how long the cluster keeps the session of a silent client, within its own limits. */
  public Config withSessionTimeout(Duration timeout) {
    return with(copy -> copy.sessionTimeoutNanos = Waits.positiveNanos(timeout));
  }

  /** Sets how many requests may be in flight: up to 8,192. The default is 256. */
  public Config withInFlightMax(int requests) {
    if (requests < 1) {
      throw new IllegalArgumentException("inFlightMax is " + requests + "; it must be positive");
    }
    return with(copy -> copy.inFlightMax = requests);
  }

  /** Allows or forbids shared memory while the leader is on the same host. */
  public Config withSharedMemory(boolean enabled) {
    return with(copy -> copy.sharedMemory = enabled ? 1 : -1);
  }

  /**
   * Sets whether a busy client gathers commands, as it does by default. While earlier requests are
   * unanswered, a command then waits up to 50 microseconds for others, which lowers the latency
   * under load.
   */
  public Config withGather(boolean enabled) {
    return with(copy -> copy.gather = enabled ? 1 : -1);
  }

  /**
   * Makes a {@link Client} stop when the cluster has expired its session: later requests then fail
   * with {@link SessionExpiredException}. By default the client opens a new session.
   */
  public Config withStopOnExpiry(boolean enabled) {
    return with(copy -> copy.stopOnExpiry = enabled);
  }

  /**
   * Makes a {@link Client} send no further command once one was not sent, or the engine has
   * rejected one. Later commands then fail with {@link StoppedException}. By default each
   * command fails alone.
   */
  public Config withStrictOrder(boolean enabled) {
    return with(copy -> copy.strictOrder = enabled);
  }

  /**
   * Resumes the session of {@link Client#ticket} or {@link PolledClient#ticket}. First send again,
   * in their original order, all commands that were unanswered when the ticket was taken or were
   * sent later. They get their original results, and none is applied twice. One that differs from
   * the original fails with {@link NumberReusedException}. Leave out those that were not sent; a
   * program that cannot know which those are must use {@link Client#takeOver} instead.
   */
  public Config withTicket(String ticket) {
    return with(copy -> copy.ticket = Bytes.utf8(ticket.strip()));
  }

  Config forSession(String name) {
    return with(copy -> copy.session = Bytes.utf8(name));
  }

  private Config with(Consumer<Config> change) {
    Config copy = new Config(file);
    copy.name = name;
    copy.credentialFile = credentialFile;
    copy.ticket = ticket;
    copy.session = session;
    copy.timeoutNanos = timeoutNanos;
    copy.maxAgeNanos = maxAgeNanos;
    copy.sessionTimeoutNanos = sessionTimeoutNanos;
    copy.inFlightMax = inFlightMax;
    copy.sharedMemory = sharedMemory;
    copy.gather = gather;
    copy.stopOnExpiry = stopOnExpiry;
    copy.strictOrder = strictOrder;
    change.accept(copy);
    return copy;
  }

  private static byte[] encode(Path path) {
    Charset fileNames = Charset.forName(System.getProperty("sun.jnu.encoding", "UTF-8"));
    return path.toFile().getAbsolutePath().getBytes(fileNames);
  }

  boolean isNamed() {
    return session != null;
  }

  boolean isStrict() {
    return strictOrder;
  }

  long maxAgeNanos() {
    return maxAgeNanos;
  }

  long timeoutNanos() {
    return timeoutNanos;
  }

  /** Builds an object from the native configuration. After an interrupt, it is discarded. */
  <T> T create(Function<Long, T> constructor, Consumer<T> discard) throws InterruptedException {
    return Waits.create(() -> load(constructor), discard);
  }

  private <T> T load(Function<Long, T> constructor) {
    long config =
        Native.configNew(
            file, name, credentialFile, ticket, session,
            timeoutNanos, sessionTimeoutNanos, inFlightMax, sharedMemory,
            stopOnExpiry, strictOrder, gather);
    try {
      return constructor.apply(config);
    } finally {
      Native.configFree(config);
    }
  }
}
