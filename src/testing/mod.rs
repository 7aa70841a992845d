//! Test and debug your service.
//!
#![doc = include_str!("guide.md")]

#[cfg(feature = "io")]
mod replay;
#[cfg(feature = "sim")]
mod simulation;

#[cfg(feature = "sim")]
pub use quorate_machine::testing::Rng;
pub use quorate_machine::testing::{Action, Entry, Harness, HarnessError, Rejected, Step};
#[cfg(feature = "io")]
pub use replay::{Replay, ReplayError, ReplayOptions};
#[cfg(feature = "sim")]
pub use simulation::{Cause, Failure, Simulation, Summary, Timers};
