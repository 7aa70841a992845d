//! Test and debug your service.
//!
//! | type | feature | runs the service |
//! |---|---|---|
//! | [`Harness`] | `typed` | In a unit test, which controls sessions and time. |
//! | `Simulation` | `sim` | On a simulated cluster, through faults drawn from a seed. |
//! | `Replay` | `io` | On the log of a data directory or a backup. |
//!
//! Each takes a typed [`Machine`](crate::typed::Machine) or a raw [`Service`](crate::Service).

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
