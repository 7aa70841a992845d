package io.quorate;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;

/** Loads the native library from the jar. */
final class NativeLoader {
  private static final String FILE = "libquorate_jni.so";

  private NativeLoader() {}

  static void load() {
    String system = System.getProperty("os.name").replace("Linux", "linux");
    String platform = system + "-" + System.getProperty("os.arch");
    InputStream library = NativeLoader.class.getResourceAsStream(platform + "/" + FILE);
    String installed = System.getProperty("quorate.library");
    if (installed != null) {
      loadInstalled(Path.of(installed).toAbsolutePath(), library);
      return;
    }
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

  /** Only warns about other bytes, because a stripped copy of the right library works too. */
  private static void loadInstalled(Path file, InputStream packed) {
    try (packed) {
      System.load(file.toString());
      if (!hasSameInterface()) {
        throw new UnsatisfiedLinkError(
            file + " is not the native library of this Quorate release; unpack " + FILE
                + " from the jar again, or remove -Dquorate.library");
      }
      if (packed != null && !Arrays.equals(packed.readAllBytes(), Files.readAllBytes(file))) {
        System.err.println(
            "warning: " + file + " differs from the native library in this Quorate jar; unpack "
                + FILE + " from the jar again");
      }
    } catch (IOException cause) {
      System.err.println("warning: cannot compare " + file + " with the Quorate jar: " + cause);
    }
  }

  /** Calling a library with other signatures could crash the JVM. */
  private static boolean hasSameInterface() {
    try {
      return Native.interfaceVersion() == Native.INTERFACE_VERSION;
    } catch (UnsatisfiedLinkError missing) {
      // The file is some other library.
      return false;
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
