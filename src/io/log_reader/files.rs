//! Reads log bytes from whichever file holds them now. A running node may recycle a hot file during
//! a read.

use core::cell::{Cell, RefCell};
use core::sync::atomic::{Ordering, fence};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use super::{Reads, Tier};
use crate::disk::archive::SegmentPaths;
use crate::disk::files::read_full;
use crate::disk::recyclable::open_pinned;
use quorate_base::frame::FrameHeader;
use quorate_base::limits::{FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use quorate_base::types::{Position, Timestamp};
use quorate_journal::segment::header::SegmentHeader;
use quorate_journal::segment::reader::LogBytes;

/// Presents segment files as one sequence of log bytes.
#[derive(Debug)]
pub(super) struct Files {
    pub(super) segment_bytes: u64,
    pub(super) place: Place,
    /// The file is a quarantined copy of truncated bytes. Its trailing zeros are not stored, so
    /// reads past its end return zeros.
    pub(super) cut: bool,
    /// The most recently read file, with its base position and tier.
    pub(super) open: RefCell<Option<(Position, File, Tier)>>,
    pub(super) reads: Cell<Reads>,
}

#[derive(Clone, Debug)]
pub(super) enum Place {
    /// A single file, and the log position at which its payload starts.
    File(PathBuf, Position),
    /// Directories in which to look for a segment, best first.
    Directories(Vec<(Tier, SegmentPaths)>),
}

impl Files {
    pub(super) fn new(segment_bytes: u64, place: Place) -> Self {
        Self { segment_bytes, place, cut: false, open: RefCell::new(None), reads: Cell::default() }
    }

    fn open(&self, position: Position) -> io::Result<Option<(Position, File, Tier)>> {
        let directories = match &self.place {
            Place::File(path, base) => {
                return open_pinned(File::options().read(true), path)
                    .map(|file| Some((*base, file, Tier::Durable)));
            }
            Place::Directories(directories) => directories,
        };
        let base = position.segment_base(self.segment_bytes);
        for (tier, directory) in directories {
            let Some(path) = directory.path(base) else { continue };
            match open_pinned(File::options().read(true), &path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
                // A preallocated hot segment holds nothing until the log reaches it.
                Ok(file) if *tier == Tier::Hot && !is_entered(&file, base)? => {}
                Ok(file) => return Ok(Some((base, file, *tier))),
            }
        }
        Ok(None)
    }

    /// Returns the first position of the log if retention has deleted `position`. It does not check
    /// a segment that is already open.
    pub(super) fn gone(&self, position: Position) -> Option<Position> {
        let Place::Directories(directories) = &self.place else { return None };
        let base = position.segment_base(self.segment_bytes);
        let known = self.open.borrow().as_ref().is_some_and(|&(open, ..)| open == base);
        let holds = |(_, directory): &(Tier, SegmentPaths)| {
            directory.path(base).is_some_and(|path| path.exists())
        };
        if known || directories.iter().any(holds) {
            return None;
        }
        let lowest =
            |(_, directory): &(Tier, SegmentPaths)| directory.bases().ok()?.first().copied();
        directories.iter().filter_map(lowest).min().filter(|&first| first > position)
    }

    /// Whether a hot segment holds `position`, and no frame is published there. Stale bytes may follow.
    pub(super) fn hot_log_ends_at(&self, position: Position) -> bool {
        let mut word = [u8::MAX; 4];
        let is_unpublished = self.read(position, &mut word).is_ok() && word == [0; 4];
        is_unpublished && matches!(*self.open.borrow(), Some((_, _, Tier::Hot)))
    }

    /// Time of the frame at a segment's start.
    pub(super) fn time_at(&self, position: Position) -> Option<Timestamp> {
        let mut bytes = [0; FRAME_HEADER_BYTES];
        let whole = self.read(position, &mut bytes).is_ok_and(|read| read == bytes.len());
        let header = <FrameHeader as zerocopy::FromBytes>::read_from_bytes(&bytes).ok()?;
        (whole && header.length() > 0).then(|| header.timestamp())
    }
}

impl LogBytes for Files {
    fn read(&self, position: Position, bytes: &mut [u8]) -> io::Result<usize> {
        let mut open = self.open.borrow_mut();
        let holds = |base: Position| match self.place {
            Place::File(..) => true,
            Place::Directories(_) => position.segment_base(self.segment_bytes) == base,
        };
        let read = loop {
            if !open.as_ref().is_some_and(|&(base, ..)| holds(base)) {
                *open = self.open(position)?;
            }
            let Some((base, file, tier)) = open.as_ref() else { return Ok(0) };
            let Some(offset) = position.0.checked_sub(base.0) else { return Ok(0) };
            Reads::count(&self.reads, bytes.len());
            let read = read_full(file, bytes, offset.saturating_add(SEGMENT_HEADER_BYTES as u64))?;
            if *tier == Tier::Durable || !was_given_back(file, *base, read < bytes.len())? {
                break read;
            }
            *open = None; // the file was recycled, so look up the segment again
        };
        if self.cut {
            bytes[read..].fill(0);
        }
        Ok(if self.cut { bytes.len() } else { read })
    }
}

/// Whether the node may have recycled a hot file during the last read. The node either truncates
/// such a file from its end, or zeroes its header page before it reuses it.
fn was_given_back(file: &File, base: Position, was_short: bool) -> io::Result<bool> {
    fence(Ordering::SeqCst);
    Ok((was_short && file.metadata()?.nlink() == 0) || !is_entered(file, base)?)
}

fn is_entered(file: &File, base: Position) -> io::Result<bool> {
    let mut page = [0; SEGMENT_HEADER_BYTES];
    let read = read_full(file, &mut page, 0)?;
    Ok(SegmentHeader::decode(&page[..read]).is_ok_and(|header| header.before.position == base))
}
