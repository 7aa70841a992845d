package io.quorate;

import java.lang.ref.Reference;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Optional;

/**
 * A session for the lowest latency. The calling thread does the work, and sending a command and
 * polling its answer allocate nothing. While the program does not poll, as during a garbage
 * collection, a native thread keeps the session going.
 *
 * <p>Commands are applied exactly once and answered in order, through failovers. Requests have no
 * timeout: the client resends them until it is closed.
 *
 * <p>One thread at a time may use the client, and any thread may close it. A call that overlaps
 * another, or finds the client closed, throws {@link IllegalStateException}.
 */
public final class PolledClient implements AutoCloseable {
  /**
   * Returned instead of an id if the request was <b>not</b> queued: too many are in flight, or the
   * cluster has no leader or no space. Poll, and send it again.
   */
  public static final long AGAIN = -1;

  private final Handle handle;
  private final long timeoutNanos;
  private final Delivery delivery = new Delivery();
  private final Delivery events = new Delivery();
  private final Answer answer = new Answer(delivery);
  private final Waits.Step receive = this::receive;
  private ByteBuffer request = Bytes.direct(0);
  private long requestAddress = Native.address(request);
  private int inFlight;
  private boolean wasRefused;

  private PolledClient(long file, byte[] ticket, Config config) {
    long address = Native.polledNew(file, ticket, config.isNamed());
    this.handle = new Handle("client", address, Native::polledFree);
    this.timeoutNanos = config.timeoutNanos();
    limitAge(config.maxAgeNanos());
  }

  /**
   * Finds the leader and opens a session.
   *
   * @throws ConfigException if the client file or its key is unusable
   * @throws DeniedException if the credential is unusable or refused
   * @throws UnavailableException if no leader accepts the session within the timeout
   * @throws SessionEndedException if the session to be resumed has ended
   */
  public static PolledClient connect(Config config) throws InterruptedException {
    return open(config, null);
  }

  /**
   * Opens a named session, as {@link Client#openSession} does. The id of the client's first command
   * follows {@link Takeover#lastApplied}.
   */
  public static Takeover<PolledClient> openSession(Config config, String name)
      throws InterruptedException {
    PolledClient client = open(config.forSession(name), null);
    return new Takeover<>(client, client.handle.call(Native::polledTakeover));
  }

  /**
   * Takes over a session, as {@link Client#takeOver} does. The id of the new client's first command
   * follows {@link Takeover#lastApplied}.
   */
  public static Takeover<PolledClient> takeOver(Config config, String ticket)
      throws InterruptedException {
    PolledClient client = open(config, Bytes.utf8(ticket.strip()));
    return new Takeover<>(client, client.handle.call(Native::polledTakeover));
  }

  private static PolledClient open(Config config, byte[] ticket) throws InterruptedException {
    PolledClient client =
        config.create(file -> new PolledClient(file, ticket, config), PolledClient::detach);
    try {
      Waits.await(client.handle, Native::polledAwaitOpen, Long.MAX_VALUE);
      return client;
    } catch (InterruptedException | RuntimeException failure) {
      client.detach();
      throw failure;
    }
  }

  /** Replaces the {@linkplain Config#withMaxAge age limit} for the client's later commands. */
  public void setMaxAge(Duration maxAge) {
    limitAge(Waits.positiveNanos(maxAge));
  }

  /** Sends the later commands without a deadline. */
  public void clearMaxAge() {
    limitAge(0);
  }

  private void limitAge(long maxAgeNanos) {
    long address = handle.enter();
    try {
      Native.polledSetMaxAge(address, maxAgeNanos);
    } finally {
      handle.exit();
    }
  }

  /**
   * Queues a copy of a command. Never blocks. The next poll or flush transmits it. In a busy
   * client, a poll that does not wait may {@linkplain Config#withGather gather} more first.
   *
   * @return the positive id that its answer will carry, or {@link #AGAIN}
   * @throws NotSentException if the command exceeds the cluster's size limit
   * @throws SessionEndedException if the session has ended
   */
  public long send(byte[] command) {
    return submit(Native.COMMAND, command);
  }

  /** Like {@link #send(byte[])}, for a buffer's remaining bytes. Its position does not change. */
  public long send(ByteBuffer command) {
    return send(command, command.position(), command.remaining());
  }

  /** Like {@link #send(byte[])}, for a range that an encoder has filled. */
  public long send(ByteBuffer buffer, int offset, int length) {
    return submit(Native.COMMAND, buffer, offset, length);
  }

  /** Queues commands that are applied atomically, under one id. See {@link Answer#items}. */
  public long sendBatch(List<byte[]> commands) {
    return submit(Native.BATCH, Bytes.join(commands));
  }

  /** Like {@link #send(byte[])}, for a linearizable read. It is not ordered with commands. */
  public long query(byte[] query) {
    return submit(Native.QUERY, query);
  }

  /** Like {@link #query(byte[])}, for a range that an encoder has filled. */
  public long query(ByteBuffer buffer, int offset, int length) {
    return submit(Native.QUERY, buffer, offset, length);
  }

  /** Transmits the queued requests now, without receiving. */
  public void flush() {
    long address = handle.enter();
    try {
      Native.polledFlush(address);
    } finally {
      handle.exit();
    }
  }

  /**
   * Returns the next answer, or null. Never blocks. Each accepted request ends with one answer, or
   * with one of the first three exceptions.
   *
   * @throws UnknownOutcomeException if a request has ended without a reply; it is a {@link
   *     ReplacedException} if another client has taken the session over
   * @throws NumberReusedException if a resumed client's command differs from the original
   * @throws NotSentException if the leader has refused a request as too long
   * @throws SessionEndedException if the session and all its requests have ended; see {@link
   *     #stopped}
   */
  public Answer poll() {
    long address = handle.enter();
    try {
      return receive(address, 0) ? answer : null;
    } finally {
      handle.exit();
    }
  }

  /**
   * Like {@link #poll()}, but waits up to {@code timeout}. An interrupt loses no answer. After
   * {@link #AGAIN} with nothing in flight, it returns null early so that the caller can send again.
   */
  public Answer poll(Duration timeout) throws InterruptedException {
    long limit = wasRefused && inFlight == 0 ? Waits.SLICE_NANOS : Long.MAX_VALUE;
    return Waits.await(handle, receive, Math.min(Waits.nanos(timeout), limit)) ? answer : null;
  }

  /** Returns how many accepted requests have not been ended by a poll. */
  public int inFlight() {
    return inFlight;
  }

  /** Describes why the client has no leader. It is empty while the client is connected. */
  public Optional<String> problem() {
    return Optional.ofNullable(handle.call(Native::polledProblem)).map(Bytes::text);
  }

  /** Returns the next event of the session, starting with the first connection, or null. */
  public SessionEvent pollEvent() {
    long address = handle.enter();
    try {
      return Native.polledNextEvent(address, events.address) ? new SessionEvent(events) : null;
    } finally {
      handle.exit();
    }
  }

  /** As {@link Client#stopped}. A polled client always stops when its session expires. */
  public Optional<QuorateException> stopped() {
    return handle.call(address -> Native.failureOf(Native::polledCheck, address));
  }

  /**
   * Returns a ticket for {@link #takeOver} or {@link Config#withTicket}. Anyone who has it can act
   * as this session.
   */
  public String ticket() {
    return Bytes.text(handle.call(Native::polledTicket));
  }

  /** Closes the client at once, but leaves its session for a {@link #ticket} to resume. */
  public void detach() {
    handle.close(Native::polledDetach);
  }

  /**
   * Waits for the requests in flight, discards their answers, and closes the session. The
   * configured timeout or an interrupt ends the wait. Later calls do nothing. A named session stays
   * open.
   *
   * @throws UnknownOutcomeException if requests remain without a reply; the client is closed anyway
   */
  @Override
  public void close() {
    handle.close(this::drain);
  }

  /** Like {@link #close}, but also ends a named session, unless requests remain unanswered. */
  public void endSession() {
    handle.checkOpen();
    handle.close(address -> {
      drain(address);
      Native.polledEndSession(address);
    });
  }

  private void drain(long address) {
    // Another thread may still be reading the last answer.
    Delivery discarded = new Delivery();
    Waits.Step discard = (client, nanos) -> discarded.receive(Native::polledPoll, client, nanos);
    Exception cause = null;
    try {
      long start = System.nanoTime();
      long waited = 0;
      while (inFlight > 0 && waited < timeoutNanos) {
        inFlight -= Waits.slice(address, discard, waited, timeoutNanos) ? 1 : 0;
        waited = System.nanoTime() - start;
      }
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
      cause = interrupt;
    } catch (QuorateException failure) {
      cause = failure;
    }
    if (inFlight > 0) {
      Native.polledDetach(address);
      String message = "closed without the replies to " + inFlight + " request(s)";
      QuorateException unknown = new UnknownOutcomeException(message, 0);
      unknown.initCause(cause);
      throw unknown;
    }
  }

  private long submit(int operation, byte[] bytes) {
    long address = handle.enter();
    try {
      reserve(bytes.length).put(0, bytes);
      return queue(address, operation, bytes.length);
    } finally {
      handle.exit();
    }
  }

  private long submit(int operation, ByteBuffer buffer, int offset, int length) {
    long address = handle.enter();
    try {
      reserve(length).put(0, buffer, offset, length);
      return queue(address, operation, length);
    } finally {
      handle.exit();
    }
  }

  private ByteBuffer reserve(int length) {
    if (length > Native.REQUEST_BYTES_MAX) {
      throw new NotSentException(
          "the request has " + length + " bytes; the limit is " + Native.REQUEST_BYTES_MAX);
    }
    if (length > request.capacity()) {
      request = Bytes.direct(length);
      requestAddress = Native.address(request);
    }
    return request;
  }

  private long queue(long address, int operation, int length) {
    long id = Native.polledSend(address, operation, requestAddress, length);
    Reference.reachabilityFence(request);
    wasRefused = id == AGAIN;
    inFlight += wasRefused ? 0 : 1;
    return id;
  }

  private boolean receive(long address, long waitNanos) {
    try {
      boolean hasArrived = delivery.receive(Native::polledPoll, address, waitNanos);
      inFlight -= hasArrived ? 1 : 0;
      return hasArrived;
    } catch (UnknownOutcomeException | NotSentException | NumberReusedException failure) {
      inFlight--;
      throw failure;
    }
  }
}
