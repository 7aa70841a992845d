//! Turns a batch's frames into writes, and adds the end marker in a recycled file.

use std::io;

use crate::segment::end_marker::{MARKER_BYTES, marker};
use crate::segment::file::{file_bytes, file_offset, write_zeroes};
use crate::storage::DurableFile;
use quorate_base::types::Position;

const PAGE_BYTES: usize = 4096;

pub(super) struct Appender {
    segment_bytes: u64,
    /// The bases of the entered segments that still hold stale bytes. Recovery leaves none.
    recycled: Vec<Position>,
    buffer: Vec<u8>,
}

impl Appender {
    pub(super) fn new(segment_bytes: u64) -> Self {
        Self { segment_bytes, recycled: Vec::new(), buffer: Vec::new() }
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

    /// Writes frames at `from`. `fills` means that they end the segment, apart from a padding body.
    pub(super) fn write(
        &mut self,
        file: &mut impl DurableFile,
        from: Position,
        frames: &[u8],
        fills: bool,
    ) -> io::Result<()> {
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
}
