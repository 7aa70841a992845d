//! A node's HTTP server: metrics, health probes, remote administration and the web console.
//!
//! The server has its own thread. It reads the shared counters, and reaches the control thread only through [`bridge`].

pub(crate) mod bridge;
mod connection;
pub(crate) mod context;
pub(crate) mod message;
mod routes;
pub(crate) mod server;
mod tls;
