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

/** A future that depends on a {@link Session}, and tells it before a thread waits. */
class Stage<T> extends CompletableFuture<T> {
  private final Session session;

  /** The request that this stage derives from, or null in the request itself. */
  private final Stage<?> origin;

  Stage(Session session, Stage<?> origin) {
    this.session = session;
    this.origin = origin;
  }

  /** Called when the program receives the result, or attaches an action that gets failures. */
  void observe() {
    origin.observe();
  }

  @Override
  public <U> CompletableFuture<U> newIncompleteFuture() {
    return new Stage<>(session, origin == null ? this : origin);
  }

  @Override
  public T join() {
    beforeWait();
    observe();
    return super.join();
  }

  @Override
  public T get() throws InterruptedException, ExecutionException {
    beforeWait();
    try {
      return super.get();
    } catch (ExecutionException failure) {
      observe();
      throw failure;
    }
  }

  @Override
  public T get(long timeout, TimeUnit unit)
      throws InterruptedException, ExecutionException, TimeoutException {
    beforeWait();
    try {
      return super.get(timeout, unit);
    } catch (ExecutionException failure) {
      observe();
      throw failure;
    }
  }

  @Override
  public <U> CompletableFuture<U> handle(BiFunction<? super T, Throwable, ? extends U> action) {
    observe();
    return super.handle(action);
  }

  @Override
  public <U> CompletableFuture<U> handleAsync(
      BiFunction<? super T, Throwable, ? extends U> action) {
    observe();
    return super.handleAsync(action);
  }

  @Override
  public <U> CompletableFuture<U> handleAsync(
      BiFunction<? super T, Throwable, ? extends U> action, Executor executor) {
    observe();
    return super.handleAsync(action, executor);
  }

  @Override
  public CompletableFuture<T> whenComplete(BiConsumer<? super T, ? super Throwable> action) {
    observe();
    return super.whenComplete(action);
  }

  @Override
  public CompletableFuture<T> whenCompleteAsync(BiConsumer<? super T, ? super Throwable> action) {
    observe();
    return super.whenCompleteAsync(action);
  }

  @Override
  public CompletableFuture<T> whenCompleteAsync(
      BiConsumer<? super T, ? super Throwable> action, Executor executor) {
    observe();
    return super.whenCompleteAsync(action, executor);
  }

  @Override
  public CompletableFuture<T> exceptionally(Function<Throwable, ? extends T> action) {
    observe();
    return super.exceptionally(action);
  }

  @Override
  public CompletableFuture<T> exceptionallyAsync(Function<Throwable, ? extends T> action) {
    observe();
    return super.exceptionallyAsync(action);
  }

  @Override
  public CompletableFuture<T> exceptionallyAsync(
      Function<Throwable, ? extends T> action, Executor executor) {
    observe();
    return super.exceptionallyAsync(action, executor);
  }

  @Override
  public CompletableFuture<T> exceptionallyCompose(
      Function<Throwable, ? extends CompletionStage<T>> action) {
    observe();
    return super.exceptionallyCompose(action);
  }

  @Override
  public CompletableFuture<T> exceptionallyComposeAsync(
      Function<Throwable, ? extends CompletionStage<T>> action) {
    observe();
    return super.exceptionallyComposeAsync(action);
  }

  @Override
  public CompletableFuture<T> exceptionallyComposeAsync(
      Function<Throwable, ? extends CompletionStage<T>> action, Executor executor) {
    observe();
    return super.exceptionallyComposeAsync(action, executor);
  }

  private void beforeWait() {
    if (!isDone()) {
      session.beforeBlocking();
    }
  }
}
