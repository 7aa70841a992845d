package io.quorate;

import java.lang.ref.Cleaner;
import java.lang.ref.Reference;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;

/**
 * A session that any number of platform or virtual threads can share. Each call queues a copy of
 * its request and returns at once. Commands are applied exactly once, in the order of the calls,
 * through failovers. If the cluster ends the session, the next request opens a new one.
 *
 * <p>Each future ends by the timeout, with a reply or with {@link RejectedException}, {@link
 * NotSentException} or {@link UnknownOutcomeException}. Up to 64 MiB of requests can be queued. A
 * request cannot be recalled, so {@code cancel} returns false and the result still arrives. {@code
 * orTimeout} replaces the result, so call it on a {@code copy}, or use {@link #withTimeout}.
 *
 * <p>One thread completes the futures in order, and runs their dependent actions. If an action
 * waits for a {@code CompletableFuture}, another thread continues with the later ones. Any other
 * blocking, such as on a latch, holds back all results, so use the {@code Async} methods for it.
 * An interrupt flag that an action leaves set is cleared before the next future completes. While
 * the heap is full, results wait. A future fails with the {@link OutOfMemoryError} if its result
 * finds no room for 10 s, and its command may then have been applied.
 *
 * <p>A normal exit waits for queued commands, and reports on standard error the failures that the
 * program has neither waited for nor handled.
 */
public final class Client implements AutoCloseable {
  private final Session session;
  private final long timeoutNanos;

  /** Shared by all views of the session, which is released when this becomes unreachable. */
  private final Owner owner;

  private static final class Owner {
    final Cleaner.Cleanable release;

    Owner(Session session) {
      release = Native.CLEANER.register(this, session::release);
    }
  }

  private Client(Session session, long timeoutNanos, Owner owner) {
    this.session = session;
    this.timeoutNanos = timeoutNanos;
    this.owner = owner;
  }

  /**
   * Finds the leader and opens a session.
   *
   * @throws ConfigException if the client file or its key is unusable
   * @throws DeniedException if the credential is unusable or refused
   * @throws UnavailableException if no leader accepts the session; the message has the cause
   */
  public static Client connect(Config config) throws InterruptedException {
    return connect(config, Session::alone);
  }

  static Client connect(Config config, Function<Long, Session> start) throws InterruptedException {
    Session session = config.create(start, Session::release);
    Client client = new Client(session, config.timeoutNanos(), new Owner(session));
    try {
      client.submit(Native.OPEN, new byte[0]).get();
    } catch (InterruptedException interrupt) {
      client.owner.release.clean();
      throw interrupt;
    } catch (ExecutionException failure) {
      client.detach();
      if (failure.getCause().getCause() instanceof DeniedException denied) {
        throw new DeniedException(denied.getMessage());
      }
      throw new UnavailableException(failure.getCause().getMessage());
    }
    return client;
  }

  /** Returns a view of the same session with another timeout. Closing either closes both. */
  public Client withTimeout(Duration timeout) {
    return new Client(session, Waits.positiveNanos(timeout), owner);
  }

  /** Returns a view of the same session that takes and returns JSON, for a typed service. */
  public JsonClient json() {
    return new JsonClient(this);
  }

  /** Sends a command. */
  public CompletableFuture<Reply> execute(byte[] command) {
    return submit(Native.COMMAND, command);
  }

  /** Sends a buffer's remaining bytes as a command. Its position does not change. */
  public CompletableFuture<Reply> execute(ByteBuffer command) {
    return execute(Bytes.copy(command));
  }

  /** Sends commands that are applied atomically. See {@link Reply#items}. */
  public CompletableFuture<Reply> executeBatch(List<byte[]> commands) {
    return submit(Native.BATCH, Bytes.join(commands));
  }

  /** Makes a linearizable read. It is not ordered with commands that are in flight. */
  public CompletableFuture<Reply> query(byte[] query) {
    return submit(Native.QUERY, query);
  }

  /** Reads one node's own state. Fails with {@link UnavailableException} if none can answer. */
  public CompletableFuture<Reply> queryLocal(byte[] query, Demand demand) {
    return submit(Native.LOCAL_QUERY, query, false, demand);
  }

  /**
   * Returns a ticket for {@link Config#withTicket}, which resumes at the first command that is
   * queued after this call. Anyone who has it can act as this session.
   */
  public CompletableFuture<String> ticket() {
    return submit(Native.TICKET, new byte[0]).thenApply(Reply::text);
  }

  /** Fetches a typed service's schema, to convert messages or a polled client's requests. */
  public CompletableFuture<Schema> schema() {
    return submit(Native.SCHEMA, new byte[0]).thenApply(reply -> new Schema(reply.bytes()));
  }

  /**
   * Waits for the queued requests, closes the session, and ends the client's threads. Later
   * requests throw {@link IllegalStateException}. After an interrupt it returns with the thread's
   * flag set, and the requests still complete.
   */
  @Override
  public void close() {
    session.close();
    detach();
  }

  /** Like {@link #close}, but leaves the session open if a {@link #ticket} was taken. */
  public void detach() {
    owner.release.clean();
    try {
      session.awaitEnd();
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
    }
  }

  private CompletableFuture<Reply> submit(int operation, byte[] request) {
    return submit(operation, request, false, Demand.ANY);
  }

  CompletableFuture<Reply> submit(int operation, byte[] request, boolean isJson, Demand demand) {
    try {
      Objects.requireNonNull(request, "the request is null");
      return session.submit(operation, request, isJson, timeoutNanos, demand);
    } finally {
      Reference.reachabilityFence(owner);
    }
  }
}
