//! The edge handoff simulation: edges, their connections, modules, guards and devices, under faults.
//!
//! The cluster is simplified. Its committed log is one shared list, and leaders are replaced at random;
//! the main simulator tests the real consensus code. Ownership is decided by production code: the
//! leader's [`ClusterLocations`](quorate_handoff::ClusterLocations) over its own copy of the location table, the edge agents
//! ([`Agent`](quorate_handoff::Agent)), and the fencing guards ([`Guard`](quorate_handoff::Guard)).
//!
//! # Invariants
//!
//! * A guard never accepts a lower token than before, and no two processes act with the same token.
//! * Once both sides are connected and agree, only the owner acts.
//! * Each location has one active owner within `HEALED_NS` of the end of the faults.
//!
//! `absence.rs`, `checks.rs`, `links.rs`, `modules.rs`, `releases.rs` and `tasks.rs` have the full list.

mod absence;
mod aimed;
mod checks;
mod group;
mod links;
mod modules;
mod nemesis;
mod plan;
mod releases;
#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod scenarios;
mod sites;
mod tasks;
mod world;

pub use nemesis::{EDGE_FAULTS, EDGE_STATES};
pub use plan::{EdgeFlaw, EdgePlan};
pub use world::run_edges;
