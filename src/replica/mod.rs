//! Leader and follower of one term, over journal and stream: sequencing, acknowledgements, commit, apply, replies.
//!
//! [`Core`] is what the core thread runs: `step(now)` does a bounded amount of each kind of work and returns how much. A
//! term and a role are *given* to it by control; it obeys and reports facts back. It does no I/O of its own: datagrams
//! come and go through [`crate::stream::network::Network`], memory through [`crate::journal::SegmentMemory`], everything
//! else through the mailboxes of [`crate::link`].

pub mod alone;
mod apply;
#[cfg(test)]
mod client_tests;
mod clients;
mod closing;
pub mod controls;
mod core;
mod counters;
pub(crate) mod current_entry;
mod cut;
mod early;
mod effects;
pub mod entering;
mod event_pacer;
mod follower;
mod forward;
#[cfg(test)]
mod forward_tests;
mod hash_reports;
pub(crate) mod identities;
mod intake;
mod invitations;
mod leader;
mod levels;
mod local;
#[cfg(test)]
mod local_tests;
mod locations;
pub mod matching;
#[cfg(test)]
mod matching_tests;
pub mod members;
mod observe;
pub(crate) mod output;
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod output_start;
mod paths;
mod pause;
mod pull;
#[cfg(test)]
mod pull_tests;
pub mod quorum;
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod recorder;
pub mod rejoin;
#[cfg(test)]
mod rejoin_tests;
mod replay;
mod requests;
pub mod retainer;
#[cfg(test)]
mod role_tests;
mod session_ends;
mod settings;
pub mod snapshotter;
mod stages;
#[cfg(test)]
mod stages_tests;
pub mod take_over;
#[cfg(test)]
pub(crate) mod tests;
mod text;
mod unapplied;
mod versions;

pub use self::core::{Core, Deadlines, Now, Start};
pub use self::observe::{Doing, Observation};
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) use self::replay::stop_in;
pub use self::replay::{Place, ReplayLog, Replayed};
pub use self::settings::{CoreSettings, Peer};
