//! A ring of contiguous hot segments. A shift and a mask map a position to its segment.

use crate::hot::index::SparseIndex;
use crate::storage::SegmentMemory;
use quorate_base::frame::Predecessor;
use quorate_base::limits::HOT_SEGMENTS_MAX;
use quorate_base::types::Position;

/// The segments, oldest first.
#[derive(Clone, Hash)]
pub(super) struct Segments<M> {
    /// Payload bytes of a segment. `shift` is its base-2 logarithm, and `mask` extracts an offset.
    bytes: u64,
    shift: u32,
    mask: u64,
    /// The segment at `base` has the index `base / bytes`, modulo the ring's length.
    ring: Box<[Entry<M>; HOT_SEGMENTS_MAX]>,
    oldest: Position,
    count: usize,
}

/// A ring element. Its size is a power of two, so indexing needs only a shift.
#[derive(Clone, Hash)]
#[repr(align(128))]
struct Entry<M> {
    /// Reused for the next segment in this element, so it is allocated only once.
    index: SparseIndex,
    slot: Option<Slot<M>>,
}

/// One segment.
#[derive(Clone, Hash)]
pub(super) struct Slot<M> {
    pub(super) base: Position,
    pub(super) memory: M,
    /// This log has written nothing above both this offset and the tail. A reused segment has stale bytes there,
    /// which no reader reaches, because the publish word at the tail is 0.
    pub(super) dirty_end: u64,
    /// The offset of its padding frame.
    pub(super) pad: Option<u64>,
    /// Its header page is filled: a frame was published in it.
    pub(super) entered: bool,
}

impl<M> Segments<M> {
    /// An empty ring for segments of `bytes` payload bytes, a power of two.
    pub(super) fn new(bytes: u64) -> Self {
        let entry = |_| Entry { index: SparseIndex::new(bytes), slot: None };
        let ring = Box::new(core::array::from_fn(entry));
        Self {
            bytes,
            shift: bytes.trailing_zeros(),
            mask: bytes - 1,
            ring,
            oldest: Position(0),
            count: 0,
        }
    }

    /// Bytes of a segment's payload.
    #[inline]
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Lowest position held.
    pub(super) fn base(&self) -> Option<Position> {
        (self.count > 0).then_some(self.oldest)
    }

    /// The end of the newest segment.
    pub(super) fn end(&self) -> Option<Position> {
        (self.count > 0).then(|| self.oldest.plus(self.count as u64 * self.bytes))
    }

    /// Offset of a position in its segment.
    #[inline]
    pub(super) fn offset(&self, position: Position) -> u64 {
        position.0 & self.mask
    }

    /// The segment that holds `position`.
    #[inline]
    pub(super) fn at(&self, position: Position) -> Option<&Slot<M>> {
        let slot = self.ring[self.number(position)].slot.as_ref()?;
        (slot.base == position.segment_base(self.bytes)).then_some(slot)
    }

    /// The mutable form of [`Segments::at`].
    #[inline]
    pub(super) fn at_mut(&mut self, position: Position) -> Option<&mut Slot<M>> {
        let base = position.segment_base(self.bytes);
        let slot = self.ring[self.number(position)].slot.as_mut()?;
        (slot.base == base).then_some(slot)
    }

    /// The number of the segment that holds `position`, for [`Segments::numbered`].
    #[inline]
    pub(super) fn number(&self, position: Position) -> usize {
        (position.0 >> self.shift) as usize % HOT_SEGMENTS_MAX
    }

    /// The segment with this number. Panics if the ring has none.
    #[inline]
    pub(super) fn numbered(&mut self, number: usize) -> &mut Slot<M> {
        self.ring[number % HOT_SEGMENTS_MAX].slot.as_mut().expect("a segment that is held")
    }

    /// The sparse index of the segment at `position`. If the ring does not hold that segment, the
    /// index is empty or belongs to another one.
    #[inline]
    pub(super) fn index(&self, position: Position) -> &SparseIndex {
        &self.ring[self.number(position)].index
    }

    /// Records a frame in the index. Returns the position at which the next index entry is due.
    pub(super) fn record(&mut self, before: Predecessor) -> Position {
        let number = self.number(before.position);
        let index = &mut self.ring[number].index;
        index.record(before);
        index.next()
    }

    /// Removes the index entries at or above `position` from the segment that holds `within`.
    pub(super) fn truncate_index(&mut self, within: Position, position: Position) {
        self.ring[self.number(within)].index.truncate(position);
    }

    /// Adds the next segment. The first one may have any base.
    pub(super) fn push(&mut self, slot: Slot<M>) {
        assert!(self.count < HOT_SEGMENTS_MAX && self.end().is_none_or(|end| end == slot.base));
        if self.count == 0 {
            self.oldest = slot.base;
        }
        self.count += 1;
        let number = self.number(slot.base);
        self.ring[number].slot = Some(slot);
    }

    pub(super) fn pop_oldest(&mut self) -> Option<Slot<M>> {
        let number = self.number(self.oldest);
        let slot = self.ring[number].slot.take()?;
        self.ring[number].index.clear();
        self.oldest = self.oldest.plus(self.bytes);
        self.count -= 1;
        Some(slot)
    }

    /// The segments, oldest first.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Slot<M>> {
        (0..self.count as u64).filter_map(|n| self.at(Position(self.oldest.0 + n * self.bytes)))
    }

    /// The segments, in no particular order.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Slot<M>> {
        self.ring.iter_mut().filter_map(|entry| entry.slot.as_mut())
    }
}

impl<M: SegmentMemory> Slot<M> {
    /// Zeroes the segment from `offset` on; the publish word there first.
    pub(super) fn clear_above(&mut self, offset: u64) {
        if self.dirty_end > offset {
            self.memory.publish(offset, 0);
            self.memory.bytes_mut(offset, (self.dirty_end - offset) as usize).fill(0);
            self.dirty_end = offset;
        }
        self.pad = self.pad.filter(|&pad| pad < offset);
        if offset == 0 && self.entered {
            self.memory.header_mut().fill(0);
            self.entered = false;
        }
    }
}
