//! Runs a service in a unit test. `quorate::testing` adds simulations and replays.

#[doc(hidden)]
pub mod entries;
#[doc(hidden)]
pub mod harness;
#[doc(hidden)]
pub mod instance;
#[doc(hidden)]
pub mod probe;
mod rng;
#[doc(hidden)]
pub mod step;

pub use harness::{Harness, HarnessError};
pub use rng::Rng;
pub use step::{Action, Entry, Rejected, Step};
