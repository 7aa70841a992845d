//! The deterministic simulator (feature `sim`): runs the production state machines of a whole
//! cluster on one thread, in virtual time, through injected faults.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! [`run`] executes a [`Plan`]. Each thread of each node is scheduled separately, with random
//! delays, and uses the production inter-thread channels. The network drops, duplicates, delays,
//! corrupts and partitions. Disks lose unsynced data, processes crash and pause, and clocks step.
//!
//! A *world* is one run, a *strike* is one injected fault, and a *story* is a scripted sequence of
//! faults. The *nemesis* is the fault injector.
//!
//! | Folder | Content |
//! |---|---|
//! | `world` | The plan, the event loop, the network and the trace |
//! | `features` | What a seed may draw, and what cannot meet in one run |
//! | `host` | One machine, and the steps of its node's threads |
//! | `workload` | The service, clients and readers |
//! | `faults` | The nemesis, and each kind of fault with its state |
//! | `campaigns` | Runs with a subject of their own, and the operations that end a run |
//! | `operator` | The operator's duties, such as a key rotation, each with its checkers |
//! | `check` | The checkers |
//! | `waits` | The table of waits |
//!
//! # Invariants
//!
//! * The same plan produces the same run, event for event. [`Outcome::trace_hash`] verifies this.
//! * The safety checkers ([`check::CHECKERS`]) run as the threads step, and the first violation
//!   ends the run.
//! * Once the faults end, the cluster must recover within a deadline, unless too few nodes have
//!   state to elect a leader.

#![cfg(any(test, feature = "enabled"))]
#![forbid(unsafe_code)]
// Most items are public only for other crates.
#![allow(missing_docs, clippy::missing_errors_doc)]
// Without the slow tests, the helpers of their scenarios are unused.
#![cfg_attr(all(test, not(feature = "slow-tests")), allow(dead_code))]

mod campaigns;
pub mod check;
#[cfg(feature = "command")]
#[doc(hidden)]
pub mod command;
mod faults;
mod features;
mod host;
#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod model;
mod operator;
#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod scenarios;
#[cfg(feature = "command")]
mod seed_campaigns;
#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod tests;
#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod waits;
pub mod workload;
mod world;

pub use campaigns::edges::{EDGE_FAULTS, EDGE_STATES, EdgeFlaw, EdgePlan, run_edges};
#[doc(hidden)]
pub use campaigns::histories::{HISTORY_STATES, run_histories};
#[doc(hidden)]
pub use campaigns::limits::LIMIT_STATES;
#[doc(hidden)]
pub use campaigns::sites::SITE_STATES;
#[doc(hidden)]
pub use campaigns::streams::STREAM_STATES;
#[doc(hidden)]
pub use campaigns::upgrade::UPGRADE_STATES;
pub use check::Violation;
pub use faults::Fault;
#[doc(hidden)]
pub use faults::host_faults::HOST_STATES;
pub use faults::stories::Story;
pub use world::coverage::{Coverage, STATES, TAKE_LONG};
pub use world::odd_network::OddNetwork;
pub use world::plan::Plan;
pub use world::{Outcome, Pace, run};
