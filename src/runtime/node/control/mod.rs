//! The control thread: drives the controller, answers admin commands, and does everything else
//! that may block or allocate.
//!
//! `thread` holds the state, one handler per concern. `event_loop`, `outputs`, `commands` and `status` drive it. The other files
//! are the handlers: they receive what they need as arguments, and never import those five.

pub(crate) mod address_book;
pub(crate) mod certificate_reload;
pub(crate) mod clock_monitor;
pub(crate) mod cluster_settings;
pub(crate) mod cluster_view;
mod commands;
pub(crate) mod core_link;
pub(crate) mod crash_watch;
mod disk_health;
pub(crate) mod drop_stats;
mod encryption;
mod ended;
mod event_loop;
pub(crate) mod exports;
pub(crate) mod feature_level;
pub(crate) mod group_survey;
pub(crate) mod health;
#[cfg(feature = "http")]
pub(crate) mod http;
pub(crate) mod identities;
pub(crate) mod key_reload;
pub(crate) mod latency;
mod member_request;
pub(crate) mod membership;
pub(crate) mod network_monitor;
mod outputs;
pub(crate) mod overwrite;
mod permissions;
pub(crate) mod recovery;
pub(crate) mod restart;
pub(crate) mod service_monitor;
pub(crate) mod service_version;
pub(crate) mod shutdown;
mod sites;
pub(crate) mod skip;
mod sources;
mod status;
pub(crate) mod subscribers;
mod thread;
mod upgrade;

pub use self::ended::Ended;
pub(crate) use self::sources::{Bell, Sources};
pub(crate) use self::thread::ControlThread;
pub use crate::runtime::environment::error::SourceError;
