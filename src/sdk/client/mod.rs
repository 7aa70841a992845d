//! Clients of a group over real UDP sockets.

pub mod background;
pub mod deadline;
pub mod dialer;
pub mod events;
pub mod exit;
pub mod file;
pub mod gateway;
mod member_watch;
pub mod output_port;
pub mod polled;
pub mod reader;
pub mod schema;
pub mod session;
pub mod shared;
pub mod stop;
