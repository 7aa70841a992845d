//! The state machines of the control thread: elections, membership, catch-up and repair. They do no I/O.
//!
//! A caller passes an input to `handle(now, input)`, then calls `poll()` until it returns `None`. A machine never reads a clock,
//! sends, writes or sleeps.

#[cfg(feature = "io")]
pub(crate) mod backlog;
pub mod changes;
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod clock;
pub mod closing;
pub mod constants;
pub mod controls;
pub mod disk;
pub mod election;
pub mod event;
pub mod event_code;
#[cfg(feature = "io")]
pub(crate) mod forced;
pub mod hashes;
pub mod holdings;
pub mod lane;
#[cfg(any(feature = "io", feature = "sim"))]
pub(crate) mod levels;
pub mod membership;
pub mod message;
pub mod rejoin;
pub mod repair;
#[cfg(feature = "io")]
pub(crate) mod skip;
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod versions;
