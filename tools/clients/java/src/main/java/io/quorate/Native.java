package io.quorate;

import java.lang.ref.Cleaner;
import java.nio.ByteBuffer;
import java.util.Optional;
import java.util.concurrent.Future;
import java.util.function.LongConsumer;

/** The functions in native/src. They trust the addresses that they get; see {@link Handle}. */
final class Native {
  /** Raise it, here and in config.rs, when a release changes any call to or from the library. */
  static final int INTERFACE_VERSION = 4;

  static final int COMMAND = 0;
  static final int BATCH = 1;
  static final int QUERY = 2;
  static final int LOCAL_QUERY = 3;
  static final int OPEN = 4;
  static final int TICKET = 5;
  static final int SCHEMA = 6;
  static final int CLOSE = 7;
  static final int ROOM = 8;
  static final int TAKE_OVER = 9;
  static final int END_SESSION = 10;

  static {
    NativeLoader.load();
  }

  static final long REQUEST_BYTES_MAX = requestBytesMax();

  /**
   * Frees the native objects that a program has dropped without closing them. Its thread keeps the
   * class loader alive while any object is registered, so closing must call {@code clean}.
   */
  static final Cleaner CLEANER = Cleaner.create();

  private Native() {}

  /** The native library calls this to throw. The kinds are in failure.rs. */
  private static void raise(int kind, byte[] text, byte[] payload, long first, long second) {
    String message = Bytes.text(text);
    switch (kind) {
      case 1 -> throw new IllegalArgumentException(message);
      case 2 -> throw new ConfigException(message);
      case 3 -> throw new UnavailableException(message);
      case 4 -> throw new DeniedException(message);
      case 5 -> throw new NotSentException(message);
      case 6 -> throw RejectedException.of(message, (int) first, payload);
      case 7 -> throw new UnknownOutcomeException(message, first);
      case 8 -> throw new SessionEndedException(message);
      case 9 -> throw new TooOldException(message, first);
      case 10 -> throw new CutException(message, first, second);
      case 11 -> throw new EncodeException(message, Bytes.text(payload));
      case 12 -> throw new DecodeException(message, payload);
      case 13 -> throw new NotSentException(new DeniedException(message));
      case 14 -> throw new ReplacedException(message, first);
      case 15 -> throw new NumberReusedException(message);
      case 16 -> throw new SessionExpiredException(message);
      case 17 -> throw new StoppedException(message);
      default -> throw new QuorateException(message);
    }
  }

  /** The native library calls this from {@link #yieldUntilDone}. */
  private static boolean isDone(Future<?> future) {
    return future.isDone();
  }

  /** Returns the exception that a native check throws, if any. */
  static Optional<QuorateException> failureOf(LongConsumer check, long address) {
    try {
      check.accept(address);
      return Optional.empty();
    } catch (QuorateException failure) {
      return Optional.of(failure);
    }
  }

  static native int interfaceVersion();

  private static native long requestBytesMax();

  static native long address(ByteBuffer direct);

  static native void yieldUntilDone(Future<?> future, long timeoutNanos);

  static native long configNew(
      byte[] file, byte[] name, byte[] credentialFile, byte[] ticket, byte[] session,
      long timeoutNanos, long sessionTimeoutNanos, long inFlightMax, int sharedMemory,
      boolean stopOnExpiry, boolean strictOrder, int gather);

  static native void configFree(long config);

  static native long polledNew(long config, byte[] ticket, boolean isNamed);

  static native byte[] polledTakeover(long client);

  static native boolean polledNextEvent(long client, long delivery);

  static native void polledCheck(long client);

  static native boolean polledAwaitOpen(long client, long waitNanos);

  static native void polledSetMaxAge(long client, long maxAgeNanos);

  static native long polledSend(long client, int operation, long data, long length);

  static native long polledPoll(long client, long delivery, long waitNanos);

  static native void polledFlush(long client);

  static native byte[] polledProblem(long client);

  static native byte[] polledTicket(long client);

  static native void polledDetach(long client);

  static native void polledEndSession(long client);

  static native void polledFree(long client);

  static native long resultsNew();

  static native long resultsAwait(long results, long delivery, long waitNanos);

  static native byte[] resultsTake(long results, long delivery);

  static native void resultsWake(long results);

  static native void resultsFree(long results);

  static native void failedUnseen(byte[] cause);

  static native void failureSeen();

  static native long gatewayNew(long config);

  static native void gatewayFree(long gateway);

  static native long sharedNew(long results, long gateway, long config);

  static native void sharedSubmit(
      long client, long token, int operation, byte[] request, int length, boolean isJson,
      long timeoutNanos, long deadlineNanos,
      long withinNanos, long atLeast, long waitNanos, int node);

  static native long sharedQueuedRequests(long client);

  static native long sharedQueuedBytes(long client);

  static native boolean sharedHasRoom(long client);

  static native void sharedReportUnsent(long client);

  static native void sharedCheck(long client);

  static native void sharedWatchEvents(long client, long token);

  static native boolean sharedNextEvent(long client, long delivery);

  static native void sharedFree(long client);

  static native long subscriberNew(
      long config, byte[] stream, long start, boolean hasGeneration, long generation, byte[] after);

  static native boolean subscriberAwaitStart(long subscriber, long waitNanos);

  static native long subscriberPoll(long subscriber, long delivery, long waitNanos);

  static native byte[] subscriberPosition(long subscriber);

  static native byte[] subscriberStream(long subscriber);

  static native byte[] subscriberProgress(long subscriber);

  static native boolean subscriberIsCaughtUp(long subscriber);

  static native void subscriberCommit(long subscriber, long number);

  static native void subscriberFree(long subscriber);

  static native byte[] schemaFetch(long config);

  static native long schemaNew(byte[] answer);

  static native byte[] schemaEncode(long schema, int part, byte[] json);

  static native byte[] schemaDecode(long schema, int part, byte[] stream, byte[] bytes);

  static native void schemaFree(long schema);
}
