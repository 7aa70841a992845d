//! Turns a batch's frames into writes: it adds the end marker in a recycled file, and submits a
//! small batch together with its seal.

use std::io::{self, ErrorKind};

use crate::journal::segment::end_marker::{MARKER_BYTES, marker};
use crate::journal::segment::file::{file_bytes, file_offset, write_zeroes};
use crate::journal::storage::DurableFile;
use crate::types::Position;

const SECTOR_BYTES: usize = 512;
const PAGE_BYTES: usize = 4096;
/// Larger batches gain nothing from a joint write, and replay would have to read them from the disk.
const JOINT_BYTES_MAX: usize = 16 * 1024;
/// Joint writes start after this many small batches in a row. They bypass the page cache, so the
/// next ordinary write must read two pages back.
const STREAK_MIN: u32 = 16;

/// The use of [`DurableFile::write_together`].
#[derive(Debug, Default)]
pub(crate) struct JointWrites {
    pub(crate) wanted: bool,
    /// Why the storage cannot do them. They are not tried again.
    pub(crate) refusal: Option<io::Error>,
    /// Batches written in this way.
    pub(crate) batches: u64,
}

pub(super) struct Appender {
    segment_bytes: u64,
    /// The bases of the entered segments that still hold stale bytes. Recovery leaves none.
    recycled: Vec<Position>,
    pub(super) joint: JointWrites,
    streak: u32,
    /// The end of the last batch, if it was a joint write. `buffer` then holds its partial sector.
    joint_end: Option<Position>,
    buffer: Vec<u8>,
}

impl Appender {
    pub(super) fn new(segment_bytes: u64) -> Self {
        let (recycled, joint, buffer) = (Vec::new(), JointWrites::default(), Vec::new());
        Self { segment_bytes, recycled, joint, streak: 0, joint_end: None, buffer }
    }

    /// Notes whether the segment that the log now enters is recycled.
    pub(super) fn enter(&mut self, file: &impl DurableFile, base: Position) {
        let mut first = [0; MARKER_BYTES];
        let read = file.read_at(&mut first, file_offset(base, base));
        // A marker does no harm in a zeroed file, so any doubt counts as recycled.
        if read.is_err() || first != [0; MARKER_BYTES] {
            self.recycled.push(base);
        }
    }

    /// Notes a write that did not pass through this appender.
    pub(super) fn interrupt(&mut self) {
        (self.streak, self.joint_end) = (0, None);
    }

    /// Writes frames at `from`. `fills` means that they end the segment, apart from a padding body.
    pub(super) fn write(
        &mut self,
        file: &mut impl DurableFile,
        from: Position,
        frames: &[u8],
        fills: bool,
    ) -> io::Result<()> {
        let small = frames.len() <= JOINT_BYTES_MAX;
        (self.streak, self.joint_end) =
            (if small { self.streak.saturating_add(1) } else { 0 }, None);
        let (base, to) = (from.segment_base(self.segment_bytes), from.plus(frames.len() as u64));
        let (offset, end) = (file_offset(base, from), file_offset(base, to));
        if !self.recycled.contains(&base) {
            return file.write_at(frames, offset);
        }
        if fills {
            self.recycled.retain(|&recycled| recycled != base);
            write_zeroes(file, end, file_bytes(self.segment_bytes))?;
            return file.write_at(frames, offset);
        }
        // The marker's page goes first, so that a process crash always leaves a marker. It is written
        // to its end, so that the kernel need not read the stale page.
        let in_page = end as usize % PAGE_BYTES;
        let (body, last) = frames.split_at(frames.len().saturating_sub(in_page));
        self.buffer.clear();
        self.buffer.extend_from_slice(last);
        self.buffer.extend_from_slice(&marker(to));
        self.buffer.resize(last.len() + PAGE_BYTES - in_page, 0);
        file.write_at(&self.buffer, offset + body.len() as u64)?;
        if body.is_empty() { Ok(()) } else { file.write_at(body, offset) }
    }

    /// Writes frames that neither start nor end their segment together with `seal`, a sector and its
    /// offset. Returns false if the caller must write both in the ordinary way.
    pub(super) fn write_jointly(
        &mut self,
        file: &mut impl DurableFile,
        from: Position,
        frames: &[u8],
        seal: (&[u8], u64),
    ) -> io::Result<bool> {
        let allowed = self.joint.wanted && self.joint.refusal.is_none();
        if !allowed || self.streak < STREAK_MIN || frames.len() > JOINT_BYTES_MAX {
            return Ok(false);
        }
        let (base, to) = (from.segment_base(self.segment_bytes), from.plus(frames.len() as u64));
        let head = from.0 as usize % SECTOR_BYTES;
        let offset = file_offset(base, from) - head as u64;
        if self.joint_end.take() != Some(from) {
            self.buffer.resize(head, 0);
            if file.read_at(&mut self.buffer, offset).ok() != Some(head) {
                return Ok(false);
            }
        }
        self.buffer.extend_from_slice(frames);
        let end = self.buffer.len();
        if self.recycled.contains(&base) {
            self.buffer.extend_from_slice(&marker(to));
        }
        self.buffer.resize(self.buffer.len().next_multiple_of(SECTOR_BYTES), 0);
        match file.write_together(&[(&self.buffer, offset), seal]) {
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                self.joint.refusal = Some(error);
                return Ok(false);
            }
            written => written?,
        }
        self.buffer.truncate(end);
        self.buffer.drain(..end - end % SECTOR_BYTES);
        self.joint_end = Some(to);
        self.joint.batches += 1;
        Ok(true)
    }
}
