//! Checks that `backup` and `replay` do not stop short of the end of a log without saying so.

use std::path::Path;

use quorate_admin::terminal::complain;
use quorate_base::text::counted;
use quorate_base::types::Position;
use quorate_io::log_reader::{LogReader, ReadOptions, Tiers};

use crate::failure::Failure;

/// Fails if the log in `directory` is shorter than its other files record. Warns about entries
/// after `limit`, the end of the committed log on disk, unless a running node is still writing them.
pub(crate) fn check(directory: &Path, limit: Position) -> Result<(), Failure> {
    let options = ReadOptions { uncommitted: true, tiers: Tiers::Durable };
    let mut reader = LogReader::open(directory, options).map_err(Failure::failed)?;
    if reader.is_live() {
        // The node's own count is the record, because the other files change while they are read.
        let newest = reader.segments().iter().rfind(|segment| segment.header.is_ok());
        if newest.is_some_and(|segment| segment.base.plus(reader.segment_bytes()) >= limit) {
            return Ok(());
        }
        let why = format!("the node has synced up to position {limit}, but that segment is gone");
        return Err(Failure::file(directory, why));
    }
    // Errors end the log here. Whether that is too early is decided below.
    let _ = reader.go_near(limit);
    let committed = reader.before();
    while let Ok(Some(_)) = reader.next_frame() {}
    let end = reader.before();
    if let Some(recorded) = reader.recorded_end().filter(|it| it.position > end.position) {
        let why = format!(
            "the log is readable only up to position {}, but {recorded}; use another node's log, \
             or see `quorate log verify`",
            end.position
        );
        return Err(Failure::file(directory, why));
    }
    let later = end.sequence.0 - committed.sequence.0;
    if later > 0 && end.position > limit {
        complain(&format_args!(
            "warning: leaving out {} after entry {}, which the files do not record as committed",
            counted(later, "entry"),
            committed.sequence
        ));
    }
    Ok(())
}
