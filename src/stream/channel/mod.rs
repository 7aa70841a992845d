//! Client channels: the two streams between a client and the leader, their buffers and their messages.

pub mod buffers;
pub(crate) mod claimant;
mod deadlines;
pub mod endpoint;
pub mod gateway;
mod index;
pub(crate) mod lazy_buffer;
pub mod local_read;
pub mod message;
pub mod packed;
pub mod pool;
pub mod redirect;
pub(crate) mod reply_time;
pub mod routes;
pub mod table;
