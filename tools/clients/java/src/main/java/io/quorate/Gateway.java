package io.quorate;

import java.lang.ref.Cleaner;
import java.lang.ref.Reference;
import java.util.concurrent.CompletableFuture;

/**
 * Creates {@link Client}s that share one socket and one set of threads, for a program that serves
 * many users. Each client has its own session, identity, queue and timeouts.
 *
 * <p>One thread completes the futures of all these clients, so a slow dependent action delays all
 * of them. The gateway takes one of {@code group.sessions_max} for itself. Threads can share it.
 */
public final class Gateway implements AutoCloseable {
  private final Channel channel;
  private final Cleaner.Cleanable release;
  private final long timeoutNanos;

  /** What must be freed if the program drops the gateway without closing it. */
  private static final class Channel {
    final Completer completer;
    private long address;

    Channel(long config) {
      completer = Completer.start();
      try {
        address = Native.gatewayNew(config);
      } catch (RuntimeException | Error failure) {
        completer.release();
        throw failure;
      }
    }

    synchronized Session newSession(long config) {
      if (address == 0) {
        throw new IllegalStateException("the gateway is closed");
      }
      return new Session(completer, address, config);
    }

    synchronized void release() {
      Native.gatewayFree(address);
      address = 0;
      completer.release();
    }
  }

  private Gateway(Channel channel, long timeoutNanos) {
    this.timeoutNanos = timeoutNanos;
    this.channel = channel;
    this.release = Native.CLEANER.register(this, channel::release);
  }

  /**
   * Creates a gateway, which connects when its first client does.
   *
   * @throws ConfigException if the client file or its key is unusable
   */
  public static Gateway open(Config config) throws InterruptedException {
    return new Gateway(config.create(Channel::new, Channel::release), config.timeoutNanos());
  }

  /**
   * Opens a session with the name, credential, timeouts, modes and ticket of {@code config}, which
   * must describe the gateway's cluster. It throws as {@link Client#connect} does.
   */
  public Client connect(Config config) throws InterruptedException {
    try {
      return Client.connect(config, channel::newSession);
    } finally {
      Reference.reachabilityFence(this);
    }
  }

  /** Opens a named session, as {@link Client#openSession} does. */
  public Takeover<Client> openSession(Config config, String name) throws InterruptedException {
    try {
      return Client.openSession(config, name, channel::newSession);
    } finally {
      Reference.reachabilityFence(this);
    }
  }

  /**
   * Starts to open a named session, as {@link Client#openSessionAsync} does. To open many sessions
   * before they expire, start all of them before you wait for the first.
   */
  public CompletableFuture<Takeover<Client>> openSessionAsync(Config config, String name)
      throws InterruptedException {
    try {
      return Client.openSessionAsync(config, name, channel::newSession);
    } finally {
      Reference.reachabilityFence(this);
    }
  }

  /**
   * Takes over a session, as {@link Client#takeOver} does. The replaced client need not have used a
   * gateway.
   */
  public Takeover<Client> takeOver(Config config, String ticket) throws InterruptedException {
    try {
      return Client.takeOver(config, ticket, channel::newSession);
    } finally {
      Reference.reachabilityFence(this);
    }
  }

  /**
   * Starts a takeover, as {@link Client#takeOverAsync} does. To take over many sessions before they
   * expire, start all takeovers before you wait for the first.
   */
  public CompletableFuture<Takeover<Client>> takeOverAsync(Config config, String ticket)
      throws InterruptedException {
    try {
      return Client.takeOverAsync(config, ticket, channel::newSession);
    } finally {
      Reference.reachabilityFence(this);
    }
  }

  /**
   * Refuses new sessions. The open clients keep working, and the socket and the threads are
   * released when the last of them is closed.
   */
  @Override
  public void close() {
    release.clean();
    try {
      channel.completer.awaitEndIfUnused(timeoutNanos);
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
    }
  }
}
