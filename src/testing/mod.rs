//! Test and debug your service.
//!
//! | type | feature | runs the service |
//! |---|---|---|
//! | [`Harness`] | `typed` | In a unit test, which controls sessions and time. |
//! | `Simulation` | `sim` | On a simulated cluster, through faults drawn from a seed. |
//! | `Replay` | `io` | On the log of a data directory or a backup. |
//!
//! Each takes a typed [`Machine`](crate::typed::Machine) or a raw [`Service`](crate::Service).

mod entries;
mod harness;
mod instance;
mod probe;
#[cfg(feature = "io")]
mod replay;
#[cfg(feature = "sim")]
mod simulation;
mod step;

pub use harness::{Harness, HarnessError};
#[cfg(feature = "io")]
pub use replay::{Replay, ReplayError, ReplayOptions};
#[cfg(feature = "sim")]
pub use simulation::{Cause, Failure, Rng, Simulation, Summary, Timers};
pub use step::{Action, Entry, Rejected, Step};
