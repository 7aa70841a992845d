//! The deterministic simulator (feature `sim`): runs the production state machines of a whole
//! cluster on one thread, in virtual time, through injected faults.
//!
//! [`run`] executes a [`Plan`]. Each thread of each node is scheduled separately, with random
//! delays, and uses the production inter-thread channels. The network drops, duplicates, delays,
//! corrupts and partitions. Disks lose unsynced data, processes crash and pause, and clocks step.
//!
//! A *world* is one run, a *strike* is one injected fault, and a *story* is a scripted sequence of
//! faults. The *nemesis* is the fault injector.
//!
//! # Invariants
//!
//! * The same plan produces the same run, event for event. [`Outcome::trace_hash`] verifies this.
//! * The safety checkers ([`check::CHECKERS`]) run as the threads step, and the first violation
//!   ends the run.
//! * Once the faults end, the cluster must recover within a deadline, unless too few nodes have
//!   state to elect a leader.

// Without the feature only a few seeds are tested, and the helpers of the scenarios (`cargo test-sim`) are unused.
#![cfg_attr(not(feature = "sim"), allow(dead_code))]

mod acts;
mod agenda;
mod backlog;
mod catch_up;
pub mod check;
mod client;
mod client_pauses;
mod clock;
mod closing;
mod control;
mod coverage;
mod designated_primary;
mod edges;
mod faults;
mod finalize;
mod forced;
mod foreign_disks;
pub(crate) mod guest;
mod hints;
mod host_faults;
mod identities;
mod keyed;
mod ledger;
mod library;
mod locations;
mod machine;
mod markers;
mod members;
mod nemesis;
mod odd_network;
mod output;
mod paths;
mod plan;
mod reader;
mod releases;
mod repair;
mod replay;
mod restricted_clients;
mod retention;
#[cfg(test)]
#[cfg(feature = "sim")]
mod scenarios;
mod service;
mod sites;
mod skipping;
mod startup_repair;
mod steps;
mod stories;
mod streams;
mod survivors;
mod takeovers;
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
#[doc(hidden)]
pub use sites::SITE_STATES;
pub use stories::Story;
#[doc(hidden)]
pub use streams::STREAM_STATES;
#[doc(hidden)]
pub use upgrade::UPGRADE_STATES;
pub use world::{Outcome, Pace, run};
