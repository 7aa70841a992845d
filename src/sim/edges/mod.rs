//! Locations through faults: edges and their links, modules, guards and devices, and a group with a log and leaders.
//!
//! The group here is a simple one: what is committed is on one list, and leaders are replaced by a throw of the dice. That the
//! shipped group keeps such a log is what the other worlds are about. What decides who is in charge is the shipped code: the
//! leader's [`Masters`](crate::edge::Masters) over its own copy of the table, [`Outpost`](crate::edge::Outpost)s, and
//! [`Guard`](crate::edge::Guard)s.

mod checks;
mod group;
mod links;
mod nemesis;
mod plan;
#[cfg(test)]
#[cfg(feature = "sim")]
mod scenarios;
mod sites;
mod world;

pub use nemesis::{EDGE_FAULTS, EDGE_STATES};
pub use plan::{EdgeFlaw, EdgePlan};
pub use world::run_edges;
