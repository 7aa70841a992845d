package io.quorate;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.BiConsumer;
import java.util.function.BiFunction;
import java.util.function.Function;

/** A future that depends on a {@link Request}, and tells its thread before a wait. */
class Stage<T> extends CompletableFuture<T> {
  private final Request request;

  /** The stage that was derived from the same request before this one. */
  Stage<?> older;

  /** The request itself passes null. */
  Stage(Request origin) {
    this.request = origin == null ? (Request) this : origin;
  }

  @Override
  public <U> CompletableFuture<U> newIncompleteFuture() {
    Stage<U> stage = new Stage<>(request);
    request.track(stage);
    return stage;
  }

  @Override
  public T join() {
    beforeWait(Long.MAX_VALUE);
    request.markSeen();
    return super.join();
  }

  @Override
  public T get() throws InterruptedException, ExecutionException {
    beforeWait(Long.MAX_VALUE);
    try {
      return super.get();
    } catch (ExecutionException failure) {
      request.markSeen();
      throw failure;
    }
  }

  @Override
  public T get(long timeout, TimeUnit unit)
      throws InterruptedException, ExecutionException, TimeoutException {
    beforeWait(unit.toNanos(timeout));
    try {
      return super.get(timeout, unit);
    } catch (ExecutionException failure) {
      request.markSeen();
      throw failure;
    }
  }

  @Override
  public <U> CompletableFuture<U> handle(BiFunction<? super T, Throwable, ? extends U> action) {
    request.markSeen();
    return super.handle(action);
  }

  @Override
  public <U> CompletableFuture<U> handleAsync(
      BiFunction<? super T, Throwable, ? extends U> action) {
    request.markSeen();
    return super.handleAsync(action);
  }

  @Override
  public <U> CompletableFuture<U> handleAsync(
      BiFunction<? super T, Throwable, ? extends U> action, Executor executor) {
    request.markSeen();
    return super.handleAsync(action, executor);
  }

  @Override
  public CompletableFuture<T> whenComplete(BiConsumer<? super T, ? super Throwable> action) {
    request.markSeen();
    return super.whenComplete(action);
  }

  @Override
  public CompletableFuture<T> whenCompleteAsync(BiConsumer<? super T, ? super Throwable> action) {
    request.markSeen();
    return super.whenCompleteAsync(action);
  }

  @Override
  public CompletableFuture<T> whenCompleteAsync(
      BiConsumer<? super T, ? super Throwable> action, Executor executor) {
    request.markSeen();
    return super.whenCompleteAsync(action, executor);
  }

  @Override
  public CompletableFuture<T> exceptionally(Function<Throwable, ? extends T> action) {
    request.markSeen();
    return super.exceptionally(action);
  }

  @Override
  public CompletableFuture<T> exceptionallyAsync(Function<Throwable, ? extends T> action) {
    request.markSeen();
    return super.exceptionallyAsync(action);
  }

  @Override
  public CompletableFuture<T> exceptionallyAsync(
      Function<Throwable, ? extends T> action, Executor executor) {
    request.markSeen();
    return super.exceptionallyAsync(action, executor);
  }

  @Override
  public CompletableFuture<T> exceptionallyCompose(
      Function<Throwable, ? extends CompletionStage<T>> action) {
    request.markSeen();
    return super.exceptionallyCompose(action);
  }

  @Override
  public CompletableFuture<T> exceptionallyComposeAsync(
      Function<Throwable, ? extends CompletionStage<T>> action) {
    request.markSeen();
    return super.exceptionallyComposeAsync(action);
  }

  @Override
  public CompletableFuture<T> exceptionallyComposeAsync(
      Function<Throwable, ? extends CompletionStage<T>> action, Executor executor) {
    request.markSeen();
    return super.exceptionallyComposeAsync(action, executor);
  }

  private void beforeWait(long timeoutNanos) {
    if (!isDone()) {
      request.session.completer.beforeBlocking();
      Waits.yieldUntilDone(this, timeoutNanos);
    }
  }
}
