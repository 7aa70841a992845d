//! Subcommands for edges, locations, their clients and fencing guards.

pub(crate) mod agent;
pub(crate) mod client;
pub(crate) mod guard;
pub(crate) mod location;
mod openings;
pub(crate) mod requests;
pub(crate) mod supervisor;
