package io.quorate;

import java.util.concurrent.atomic.AtomicInteger;

/** The future of one request. It counts a failure that nobody has seen, for a warning at exit. */
final class Request extends Stage<Reply> implements Completer.Task {
  private static final int UNSEEN = 0;
  private static final int SEEN = 1;
  private static final int FAILED_UNSEEN = 2;

  /** How long a result waits for room in the heap. It may be too large ever to fit. */
  private static final long HEAP_PATIENCE_NANOS = 10_000_000_000L;

  final Session session;
  final boolean isCommand;
  private final boolean isJson;
  private final AtomicInteger attention = new AtomicInteger(UNSEEN);
  private Reply reply;
  private Throwable failure;
  private long heapFullSince;

  /** The newest stage that derives from this request. It links to the older ones. */
  private Stage<?> derived;

  /** Whether the result has arrived, and the dependent actions have run. */
  volatile boolean hasEnded;

  Request(Session session, boolean isCommand, boolean isJson) {
    super(null);
    this.session = session;
    this.isCommand = isCommand;
    this.isJson = isJson;
  }

  @Override
  public void take(Results results) {
    try {
      reply = results.reply();
    } catch (OutOfMemoryError full) {
      if (heapFullSince == 0) {
        heapFullSince = System.nanoTime();
      }
      if (System.nanoTime() - heapFullSince < HEAP_PATIENCE_NANOS) {
        throw full;
      }
      failure = full;
    } catch (RuntimeException | Error thrown) {
      failure = thrown;
    }
  }

  /** Completing a future again runs the actions that an earlier attempt did not reach. */
  @Override
  public void finish() {
    if (failure == null) {
      complete(reply);
    } else {
      fail(failure);
    }
  }

  /** A future forgets an action if it cannot allocate the exception for that action's stage. */
  @Override
  public void recover(Throwable cause) {
    completeExceptionally(cause);
    Stage<?> stage;
    synchronized (attention) {
      stage = derived;
    }
    for (; stage != null; stage = stage.older) {
      stage.completeExceptionally(cause);
    }
  }

  @Override
  public void retire() {
    if (!hasEnded) {
      session.countEnd();
      synchronized (attention) {
        hasEnded = true;
        derived = null;
      }
    }
    session.freeIfDone();
  }

  /** Remembers a stage for {@link #recover}. */
  void track(Stage<?> stage) {
    synchronized (attention) {
      if (!hasEnded && !isDone()) {
        stage.older = derived;
        derived = stage;
      }
    }
  }

  void fail(Throwable cause) {
    if (cause instanceof RejectedException rejection) {
      boolean isNamed = isJson && rejection.code() == ServiceException.CODE;
      completeExceptionally(isNamed ? new ServiceException(rejection.payload()) : rejection);
      return;
    }
    if (isCommand && attention.get() == UNSEEN) {
      byte[] text = Bytes.utf8(String.valueOf(cause.getMessage()));
      if (attention.compareAndSet(UNSEEN, FAILED_UNSEEN)) {
        Native.failedUnseen(text);
      }
    }
    completeExceptionally(cause);
  }

  /** Called when the program receives the result, or attaches an action that gets failures. */
  void markSeen() {
    if (attention.getAndSet(SEEN) == FAILED_UNSEEN) {
      Native.failureSeen();
    }
  }

  /** Refuses, because the request cannot be recalled and its result must not be lost. */
  @Override
  public boolean cancel(boolean mayInterruptIfRunning) {
    return false;
  }
}
