//! The bytes at a position, from the file that has them now: a node gives hot files back while they are read.

use core::cell::{Cell, RefCell};
use core::sync::atomic::{Ordering, fence};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use super::{Reads, Tier};
use crate::frame::FrameHeader;
use crate::io::disk::files::read_full;
use crate::io::disk::recyclable::open_pinned;
use crate::io::memory::hot_tier::list_segments;
use crate::journal::segment::header::SegmentHeader;
use crate::journal::segment::reader::LogBytes;
use crate::journal::segment_name;
use crate::limits::{FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use crate::types::{Position, Timestamp};

/// The files as a log's bytes.
#[derive(Debug)]
pub(super) struct Files {
    pub(super) segment_bytes: u64,
    pub(super) place: Place,
    /// A copy of what was cut, which ends with its last byte that is not zero: zeroes follow.
    pub(super) cut: bool,
    /// The file read last, the base of its payload, and where it is.
    pub(super) open: RefCell<Option<(Position, File, Tier)>>,
    pub(super) reads: Cell<Reads>,
}

#[derive(Clone, Debug)]
pub(super) enum Place {
    /// One file, its payload starting here.
    File(PathBuf, Position),
    /// Directories in which to look for a segment, best first.
    Directories(Vec<(Tier, PathBuf)>),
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
            let path = directory.join(segment_name(base));
            match open_pinned(File::options().read(true), &path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
                // A hot segment that was prepared and not entered yet holds nothing.
                Ok(file) if *tier == Tier::Hot && !is_entered(&file, base)? => {}
                Ok(file) => return Ok(Some((base, file, *tier))),
            }
        }
        Ok(None)
    }

    /// Where the log begins, if what stands at `position` has left. Looked up only where a file is to be opened.
    pub(super) fn gone(&self, position: Position) -> Option<Position> {
        let Place::Directories(directories) = &self.place else { return None };
        let base = position.segment_base(self.segment_bytes);
        let known = self.open.borrow().as_ref().is_some_and(|&(open, ..)| open == base);
        let holds = |(_, directory): &(Tier, PathBuf)| directory.join(segment_name(base)).exists();
        if known || directories.iter().any(holds) {
            return None;
        }
        let lowest =
            |(_, directory): &(Tier, PathBuf)| list_segments(directory).ok()?.first().copied();
        directories.iter().filter_map(lowest).min().filter(|&first| first > position)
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
            *open = None; // it has lost its name, and is not found again
        };
        if self.cut {
            bytes[read..].fill(0);
        }
        Ok(if self.cut { bytes.len() } else { read })
    }
}

/// Whether what was just read of a hot file may not be of its segment: the node empties such a file from its end, or wipes it
/// from its header page on.
fn was_given_back(file: &File, base: Position, was_short: bool) -> io::Result<bool> {
    fence(Ordering::SeqCst);
    Ok((was_short && file.metadata()?.nlink() == 0) || !is_entered(file, base)?)
}

fn is_entered(file: &File, base: Position) -> io::Result<bool> {
    let mut page = [0; SEGMENT_HEADER_BYTES];
    let read = read_full(file, &mut page, 0)?;
    Ok(SegmentHeader::decode(&page[..read]).is_ok_and(|header| header.before.position == base))
}
