//! Clients of a group over real UDP sockets.

pub(crate) mod file;
pub(crate) mod reader;
pub(crate) mod session;
pub(crate) mod shared;
