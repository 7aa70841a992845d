//! Chooses the operator's next step, from the rules by which the nodes would refuse it.

use super::{HistoryView, Surplus};
use crate::forced_recovery::rules::awaited_primary;
use crate::history::next_step::{Advice, Incomplete, NextStep, Recover};
use crate::membership::changes::MembershipChange;
use crate::message::VoterStatus;
use crate::monitor::disk::DiskState;
use quorate_base::frame::members::ListedMember;
use quorate_base::types::{NodeId, Position};

impl HistoryView<'_> {
    /// `None` if the cluster needs no operator, as far as this node can tell. `is_refused` says whether
    /// the leader would refuse a promotion.
    pub(crate) fn next_step(
        &self,
        is_refused: impl Fn(&MembershipChange) -> bool,
    ) -> Option<NextStep> {
        let advice = self.advice(is_refused)?;
        let recover = match &advice {
            Advice::Incomplete(incomplete) => self.how_to_complete(incomplete),
            _ => self.how_to_recover(),
        };
        Some(NextStep {
            advice,
            recover,
            is_supervised: self.node.overwrite.modes().supervised,
            has_bad_disk: self.election.disk() >= DiskState::Full,
        })
    }

    fn advice(&self, is_refused: impl Fn(&MembershipChange) -> bool) -> Option<Advice> {
        let now = self.node.now;
        if self.node.is_removed {
            return None;
        }
        if self.arbiter.histories.rival().is_some() {
            let theirs = self.arbiter.histories.other_leader(now).map(|it| it.log);
            return Some(Advice::Split { own: self.holding(), theirs });
        }
        let surplus = self.surplus();
        if surplus != Surplus::None {
            return self.arbiter.stance.advice(surplus, self.leader_to_rejoin().is_some());
        }
        let mut members = self.node.members.list().members();
        if !self.node.view.quorum() {
            let voters = members.filter(|it| it.is_voter()).map(ListedMember::node);
            let silent: Vec<_> = voters.filter(|node| !self.election.is_present(*node)).collect();
            if silent.is_empty() {
                return self.incomplete().map(Advice::Incomplete);
            }
            return Some(Advice::Start(silent));
        }
        if let Some(rival) = self.rival_history().filter(|it| !self.has_removed(it.node)) {
            return Some(Advice::RejoinMember(rival.node));
        }
        members.find_map(|member| {
            let node = member.node();
            if self.arbiter.histories.apart(now, node).is_some() {
                return Some(Advice::RejoinMember(node));
            }
            let had_vote = member.solo & ListedMember::FORMER_VOTER != 0;
            let promotion = MembershipChange::Promote { node, priority: member.priority };
            (had_vote && self.election.is_present(node) && !is_refused(&promotion))
                .then_some(Advice::Promote(node))
        })
    }

    fn how_to_complete(&self, incomplete: &Incomplete) -> Recover {
        let node = incomplete.best.1;
        if incomplete.best.0 == Position(0) {
            Recover::Elsewhere
        } else if self.node.overwrite.never_leads(node) {
            Recover::FromCopyOf(node)
        } else {
            Recover::On(node)
        }
    }

    fn how_to_recover(&self) -> Recover {
        let now = self.node.now;
        let list = self.node.members.list();
        let nodes = list.members().map(ListedMember::node);
        let end_of = |node| match self.arbiter.histories.apart(now, node) {
            None => self.arbiter.histories.announced(now, node).map(|it| it.holds),
            // It may have diverged from the same leader as this node.
            Some(_) => self.arbiter.meetings.end_of_member(now, node),
        };
        let logs = nodes.filter_map(|node| Some((end_of(node)?, node)));
        // Of two equal logs, the one on a node that may lead is better.
        let rank =
            |(end, node): &(Position, NodeId)| (*end, !self.node.overwrite.never_leads(*node));
        let own = rank(&(self.tail(), self.arbiter.own));
        let best = logs.max_by_key(rank).filter(|log| log.0 > Position(0) && rank(log) > own);
        let longer = best.map(|(_, node)| node);
        let later = self.member_of_later_generation();
        let newer = later.or(longer);
        // A recovery on that member would continue the history that the operator rejects.
        let is_rejected = later.is_some() && self.surplus() != Surplus::None;
        if let Some(node) =
            newer.filter(|node| !is_rejected && !self.node.overwrite.never_leads(*node))
        {
            Recover::On(node)
        } else if let Some(node) = newer.filter(|_| !is_rejected) {
            Recover::Slave(node)
        } else if self.tail() == Position(0) {
            Recover::Elsewhere
        } else if self.node.overwrite.never_leads(self.arbiter.own) {
            Recover::Slave(self.arbiter.own)
        } else if is_rejected || self.awaits_primary() {
            Recover::Overwriting
        } else if self.node.overwrite.modes().supervised {
            Recover::Here
        } else {
            Recover::Stopped
        }
    }

    fn awaits_primary(&self) -> bool {
        let announced = |node| self.arbiter.histories.announced(self.node.now, node);
        let standing = |node| announced(node).map(|it| it.standing);
        awaited_primary(self.node.members.list(), self.arbiter.own, standing).is_some()
    }

    /// Such a log makes a plain recovery refuse, unless that ends a contest.
    fn member_of_later_generation(&self) -> Option<NodeId> {
        let others = self.comparisons().into_iter().filter(|it| !self.has_removed(it.node));
        let latest = others.max_by_key(|it| it.generation)?;
        (latest.generation > self.log_generation() && !self.arbiter.stance.contests())
            .then_some(latest.node)
    }

    pub(super) fn incomplete(&self) -> Option<Incomplete> {
        let now = self.node.now;
        // An election or a bootstrap takes less time than this, unless it copies a log.
        if self.node.view.quorum()
            || self.node.view.age_ns(now) < self.arbiter.histories.memory_ns()
            || self.election.is_syncing_log()
        {
            return None;
        }
        let mut stateless = Vec::new();
        let mut logs = Vec::new();
        for member in self.node.members.list().members() {
            let node = member.node();
            let (standing, end) = match self.arbiter.histories.announced(now, node) {
                _ if node == self.arbiter.own => (self.election.standing(), self.tail()),
                Some(announce) => (announce.standing, announce.holds),
                None if member.is_voter() => return None,
                None => continue,
            };
            // Of two equal logs, a node that may lead comes first, and then one with a complete log.
            let may_lead = !self.node.overwrite.never_leads(node);
            logs.push((end, may_lead, standing != VoterStatus::Stateless, node));
            if member.is_voter() && standing == VoterStatus::Stateless {
                stateless.push(node);
            }
        }
        let best = logs.into_iter().max().map(|(end, .., node)| (end, node))?;
        (!stateless.is_empty()).then(|| Incomplete {
            stateless,
            best,
            reached: self.arbiter.histories.longest(),
        })
    }
}
