//! Reads the segment files as one contiguous byte range, for replay at start and for serving peers.

use std::cell::RefCell;
use std::io::{self, ErrorKind};

use super::file::{file_offset, seal_base};
use super::header::SegmentHeader;
use super::reader::{Cause, FrameWalker, LogBytes, ReadFailure};
use crate::storage::{Disk, DurableFile, parse_segment_name, segment_name};
use quorate_base::frame::Predecessor;
use quorate_base::frame::run;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::{Chain, GroupId, Position};

/// What the segment files hold at a position. Unrelated to a node's voter status.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Presence {
    /// An entry ends there.
    Entry(Predecessor),
    /// The position is inside an entry.
    Nothing,
    /// The segment is deleted or missing, or is corrupt below the position.
    Unknown,
}

/// The segment files of a directory. The last one read stays open.
#[derive(Debug)]
pub struct LogFiles<'a, D: Disk> {
    pub(crate) disk: &'a D,
    pub(crate) segment_bytes: u64,
    open: RefCell<Option<(Position, D::File)>>,
}

/// Where the log in a data directory begins: the base of its first segment file.
///
/// # Errors
/// Any I/O error.
pub fn first_segment<D: Disk>(disk: &D) -> io::Result<Option<Position>> {
    Ok(disk.list()?.iter().filter_map(|name| parse_segment_name(name)).min())
}

/// The start of the log, if retention has deleted `position`.
///
/// # Errors
/// Any I/O error.
pub fn gone_below<D: Disk>(disk: &D, position: Position) -> io::Result<Option<Position>> {
    Ok(first_segment(disk)?.filter(|&first| first > position))
}

impl<'a, D: Disk> LogFiles<'a, D> {
    /// Files of segments of `segment_bytes` each; none is opened yet.
    #[must_use]
    pub fn new(disk: &'a D, segment_bytes: u64) -> Self {
        Self { disk, segment_bytes, open: RefCell::new(None) }
    }

    /// Reads `from..to`. The result is shorter, or empty, if the files end earlier.
    ///
    /// The caller must stay below the durable position: the content above it is arbitrary.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn piece(&self, from: Position, to: Position) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; to.0.saturating_sub(from.0) as usize];
        let filled = self.fill(from, &mut bytes)?;
        bytes.truncate(filled);
        Ok(bytes)
    }

    /// Like [`LogFiles::piece`], but reads into `bytes` and returns the number of bytes read.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn fill(&self, from: Position, bytes: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < bytes.len() {
            let at = from.plus(filled as u64);
            let segment_end = at.segment_base(self.segment_bytes).plus(self.segment_bytes);
            let here = (bytes.len() - filled).min(segment_end.since(at) as usize);
            match self.read(at, &mut bytes[filled..][..here])? {
                0 => break,
                more => filled += more,
            }
        }
        Ok(filled)
    }

    /// The predecessor of the entry at `position`, found by scanning one segment. Returns `None` if
    /// `position` is not an entry boundary, or if the segment is deleted or corrupt.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn predecessor_at(
        &self,
        group: GroupId,
        position: Position,
    ) -> io::Result<Option<Predecessor>> {
        Ok(match self.look_at(group, position)? {
            Presence::Entry(before) => Some(before),
            Presence::Nothing | Presence::Unknown => None,
        })
    }

    /// Like `predecessor_at`, but distinguishes a position inside an entry from missing data.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn look_at(&self, group: GroupId, position: Position) -> io::Result<Presence> {
        Ok(match self.look_at_entry(group, position)? {
            Presence::Entry(_) if run::is_inner(position) => Presence::Nothing,
            standing => standing,
        })
    }

    /// Like `look_at`, but also finds an entry that ends inside a run.
    pub(crate) fn look_at_entry(&self, group: GroupId, position: Position) -> io::Result<Presence> {
        let base = seal_base(position, Position(0), self.segment_bytes);
        let before = match self.before_segment(group, base)? {
            // If the log starts exactly here, the first segment's header has the predecessor.
            None if position == base.plus(self.segment_bytes) => {
                self.before_segment(group, position)?
            }
            before => before,
        };
        let genesis = (base == Position(0)).then(|| Predecessor::genesis(group));
        let Some(before) = before.or(genesis) else { return Ok(Presence::Unknown) };
        let mut walker = FrameWalker::new(self, self.segment_bytes, before);
        loop {
            let found = walker.before();
            if found.position >= position {
                let there = found.position == position;
                return Ok(if there { Presence::Entry(found) } else { Presence::Nothing });
            }
            match walker.next_frame(position) {
                Ok(Some(_)) => {}
                Err(ReadFailure { cause: Cause::Host(error), .. }) => return Err(error),
                Ok(None) => break,
                Err(_) => return Ok(Presence::Unknown),
            }
        }
        match walker.run_around(position) {
            Ok(Some((found, last))) => {
                Ok(Presence::Entry(run::entry_end(found.position, &found.header, last)))
            }
            Ok(None) => Ok(Presence::Nothing),
            Err(ReadFailure { cause: Cause::Host(error), .. }) => Err(error),
            Err(_) => Ok(Presence::Unknown),
        }
    }

    /// The chain at the entry that ends at `position`. None: no entry does.
    ///
    /// # Errors
    /// The start of the log, if retention has deleted `position`.
    pub(crate) fn chain_at(
        &self,
        group: GroupId,
        position: Position,
    ) -> Result<Option<Chain>, Position> {
        match gone_below(self.disk, position) {
            Ok(Some(first)) => Err(first),
            // An I/O error counts as unknown.
            _ => Ok(self.predecessor_at(group, position).ok().flatten().map(|at| at.chain)),
        }
    }

    /// The predecessor recorded in the header of the segment at `base`. Returns `None` if the file is
    /// missing or its header is corrupt, which is left to recovery to report.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn before_segment(
        &self,
        group: GroupId,
        base: Position,
    ) -> io::Result<Option<Predecessor>> {
        Ok(self.header(group, base)?.map(|header| header.before))
    }

    /// The header page of the segment at `base`, as [`LogFiles::before_segment`].
    pub(crate) fn header(
        &self,
        group: GroupId,
        base: Position,
    ) -> io::Result<Option<SegmentHeader>> {
        let mut page = [0; SEGMENT_HEADER_BYTES];
        let Some(read) = self.with_file(base, |file| file.read_at(&mut page, 0))? else {
            return Ok(None);
        };
        let header = SegmentHeader::decode_segment(&page[..read?], group, self.segment_bytes, base);
        Ok(header.ok())
    }

    /// Calls `act` with the segment's file. Returns `None` if the file does not exist.
    fn with_file<T>(
        &self,
        base: Position,
        act: impl FnOnce(&D::File) -> T,
    ) -> io::Result<Option<T>> {
        let mut open = self.open.borrow_mut();
        if open.as_ref().is_none_or(|(known, _)| *known != base) {
            let file = match self.disk.open(&segment_name(base)) {
                Ok(file) => file,
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                Err(error) => return Err(error),
            };
            *open = Some((base, file));
        }
        let (_, file) = open.as_ref().expect("just opened");
        Ok(Some(act(file)))
    }
}

impl<D: Disk> LogBytes for LogFiles<'_, D> {
    fn read(&self, position: Position, bytes: &mut [u8]) -> io::Result<usize> {
        let base = position.segment_base(self.segment_bytes);
        let read = self.with_file(base, |file| file.read_at(bytes, file_offset(base, position)))?;
        read.unwrap_or(Ok(0))
    }
}
