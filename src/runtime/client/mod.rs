//! Clients of a group over real UDP sockets.

pub(crate) mod background;
pub(crate) mod dialer;
pub(crate) mod events;
pub(crate) mod exit;
pub(crate) mod file;
pub(crate) mod gateway;
mod member_watch;
pub(crate) mod output_port;
pub(crate) mod polled;
pub(crate) mod reader;
pub(crate) mod schema;
pub(crate) mod session;
pub(crate) mod shared;
pub(crate) mod stop;
