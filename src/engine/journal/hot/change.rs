//! Adds and retires hot segments, and truncates the hot log.

use core::fmt;

use zerocopy::FromBytes;

use super::HotLog;
use super::segments::Slot;
use crate::storage::SegmentMemory;
use quorate_base::frame::{FrameHeader, Kind, Predecessor};
use quorate_base::limits::{FRAME_HEADER_BYTES, HOT_SEGMENTS_MAX, HOT_WINDOWS_MIN};
use quorate_base::types::Position;

/// A segment that could not be added.
#[derive(Debug, thiserror::Error)]
#[error("cannot add the segment: {reason}")]
pub struct AddError<M> {
    /// The segment's memory, returned to the caller.
    pub memory: M,
    /// Why it was rejected.
    pub reason: AddRefusal,
}

/// Why a segment was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AddRefusal {
    /// It does not follow the last segment, or it is the first and starts above the tail's segment.
    Base {
        /// The required base. For the first segment, the highest allowed base.
        expected: Position,
    },
    /// Its payload size is not the group's segment size.
    Size {
        /// Its actual payload size.
        payload_bytes: u64,
    },
    /// The log already holds the maximum number of segments.
    Full,
    /// It lies below the tail, and its header page is missing or invalid.
    Header,
    /// It starts below the tail, and its frames are not consistent with the tail.
    Content {
        /// The first inconsistent position.
        position: Position,
    },
}

impl fmt::Display for AddRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Base { expected } => write!(f, "the segment at {expected} comes next"),
            Self::Size { payload_bytes } => {
                write!(f, "a payload of {payload_bytes} bytes is not the cluster's segment size")
            }
            Self::Full => write!(f, "{HOT_SEGMENTS_MAX} segments are already in memory"),
            Self::Header => write!(f, "its header page is missing or invalid"),
            Self::Content { position } => {
                write!(f, "its frames do not lead to the end of the log: stopped at {position}")
            }
        }
    }
}

/// Why the log was not truncated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TruncationError {
    /// The position is below the part of the log in memory.
    #[error("cannot truncate below position {lowest}, the lowest in memory")]
    BelowHot {
        /// The lowest position in memory.
        lowest: Position,
    },
    /// Above the end of the log.
    #[error("cannot truncate above position {tail}, the end of the log")]
    AboveTail {
        /// End of the log.
        tail: Position,
    },
    /// A different frame ends at that position, or it is not a frame boundary.
    #[error(
        "cannot truncate: {}",
        own.map_or("no frame starts there".to_owned(), |own| format!("a different frame, of term {}, ends there", own.term))
    )]
    OtherLog {
        /// This log's predecessor at that position, if it is a frame boundary.
        own: Option<Predecessor>,
    },
}

impl<M: SegmentMemory> HotLog<M> {
    /// Adds the next segment. The first one may start anywhere at or below the tail's segment.
    ///
    /// A segment that starts below the tail must hold the log up to the tail; its bytes above the tail are
    /// zeroed here. In any other segment, the header page and the first publish word must be zero.
    ///
    /// # Errors
    /// [`AddRefusal`], with the memory; nothing has changed.
    pub fn add_segment(&mut self, base: Position, memory: M) -> Result<(), AddError<M>> {
        if let Err(reason) = self.may_add(base, &memory) {
            return Err(AddError { memory, reason });
        }
        let mut slot = Slot { base, memory, dirty_end: 0, pad: None, entered: false };
        if base < self.tail.position
            && let Err(reason) = self.adopt(&mut slot)
        {
            self.segments.truncate_index(base, Position(0));
            return Err(AddError { memory: slot.memory, reason });
        }
        self.segments.push(slot);
        self.settle();
        Ok(())
    }

    fn may_add(&self, base: Position, memory: &M) -> Result<(), AddRefusal> {
        let tail_base = self.tail.position.segment_base(self.segments.bytes());
        let (expected, fits) = match self.segments.end() {
            Some(expected) => (expected, base == expected),
            None => (tail_base, base <= tail_base && self.offset(base) == 0),
        };
        if !fits {
            return Err(AddRefusal::Base { expected });
        }
        if self.segments.count() == HOT_SEGMENTS_MAX {
            return Err(AddRefusal::Full);
        }
        let payload_bytes = memory.payload_bytes();
        if payload_bytes != self.segments.bytes() {
            return Err(AddRefusal::Size { payload_bytes });
        }
        Ok(())
    }

    /// Indexes a segment that already holds frames of the log, up to the tail. Used only at start-up.
    fn adopt(&mut self, slot: &mut Slot<M>) -> Result<(), AddRefusal> {
        let mut before = (self.header.before)(slot.memory.header_mut())
            .filter(|before| before.position == slot.base)
            .ok_or(AddRefusal::Header)?;
        let segment_end = slot.base.plus(self.segments.bytes());
        let end = segment_end.min(self.tail.position);
        while before.position < end {
            let position = before.position;
            let wrong = AddRefusal::Content { position };
            let offset = self.offset(position);
            let header = slot.memory.bytes(offset, FRAME_HEADER_BYTES);
            let header = FrameHeader::read_from_bytes(header).map_err(|_| wrong)?;
            if (header.length() as usize) < FRAME_HEADER_BYTES
                || position.plus(header.frame_span()) > end
                || header.term() < before.term
            {
                return Err(wrong);
            }
            self.segments.record(before);
            if header.kind == Kind::Padding as u8 {
                slot.pad = Some(offset);
                if self.terms.last().is_none_or(|last| last.leadership.term < header.term()) {
                    self.terms.pad(position);
                }
            }
            before = before.after(&header);
        }
        if end == self.tail.position && before != self.tail {
            return Err(AddRefusal::Content { position: before.position });
        }
        slot.entered = true;
        slot.dirty_end = self.segments.bytes();
        if end < segment_end {
            slot.clear_above(self.offset(end));
        }
        Ok(())
    }

    /// Removes the oldest segment if it ends at or below `below`, and at least two windows below the tail.
    /// The caller guarantees that the log below `below` is on disk and no longer needed in memory.
    pub fn retire(&mut self, below: Position) -> Option<(Position, M)> {
        let end = self.segments.base()?.plus(self.segments.bytes());
        let kept = end.plus(HOT_WINDOWS_MIN * self.window_bytes);
        if end > below || kept > self.tail.position {
            return None;
        }
        self.segments.pop_oldest().map(|slot| (slot.base, slot.memory))
    }

    /// Truncates the log after the frame that `at` describes, and zeroes everything above, published or not.
    ///
    /// This is one step of the truncation protocol. Other threads must have stopped reading above `at`.
    ///
    /// # Errors
    /// [`TruncationError`]; nothing has changed.
    pub fn cut(&mut self, at: Predecessor) -> Result<(), TruncationError> {
        if at.position > self.tail.position {
            return Err(TruncationError::AboveTail { tail: self.tail.position });
        }
        if at.position < self.hot_base() {
            return Err(TruncationError::BelowHot { lowest: self.hot_base() });
        }
        let own = self.predecessor_at(at.position);
        if own != Some(at) {
            return Err(TruncationError::OtherLog { own });
        }
        self.drop_claim();
        let old = core::mem::replace(&mut self.tail, at).position;
        let segment_bytes = self.segments.bytes();
        let mut base = at.position.segment_base(segment_bytes);
        while base < old {
            self.segments.truncate_index(base, at.position);
            if let Some(slot) = self.segments.at_mut(base) {
                slot.dirty_end = slot.dirty_end.max(old.since(base).min(segment_bytes));
            }
            base = base.plus(segment_bytes);
        }
        self.terms.cut(at.position);
        self.forget_above_tail();
        Ok(())
    }

    /// Zeroes what this log has written above the tail: data received out of order, and abandoned claims.
    pub fn forget_above_tail(&mut self) {
        self.frontier = [0; 4];
        self.drop_claim();
        self.settle();
        let tail = self.tail.position;
        let segment_bytes = self.segments.bytes();
        for slot in self.segments.iter_mut() {
            if tail < slot.base.plus(segment_bytes) {
                slot.clear_above(tail.0.saturating_sub(slot.base.0));
            }
        }
    }
}
