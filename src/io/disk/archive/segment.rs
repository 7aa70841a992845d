//! What a segment file holds, judged by its frames. Seals and padding bodies differ between the
//! copies of one segment, so they are never compared.

use std::fs::File;
use std::io;
use std::path::Path;

use crate::disk::files::DiskFile;
use quorate_base::frame::Predecessor;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::{Generation, Position, Timestamp};
use quorate_journal::DurableFile;
use quorate_journal::segment::header::{Content, SegmentHeader};
use quorate_journal::segment::reader::proof::narrow;
use quorate_journal::segment::reader::{Cause, FileBytes, FrameWalker, ReadFailure};

/// Called with the size of each piece of work. It may block, or return an error to abort the work.
pub(super) type Pace<'a> = &'a mut dyn FnMut(usize) -> io::Result<()>;

/// Bytes that are copied or read between two calls of a [`Pace`].
pub(super) const PIECE_BYTES: usize = 256 * 1024;

pub(super) fn open(path: &Path) -> io::Result<DiskFile> {
    File::open(path).map(DiskFile::of)
}

/// The header of `file`, if it is the segment at `base` of any log.
pub(super) fn header(file: &impl DurableFile, base: Position) -> io::Result<Option<SegmentHeader>> {
    let mut page = [0; SEGMENT_HEADER_BYTES];
    let read = file.read_at(&mut page, 0)?;
    let header = SegmentHeader::decode(&page[..read]).ok();
    Ok(header.filter(|it| it.content == Content::Segment && it.before.position == base))
}

/// The valid frames at the start of a segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Frames {
    pub(super) header: SegmentHeader,
    /// The end, the generation and the time of the last of them.
    pub(super) end: Predecessor,
    pub(super) generation: Generation,
    pub(super) time: Timestamp,
}

impl Frames {
    /// Follows the checksum chain through the whole segment.
    pub(super) fn read(
        file: &impl DurableFile,
        header: SegmentHeader,
        pace: Pace<'_>,
    ) -> io::Result<Self> {
        Self::between(file, header, header.before, end_of(&header), pace)
    }

    fn between(
        file: &impl DurableFile,
        header: SegmentHeader,
        from: Predecessor,
        limit: Position,
        pace: Pace<'_>,
    ) -> io::Result<Self> {
        let bytes = FileBytes { base: header.before.position, file };
        let mut walker = FrameWalker::new(bytes, header.segment_bytes, from);
        let mut frames =
            Self { header, end: from, generation: header.generation, time: Timestamp(0) };
        let mut paced = from.position;
        loop {
            match walker.next_frame(limit) {
                Ok(Some(found)) => {
                    if let Some(opened) = found.leadership(frames.generation) {
                        frames.generation = opened.generation;
                    }
                    frames.time = found.header.timestamp();
                }
                Err(ReadFailure { cause: Cause::Host(error), .. }) => return Err(error),
                Ok(None) | Err(_) => return Ok(frames),
            }
            frames.end = walker.before();
            if frames.end.position.since(paced) >= PIECE_BYTES as u64 {
                pace(PIECE_BYTES)?;
                paced = frames.end.position;
            }
        }
    }

    /// Whether the frames fill the segment. Otherwise the file is damaged.
    pub(super) fn is_complete(&self) -> bool {
        self.end.position == end_of(&self.header)
    }

    /// Whether a later segment can belong to the same history. Across a gap or damage, only the
    /// generation shows that.
    pub(super) fn may_precede(&self, later: &SegmentHeader) -> bool {
        let is_next = self.is_complete() && self.end.position == later.before.position;
        self.header.group == later.group
            && if is_next { self.end == later.before } else { self.generation == later.generation }
    }

    /// Whether `other` is an intact segment that has all these frames.
    pub(super) fn are_in(&self, other: &impl DurableFile, pace: Pace<'_>) -> io::Result<bool> {
        let SegmentHeader { group, segment_bytes, before, .. } = self.header;
        let is_alike = |it: &SegmentHeader| {
            (it.group, it.segment_bytes, it.before) == (group, segment_bytes, before)
        };
        let Some(theirs) = header(other, before.position)?.filter(is_alike) else {
            return Ok(false);
        };
        let shared = Self::between(other, theirs, before, self.end.position, pace)?.end;
        Ok(shared == self.end
            && Self::between(other, theirs, shared, end_of(&theirs), pace)?.is_complete())
    }
}

/// Whether the segment in `file` ends with the frame before `next`. Reads only the last pages, and
/// may miss a match if a command itself contains frames.
pub(super) fn leads_to(
    file: &impl DurableFile,
    header: SegmentHeader,
    next: &SegmentHeader,
) -> io::Result<bool> {
    let (bytes, end) = (FileBytes { base: header.before.position, file }, end_of(&header));
    if (header.group, end) != (next.group, next.before.position) {
        return Ok(false);
    }
    let near = narrow(&bytes, header.segment_bytes, header.before, end, |_, _| true)?;
    Ok(Frames::between(file, header, near, end, &mut |_| Ok(()))?.end == next.before)
}

/// Whether two files are equal byte for byte.
pub(super) fn have_same_bytes(
    one: &impl DurableFile,
    other: &impl DurableFile,
    pace: Pace<'_>,
) -> io::Result<bool> {
    let (mut ours, mut theirs) = (vec![0; PIECE_BYTES], vec![0; PIECE_BYTES]);
    let mut offset = 0;
    loop {
        let (read, their_read) =
            (one.read_at(&mut ours, offset)?, other.read_at(&mut theirs, offset)?);
        if ours[..read] != theirs[..their_read] {
            return Ok(false);
        }
        if read == 0 {
            return Ok(true);
        }
        pace(read)?;
        offset += read as u64;
    }
}

pub(super) fn end_of(header: &SegmentHeader) -> Position {
    header.before.position.plus(header.segment_bytes)
}
