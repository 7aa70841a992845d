//! Checks of the sources and the manual as text.
//!
//! This is a package of its own, so that `cargo rules` need not compile the library. `cargo test` runs the same checks as a
//! module of the test program `library`.
#![cfg(test)]

mod error_texts;
mod generated;
mod imports;
mod large_types;
mod levels;
mod manual;
mod names;
mod purity;
mod runtime_layers;
pub(crate) mod source;
mod style;
mod tiers;
