//! Finds a bound on the staleness of this node's state, for local reads.
//!
//! A node cannot infer staleness from the stream, because a datagram may have been delayed for any
//! time. It uses Raft's `ReadIndex` method instead (Raft thesis §6.4). It notes the time, and asks the
//! leader for its commit position. The leader answers once a majority has echoed a timestamp taken
//! after the request arrived, as for a linearizable query. A leader asks itself in the same way.
//!
//! Everything reported as committed before the noted time is at or below that read index. This holds
//! whatever clocks and networks do, even if the leader has been replaced since. Without new answers,
//! the reported staleness keeps growing.
//!
//! # Invariants
//!
//! * A read index bounds staleness only once the state has applied it.
//! * An answer counts only for the open request, and in the leadership in which that was sent.
//! * A new generation discards the known bound. The node answers nothing until its log has joined it.

use zerocopy::IntoBytes;
use zerocopy::little_endian::U64;

use crate::cluster::members::moved;
use crate::core::{Core, Now, Work};
use crate::leader::{Leading, quorum};
use crate::settings::{CoreSettings, PEERS_MAX};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Generation, Leadership, Nanos, Position};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::channel::local_read::{CommitAnswer, CommitQuestion};
use quorate_transport::stream::datagram::DatagramKind;
use quorate_transport::stream::network::{Destination, Network};

/// First retry delay of a read index request, ns. It doubles up to the heartbeat interval.
const RETRY_NS: u64 = 2 * Nanos::MILLISECOND;

/// This node's newest read index, and its request for a newer one.
#[derive(Debug)]
pub(crate) struct ReadIndex {
    /// The newest read index that has been applied.
    known: Option<Known>,
    asking: Asking,
    /// Number of the last request. Each process instance starts from a different value.
    number: u64,
}

/// The read index requests that wait on a leader, including its own.
#[derive(Debug, Default)]
pub(crate) struct Askers {
    by_peer: [Option<Asker>; PEERS_MAX],
    /// The number of requests in `by_peer`.
    count: usize,
    /// The leadership in which they arrived.
    asked_in: Leadership,
}

/// A read index: everything reported as committed before `since` ends at or below `commit`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Known {
    pub(super) since: Nanos,
    commit: Position,
    generation: Generation,
}

/// The state of this node's read index request.
#[derive(Clone, Copy, Debug)]
enum Asking {
    No,
    /// Waiting for the leader's answer or, if this node leads, for a majority's echo.
    Leader(Asked),
    /// Answered in this leadership, but the state has not applied the read index yet.
    Answered(Known, Leadership),
}

/// An open read index request.
#[derive(Clone, Copy, Debug)]
struct Asked {
    number: u64,
    leadership: Leadership,
    since: Nanos,
    retry_at: Option<Nanos>,
    retry_ns: u64,
}

/// A read index request that the leader answers once a majority has echoed `since`.
#[derive(Clone, Copy, Debug)]
struct Asker {
    number: u64,
    since: Nanos,
    commit: Position,
}

impl ReadIndex {
    pub(super) fn new(seed: u64) -> Self {
        Self { known: None, asking: Asking::No, number: seed >> 1 }
    }

    #[inline]
    pub(super) fn known(&self) -> Option<Known> {
        self.known
    }

    /// Whether no request is open, and no answer waits for the state to apply it.
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.asking, Asking::No)
    }

    /// When the open request is sent again.
    #[inline]
    pub(super) fn retry_at(&self) -> Option<Nanos> {
        match self.asking {
            Asking::Leader(asked) => asked.retry_at,
            Asking::No | Asking::Answered(..) => None,
        }
    }

    /// Adopts an answer that the state has applied, and drops what a change of leadership has made void.
    fn advance(
        &mut self,
        fence: Leadership,
        applied: Position,
        has_leader: bool,
        mutants: Mutants,
    ) {
        // A new generation is another history, in which the old read index means nothing.
        self.known.take_if(|known| known.generation != fence.generation);
        match self.asking {
            // Check this first: positions of different generations cannot be compared.
            Asking::Answered(known, _) if known.generation != fence.generation => {
                self.asking = Asking::No;
            }
            Asking::Answered(known, leadership) => {
                if applied >= known.commit || mutants.has(Mutant::FreshUnapplied) {
                    self.known = Some(known);
                    self.asking = Asking::No;
                } else if leadership != fence {
                    // The new leader's log may end below that read index, and never reach it.
                    self.asking = Asking::No;
                }
            }
            Asking::Leader(asked) if asked.leadership != fence || !has_leader => {
                self.asking = Asking::No; // that leader will not answer
            }
            Asking::Leader(_) | Asking::No => {}
        }
    }

    /// Planted bug: takes the leader's last message as proof that the state is fresh.
    fn adopt_leader_commit(
        &mut self,
        now: Nanos,
        work: &Work,
        applied: Position,
        generation: Generation,
    ) {
        let Work::Follower(following) = work else { return };
        let Some(heard_ns) = following.leader_silence_ns(now) else { return };
        self.known = Some(Known { since: Nanos(now.0 - heard_ns), commit: applied, generation });
    }

    fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    /// Opens the request with the last number. A leader asks itself, so it has no `send_at`.
    fn open(&mut self, now: Nanos, leadership: Leadership, send_at: Option<Nanos>) {
        self.asking = Asking::Leader(Asked {
            number: self.number,
            leadership,
            since: now,
            retry_at: send_at,
            retry_ns: RETRY_NS,
        });
    }

    /// Returns the open request if it must be sent now, and schedules its retry.
    fn take_due_question(&mut self, now: Nanos, heartbeat_ns: u64) -> Option<CommitQuestion> {
        let Asking::Leader(asked) = &mut self.asking else { return None };
        if now < asked.retry_at? {
            return None;
        }
        asked.retry_at = Some(now.plus(asked.retry_ns));
        asked.retry_ns = (asked.retry_ns * 2).min(heartbeat_ns.max(RETRY_NS));
        Some(CommitQuestion { number: U64::new(asked.number) })
    }

    /// Records the read index `commit`, if `to` is the number of the open request.
    fn answered(&mut self, to: u64, commit: Position, fence: Leadership) {
        let Asking::Leader(asked) = self.asking else { return };
        if asked.number == to && asked.leadership == fence {
            let known = Known { since: asked.since, commit, generation: fence.generation };
            self.asking = Asking::Answered(known, asked.leadership);
        }
    }
}

impl Askers {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Moves per-peer state after a change of the member list. Peer `n` had index `from[n]`.
    pub(crate) fn relist(&mut self, from: &[Option<usize>]) {
        moved(&mut self.by_peer, from, None);
        self.count = self.by_peer.iter().flatten().count();
    }

    /// Records the request of `peer`. Returns false if it is a repeat.
    fn note(&mut self, peer: usize, asker: Asker, fence: Leadership) -> bool {
        if self.asked_in != fence {
            // A read index from an earlier leadership is not valid in this one.
            *self = Self { asked_in: fence, ..Self::default() };
        }
        let slot = &mut self.by_peer[peer];
        let is_new = slot.is_none_or(|earlier| earlier.number != asker.number);
        if is_new {
            self.count += usize::from(slot.is_none());
            *slot = Some(asker);
        }
        is_new
    }

    /// Removes the request of `peer`, if a majority has confirmed the leader since it arrived.
    fn take_confirmed(
        &mut self,
        peer: usize,
        leading: &Leading,
        settings: &CoreSettings,
    ) -> Option<Asker> {
        let others = leading.others(settings.peers.len());
        let asker = self.by_peer[peer].take_if(|asker| {
            quorum::quorum_heard(others, settings.voters(), asker.since)
                || settings.mutants.has(Mutant::ConfirmWithoutQuorum)
        })?;
        self.count -= 1;
        Some(asker)
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Sends or resends the read index request, and adopts the answer once the state has applied it.
    /// Returns whether a new request was started.
    pub(super) fn request_commit_position(&mut self, now: Now) -> bool {
        let leader = self.work.leader(self.settings.identity.node);
        let heartbeat_ns = self.settings.heartbeat_ns;
        let mutants = self.settings.mutants;
        let index = &mut self.serving.locals.read_index;
        index.advance(self.fence, self.applied.0, leader.is_some(), mutants);
        if mutants.has(Mutant::FreshOnHearing) {
            index.adopt_leader_commit(now.at, &self.work, self.applied.0, self.fence.generation);
        }
        let is_started =
            index.is_idle() && self.serving.locals.take_need(now.at, heartbeat_ns) && self.ask(now);
        if let Some(leader) = leader
            && let Some(question) =
                self.serving.locals.read_index.take_due_question(now.at, heartbeat_ns)
        {
            let header = self.header(DatagramKind::CommitQuestion, now);
            self.send(Destination::Node(leader), &header, question.as_bytes());
        }
        is_started
    }

    /// Opens a read index request. Returns false if there is no leader to answer it.
    fn ask(&mut self, now: Now) -> bool {
        let number = self.serving.locals.read_index.next_number();
        let follows = matches!(self.work, Work::Follower(_));
        let has_leader = follows || self.note_asker(now, self.settings.own_index(), number);
        if has_leader {
            self.serving.locals.read_index.open(now.at, self.fence, follows.then_some(now.at));
        }
        has_leader
    }

    /// Records a read index request, to be answered once a majority has echoed a timestamp taken from
    /// now on. Returns false if this node cannot answer it.
    pub(crate) fn note_asker(&mut self, now: Now, peer: usize, number: u64) -> bool {
        let Work::Leader(leading) = &self.work else { return false };
        if leading.over || leading.term_opened == Position(u64::MAX) {
            return false; // the requester retries
        }
        let asker = Asker { number, since: now.at, commit: leading.read_index(self.commit) };
        if self.serving.locals.askers.note(peer, asker, self.fence) {
            self.as_leader.sender.speak_now();
        }
        true
    }

    /// Answers the read index requests for which a majority has confirmed this leader.
    pub(super) fn confirm_askers(&mut self, now: Now) {
        let Work::Leader(leading) = &self.work else { return };
        let askers = &self.serving.locals.askers;
        if leading.over || askers.is_empty() || askers.asked_in != self.fence {
            return;
        }
        let own = self.settings.own_index();
        for peer in 0..self.settings.peers.len() {
            let confirmed =
                self.serving.locals.askers.take_confirmed(peer, leading, &self.settings);
            let Some(Asker { number, commit, .. }) = confirmed else { continue };
            if peer == own {
                self.serving.locals.read_index.answered(number, commit, self.fence);
            } else {
                let answer = CommitAnswer { number: U64::new(number), commit: U64::new(commit.0) };
                let header = self.header(DatagramKind::CommitAnswer, now);
                let to = Destination::Node(self.settings.peers[peer].node);
                self.network.send(to, &header, &[], answer.as_bytes());
            }
        }
    }

    /// Handles the leader's answer to a read index request.
    pub(crate) fn on_commit_answer(&mut self, peer: usize, answer: &CommitAnswer) {
        if Some(self.settings.peers[peer].node) == self.work.leader(self.settings.identity.node) {
            let commit = Position(answer.commit.get());
            self.serving.locals.read_index.answered(answer.number.get(), commit, self.fence);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rig::leadership;

    #[test]
    fn late_answer_to_an_earlier_request_does_not_make_the_state_fresh() {
        let fence = leadership(1);
        let mut index = ReadIndex::new(7);
        let answer = |index: &mut ReadIndex, number, commit| {
            index.answered(number, Position(commit), fence);
            index.advance(fence, Position(commit), true, Mutants::NONE);
            index.known().map(|known| known.since)
        };
        let first = index.next_number();
        index.open(Nanos(10), fence, None);
        assert_eq!(answer(&mut index, first, 64), Some(Nanos(10)));
        let second = index.next_number();
        index.open(Nanos(20), fence, None);
        assert_eq!(answer(&mut index, first, 64), Some(Nanos(10)));
        assert_eq!(answer(&mut index, second, 128), Some(Nanos(20)));
    }
}
