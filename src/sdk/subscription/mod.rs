//! The subscribers of output streams, and what the node's server shares with them.

pub mod async_subscriber;
pub mod capacity;
mod connection;
mod feed;
pub mod hub;
pub mod log_source;
pub mod subscriber;
pub mod trunk;
