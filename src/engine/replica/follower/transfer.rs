//! The core's part in a log transfer (`LogTransfer`): copying another node's log over TCP.
//!
//! Control carries the questions and the bytes, and `transfer_state.rs` makes the decisions. The core
//! searches for the match point as a follower does, truncates if necessary, and then appends the
//! frames that continue its checksum chain. Raft has neither of the two kinds of transfer:
//!
//! * In a *catch-up*, the node stays a follower. It echoes its leader's heartbeats, but acknowledges
//!   nothing until it has repeated the divergence search with the leader.
//! * In a *log sync* (`Purpose::LeaderSync`), a would-be candidate copies a newer log. It has no role.
//!
//! # Invariants
//!
//! * Control never changes the log itself: only the core moves the tail.
//! * A newer fence ends the transfer. Replies and chunks that arrive later are dropped.
//! * For a catch-up, a source offers only committed entries, unless it is the asker's leader.

use super::matching;
use super::transfer_state::{LogTransfer, Placed, Reply};
use crate::core::{Core, Now, Work};
use crate::notify::Notifier;
use quorate_base::link::{
    CoreEvent, LogChunk, MatchQuestion, MatchReply, Purpose, TransferNotice, TransferRefusal,
};
use quorate_base::types::{Commit, Leadership, NodeId, Position};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::HotLog;
use quorate_machine::service::Service;
use quorate_transport::stream::network::Network;

impl Work {
    /// The log transfer in progress, for either purpose.
    pub(super) fn taking(&mut self) -> Option<&mut LogTransfer> {
        match self {
            Self::LogSync(taking) => Some(taking),
            Self::Follower(following) => following.taking(),
            Self::Idle | Self::Leader(_) | Self::Halted => None,
        }
    }

    /// Ends the transfer, because the source's log cannot continue this one.
    fn refuse_log(
        &mut self,
        number: u64,
        log: &mut HotLog<impl SegmentMemory>,
        notifier: &mut Notifier,
    ) {
        log.forget_above_tail();
        match self {
            Self::Follower(following) => following.stop_transfer(),
            _ => *self = Self::Idle,
        }
        notifier.transfer(TransferNotice::Refuses { number, why: TransferRefusal::Log });
    }

    /// Answers a node that wants to copy this node's log. The reply and the position up to which it
    /// may copy come from the same view of the log.
    pub(crate) fn answer_match_question(
        &self,
        asker: NodeId,
        question: &MatchQuestion,
        log: &HotLog<impl SegmentMemory>,
        fence: Leadership,
        commit: Commit,
    ) -> TransferNotice {
        let mut reply = matching::reply(log, question);
        if let Purpose::CatchUp(leadership) = question.purpose
            && log.last_leadership().generation != leadership.generation
        {
            // The asker's generation may have discarded entries that are committed in this log.
            reply = MatchReply::Unknown;
        }
        let all = match question.purpose {
            Purpose::LeaderSync => true,
            Purpose::CatchUp(leadership) => matches!(self, Self::Leader(_)) && fence == leadership,
            Purpose::Repair => false,
        };
        let end = if all { log.tail().position } else { commit.0 };
        TransferNotice::Answers { asker, number: question.number, reply, end }
    }
}

impl LogTransfer {
    /// Asks control for the bytes after the tail, which is now the match point.
    fn start_receiving(&self, log: &HotLog<impl SegmentMemory>, notifier: &mut Notifier) {
        let tail = log.tail().position;
        notifier.transfer(TransferNotice::Stands { number: self.number(), tail, received: tail });
    }

    /// Continues after a truncation, if this transfer requested it.
    pub(super) fn resume_after_truncation(
        &mut self,
        log: &HotLog<impl SegmentMemory>,
        notifier: &mut Notifier,
    ) {
        if self.on_cut_done(log) {
            self.start_receiving(log, notifier);
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Starts a log transfer from a log with no entry newer than `last`. A log sync ends the current
    /// role.
    pub(crate) fn take_over(&mut self, number: u64, last: Leadership, purpose: Purpose) {
        let may = match (&self.work, purpose) {
            (Work::Follower(following), Purpose::CatchUp(_)) => following.is_behind(),
            (_, Purpose::CatchUp(_) | Purpose::Repair) => false,
            (work, Purpose::LeaderSync) => !matches!(work, Work::Halted),
        };
        let void = may.then_some(()).ok_or(TransferRefusal::Void);
        let begun =
            void.and_then(|()| LogTransfer::begin(&self.log, self.fence, number, last, purpose));
        let begun = match begun {
            Ok(begun) => begun,
            Err(why) => return self.notifier.transfer(TransferNotice::Refuses { number, why }),
        };
        if let (Work::Follower(following), Purpose::CatchUp(_)) = (&mut self.work, purpose) {
            following.take_over(begun);
            self.as_follower.wants_snapshot = false;
        } else {
            self.leave_role();
            self.work = Work::LogSync(begun);
        }
        self.log.forget_above_tail();
        if let Some(question) = self.work.taking().and_then(|taking| taking.question(&self.log)) {
            self.notifier.transfer(TransferNotice::Asks(question));
        }
    }

    /// Acts on the source's reply in the divergence search. The source offers its log up to `end`.
    pub(crate) fn on_match_reply(&mut self, number: u64, reply: MatchReply, end: Position) {
        let possibly_committed = self.possibly_committed();
        let Some(taking) = self.work.taking() else { return };
        match taking.on_reply(&self.log, possibly_committed, number, reply, end) {
            Reply::Ignored => {}
            Reply::AskAgain(question) => self.notifier.transfer(TransferNotice::Asks(question)),
            Reply::Cut(at) => self.start_truncation(at),
            Reply::Take => taking.start_receiving(&self.log, &mut self.notifier),
            Reply::Refuse => self.work.refuse_log(number, &mut self.log, &mut self.notifier),
            Reply::Diverged { position, own, leaders } => {
                self.notifier.event(CoreEvent::Diverged { position, own, leaders });
                self.work.refuse_log(number, &mut self.log, &mut self.notifier);
            }
            Reply::Keeps { at, bound } => {
                self.notifier.refuse_truncation(at, bound);
                self.work.refuse_log(number, &mut self.log, &mut self.notifier);
            }
        }
    }

    /// Appends the new bytes of a chunk. Control keeps a reference, so the core frees no memory.
    pub(crate) fn take_chunk(&mut self, chunk: LogChunk) {
        let LogChunk { number, from, bytes, committed } = chunk;
        let Some(taking) = self.work.taking() else { return };
        let placed = taking.place(&mut self.log, number, from, &bytes);
        drop(bytes);
        let Some(Placed { verification, received }) = placed else { return };
        self.share_positions();
        if let Some(bad) = verification.bad {
            self.counters.bad_frames += 1;
            self.notifier.event(CoreEvent::BadFrame { position: bad.position });
            return self.work.refuse_log(number, &mut self.log, &mut self.notifier);
        }
        let tail = self.log.tail().position;
        // This log is a prefix of the source's, so the source's commit position holds here too.
        // Committing lets the entries be applied, and their segments leave the hot log.
        let known = committed.0.min(self.log.named_end());
        if known > self.commit.0 {
            self.set_commit(Commit(known));
        }
        self.notifier.transfer(TransferNotice::Stands { number, tail, received });
    }

    /// Ends a catch-up and repeats the divergence search with the leader. The stream delivers the
    /// rest, if the leader's hot log still has it.
    pub(crate) fn rejoin(&mut self, number: u64, now: Now) {
        if let Work::Follower(following) = &mut self.work
            && following.taking().is_some_and(|taking| taking.number() == number)
        {
            following.start_matching(
                now.at,
                &mut self.as_follower,
                &mut self.log,
                self.settings.mutants,
            );
        }
    }
}
