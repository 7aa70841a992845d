//! The protocols that deliver output streams: SoupBinTCP and MoldUDP64.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! This crate holds the codecs and the state machines. `quorate_runtime::subscription` owns the sockets.

#![forbid(unsafe_code)]
#![allow(missing_docs, clippy::missing_errors_doc)] // most items are public only for other crates

mod all_streams;
pub mod client;
pub mod currency;
pub mod delivery;
pub mod entry;
pub mod feed;
pub mod history;
pub mod login;
pub mod mold;
pub mod notice;
pub mod pacing;
pub mod position;
pub(crate) mod resume;
pub mod schema;
pub mod server;
pub mod sessions;
pub mod soup;
#[cfg(test)]
mod tests;
