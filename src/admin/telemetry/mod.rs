//! What a node reports: events, counters and latency trace points.

pub mod counters;
mod declared;
pub(crate) mod event_file;
#[cfg(feature = "http")]
pub mod event_page;
pub mod event_queue;
pub mod event_reader;
pub mod event_sink;
pub mod histogram;
pub mod liveness;
mod node_event;
pub mod slow_files;
pub mod stages;
pub mod subscribers;
