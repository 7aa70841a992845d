//! Reaches the node that a subcommand is about, and serves the events of one that runs in this process.

pub mod admin;
pub mod local_node;
pub mod lock;
pub mod service_events;
pub mod unanswered;
