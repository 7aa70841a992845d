//! Client channels: the two streams between a client and the leader, their buffers and their messages.

pub mod buffers;
pub mod claimant;
pub mod deadline;
#[doc(hidden)]
pub mod deadlines;
pub mod endpoint;
pub mod gateway;
mod index;
pub mod lazy_buffer;
pub mod loans;
pub mod local_read;
pub mod message;
pub mod packed;
mod parts;
pub mod pool;
pub mod redirect;
pub mod reply_time;
pub mod routes;
pub mod send;
pub mod table;
