//! `Harness`, `Simulation` and `Replay`.
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../../../tools/examples/ledger/service.rs"]
mod first;
#[path = "../../../tools/examples/ledger_v2/service.rs"]
mod second;

mod harness;
#[cfg(feature = "sim")]
mod hidden_inputs;
#[cfg(feature = "sim")]
mod hooks;
#[cfg(feature = "sim")]
mod planted;
mod replay;
#[cfg(feature = "sim")]
mod simulation;
mod stored_types;
mod venue;
