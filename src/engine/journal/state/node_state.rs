//! A node's persistent state: its term and vote (Raft Figure 2, §5.2), its incarnation and voter
//! status, and whether it may acknowledge entries that are only in memory.
//!
//! Raft assumes that a node never loses an entry that it has acknowledged. Here it can, so the state
//! also lets a restart detect a possible loss and mark the node as `provisional`.
//!
//! # Invariants
//!
//! Each method refuses a change that would break these write-order rules, which `src/sim/model`
//! model-checks:
//!
//! 1. A new boot id or incarnation, `provisional`, and the removal of the clean mark are **one**
//!    write, which is durable before the first acknowledgement or vote after a start.
//! 2. `may_ack_memory` is durable before the first status message that relies on it. It is cleared
//!    only after a sync that covers every acknowledged entry.
//! 3. Only admission (`NodeState::readmit`, `NodeState::found`) clears `provisional`, durably,
//!    before the first ordinary vote or acknowledgement from memory. A clean mark never clears it.
//! 4. The clean mark is written only after the node has stopped acknowledging and the last sync has
//!    returned.
//! 5. Terms and votes are durable before the node acts on them: [`NodeStateStore::update`] returns
//!    after the sync.
//!
//! The leadership never decreases, and the node votes for at most one candidate in each. The exception
//! is a node that has abandoned its history and discarded its log: it becomes stateless.

mod extent;
mod store;

pub(crate) use extent::Extent;
pub use store::{
    NODE_STATE_COPY_BYTES, NODE_STATE_NAME, NodeStateError, NodeStateStore, TOOL_NODE,
    decode_node_state,
};

use core::fmt;

use quorate_base::frame::Predecessor;
use quorate_base::link::HardState;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{
    Commit, CutEpoch, Durable, GroupId, Incarnation, Leadership, NodeId, Position, Tail, Term,
};

/// The vote of a node that is opening a generation. No member has this id, so the vote reserves
/// the term and elects nobody.
const OPENING_VOTE: NodeId = NodeId(u16::MAX);

/// Random identity of one boot of the machine.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct BootId(pub [u8; 16]);

/// Written by a clean shutdown: every entry that this node has acknowledged is on its disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CleanMark {
    /// End of the log, all of it durable.
    pub tail: Predecessor,
    /// The commit position known at shutdown.
    pub commit: Commit,
}

/// A recorded truncation. It voids whatever older seals claim above `at`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Truncation {
    /// The end of the log after the truncation.
    pub at: Predecessor,
    /// The number of this truncation. It increases with each one.
    pub epoch: CutEpoch,
}

/// The durable state of a node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub struct NodeState {
    pub group: GroupId,
    pub node: NodeId,
    /// The current generation and term (Raft's `currentTerm`). Older leaderships are rejected.
    pub leadership: Leadership,
    /// The candidate that it voted for in `leadership` (Raft's `votedFor`).
    pub vote: Option<NodeId>,
    /// The machine's boot id at the node's last start.
    pub boot_id: BootId,
    /// Increases whenever the node may have lost acknowledged state.
    pub incarnation: Incarnation,
    /// The hot tier's id at the node's last start.
    pub hot_tier_id: u64,
    /// The node may have acknowledged entries that were only in memory.
    pub may_ack_memory: bool,
    /// The node may have lost acknowledged entries, so it does not count as an ordinary voter.
    pub provisional: bool,
    /// The node has taken part in a bootstrap or has been admitted. Until then it is stateless.
    pub founded: bool,
    /// The node won the bootstrap election in `leadership`. This must be stored: a node with an empty
    /// log that has only voted for itself since the bootstrap looks the same, and the nodes that
    /// voted for it may have been wiped.
    pub won_founding: bool,
    /// The node does not know the current voters, so it must not campaign until it is admitted. It
    /// has entered a generation of which it has no entries yet, has discarded its log, or has begun
    /// to copy the log to an empty disk.
    pub left: bool,
    /// Set if the last shutdown was clean and nothing has been acknowledged since.
    pub clean_mark: Option<CleanMark>,
    /// The latest truncation of the log.
    pub truncation: Option<Truncation>,
    /// The end of the log at the last start after an unclean shutdown. The known commit position may
    /// lag behind what clients were told, so no entry below this is discarded for another generation.
    pub unsure_to: Position,
    /// Planted bugs that tests must detect. Never stored on disk.
    pub mutants: Mutants,
}

/// What the node finds when it starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StartInput {
    pub boot_id: BootId,
    pub hot_tier_id: u64,
    /// The hot tier holds the log up to its last write, as determined by [`crate::recovery`].
    pub hot_whole: bool,
    /// Recovery must truncate, or cannot find, entries that this node may have acknowledged.
    pub promise_lost: bool,
    /// End of the log.
    pub tail: Position,
    /// The first incarnation of a node without state. It must exceed every earlier incarnation of
    /// the same node, so the caller derives it from the wall clock.
    pub first_incarnation: Incarnation,
}

/// The outcome of a start. `state` must be durable before the node acknowledges or votes.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct StartDecision {
    /// The state to store.
    pub state: NodeState,
    /// The hot tier is the same as in the previous run and is complete, so no entry in it was lost.
    pub hot_intact: bool,
    /// The node was never bootstrapped or admitted, or has lost the state that says so.
    pub stateless: bool,
}

/// Why a change of the state was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Refused {
    /// This start is not recorded yet: the clean mark of the last shutdown is still set.
    #[error("this start is not recorded yet")]
    NotStarted,
    /// The node may have lost acknowledged entries.
    #[error("this node is provisional: it may have lost acknowledged entries")]
    Provisional,
    /// The node is not provisional, so it cannot be readmitted.
    #[error("this node is not provisional")]
    NotProvisional,
    /// The log is not yet durable up to the required position.
    #[error("the log is durable up to position {durable}, but must be up to {needed}")]
    NotDurable { durable: Durable, needed: Position },
    /// The log ends before the required position.
    #[error("the log ends at position {tail}, but must reach {needed}")]
    Behind { tail: Tail, needed: Position },
    /// The node has already entered a newer leadership.
    #[error("this node has already entered leadership {promised}")]
    OlderLeadership {
        /// The node's current leadership.
        promised: Leadership,
    },
    /// The node has voted for another candidate in this leadership.
    #[error("this node has already voted for node {node} in this term")]
    VotedFor { node: NodeId },
    /// A truncation's epoch must exceed the recorded one.
    #[error("truncation {newest} is already recorded")]
    CutEpoch { newest: CutEpoch },
}

impl NodeState {
    /// The initial state of a node. It is provisional until it is bootstrapped or admitted.
    #[must_use]
    pub fn blank(group: GroupId, node: NodeId) -> Self {
        Self {
            group,
            node,
            leadership: Leadership::default(),
            vote: None,
            boot_id: BootId::default(),
            incarnation: Incarnation(0),
            hot_tier_id: 0,
            may_ack_memory: false,
            provisional: true,
            founded: false,
            won_founding: false,
            left: false,
            clean_mark: None,
            truncation: None,
            unsure_to: Position(0),
            mutants: Mutants::NONE,
        }
    }

    /// Computes the state for a new run. A node that may have lost acknowledged entries becomes
    /// provisional and gets a new incarnation.
    #[must_use]
    pub fn start(
        previous: Option<&Self>,
        group: GroupId,
        node: NodeId,
        input: StartInput,
    ) -> StartDecision {
        let Some(previous) = previous else {
            let state = Self {
                boot_id: input.boot_id,
                hot_tier_id: input.hot_tier_id,
                incarnation: input.first_incarnation,
                unsure_to: input.tail, // the log may predate this state
                ..Self::blank(group, node)
            };
            return StartDecision { state, hot_intact: false, stateless: true };
        };
        assert!(previous.group == group && previous.node == node, "the state of another node");
        let emptied = previous.without_abandoned_history(input);
        let previous = emptied.as_ref().unwrap_or(previous);
        let hot_intact = previous.boot_id == input.boot_id
            && previous.hot_tier_id == input.hot_tier_id
            && input.hot_whole;
        let memory_lost = !hot_intact && previous.may_ack_memory && previous.clean_mark.is_none();
        let lost = memory_lost || input.promise_lost;
        let sure = previous.clean_mark.is_some();
        let state = Self {
            boot_id: input.boot_id,
            hot_tier_id: input.hot_tier_id,
            incarnation: Incarnation(previous.incarnation.0 + u32::from(lost)),
            provisional: (previous.provisional && !previous.forgets_provisional()) || lost,
            clean_mark: previous.stale_clean_mark(),
            unsure_to: if sure { previous.unsure_to.min(input.tail) } else { input.tail },
            ..previous.clone()
        };
        StartDecision { state, hot_intact, stateless: !previous.founded }
    }

    /// Planted bugs: a start clears the provisional status.
    fn forgets_provisional(&self) -> bool {
        self.mutants.has(Mutant::ForgetProvisional)
            || (self.mutants.has(Mutant::CleanMarkClears) && self.clean_mark.is_some())
    }

    /// Planted bug: the clean-shutdown mark survives a start. Without the bug, this is `None`.
    fn stale_clean_mark(&self) -> Option<CleanMark> {
        self.clean_mark.filter(|_| self.mutants.has(Mutant::CleanMarkStays))
    }

    /// Once the log of an abandoned history is gone, the node starts as if its disk were new. Its term
    /// and vote were of that history, and would keep it out of the other one.
    fn without_abandoned_history(&self, input: StartInput) -> Option<Self> {
        // A loss may be the first step of a discard, whose files are still there.
        let is_empty = input.tail == Position(0) && !input.promise_lost;
        (self.leadership.generation.is_abandoned() && is_empty).then(|| Self {
            incarnation: Incarnation(self.incarnation.0 + 1).max(input.first_incarnation),
            // It has discarded its log for a cluster that exists, so it must not bootstrap another.
            left: true,
            truncation: self.truncation,
            mutants: self.mutants,
            ..Self::blank(self.group, self.node)
        })
    }

    /// Records that the node gives up its history for one that it cannot join with its log.
    pub fn abandon(&mut self) -> Result<(), Refused> {
        let generation = self.leadership.generation.abandoned();
        let abandoned = Leadership { generation, ..Leadership::default() };
        self.raise(self.leadership.max(abandoned))
    }

    /// Whether it may vote as an ordinary voter.
    #[must_use]
    pub const fn may_vote(&self) -> bool {
        self.is_started() && !self.provisional
    }

    /// Whether a status message may acknowledge entries that are only in memory.
    #[must_use]
    pub const fn may_promise_memory(&self) -> bool {
        self.may_vote() && (self.may_ack_memory || self.mutants.has(Mutant::PromiseBeforeAllowed))
    }

    /// Applies the hard state that the control thread is about to act on. `durable` is the log's
    /// durable position.
    ///
    /// # Errors
    /// If any part of the change is refused.
    pub fn keep(&mut self, promise: &HardState, durable: Durable) -> Result<(), Refused> {
        if promise.admitted {
            self.found(promise.leadership)?;
            self.won_founding = promise.founding;
        } else {
            self.raise(promise.leadership)?;
        }
        self.left |= promise.copies;
        if let Some(needed) = promise.readmitted {
            self.readmit(needed, durable)?;
        }
        if let Some(vote) = promise.vote {
            // The control thread sends the voter status with each vote, so provisional nodes may vote here.
            self.vote_as_witness(promise.leadership, vote)?;
        }
        if promise.may_ack_memory {
            self.allow_memory()?;
        }
        Ok(())
    }

    /// The epoch of the latest truncation, or 0 if there was none.
    #[must_use]
    pub fn cut_epoch(&self) -> CutEpoch {
        self.truncation.map_or(CutEpoch(0), |truncation| truncation.epoch)
    }

    /// Records that the node is about to open a generation whose first term is `term`.
    pub(crate) fn begin_opening(&mut self, term: Term) -> Result<(), Refused> {
        self.vote_as_witness(Leadership { term, ..self.leadership }, OPENING_VOTE)
    }

    /// Whether the node has begun to open a generation. Recovery finishes or undoes that.
    #[must_use]
    pub fn is_opening(&self) -> bool {
        self.vote == Some(OPENING_VOTE)
    }

    /// Whether a release before 0.1.3 was interrupted while it opened a generation: the node has
    /// entered one that has no entries, here or on any other node. `last` is the leadership of its
    /// last frame. A node that was elected, or asked to bootstrap, has a vote and does not qualify.
    #[must_use]
    pub fn is_astray(&self, last: Leadership) -> bool {
        let opens = self.founded && !self.left && self.vote.is_none();
        opens && last != Leadership::default() && self.leadership.generation != last.generation
    }

    /// Allows acknowledgements from memory, once this change is durable.
    ///
    /// # Errors
    /// If this start is not recorded yet.
    pub fn allow_memory(&mut self) -> Result<(), Refused> {
        self.started()?;
        self.may_ack_memory = true;
        Ok(())
    }

    /// Forbids acknowledgements from memory. The caller has already stopped sending them, and
    /// `acknowledged` is the highest position that it ever acknowledged.
    ///
    /// # Errors
    /// If an acknowledged entry is not durable yet, or the node is provisional.
    pub fn forbid_memory(
        &mut self,
        acknowledged: Position,
        durable: Durable,
    ) -> Result<(), Refused> {
        self.started()?;
        self.ordinary()?;
        if !self.mutants.has(Mutant::ForbidBeforeSync) {
            covered(acknowledged, durable)?;
        }
        self.may_ack_memory = false;
        Ok(())
    }

    /// Clears `provisional`. The log must be durable up to `needed`, the leader's tail when this node
    /// rejoined. The caller ensures that the leader has since appended and committed an entry of its
    /// own term.
    ///
    /// # Errors
    /// If the node is not provisional, or the log is not durable up to `needed`.
    pub fn readmit(&mut self, needed: Position, durable: Durable) -> Result<(), Refused> {
        self.started()?;
        if !self.provisional {
            return Err(Refused::NotProvisional);
        }
        if !self.mutants.has(Mutant::ReadmitBeforeSync) {
            covered(needed, durable)?;
        }
        (self.provisional, self.left) = (false, false);
        self.founded = true;
        self.won_founding = false;
        Ok(())
    }

    /// Makes the node an observer. An observer's acknowledgements carry no guarantee, so it is
    /// provisional if it later becomes a voter.
    ///
    /// # Errors
    /// If this start is not recorded yet.
    pub fn observe(&mut self) -> Result<(), Refused> {
        self.started()?;
        self.forget();
        Ok(())
    }

    /// Records that an operator discards the node's log. The newest member list may go with it, and
    /// under an older list the node could lead alone, so it must not campaign until it is admitted.
    ///
    /// # Errors
    /// If this start is not recorded yet.
    pub fn renounce(&mut self) -> Result<(), Refused> {
        self.started()?;
        self.forget();
        self.left = true;
        Ok(())
    }

    /// Records that a peer has seen this node further than its disk has come, in the incarnation `seen`.
    ///
    /// # Errors
    /// If this start is not recorded yet.
    pub fn admit_rollback(&mut self, seen: Incarnation) -> Result<(), Refused> {
        self.started()?;
        self.provisional = true;
        self.incarnation = Incarnation(self.incarnation.max(seen).0.saturating_add(1));
        Ok(())
    }

    /// Makes the node provisional, with a new incarnation, unless it is provisional already.
    fn forget(&mut self) {
        if !self.provisional {
            self.provisional = true;
            self.incarnation.0 += 1;
        }
    }

    /// Makes the node an ordinary voter in `leadership`. Used once every voter has fenced and granted
    /// its vote (a bootstrap, or a provisional winner), and when this node opens a new generation.
    ///
    /// # Errors
    /// If this start is not recorded yet, or `leadership` is older than the current one.
    pub fn found(&mut self, leadership: Leadership) -> Result<(), Refused> {
        self.started()?;
        self.raise(leadership)?;
        (self.provisional, self.left) = (false, false);
        self.founded = true;
        Ok(())
    }

    /// Enters `leadership`, and clears the vote if it is newer. In a new generation the node is not a
    /// voter until it is admitted: that generation's voters are in its log, and this node knows only
    /// the previous generation's member list.
    ///
    /// # Errors
    /// If the node has already entered a newer leadership.
    pub fn raise(&mut self, leadership: Leadership) -> Result<(), Refused> {
        self.started()?;
        if leadership < self.leadership {
            return Err(Refused::OlderLeadership { promised: self.leadership });
        }
        if leadership > self.leadership {
            if self.founded && leadership.generation != self.leadership.generation {
                self.forget();
                self.left = true;
            }
            self.leadership = leadership;
            self.vote = None;
            self.won_founding = false;
        }
        Ok(())
    }

    /// Votes for `candidate` in `leadership`. The core must already have confirmed the fence.
    ///
    /// # Errors
    /// If the node has entered a newer leadership, voted for another candidate, or is provisional.
    pub fn vote(&mut self, leadership: Leadership, candidate: NodeId) -> Result<(), Refused> {
        self.ordinary()?;
        self.vote_as_witness(leadership, candidate)
    }

    /// Like [`NodeState::vote`], for a unanimous election, in which provisional voters also count.
    ///
    /// # Errors
    /// If the node has entered a newer leadership, or voted for another candidate in this one.
    pub fn vote_as_witness(
        &mut self,
        leadership: Leadership,
        candidate: NodeId,
    ) -> Result<(), Refused> {
        self.raise(leadership)?;
        match self.vote {
            Some(node) if node != candidate => Err(Refused::VotedFor { node }),
            _ => {
                self.vote = Some(candidate);
                Ok(())
            }
        }
    }

    /// Records a truncation, which voids what older seals claim above it. It is written after the
    /// suffix is saved and before the segment files are changed.
    ///
    /// # Errors
    /// If a truncation with the same or a higher epoch is already recorded.
    pub fn truncate(&mut self, truncation: Truncation) -> Result<(), Refused> {
        self.started()?;
        // The epoch can jump: a node that lost its state takes the epoch from the seals.
        let newest = self.cut_epoch();
        if truncation.epoch <= newest {
            return Err(Refused::CutEpoch { newest });
        }
        self.truncation = Some(truncation);
        self.unsure_to = self.unsure_to.min(truncation.at.position);
        Ok(())
    }

    /// Sets the clean mark. The node has stopped acknowledging, its log ends at `mark.tail`, and the
    /// last sync returned `durable`.
    ///
    /// # Errors
    /// If the end of the log is not durable, or the commit position lies beyond it.
    pub fn stop(&mut self, mark: CleanMark, durable: Durable) -> Result<(), Refused> {
        self.started()?;
        if !self.mutants.has(Mutant::CleanMarkBeforeSync) {
            covered(mark.tail.position, durable)?;
        }
        if mark.commit.position() > mark.tail.position {
            let tail = Tail(mark.tail.position);
            return Err(Refused::Behind { tail, needed: mark.commit.position() });
        }
        self.clean_mark = Some(mark);
        Ok(())
    }

    const fn is_started(&self) -> bool {
        self.clean_mark.is_none() || self.mutants.has(Mutant::CleanMarkStays)
    }

    fn started(&self) -> Result<(), Refused> {
        if self.is_started() { Ok(()) } else { Err(Refused::NotStarted) }
    }

    fn ordinary(&self) -> Result<(), Refused> {
        if self.provisional { Err(Refused::Provisional) } else { Ok(()) }
    }
}

fn covered(needed: Position, durable: Durable) -> Result<(), Refused> {
    if durable.position() < needed {
        return Err(Refused::NotDurable { durable, needed });
    }
    Ok(())
}

impl fmt::Display for BootId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::types::{Chain, Generation, Sequence};

    fn input() -> StartInput {
        StartInput {
            boot_id: BootId([1; 16]),
            hot_tier_id: 7,
            hot_whole: true,
            promise_lost: false,
            tail: Position(256),
            first_incarnation: Incarnation(1000),
        }
    }

    fn at(position: u64) -> Predecessor {
        Predecessor {
            position: Position(position),
            sequence: Sequence(position / 32),
            term: Term(1),
            chain: Chain(5),
        }
    }

    fn term(term: u32) -> Leadership {
        Leadership { generation: Generation { counter: 1, random: 2 }, term: Term(term) }
    }

    fn start(previous: Option<&NodeState>, input: StartInput) -> StartDecision {
        NodeState::start(previous, GroupId(1), NodeId(0), input)
    }

    /// An ordinary voter that has just started.
    fn member() -> NodeState {
        let mut state = start(None, input()).state;
        state.found(term(1)).unwrap();
        start(Some(&state), input()).state
    }

    #[test]
    fn node_without_state_is_provisional_and_stateless_until_bootstrapped() {
        let first = start(None, input());
        assert!(first.stateless && first.state.provisional && !first.hot_intact);
        assert_eq!(first.state.incarnation, Incarnation(1000));
        // A restart before the bootstrap leaves the node stateless.
        let again = start(Some(&first.state), input());
        assert!(again.stateless && again.state.provisional);
        let mut state = again.state;
        assert_eq!(state.clone().vote(term(1), NodeId(0)), Err(Refused::Provisional));
        assert_eq!(state.vote_as_witness(term(1), NodeId(0)), Ok(()));
        assert_eq!(state.found(term(1)), Ok(()));
        assert!(!start(Some(&state), input()).stateless);
        assert_eq!(state.vote, Some(NodeId(0)), "founding in the same term keeps the vote");
    }

    #[test]
    fn former_observer_is_provisional_until_readmitted() {
        let mut state = member();
        let before = state.incarnation;
        state.observe().unwrap();
        state.observe().unwrap();
        assert_eq!(
            state.incarnation,
            Incarnation(before.0 + 1),
            "one new life, not one at each start"
        );
        let mut again = start(Some(&state), input()).state;
        assert!(again.provisional && !again.may_vote() && !again.may_promise_memory());
        assert_eq!(again.readmit(Position(64), Durable(Position(64))), Ok(()));
        assert!(again.may_vote(), "as any other that comes back");
    }

    #[test]
    fn lost_hot_tier_makes_provisional_only_if_memory_acks_were_allowed() {
        let mut state = member();
        let rebooted = StartInput { boot_id: BootId([2; 16]), ..input() };
        let other_tier = StartInput { hot_tier_id: 8, ..input() };
        let holes = StartInput { hot_whole: false, ..input() };
        for lost in [rebooted, other_tier, holes] {
            let decision = start(Some(&state), lost);
            assert!(!decision.hot_intact && !decision.state.provisional);
        }
        state.allow_memory().unwrap();
        for lost in [rebooted, other_tier, holes] {
            let decision = start(Some(&state), lost);
            assert!(decision.state.provisional && !decision.state.may_vote());
            assert_eq!(decision.state.incarnation.0, state.incarnation.0 + 1);
            assert_eq!(decision.state.boot_id, lost.boot_id);
        }
        let intact = start(Some(&state), input());
        assert!(intact.hot_intact && intact.state.may_promise_memory());
        assert_eq!(intact.state.incarnation, state.incarnation);
    }

    #[test]
    fn lost_acked_entries_make_provisional_even_with_an_intact_hot_tier() {
        let lost = start(Some(&member()), StartInput { promise_lost: true, ..input() });
        assert!(lost.state.provisional && lost.state.incarnation > member().incarnation);
    }

    #[test]
    fn clean_mark_keeps_voter_status_across_a_reboot_and_is_cleared_at_start() {
        let mut state = member();
        state.allow_memory().unwrap();
        let mark = CleanMark { tail: at(64), commit: Commit(Position(32)) };
        assert_eq!(
            state.clone().stop(mark, Durable(Position(32))),
            Err(Refused::NotDurable { durable: Durable(Position(32)), needed: Position(64) })
        );
        state.stop(mark, Durable(Position(64))).unwrap();
        assert!(!state.may_vote() && !state.may_promise_memory());
        assert_eq!(state.clone().allow_memory(), Err(Refused::NotStarted));
        assert_eq!(state.clone().vote(term(9), NodeId(1)), Err(Refused::NotStarted));
        let rebooted = StartInput { boot_id: BootId([2; 16]), ..input() };
        let decision = start(Some(&state), rebooted);
        assert!(!decision.state.provisional && decision.state.clean_mark.is_none());
    }

    #[test]
    fn a_clean_mark_never_clears_provisional_and_covers_no_later_acks() {
        let mut state = member();
        state.allow_memory().unwrap();
        let rebooted = |n| StartInput { boot_id: BootId([n; 16]), ..input() };
        let mut lost = start(Some(&state), rebooted(2)).state;
        let mark = CleanMark { tail: at(64), commit: Commit(Position(32)) };
        lost.stop(mark, Durable(Position(64))).unwrap();
        assert!(start(Some(&lost), rebooted(2)).state.provisional);
        // Clean mark, restart, acks from memory, power loss: not clean.
        state.stop(mark, Durable(Position(64))).unwrap();
        let restarted = start(Some(&state), rebooted(3)).state;
        assert!(restarted.may_promise_memory());
        assert!(start(Some(&restarted), rebooted(4)).state.provisional);
    }

    #[test]
    fn memory_acks_are_forbidden_only_once_acked_entries_are_durable() {
        let mut state = member();
        state.allow_memory().unwrap();
        let early = state.forbid_memory(Position(96), Durable(Position(64)));
        assert!(matches!(early, Err(Refused::NotDurable { .. })) && state.may_ack_memory);
        state.forbid_memory(Position(96), Durable(Position(96))).unwrap();
        assert!(!state.may_ack_memory);
    }

    #[test]
    fn readmission_needs_everything_on_the_disk() {
        let mut state = start(Some(&member()), StartInput { promise_lost: true, ..input() }).state;
        let early = state.readmit(Position(96), Durable(Position(64)));
        assert!(matches!(early, Err(Refused::NotDurable { .. })) && state.provisional);
        assert_eq!(
            state.forbid_memory(Position(0), Durable(Position(0))),
            Err(Refused::Provisional)
        );
        state.readmit(Position(96), Durable(Position(96))).unwrap();
        assert!(state.may_vote());
        assert_eq!(
            state.readmit(Position(96), Durable(Position(96))),
            Err(Refused::NotProvisional)
        );
    }

    #[test]
    fn one_vote_per_leadership_and_never_backwards() {
        let mut state = member();
        state.vote(term(2), NodeId(1)).unwrap();
        state.vote(term(2), NodeId(1)).unwrap();
        assert_eq!(state.vote(term(2), NodeId(2)), Err(Refused::VotedFor { node: NodeId(1) }));
        assert_eq!(
            state.vote(term(1), NodeId(1)),
            Err(Refused::OlderLeadership { promised: term(2) })
        );
        state.raise(term(3)).unwrap();
        assert_eq!(state.vote, None);
        state.vote(term(3), NodeId(2)).unwrap();
    }

    #[test]
    fn won_founding_is_set_only_on_the_winner_and_cleared_by_a_newer_term() {
        let won = HardState {
            leadership: term(1),
            vote: Some(NodeId(0)),
            may_ack_memory: false,
            admitted: true,
            founding: true,
            readmitted: None,
            copies: false,
            ahead: false,
        };
        let keep = |state: &NodeState, promise| {
            let mut state = state.clone();
            state.keep(&promise, Durable(Position(0))).unwrap();
            state.won_founding
        };
        let blank = start(None, input()).state;
        assert!(!keep(&blank, HardState { founding: false, ..won }), "called, or told");
        let mut winner = blank;
        winner.keep(&won, Durable(Position(0))).unwrap();
        winner = start(Some(&winner), input()).state;
        assert!(winner.won_founding, "after a start too");
        let same = HardState { admitted: false, founding: false, may_ack_memory: true, ..won };
        assert!(keep(&winner, same));
        assert!(
            !keep(&winner, HardState { leadership: term(2), ..same }),
            "its own vote or another's"
        );
        let mut lost = start(Some(&winner), StartInput { promise_lost: true, ..input() }).state;
        lost.readmit(Position(0), Durable(Position(0))).unwrap();
        assert!(!lost.won_founding);
    }

    #[test]
    fn node_in_a_new_generation_cannot_vote_until_admitted() {
        let mut state = member();
        let life = state.incarnation;
        let generation = Generation { counter: 2, random: 1 };
        let newer = Leadership { generation, term: Term(1) };
        state.raise(newer).unwrap();
        assert!(state.provisional && state.left && state.incarnation > life);
        assert_eq!(state.vote(newer, NodeId(1)), Err(Refused::Provisional));
        // The node that opens the generation needs no admission.
        let mut state = member();
        state.found(newer).unwrap();
        assert!(state.may_vote() && !state.left);
        assert!(state.is_astray(term(9)) && !state.is_astray(newer), "until it is in the log");
        assert!(!member().is_astray(term(1)));
        state.vote(newer, NodeId(1)).unwrap();
        assert!(!state.is_astray(term(9)), "somebody else is there, too");
    }

    #[test]
    fn node_that_discards_its_log_keeps_its_vote_and_needs_readmission() {
        let mut state = member();
        state.vote(term(2), NodeId(1)).unwrap();
        state.renounce().unwrap();
        let mut state = start(Some(&state), StartInput { promise_lost: true, ..input() }).state;
        assert!(state.left && state.provisional && state.founded);
        let twice = state.vote_as_witness(term(2), NodeId(0));
        assert_eq!(twice, Err(Refused::VotedFor { node: NodeId(1) }));
        state.readmit(Position(96), Durable(Position(96))).unwrap();
        assert!(!state.left && state.may_vote());
    }

    #[test]
    fn unsure_to_covers_the_log_after_a_crash_until_it_is_truncated() {
        let stopped = |state: &NodeState| {
            let mark = CleanMark { tail: at(256), commit: Commit(Position(64)) };
            let mut state = state.clone();
            state.stop(mark, Durable(Position(256))).unwrap();
            state
        };
        let unsure = |previous: &NodeState| start(Some(previous), input()).state.unsure_to;
        assert_eq!(start(None, input()).state.unsure_to, Position(256), "its state was lost");
        let mut founder = start(None, StartInput { tail: Position(0), ..input() }).state;
        founder.found(term(1)).unwrap();
        assert_eq!(unsure(&stopped(&founder)), Position(0), "it knows");
        let mut killed = start(Some(&founder), input()).state;
        assert_eq!(killed.unsure_to, Position(256));
        assert_eq!(unsure(&stopped(&killed)), Position(256), "it does not learn it by a stop");
        killed.truncate(Truncation { at: at(64), epoch: CutEpoch(1) }).unwrap();
        assert_eq!(unsure(&stopped(&killed)), Position(64));
    }

    #[test]
    fn abandoned_node_stays_out_until_its_log_is_gone_and_is_then_stateless() {
        let mut state = member();
        state.abandon().unwrap();
        let empty = StartInput { tail: Position(0), ..input() };
        for input in [input(), StartInput { promise_lost: true, ..empty }] {
            let kept = start(Some(&state), input).state;
            assert!(kept.left && kept.leadership.generation == Generation::ABANDONED);
        }
        let emptied = start(Some(&state), empty);
        assert!(emptied.stateless && emptied.state.incarnation > state.incarnation);
        assert_eq!(emptied.state.leadership, Leadership::default());
    }

    #[test]
    fn truncation_epochs_must_increase() {
        let mut state = member();
        let cut = |epoch| Truncation { at: at(64), epoch: CutEpoch(epoch) };
        assert_eq!(state.truncate(cut(0)), Err(Refused::CutEpoch { newest: CutEpoch(0) }));
        state.truncate(cut(1)).unwrap();
        assert_eq!(state.truncate(cut(1)), Err(Refused::CutEpoch { newest: CutEpoch(1) }));
        state.truncate(cut(7)).unwrap();
        assert_eq!(state.cut_epoch(), CutEpoch(7));
    }
}
