package io.quorate;

import java.util.function.Consumer;

/** Passes a session's events to its listener, on the thread that completes the futures. */
final class EventPump {
  private final Session session;
  private final Consumer<SessionEvent> listener;
  private final Delivery delivery = new Delivery();

  /** The delivery holds an event that the listener has not got yet. */
  private boolean hasEvent;

  EventPump(Session session, Consumer<SessionEvent> listener) {
    this.session = session;
    this.listener = listener;
  }

  /** Asks for one turn. The next is asked for after it, so the listener's calls never overlap. */
  void arm() {
    session.watchEvents(new Turn());
  }

  private final class Turn implements Completer.Task {
    private boolean isOver;

    @Override
    public void take(Results results) {}

    @Override
    public void finish() {
      while (!isOver) {
        hasEvent = hasEvent || session.nextEvent(delivery);
        if (hasEvent) {
          SessionEvent event = new SessionEvent(delivery);
          hasEvent = false;
          tell(event);
        } else {
          arm();
          isOver = true;
        }
      }
    }

    @Override
    public void recover(Throwable cause) {
      if (!isOver) {
        hasEvent = false;
        arm();
        isOver = true;
      }
    }

    @Override
    public void retire() {}
  }

  private void tell(SessionEvent event) {
    try {
      listener.accept(event);
    } catch (RuntimeException | Error thrown) {
      Thread thread = Thread.currentThread();
      thread.getUncaughtExceptionHandler().uncaughtException(thread, thrown);
    } finally {
      Thread.interrupted();
    }
  }
}
