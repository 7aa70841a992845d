//! Background work on stored data: snapshots, retention, scrubbing and truncation reports.

pub(crate) mod backlog;
pub(crate) mod recording;
pub(crate) mod retention;
pub(crate) mod scrub;
pub(crate) mod snapshots;
pub(crate) mod truncation_report;
