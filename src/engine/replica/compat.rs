//! The released paths of public modules that are defined in the folders of `replica`.

#[doc(hidden)]
pub use super::cluster::designated_primary as alone;
#[doc(hidden)]
pub use super::cluster::members;
#[doc(hidden)]
pub use super::cluster::settings as controls;
#[doc(hidden)]
pub use super::follower::entering;
#[doc(hidden)]
pub use super::follower::matching;
#[doc(hidden)]
pub use super::follower::transfer_state as take_over;
#[doc(hidden)]
pub use super::follower::truncation_rule as rejoin;
#[doc(hidden)]
pub use super::leader::quorum;
#[doc(hidden)]
pub use super::maintenance::retainer;
#[doc(hidden)]
pub use super::maintenance::snapshotter;
