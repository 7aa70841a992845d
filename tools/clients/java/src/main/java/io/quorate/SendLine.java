package io.quorate;

import java.util.LinkedHashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;

/**
 * The calls of {@code send} that wait for room, oldest first. Under strict order each keeps its
 * place: a thread with a later command queues the earlier ones first.
 */
final class SendLine {
  private final Session session;
  private final boolean isStrict;
  private final ReentrantLock lock = new ReentrantLock();
  private final Set<Place> places = new LinkedHashSet<>();

  private static final class Place {
    final Supplier<CompletableFuture<Reply>> command;
    CompletableFuture<Reply> room;
    CompletableFuture<Reply> reply;
    Throwable failure;

    Place(Supplier<CompletableFuture<Reply>> command) {
      this.command = command;
    }

    boolean waits() {
      return reply == null && failure == null;
    }
  }

  SendLine(Session session, boolean isStrict) {
    this.session = session;
    this.isStrict = isStrict;
  }

  /** Queues the waiting commands, although there is no room. */
  void flush() {
    if (isStrict) {
      lock.lock();
      try {
        while (!places.isEmpty()) {
          queue(places.iterator().next());
        }
      } finally {
        lock.unlock();
      }
    }
  }

  /** Queues the command once there is room. {@code room} asks to be told of that. */
  CompletableFuture<Reply> send(
      Supplier<CompletableFuture<Reply>> command, Supplier<CompletableFuture<Reply>> room)
      throws InterruptedException {
    if (!isStrict) {
      try {
        while (!session.hasRoom()) {
          room.get().get();
        }
      } catch (ExecutionException failure) {
        throw new NotSentException(failure.getCause().getMessage());
      }
      return command.get();
    }
    Place place = new Place(command);
    try {
      while (advance(place, room)) {
        place.room.get();
      }
    } catch (InterruptedException interrupt) {
      if (withdraw(place)) {
        throw interrupt;
      }
      Thread.currentThread().interrupt();
    } catch (ExecutionException failure) {
      if (withdraw(place)) {
        throw new NotSentException(failure.getCause().getMessage());
      }
    } catch (RuntimeException | Error failure) {
      if (withdraw(place)) {
        throw failure;
      }
    }
    if (place.failure instanceof Error error) {
      throw error;
    }
    if (place.failure instanceof RuntimeException exception) {
      throw exception;
    }
    return place.reply;
  }

  /** Queues the oldest commands while there is room. Returns whether the place must still wait. */
  private boolean advance(Place place, Supplier<CompletableFuture<Reply>> room) {
    lock.lock();
    try {
      if (place.waits()) {
        places.add(place);
      }
      while (place.waits() && session.hasRoom()) {
        queue(places.iterator().next());
      }
      if (place.waits()) {
        place.room = room.get();
      }
      return place.waits();
    } finally {
      lock.unlock();
    }
  }

  private void queue(Place place) {
    places.remove(place);
    try {
      place.reply = place.command.get();
    } catch (RuntimeException | Error failure) {
      place.failure = failure;
      session.reportUnsent();
    }
    if (place.room != null) {
      place.room.complete(null);
    }
  }

  /** Returns false if another thread has already queued the command. */
  private boolean withdraw(Place place) {
    lock.lock();
    try {
      if (place.waits()) {
        session.reportUnsent();
        places.remove(place);
      }
      return place.waits();
    } finally {
      lock.unlock();
    }
  }
}
