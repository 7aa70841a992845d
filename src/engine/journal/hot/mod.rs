//! The in-memory end of the log. The core thread appends to it, sends from it, reads it and truncates it.
//!
//! A leader appends frames in place. A follower places the bytes that it receives and then verifies
//! their checksum chain ([`HotLog::place`], [`HotLog::verify`]). Together with the divergence search,
//! the chain replaces the consistency check of `AppendEntries` (Raft §5.3).
//!
//! A frame becomes visible when its *publish word*, the length in its first four bytes, is stored.
//! Both roles publish a *burst* of consecutive frames at a time.
//!
//! # Invariants
//!
//! * There is one writer.
//! * Every frame below the tail continues the checksum chain, and terms never decrease.
//! * The publish word of a burst's first frame is stored last, and the word after the burst is 0. A scan
//!   after a crash therefore stops exactly at the end of a burst.
//! * Nothing here allocates after construction, blocks, or reads a clock.

mod append;
mod change;
mod index;
mod read;
mod receive;
mod segments;
pub mod terms;
#[cfg(test)]
mod tests;

use core::fmt;

use zerocopy::FromBytes;

pub use append::{Appended, Burst, ClaimError};
pub use change::{AddError, AddRefusal, TruncationError};
pub use read::{Chunk, Frames};
pub use receive::{BadFrame, Refusal, Verification};

use self::segments::{Segments, Slot};
use self::terms::{TermSpan, TermStartAt, TermTable};
use super::segment::header::{Content, SegmentHeader};
use super::storage::SegmentMemory;
use quorate_base::frame::payload::TermStart;
use quorate_base::frame::{FrameHeader, Kind, Predecessor};
use quorate_base::limits::{
    FRAME_BYTES_MAX, FRAME_HEADER_BYTES, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN,
};
use quorate_base::mutants::Mutants;
use quorate_base::types::{CutEpoch, Generation, GroupId, Leadership, Position, Term, Verified};

/// The settings of a hot log.
#[derive(Clone, Debug)]
pub struct HotSettings {
    /// Payload bytes of a segment: a power of two, the same on every node of the group.
    pub segment_bytes: u64,
    /// Window of the replication stream, in bytes: at least two of them stay hot below the tail.
    pub window_bytes: u64,
    /// The group that owns the log.
    pub group: GroupId,
    /// The generation of the last frame. Used only while `terms` is empty.
    pub generation: Generation,
    /// How header pages are written and read.
    pub header: HeaderPage,
    /// The term start entries that recovery found, oldest first.
    pub terms: Vec<TermStartAt>,
}

/// The layout of a segment's header page, as two functions.
#[derive(Clone, Copy, Hash, Debug)]
pub struct HeaderPage {
    /// Fills the page of a segment whose first frame is about to be published.
    pub enter: fn(page: &mut [u8], start: &SegmentStart),
    /// Reads the predecessor of the first frame. `None` if the page was never filled.
    pub before: fn(page: &[u8]) -> Option<Predecessor>,
}

impl HeaderPage {
    /// The layout that segment files use: [`SegmentHeader`].
    #[must_use]
    pub const fn standard() -> Self {
        Self { enter: enter_standard, before: before_standard }
    }
}

fn enter_standard(page: &mut [u8], start: &SegmentStart) {
    let header = SegmentHeader {
        content: Content::Segment,
        group: start.group,
        generation: start.generation,
        segment_bytes: start.segment_bytes,
        before: start.before,
        // Only segment files need the epoch: a truncated hot segment is zeroed at once.
        cut_epoch: CutEpoch(0),
    };
    header.encode_into(page);
}

fn before_standard(page: &[u8]) -> Option<Predecessor> {
    let header = SegmentHeader::decode(page).ok()?;
    (header.content == Content::Segment).then_some(header.before)
}

/// What a header page records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentStart {
    /// The group that owns the log.
    pub group: GroupId,
    /// Generation of the last frame before the segment.
    pub generation: Generation,
    /// Bytes of the segment's payload.
    pub segment_bytes: u64,
    /// The predecessor of the first frame. Its position is the segment's base.
    pub before: Predecessor,
}

/// The part of a node's log that its core thread holds in memory.
#[derive(Clone, Hash)]
pub struct HotLog<M> {
    segments: Segments<M>,
    payload_bytes_max: usize,
    window_bytes: u64,
    group: GroupId,
    generation: Generation,
    header: HeaderPage,
    terms: TermTable,
    /// The end of the verified log: the predecessor of the next frame.
    tail: Predecessor,
    /// The received publish word at the tail. It is stored in the segment only once its frame is verified.
    frontier: [u8; 4],
    /// Space handed out by `claim` whose frame has not yet been written.
    claimed: Option<Claim>,
    /// The position of the newest member list appended since the last [`HotLog::take_list`].
    list: Option<Position>,
    /// Cached so that the hot path does not look it up for each frame.
    here: Here,
    /// Planted bugs, which tests use to prove that a violation is detected.
    mutants: Mutants,
}

/// Cached facts about the segment that holds the tail.
#[derive(Clone, Copy, Hash)]
struct Here {
    /// Its index in the ring.
    number: usize,
    /// Its end, or the tail if the segment has not been added yet.
    room_end: Position,
    /// The next frame at or above this position must go through [`HotLog::step`].
    step_at: Position,
}

#[derive(Clone, Copy, Hash)]
struct Claim {
    payload_bytes: usize,
    pads: bool,
}

/// Whether the log keeps track of frames of this kind.
#[inline(always)]
fn is_noted(kind: u8) -> bool {
    const NOTED: u32 =
        1 << Kind::Padding as u8 | 1 << Kind::TermStart as u8 | 1 << Kind::Membership as u8;
    NOTED >> (kind & 31) & 1 != 0
}

impl<M: SegmentMemory> HotLog<M> {
    /// A log that ends at `tail`, without segments yet.
    #[must_use]
    pub fn new(settings: HotSettings, tail: Predecessor) -> Self {
        let segment_bytes = settings.segment_bytes;
        assert!(
            segment_bytes.is_power_of_two()
                && (SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&segment_bytes),
            "a segment of {segment_bytes} bytes"
        );
        Self {
            segments: Segments::new(segment_bytes),
            payload_bytes_max: FRAME_BYTES_MAX.min(segment_bytes as usize) - FRAME_HEADER_BYTES,
            window_bytes: settings.window_bytes,
            group: settings.group,
            generation: settings.generation,
            header: settings.header,
            terms: TermTable::new(settings.terms),
            tail,
            frontier: [0; 4],
            claimed: None,
            list: None,
            here: Here { number: 0, room_end: tail.position, step_at: tail.position },
            mutants: Mutants::NONE,
        }
    }

    /// Enables planted bugs for the simulator.
    pub fn plant(&mut self, mutants: Mutants) {
        self.mutants = mutants;
    }

    /// The end of the log, with everything needed to verify or write the next frame.
    #[must_use]
    pub fn tail(&self) -> Predecessor {
        self.tail
    }

    /// The end of the last verified frame. This is always the tail.
    #[must_use]
    pub fn verified(&self) -> Verified {
        Verified(self.tail.position)
    }

    /// The lowest position in memory, or the tail if there are no segments.
    #[must_use]
    pub fn hot_base(&self) -> Position {
        self.segments.base().unwrap_or(self.tail.position)
    }

    /// The end of the last segment. Nothing can be written at or above it.
    #[must_use]
    pub fn end_of_room(&self) -> Position {
        self.segments.end().unwrap_or(self.tail.position)
    }

    /// The number of segments in memory.
    #[must_use]
    pub fn segments(&self) -> usize {
        self.segments.count()
    }

    /// Bytes of a segment's payload.
    #[must_use]
    pub fn segment_bytes(&self) -> u64 {
        self.segments.bytes()
    }

    /// The end of the frames whose leadership is known. Padding that a new leader wrote before its term
    /// start has no known leadership until that entry follows. Nothing above this position may count as
    /// committed, because the divergence search compares leaderships.
    #[must_use]
    pub fn named_end(&self) -> Position {
        self.terms.unnamed().unwrap_or(self.tail.position)
    }

    /// The position of the newest member list appended since the last call. It may since have been truncated.
    pub fn take_list(&mut self) -> Option<Position> {
        self.list.take()
    }

    /// Whether [`HotLog::take_list`] would return a position.
    #[must_use]
    pub fn has_new_list(&self) -> bool {
        self.list.is_some()
    }

    /// The term starts that are still indexed in memory.
    #[must_use]
    pub fn terms(&self) -> &TermTable {
        &self.terms
    }

    /// The newest leadership in this log at or below `leadership`, and the range of its frames. `None` if
    /// the log has none that old, or if it is no longer indexed in memory.
    #[must_use]
    pub fn latest_at_or_below(&self, leadership: Leadership) -> Option<TermSpan> {
        self.terms.latest_at_or_below(leadership, self.tail.position)
    }

    /// The position below which term starts are only in the segment files. `None` if all are in memory.
    #[must_use]
    pub fn forgot_terms_below(&self) -> Option<Position> {
        self.terms.forgot_below(self.tail.position)
    }

    /// Limits the number of term starts kept in memory, so that tests can exceed it.
    pub fn set_terms_max(&mut self, most: usize) {
        self.terms.set_most(most);
    }

    /// Leadership of the last frame.
    #[must_use]
    pub fn last_leadership(&self) -> Leadership {
        Leadership { generation: self.last_generation(), term: self.tail.term }
    }

    fn last_generation(&self) -> Generation {
        self.terms.last().map_or(self.generation, |start| start.leadership.generation)
    }

    #[inline]
    fn offset(&self, position: Position) -> u64 {
        self.segments.offset(position)
    }

    /// Refreshes `here`. Call it whenever the tail may have changed segment, or its segment was added.
    #[cold]
    fn settle(&mut self) {
        let tail = self.tail.position;
        let held = self.segments.at(tail).map(|slot| slot.base.plus(self.segments.bytes()));
        self.here = Here {
            number: self.segments.number(tail),
            room_end: held.unwrap_or(tail),
            // The next frame always goes through `step`, which sets the real value.
            step_at: tail,
        };
    }

    /// Records a frame in the index and the term table, if they need it, just before it is published.
    #[inline]
    fn note(&mut self, header: FrameHeader) {
        if self.tail.position >= self.here.step_at {
            self.step();
        }
        if is_noted(header.kind) {
            self.note_kind(header);
        }
    }

    /// Handles a frame that is the first of its segment or is due for the sparse index.
    #[cold]
    fn step(&mut self) {
        if self.offset(self.tail.position) == 0 {
            self.enter_segment();
        }
        self.here.step_at = self.segments.record(self.tail);
    }

    #[cold]
    fn note_kind(&mut self, header: FrameHeader) {
        if header.kind == Kind::Padding as u8 {
            let before = self.tail;
            let offset = self.offset(before.position);
            self.slot().pad = Some(offset);
            if header.term() > before.term {
                self.terms.pad(before.position);
            }
        } else if header.kind == Kind::TermStart as u8 {
            self.note_term_start(header.term(), header.length());
        } else {
            self.list = Some(self.tail.position);
        }
    }

    fn note_term_start(&mut self, term: Term, length: u32) {
        let offset = self.offset(self.tail.position) + FRAME_HEADER_BYTES as u64;
        let payload = length as usize - FRAME_HEADER_BYTES;
        let before = self.last_generation();
        let payload = self.slot().memory.bytes(offset, payload);
        // A term start that is too short to hold a generation keeps the previous one.
        let generation = TermStart::read_from_prefix(payload)
            .map_or(before, |(start, _)| Generation::from_u64(start.generation.get()));
        self.terms.push(Leadership { generation, term }, self.tail.position);
    }

    fn enter_segment(&mut self) {
        let start = SegmentStart {
            group: self.group,
            generation: self.last_generation(),
            segment_bytes: self.segments.bytes(),
            before: self.tail,
        };
        let enter = self.header.enter;
        let slot = self.slot();
        enter(slot.memory.header_mut(), &start);
        slot.entered = true;
    }

    /// The tail's segment. Panics if it is not in memory.
    #[inline]
    fn slot(&mut self) -> &mut Slot<M> {
        self.segments.numbered(self.here.number)
    }
}

impl<M> fmt::Debug for HotLog<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HotLog")
            .field("tail", &self.tail)
            .field("hot_base", &self.segments.base())
            .field("segments", &self.segments.count())
            .finish_non_exhaustive()
    }
}
