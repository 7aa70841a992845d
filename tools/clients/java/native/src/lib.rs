//! The native methods of the Java class `io.quorate.Native`.
//!
//! Java passes an address as a `long` where these functions take a reference or a `Box`. The class is
//! private to its package, which guarantees what those types promise: a handle is alive, is freed once,
//! and serves one call at a time if it is `&mut`. Java owns all memory that its programs can see.

#[cfg(not(all(panic = "unwind", target_pointer_width = "64")))]
compile_error!("the Java client needs 64-bit addresses, and panic = \"unwind\" to protect the JVM");

mod config;
mod delivery;
mod events;
mod failure;
mod jvm;
mod polled;
mod results;
mod schema;
mod shared;
mod subscriber;
mod takeover;
mod unseen;
