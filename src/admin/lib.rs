//! Admin commands: the local socket, remote operators, authorization, and forwarding to the leader.
//! `telemetry` has the events and counters, and `terminal` the help texts.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! The release profile does not optimise it, so work for each command or byte belongs elsewhere.

#![forbid(unsafe_code)]
// Most items are public only for other crates.
#![allow(missing_docs, clippy::missing_errors_doc, clippy::must_use_candidate)]
#![allow(clippy::return_self_not_must_use, clippy::new_without_default)]

pub mod authorization;
#[doc(hidden)]
pub mod calls;
pub mod channel;
pub mod client;
mod counted;
#[cfg(feature = "main")]
pub mod deadline;
pub mod fix_sessions;
pub mod forks;
pub mod forward;
pub mod group;
pub mod health_socket;
pub mod log_ranges;
#[doc(hidden)]
pub mod members;
#[cfg(feature = "main")]
pub mod operator_file;
pub mod operators;
pub mod peers;
pub mod protocol;
pub mod recovery;
#[cfg(feature = "main")]
pub(crate) mod remote;
#[cfg(feature = "main")]
pub mod remote_list;
pub mod rotation;
pub mod session_names;
pub mod sites;
pub mod socket;
#[doc(hidden)]
pub mod status;
pub mod telemetry;
pub mod terminal;
pub mod upgrade;
pub mod vitals;
