//! A copy of the committed log outside the cluster, received in pieces. It uses a node's segment
//! format, so the log tools can read it.
//!
//! ```text
//! <base>.qlog        the copy, without gaps
//! old/<base>.qlog    the previous copy, if the copy was ever restarted
//! ```
//!
//! # Invariants
//!
//! * A frame is accepted only if it continues the checksum chain. A partial frame waits for the
//!   rest, and is discarded when the copy is reopened.
//! * A seal is written only after its frames are synced, and marks them as committed.

use core::fmt;
use std::io;

use crate::segment::file::{file_bytes, file_offset, write_header, write_seal};
use crate::segment::header::{Content, SegmentHeader};
use crate::segment::reader::{Cause, FileBytes, FrameWalker, ReadFailure};
use crate::segment::sync_marker::Seal;
use crate::space::Limit;
use crate::storage::unfinished::Unfinished;
use crate::storage::{Disk, DurableFile, parse_segment_name, segment_name};
use quorate_base::frame::{FrameError, Predecessor};
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::{Commit, CutEpoch, Position};

/// The folder that holds the previous copy after the copy is restarted.
pub const OLD_FOLDER: &str = "old/";

/// The disk space that the copy leaves free for other files.
pub const SPARE_BYTES: u64 = 64 * 1024 * 1024;

/// Why a piece was rejected.
#[derive(Debug)]
pub enum CopyError {
    /// The piece does not continue the chain. The copy resumes after its last valid frame.
    Trouble(ReadFailure),
    /// The page is not a valid segment header.
    Header,
    /// An I/O error.
    Host(io::Error),
}

impl From<io::Error> for CopyError {
    fn from(error: io::Error) -> Self {
        Self::Host(error)
    }
}

impl From<ReadFailure> for CopyError {
    fn from(failure: ReadFailure) -> Self {
        match failure.cause {
            Cause::Host(error) => Self::Host(error),
            _ => Self::Trouble(failure),
        }
    }
}

impl fmt::Display for CopyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Trouble(failure) => failure.fmt(f),
            Self::Header => f.write_str("the segment header is invalid"),
            Self::Host(error) => error.fmt(f),
        }
    }
}

/// Writes the copy's segment files.
#[derive(Debug)]
pub struct LogCopy<D: Disk> {
    disk: D,
    keep_bytes: u64,
    /// The log from here on is kept, even beyond `keep_bytes`.
    keep_from: Position,
    last: Option<LastSegment<D::File>>,
}

/// The segment in which the copy ends.
#[derive(Debug)]
struct LastSegment<F> {
    file: F,
    /// The file's header, but with the generation of the last frame.
    header: SegmentHeader,
    /// The end of the last complete frame.
    end: Predecessor,
    /// The end of the received bytes.
    received: Position,
    /// The number of the newest seal in any file.
    seal: u64,
    sealed: Position,
}

impl<D: Disk> LogCopy<D> {
    /// Opens the existing copy, if any. As it grows, old segments beyond `keep_bytes` are deleted.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn open(disk: D, keep_bytes: u64) -> io::Result<Self> {
        // Opening deletes nothing, because the caller has yet to say what it needs.
        let mut copy = Self { disk, keep_bytes, keep_from: Position(0), last: None };
        let mut seal = 0;
        for base in copy.segments()? {
            let name = segment_name(base);
            let file = copy.disk.open(&name)?;
            let mut page = [0; SEGMENT_HEADER_BYTES];
            let read = file.read_at(&mut page, 0)?;
            match SegmentHeader::decode(&page[..read]) {
                Ok(header) if header.before.position == base => {
                    let newest = Seal::newest(&page, header.group);
                    seal = seal.max(newest.map_or(0, |seal| seal.number));
                    copy.last = Some(LastSegment::new(file, header, seal));
                }
                // A torn or corrupt header: this segment and all later ones must be fetched again.
                _ => {
                    copy.remove_from(base)?;
                    break;
                }
            }
        }
        if let Some(last) = &mut copy.last {
            last.received = last.segment_end();
            // The bytes after the last valid frame are arbitrary, so a chain error is expected.
            if let Err(CopyError::Host(error)) = last.follow() {
                return Err(error);
            }
            last.truncate()?;
        }
        copy.go_on()?;
        copy.keep_from = Position(u64::MAX);
        Ok(copy)
    }

    fn segments(&self) -> io::Result<Vec<Position>> {
        Ok(self.disk.list()?.iter().filter_map(|name| parse_segment_name(name)).collect())
    }

    fn remove_from(&self, base: Position) -> io::Result<()> {
        let those = self.segments()?.into_iter().filter(|other| *other >= base);
        those.into_iter().try_for_each(|other| self.disk.remove(&segment_name(other)))
    }

    /// The end of the last complete frame, or `None` if the copy has not begun.
    #[must_use]
    pub fn end(&self) -> Option<Predecessor> {
        self.last.as_ref().map(|last| last.end)
    }

    /// The end of the received bytes.
    #[must_use]
    pub fn come(&self) -> Position {
        self.last.as_ref().map_or(Position(0), |last| last.received)
    }

    /// Restarts the copy at the segment with this header page. The existing segments move to `old/`
    /// and replace its contents.
    ///
    /// # Errors
    /// [`CopyError::Header`], or any I/O error.
    pub fn begin(&mut self, page: &[u8]) -> Result<(), CopyError> {
        let header = SegmentHeader::decode(page).ok();
        let whole = |header: &SegmentHeader| {
            let base = header.before.position;
            header.content == Content::Segment && base == base.segment_base(header.segment_bytes)
        };
        let header = header.filter(whole).ok_or(CopyError::Header)?;
        self.last = None;
        let here = self.segments()?;
        if !here.is_empty() {
            let names = self.disk.list()?;
            let old =
                names.iter().filter(|name| name.starts_with(OLD_FOLDER) && !name.ends_with('/'));
            old.into_iter().try_for_each(|name| self.disk.remove(name))?;
            for name in here.into_iter().map(segment_name) {
                self.disk.rename(&name, &format!("{OLD_FOLDER}{name}"))?;
            }
        }
        self.enter(SegmentHeader { cut_epoch: CutEpoch(0), ..header }, 0)?;
        Ok(())
    }

    fn enter(&mut self, header: SegmentHeader, seal: u64) -> io::Result<()> {
        let name = segment_name(header.before.position);
        let needed = file_bytes(header.segment_bytes) + SPARE_BYTES;
        if let Some(no_room) = Limit::default().shortage(&self.disk, needed) {
            return Err(no_room.into());
        }
        let (unfinished, mut file) = Unfinished::create(&self.disk, &name)?;
        file.set_length(file_bytes(header.segment_bytes))?;
        write_header(&mut file, &header)?;
        file.sync()?;
        self.disk.sync_directory()?;
        unfinished.keep();
        self.last = Some(LastSegment::new(file, header, seal));
        Ok(())
    }

    /// Appends a piece that starts at the end of the received bytes or of the last complete frame.
    /// Any other piece is ignored.
    ///
    /// # Errors
    /// [`CopyError`].
    pub fn take(&mut self, from: Position, bytes: &[u8]) -> Result<(), CopyError> {
        if let Some(last) = self.last.as_mut().filter(|last| from == last.end.position) {
            last.truncate()?; // drop the partial frame, which is being resent
        }
        let mut rest = if from == self.come() { bytes } else { &[] };
        while !rest.is_empty()
            && let Some(last) = &mut self.last
        {
            let room = last.segment_end().since(last.received) as usize;
            let (here, more) = rest.split_at(rest.len().min(room));
            if let Err(error) = last.take(here) {
                last.truncate()?;
                return Err(error);
            }
            rest = more;
            self.go_on()?;
        }
        Ok(())
    }

    /// Enters the next segment when one is full.
    fn go_on(&mut self) -> io::Result<()> {
        let Some(last) = &mut self.last else { return Ok(()) };
        if last.end.position < last.segment_end() {
            return Ok(());
        }
        last.sync()?;
        let (header, seal) = (SegmentHeader { before: last.end, ..last.header }, last.seal);
        self.enter(header, seal)?;
        self.purge_oldest(header.segment_bytes)
    }

    /// Deletes the oldest segments that are not needed to retain `keep_bytes`.
    fn purge_oldest(&self, segment_bytes: u64) -> io::Result<()> {
        let segments = self.segments()?;
        let kept = (self.keep_bytes / segment_bytes).max(1) as usize;
        let leave = segments.len().saturating_sub(kept + 1);
        let is_needless = |base: &&Position| base.plus(segment_bytes) <= self.keep_from;
        segments
            .iter()
            .take(leave)
            .filter(is_needless)
            .try_for_each(|base| self.disk.remove(&segment_name(*base)))
    }

    /// Keeps the log from `position` on whatever its size, and deletes the excess before it.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn keep_from(&mut self, position: Position) -> io::Result<()> {
        self.keep_from = position;
        self.header().map_or(Ok(()), |header| self.purge_oldest(header.segment_bytes))
    }

    /// The header of the newest segment.
    #[must_use]
    pub fn header(&self) -> Option<SegmentHeader> {
        self.last.as_ref().map(|last| last.header)
    }

    /// Deletes the copy, and leaves the previous one.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn clear(&mut self) -> io::Result<()> {
        self.last = None;
        self.remove_from(Position(0))
    }

    /// Syncs and seals all complete frames.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn sync(&mut self) -> io::Result<()> {
        self.last.as_mut().map_or(Ok(()), LastSegment::sync)
    }
}

impl<F: DurableFile> LastSegment<F> {
    const fn new(file: F, header: SegmentHeader, seal: u64) -> Self {
        let end = header.before;
        Self { file, header, end, received: end.position, seal, sealed: end.position }
    }

    const fn base(&self) -> Position {
        self.header.before.position
    }

    const fn segment_end(&self) -> Position {
        self.base().plus(self.header.segment_bytes)
    }

    fn take(&mut self, bytes: &[u8]) -> Result<(), CopyError> {
        self.file.write_at(bytes, file_offset(self.base(), self.received))?;
        self.received = self.received.plus(bytes.len() as u64);
        self.follow()?;
        if self.received == self.segment_end() && self.end.position < self.received {
            // Frames always fill a segment exactly, so a remainder is an error.
            let cause = Cause::Frame(FrameError::Unpublished);
            return Err(ReadFailure { position: self.end.position, cause }.into());
        }
        Ok(())
    }

    /// Verifies the bytes received after the last complete frame.
    fn follow(&mut self) -> Result<(), CopyError> {
        let bytes = FileBytes { base: self.header.before.position, file: &self.file };
        let mut walker = FrameWalker::new(bytes, self.header.segment_bytes, self.end);
        while let Some(found) = walker.next_frame(self.received)? {
            if let Some(opened) = found.leadership(self.header.generation) {
                self.header.generation = opened.generation;
            }
            self.end = walker.before();
        }
        Ok(())
    }

    /// Discards the bytes after the last complete frame.
    fn truncate(&mut self) -> io::Result<()> {
        if self.received == self.end.position {
            return Ok(());
        }
        self.received = self.end.position;
        self.file.set_length(file_offset(self.base(), self.received))?;
        self.file.set_length(file_bytes(self.header.segment_bytes))
    }

    fn sync(&mut self) -> io::Result<()> {
        let end = self.end;
        if self.sealed == end.position {
            return Ok(());
        }
        self.file.sync()?;
        self.seal += 1;
        let seal = Seal {
            number: self.seal,
            epoch: CutEpoch(0),
            certain: end,
            claimed: end,
            known_commit: Commit(end.position),
        };
        write_seal(&mut self.file, &seal, self.header.group)?;
        self.file.sync()?;
        self.sealed = end.position;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rig::{GROUP, Rig, SEGMENT};
    use crate::segment::files::{LogFiles, first_segment};
    use crate::storage::memory_disk::MemoryDisk;

    const KEEP: u64 = 100 * SEGMENT;

    fn source(segments: u64) -> Rig {
        let mut rig = Rig::started();
        rig.fill_to(segments * SEGMENT + 5000);
        rig.sync_all();
        rig
    }

    fn page(disk: &MemoryDisk, base: Position) -> Vec<u8> {
        disk.bytes(&segment_name(base)).expect("it is there")[..128].to_vec()
    }

    /// Copies pieces of up to `most` bytes until the copy is complete or an error occurs.
    fn fill(copy: &mut LogCopy<MemoryDisk>, rig: &mut Rig, most: u64) -> Result<(), CopyError> {
        let (disk, end) = (rig.disk.clone(), rig.tail().position);
        if copy.end().is_none() {
            copy.begin(&page(&disk, first_segment(&disk)?.expect("a log")))?;
        }
        let files = LogFiles::new(&disk, SEGMENT);
        while copy.come() < end {
            let from = copy.come();
            copy.take(from, &files.piece(from, end.min(from.plus(most)))?)?;
            if from.0.is_multiple_of(7) {
                copy.sync()?;
            }
        }
        copy.sync()?;
        Ok(())
    }

    fn assert_same(copy: &MemoryDisk, rig: &mut Rig) {
        let end = rig.tail();
        let [here, there] = [copy, &rig.disk].map(|disk| {
            LogFiles::new(disk, SEGMENT).piece(Position(0), end.position).expect("it reads")
        });
        assert!(here == there, "every byte is the same");
        let last = segment_name(end.position.segment_base(SEGMENT));
        let seal = Seal::newest(&copy.bytes(&last).expect("it is there"), GROUP).expect("a seal");
        assert_eq!((seal.certain, seal.known_commit.position()), (end, end.position));
    }

    #[test]
    fn copy_matches_the_log_for_any_piece_size() {
        let mut rig = source(3);
        for most in [1000, 4096, 60_000, 3 * SEGMENT] {
            let disk = MemoryDisk::new();
            let mut copy = LogCopy::open(disk.clone(), KEEP).expect("a disk");
            fill(&mut copy, &mut rig, most).expect("a log");
            assert_eq!(copy.end(), Some(rig.tail()));
            assert_same(&disk, &mut rig);
        }
    }

    /// The power fails repeatedly, after a random number of disk operations, and the copy resumes.
    #[test]
    fn copy_resumes_after_power_losses() {
        let (mut rig, mut all_cuts) = (source(2), 0);
        for seed in 0..40_u64 {
            let (disk, mut cuts, mut drawn) = (MemoryDisk::new(), 0_u64, seed);
            loop {
                drawn = drawn.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                disk.stop_after(if cuts < 30 { 1 + (drawn >> 33) % 40 } else { u64::MAX });
                let filled = LogCopy::open(disk.clone(), KEEP).map_err(CopyError::Host);
                let filled = filled.and_then(|mut copy| fill(&mut copy, &mut rig, 5000));
                match filled {
                    Ok(()) => break,
                    Err(CopyError::Host(_)) => cuts += 1,
                    Err(error) => panic!("seed {seed}: {error}"),
                }
                disk.crash(drawn);
            }
            all_cuts += cuts;
            assert_same(&disk, &mut rig);
        }
        assert!(all_cuts > 80, "{all_cuts}");
    }

    #[test]
    fn corrupt_piece_is_rejected_and_can_be_resent() {
        let mut rig = source(1);
        let disk = MemoryDisk::new();
        let mut copy = LogCopy::open(disk.clone(), KEEP).expect("a disk");
        copy.begin(&page(&rig.disk, Position(0))).expect("a log begins so");
        let files = LogFiles::new(&rig.disk, SEGMENT);
        let good = files.piece(Position(0), Position(20_000)).expect("it reads");
        let mut bad = good.clone();
        bad[10_000] ^= 1;
        assert!(matches!(copy.take(Position(0), &bad), Err(CopyError::Trouble(_))));
        let end = copy.end().expect("some of it").position;
        assert!(end <= Position(10_000) && copy.come() == end);
        copy.take(Position(0), &good).expect("it begins elsewhere");
        assert_eq!(copy.come(), end);
        fill(&mut copy, &mut rig, 5000).expect("a log");
        assert_same(&disk, &mut rig);
        assert!(matches!(copy.begin(&[0; 128]), Err(CopyError::Header)));
    }

    #[test]
    fn oldest_segments_are_deleted_and_a_restarted_copy_keeps_the_previous_one() {
        let mut rig = source(6);
        let disk = MemoryDisk::new();
        let mut copy = LogCopy::open(disk.clone(), 2 * SEGMENT).expect("a disk");
        fill(&mut copy, &mut rig, 60_000).expect("a log");
        let bases = |disk: &MemoryDisk| disk.list().expect("a disk");
        let names = [4, 5, 6].map(|number| segment_name(Position(number * SEGMENT)));
        assert_eq!(bases(&disk), names);
        copy.begin(&page(&rig.disk, Position(SEGMENT))).expect("a log begins so");
        let mut all = names.map(|name| format!("{OLD_FOLDER}{name}")).to_vec();
        all.push(segment_name(Position(SEGMENT)));
        all.sort_unstable();
        assert_eq!(bases(&disk), all);
    }
}
