//! Which part of the history a directory holds.

use std::path::Path;

use serde_json::{Value, json};

use quorate_base::types::Timestamp;
use quorate_io::log_reader::LogReader;
use quorate_journal::state::node_state::NODE_STATE_NAME;

use super::render::time_text;

/// Whether the directory holds copied segments, and is neither a node's nor a backup.
pub(crate) fn is_archive(path: &Path) -> bool {
    path.is_dir() && !path.join(NODE_STATE_NAME).exists() && !super::backup::is_one(path)
}

/// The first entry of a log that lacks earlier ones.
#[derive(Clone, Copy)]
pub(crate) struct LateStart {
    pub(crate) sequence: u64,
    pub(crate) time: Timestamp,
}

impl LateStart {
    pub(crate) fn of(reader: &LogReader) -> Option<Self> {
        let before = reader.segments().iter().find_map(|segment| segment.header.ok())?.before;
        let time = reader.time_at(before.position)?;
        (before.sequence.0 > 0)
            .then(|| Self { sequence: before.sequence.0.saturating_add(1), time })
    }

    /// Whether entries from `since` on may be missing. Several entries can have the same time.
    pub(crate) fn misses(self, since: Option<Timestamp>) -> bool {
        since.is_some_and(|since| since <= self.time)
    }

    pub(crate) fn warning(self) -> String {
        format!(
            "this log begins with entry {} at {}; earlier entries are not read (see --archive)",
            self.sequence,
            time_text(self.time)
        )
    }

    pub(crate) fn to_json(self) -> Value {
        json!({ "sequence": self.sequence, "time": time_text(self.time), "text": self.warning() })
    }
}
