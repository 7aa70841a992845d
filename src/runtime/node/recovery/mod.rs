//! Recovery of a node that is not serving: start-up repair, forced recovery, the other commands for
//! a stopped node, and their marker files.

pub mod accept_loss;
mod comparison;
pub mod discard;
pub mod divergence;
mod dry_run;
pub mod force_new_cluster;
pub(crate) mod forced_state;
pub(super) mod ordered;
#[cfg(feature = "main")]
pub mod peers;
pub(super) mod poll;
pub(crate) mod readdress;
#[cfg(feature = "main")]
pub mod rebuild;
pub mod restored_point;
pub(crate) mod skip_files;
pub(crate) mod startup_repair;
#[cfg(feature = "main")]
pub mod stored_members;
