//! The rules for changing the member list: single-server changes (Raft thesis §4.1), without joint consensus.
//!
//! The member list is a log entry. Votes are counted by the list as it stands after the fence. The bounded
//! models in `src/sim/model` exercise these rules.
//!
//! # Invariants
//!
//! * The newest list in a node's log is in effect, committed or not. A truncation restores the previous one.
//! * A leader appends a change only after the previous change and an entry of its own term have committed.
//! * A change adds or removes at most one voter, so majorities of consecutive lists overlap.
//! * A node is promoted only if it is clean and has acknowledged the committed log.

pub mod changes;
pub mod tie_breakers;

use crate::election::Member;
use quorate_base::limits::NODES_MAX;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Commit, NodeId, Position};

/// A single change of the member list.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Change {
    /// Add a node as an observer.
    Add(NodeId),
    /// Make an observer a voter with this priority.
    Promote(NodeId, u8),
    /// Make a voter an observer.
    Demote(NodeId),
    /// Remove a member.
    Remove(NodeId),
    /// Set a member's priority.
    Rank(NodeId, u8),
    /// Change a member's addresses.
    Move(NodeId),
    /// Grant or revoke the designation as primary.
    Solo(NodeId),
    /// The list records sites, or addresses that the members already use. Roles do not change.
    Readdress,
}

/// The state of the leader that makes a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leader {
    /// The leader's id.
    pub node: NodeId,
    /// The end of its term start entry.
    pub term_opened: Position,
    /// Its commit position.
    pub commit: Commit,
}

/// The progress of a node that is to be promoted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Held {
    /// The node is provisional or stateless.
    pub provisional: bool,
    /// The position that it has acknowledged.
    pub promised: Position,
}

/// Why a change breaks the membership rules.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// No entry of the leader's term is committed, so an earlier leader's change may still be pending.
    #[error("the leader has not committed an entry in its term yet")]
    NotOpened,
    /// The previous change is not committed.
    #[error("the previous change, at position {at}, is not committed yet")]
    Unsettled {
        /// The end of that change's entry.
        at: Position,
    },
    /// The node is already a member.
    #[error("node {0} is already a member")]
    Known(NodeId),
    /// The node is not a member.
    #[error("node {0} is not a member")]
    Unknown(NodeId),
    /// The change would have no effect.
    #[error("node {0} already has this role or setting")]
    Already(NodeId),
    /// The node may have lost acknowledged entries.
    #[error(
        "node {0} cannot vote yet: it is not running, is still catching up, or may have lost acknowledged entries"
    )]
    Provisional(NodeId),
    /// The node lacks committed entries.
    #[error("node {node} has not caught up: it has acknowledged position {promised} of {commit}")]
    Behind {
        /// The lagging node.
        node: NodeId,
        /// The position that it has acknowledged.
        promised: Position,
        /// The leader's commit position.
        commit: Commit,
    },
    /// The leader must transfer leadership first.
    #[error("node {0} is the leader; transfer leadership first")]
    Leads(NodeId),
    /// The member list is full.
    #[error("a cluster has at most {NODES_MAX} nodes")]
    Full,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Listed {
    /// The end of the list's entry; 0 for the bootstrap list.
    end: Position,
    members: Vec<Member>,
}

/// The newest member list in a node's log, and the older ones that a truncation could restore.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Membership {
    /// Oldest first, never empty.
    lists: Vec<Listed>,
    commit: Position,
    /// Planted bugs, which test the checkers.
    mutants: Mutants,
}

impl Membership {
    /// Starts with the bootstrap list.
    #[must_use]
    pub fn founded_with(members: Vec<Member>) -> Self {
        let first = Listed { end: Position(0), members };
        Self { lists: vec![first], commit: Position(0), mutants: Mutants::NONE }
    }

    /// Starts with the newest list in the log, whose entry ends at `end`.
    #[must_use]
    pub fn holding(end: Position, members: Vec<Member>, mutants: Mutants) -> Self {
        Self { lists: vec![Listed { end, members }], commit: Position(0), mutants }
    }

    /// Replaces the planted bugs.
    pub fn plant(&mut self, mutants: Mutants) {
        self.mutants = mutants;
    }

    /// The list in effect: the newest in the log.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.lists.last().expect("never empty").members
    }

    /// The list in effect, with `own` added as an observer if it has been removed.
    #[must_use]
    pub fn seen_by(&self, own: NodeId) -> Vec<Member> {
        let mut members = self.members().to_vec();
        if members.iter().all(|member| member.node != own) {
            members.push(Member { node: own, voter: false, priority: 0 });
        }
        members
    }

    /// The number of voters.
    #[must_use]
    pub fn voters(&self) -> usize {
        self.members().iter().filter(|member| member.voter).count()
    }

    /// Whether `node` is a voter.
    #[must_use]
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.members().iter().any(|member| member.node == node && member.voter)
    }

    /// Records an appended list whose entry ends at `end`. It takes effect at once.
    pub fn appended(&mut self, end: Position, members: Vec<Member>) {
        self.lists.push(Listed { end, members });
    }

    /// Drops the lists after `position`, where the log was truncated.
    pub fn cut(&mut self, position: Position) {
        if !self.mutants.has(Mutant::KeepCutList) {
            let keep = self.lists.partition_point(|list| list.end <= position);
            self.lists.truncate(keep.max(1));
        }
    }

    /// Forgets the lists that a committed one has replaced. No truncation can restore them.
    pub fn committed(&mut self, commit: Commit) {
        self.commit = self.commit.max(commit.0);
        let last = self.lists.partition_point(|list| list.end <= self.commit);
        self.lists.drain(..last.saturating_sub(1));
    }

    /// The list that the leader may append for `change`. `held` is the progress of the affected node.
    ///
    /// # Errors
    /// The rule that the change would break.
    pub fn changed(
        &self,
        leader: Leader,
        change: Change,
        held: Held,
    ) -> Result<Vec<Member>, Refusal> {
        self.is_settled(leader)?;
        let mut members = self.members().to_vec();
        let at = |node| members.iter().position(|member: &Member| member.node == node);
        match change {
            Change::Add(node) if at(node).is_some() => return Err(Refusal::Known(node)),
            Change::Add(_) if members.len() == NODES_MAX => return Err(Refusal::Full),
            Change::Add(node) => members.push(Member { node, voter: false, priority: 0 }),
            Change::Promote(node, priority) => {
                let index = at(node).ok_or(Refusal::Unknown(node))?;
                if members[index].voter {
                    return Err(Refusal::Already(node));
                }
                self.is_ready(node, held, leader.commit)?;
                members[index] = Member { node, voter: true, priority };
            }
            Change::Demote(node) | Change::Remove(node) | Change::Move(node)
                if node == leader.node =>
            {
                return Err(Refusal::Leads(node));
            }
            Change::Demote(node) => {
                let index = at(node).ok_or(Refusal::Unknown(node))?;
                if !members[index].voter {
                    return Err(Refusal::Already(node));
                }
                members[index] = Member { node, voter: false, priority: 0 };
            }
            Change::Remove(node) => {
                let index = at(node).ok_or(Refusal::Unknown(node))?;
                members.remove(index);
            }
            Change::Rank(node, priority) => {
                let index = at(node).ok_or(Refusal::Unknown(node))?;
                if members[index].priority == priority {
                    return Err(Refusal::Already(node));
                }
                members[index].priority = priority;
            }
            Change::Move(node) | Change::Solo(node) => {
                at(node).ok_or(Refusal::Unknown(node))?;
            }
            Change::Readdress => {}
        }
        Ok(members)
    }

    /// Checks that no earlier change, of this leader or a previous one, can still be pending.
    fn is_settled(&self, leader: Leader) -> Result<(), Refusal> {
        let opened = leader.commit.0 >= leader.term_opened;
        if !opened && !self.mutants.has(Mutant::ChangeBeforeOwnCommit) {
            return Err(Refusal::NotOpened);
        }
        let at = self.lists.last().map_or(Position(0), |list| list.end);
        if at > leader.commit.0 && !self.overlooks_change(at, leader) {
            return Err(Refusal::Unsettled { at });
        }
        Ok(())
    }

    /// Planted bugs: a leader overlooks the uncommitted change that ends at `at`. With
    /// `ChangeBeforeOwnCommit`, it waits only for its own changes.
    fn overlooks_change(&self, at: Position, leader: Leader) -> bool {
        let is_inherited = leader.commit.0 < leader.term_opened && at < leader.term_opened;
        self.mutants.has(Mutant::ManyChanges)
            || (is_inherited && self.mutants.has(Mutant::ChangeBeforeOwnCommit))
    }

    fn is_ready(&self, node: NodeId, held: Held, commit: Commit) -> Result<(), Refusal> {
        if self.mutants.has(Mutant::PromoteUnready) {
            return Ok(());
        }
        if held.provisional {
            return Err(Refusal::Provisional(node));
        }
        if held.promised < commit.0 {
            return Err(Refusal::Behind { node, promised: held.promised, commit });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::election::rig::{leadership, member, recency};
    use crate::election::{Election, ElectionSettings, Input, Output};
    use crate::message::{Envelope, Message};
    use quorate_base::link::ControlToCore;
    use quorate_base::types::{Generation, Leadership, Nanos};

    fn founded() -> Membership {
        let member = |n| Member { node: NodeId(n), voter: n < 3, priority: u8::from(n < 3) };
        Membership::founded_with((0..4).map(member).collect())
    }

    fn leader(commit: u64) -> Leader {
        Leader { node: NodeId(0), term_opened: Position(64), commit: Commit(Position(commit)) }
    }

    fn held(promised: u64) -> Held {
        Held { provisional: false, promised: Position(promised) }
    }

    const PROMOTE: Change = Change::Promote(NodeId(3), 1);

    #[test]
    fn list_is_in_effect_from_append_until_truncation() {
        let mut lists = founded();
        let four = lists.changed(leader(64), PROMOTE, held(64)).unwrap();
        lists.appended(Position(96), four);
        assert!(lists.is_voter(NodeId(3)) && lists.voters() == 4);
        lists.cut(Position(64));
        assert!(!lists.is_voter(NodeId(3)) && lists.voters() == 3);
    }

    #[test]
    fn nothing_changes_before_an_entry_of_the_leaders_own_term_is_committed() {
        let refused = founded().changed(leader(32), PROMOTE, held(64));
        assert_eq!(refused, Err(Refusal::NotOpened));
    }

    #[test]
    fn one_change_at_a_time() {
        let mut lists = founded();
        let three = lists.changed(leader(64), Change::Remove(NodeId(2)), held(0)).unwrap();
        lists.appended(Position(96), three);
        let refused = lists.changed(leader(64), PROMOTE, held(96));
        assert_eq!(refused, Err(Refusal::Unsettled { at: Position(96) }));
        lists.committed(Commit(Position(96)));
        assert!(lists.changed(leader(96), PROMOTE, held(96)).is_ok());
    }

    #[test]
    fn provisional_or_lagging_node_is_not_promoted() {
        let forgot = Held { provisional: true, ..held(64) };
        let refused = founded().changed(leader(64), PROMOTE, forgot);
        assert_eq!(refused, Err(Refusal::Provisional(NodeId(3))));
        let refused = founded().changed(leader(64), PROMOTE, held(32));
        assert!(matches!(refused, Err(Refusal::Behind { .. })), "{refused:?}");
    }

    #[test]
    fn leader_cannot_be_removed_and_removed_node_acts_as_an_observer() {
        let refused = founded().changed(leader(64), Change::Remove(NodeId(0)), held(0));
        assert_eq!(refused, Err(Refusal::Leads(NodeId(0))));
        let mut lists = founded();
        let left = lists.changed(leader(64), Change::Remove(NodeId(2)), held(0)).unwrap();
        lists.appended(Position(96), left);
        let own = lists.seen_by(NodeId(2)).into_iter().find(|member| member.node == NodeId(2));
        assert_eq!(own, Some(Member { node: NodeId(2), voter: false, priority: 0 }));
        assert!(!lists.members().iter().any(|member| member.node == NodeId(2)));
    }

    /// The fences that a node requests when the unlisted node 7 campaigns in `of`.
    fn judged(of: Leadership, mutants: Mutants) -> Vec<Leadership> {
        let settings = ElectionSettings { mutants, ..member(0, &[1, 1, 1], 1) };
        let mut machine = Election::new(settings);
        let now = Nanos(Nanos::SECOND);
        machine.handle(now, Input::Tick);
        let message = Message::VoteRequest {
            recency: recency(9, 999),
            instance: 1,
            transfer: false,
            asked: 0,
        };
        let request = Envelope { from: NodeId(7), leadership: of, message };
        machine.handle(now, Input::Message(request));
        let fence = |output| match output {
            Output::ToCore(ControlToCore::Fence(leadership)) => Some(leadership),
            _ => None,
        };
        core::iter::from_fn(|| machine.poll()).filter_map(fence).collect()
    }

    #[test]
    fn unlisted_candidate_is_checked_by_its_generation() {
        assert_eq!(judged(leadership(9), Mutants::NONE), [leadership(9)]);
        let other = Generation { counter: 9, random: 9 };
        let other = Leadership { generation: other, ..leadership(9) };
        assert_eq!(judged(other, Mutants::NONE), [], "another history");
        let mutants = Mutants::NONE.with(Mutant::JudgeByList);
        assert_eq!(judged(leadership(9), mutants), [], "with the rule taken out");
    }

    #[test]
    fn commit_drops_superseded_lists() {
        let mut lists = founded();
        for n in 1..=20 {
            let change = if n % 2 == 1 { PROMOTE } else { Change::Demote(NodeId(3)) };
            let end = 64 + 32 * n;
            let members = lists.changed(leader(end - 32), change, held(end)).unwrap();
            lists.appended(Position(end), members);
            lists.committed(Commit(Position(end)));
            assert_eq!(lists.lists.len(), 1);
        }
    }
}
