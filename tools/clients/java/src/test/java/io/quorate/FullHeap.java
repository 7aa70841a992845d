package io.quorate;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** Fills the heap while replies wait to be delivered, and then needs every future to end. */
final class FullHeap {
  private static final int COMMANDS = 200;

  private static volatile boolean isActing;
  private static volatile boolean isFull;
  private static Object[] hoard;

  private FullHeap() {}

  public static void main(String[] arguments) throws Exception {
    Client client = Client.connect(Fixture.config());
    CompletableFuture<?>[] replies = new CompletableFuture<?>[COMMANDS];
    CompletableFuture<?>[] stages = new CompletableFuture<?>[COMMANDS];
    Fixture.freeze();
    for (int number = 0; number < COMMANDS; number++) {
      CompletableFuture<Reply> reply = client.execute(Fixture.bytes("heap"));
      replies[number] = reply;
      stages[number] = reply.thenApply(FullHeap::allocateWhenFull);
    }
    Fixture.thaw();
    fill();
    for (int number = 0; number < COMMANDS; number++) {
      replies[number].get(60, TimeUnit.SECONDS);
      stages[number].exceptionally(failure -> null).get(60, TimeUnit.SECONDS);
    }
    client.execute(Fixture.bytes("later")).get(60, TimeUnit.SECONDS);
    client.close();
    System.out.println(stages[0].isCompletedExceptionally() ? "survived" : "the heap had room");
  }

  /** The first action holds back all replies until the heap is full. */
  private static Object allocateWhenFull(Reply reply) {
    isActing = true;
    while (!isFull) {
      Thread.onSpinWait();
    }
    return new long[1000];
  }

  private static void fill() throws InterruptedException {
    while (!isActing) {
      Thread.sleep(1);
    }
    Thread.sleep(1);
    for (int size = 4096; size > 0; size /= 2) {
      try {
        while (true) {
          Object[] more = new Object[size];
          more[0] = hoard;
          hoard = more;
        }
      } catch (OutOfMemoryError full) {
        // Smaller arrays fill the rest.
      }
    }
    isFull = true;
    Thread.sleep(1000);
    hoard = null;
  }
}
