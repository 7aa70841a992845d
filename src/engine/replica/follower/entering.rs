//! A follower's state machine for entering a leadership: search, truncate, then accept the stream.
//!
//! It establishes Raft's log matching property (§5.3) once, and the checksum chain then maintains it.
//! The decisions use only the log and the stream receiver, without a network or a clock. They are
//! model-checked (`docs/internals/testing.md`).
//!
//! # Invariants
//!
//! * Unverified bytes from earlier leaders are discarded on entry.
//! * Only an answer to the open request counts, and only once, so a late duplicate never truncates.
//! * The log is truncated only at a confirmed match point, and only if `truncation_rule::judge` allows it.
//! * Stream data is stored, verified, acknowledged and committed only in the `Streaming` state.

use core::ops::Range;

use super::matching::{self, Verdict};
use super::truncation_rule::{self, LogComparison, PossiblyCommitted};
use quorate_base::frame::Predecessor;
use quorate_base::limits::FRAME_HEADER_BYTES;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Chain, Generation, Leadership, Nanos, Position, Term};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::{BadFrame, HotLog, Refusal};
use quorate_transport::stream::datagram::MatchAnswer;
use quorate_transport::{DataOutcome, Receiver};

/// A follower's progress in matching its log with the leader's.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Entering {
    /// The divergence search is running.
    Matching {
        /// The number of the open request, which the answer must repeat.
        request: u64,
        /// The request is about the newest entries at or below this leadership.
        limit: Leadership,
    },
    /// The suffix after the match point is being truncated.
    Cutting,
    /// The log is a prefix of the leader's, and the follower accepts the stream.
    Streaming,
    /// The follower cannot use the stream: it needs a catch-up, the logs conflict, or frames keep
    /// failing verification. Control has been notified.
    Stuck,
}

/// What the follower must do after an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Nothing: the answer matches no open request.
    Ignored,
    /// Send the next request, which [`Entering::Matching`] now describes.
    AskAgain,
    /// Truncate the log here, then call [`Entering::stream`].
    Cut(Predecessor),
    /// Nothing needs truncating: call [`Entering::stream`].
    Stream,
    /// Catch up over TCP. See `matching::Verdict::Gone` for the position.
    Gone(Position),
    /// Report divergence: the checksums conflict, the leader of this node's own generation lacks a
    /// committed entry, or the leader's generation is older.
    Diverged {
        /// The match point, or where the checksums conflict.
        position: Position,
        /// This log's checksum chain at `position`, or at its commit position.
        own: Chain,
        /// The leader's checksum chain at `position`.
        leaders: Chain,
    },
    /// Keep the log: the leader's newer generation lacks entries that this node may have reported as
    /// committed.
    Keeps {
        /// The match point.
        at: Predecessor,
        /// The node truncates nothing below this position.
        bound: Position,
    },
    /// Drop the answer as invalid. The request stays open.
    Nonsense,
}

/// A range of the leader's log, from one datagram.
#[derive(Clone, Copy, Debug)]
pub struct Arrived<'a> {
    /// Position of the first byte.
    pub from: Position,
    pub bytes: &'a [u8],
    /// The bytes end with the header of a padding frame, whose body is all zeros and is not sent.
    pub pads: bool,
    /// This is a retransmission after a NAK.
    pub repair: bool,
}

/// The result of verifying received frames.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progressed {
    /// The number of frames that joined the log.
    pub frames: usize,
    /// The next frame, if it failed verification and must be requested again.
    pub bad: Option<BadFrame>,
}

impl Entering {
    /// Starts the divergence search for `leadership`, and discards unverified bytes beyond the tail.
    pub fn begin<M: SegmentMemory>(
        log: &mut HotLog<M>,
        leadership: Leadership,
        request: u64,
        mutants: Mutants,
    ) -> Self {
        if !mutants.has(Mutant::KeepOldRanges) {
            log.forget_above_tail();
        }
        let limit = Leadership { generation: leadership.generation, term: Term(u32::MAX) };
        Self::Matching { request, limit }
    }

    /// Whether the log is known to be a prefix of the leader's.
    #[must_use]
    pub fn is_matched(self) -> bool {
        matches!(self, Self::Streaming)
    }

    /// Judges an answer from the leader, whose generation is `theirs`. `next_request` numbers the next
    /// request, if one is needed.
    pub fn on_answer<M: SegmentMemory>(
        &mut self,
        log: &HotLog<M>,
        (theirs, possibly_committed): (Generation, PossiblyCommitted),
        answer: &MatchAnswer,
        next_request: u64,
        mutants: Mutants,
    ) -> Step {
        let open = match *self {
            Self::Matching { request, .. } => answer.request.get() == request,
            Self::Streaming => mutants.has(Mutant::MatchTwice),
            Self::Cutting | Self::Stuck => false,
        };
        if !open {
            return Step::Ignored;
        }
        match matching::judge(log, answer) {
            Verdict::AskBelow(limit) => {
                *self = Self::Matching { request: next_request, limit };
                Step::AskAgain
            }
            Verdict::Match(at) => self.matched(log, theirs, possibly_committed, at, mutants),
            Verdict::Gone(lowest) => {
                *self = Self::Stuck;
                Step::Gone(lowest)
            }
            Verdict::Contradiction { position, own, leaders } => {
                *self = Self::Stuck;
                Step::Diverged { position, own, leaders }
            }
            Verdict::AskFiled(..) | Verdict::Nonsense => Step::Nonsense,
        }
    }

    fn matched<M: SegmentMemory>(
        &mut self,
        log: &HotLog<M>,
        theirs: Generation,
        possibly_committed: PossiblyCommitted,
        at: Predecessor,
        mutants: Mutants,
    ) -> Step {
        if mutants.has(Mutant::CutCommitted) {
            return self.cut_whole_hot_log(log, at);
        }
        let own = log.last_leadership().generation;
        let comparison =
            LogComparison { own, tail: log.tail().position, theirs, common: at.position };
        match truncation_rule::judge(comparison, possibly_committed, mutants) {
            truncation_rule::Verdict::Follow => Step::Stream,
            truncation_rule::Verdict::Cut => {
                *self = Self::Cutting;
                Step::Cut(at)
            }
            truncation_rule::Verdict::Refuse(bound) if own != theirs => {
                *self = Self::Stuck;
                Step::Keeps { at, bound }
            }
            truncation_rule::Verdict::Refuse(_) | truncation_rule::Verdict::Older => {
                // The leader lacks a committed entry of its own generation, which Raft rules out, or
                // its generation is older. Truncate nothing.
                *self = Self::Stuck;
                let own =
                    log.predecessor_at(possibly_committed.commit.0).map_or(at.chain, |p| p.chain);
                Step::Diverged { position: at.position, own, leaders: at.chain }
            }
        }
    }

    /// Planted bug: truncates all entries that are in memory, even committed ones.
    fn cut_whole_hot_log<M: SegmentMemory>(&mut self, log: &HotLog<M>, at: Predecessor) -> Step {
        *self = Self::Cutting;
        Step::Cut(log.predecessor_at(log.hot_base()).unwrap_or(at))
    }

    /// Starts to accept the leader's stream. The log must end at the match point.
    pub fn stream<M: SegmentMemory>(
        &mut self,
        log: &HotLog<M>,
        receiver: &mut Receiver,
        mutants: Mutants,
    ) {
        *self = Self::Streaming;
        let tail = log.tail().position;
        if !mutants.has(Mutant::KeepOldRanges) || receiver.received().0 != tail {
            receiver.restart(tail);
        }
    }

    /// Stops accepting the leader's stream.
    pub fn give_up(&mut self) {
        *self = Self::Stuck;
    }

    /// Copies the bytes that are still missing into the hot log, unverified. Returns `None` if the
    /// follower is not streaming, or has no segment for them.
    #[inline]
    pub fn place<M: SegmentMemory>(
        self,
        now: Nanos,
        arrived: Arrived<'_>,
        receiver: &mut Receiver,
        log: &mut HotLog<M>,
    ) -> Option<DataOutcome> {
        if !self.is_matched() {
            return None;
        }
        let Arrived { from, bytes, pads, repair } = arrived;
        let end = from.plus(bytes.len() as u64);
        let to = if pads {
            // Padding ends its segment.
            let last = Position(end.0.saturating_sub(1));
            last.segment_base(log.segment_bytes()).plus(log.segment_bytes())
        } else {
            end
        };
        if to > log.end_of_room() {
            // No segment is ready, and a NAK will request the bytes again. A busy leader sends no
            // heartbeats, so nothing else would show a follower that is far behind what it lacks.
            receiver.on_tail(now, log.end_of_room());
            return None;
        }
        if pads && to > receiver.window_end() && bytes.len() > FRAME_HEADER_BYTES {
            return Some(Self::place_in_two(now, from..to, bytes, repair, receiver, log));
        }
        Some(receiver.on_data(now, from, to, repair, |start, stop| {
            Self::copy_missing(from, bytes, start..stop, log);
        }))
    }

    /// Copies the part of `bytes` that is in `missing`. The bytes start at `from`.
    #[inline(always)]
    fn copy_missing<M: SegmentMemory>(
        from: Position,
        bytes: &[u8],
        missing: Range<Position>,
        log: &mut HotLog<M>,
    ) {
        let start = missing.start.since(from) as usize;
        let stop = bytes.len().min(missing.end.since(from) as usize);
        if start < stop {
            log.place(missing.start, &bytes[start..stop]);
        }
    }

    /// Places the frames before a padding frame first, because they move the window over the padding.
    /// A repair as large as the window would otherwise be dropped every time.
    ///
    /// It does not call `place`, which is inlined only while it has a single caller.
    #[cold]
    #[inline(never)]
    fn place_in_two<M: SegmentMemory>(
        now: Nanos,
        span: Range<Position>,
        bytes: &[u8],
        repair: bool,
        receiver: &mut Receiver,
        log: &mut HotLog<M>,
    ) -> DataOutcome {
        let padding = span.start.plus((bytes.len() - FRAME_HEADER_BYTES) as u64);
        let mut copy = |start, stop| Self::copy_missing(span.start, bytes, start..stop, log);
        receiver.on_data(now, span.start, padding, repair, &mut copy);
        receiver.on_data(now, padding, span.end, repair, &mut copy)
    }

    /// Verifies up to `frames_max` frames of the contiguous received bytes, and advances the tail.
    /// `whole_end` is the end of the leader's log as last announced.
    #[inline]
    pub fn verify<M: SegmentMemory>(
        self,
        receiver: &Receiver,
        log: &mut HotLog<M>,
        frames_max: usize,
        term: Term,
        whole_end: Position,
    ) -> Progressed {
        if !self.is_matched() {
            return Progressed { frames: 0, bad: None };
        }
        let end = receiver.received();
        let verification = log.verify(end, frames_max, term);
        // A frame boundary lies at `whole_end`, so a frame that claims to extend across it is corrupt.
        let beyond = verification.incomplete.is_some_and(|frame| frame > whole_end)
            && whole_end > log.tail().position
            && end.0 >= whole_end;
        let bad =
            if beyond { Some(log.reopen(end, Refusal::BeyondSender)) } else { verification.bad };
        Progressed { frames: verification.frames, bad }
    }

    /// Whether the follower may acknowledge its log. Before the match point is known, any entry might
    /// differ from the leader's.
    #[must_use]
    pub fn acknowledges(self, mutants: Mutants) -> bool {
        self.is_matched() || mutants.has(Mutant::AcknowledgeUnmatched)
    }

    /// The position that this follower may commit: the lower of the leader's commit position and
    /// `tail` (Raft's Figure 2), or 0 unless it is streaming. `tail` must exclude padding whose
    /// leadership is unknown (`HotLog::named_end`).
    #[inline]
    #[must_use]
    pub fn commits(self, leaders: Position, tail: Position, mutants: Mutants) -> Position {
        if self.is_matched() || mutants.has(Mutant::CommitUnmatched) {
            leaders.min(tail)
        } else {
            Position(0)
        }
    }
}
