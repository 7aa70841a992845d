//! The sockets of output streams: a node's server thread, and the subscribers that connect to it.

pub(crate) mod access;
pub(crate) mod async_subscriber;
pub(crate) mod capacity;
mod connection;
mod feed;
mod log_source;
mod mold;
mod peer;
pub(crate) mod roster;
pub(crate) mod server;
pub(crate) mod state;
pub(crate) mod subscriber;
