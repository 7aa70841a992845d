//! Operations on the whole cluster: its settings, its feature level, its limits, the service version,
//! skipping an entry, and a coordinated stop.

pub mod feature_level;
pub mod limits;
pub(crate) mod service_version;
pub use quorate_base::cluster_settings as settings;
pub(crate) mod skip;
pub mod skips;
pub mod stop;
