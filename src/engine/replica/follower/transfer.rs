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
use quorate_base::link::{
    CoreEvent, CoreToControl, LogChunk, MatchQuestion, MatchReply, Purpose, TransferNotice,
    TransferRefusal,
};
use quorate_base::types::{Commit, Leadership, NodeId, Position};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::stream::network::Network;

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// The log transfer in progress, for either purpose.
    fn taking(work: &mut Work) -> Option<&mut LogTransfer> {
        match work {
            Work::LogSync(taking) => Some(taking),
            Work::Follower(following) => following.taking(),
            Work::Idle | Work::Leader(_) | Work::Halted => None,
        }
    }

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
            Err(why) => return self.notify_transfer(TransferNotice::Refuses { number, why }),
        };
        if let (Work::Follower(following), Purpose::CatchUp(_)) = (&mut self.work, purpose) {
            following.take_over(begun);
            self.as_follower.wants_snapshot = false;
        } else {
            self.leave_role();
            self.work = Work::LogSync(begun);
        }
        self.log.forget_above_tail();
        self.request_match_point();
    }

    fn request_match_point(&mut self) {
        let taking = Self::taking(&mut self.work);
        if let Some(question) = taking.and_then(|taking| taking.question(&self.log)) {
            self.notify_transfer(TransferNotice::Asks(question));
        }
    }

    /// Answers a node that wants to copy this node's log. The reply and the position up to which it
    /// may copy come from the same view of the log.
    pub(crate) fn on_match_question(&mut self, asker: NodeId, question: &MatchQuestion) {
        let mut reply = matching::reply(&self.log, question);
        if let Purpose::CatchUp(leadership) = question.purpose
            && self.log.last_leadership().generation != leadership.generation
        {
            // The asker's generation may have discarded entries that are committed in this log.
            reply = MatchReply::Unknown;
        }
        let all = match question.purpose {
            Purpose::LeaderSync => true,
            Purpose::CatchUp(leadership) => {
                matches!(self.work, Work::Leader(_)) && self.fence == leadership
            }
            Purpose::Repair => false,
        };
        let end = if all { self.log.tail().position } else { self.commit.0 };
        self.notify_transfer(TransferNotice::Answers {
            asker,
            number: question.number,
            reply,
            end,
        });
    }

    /// Acts on the source's reply in the divergence search. The source offers its log up to `end`.
    pub(crate) fn on_match_reply(&mut self, number: u64, reply: MatchReply, end: Position) {
        let possibly_committed = self.possibly_committed();
        let Some(taking) = Self::taking(&mut self.work) else { return };
        match taking.on_reply(&self.log, possibly_committed, number, reply, end) {
            Reply::Ignored => {}
            Reply::AskAgain(question) => self.notify_transfer(TransferNotice::Asks(question)),
            Reply::Cut(at) => self.start_truncation(at),
            Reply::Take => self.start_receiving(),
            Reply::Refuse => self.refuse_log(number),
            Reply::Diverged { position, own, leaders } => {
                self.event(CoreEvent::Diverged { position, own, leaders });
                self.refuse_log(number);
            }
            Reply::Keeps { at, bound } => {
                self.refuse_truncation(at, bound);
                self.refuse_log(number);
            }
        }
    }

    /// Continues the transfer after the truncation that it requested.
    pub(super) fn resume_transfer_after_truncation(&mut self) {
        if Self::taking(&mut self.work).is_some_and(|taking| taking.on_cut_done(&self.log)) {
            self.start_receiving();
        }
    }

    /// Asks control for the bytes after the tail, which is now the match point.
    fn start_receiving(&mut self) {
        let tail = self.log.tail().position;
        if let Some(taking) = Self::taking(&mut self.work) {
            let number = taking.number();
            self.notify_transfer(TransferNotice::Stands { number, tail, received: tail });
        }
    }

    /// Appends the new bytes of a chunk. Control keeps a reference, so the core frees no memory.
    pub(crate) fn take_chunk(&mut self, chunk: LogChunk) {
        let LogChunk { number, from, bytes, committed } = chunk;
        let Some(taking) = Self::taking(&mut self.work) else { return };
        let placed = taking.place(&mut self.log, number, from, &bytes);
        drop(bytes);
        let Some(Placed { verification, received }) = placed else { return };
        self.share_positions();
        if let Some(bad) = verification.bad {
            self.counters.bad_frames += 1;
            self.event(CoreEvent::BadFrame { position: bad.position });
            return self.refuse_log(number);
        }
        let tail = self.log.tail().position;
        // This log is a prefix of the source's, so the source's commit position holds here too.
        // Committing lets the entries be applied, and their segments leave the hot log.
        let known = committed.0.min(self.log.named_end());
        if known > self.commit.0 {
            self.set_commit(Commit(known));
        }
        self.notify_transfer(TransferNotice::Stands { number, tail, received });
    }

    /// Ends a catch-up and repeats the divergence search with the leader. The stream delivers the
    /// rest, if the leader's hot log still has it.
    pub(crate) fn rejoin(&mut self, number: u64, now: Now) {
        let follows = matches!(self.work, Work::Follower(_));
        if follows && Self::taking(&mut self.work).is_some_and(|taking| taking.number() == number) {
            self.start_matching(now);
        }
    }

    fn refuse_log(&mut self, number: u64) {
        self.log.forget_above_tail();
        match &mut self.work {
            Work::Follower(following) => following.stop_transfer(),
            _ => self.work = Work::Idle,
        }
        self.notify_transfer(TransferNotice::Refuses { number, why: TransferRefusal::Log });
    }

    pub(crate) fn notify_transfer(&mut self, notice: TransferNotice) {
        self.notify_control(CoreToControl::Lane(notice));
    }
}
