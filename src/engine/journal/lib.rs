//! One node's log storage: the hot tier in shared memory, the segment files on disk, snapshots,
//! the persistent node state, and recovery after a crash or corruption.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! The core thread appends to the hot tier (`hot`). The sync thread copies the same bytes to the
//! segment files (`sync`), and the segment allocator (`segment`) prepares both ahead of the log.
//! `state` holds the term and vote that Raft persists (Figure 2). Unlike in Raft, an entry can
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

#![forbid(unsafe_code)]
#![allow(missing_docs, clippy::missing_errors_doc)] // most items are public only for other crates

pub mod backup;
pub mod hot;
pub mod output;
pub mod recovery;
pub mod repair;
#[cfg(any(test, feature = "rigs"))]
pub mod rig;
pub mod segment;
pub mod snapshot;
pub mod space;
pub mod state;
pub mod storage;
pub mod sync;

pub use hot::terms::{TermSpan, TermStartAt};
pub use hot::{HotLog, HotSettings};
pub use storage::heap::{HeapHotTier, HeapMemory, HeapView};
pub use storage::{
    Disk, DurableFile, HotTier, SegmentMemory, SegmentView, parse_segment_name, segment_name,
};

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
