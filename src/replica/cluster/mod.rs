//! Cluster configuration that is replicated through the log: the member list, the cluster settings,
//! the feature level and the edge locations.

pub mod designated_primary;
pub(super) mod feature_level;
pub(super) mod locations;
pub mod members;
pub mod settings;
