//! Decides what a node does when it hears of another history that has a leader, if either log is below
//! feature level 8. This rule is frozen, because older releases apply it too. `history/rule.rs` has the current one.
//!
//! 1. Any member that has a leader speaks for its history, unless the listener's history has removed
//!    that member or its leader. A history without a leader stops nobody.
//! 2. A history ends if the other's [`Record`] names it. If it is the more active one, the record
//!    must also be forced.
//! 3. A history that no operator has forced waits if the other's record has taken its leader's vote,
//!    unless it is the more active one.
//! 4. Otherwise the less active history waits for an operator. Equally active ones both go on, and
//!    report a split brain.
//!
//! # Invariants
//!
//! * Two leaders never stop each other. Activity only rises while a history runs, so a delayed
//!   notice can only understate it.
//! * No clock is compared, and a longer log is never a reason to stop.

use super::ancestry::Ancestry;
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::generations::Holding;
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Generation, NodeId};

/// What a history has done since its nodes started.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Activity {
    /// It has had no leader.
    #[default]
    Starting,
    /// It has had a leader, but no command. To its clients, it might as well have been down.
    Idle,
    /// It has taken a command, or an operator has forced it on a running node.
    Serving,
}

/// A set of node ids.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Nodes(pub(crate) u16);

const _: () = assert!(NODES_MAX <= u16::BITS as usize);

impl Nodes {
    #[must_use]
    pub fn has(self, node: NodeId) -> bool {
        self.0 & Self::from_iter([node]).0 != 0
    }
}

impl FromIterator<NodeId> for Nodes {
    fn from_iter<I: IntoIterator<Item = NodeId>>(nodes: I) -> Self {
        let bits = nodes.into_iter().filter_map(|node| 1_u16.checked_shl(node.0.into()));
        Self(bits.fold(0, |set, bit| set | bit))
    }
}

/// What the operators' commands in one history's log say about another history.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Record {
    /// The other generation, if an operator has put this history in its place.
    pub replaces: Option<Generation>,
    /// The replacement is forced if one of these nodes leads the other history.
    pub forced: Nodes,
    /// The nodes whose votes an operator has taken.
    pub outvoted: Nodes,
    /// The node of the other history is no longer a member of this one.
    pub has_removed: bool,
}

/// Where a node finds the operators' commands.
#[derive(Clone, Copy, Debug)]
pub struct Decisions<'a> {
    pub generation: Generation,
    pub ancestry: &'a Ancestry,
    pub list: &'a MemberList,
    pub configured: &'a MemberList,
}

impl Decisions<'_> {
    /// The record about the generation `theirs`, in which `peer` is.
    #[must_use]
    pub fn about(&self, theirs: Generation, peer: NodeId) -> Record {
        let Self { generation, ancestry, list, configured } = *self;
        let is_removed = |member: &ListedMember| member.role() == Some(MemberRole::Removed);
        let is_overwritten = |member: &ListedMember| member.solo & ListedMember::OVERWRITTEN != 0;
        let is_ancestor = ancestry.replaces(generation, theirs);
        let is_recalled =
            list.find(peer).is_some_and(is_overwritten) && generation.outranks(theirs);
        // Force applies only to the history that the operator had in view. The leftover of a test
        // cluster would otherwise stop a new cluster with the same members.
        let is_forced = |member: &&ListedMember| {
            let is_standby = list.sites().is_some_and(|sites| sites.is_standby(member.node()));
            is_ancestor
                && (ancestry.overwrites(theirs)
                    || is_standby
                    || is_removed(member)
                    || is_overwritten(member))
        };
        let is_outvoted = |member: &&ListedMember| {
            !member.is_voter() && (generation.is_forced() || configured.votes(member.node()))
        };
        Record {
            replaces: (is_ancestor || is_recalled).then_some(theirs),
            forced: list.all().filter(is_forced).map(ListedMember::node).collect(),
            outvoted: list.all().filter(is_outvoted).map(ListedMember::node).collect(),
            has_removed: list.find(peer).is_some_and(is_removed),
        }
    }
}

/// What a member that has a leader says about its history. `notice.rs` encodes it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct HistoryNotice {
    pub leader: NodeId,
    pub log: Holding,
    pub activity: Activity,
    /// About the receiver's history. Releases before 0.1.4 send none.
    pub record: Option<Record>,
}

/// A node that gets the notice of another history.
#[derive(Clone, Copy, Debug)]
pub struct Listener {
    pub node: NodeId,
    /// Its leader, while it has one.
    pub leader: Option<NodeId>,
    /// Its log, with the generation that it has entered.
    pub log: Holding,
    pub activity: Activity,
    /// About the other history.
    pub record: Record,
    /// An operator has told it to rejoin the other history.
    pub is_recalled: bool,
}

/// What a [`Listener`] does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    GoOn,
    /// It stops leading, and takes part in no election, also after a restart.
    Wait,
    /// It leaves its history for good, by entering this generation.
    Leave(Generation),
}

impl Listener {
    #[must_use]
    pub fn verdict(&self, notice: &HistoryNotice) -> Verdict {
        if self.record.has_removed {
            return Verdict::GoOn;
        }
        let own = self.log.generation;
        let theirs = notice.log.generation;
        let shown = notice.record.unwrap_or_default();
        // A node's generation never decreases, so it can join only a higher one with its log.
        let can_join = theirs.outranks(own);
        let leave = Verdict::Leave(if can_join { theirs } else { own.abandoned() });
        let wait_if = |waits| if waits { Verdict::Wait } else { Verdict::GoOn };
        let is_newcomer = self.activity < notice.activity;
        let is_more_active = self.activity > notice.activity;

        // An older release does not say what it replaces, and expects the higher generation to win.
        let is_assumed = can_join && (notice.record.is_none() || own.is_abandoned());
        if shown.replaces == Some(own) || is_assumed {
            let resists = is_more_active && self.leader.is_some_and(|it| !shown.forced.has(it));
            return if resists { Verdict::GoOn } else { leave };
        }
        if self.record.replaces.is_some() {
            let is_forced = self.record.forced.has(notice.leader);
            return if shown.has_removed { leave } else { wait_if(is_newcomer && !is_forced) };
        }
        // A recall stays in the member list, so it may be older than this log. It takes no longer one.
        if self.is_recalled && self.leader.is_none() && self.log.end < notice.log.end {
            return leave;
        }
        let is_outvoted = !own.is_forced() && shown.outvoted.has(self.leader.unwrap_or(self.node));
        let outvotes = !theirs.is_forced() && self.record.outvoted.has(notice.leader);
        wait_if(match (is_outvoted, outvotes) {
            (true, false) => !is_more_active,
            (false, true) => self.activity == Activity::Starting,
            _ => is_newcomer,
        })
    }
}
