//! The main paths with groups of real processes, in `cargo test`. The other process tests run in `cargo test-cluster`.

mod failover;
mod members;
mod rolling;
mod snapshot;
