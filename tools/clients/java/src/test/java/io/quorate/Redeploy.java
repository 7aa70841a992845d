package io.quorate;

import java.lang.ref.WeakReference;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Path;
import java.time.Duration;

/** Runs an application in a class loader of its own, and waits until that can be collected. */
final class Redeploy {
  private Redeploy() {}

  /** Keeps its closed objects in static fields, as applications do. */
  public static final class Application implements Runnable {
    static Object[] kept;

    @Override
    public void run() {
      Config config = Config.of(Path.of("client.toml")).withTimeout(Duration.ofSeconds(60));
      try (Gateway gateway = Gateway.open(config);
          Client carried = gateway.connect(config);
          Client client = Client.connect(config);
          PolledClient polled = PolledClient.connect(config);
          Subscriber stream = Subscriber.open(config, "silent", Start.OLDEST)) {
        client.execute(new byte[2 << 20]);
        kept = new Object[] {gateway, carried, client, polled, stream, client.schema().join()};
      } catch (InterruptedException interrupt) {
        throw new IllegalStateException(interrupt);
      }
    }
  }

  public static void main(String[] arguments) throws Exception {
    WeakReference<ClassLoader> loader = deploy();
    for (int round = 0; round < 100 && loader.get() != null; round++) {
      System.gc();
      Thread.sleep(100);
    }
    System.out.println(loader.get() == null ? "collected" : "leaked");
  }

  private static WeakReference<ClassLoader> deploy() throws Exception {
    URL[] path = {location(Client.class), location(Redeploy.class)};
    try (URLClassLoader loader = new URLClassLoader(path, null)) {
      Class<?> application = loader.loadClass("io.quorate.Redeploy$Application");
      Thread thread = new Thread((Runnable) application.getConstructor().newInstance());
      thread.setContextClassLoader(loader);
      thread.setUncaughtExceptionHandler((failed, cause) -> {
        cause.printStackTrace();
        System.exit(1);
      });
      thread.start();
      thread.join();
      return new WeakReference<>(loader);
    }
  }

  private static URL location(Class<?> type) {
    return type.getProtectionDomain().getCodeSource().getLocation();
  }
}
