//! Operations on the whole cluster: its settings, its feature level, its limits, the service version,
//! skipping an entry, and a coordinated stop.

pub(crate) mod feature_level;
pub(crate) mod limits;
pub(crate) mod service_version;
pub mod settings;
pub(crate) mod skip;
pub(crate) mod skips;
pub mod stop;
