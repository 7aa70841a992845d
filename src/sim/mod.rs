//! The simulated world (feature `sim`): whole groups in which the shipped machines run, deterministically, through faults.
//!
//! [`run`] plays the world that a [`Plan`] describes. Time is virtual; every thread of every node is scheduled on its own,
//! with delays of its own, over the same mailboxes as on a host; the network loses, doubles, delays, changes and parts;
//! disks lose what was not synced; processes die and stand still; clocks are set. Checkers look after every step
//! ([`check::CHECKERS`]). When the faults end, the group must come back to work by itself. The same plan gives the same
//! run, event for event: [`Outcome::trace_hash`] says so.

// Without the feature only a few seeds are tested, and the helpers of the scenarios (`cargo test-sim`) are unused.
#![cfg_attr(not(feature = "sim"), allow(dead_code))]

mod acts;
mod agenda;
pub mod check;
mod client;
mod clock;
mod closing;
mod coverage;
mod doors;
mod edges;
mod faults;
mod hints;
mod host_faults;
mod keyed;
mod lane;
mod ledger;
mod locations;
mod machine;
mod members;
mod mend;
mod naps;
mod nemesis;
mod odd_network;
mod output;
mod paths;
mod plan;
mod reader;
mod replay;
mod retention;
#[cfg(test)]
#[cfg(feature = "sim")]
mod scenarios;
mod solo;
mod startup_repair;
mod steps;
mod stories;
mod strangers;
mod survivors;
#[cfg(test)]
#[cfg(feature = "sim")]
mod tests;
mod trace;
mod upgrade;
mod wire;
mod world;

pub use check::Violation;
pub use coverage::{Coverage, STATES, TAKE_LONG};
pub use edges::{EDGE_FAULTS, EDGE_STATES, EdgeFlaw, EdgePlan, run_edges};
pub use faults::Fault;
#[doc(hidden)]
pub use host_faults::HOST_STATES;
pub use odd_network::OddNetwork;
pub use plan::Plan;
pub use stories::Story;
#[doc(hidden)]
pub use upgrade::UPGRADE_STATES;
pub use world::{Outcome, Pace, run};
