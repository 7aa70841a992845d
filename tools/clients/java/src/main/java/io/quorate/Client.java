package io.quorate;

import java.lang.ref.Cleaner;
import java.lang.ref.Reference;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * A session that any number of platform or virtual threads can share. Each call queues a copy of
 * its request, and all but {@code send} return at once. Commands are applied exactly once, in the
 * order of the calls, through failovers. If the cluster expires the session, the next request
 * opens a new one, unless the session is {@linkplain #openSession named} or {@link
 * Config#withStopOnExpiry} is set.
 *
 * <p>Each future ends by the timeout, with a reply or with {@link RejectedException}, {@link
 * NotSentException}, {@link UnknownOutcomeException} or {@link StoppedException}. Up to 64 MiB of
 * requests can be queued; beyond that, the returned future has already failed. A request cannot be
 * recalled, so {@code cancel} returns false and the result still arrives. {@code orTimeout}
 * replaces the result, so call it on a {@code copy}, or use {@link #withTimeout}.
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

  /** It is 0 for the native client's own timeout, which is unlimited in a named session. */
  private final long timeoutNanos;

  /** Asked at each call, before any wait for room. */
  private final Deadline deadline;

  /** Shared by all views of the session, which is released when this becomes unreachable. */
  private final Owner owner;

  private static final class Owner {
    final Cleaner.Cleanable release;
    final SendLine line;
    final long configuredTimeoutNanos;

    Owner(Session session, Config config, boolean isStrict) {
      line = new SendLine(session, isStrict);
      configuredTimeoutNanos = config.timeoutNanos();
      Runnable free = config.isNamed() ? session::abandon : session::release;
      release = Native.CLEANER.register(this, free);
    }
  }

  private Client(Session session, long timeoutNanos, Deadline deadline, Owner owner) {
    this.session = session;
    this.timeoutNanos = timeoutNanos;
    this.deadline = deadline;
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
    Client client = create(config, start, config.isStrict());
    client.open(Native.OPEN, new byte[0], false);
    return client;
  }

  /**
   * Creates the session {@code name}, or takes it over from a client that may still be running. The
   * name has 1 to 64 bytes of UTF-8, and belongs to the client's identity.
   *
   * <p>Afterwards no further command of an earlier client is applied, and the result says which of
   * their commands were. The client has {@linkplain Config#withStrictOrder strict order} and
   * {@linkplain Config#withStopOnExpiry stops on expiry}, so its commands have consecutive numbers.
   * Only {@link #endSession} ends the session; {@link #close} leaves it open.
   *
   * <p>This call waits out an outage of the cluster, and an interrupt gives it up. Requests have no
   * timeout either, except those of a view from {@link #withTimeout}.
   *
   * @throws DeniedException if the credential is unusable or refused
   * @throws ReplacedException if yet another client has opened the session meanwhile
   */
  public static Takeover<Client> openSession(Config config, String name)
      throws InterruptedException {
    return openSession(config, name, Session::alone);
  }

  static Takeover<Client> openSession(Config config, String name, Function<Long, Session> start)
      throws InterruptedException {
    Client client = create(config.forSession(name), start, true);
    return new Takeover<>(client, client.open(Native.OPEN, new byte[0], true));
  }

  /**
   * Like {@link #openSession}, but waits only until the client file has been read. Cancelling the
   * future, or its {@code orTimeout}, gives the attempt up. The earlier client may have been
   * replaced all the same.
   */
  public static CompletableFuture<Takeover<Client>> openSessionAsync(Config config, String name)
      throws InterruptedException {
    return openSessionAsync(config, name, Session::alone);
  }

  static CompletableFuture<Takeover<Client>> openSessionAsync(
      Config config, String name, Function<Long, Session> start) throws InterruptedException {
    return claimAsync(create(config.forSession(name), start, true), Native.OPEN, new byte[0]);
  }

  /**
   * Takes over the session of another client, which may still be running. Any ticket of the session
   * will do, however old.
   *
   * <p>Afterwards no further command of the other client is applied, and the result says which of
   * its commands were. Nothing is resent. The new client has {@linkplain Config#withStrictOrder
   * strict order} and {@linkplain Config#withStopOnExpiry stops on expiry}, so its commands have
   * consecutive numbers. Only {@link #close} closes its session.
   *
   * @throws SessionExpiredException if the session no longer exists
   * @throws ReplacedException if yet another client has taken the session over meanwhile
   * @throws UnavailableException if the takeover was refused or not sent
   * @throws UnknownOutcomeException if it was sent, and may still replace the other client; the
   *     call can be repeated
   */
  public static Takeover<Client> takeOver(Config config, String ticket)
      throws InterruptedException {
    return takeOver(config, ticket, Session::alone);
  }

  static Takeover<Client> takeOver(Config config, String ticket, Function<Long, Session> start)
      throws InterruptedException {
    byte[] text = Bytes.utf8(ticket.strip());
    Client client = create(config, start, true);
    return new Takeover<>(client, client.open(Native.TAKE_OVER, text, true));
  }

  /**
   * Like {@link #takeOver}, but waits only until the client file has been read. The future fails
   * with the exceptions that {@code takeOver} throws for the cluster's answer. Cancelling it does
   * not recall the takeover, but detaches the new client.
   */
  public static CompletableFuture<Takeover<Client>> takeOverAsync(Config config, String ticket)
      throws InterruptedException {
    return takeOverAsync(config, ticket, Session::alone);
  }

  static CompletableFuture<Takeover<Client>> takeOverAsync(
      Config config, String ticket, Function<Long, Session> start) throws InterruptedException {
    byte[] text = Bytes.utf8(ticket.strip());
    return claimAsync(create(config, start, true), Native.TAKE_OVER, text);
  }

  private static CompletableFuture<Takeover<Client>> claimAsync(
      Client client, int operation, byte[] request) {
    try {
      CompletableFuture<Takeover<Client>> takeover =
          client.submit(operation, request).handle((reply, failure) -> {
            if (failure != null) {
              throw openingFailure(true, failure);
            }
            return new Takeover<>(client, reply.bytes());
          });
      takeover.whenComplete((result, failure) -> {
        if (failure != null) {
          client.owner.release.clean();
        }
      });
      return takeover;
    } catch (RuntimeException | Error failure) {
      client.owner.release.clean();
      throw failure;
    }
  }

  private static Client create(Config config, Function<Long, Session> start, boolean isStrict)
      throws InterruptedException {
    Session session = config.create(start, Session::release);
    Deadline deadline = Deadline.after(config.maxAgeNanos());
    return new Client(session, 0, deadline, new Owner(session, config, isStrict));
  }

  /** Makes the first request, and releases the client if that fails. */
  private byte[] open(int operation, byte[] request, boolean takesOver)
      throws InterruptedException {
    try {
      return submit(operation, request).get().bytes();
    } catch (InterruptedException | RuntimeException failure) {
      owner.release.clean();
      throw failure;
    } catch (ExecutionException failure) {
      detach();
      throw openingFailure(takesOver, failure.getCause());
    }
  }

  private static QuorateException openingFailure(boolean takesOver, Throwable cause) {
    if (cause.getCause() instanceof DeniedException denied) {
      return new DeniedException(denied.getMessage());
    }
    if (takesOver && cause instanceof SessionExpiredException) {
      return new SessionExpiredException(cause.getMessage());
    }
    if (takesOver && cause instanceof ReplacedException) {
      return new ReplacedException(cause.getMessage(), 0);
    }
    if (takesOver && cause instanceof UnknownOutcomeException) {
      return new UnknownOutcomeException(
          "the takeover was not answered in time; it may still replace the earlier client", 0);
    }
    return new UnavailableException(cause.getMessage());
  }

  /** Returns a view of the same session with another timeout. Closing either closes both. */
  public Client withTimeout(Duration timeout) {
    return new Client(session, Waits.positiveNanos(timeout), deadline, owner);
  }

  /** Like {@link #withTimeout}, for a view with another {@link Config#withMaxAge age limit}. */
  public Client withMaxAge(Duration maxAge) {
    return new Client(session, timeoutNanos, Deadline.after(Waits.positiveNanos(maxAge)), owner);
  }

  /**
   * Like {@link #withMaxAge}, but all commands of the view have this one deadline, rounded up to a
   * whole millisecond. It suits an order from a journal, whose age does not count from this call.
   */
  public Client withDeadline(Instant deadline) {
    return new Client(session, timeoutNanos, Deadline.at(deadline), owner);
  }

  /** Like {@link #withTimeout}, for a view whose commands have no deadline, as cancels need. */
  public Client withoutMaxAge() {
    return new Client(session, timeoutNanos, Deadline.NONE, owner);
  }

  /** Returns a view of the same session that takes and returns JSON, for a typed service. */
  public JsonClient json() {
    return new JsonClient(this);
  }

  /** Sends a command. Never blocks: a loop that outruns the cluster should use {@code send}. */
  public CompletableFuture<Reply> execute(byte[] command) {
    return execute(Native.COMMAND, () -> command, false);
  }

  /** Sends a buffer's remaining bytes as a command. Its position does not change. */
  public CompletableFuture<Reply> execute(ByteBuffer command) {
    return execute(Native.COMMAND, () -> Bytes.copy(command), false);
  }

  /** A command that cannot be encoded leaves a gap, as any other unsent command does. */
  CompletableFuture<Reply> execute(int operation, Supplier<byte[]> encoder, boolean isJson) {
    try {
      long deadlineNanos = deadline.nanos();
      owner.line.flush();
      return submit(operation, encoder.get(), isJson, deadlineNanos, Demand.ANY);
    } catch (RuntimeException | Error notSent) {
      session.reportUnsent();
      throw notSent;
    }
  }

  /** Sends commands that are applied atomically. See {@link Reply#items}. */
  public CompletableFuture<Reply> executeBatch(List<byte[]> commands) {
    return execute(Native.BATCH, () -> Bytes.join(commands), false);
  }

  /**
   * Like {@link #execute(byte[])}, but first waits until the send queue has room, so that a loop
   * never overflows the queue. The timeout applies to that wait, and then to the command afresh.
   * Under strict order the command keeps its place while it waits: another thread's later command
   * queues it first.
   *
   * @throws NotSentException if the queue has no room within the timeout
   * @throws InterruptedException if the wait is interrupted; the command was not queued
   */
  public CompletableFuture<Reply> send(byte[] command) throws InterruptedException {
    return send(Native.COMMAND, () -> command, false);
  }

  /** Like {@link #send(byte[])}, for a buffer's remaining bytes. Its position does not change. */
  public CompletableFuture<Reply> send(ByteBuffer command) throws InterruptedException {
    return send(Native.COMMAND, () -> Bytes.copy(command), false);
  }

  CompletableFuture<Reply> send(int operation, Supplier<byte[]> encoder, boolean isJson)
      throws InterruptedException {
    try {
      long deadlineNanos = deadline.nanos();
      return owner.line.send(
          () -> submit(operation, encoder.get(), isJson, deadlineNanos, Demand.ANY),
          () -> submit(Native.ROOM, new byte[0]));
    } catch (RuntimeException | Error notSent) {
      session.reportUnsent();
      throw notSent;
    }
  }

  /** Like {@link #executeBatch}, but waits for room as {@link #send(byte[])} does. */
  public CompletableFuture<Reply> sendBatch(List<byte[]> commands) throws InterruptedException {
    return send(Native.BATCH, () -> Bytes.join(commands), false);
  }

  /** Returns how many requests wait to be sent. Requests in flight do not count. */
  public long queuedRequests() {
    return session.call(Native::sharedQueuedRequests);
  }

  /** Returns the memory of the requests that wait to be sent. The limit is 64 MiB. */
  public long queuedBytes() {
    return session.call(Native::sharedQueuedBytes);
  }

  /**
   * Passes the session's events to a listener, in order, starting with the first connection. The
   * listener runs like a dependent action. An exception that it throws goes to the thread's
   * uncaught-exception handler. Events that are still unread when the client closes are dropped.
   *
   * @throws IllegalStateException if the client already has a listener
   */
  public void onEvent(Consumer<SessionEvent> listener) {
    session.listen(Objects.requireNonNull(listener, "the listener is null"));
  }

  /**
   * Returns why the client has stopped for good, as a {@link ReplacedException} or a {@link
   * StoppedException}. It is empty while the client sends commands.
   */
  public Optional<QuorateException> stopped() {
    return session.call(address -> Native.failureOf(Native::sharedCheck, address));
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
   * Returns a ticket for {@link #takeOver}, or for {@link Config#withTicket}, which resumes at the
   * first command that is queued after this call. Anyone who has it can act as this session.
   */
  public CompletableFuture<String> ticket() {
    owner.line.flush();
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
   *
   * <p>It also returns, with a warning on standard error, once one dependent action has run for the
   * timeout, and for at least 1 s. The requests are still sent, and their futures complete later.
   *
   * <p>A named session stays open, and its unanswered requests get the configured timeout to end.
   */
  @Override
  public void close() {
    owner.line.flush();
    session.close();
    detach();
  }

  /**
   * Like {@link #close}, but also ends a named session. Its name then opens a new session. The
   * client is closed even if this throws.
   *
   * @throws QuorateException if the request fails, for example at the timeout of a view
   */
  public void endSession() throws InterruptedException {
    owner.line.flush();
    try {
      session.submit(Native.END_SESSION, new byte[0], false, timeoutNanos, 0, Demand.ANY).get();
    } catch (InterruptedException interrupt) {
      owner.release.clean();
      throw interrupt;
    } catch (ExecutionException failure) {
      detach();
      throw failure.getCause() instanceof QuorateException cause
          ? cause
          : new QuorateException(failure.getMessage());
    }
    detach();
  }

  /** Like {@link #close}, but leaves the session open if a {@link #ticket} was taken. */
  public void detach() {
    owner.line.flush();
    owner.release.clean();
    try {
      session.awaitEnd(timeoutNanos == 0 ? owner.configuredTimeoutNanos : timeoutNanos);
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
    }
  }

  private CompletableFuture<Reply> submit(int operation, byte[] request) {
    return submit(operation, request, false, Demand.ANY);
  }

  CompletableFuture<Reply> submit(int operation, byte[] request, boolean isJson, Demand demand) {
    return submit(operation, request, isJson, 0, demand);
  }

  private CompletableFuture<Reply> submit(
      int operation, byte[] request, boolean isJson, long deadlineNanos, Demand demand) {
    try {
      Objects.requireNonNull(request, "the request is null");
      return session.submit(operation, request, isJson, timeoutNanos, deadlineNanos, demand);
    } finally {
      Reference.reachabilityFence(owner);
    }
  }
}
