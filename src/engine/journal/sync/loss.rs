//! Counts the entries that were removed from a log. Truncated entries are counted afterwards, from
//! their file in `quarantine/`. Entries that a snapshot replaces are counted from the segment files.

use core::fmt;
use std::io::{self, ErrorKind};

use crate::segment::header::SegmentHeader;
use crate::segment::reader::proof::resume_in;
use crate::segment::reader::{Cause, FileBytes, FrameWalker, LogBytes};
use crate::storage::{Disk, DurableFile, segment_name};
use quorate_base::frame::Predecessor;
use quorate_base::frame::loss::Loss;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::text::counted;
use quorate_base::types::Position;

/// Why a [`Loss`] counts fewer entries than were lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Uncounted {
    /// This many of the removed bytes are torn, corrupt or missing.
    Unreadable(u64),
    /// Retention had deleted this many entries of a log that is discarded whole.
    Purged(u64),
}

impl Uncounted {
    /// `None` if `loss` accounts for every byte of `from..to`.
    #[must_use]
    pub fn between(from: Position, to: Position, loss: &Loss) -> Option<Self> {
        let bytes = to.0.saturating_sub(from.0).saturating_sub(loss.bytes);
        (bytes > 0).then_some(Self::Unreadable(bytes))
    }
}

impl fmt::Display for Uncounted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the count is incomplete: ")?;
        match *self {
            Self::Unreadable(bytes) => write!(f, "{} cannot be read", counted(bytes, "byte")),
            Self::Purged(entries) => {
                write!(f, "retention had already deleted {}", counted(entries, "earlier entry"))
            }
        }
    }
}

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
    add(disk, name, Position(0), to, promised, &mut loss)?;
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
        add(disk, &segment_name(base), from, end, to, &mut loss)?;
        base = base.plus(segment_bytes);
    }
    Ok(loss)
}

/// Adds a file's complete entries in `from..to` to `loss`, including those after damage.
fn add<D: Disk>(
    disk: &D,
    name: &str,
    from: Position,
    to: Position,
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
            Err(failure) => match failure.cause {
                Cause::Host(error) => return Err(error),
                _ => match resume(walker.source(), header.segment_bytes, walker.before(), to) {
                    Some(next) => walker.restart(next),
                    None => return Ok(()),
                },
            },
        }
    }
}

/// The first place between `before` and `to` from which frames can be read again.
fn resume(
    source: &impl LogBytes,
    segment_bytes: u64,
    before: Predecessor,
    to: Position,
) -> Option<Predecessor> {
    let mut from = before.position;
    while from < to && source.read(from, &mut [0]).is_ok_and(|read| read > 0) {
        let end = from.segment_base(segment_bytes).plus(segment_bytes);
        let read = |at, bytes: &mut [u8]| source.read(at, bytes);
        let found = resume_in(read, segment_bytes, before, from..end);
        if found.is_some() {
            return found.filter(|next| next.position < to);
        }
        from = end;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rig::{Rig, SEGMENT};

    #[test]
    fn count_continues_after_damage_and_knows_that_it_is_incomplete() {
        let mut rig = Rig::started();
        for _ in 0..50 {
            rig.append(&[1; 96]);
        }
        rig.sync_all();
        let (from, tail) = (Position(0), rig.tail());
        let whole = count_log(&rig.disk, SEGMENT, from, tail.position).unwrap();
        assert_eq!(whole.entries, tail.sequence.0);
        assert_eq!(Uncounted::between(from, tail.position, &whole), None);

        rig.disk
            .rot(&segment_name(from), SEGMENT_HEADER_BYTES as u64, |bytes| bytes[..512].fill(0));
        let rest = count_log(&rig.disk, SEGMENT, from, tail.position).unwrap();
        assert!((40..whole.entries).contains(&rest.entries), "{rest}");
        let expected = Uncounted::Unreadable(whole.bytes - rest.bytes);
        assert_eq!(Uncounted::between(from, tail.position, &rest), Some(expected));
    }
}
