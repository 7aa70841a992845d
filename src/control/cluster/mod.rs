//! Operations on the whole cluster: its settings, its feature level, the service version, skipping
//! an entry, and a coordinated stop.

#[cfg(any(feature = "io", feature = "sim"))]
pub(crate) mod feature_level;
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod service_version;
pub mod settings;
#[cfg(feature = "io")]
pub(crate) mod skip;
pub mod stop;
