//! Repairs a corrupt segment file from its own valid frames and bytes fetched from peers. Raft
//! assumes that storage is never corrupted, and has no equivalent.
//!
//! If the next file is also corrupt at its start, the expected end is unknown. Both files are then
//! repaired together, up to the next known point.
//!
//! The corrupt file is first copied durably to `quarantine/`. The new file is written under a
//! temporary name, synced and renamed over the old one, and the directory is synced. A crash before
//! the rename leaves the old file, and a temporary file that the next start removes.
//!
//! The segment that is still being written is patched in place instead, up to the certain position
//! of its newest seal. A crash during that can leave some of the corruption.
//!
//! # Invariants
//!
//! * Only the checksum chain is trusted, at both ends. The frames must continue from the previous
//!   file, or from this file's header, and must end with what the next file or the seal records.
//! * If a peer's bytes do not fit, all of them are dropped, so that another peer can be asked.
//! * No other thread writes to a file that may be replaced. The caller ensures that the end of the
//!   log, and everything that can still be truncated, lies above it.

pub mod by_snapshot;
pub mod scrub;
#[cfg(test)]
mod tests;
pub mod worker;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use super::segment::file::{file_bytes, file_offset, write_header, write_zeroes};
use super::segment::files::LogFiles;
use super::segment::header::{Content, SEAL_OFFSETS, SegmentHeader};
use super::segment::reader::{FrameWalker, LogBytes, follow_chain};
use super::segment::sync_marker::Seal;
use super::storage::{Disk, DurableFile, segment_name};
use crate::space::Demand;
use crate::storage::unfinished::Unfinished;
use quorate_base::frame::{Kind, Predecessor, check_frame, span};
use quorate_base::limits::{
    FRAME_BYTES_MAX, FRAME_HEADER_BYTES, LANE_PIECE_BYTES, SEAL_BYTES, SEGMENT_HEADER_BYTES,
};
use quorate_base::types::{CutEpoch, Generation, GroupId, NodeId, Position};

/// The suffix of a replacement file while it is written. Recovery removes any leftovers.
const NEW_SUFFIX: &str = ".new";
/// Bytes written and copied at a time.
const PIECE_BYTES: usize = 256 * 1024;
/// The maximum number of adjacent files repaired together. The fetched bytes stay in memory until
/// all of the files are verified.
const ADJOINING_MAX: u64 = 4;
/// The unit in which a read of the medium succeeds or fails.
const SECTOR_BYTES: usize = 512;
/// The approximate number of bytes verified in one step.
pub(super) const STEP_BYTES: u64 = 4 * 1024 * 1024;

/// The known point with which a repaired file must end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FarSide {
    /// The predecessor recorded in the next file.
    NextFile,
    /// The certain position, in this file, while the node is stopped. Bytes after it are copied as is.
    Seal(Predecessor),
    /// The certain position in the file that is still being written, which is patched in place.
    Written(Predecessor),
}

/// The result of one repair step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RepairStep {
    /// Part of the file was verified. Call `step` again.
    Going,
    /// This range must be fetched from a peer.
    Needs(Position, Position),
    /// This peer's bytes do not fit the chain, and all of them were dropped.
    Refused(NodeId),
    /// The whole chain is valid, so the file may be replaced.
    Whole,
    /// The file that is still being written needs no repair up to its certain position.
    Nothing,
}

/// Why a file cannot be repaired.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// The file's predecessor is unknown, because the previous file is corrupt and must be repaired first.
    #[error("the previous segment is damaged too, and must be repaired first")]
    NearSide,
    /// The expected end is unknown, because the next file is corrupt at its start.
    #[error(
        "the start of the next segment is damaged too, and the two cannot be repaired together"
    )]
    FarSide,
    /// The file's chain is valid, but does not end with the expected frame.
    #[error("its entries are valid, but the next segment's header does not continue them")]
    Contradiction,
    /// An I/O error.
    #[error("{0}")]
    Host(#[source] io::Error),
}

/// A repaired segment file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mended {
    /// Base of its segment.
    pub base: Position,
    /// The name of the corrupt file's copy in `quarantine/`. `None` if the file was missing.
    pub kept_at: Option<String>,
    /// Bytes that came from peers.
    pub peer_bytes: u64,
}

/// The repair of one segment file.
#[derive(Debug)]
pub struct Repair {
    group: GroupId,
    segment_bytes: u64,
    base: Position,
    far: FarSide,
    /// The number of files, from `base` on, that are repaired together. They end below `reach`.
    files: u64,
    reach: Position,
    /// The certain end of the log, if the node is stopped.
    certain: Option<Predecessor>,
    /// The predecessor of the first file.
    start: Predecessor,
    generation: Generation,
    /// The chain is verified up to here.
    at: Predecessor,
    patches: BTreeMap<Position, Patch>,
}

/// One of the files that are repaired together.
#[derive(Clone, Copy, Debug)]
struct Part {
    base: Position,
    /// The end of its verified bytes.
    end: Position,
    /// Its predecessor, and the generation at that point.
    start: Predecessor,
    generation: Generation,
}

#[derive(Debug)]
struct Patch {
    from: NodeId,
    bytes: Vec<u8>,
}

impl Repair {
    /// Begins to repair the segment at `base`.
    ///
    /// # Errors
    /// [`RepairError`].
    pub fn new<D: Disk>(
        disk: &D,
        group: GroupId,
        segment_bytes: u64,
        base: Position,
        far: FarSide,
    ) -> Result<Self, RepairError> {
        let (start, generation) = before(disk, group, segment_bytes, base)?;
        Ok(Self {
            group,
            segment_bytes,
            base,
            far,
            files: 1,
            reach: Position(0),
            certain: None,
            start,
            generation,
            at: start,
            patches: BTreeMap::new(),
        })
    }

    /// Allows later files to be repaired together with this one if necessary: those that end below
    /// `reach` and, while the node is stopped, the one that contains `certain`.
    #[must_use]
    pub fn reaching(self, reach: Position, certain: Option<Predecessor>) -> Self {
        Self { reach, certain, ..self }
    }

    #[must_use]
    pub const fn base(&self) -> Position {
        self.base
    }

    /// Adds a peer's bytes for the range that starts at `position`.
    pub fn patch(&mut self, from: NodeId, position: Position, bytes: &[u8]) {
        let end = self.end();
        let inside = (self.base..end).contains(&position) && !bytes.is_empty();
        if inside && self.covered(position) == position {
            let most = end.since(position).min(bytes.len() as u64) as usize;
            self.patches.insert(position, Patch { from, bytes: bytes[..most].to_vec() });
        }
    }

    fn end(&self) -> Position {
        match self.far {
            FarSide::NextFile => self.base.plus(self.files * self.segment_bytes),
            FarSide::Seal(certain) | FarSide::Written(certain) => certain.position,
        }
    }

    /// Verifies the next part of the file.
    ///
    /// # Errors
    /// [`RepairError`].
    pub fn step<D: Disk>(&mut self, disk: &D) -> Result<RepairStep, RepairError> {
        let end = self.end();
        let enough = self.at.position.plus(STEP_BYTES);
        let (at, failure) = {
            let mut walker = FrameWalker::new(self.bytes(disk), self.segment_bytes, self.at);
            let mut failure = false;
            while !failure && walker.before().position < end.min(enough) {
                failure = !matches!(walker.next_frame(end), Ok(Some(_)));
            }
            (walker.before(), failure)
        };
        self.at = at;
        if failure {
            return Ok(self.on_invalid_frame(disk));
        }
        if at.position < end {
            return Ok(RepairStep::Going);
        }
        self.compare(disk)
    }

    /// Handles an invalid frame at `at`: rejects the peer that supplied it, or requests more bytes.
    fn on_invalid_frame<D: Disk>(&mut self, disk: &D) -> RepairStep {
        let at = self.at.position;
        let covered = self.covered(at);
        let whole = covered >= self.end() || {
            let mut header = [0; FRAME_HEADER_BYTES];
            let there = covered.since(at) >= FRAME_HEADER_BYTES as u64
                && self.bytes(disk).read(at, &mut header).is_ok();
            there && covered.since(at) >= judged_bytes(&header)
        };
        let supplier = self.supplier(at).filter(|_| whole && covered > at);
        if let Some(node) = supplier {
            return self.refuse(node);
        }
        let to = covered.plus(LANE_PIECE_BYTES).min(self.end());
        RepairStep::Needs(covered, to)
    }

    fn refuse(&mut self, node: NodeId) -> RepairStep {
        self.patches.retain(|_, patch| patch.from != node);
        self.at = self.start;
        RepairStep::Refused(node)
    }

    /// The peer that supplied the byte at `position`.
    fn supplier(&self, position: Position) -> Option<NodeId> {
        let (start, patch) = self.patches.range(..=position).next_back()?;
        (start.plus(patch.bytes.len() as u64) > position).then_some(patch.from)
    }

    /// The end of the contiguous fetched bytes that include `position`, or `position` if there are none.
    fn covered(&self, position: Position) -> Position {
        let mut end = position;
        while let Some((start, patch)) = self.patches.range(..=end).next_back() {
            let patch_end = start.plus(patch.bytes.len() as u64);
            if patch_end <= end {
                break;
            }
            end = patch_end;
        }
        end
    }

    /// Once the whole file is verified, compares its last frame with the expected end.
    fn compare<D: Disk>(&mut self, disk: &D) -> Result<RepairStep, RepairError> {
        let fits = match self.far {
            FarSide::Seal(certain) | FarSide::Written(certain) => certain == self.at,
            FarSide::NextFile => match self.fits_next(disk) {
                Err(RepairError::FarSide) if self.widen() => return Ok(RepairStep::Going),
                fits => fits?,
            },
        };
        if fits {
            let written = matches!(self.far, FarSide::Written(_)) && self.patches.is_empty();
            let lacks_nothing =
                written && self.own_header(disk).map_err(RepairError::Host)?.is_some();
            return Ok(if lacks_nothing { RepairStep::Nothing } else { RepairStep::Whole });
        }
        let supplier = self.patches.values().next_back().map(|patch| patch.from);
        supplier.map_or(Err(RepairError::Contradiction), |node| Ok(self.refuse(node)))
    }

    /// Adds the next file to this repair, because it is corrupt at its start and cannot supply the
    /// expected end. Returns false if that file must not be touched.
    fn widen(&mut self) -> bool {
        let next_end = self.end().plus(self.segment_bytes);
        let may = self.files < ADJOINING_MAX && next_end < self.reach;
        if may {
            self.files += 1;
            if let Some(certain) = self.certain.filter(|certain| certain.position <= next_end) {
                self.far = FarSide::Seal(certain);
            }
        }
        may
    }

    fn fits_next<D: Disk>(&self, disk: &D) -> Result<bool, RepairError> {
        let next = self.at.position;
        if let Some(header) = header(disk, self.group, self.segment_bytes, next)? {
            return Ok(header.before == self.at);
        }
        // The next file's header is corrupt too, but its first frame must also continue the chain.
        let files = LogFiles::new(disk, self.segment_bytes);
        let mut bytes = vec![0; FRAME_BYTES_MAX.min(self.segment_bytes as usize)];
        let read = files.read(next, &mut bytes).map_err(RepairError::Host)?;
        let word = bytes.first_chunk().map_or(0, |&word| u32::from_le_bytes(word));
        match check_frame(self.at, self.segment_bytes, word, &bytes[..read]) {
            Ok(_) => Ok(true),
            Err(_) => Err(RepairError::FarSide),
        }
    }

    fn bytes<'a, D: Disk>(&'a self, disk: &'a D) -> Patched<'a, D> {
        Patched { files: LogFiles::new(disk, self.segment_bytes), patches: &self.patches }
    }

    /// The space that [`Repair::swap`] takes: a copy of each corrupt file, and its replacement.
    fn demand(&self) -> Demand {
        let copies = self.files * file_bytes(self.segment_bytes);
        let is_in_place = matches!(self.far, FarSide::Written(_));
        let replaced = if is_in_place { 0 } else { file_bytes(self.segment_bytes) };
        Demand { bytes: copies + replaced, returned_bytes: replaced }
    }

    /// Replaces each corrupt file with its repaired version, in log order, and keeps a copy of the
    /// corrupt one in `quarantine/`.
    ///
    /// # Errors
    /// Any I/O error. Each name then holds either the corrupt or the repaired file.
    pub fn swap<D: Disk>(&self, disk: &D) -> io::Result<Vec<Mended>> {
        if matches!(self.far, FarSide::Written(_)) {
            return Ok(vec![self.fill_gaps(disk)?]);
        }
        let (mut start, mut generation) = (self.start, self.generation);
        let mut mended = Vec::new();
        for number in 0..self.files {
            let base = self.base.plus(number * self.segment_bytes);
            let end = self.end().min(base.plus(self.segment_bytes));
            let part = Part { base, end, start, generation };
            let done;
            (done, start, generation) = self.swap_one(disk, part)?;
            mended.push(done);
        }
        Ok(mended)
    }

    /// Patches the file that is still being written. The patched range is certain and committed, so
    /// no other thread writes to it, and the header fields have their own sector.
    fn fill_gaps<D: Disk>(&self, disk: &D) -> io::Result<Mended> {
        let (base, name) = (self.base, segment_name(self.base));
        let copy = keep_aside(disk, &name, self.segment_bytes)?;
        let mut file = disk.open(&name)?;
        let mut before = Vec::new();
        // From the first write on, the copy is the only record of the corrupt bytes.
        let kept_at = Some(copy.keep());
        if self.own_header(disk)?.is_none() {
            before.push((0, read_as_it_is(&file, 0, SECTOR_BYTES)));
            write_header(&mut file, &self.new_header(self.start, self.generation))?;
        }
        for (&from, patch) in &self.patches {
            let at = file_offset(base, from);
            before.push((at, read_as_it_is(&file, at, patch.bytes.len())));
            file.write_at(&patch.bytes, at)?;
        }
        if let Err(error) = file.sync() {
            // The patch now reads back but may not survive a power loss, and the scrub would not
            // notice. Restore the corrupt bytes so that it does.
            for (at, bytes) in &before {
                let _ = file.write_at(bytes, *at);
            }
            return Err(error);
        }
        let peer_bytes = self.patches.values().map(|patch| patch.bytes.len() as u64).sum();
        Ok(Mended { base, kept_at, peer_bytes })
    }

    /// The file's header, if it is valid and names the expected predecessor.
    fn own_header<D: Disk>(&self, disk: &D) -> io::Result<Option<SegmentHeader>> {
        let page = read_page(disk, &segment_name(self.base))?.ok_or(ErrorKind::NotFound)?;
        Ok(self.good_header(&page, self.base, self.start))
    }

    fn swap_one<D: Disk>(
        &self,
        disk: &D,
        part: Part,
    ) -> io::Result<(Mended, Predecessor, Generation)> {
        let base = part.base;
        let name = segment_name(base);
        let page = read_page(disk, &name)?;
        let copy =
            page.is_some().then(|| keep_aside(disk, &name, self.segment_bytes)).transpose()?;
        let (new, mut file) = Unfinished::replace(disk, &format!("{name}{NEW_SUFFIX}"))?;
        let page = page.unwrap_or([0; SEGMENT_HEADER_BYTES]);
        let (end, generation) = self.fill(disk, &mut file, part, &page)?;
        drop(file);
        // Until here the corrupt file is in place, and every attempt would leave another copy of it.
        let kept_at = copy.map(Unfinished::keep);
        new.rename(&name)?;
        disk.sync_directory()?;
        let peer_bytes = self.peer_bytes(part);
        Ok((Mended { base, kept_at, peer_bytes }, end, generation))
    }

    fn peer_bytes(&self, part: Part) -> u64 {
        let inside = |(start, patch): (&Position, &Patch)| {
            let end = start.plus(patch.bytes.len() as u64).min(part.end);
            end.0.saturating_sub(start.max(&part.base).0)
        };
        self.patches.iter().map(inside).sum()
    }

    /// Writes one repaired file. Returns the next file's predecessor and the generation at that point.
    fn fill<D: Disk>(
        &self,
        disk: &D,
        file: &mut D::File,
        part: Part,
        old_page: &[u8; SEGMENT_HEADER_BYTES],
    ) -> io::Result<(Predecessor, Generation)> {
        let Part { base, end, start, mut generation } = part;
        file.write_at(&self.page(part, old_page), 0)?;
        let mut walker = FrameWalker::new(self.bytes(disk), self.segment_bytes, start);
        let mut piece = Vec::with_capacity(2 * PIECE_BYTES);
        let mut written = base;
        while walker.before().position < end {
            // Verify the frames again as they are written.
            let broken = |_| io::Error::from(ErrorKind::InvalidData);
            let found = walker.next_frame(end).map_err(broken)?;
            let found = found.ok_or(ErrorKind::InvalidData)?;
            generation = found.leadership(generation).map_or(generation, |of| of.generation);
            piece.extend_from_slice(zerocopy::IntoBytes::as_bytes(&found.header));
            piece.extend_from_slice(found.payload);
            piece.resize(walker.before().position.since(written) as usize, 0);
            if piece.len() >= PIECE_BYTES {
                file.write_at(&piece, file_offset(base, written))?;
                written = written.plus(piece.len() as u64);
                piece.clear();
            }
        }
        file.write_at(&piece, file_offset(base, written))?;
        self.fill_behind(disk, file, base, end)?;
        file.sync()?;
        Ok((walker.before(), generation))
    }

    /// Copies the bytes after the verified range unchanged. Recovery checks them.
    fn fill_behind<D: Disk>(
        &self,
        disk: &D,
        file: &mut D::File,
        base: Position,
        from: Position,
    ) -> io::Result<()> {
        let (end, files) = (base.plus(self.segment_bytes), LogFiles::new(disk, self.segment_bytes));
        let mut at = from;
        let mut buffer = vec![0; PIECE_BYTES];
        while at < end {
            let want = (end.since(at) as usize).min(PIECE_BYTES);
            let read = files.read(at, &mut buffer[..want]).unwrap_or(0);
            file.write_at(&buffer[..read], file_offset(base, at))?;
            at = at.plus(read as u64);
            if read == 0 {
                break;
            }
        }
        write_zeroes(file, file_offset(base, at), file_bytes(self.segment_bytes))
    }

    fn good_header(
        &self,
        page: &[u8],
        base: Position,
        start: Predecessor,
    ) -> Option<SegmentHeader> {
        let known = SegmentHeader::decode_segment(page, self.group, self.segment_bytes, base);
        known.ok().filter(|header| header.before == start)
    }

    fn new_header(&self, start: Predecessor, generation: Generation) -> SegmentHeader {
        SegmentHeader {
            content: Content::Segment,
            group: self.group,
            generation,
            segment_bytes: self.segment_bytes,
            before: start,
            cut_epoch: CutEpoch(0),
        }
    }

    /// Builds the header page from the verified predecessor, and keeps the old page's valid seals.
    fn page(&self, part: Part, old: &[u8; SEGMENT_HEADER_BYTES]) -> [u8; SEGMENT_HEADER_BYTES] {
        let known = self.good_header(old, part.base, part.start);
        let header = known.unwrap_or_else(|| self.new_header(part.start, part.generation));
        let mut page = header.encode();
        for offset in SEAL_OFFSETS {
            let place = offset..offset + SEAL_BYTES;
            if Seal::decode(&old[place.clone()], self.group).is_some() {
                page[place.clone()].copy_from_slice(&old[place]);
            }
        }
        page
    }
}

/// The number of bytes needed to validate the frame with this header: the whole frame, or only the
/// header if it is padding or its length is implausible.
fn judged_bytes(header: &[u8; FRAME_HEADER_BYTES]) -> u64 {
    let word = u32::from_le_bytes([header[0], header[1], header[2], header[3]]);
    let plausible = (FRAME_HEADER_BYTES..=FRAME_BYTES_MAX).contains(&(word as usize));
    if plausible && header[12] != Kind::Padding as u8 {
        span(word)
    } else {
        FRAME_HEADER_BYTES as u64
    }
}

/// The predecessor of the segment at `base`, and the generation at that point. They come from the
/// end of the previous file or, if that is missing or corrupt, from the segment's own header.
fn before<D: Disk>(
    disk: &D,
    group: GroupId,
    segment_bytes: u64,
    base: Position,
) -> Result<(Predecessor, Generation), RepairError> {
    let own = header(disk, group, segment_bytes, base)?;
    if base == Position(0) {
        let generation = own.map(|own| own.generation).unwrap_or_default();
        return Ok((Predecessor::genesis(group), generation));
    }
    let earlier = Position(base.0 - segment_bytes);
    if let Some(first) = header(disk, group, segment_bytes, earlier)? {
        let files = LogFiles::new(disk, segment_bytes);
        let end = follow_chain(&files, segment_bytes, first.before, first.generation, base);
        if end.tail.position == base {
            let generation = end.terms.last().map_or(first.generation, |t| t.leadership.generation);
            return Ok((end.tail, generation));
        }
    }
    own.map(|own| (own.before, own.generation)).ok_or(RepairError::NearSide)
}

/// The certain position of the newest seal in the file at `base`.
///
/// # Errors
/// Any I/O error.
pub fn certain_in<D: Disk>(
    disk: &D,
    group: GroupId,
    base: Position,
) -> io::Result<Option<Predecessor>> {
    let page = read_page(disk, &segment_name(base))?;
    Ok(page.and_then(|page| Seal::newest(&page, group)).map(|seal| seal.certain))
}

/// The header page of a segment file, if it is good.
fn header<D: Disk>(
    disk: &D,
    group: GroupId,
    segment_bytes: u64,
    base: Position,
) -> Result<Option<SegmentHeader>, RepairError> {
    let page = read_page(disk, &segment_name(base)).map_err(RepairError::Host)?;
    Ok(page.and_then(|page| SegmentHeader::decode_segment(&page, group, segment_bytes, base).ok()))
}

/// Reads the header page, with zeros for unreadable sectors. Returns `None` if the file is missing.
fn read_page<D: Disk>(disk: &D, name: &str) -> io::Result<Option<[u8; SEGMENT_HEADER_BYTES]>> {
    let file = match disk.open(name) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut page = [0; SEGMENT_HEADER_BYTES];
    for (number, sector) in page.chunks_mut(SECTOR_BYTES).enumerate() {
        if file.read_at(sector, (number * SECTOR_BYTES) as u64).is_err() {
            sector.fill(0);
        }
    }
    Ok(Some(page))
}

/// Reads a range without validating it. A read error is ignored, and leaves zeros.
fn read_as_it_is<F: DurableFile>(file: &F, at: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    let _ = file.read_at(&mut bytes, at);
    bytes
}

/// Durably copies a file to `quarantine/`, with zeros for unreadable sectors.
fn keep_aside<'a, D: Disk>(
    disk: &'a D,
    name: &str,
    segment_bytes: u64,
) -> io::Result<Unfinished<'a, D>> {
    let names = disk.list()?;
    let mut kept = format!("quarantine/damaged-{name}");
    let mut number = 1;
    while names.contains(&kept) {
        kept = format!("quarantine/damaged-{number}-{name}");
        number += 1;
    }
    let file = disk.open(name)?;
    let (unfinished, target) = Unfinished::create(disk, &kept)?;
    copy(&file, target, segment_bytes)?;
    disk.sync_directory()?;
    Ok(unfinished)
}

fn copy<F: DurableFile>(file: &F, mut copy: F, segment_bytes: u64) -> io::Result<()> {
    let length = file.length()?.min(file_bytes(segment_bytes));
    let mut buffer = vec![0; PIECE_BYTES];
    let mut at = 0;
    while at < length {
        let want = ((length - at) as usize).min(PIECE_BYTES);
        let piece = &mut buffer[..want];
        if file.read_at(piece, at).is_err() {
            for (number, sector) in piece.chunks_mut(SECTOR_BYTES).enumerate() {
                if file.read_at(sector, at + (number * SECTOR_BYTES) as u64).is_err() {
                    sector.fill(0);
                }
            }
        }
        copy.write_at(&buffer[..want], at)?;
        at += want as u64;
    }
    copy.sync()
}

/// The segment files' bytes, overlaid with the bytes fetched from peers.
struct Patched<'a, D: Disk> {
    files: LogFiles<'a, D>,
    patches: &'a BTreeMap<Position, Patch>,
}

impl<D: Disk> LogBytes for Patched<'_, D> {
    fn read(&self, position: Position, bytes: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < bytes.len() {
            let at = position.plus(filled as u64);
            let patch = self.patches.range(..=at).next_back();
            let inside = patch.filter(|(start, patch)| start.plus(patch.bytes.len() as u64) > at);
            let read = if let Some((start, patch)) = inside {
                let here = &patch.bytes[at.since(*start) as usize..];
                let most = here.len().min(bytes.len() - filled);
                bytes[filled..filled + most].copy_from_slice(&here[..most]);
                most
            } else {
                let next = self.patches.range(at..).next().map_or(u64::MAX, |(start, _)| start.0);
                let most = (next - at.0).min((bytes.len() - filled) as u64) as usize;
                self.read_file(at, &mut bytes[filled..filled + most])
            };
            if read == 0 {
                break;
            }
            filled += read;
        }
        Ok(filled)
    }
}

impl<D: Disk> Patched<'_, D> {
    /// Reads from the file, and stops at the first unreadable sector.
    fn read_file(&self, position: Position, bytes: &mut [u8]) -> usize {
        if let Ok(read) = self.files.read(position, bytes) {
            return read;
        }
        let mut filled = 0;
        for sector in bytes.chunks_mut(SECTOR_BYTES) {
            match self.files.read(position.plus(filled as u64), sector) {
                Ok(read) if read > 0 => filled += read,
                _ => break,
            }
        }
        filled
    }
}
