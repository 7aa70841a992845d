//! Runs the examples in the inner crates' documentation.
//!
//! They use the paths of the package `quorate`, as a user's program does. An inner crate that ran
//! them itself would depend on every layer above it, and an edit would rebuild them all.

#[cfg(doctest)]
include!(concat!(env!("OUT_DIR"), "/examples.rs"));
