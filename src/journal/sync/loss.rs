//! Counts the entries that were removed from a log. Truncated entries are counted afterwards, from
//! their file in `quarantine/`. Entries that a snapshot replaces are counted from the segment files.

use std::io::{self, ErrorKind};

use crate::frame::loss::Loss;
use crate::journal::segment::header::SegmentHeader;
use crate::journal::segment::reader::{Cause, FileBytes, FrameWalker};
use crate::journal::storage::{Disk, DurableFile, segment_name};
use crate::limits::SEGMENT_HEADER_BYTES;
use crate::types::Position;

/// Returns the name of the file in `quarantine/` that holds `from..to`, if that file is complete.
///
/// # Errors
/// Any I/O error.
pub fn kept_file<D: Disk>(disk: &D, from: Position, to: Position) -> io::Result<Option<String>> {
    let range = format!("-{:016x}-{:016x}", from.0, to.0);
    let is_it = |name: &String| name.starts_with("quarantine/") && name.contains(&range);
    // The name starts with the epoch, so the latest truncation sorts last.
    let Some(name) = disk.list()?.into_iter().filter(is_it).max() else { return Ok(None) };
    // The file is written sequentially, so its length shows whether it is complete.
    let whole = disk.open(&name)?.length()? >= SEGMENT_HEADER_BYTES as u64 + to.since(from);
    Ok(whole.then_some(name))
}

/// Counts the complete entries of a quarantine file. Entries below `promised` were acknowledged.
///
/// # Errors
/// Any I/O error, or `InvalidData` if the file has no valid header.
pub fn count<D: Disk>(disk: &D, name: &str, to: Position, promised: Position) -> io::Result<Loss> {
    let mut loss = Loss::default();
    add(disk, name, (Position(0), to), promised, &mut loss)?;
    Ok(loss)
}

/// Counts the complete entries in `from..to` in the segment files, all as acknowledged.
///
/// # Errors
/// As [`count`].
pub fn count_log<D: Disk>(
    disk: &D,
    segment_bytes: u64,
    from: Position,
    to: Position,
) -> io::Result<Loss> {
    let mut loss = Loss::default();
    let mut base = from.segment_base(segment_bytes);
    while base < to {
        let end = base.plus(segment_bytes).min(to);
        add(disk, &segment_name(base), (from, end), to, &mut loss)?;
        base = base.plus(segment_bytes);
    }
    Ok(loss)
}

/// Adds a file's complete entries in `from..to` to `loss`.
fn add<D: Disk>(
    disk: &D,
    name: &str,
    (from, to): (Position, Position),
    promised: Position,
    loss: &mut Loss,
) -> io::Result<()> {
    let file = disk.open(name)?;
    let mut page = [0; SEGMENT_HEADER_BYTES];
    let read = file.read_at(&mut page, 0)?;
    let header = SegmentHeader::decode(&page[..read]);
    let header = header.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
    let before = header.before;
    let bytes = FileBytes { base: before.position, file: &file };
    let mut walker = FrameWalker::new(bytes, header.segment_bytes, before);
    loop {
        match walker.next_frame(to) {
            Ok(Some(found)) if found.position < from => {}
            Ok(Some(found)) => loss.count(found.position, &found.header, found.payload, promised),
            Ok(None) => return Ok(()),
            Err(trouble) => match trouble.cause {
                Cause::Host(error) => return Err(error),
                // A torn frame is not an entry.
                _ => return Ok(()),
            },
        }
    }
}
