//! The leader's side of the hot log: frames are written in place.

use super::{Claim, Here, HotLog};
use crate::storage::SegmentMemory;
use quorate_base::frame::{FrameHeader, Kind, Predecessor, crc, span};
use quorate_base::limits::{FRAME_ALIGNMENT, FRAME_HEADER_BYTES};
use quorate_base::types::{Position, Sequence, Term, Timestamp};

/// Bytes of a publish word.
const WORD_BYTES: usize = 4;

/// A frame that was appended to the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Appended {
    /// The position at which it starts.
    pub position: Position,
    /// Its entry number.
    pub sequence: Sequence,
    /// Its end, where the next frame starts.
    pub end: Position,
}

/// Why no space could be claimed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ClaimError {
    /// The payload exceeds the maximum frame size.
    #[error("a payload of {payload_bytes} bytes, at most {limit} fit in a frame")]
    TooLong {
        /// The requested payload size.
        payload_bytes: usize,
        /// The maximum payload size, in bytes.
        limit: usize,
    },
    /// The next segment is not ready: try again.
    #[error("no segment is ready after position {position}")]
    NoRoom {
        /// The end of the log.
        position: Position,
    },
}

/// Consecutive frames that are published together: see [`HotLog::append_burst`].
#[derive(Debug)]
pub struct Burst<'a> {
    /// The rest of the segment, from `tail`.
    room: &'a mut [u8],
    tail: Predecessor,
    timestamp: Timestamp,
    /// No frame of the burst starts at or after this position, which the index must record.
    step_at: Position,
    payload_bytes_max: usize,
    /// The length of the first frame, which is stored last. 0 while the burst is empty.
    first: u32,
}

impl Burst<'_> {
    /// Appends a command or batch whose payload `fill` writes. Returns false, and appends nothing,
    /// if it must start another burst.
    #[inline(always)]
    pub fn push(&mut self, kind: Kind, payload_bytes: usize, fill: impl FnOnce(&mut [u8])) -> bool {
        self.push_packed(kind, 0, payload_bytes, fill)
    }

    /// As [`Burst::push`], for a [packed](quorate_base::frame::run) frame with `further` commands after the first.
    #[inline(always)]
    pub fn push_packed(
        &mut self,
        kind: Kind,
        further: u8,
        payload_bytes: usize,
        fill: impl FnOnce(&mut [u8]),
    ) -> bool {
        let before = self.tail;
        if payload_bytes > self.payload_bytes_max || before.position >= self.step_at {
            return false;
        }
        let length = (FRAME_HEADER_BYTES as u32).wrapping_add(payload_bytes as u32);
        let span = span(length) as usize;
        if span > self.room.len() {
            return false;
        }
        let room = core::mem::take(&mut self.room);
        let end = room.len().min(span + WORD_BYTES);
        clear_end(&mut room[FRAME_HEADER_BYTES..end]);
        let (frame, rest) = room.split_at_mut(span);
        let frame = &mut frame[..length as usize];
        fill(&mut frame[FRAME_HEADER_BYTES..]);
        let last = Sequence(before.sequence.next().0 + u64::from(further));
        let mut header = FrameHeader::new(length, kind, before.term, last, self.timestamp);
        header.flags = further;
        self.tail = write_header(frame, &header, before);
        if self.first == 0 {
            self.first = length;
        } else {
            frame[..WORD_BYTES].copy_from_slice(&length.to_le_bytes());
        }
        self.room = rest;
        true
    }
}

/// Zeroes the alignment fill of a frame's body and the next publish word, before the payload is
/// written. A whole block is cheaper than the few bytes that they take.
#[inline(always)]
fn clear_end(body: &mut [u8]) {
    if let Some(end) = body.last_chunk_mut::<{ FRAME_ALIGNMENT + WORD_BYTES }>() {
        *end = [0; FRAME_ALIGNMENT + WORD_BYTES];
    } else {
        body.fill(0);
    }
}

/// Writes the header, except its publish word, in front of the payload in `frame`. Returns the new
/// end of the log.
#[inline(always)]
fn write_header(frame: &mut [u8], header: &FrameHeader, before: Predecessor) -> Predecessor {
    let (head, payload) = frame.split_at_mut(FRAME_HEADER_BYTES);
    let chain = crc::chain(before.chain, header, before.position, payload);
    let [first, sequence, timestamp] = header.words();
    head[4..8].copy_from_slice(&chain.0.to_le_bytes());
    head[8..16].copy_from_slice(&first.to_le_bytes());
    head[16..24].copy_from_slice(&sequence.to_le_bytes());
    head[24..32].copy_from_slice(&timestamp.to_le_bytes());
    let position = before.position.plus(header.frame_span());
    Predecessor { position, sequence: header.sequence(), term: header.term(), chain }
}

impl<M: SegmentMemory> HotLog<M> {
    /// Appends the commands that `write` pushes, and publishes them with one store: after a crash
    /// the log has all of them or none. The first push always succeeds if its payload has
    /// `first_bytes`, and `write` must make it.
    ///
    /// # Errors
    /// The first payload does not fit; nothing has changed.
    #[inline(always)]
    pub fn append_burst(
        &mut self,
        term: Term,
        timestamp: Timestamp,
        first_bytes: usize,
        write: impl FnOnce(&mut Burst<'_>),
    ) -> Result<(), ClaimError> {
        assert!(term >= self.tail.term);
        if self.claimed.is_some() {
            self.drop_claim();
        }
        let (_, pads) = self.place_for(first_bytes)?;
        if pads {
            self.pad(term, timestamp);
        }
        if self.tail.position >= self.here.step_at {
            self.step();
        }
        let (start, tail) = (self.tail.position, Predecessor { term, ..self.tail });
        let Here { room_end, step_at, .. } = self.here;
        let (offset, payload_bytes_max) = (self.offset(tail.position), self.payload_bytes_max);
        let memory = &mut self.slot().memory;
        let room = memory.bytes_mut(offset, room_end.since(tail.position) as usize);
        let mut burst = Burst { room, tail, timestamp, step_at, payload_bytes_max, first: 0 };
        write(&mut burst);
        let Burst { tail, first, .. } = burst;
        assert!(first != 0, "a burst has a frame");
        memory.publish_run(offset, first, tail.position.since(start));
        self.advance(tail);
        Ok(())
    }

    /// The rest of the current segment, from where the next payload starts. A caller that writes there must next call
    /// [`HotLog::append_mixed`].
    #[doc(hidden)]
    #[inline]
    pub fn unwritten(&mut self) -> &mut [u8] {
        let start = self.tail.position.plus(FRAME_HEADER_BYTES as u64);
        if start >= self.here.room_end {
            return &mut [];
        }
        let length = self.payload_bytes_max.min(self.here.room_end.since(start) as usize);
        let offset = self.offset(start);
        self.slot().memory.bytes_mut(offset, length)
    }
    /// Appends the commands of several sessions that were written to [`HotLog::unwritten`].
    #[doc(hidden)]
    pub fn append_mixed(
        &mut self,
        term: Term,
        timestamp: Timestamp,
        further: u8,
        payload_bytes: usize,
    ) {
        assert!(term >= self.tail.term);
        self.drop_claim();
        let length = (FRAME_HEADER_BYTES + payload_bytes) as u32;
        // The alignment fill, and the next publish word if the segment has one.
        let offset = self.offset(self.tail.position);
        let from = offset + u64::from(length);
        let to = self.segments.bytes().min(offset + span(length) + WORD_BYTES as u64);
        self.slot().memory.bytes_mut(from, (to - from) as usize).fill(0);
        let last = Sequence(self.tail.sequence.next().0 + u64::from(further));
        let header = FrameHeader::new(length, Kind::Command, term, last, timestamp);
        self.seal(header.with_mixed_commands(further), payload_bytes);
    }

    /// The largest payload in bytes, limited by both the frame size and the segment size.
    #[must_use]
    pub fn payload_bytes_max(&self) -> usize {
        self.payload_bytes_max
    }

    /// Whether a payload of this size can be appended now.
    #[must_use]
    pub fn room_for(&self, payload_bytes: usize) -> bool {
        self.place_for(payload_bytes).is_ok()
    }

    /// Reserves space for the next frame's payload, to be written in place. [`HotLog::commit`] appends the
    /// frame. Without that call the log is unchanged, and the next claim reuses the space.
    ///
    /// # Errors
    /// [`ClaimError`]; nothing has changed.
    #[inline]
    pub fn claim(&mut self, payload_bytes: usize) -> Result<&mut [u8], ClaimError> {
        if self.claimed.is_some() {
            self.drop_claim();
        }
        let (place, pads) = self.place_for(payload_bytes)?;
        let span = span((FRAME_HEADER_BYTES + payload_bytes) as u32);
        self.claimed = Some(Claim { payload_bytes, pads });
        let offset = self.offset(place);
        let last = offset + span == self.segments.bytes();
        let number = if pads { self.segments.number(place) } else { self.here.number };
        let memory = &mut self.segments.numbered(number).memory;
        let body = span as usize - FRAME_HEADER_BYTES + if last { 0 } else { WORD_BYTES };
        let body = memory.bytes_mut(offset + FRAME_HEADER_BYTES as u64, body);
        clear_end(body);
        Ok(&mut body[..payload_bytes])
    }

    /// Appends the claimed payload as a frame. This is not a Raft commit. Panics if nothing is claimed,
    /// if `kind` is padding, or if `term` is older than the last frame's.
    #[inline]
    pub fn commit(&mut self, kind: Kind, term: Term, timestamp: Timestamp) -> Appended {
        let claim = self.claimed.take().expect("commit follows claim");
        assert!(kind != Kind::Padding && term >= self.tail.term);
        if claim.pads {
            self.pad(term, timestamp);
        }
        let sequence = self.tail.sequence.next();
        let length = (FRAME_HEADER_BYTES + claim.payload_bytes) as u32;
        let position = self.tail.position;
        self.seal(FrameHeader::new(length, kind, term, sequence, timestamp), claim.payload_bytes);
        Appended { position, sequence, end: self.tail.position }
    }

    /// Claims, copies `parts` one after the other, and commits.
    ///
    /// # Errors
    /// [`ClaimError`]; nothing has changed.
    pub fn append(
        &mut self,
        kind: Kind,
        term: Term,
        timestamp: Timestamp,
        parts: &[&[u8]],
    ) -> Result<Appended, ClaimError> {
        let length = parts.iter().map(|part| part.len()).sum();
        let mut space = self.claim(length)?;
        for part in parts {
            let (here, rest) = space.split_at_mut(part.len());
            here.copy_from_slice(part);
            space = rest;
        }
        Ok(self.commit(kind, term, timestamp))
    }

    /// The position of the next frame, and whether the current segment must be padded first.
    #[inline]
    fn place_for(&self, payload_bytes: usize) -> Result<(Position, bool), ClaimError> {
        let limit = self.payload_bytes_max;
        if payload_bytes > limit {
            return Err(ClaimError::TooLong { payload_bytes, limit });
        }
        let position = self.tail.position;
        let span = span((FRAME_HEADER_BYTES + payload_bytes) as u32);
        if position.plus(span) <= self.here.room_end {
            return Ok((position, false));
        }
        let next = self.here.room_end;
        if next > position && self.segments.at(next).is_some() {
            return Ok((next, true));
        }
        Err(ClaimError::NoRoom { position })
    }

    /// Abandons a claim, and marks its space as dirty so that it is zeroed later.
    #[cold]
    pub(super) fn drop_claim(&mut self) {
        let Some(claim) = self.claimed.take() else { return };
        let place = if claim.pads { self.here.room_end } else { self.tail.position };
        let end = self.offset(place) + span((FRAME_HEADER_BYTES + claim.payload_bytes) as u32);
        if let Some(slot) = self.segments.at_mut(place) {
            slot.dirty_end = slot.dirty_end.max(end);
        }
    }

    /// Appends a padding frame that fills the rest of the segment.
    #[cold]
    fn pad(&mut self, term: Term, timestamp: Timestamp) {
        let left = self.segments.bytes() - self.offset(self.tail.position);
        let sequence = self.tail.sequence;
        self.clear_padding_body();
        self.seal(FrameHeader::new(left as u32, Kind::Padding, term, sequence, timestamp), 0);
    }

    /// Zeroes the body of a padding frame at the tail. It is shorter than the frame that did not fit.
    pub(super) fn clear_padding_body(&mut self) {
        let body = self.offset(self.tail.position) + FRAME_HEADER_BYTES as u64;
        let length = (self.segments.bytes() - body) as usize;
        let slot = self.slot();
        slot.memory.bytes_mut(body, length).fill(0);
        slot.dirty_end = slot.dirty_end.min(body);
    }

    /// Writes the header and checksum in front of a payload that is in place, and publishes the frame.
    ///
    /// Crash recovery relies on the store order: the next publish word is 0 before this one is stored.
    /// [`HotLog::claim`] zeroes it. A padding frame has no next word in its segment.
    #[inline(always)]
    fn seal(&mut self, header: FrameHeader, payload_bytes: usize) {
        self.note(header);
        let before = self.tail;
        let offset = self.offset(before.position);
        let memory = &mut self.slot().memory;
        let frame = memory.bytes_mut(offset, FRAME_HEADER_BYTES + payload_bytes);
        let tail = write_header(frame, &header, before);
        memory.publish(offset, header.length());
        self.advance(tail);
    }

    #[inline(always)]
    fn advance(&mut self, tail: Predecessor) {
        (self.tail, self.frontier) = (tail, [0; 4]);
        if tail.position == self.here.room_end {
            self.settle();
        }
    }
}
