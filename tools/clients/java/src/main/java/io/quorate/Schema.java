package io.quorate;

import java.lang.ref.PhantomReference;
import java.lang.ref.Reference;
import java.lang.ref.ReferenceQueue;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Converts between JSON and the bytes of a typed service. Threads can share it. After a service
 * upgrade, fetch it again with {@link #fetch} or {@link Client#schema}.
 */
public final class Schema {
  /** One of the service's message types. */
  public enum Part {
    /** A command. */
    COMMAND,
    /** The reply to a command. */
    REPLY,
    /** The payload of a rejection with the code {@link ServiceException#CODE}. */
    ERROR,
    /** A query. */
    QUERY,
    /** The answer to a query. */
    ANSWER
  }

  // A new schema frees the unreachable ones. A Cleaner's thread would keep the class loader alive
  // for as long as a static field holds a schema, which cannot be closed.
  private static final ReferenceQueue<Schema> UNREACHABLE = new ReferenceQueue<>();
  private static final Map<Reference<Schema>, Long> ADDRESSES = new ConcurrentHashMap<>();

  private final long address;

  Schema(byte[] answer) {
    for (Reference<?> old = UNREACHABLE.poll(); old != null; old = UNREACHABLE.poll()) {
      Native.schemaFree(ADDRESSES.remove(old));
    }
    address = Native.schemaNew(answer);
    ADDRESSES.put(new PhantomReference<>(this, UNREACHABLE), address);
  }

  /**
   * Asks any node for its schema, which needs neither a session nor a quorum. A credential can
   * replace the client key, as it can for a {@link Subscriber}.
   *
   * @throws UnavailableException if no node answers within the timeout
   * @throws QuorateException if the service has no schema
   */
  public static Schema fetch(Config config) throws InterruptedException {
    return new Schema(config.create(Native::schemaFetch, unused -> {}));
  }

  /** Converts JSON to bytes, or throws {@link EncodeException}. */
  public byte[] encode(Part part, String json) {
    try {
      return Native.schemaEncode(address, part.ordinal(), Bytes.utf8(json));
    } finally {
      Reference.reachabilityFence(this);
    }
  }

  /** Converts bytes to JSON, or throws {@link DecodeException}. */
  public String decode(Part part, byte[] bytes) {
    return decode(part.ordinal(), null, Objects.requireNonNull(bytes));
  }

  /**
   * Converts a message to JSON, or throws {@link DecodeException}.
   *
   * @throws IllegalArgumentException if the service declares no type for the stream
   */
  public String decode(Message message) {
    return decode(-1, Bytes.utf8(message.stream()), message.bytes());
  }

  private String decode(int part, byte[] stream, byte[] bytes) {
    try {
      return Bytes.text(Native.schemaDecode(address, part, stream, bytes));
    } finally {
      Reference.reachabilityFence(this);
    }
  }

  /**
   * Returns the JSON of a takeover's stored reply, as {@link JsonClient#execute} would have.
   *
   * @throws RejectedException if the command was rejected; a {@link ServiceException} if by the
   *     service
   */
  public String storedReply(StoredReply stored) {
    if (stored.rejection() == ServiceException.CODE) {
      String error = decode(Part.ERROR, stored.bytes());
      throw new ServiceException(error.getBytes(StandardCharsets.UTF_8));
    }
    if (stored.rejection() == CommandExpiredException.CODE) {
      throw new CommandExpiredException("the command missed its deadline", stored.bytes());
    }
    if (stored.isRejected()) {
      String message = "rejected with code " + stored.rejection();
      throw new RejectedException(message, stored.rejection(), stored.bytes());
    }
    return decode(Part.REPLY, stored.bytes());
  }
}
