//! A node's store of output streams: segment files in `output/`, and the newest messages in memory.
//!
//! ```text
//! core --queue--> catalog (memory) --writer--> segment files <--maintainer: sync, index, purge
//!                     ^                             ^
//!                     +---------- readers ----------+
//! ```
//!
//! The files are derived from the log. A start truncates them to the entries that the log confirms
//! and replays the rest, so nothing waits for their sync except retention of the log. Raft has no
//! counterpart: this is output of the state machine.
//!
//! Messages that the segments lack are holes. They are filled from the log or from a peer, into
//! further segments called fills, which may overlap the others.
//!
//! # Invariants
//!
//! * An entry's messages become visible together, and a block holds only whole entries.
//! * A message stays in the catalog until it is written, or dropped because the disk is failing.
//! * The log that produced the messages of a hole stays until a rebuild from it has been tried.
//! * A start judges a fill by the log, as it does a segment, so a fill needs no later segment.
//! * A segment gets its index file only after it and its successor are synced.
//! * Retention deletes no message that [`OutputReader::keep_from`] asks for, within [`ReaderRetention`]. Until
//!   the first such call, that is every message.
//! * Retention deletes only indexed segments, so the stream counters in the newest one survive.

mod audit;
#[doc(hidden)]
pub mod by_entry;
mod catalog;
mod confirmation;
pub mod copy;
pub mod fetch;
mod fill;
#[doc(hidden)]
pub mod format;
mod holes;
#[doc(hidden)]
pub mod inspect;
mod maintenance;
mod purged;
mod queue;
mod reader;
mod recovery;
#[cfg(any(test, feature = "rigs"))]
pub mod rig;
mod salvage;
mod scan;
pub mod source;
mod stall;
#[cfg(test)]
mod tests;
mod writer;

use std::io;

pub use self::fill::Fill;
pub use self::holes::History;
pub use self::maintenance::OutputMaintainer;
pub use self::queue::{OutputFloor, Producer, QueueWakers};
pub use self::reader::margin::Margin;
pub use self::reader::merged::MergedCursor;
pub use self::reader::{Cursor, OutputReader, ReadError};
pub use self::recovery::{OutputStore, Reopened};
pub use self::stall::StallWatch;
pub use self::writer::OutputWriter;
use super::storage::parse_position;
use quorate_base::limits::{ENTRY_OUTPUT_BYTES_MAX, STREAMS_MAX};
use quorate_base::mutants::Mutants;
use quorate_base::types::{Chain, Generation, GroupId, Nanos, Position, Sequence, Timestamp};

/// The folder of the output files in a data directory.
pub const OUTPUT_FOLDER: &str = "output/";
/// Segments that may be without an index file. Older segments are therefore durable.
const UNINDEXED_SEGMENTS_MAX: usize = 3;
/// The delay before a failed disk operation is tried again, ns.
const RETRY_NS: u64 = Nanos::SECOND;
/// Fills are numbered from here. They have no order.
const FIRST_FILL: u64 = 1 << 63;
const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// How much output a node keeps. Whole segments are deleted, and never the newest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct OutputRetention {
    /// The total size of the segments; 0 is unlimited.
    pub size_bytes: u64,
    /// The age of a segment's newest message, ns; 0 is unlimited.
    pub age_ns: u64,
}

impl OutputRetention {
    #[doc(hidden)]
    #[must_use]
    pub const fn new(size_bytes: u64, age_ns: u64) -> Self {
        Self { size_bytes, age_ns }
    }
}

/// The limits on messages that retention keeps for readers. The default keeps none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReaderRetention {
    /// The total size of the segments.
    pub size_bytes: u64,
    /// The disk space that must be left. A third of the size beyond the retention must be left too, for snapshots.
    pub free_bytes: u64,
}

/// The sizes and intervals of a store.
#[derive(Clone, Copy, Debug)]
pub struct OutputSettings {
    /// The group whose outputs these are.
    pub group: GroupId,
    /// When segments are deleted.
    pub retention: OutputRetention,
    /// What is kept beyond that for readers.
    pub for_readers: ReaderRetention,
    /// A new segment starts once the current one is this large.
    pub segment_bytes: u64,
    /// Messages are written once this many bytes are waiting...
    pub block_bytes: usize,
    /// ...or the oldest has waited this long, ns.
    pub write_delay_ns: u64,
    /// The minimum interval between syncs of the current segment, ns.
    pub sync_interval_ns: u64,
    /// With this many unwritten bytes, the queue is no longer emptied.
    pub backlog_bytes: usize,
    /// The size of the queue; a power of two.
    pub queue_bytes: usize,
    /// The room that the queue must have before an entry is applied.
    pub entry_bytes: usize,
    /// The disk space that writing must leave free.
    pub reserve_bytes: u64,
    /// The interval between checks of every block, ns; 0 disables them.
    pub scrub_interval_ns: u64,
    /// The rate limit of those checks.
    pub scrub_bytes_per_second: u64,
    /// Planted bugs.
    pub mutants: Mutants,
}

impl OutputSettings {
    /// The settings of a real node.
    #[must_use]
    pub fn new(group: GroupId, retention: OutputRetention) -> Self {
        let share = if retention.size_bytes == 0 { u64::MAX } else { retention.size_bytes / 8 };
        let segment_bytes = share.clamp(8 * KIB as u64, 64 * MIB as u64);
        Self {
            group,
            retention,
            for_readers: ReaderRetention::default(),
            segment_bytes,
            block_bytes: MIB.min(segment_bytes as usize),
            write_delay_ns: 100 * Nanos::MILLISECOND,
            sync_interval_ns: Nanos::SECOND,
            backlog_bytes: 4 * MIB,
            queue_bytes: 8 * MIB,
            entry_bytes: ENTRY_OUTPUT_BYTES_MAX + STREAMS_MAX * queue::NAME_RECORD_BYTES,
            reserve_bytes: 0,
            scrub_interval_ns: 0,
            scrub_bytes_per_second: 0,
            mutants: Mutants::NONE,
        }
    }
}

/// Identifies the log entry up to which outputs are complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Mark {
    /// The end of the entry.
    pub position: Position,
    /// The entry's checksum.
    pub chain: Chain,
    /// The entry's generation.
    pub generation: Generation,
    /// Cluster time after the entry.
    pub time: Timestamp,
}

/// Where an earlier generation ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GenerationEnd {
    /// The generation that ended.
    pub generation: Generation,
    /// Its last entry in this history.
    pub last_entry: Sequence,
    /// Each stream's last message number at that entry, by stream index.
    pub last: Vec<u64>,
}

/// What the store reports to the operator.
#[derive(Debug)]
pub enum OutputEvent {
    /// A disk operation failed and will be tried again. Only the first of a series is reported.
    Failed {
        /// The operation, such as "write".
        action: &'static str,
        /// The cause.
        error: io::Error,
    },
    /// Messages that could not be written were dropped, so that commands continue.
    Dropped {
        /// The number of messages dropped.
        messages: u64,
    },
    /// Part of a file is corrupt.
    Corrupt {
        /// The file's name in the data directory.
        file: String,
        /// The byte offset of the damage.
        offset: u64,
    },
    /// Another program deleted a segment.
    Deleted {
        /// The file's name in the data directory.
        file: String,
    },
    /// Missing messages were stored again.
    Filled {
        /// The number of messages.
        messages: u64,
        /// Where they came from, such as "node 2".
        source: String,
    },
    /// Neither the log nor any member has some missing messages.
    Lost {
        /// The number of such messages.
        messages: u64,
    },
    /// Retention deleted segments.
    Purged {
        /// The number of segments deleted.
        segments: u64,
    },
}

/// The file name of a segment. Segments are numbered consecutively.
#[must_use]
pub fn output_segment_name(segment: u64) -> String {
    file_name(segment, ".qout")
}

fn index_name(segment: u64) -> String {
    file_name(segment, ".qidx")
}

fn file_name(segment: u64, suffix: &str) -> String {
    match segment.checked_sub(FIRST_FILL) {
        Some(fill) => format!("{OUTPUT_FOLDER}fill-{fill:016x}{suffix}"),
        None => format!("{OUTPUT_FOLDER}{segment:016x}{suffix}"),
    }
}

/// The inverse of [`file_name`].
fn segment_number(name: &str, suffix: &str) -> Option<u64> {
    let stem = name.strip_prefix(OUTPUT_FOLDER)?.strip_suffix(suffix)?;
    let (first, digits) = stem.strip_prefix("fill-").map_or((0, stem), |rest| (FIRST_FILL, rest));
    Some(first + parse_position(digits)?.0)
}

/// The numbers of the writer's segments among `names`, in ascending order.
fn segments_among(names: &[String]) -> Vec<u64> {
    let numbers = names.iter().filter_map(|name| segment_number(name, ".qout"));
    let mut segments: Vec<_> = numbers.filter(|&number| number < FIRST_FILL).collect();
    segments.sort_unstable();
    segments
}

/// The numbers of the fills among `names`.
fn fills_among(names: &[String]) -> Vec<u64> {
    let numbers = names.iter().filter_map(|name| segment_number(name, ".qout"));
    numbers.filter(|&number| number >= FIRST_FILL).collect()
}

fn remove_if_present(disk: &impl super::Disk, name: &str) -> io::Result<()> {
    match disk.remove(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
