//! Recovery of a node that is not serving: start-up repair, restarts and forced recovery.

pub(crate) mod accept_loss;
pub mod discard;
mod dry_run;
pub mod force_new_cluster;
pub(super) mod ordered;
pub(super) mod poll;
#[cfg(feature = "main")]
pub(crate) mod rebuild;
pub(crate) mod startup_repair;
