//! What a node reports: events, counters and latency trace points.

pub mod counters;
mod declared;
pub(crate) mod event_file;
#[cfg(feature = "http")]
pub(crate) mod event_page;
pub(crate) mod event_queue;
pub(crate) mod event_reader;
pub mod event_sink;
pub(crate) mod histogram;
pub mod liveness;
mod node_event;
pub(crate) mod slow_files;
pub mod stages;
