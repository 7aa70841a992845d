//! The thread of a node that serves output streams.

pub(crate) mod access;
pub(crate) mod margins;
mod mold;
mod peer;
mod positions;
pub(crate) mod roster;
pub(crate) mod server;
pub(crate) mod state;
