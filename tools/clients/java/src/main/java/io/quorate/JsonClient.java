package io.quorate;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/**
 * A {@link Client} that converts between JSON and a typed service's messages. {@link Reply#text} is
 * the reply's JSON, in which 64-bit integers are exact.
 *
 * <p>A future can also fail with {@link EncodeException} for a wrong value, {@link
 * ServiceException} for the service's own error, or {@link DecodeException}.
 */
public final class JsonClient {
  private final Client client;

  JsonClient(Client client) {
    this.client = client;
  }

  /** Sends a command. */
  public CompletableFuture<Reply> execute(String command) {
    return client.execute(Native.COMMAND, () -> Bytes.utf8(command), true);
  }

  /** Sends commands that are applied atomically. The reply is an array. */
  public CompletableFuture<Reply> executeBatch(List<String> commands) {
    return client.execute(Native.BATCH, batch(commands), true);
  }

  /** Like {@link #execute}, but waits for room as {@link Client#send(byte[])} does. */
  public CompletableFuture<Reply> send(String command) throws InterruptedException {
    return client.send(Native.COMMAND, () -> Bytes.utf8(command), true);
  }

  /** Like {@link #executeBatch}, but waits for room as {@link Client#send(byte[])} does. */
  public CompletableFuture<Reply> sendBatch(List<String> commands) throws InterruptedException {
    return client.send(Native.BATCH, batch(commands), true);
  }

  private static Supplier<byte[]> batch(List<String> commands) {
    return () -> Bytes.join(commands.stream().map(Bytes::utf8).toList());
  }

  /** Makes a linearizable read, as {@link Client#query} does. */
  public CompletableFuture<Reply> query(String query) {
    return client.submit(Native.QUERY, Bytes.utf8(query), true, Demand.ANY);
  }

  /** Reads one node's own state, as {@link Client#queryLocal} does. */
  public CompletableFuture<Reply> queryLocal(String query, Demand demand) {
    return client.submit(Native.LOCAL_QUERY, Bytes.utf8(query), true, demand);
  }
}
