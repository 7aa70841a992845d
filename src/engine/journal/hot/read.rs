//! Reads the hot log below its tail, to send, apply and seek. Slices point into the segments' memory.

use zerocopy::FromBytes;

use super::HotLog;
use crate::storage::SegmentMemory;
use quorate_base::frame::{FrameHeader, Kind, Predecessor};
use quorate_base::limits::FRAME_HEADER_BYTES;
use quorate_base::types::{Position, Sequence};

/// One contiguous piece of the log, to be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Chunk<'a> {
    /// The log bytes, without the body of a padding frame.
    pub bytes: &'a [u8],
    /// The last frame is padding, so the range continues as zeros to the end of the segment.
    pub pads: bool,
    /// The first position after the chunk, including any padding.
    pub next: Position,
}

impl<M: SegmentMemory> HotLog<M> {
    /// At most `max` bytes starting at `from`, below both `to` and the tail. A chunk ends at a segment
    /// boundary or after a padding header; inside padding it is empty and has `pads` set. `None` if the
    /// range is empty or `from` is not in memory.
    #[must_use]
    pub fn chunk(&self, from: Position, to: Position, max: usize) -> Option<Chunk<'_>> {
        let to = to.min(self.tail.position);
        if from >= to {
            return None;
        }
        let slot = self.segments.at(from)?;
        let segment_end = slot.base.plus(self.segments.bytes());
        let offset = self.offset(from);
        let length = to.min(segment_end).since(from).min(max as u64);
        let body = slot.pad.map(|pad| pad + FRAME_HEADER_BYTES as u64);
        if let Some(body) = body
            && offset + length >= body
        {
            let length = body.saturating_sub(offset) as usize;
            let bytes = if length == 0 { &[] } else { slot.memory.bytes(offset, length) };
            return Some(Chunk { bytes, pads: true, next: segment_end });
        }
        let bytes = slot.memory.bytes(offset, length as usize);
        Some(Chunk { bytes, pads: false, next: from.plus(length) })
    }

    /// The position, header and payload of each frame from `from`, a frame boundary, up to `to`. Padding
    /// frames are included, with an empty payload.
    ///
    /// These are the stored frames, so one may be a whole run: see [`FrameHeader::is_run`].
    /// [`Walker`](crate::segment::reader::Walker) returns single commands.
    #[must_use]
    pub fn frames(&self, from: Position, to: Position) -> Frames<'_, M> {
        Frames { log: self, rest: &[], at: from, to: to.min(self.tail.position) }
    }

    /// The predecessor of the frame at `position`. `None` if that is not a frame boundary or not in
    /// memory. Walks at most one interval of the sparse index.
    #[must_use]
    pub fn predecessor_at(&self, position: Position) -> Option<Predecessor> {
        if position == self.tail.position {
            return Some(self.tail);
        }
        self.segments.at(position)?;
        let mut before = self.segments.index(position).at_or_below(position)?;
        while before.position < position {
            before = before.after(&self.header_at(before.position)?);
        }
        (before.position == position).then_some(before)
    }

    /// The position of the frame with entry `sequence`. `None` if it is not in memory or not yet written.
    #[must_use]
    pub fn seek_sequence(&self, sequence: Sequence) -> Option<Position> {
        if sequence > self.tail.sequence || sequence == Sequence(0) {
            return None;
        }
        let bases = self.segments.iter().rev().map(|slot| slot.base);
        let mut indexes = bases.map(|base| self.segments.index(base));
        let mut before = indexes.find_map(|index| index.before_sequence(sequence))?;
        loop {
            let position = before.position;
            before = before.after(&self.header_at(position)?);
            if before.sequence >= sequence {
                return Some(position);
            }
        }
    }

    /// The header at a position where a frame of this log starts.
    #[inline]
    fn header_at(&self, position: Position) -> Option<FrameHeader> {
        if position >= self.tail.position {
            return None;
        }
        let memory = &self.segments.at(position)?.memory;
        let bytes = memory.bytes(self.offset(position), FRAME_HEADER_BYTES);
        FrameHeader::read_from_bytes(bytes).ok()
    }
}

/// Frames of a log in order: [`HotLog::frames`].
#[derive(Debug)]
pub struct Frames<'a, M> {
    log: &'a HotLog<M>,
    /// The log from `at` to its tail or the end of that segment; empty until it is looked up.
    rest: &'a [u8],
    at: Position,
    to: Position,
}

impl<'a, M: SegmentMemory> Iterator for Frames<'a, M> {
    type Item = (Position, FrameHeader, &'a [u8]);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.at >= self.to {
            return None;
        }
        let position = self.at;
        if self.rest.is_empty() {
            let log = self.log;
            let offset = log.offset(position);
            let length = log.tail.position.since(position).min(log.segments.bytes() - offset);
            self.rest = log.segments.at(position)?.memory.bytes(offset, length as usize);
        }
        let (header, _) = FrameHeader::read_from_prefix(self.rest).ok()?;
        let (frame, rest) = self.rest.split_at(header.frame_span() as usize);
        self.rest = rest;
        let payload = if header.kind == Kind::Padding as u8 {
            &[]
        } else {
            &frame[FRAME_HEADER_BYTES..header.length() as usize]
        };
        self.at = position.plus(header.frame_span());
        Some((position, header, payload))
    }
}
