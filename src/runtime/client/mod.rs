//! Clients of a group over real UDP sockets.

pub(crate) mod reader;
pub(crate) mod session;
