//! A node's HTTP server: metrics, health probes, remote administration and the web console. Its
//! routes for panels also run on an edge.
//!
//! The server has its own thread. It reads the shared counters, and reaches the control thread only through [`bridge`].

mod acceptance;
mod admin;
pub mod bridge;
mod connection;
mod console;
pub(crate) mod context;
mod disk;
pub mod edge;
pub mod exposition;
pub(crate) mod message;
mod metrics;
#[cfg(test)]
mod metrics_page_tests;
mod names;
mod outage;
mod pace;
mod panel;
mod probes;
mod routes;
pub mod server;
mod silence;
mod tls;
