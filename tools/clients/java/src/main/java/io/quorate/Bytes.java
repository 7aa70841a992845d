package io.quorate;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.List;

/** Text, buffers and batches. A batch has a little-endian 32-bit length before each item. */
final class Bytes {
  private Bytes() {}

  /** Refuses what {@link String#getBytes} would replace with a question mark. */
  static byte[] utf8(String text) {
    if (!UTF_8.newEncoder().canEncode(text)) {
      throw new IllegalArgumentException("the text has an unpaired surrogate character");
    }
    return text.getBytes(UTF_8);
  }

  static String text(byte[] utf8) {
    return new String(utf8, UTF_8);
  }

  static byte[] copy(ByteBuffer buffer) {
    byte[] bytes = new byte[buffer.remaining()];
    buffer.get(buffer.position(), bytes);
    return bytes;
  }

  /** Rounds the capacity up to a power of two, so that a buffer grows only a few times. */
  static ByteBuffer direct(int bytes) {
    int capacity = Integer.highestOneBit(Math.max(bytes, 4096) - 1) << 1;
    return ByteBuffer.allocateDirect(capacity).order(ByteOrder.LITTLE_ENDIAN);
  }

  static byte[] join(List<byte[]> items) {
    long bytes = items.stream().mapToLong(item -> (long) Integer.BYTES + item.length).sum();
    ByteBuffer batch = ByteBuffer.allocate(Math.toIntExact(bytes)).order(ByteOrder.LITTLE_ENDIAN);
    items.forEach(item -> batch.putInt(item.length).put(item));
    return batch.array();
  }

  static List<byte[]> split(byte[] bytes) {
    ByteBuffer batch = ByteBuffer.wrap(bytes).order(ByteOrder.LITTLE_ENDIAN);
    List<byte[]> items = new ArrayList<>();
    while (batch.hasRemaining()) {
      int length = batch.remaining() < Integer.BYTES ? -1 : batch.getInt();
      if (length < 0 || length > batch.remaining()) {
        throw new DecodeException("this is not the reply to a batch of bytes", bytes);
      }
      byte[] item = new byte[length];
      batch.get(item);
      items.add(item);
    }
    return items;
  }
}
