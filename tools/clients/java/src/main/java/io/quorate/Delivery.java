package io.quorate;

import java.lang.ref.Reference;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/**
 * The memory into which the native library copies a reply or message; see delivery.rs. The garbage
 * collector owns it, so a buffer that a program keeps too long never points to freed memory.
 */
final class Delivery {
  private static final int DATA_AT = 32;
  private static final int CAPACITY_AT = 40;
  private static final int MORE_FIELDS_AT = 48;

  private final ByteBuffer header =
      ByteBuffer.allocateDirect(80).alignedSlice(Long.BYTES).order(ByteOrder.nativeOrder());
  final long address = Native.address(header);
  private ByteBuffer data;
  private int length;

  /** A native poll, which returns the length of what it delivers, or -1. */
  interface Source {
    long poll(long handle, long delivery, long waitNanos);
  }

  Delivery() {
    this(0);
  }

  Delivery(int capacityBytes) {
    grow(capacityBytes);
  }

  /** Polls once, and returns whether something has arrived. */
  boolean receive(Source source, long handle, long waitNanos) {
    long found = source.poll(handle, address, waitNanos);
    if (found > data.capacity()) {
      grow((int) found);
      found = source.poll(handle, address, 0);
    }
    Reference.reachabilityFence(this);
    if (found < 0) {
      return false;
    }
    length = (int) found;
    data.clear().limit(length).order(ByteOrder.LITTLE_ENDIAN);
    return true;
  }

  private void grow(int bytes) {
    data = Bytes.direct(bytes);
    header.putLong(DATA_AT, Native.address(data)).putLong(CAPACITY_AT, data.capacity());
  }

  long field(int index) {
    return header.getLong(index * Long.BYTES);
  }

  long moreField(int index) {
    return header.getLong(MORE_FIELDS_AT + index * Long.BYTES);
  }

  ByteBuffer buffer() {
    return data;
  }

  int length() {
    return length;
  }

  byte[] copy() {
    return Bytes.copy(data.duplicate().clear().limit(length));
  }
}
