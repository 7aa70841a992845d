//! The follower's side of the hot log: bytes are placed as they arrive, and frames are verified in order.
//!
//! # Invariants
//!
//! * A frame is published only if it continues the checksum chain and its term is not above the
//!   sender's. This maintains log matching (Raft §5.3) after the divergence search.
//! * The publish word at the tail stays 0 in memory until its frame is verified.

use zerocopy::FromBytes;

use super::{HotLog, is_noted};
use crate::storage::SegmentMemory;
use quorate_base::frame::payload::TermStart;
use quorate_base::frame::{FrameError, FrameHeader, Kind, check_frame, check_in_place, span};
use quorate_base::limits::{FRAME_ALIGNMENT, FRAME_HEADER_BYTES};
use quorate_base::mutants::Mutant;
use quorate_base::types::{Position, Received, Term};

/// Bytes of the frame of a term start.
const TERM_START_FRAME_BYTES: u64 =
    (FRAME_HEADER_BYTES + size_of::<TermStart>()).next_multiple_of(FRAME_ALIGNMENT) as u64;

/// The result of [`HotLog::verify`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Verification {
    /// The number of frames accepted into the log.
    pub frames: usize,
    /// Set if the frame at the tail is invalid. Its range was zeroed and must be received again.
    pub bad: Option<BadFrame>,
    /// The end that the header of a partly received frame at the tail declares. If that is above the
    /// sender's log, the frame is invalid: call [`HotLog::reopen`].
    pub incomplete: Option<Position>,
}

/// A received frame that failed verification.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BadFrame {
    /// Its position: the start of the range to receive again.
    pub position: Position,
    /// End of that range.
    pub reopened_to: Position,
    /// Why it was rejected.
    pub refusal: Refusal,
}

/// Why a received frame was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// It violates the frame format or the checksum chain.
    #[error("{0}")]
    Frame(#[source] FrameError),
    /// Its term is newer than the sender's.
    #[error("the frame has term {found}, but its sender leads term {highest}")]
    TermAhead {
        /// The frame's term.
        found: Term,
        /// The highest term that the sender's log can contain.
        highest: Term,
    },
    /// It ends above the sender's log. The caller detects this case.
    #[error("the frame ends after the sender's log")]
    BeyondSender,
}

impl<M: SegmentMemory> HotLog<M> {
    /// Copies received bytes to their position. Use it only for ranges that are still missing. Panics
    /// unless the range lies between the tail and [`HotLog::end_of_room`].
    ///
    /// The publish word at the tail is held in `frontier` until its frame is verified, so the segment
    /// never shows an unverified frame.
    pub fn place(&mut self, from: Position, bytes: &[u8]) {
        if self.claimed.is_some() {
            self.drop_claim();
        }
        let tail = self.tail.position;
        assert!(from >= tail && from.plus(bytes.len() as u64) <= self.end_of_room());
        let mut at = from;
        let mut rest = bytes;
        let word = tail.plus(4).0.saturating_sub(from.0).min(rest.len() as u64) as usize;
        if word > 0 {
            let (early, late) = rest.split_at(word);
            self.frontier[from.since(tail) as usize..][..word].copy_from_slice(early);
            (at, rest) = (at.plus(word as u64), late);
        }
        while !rest.is_empty() {
            let offset = self.offset(at);
            let here = (self.segments.bytes() - offset).min(rest.len() as u64);
            let (now, later) = rest.split_at(here as usize);
            let slot = self.segments.at_mut(at).expect("below the end of room");
            slot.memory.bytes_mut(offset, now.len()).copy_from_slice(now);
            slot.dirty_end = slot.dirty_end.max(offset + here);
            (at, rest) = (at.plus(here), later);
        }
    }

    /// Accepts up to `frames_max` whole frames below `received`, as long as they continue the chain and
    /// no term is above `highest_term`.
    ///
    /// The body of a padding frame is never sent: the caller counts the rest of the segment as received.
    pub fn verify(
        &mut self,
        received: Received,
        frames_max: usize,
        highest_term: Term,
    ) -> Verification {
        let mut done = Verification { frames: 0, bad: None, incomplete: None };
        while done.frames < frames_max && self.tail.position < received.0 {
            match self.next_frame(received.0, highest_term) {
                Ok(Some(first)) => {
                    done.frames += self.accept_burst(&first, received.0, frames_max - done.frames);
                }
                Ok(None) => break,
                Err(Refusal::Frame(FrameError::Short { needed })) => {
                    done.incomplete = Some(self.tail.position.plus(needed));
                    break;
                }
                Err(refusal) => {
                    done.bad = Some(self.reopen(received, refusal));
                    break;
                }
            }
        }
        done
    }

    /// Zeroes the frame at the tail, which is known to be bad, so that its range can be received again.
    pub fn reopen(&mut self, received: Received, refusal: Refusal) -> BadFrame {
        let position = self.tail.position;
        let word = u32::from_le_bytes(self.frontier);
        let length = match refusal {
            // The length cannot be trusted, so only the header is known to be wrong.
            Refusal::Frame(FrameError::Length { .. }) | Refusal::BeyondSender => 0,
            Refusal::Frame(FrameError::Unpublished) => self.zeros_at_tail(received.0),
            _ => span(word),
        };
        let room = received.0.min(self.end_of_room()).0.saturating_sub(position.0);
        let length = length.max(FRAME_HEADER_BYTES as u64).min(room);
        self.frontier = [0; 4];
        let mut at = position;
        let end = position.plus(length);
        while at < end {
            let offset = self.offset(at);
            let here = (self.segments.bytes() - offset).min(end.since(at));
            let slot = self.segments.at_mut(at).expect("below the end of room");
            slot.memory.bytes_mut(offset, here as usize).fill(0);
            at = at.plus(here);
        }
        BadFrame { position, reopened_to: end, refusal }
    }

    /// Verifies the frame at the tail and returns its header. `None` if more bytes are needed first.
    fn next_frame(
        &self,
        received: Position,
        highest: Term,
    ) -> Result<Option<FrameHeader>, Refusal> {
        let position = self.tail.position;
        let available = received.0.saturating_sub(position.0);
        let Some(slot) = self.segments.at(position) else { return Ok(None) };
        if available < FRAME_HEADER_BYTES as u64 {
            return Ok(None);
        }
        let offset = self.offset(position);
        let available = available.min(self.segments.bytes() - offset) as usize;
        let bytes = slot.memory.bytes(offset, available);
        let word = u32::from_le_bytes(self.frontier);
        let header = match check_frame(self.tail, self.segments.bytes(), word, bytes) {
            Err(FrameError::Chain { .. }) if self.mutants.has(Mutant::SkipChain) => {
                let (header, _) = FrameHeader::read_from_prefix(bytes).expect("it was judged");
                FrameHeader { length: word.into(), ..header }
            }
            judged => judged.map_err(Refusal::Frame)?,
        };
        if header.term() > highest {
            return Err(Refusal::TermAhead { found: header.term(), highest });
        }
        // Accept a new term's padding only once the term start after it has arrived. Alone, its
        // leadership would be unknown, and a divergence search would truncate it.
        let opens = header.kind == Kind::Padding as u8 && header.term() > self.tail.term;
        if opens && received.0 < position.0 + header.frame_span() + TERM_START_FRAME_BYTES {
            return Ok(None);
        }
        Ok(Some(header))
    }

    /// Accepts the verified frame `first` and the valid frames after it, up to one that must start
    /// another burst. One store publishes them, after the publish word that follows the burst has been
    /// moved to `frontier`. Returns their number, at most `frames_max`.
    fn accept_burst(
        &mut self,
        first: &FrameHeader,
        received: Position,
        frames_max: usize,
    ) -> usize {
        let offset = self.offset(self.tail.position);
        if first.kind == Kind::Padding as u8 {
            self.clear_padding_body();
        }
        self.note(*first);
        let (mut after, mut frames) = (self.tail.after(first), 1);
        let (end, step_at) = (received.min(self.here.room_end), self.here.step_at);
        if after.position < end {
            let (segment_bytes, start) = (self.segments.bytes(), self.offset(after.position));
            let mut rest = self.slot().memory.bytes(start, end.since(after.position) as usize);
            while frames < frames_max
                && after.position < step_at
                && let Some(word) = rest.first_chunk().copied().map(u32::from_le_bytes)
                && let Ok(header) = check_in_place(after, segment_bytes, word, rest)
                && header.term() == after.term
                && !is_noted(header.kind)
            {
                rest = &rest[header.frame_span() as usize..];
                (after, frames) = (after.after(header), frames + 1);
            }
        }
        let frontier = self.take_word(after.position);
        let bytes = after.position.since(self.tail.position);
        self.slot().memory.publish_run(offset, first.length(), bytes);
        self.tail = after;
        self.frontier = frontier;
        if after.position >= self.here.room_end {
            self.settle();
        }
        frames
    }

    /// Whether the publish word at the tail is 0, so that recovery after a crash would stop there.
    #[doc(hidden)]
    #[must_use]
    pub fn is_terminated(&self) -> bool {
        let tail = self.tail.position;
        self.segments.at(tail).is_none_or(|slot| slot.memory.published(self.offset(tail)) == 0)
    }

    /// Returns the publish word at `position` and zeroes it in memory.
    fn take_word(&mut self, position: Position) -> [u8; 4] {
        let offset = self.offset(position);
        let Some(slot) = self.segments.at_mut(position) else { return [0; 4] };
        let word = slot.memory.published(offset);
        slot.memory.publish(offset, 0);
        word.to_le_bytes()
    }

    /// The number of zero bytes from the tail towards `received`, in whole alignment blocks.
    fn zeros_at_tail(&self, received: Position) -> u64 {
        let position = self.tail.position;
        let Some(slot) = self.segments.at(position) else { return 0 };
        let offset = self.offset(position);
        let available = received.since(position).min(self.segments.bytes() - offset) as usize;
        let bytes = slot.memory.bytes(offset, available);
        let blocks =
            bytes.chunks(FRAME_ALIGNMENT).take_while(|block| block.iter().all(|&b| b == 0));
        blocks.map(|block| block.len() as u64).sum()
    }
}
