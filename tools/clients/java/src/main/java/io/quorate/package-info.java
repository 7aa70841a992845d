/**
 * Clients for a Quorate cluster.
 *
 * <p>Start with {@link io.quorate.Client}, which threads can share. {@link io.quorate.PolledClient}
 * has the lowest latency, and {@link io.quorate.Subscriber} reads an output stream. A {@link
 * io.quorate.Gateway} carries many clients on one socket.
 *
 * <p>The jar contains a native library, which it unpacks into {@code java.io.tmpdir}, loads and
 * deletes. To load an installed copy instead, set the system property {@code quorate.library} to
 * its path. No argument may be null.
 */
package io.quorate;
