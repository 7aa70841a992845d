//! Runs with a subject of their own, such as an upgrade or two sites, and the operations that a
//! run may end with, such as a cluster stop or a forced recovery.

pub(super) mod backlog;
pub(super) mod closing;
pub(super) mod contention;
pub(super) mod designated_primary;
pub(super) mod edges;
pub(super) mod finalize;
pub(super) mod forced;
pub(super) mod histories;
pub(super) mod limits;
pub(super) mod sites;
pub(super) mod skipping;
pub(super) mod streams;
pub(super) mod survivors;
#[cfg(feature = "command")]
pub(super) mod typed;
pub(super) mod upgrade;
