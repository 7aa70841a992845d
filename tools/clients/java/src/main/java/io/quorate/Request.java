package io.quorate;

import java.util.concurrent.atomic.AtomicInteger;

/** The future of one request. It tells the {@link ExitHook} of a failure that nobody has seen. */
final class Request extends Stage<Reply> {
  private static final int UNSEEN = 0;
  private static final int SEEN = 1;
  private static final int FAILED_UNSEEN = 2;

  final boolean isCommand;
  private final boolean isJson;
  private final AtomicInteger attention = new AtomicInteger(UNSEEN);

  /** Whether the result has arrived, and the dependent actions have run. */
  volatile boolean hasEnded;

  Request(Session session, boolean isCommand, boolean isJson) {
    super(session, null);
    this.isCommand = isCommand;
    this.isJson = isJson;
  }

  void fail(Throwable failure) {
    if (failure instanceof RejectedException rejection) {
      boolean isNamed = isJson && rejection.code() == ServiceException.CODE;
      completeExceptionally(isNamed ? new ServiceException(rejection.payload()) : rejection);
      return;
    }
    if (isCommand && attention.compareAndSet(UNSEEN, FAILED_UNSEEN)) {
      ExitHook.failedUnseen(failure);
    }
    completeExceptionally(failure);
  }

  @Override
  void observe() {
    if (attention.getAndSet(SEEN) == FAILED_UNSEEN) {
      ExitHook.failureSeen();
    }
  }

  /** Refuses, because the request cannot be recalled and its result must not be lost. */
  @Override
  public boolean cancel(boolean mayInterruptIfRunning) {
    return false;
  }
}
