//! The protocols that deliver output streams: SoupBinTCP and MoldUDP64.
//!
//! This module holds the codecs and the state machines. `runtime::subscription` owns the sockets.

pub mod client;
#[cfg_attr(not(feature = "io"), allow(dead_code))]
pub(crate) mod currency;
#[cfg_attr(not(feature = "io"), allow(dead_code))]
pub(crate) mod delivery;
pub mod history;
#[cfg_attr(not(feature = "io"), allow(dead_code))]
pub(crate) mod login;
pub mod mold;
pub mod notice;
#[cfg(feature = "io")]
pub(crate) mod pacing;
pub mod position;
#[cfg_attr(not(feature = "io"), allow(dead_code))]
pub(crate) mod resume;
#[cfg(feature = "io")]
pub(crate) mod schema;
pub mod server;
#[cfg_attr(not(feature = "io"), allow(dead_code))]
pub(crate) mod sessions;
pub mod soup;
#[cfg(test)]
mod tests;
