package io.quorate;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;

/** Loads the native library from the jar. */
final class NativeLoader {
  private static final String FILE = "libquorate_jni.so";

  private NativeLoader() {}

  static void load() {
    String installed = System.getProperty("quorate.library");
    if (installed != null) {
      System.load(Path.of(installed).toAbsolutePath().toString());
      return;
    }
    String system = System.getProperty("os.name").replace("Linux", "linux");
    String platform = system + "-" + System.getProperty("os.arch");
    InputStream library = NativeLoader.class.getResourceAsStream(platform + "/" + FILE);
    if (library == null) {
      throw new UnsatisfiedLinkError(
          "this Quorate jar has no native library for " + platform
              + "; it runs on Linux, on the architecture where it was built");
    }
    try (library) {
      loadCopy(library);
    } catch (IOException | UnsatisfiedLinkError cause) {
      throw new UnsatisfiedLinkError(
          "cannot load Quorate's native library: " + cause
              + "; java.io.tmpdir must be writable and allow execution, or unpack " + FILE
              + " from the jar and set -Dquorate.library to its path");
    }
  }

  /** Each class loader needs its own copy. Other users cannot enter the directory. */
  private static void loadCopy(InputStream library) throws IOException {
    Path directory = Files.createTempDirectory("quorate-").toAbsolutePath();
    Path file = directory.resolve(FILE);
    try {
      Files.copy(library, file);
      System.load(file.toString());
    } finally {
      // A network file system may keep a mapped file, which must not fail the loading.
      file.toFile().delete();
      directory.toFile().delete();
    }
  }
}
