//! What tells one history of a cluster from another: its recent terms, and where its generations
//! forked. It is replicated state from feature level 4, so it outlasts the log and the messages.
//!
//! # Invariants
//!
//! * Two logs that have an entry of the same term are equal up to that entry (Raft §5.3). A term's
//!   id hashes its start and its predecessor's id, so this also holds if a term number is reused.
//! * Every log of a generation that reached [`Fork::shared`] equals this one up to there.

use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::payload::TermStart;
use super::{FrameHeader, Kind, Predecessor};
use crate::limits::{FRAME_HEADER_BYTES, GENERATIONS_KEPT};
use crate::types::{Generation, Position, Sequence, Timestamp};

pub const TERMS_KEPT: usize = 1024;
/// One more than there are ended generations, for the start of the oldest.
pub const FORKS_KEPT: usize = GENERATIONS_KEPT + 1;
/// A session tag is two digits in this base.
pub const TAG_BASE: u64 = 36;
const TERM_START_BYTES: u64 = super::span((FRAME_HEADER_BYTES + size_of::<TermStart>()) as u32);
const _: () = assert!(
    FRAME_HEADER_BYTES + size_of::<TermStart>() + size_of::<UncertainTail>()
        <= TERM_START_BYTES as usize,
    "followers expect term starts of one size"
);

/// The log entry that published a message. The default stands for an unknown entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stamp {
    pub sequence: Sequence,
    pub time: Timestamp,
}

impl Stamp {
    #[inline]
    #[must_use]
    pub fn is_known(self) -> bool {
        self.sequence.0 != 0
    }
}

/// Identifies the log up to one entry. The default identifies nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Fingerprint {
    /// The id of the entry's term, or 0 if that is not known.
    pub term: u64,
    pub stamp: Stamp,
}

impl Fingerprint {
    pub const BYTES: usize = 24;

    #[inline]
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let words = [self.term, self.stamp.sequence.0, self.stamp.time.0];
        zerocopy::transmute!(words.map(u64::to_be_bytes))
    }

    #[inline]
    pub fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        let words: [[u8; 8]; 3] = zerocopy::transmute!(bytes);
        let [term, sequence, time] = words.map(u64::from_be_bytes);
        Self { term, stamp: Stamp { sequence: Sequence(sequence), time: Timestamp(time) } }
    }
}

/// Follows a [`TermStart`] whose leader may lack committed entries. It measures the end of that
/// leader's log in place of which another leader may have committed other entries.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct UncertainTail {
    entries: U32,
    /// `u32::MAX` stands for the whole log.
    bytes: U32,
}

impl UncertainTail {
    /// The part of a log after the entry `sequence`, which ends at `end`.
    #[must_use]
    pub fn after(sequence: Sequence, end: Position, tail: Predecessor) -> Self {
        let distance = |to: u64, from| u32::try_from(to.saturating_sub(from)).unwrap_or(u32::MAX);
        let entries = distance(tail.sequence.0, sequence.0).into();
        Self { entries, bytes: distance(tail.position.0, end.0).into() }
    }

    /// The entry before this tail, and its end, in a log whose last entry is given likewise.
    #[must_use]
    pub fn start(self, last: Sequence, end: Position) -> (Sequence, Position) {
        if self.bytes.get() == u32::MAX {
            return Default::default();
        }
        let back = |from: u64, distance: U32| from.saturating_sub(distance.get().into());
        (Sequence(back(last.0, self.entries)), Position(back(end.0, self.bytes)))
    }
}

/// A term, or the rest of the term in which feature level 4 began. That one has no base or time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TermRecord {
    /// Never 0.
    pub id: u64,
    pub first: Sequence,
    pub base: Position,
    pub time: Timestamp,
    /// The log's generation. The streams' generation can change without it.
    pub generation: Generation,
}

impl TermRecord {
    #[must_use]
    pub fn to_words(self) -> [u64; 5] {
        [self.id, self.first.0, self.base.0, self.time.0, self.generation.to_u64()]
    }

    #[must_use]
    pub fn from_words([id, first, base, time, generation]: [u64; 5]) -> Self {
        let (first, base, time) = (Sequence(first), Position(base), Timestamp(time));
        Self { id, first, base, time, generation: Generation::from_u64(generation) }
    }
}

/// The generation of a term start, or `None` for any other entry.
#[must_use]
pub fn generation_begun(header: &FrameHeader, payload: &[u8]) -> Option<Generation> {
    let (start, _) = TermStart::ref_from_prefix(payload).ok()?;
    (header.kind() == Some(Kind::TermStart)).then(|| Generation::from_u64(start.generation.get()))
}

/// A change of the log's generation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Succession {
    pub from: Generation,
    pub to: Generation,
}

impl Succession {
    /// The changes between the generations of consecutive terms.
    pub fn between(mut terms: impl Iterator<Item = Generation>) -> impl Iterator<Item = Self> {
        let mut last = terms.next();
        terms.filter_map(move |to| {
            last.replace(to).filter(|it| *it != to).map(|from| Self { from, to })
        })
    }
}

/// A change of the streams' generation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Fork {
    pub ended: Generation,
    /// Its last entry in this log.
    pub last_entry: Sequence,
    /// The last entry that no other leader of that generation can have replaced, and its end.
    pub shared: Sequence,
    pub shared_end: Position,
    pub next: Generation,
    /// The tag in the session names of `next`.
    pub tag: u64,
}

impl Fork {
    #[must_use]
    pub fn to_words(self) -> [u64; 6] {
        let Self { ended, last_entry, shared, shared_end, next, tag } = self;
        [ended.to_u64(), last_entry.0, shared.0, shared_end.0, next.to_u64(), tag]
    }

    pub fn from_words([ended, last_entry, shared, end, next, tag]: [u64; 6]) -> Self {
        let [ended, next] = [ended, next].map(Generation::from_u64);
        let [last_entry, shared] = [last_entry, shared].map(Sequence);
        Self { ended, last_entry, shared, shared_end: Position(end), next, tag }
    }
}

/// The session tag of a first generation, and of those that began below feature level 4.
#[must_use]
pub fn derived_tag(generation: Generation) -> u64 {
    u64::from(generation.counter) % TAG_BASE * TAG_BASE + u64::from(generation.random) % TAG_BASE
}

/// See the [module](self). Both lists are oldest first, and adding to them never allocates.
#[derive(Debug)]
pub struct Lineage {
    terms: Vec<TermRecord>,
    forks: Vec<Fork>,
    /// The id of the newest term, which the core reads for every entry that publishes.
    term_id: u64,
}

impl Default for Lineage {
    fn default() -> Self {
        let (terms, forks) = (Vec::with_capacity(TERMS_KEPT), Vec::with_capacity(FORKS_KEPT));
        Self { terms, forks, term_id: 0 }
    }
}

impl Clone for Lineage {
    fn clone(&self) -> Self {
        let mut clone = Self { term_id: self.term_id, ..Self::default() };
        clone.terms.extend_from_slice(&self.terms);
        clone.forks.extend_from_slice(&self.forks);
        clone
    }
}

impl Lineage {
    #[must_use]
    pub fn terms(&self) -> &[TermRecord] {
        &self.terms
    }

    #[must_use]
    pub fn forks(&self) -> &[Fork] {
        &self.forks
    }

    /// The change of generation with which the newest term began, if it did so.
    #[must_use]
    pub fn last_succession(&self) -> Option<Succession> {
        Succession::between(self.terms.last_chunk::<2>()?.iter().map(|it| it.generation)).next()
    }

    /// The entry at which feature level 4 began. `None` before that, or if it is forgotten.
    #[must_use]
    pub fn first_entry(&self) -> Option<Sequence> {
        // Only a cluster that began at level 4 has a fork before its first entry.
        if self.forks.first().is_some_and(|fork| fork.last_entry == Sequence(0)) {
            return Some(Sequence(1));
        }
        self.terms.first().filter(|_| self.terms.len() < TERMS_KEPT).map(|term| term.first)
    }

    /// The id of the newest term; 0 below feature level 4.
    #[inline]
    #[must_use]
    pub fn term_id(&self) -> u64 {
        self.term_id
    }

    pub fn clear(&mut self) {
        self.terms.clear();
        self.forks.clear();
        self.term_id = 0;
    }

    pub fn add_term(&mut self, term: TermRecord) {
        if self.terms.len() == TERMS_KEPT {
            self.terms.remove(0);
        }
        self.terms.push(term);
        self.term_id = term.id;
    }

    pub fn add_fork(&mut self, fork: Fork) {
        if self.forks.len() == FORKS_KEPT {
            self.forks.remove(0);
        }
        self.forks.push(fork);
    }

    #[must_use]
    pub fn end_of(&self, generation: Generation) -> Option<&Fork> {
        self.forks.iter().rfind(|fork| fork.ended == generation)
    }

    #[must_use]
    pub fn start_of(&self, generation: Generation) -> Option<&Fork> {
        self.forks.iter().rfind(|fork| fork.next == generation)
    }

    /// The fingerprint of an applied entry. Its time is never before its term's.
    #[inline]
    #[must_use]
    pub fn fingerprint(&self, stamp: Stamp) -> Fingerprint {
        let begun = self.terms.partition_point(|term| term.first <= stamp.sequence);
        let Some(term) = self.terms[..begun].last() else { return Fingerprint { term: 0, stamp } };
        Fingerprint { term: term.id, stamp: Stamp { time: stamp.time.max(term.time), ..stamp } }
    }

    /// Whether an entry that some node applied in `generation` is certainly in this history, which
    /// must reach its `end`. `None` if the lineage does not cover that generation.
    #[must_use]
    pub fn has_entry(
        &self,
        generation: Generation,
        end: Position,
        time: Timestamp,
    ) -> Option<bool> {
        let begun = |term: &&TermRecord| term.base.0.saturating_add(TERM_START_BYTES) <= end.0;
        if self.terms.iter().rfind(begun).is_some_and(|term| time < term.time) {
            return Some(false);
        }
        let ended = self.end_of(generation).map(|fork| end <= fork.shared_end);
        ended.or_else(|| self.start_of(generation).map(|_| true))
    }
}
