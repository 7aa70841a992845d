//! `Harness`, `Simulation` and `Replay`.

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
