//! TLS connections between edges, location clients and the group.

pub(crate) mod connection;
pub(crate) mod connector;
mod distrust;
pub mod listener;
pub mod panels;
pub(crate) mod pinned_tls;
pub mod secret;
