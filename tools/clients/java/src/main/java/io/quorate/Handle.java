package io.quorate;

import java.lang.ref.Cleaner;
import java.lang.ref.Reference;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import java.util.function.LongConsumer;

/** Owns a native object that serves one call at a time, and never frees it during a call. */
final class Handle {
  private final String name;
  private final long address;
  private final Cleaner.Cleanable free;
  private final AtomicBoolean isBusy = new AtomicBoolean();
  private final AtomicBoolean isClosed = new AtomicBoolean();

  Handle(String name, long address, LongConsumer free) {
    this.name = name;
    this.address = address;
    this.free = Native.CLEANER.register(this, () -> free.accept(address));
  }

  /** Returns the address, which is valid until {@link #exit}. */
  long enter() {
    checkOpen();
    if (!isBusy.compareAndSet(false, true)) {
      checkOpen();
      throw new IllegalStateException("another thread is using this " + name);
    }
    return address;
  }

  void exit() {
    isBusy.setRelease(false);
    Reference.reachabilityFence(this);
  }

  /** Makes a call that is rare enough to allocate. */
  <T> T call(Function<Long, T> function) {
    enter();
    try {
      return function.apply(address);
    } finally {
      exit();
    }
  }

  boolean isClosed() {
    return isClosed.get();
  }

  /** A waiting call checks this between its native calls, so that closing need not wait long. */
  void checkOpen() {
    if (isClosed.get()) {
      throw new IllegalStateException("the " + name + " is closed");
    }
  }

  /** Ends the running call, makes the last one, and frees the object. It then stays busy. */
  void close(LongConsumer lastCall) {
    if (isClosed.getAndSet(true)) {
      return;
    }
    while (!isBusy.compareAndSet(false, true)) {
      LockSupport.parkNanos(100_000);
    }
    try {
      lastCall.accept(address);
    } finally {
      free.clean();
      Reference.reachabilityFence(this);
    }
  }
}
