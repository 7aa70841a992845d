//! The state machines of the control thread: elections, membership, catch-up and repair. They do no I/O.
//!
//! A caller passes an input to `handle(now, input)`, then calls `poll()` until it returns `None`. `deadline()` says when to
//! tick again.
//!
//! | Module | Decides | Raft |
//! |---|---|---|
//! | `election` | votes, leadership and its transfer | §5.2, §5.4.1 |
//! | `membership`, `changes` | single-server membership changes | thesis §4.1 |
//! | `lane` | catch-up and snapshot transfer, from any node | §7 |
//! | `repair` | repair of corrupt segments from peers | none |
//! | `rejoin`, `forced` | forced recovery after the loss of a quorum | none |
//!
//! # Invariants
//!
//! * A state machine never reads a clock, sends, writes or sleeps. The same inputs give the same outputs.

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
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod levels;
pub mod membership;
pub mod message;
pub mod rejoin;
pub mod repair;
#[cfg(feature = "io")]
pub(crate) mod skip;
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod versions;
