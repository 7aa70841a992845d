//! The state machine of a log transfer (catch-up or log sync): search, truncate, then append.
//!
//! It uses only the log; `transfer.rs` connects it to control. In Raft, entries flow only from the leader.
//! Here the source may be any node, so truncation has more conditions than it has for a follower.
//!
//! # Invariants
//!
//! * Each round of the search asks about an older leadership, so the search ends.
//! * The log is truncated only if `truncation_rule::judge` allows it, the source offers entries after the match
//!   point, and the match point is within the hot log and its term index.
//! * A log sync truncates only in favour of a log with a newer last leadership (Raft §5.4.1).
//! * Only frames that continue the checksum chain join the log.

use super::matching::{self, Verdict};
use super::truncation_rule::{self, LogComparison, PossiblyCommitted};
use quorate_base::frame::Predecessor;
use quorate_base::link::{MatchQuestion, MatchReply, Purpose, TransferRefusal};
use quorate_base::mutants::Mutants;
use quorate_base::types::{Chain, Leadership, Position, Received};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::{HotLog, Verification};

/// A log transfer in progress, on the receiving node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LogTransfer {
    number: u64,
    purpose: Purpose,
    /// The newest leadership that the copied entries may have.
    last: Leadership,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    /// Searching for the match point at or below this leadership.
    Asking(Leadership),
    /// Truncating the suffix after the match point.
    Truncation,
    /// Receiving bytes, which are in memory up to this position. The last frame may be incomplete.
    Taking(Position),
}

/// What the core must do after a reply from the source.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reply {
    /// Nothing: the reply matches no open question.
    Ignored,
    /// Send this question.
    AskAgain(MatchQuestion),
    /// Truncate the log here, then receive bytes.
    Cut(Predecessor),
    /// Receive bytes from the tail on.
    Take,
    /// Abandon the transfer.
    Refuse,
    /// Abandon the transfer and report divergence: the checksums conflict, or the source lacks an
    /// entry that is committed here.
    Diverged {
        /// The match point, or where the checksums conflict.
        position: Position,
        /// This log's checksum chain at `position`, or at its commit position.
        own: Chain,
        /// The source's checksum chain at `position`.
        leaders: Chain,
    },
    /// Abandon the transfer: the source's newer generation lacks entries that this node may have
    /// reported as committed.
    Keeps {
        /// The match point.
        at: Predecessor,
        /// The node truncates nothing below this position.
        bound: Position,
    },
}

/// The result of storing one chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Placed {
    /// The result of verifying the complete frames.
    pub verification: Verification,
    /// End of the bytes that are now in memory.
    pub received: Position,
}

impl LogTransfer {
    /// Starts a transfer from a log with no entry newer than `last`.
    ///
    /// # Errors
    /// `Void` if the request does not fit the fence, or is for a repair. `Log` if this node's log is
    /// of a newer generation than `last`.
    pub fn begin<M: SegmentMemory>(
        log: &HotLog<M>,
        fence: Leadership,
        number: u64,
        last: Leadership,
        purpose: Purpose,
    ) -> Result<Self, TransferRefusal> {
        let may = match purpose {
            Purpose::CatchUp(leadership) => leadership == fence && last == fence,
            Purpose::LeaderSync => last <= fence,
            Purpose::Repair => false, // repairs change files, not the hot log
        };
        if !may {
            return Err(TransferRefusal::Void);
        }
        let own = log.last_leadership();
        let empty = log.tail().position == Position(0);
        if !empty && own.generation > last.generation {
            return Err(TransferRefusal::Log);
        }
        Ok(Self { number, purpose, last, phase: Phase::Asking(own) })
    }

    /// The number that control gave this transfer.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The current question for the source, or `None` once the match point is known.
    #[must_use]
    pub fn question<M: SegmentMemory>(&self, log: &HotLog<M>) -> Option<MatchQuestion> {
        let Phase::Asking(limit) = self.phase else { return None };
        Some(matching::lane_question(log, self.number, self.purpose, limit))
    }

    /// Judges a reply from the source, which offers its log up to `end`. Never asks to truncate an
    /// entry that this node knows to be committed.
    pub fn on_reply<M: SegmentMemory>(
        &mut self,
        log: &HotLog<M>,
        possibly_committed: PossiblyCommitted,
        number: u64,
        reply: MatchReply,
        end: Position,
    ) -> Reply {
        let Phase::Asking(limit) = self.phase else { return Reply::Ignored };
        if self.number != number {
            return Reply::Ignored;
        }
        match matching::judge_reply(log, reply) {
            // The limit must decrease, so that the search ends.
            Verdict::AskBelow(below) if below < limit => {
                self.phase = Phase::Asking(below);
                self.question(log).map_or(Reply::Refuse, Reply::AskAgain)
            }
            Verdict::AskFiled(leadership, own) if leadership < limit => {
                self.phase = Phase::Asking(leadership);
                let (number, purpose, end) = (self.number, self.purpose, own.position);
                let next = matching::next_after(log, leadership);
                Reply::AskAgain(MatchQuestion { number, purpose, leadership, end, next })
            }
            Verdict::Match(at) => self.matched(log, possibly_committed, at, end),
            Verdict::Contradiction { position, own, leaders } => {
                Reply::Diverged { position, own, leaders }
            }
            Verdict::AskBelow(_) | Verdict::AskFiled(..) | Verdict::Gone(_) | Verdict::Nonsense => {
                Reply::Refuse
            }
        }
    }

    fn matched<M: SegmentMemory>(
        &mut self,
        log: &HotLog<M>,
        possibly_committed: PossiblyCommitted,
        at: Predecessor,
        end: Position,
    ) -> Reply {
        let (own, theirs) = (log.last_leadership().generation, self.last.generation);
        // Below this position only the segment files describe the log, and they may be out of date.
        // They never justify a truncation.
        let remembered = log.forgot_terms_below().unwrap_or_default().max(log.hot_base());
        let meeting = LogComparison { own, tail: log.tail().position, theirs, common: at.position };
        match truncation_rule::judge(meeting, possibly_committed, Mutants::NONE) {
            truncation_rule::Verdict::Follow => {
                self.phase = Phase::Taking(at.position);
                Reply::Take
            }
            // Truncate only if the source offers entries to replace the suffix. Otherwise it may just
            // be lagging, and the suffix may hold entries that this node has acknowledged.
            truncation_rule::Verdict::Cut
                if end > at.position && self.is_newer(log) && at.position >= remembered =>
            {
                self.phase = Phase::Truncation;
                Reply::Cut(at)
            }
            truncation_rule::Verdict::Cut | truncation_rule::Verdict::Older => Reply::Refuse,
            truncation_rule::Verdict::Refuse(bound) if own != theirs => Reply::Keeps { at, bound },
            // Entries that have left the hot log are committed. A source of the same generation whose
            // log ends there is lagging, not diverged.
            truncation_rule::Verdict::Refuse(_) if at.position < log.hot_base() => Reply::Refuse,
            // So is a follower that is asked for a catch-up, and has nothing beyond the match point.
            truncation_rule::Verdict::Refuse(_)
                if matches!(self.purpose, Purpose::CatchUp(_)) && end <= at.position =>
            {
                Reply::Refuse
            }
            truncation_rule::Verdict::Refuse(_) => {
                // The source lacks a committed entry. Truncate nothing.
                let own =
                    log.predecessor_at(possibly_committed.commit.0).map_or(at.chain, |p| p.chain);
                Reply::Diverged { position: at.position, own, leaders: at.chain }
            }
        }
    }

    /// For a log sync, whether the source's last leadership is still newer than this log's.
    ///
    /// Control chose the source while the core still had its role. Since then the core may have
    /// acknowledged entries of the source's last leadership that the source lacks.
    fn is_newer<M: SegmentMemory>(&self, log: &HotLog<M>) -> bool {
        self.purpose != Purpose::LeaderSync || log.last_leadership() < self.last
    }

    /// Handles the end of a truncation. Returns whether this transfer requested it, and is now
    /// receiving bytes from the tail on.
    #[must_use]
    pub fn on_cut_done<M: SegmentMemory>(&mut self, log: &HotLog<M>) -> bool {
        let own = self.phase == Phase::Truncation;
        if own {
            self.phase = Phase::Taking(log.tail().position);
        }
        own
    }

    /// Stores the new bytes of a chunk, as far as there is room, and verifies the complete frames.
    /// Returns `None` if the chunk is of another transfer, or this one is not receiving bytes.
    pub fn place<M: SegmentMemory>(
        &mut self,
        log: &mut HotLog<M>,
        number: u64,
        from: Position,
        bytes: &[u8],
    ) -> Option<Placed> {
        let Phase::Taking(before) = self.phase else { return None };
        if self.number != number {
            return None;
        }
        // An earlier chunk may not have fitted completely. A chunk that starts after such a gap is
        // skipped.
        let known = before.0.saturating_sub(from.0).min(bytes.len() as u64);
        let fresh = if from > before { &[] } else { &bytes[known as usize..] };
        let room = log.end_of_room().0.saturating_sub(before.0);
        let fresh = &fresh[..room.min(fresh.len() as u64) as usize];
        log.place(before, fresh);
        let end = before.plus(fresh.len() as u64);
        let verification = log.verify(Received(end), usize::MAX, self.last.term);
        let received = end.max(log.tail().position); // a padding frame's body may not have arrived
        self.phase = Phase::Taking(received);
        Some(Placed { verification, received })
    }
}
