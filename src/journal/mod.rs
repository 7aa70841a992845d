//! One node's log storage: the hot tier in shared memory, the segment files on disk, snapshots,
//! the persistent node state, and recovery after a crash or corruption.
//!
//! The core thread appends to the hot tier (`hot`). The sync thread copies the same bytes to the
//! segment files (`syncer`), and the segment allocator (`keeper`) prepares both ahead of the log.
//! `node_state` holds the term and vote that Raft persists (Figure 2). Unlike in Raft, an entry can
//! be acknowledged before it is on disk, so `recovery` must also decide whether acknowledged
//! entries may have been lost.
//!
//! Some identifiers use non-standard words: a *cut* is a truncation, a *seal* is a sync marker, and
//! a *promise* is an acknowledgement or a stored term and vote. A segment's *base* is the log
//! position at which it starts.
//!
//! # Invariants
//!
//! * The hot tier and the segment files hold the same bytes at the same positions.
//! * A position is reported as durable only after the sync that covers it has returned.
//! * A truncation saves the suffix to `quarantine/` before it changes a segment file.

pub mod backup;
pub mod cover;
pub mod description;
pub(crate) mod end_marker;
pub mod files;
pub mod heap;
pub mod hot;
pub mod incoming;
mod index;
pub mod keeper;
pub mod log_copy;
pub mod loss;
mod match_point;
pub mod memory;
pub mod memory_disk;
pub mod mender;
pub mod node_state;
pub mod opening;
pub mod output;
#[cfg(feature = "io")]
pub(crate) mod overlay;
pub mod parting;
pub mod reader;
pub mod recovery;
pub mod recovery_table;
pub(crate) mod recycling;
pub mod repair;
pub(crate) mod replay_hashes;
pub mod retention;
#[cfg(test)]
pub(crate) mod rig;
pub mod scrub;
pub mod seal;
pub mod segment_file;
pub mod segment_header;
pub mod service_name;
pub(crate) mod small_file;
pub mod snapshot;
pub mod syncer;
pub mod terms;
mod truncate;

pub use heap::{HeapHotTier, HeapMemory, HeapView};
pub use hot::{HotLog, HotSettings};
pub use memory::{
    Disk, DurableFile, HotTier, SegmentMemory, SegmentView, parse_segment_name, segment_name,
};
pub use terms::{TermSpan, TermStartAt};

/// Formats each item on an indented line of its own.
fn indented(items: &[impl core::fmt::Display]) -> String {
    items.iter().map(|item| format!("\n  {item}")).collect::<Vec<_>>().concat()
}

/// Returns a name in `quarantine/` for the file `bare` that is not among the existing `names`.
fn quarantine_name(names: &[String], bare: &str) -> String {
    let mut kept = format!("quarantine/{bare}");
    let mut number = 1;
    while names.contains(&kept) {
        kept = format!("quarantine/{number}-{bare}");
        number += 1;
    }
    kept
}
