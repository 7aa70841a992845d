//! The protocols that deliver output streams: SoupBinTCP and MoldUDP64.
//!
//! This module holds the codecs and the state machines. `runtime::subscription` owns the sockets.

pub mod client;
pub mod history;
pub mod mold;
pub mod notice;
pub mod server;
pub mod soup;
#[cfg(test)]
mod tests;
