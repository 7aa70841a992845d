//! The protocols that deliver output streams: SoupBinTCP and MoldUDP64.
//!
//! This module holds the codecs and the state machines. `runtime::subscription` owns the sockets.

pub mod client;
#[cfg(feature = "io")]
pub(crate) mod currency;
pub mod history;
pub mod mold;
pub mod notice;
#[cfg(feature = "io")]
pub(crate) mod pacing;
pub mod server;
#[cfg(feature = "io")]
pub(crate) mod sessions;
pub mod soup;
#[cfg(test)]
mod tests;
