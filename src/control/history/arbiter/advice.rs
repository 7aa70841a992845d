//! The one thing that an operator should do next about a lost quorum or a second history.

use core::fmt;

use super::{Controller, Surplus};
use crate::history::meetings::Comparison;
use crate::membership::changes::MembershipChange;
use crate::message::VoterStatus;
use crate::monitor::disk::DiskState;
use crate::output::Report;
use quorate_base::frame::members::ListedMember;
use quorate_base::generations::Holding;
use quorate_base::types::{Nanos, NodeId, Position};

const REPORT_NS: u64 = 60 * Nanos::SECOND;

/// Every voter answers, but too few of them have a complete log to elect a leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Incomplete {
    /// The voters that have not been readmitted since they lost their disks.
    stateless: Vec<NodeId>,
    /// The end of the longest log that is left, and its node.
    pub best: (Position, NodeId),
    /// The end of the longest log that this process has heard of.
    reached: Position,
    /// The node with the longest log is always a slave, so it refuses a recovery.
    best_never_leads: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Advice {
    /// This node has another history than a leader that it hears.
    Rejoin,
    /// This member has another history.
    RejoinMember(NodeId),
    /// This node has given way to a history whose leader it does not hear.
    FindLeader,
    /// This history and another each have commands that the other lacks, and neither has a leader.
    Choose,
    /// Both histories have a leader.
    Split {
        own: Holding,
        theirs: Option<Holding>,
    },
    /// There is no leader, and these voters do not answer.
    Start(Vec<NodeId>),
    Incomplete(Incomplete),
    /// This member follows again, and had a vote before a recovery.
    Promote(NodeId),
}

/// How a recovery from this node's history would be accepted.
#[derive(Clone, Copy, Debug)]
enum Recover {
    Here,
    /// The program does not restart its node.
    Stopped,
    /// The designated primary or a later generation may have more.
    Overwriting,
    /// This member has a newer log.
    On(NodeId),
    /// This member is always a slave, and no other that answers has as much.
    Slave(NodeId),
    /// This node has no log.
    Elsewhere,
}

/// An [`Advice`], in the commands that this node would accept.
struct NextStep {
    advice: Advice,
    recover: Recover,
    is_supervised: bool,
    /// The node refuses to restart for a command while its disk is full or stalled.
    has_bad_disk: bool,
}

impl Controller {
    /// The text of [`Controller::advice`].
    #[must_use]
    pub fn next_step(&self, now: Nanos) -> Option<String> {
        let advice = self.advice(now)?;
        let is_supervised = self.overwrite.modes().supervised;
        let has_bad_disk = self.election.disk() >= DiskState::Full;
        let recover = self.how_to_recover(now);
        Some(NextStep { advice, recover, is_supervised, has_bad_disk }.to_string())
    }

    /// Whether this node can restart itself, which a recovery or a discard needs while it runs.
    #[must_use]
    pub fn can_restart(&self) -> bool {
        self.overwrite.modes().supervised && self.election.disk() < DiskState::Full
    }

    fn how_to_recover(&self, now: Nanos) -> Recover {
        let list = self.members.list();
        let nodes = list.members().map(ListedMember::node);
        let end_of = |node| match self.histories.apart(now, node) {
            None => self.histories.announced(now, node).map(|it| it.holds),
            // It may have diverged from the same leader as this node.
            Some(_) => self.meetings.end_of_member(now, node),
        };
        let logs = nodes.filter_map(|node| Some((end_of(node)?, node)));
        // Of two equal logs, the one on a node that may lead is better.
        let rank = |(end, node): &(Position, NodeId)| (*end, !self.overwrite.never_leads(*node));
        let own = rank(&(self.tail(), self.own));
        let best = logs.max_by_key(rank).filter(|log| log.0 > Position(0) && rank(log) > own);
        let longer = best.map(|(_, node)| node);
        let later = self.member_of_later_generation(now);
        let newer = later.or(longer);
        // A recovery on that member would continue the history that the operator rejects.
        let is_rejected = later.is_some() && self.surplus() != Surplus::None;
        if let Some(node) = newer.filter(|node| !is_rejected && !self.overwrite.never_leads(*node))
        {
            Recover::On(node)
        } else if let Some(node) = newer.filter(|_| !is_rejected) {
            Recover::Slave(node)
        } else if self.tail() == Position(0) {
            Recover::Elsewhere
        } else if self.overwrite.never_leads(self.own) {
            Recover::Slave(self.own)
        } else if is_rejected || list.pact().is_some_and(|it| it.other == self.own) {
            Recover::Overwriting
        } else if self.overwrite.modes().supervised {
            Recover::Here
        } else {
            Recover::Stopped
        }
    }

    /// Such a log makes a plain recovery refuse, unless that ends a contest.
    fn member_of_later_generation(&self, now: Nanos) -> Option<NodeId> {
        let others = self.comparisons(now).into_iter().filter(|it| !self.has_removed(it.node));
        let latest = others.max_by_key(|it| it.generation)?;
        (latest.generation > self.log_generation() && !self.stance.contests())
            .then_some(latest.node)
    }

    /// A history that waits while this one serves, although no operator has given up its commands.
    #[must_use]
    pub fn rival_history(&self, now: Nanos) -> Option<Comparison> {
        let serves = self.view.quorum() && self.speaks_for().is_some();
        // A split brain has its own alarm.
        if !serves || self.histories.rival().is_some() {
            return None;
        }
        self.comparisons(now).into_iter().find(Comparison::is_rival)
    }

    /// The first report waits, because a node whose commands were never committed joins by itself.
    pub(super) fn report_rival(&mut self, now: Nanos) {
        let Some(rival) = self.rival_history(now) else {
            self.rival_report_at = None;
            return;
        };
        let due = self.rival_report_at.get_or_insert(now.plus(self.histories.memory_ns()));
        if now >= *due {
            *due = now.plus(REPORT_NS);
            self.outputs.report(Report::RivalHistory(rival));
        }
    }

    /// `None` if the cluster needs no operator, as far as this node can tell.
    #[must_use]
    pub fn advice(&self, now: Nanos) -> Option<Advice> {
        if self.is_removed() {
            return None;
        }
        if self.histories.rival().is_some() {
            let theirs = self.histories.other_leader(now).map(|it| it.log);
            return Some(Advice::Split { own: self.holding(), theirs });
        }
        let surplus = self.surplus();
        if surplus != Surplus::None {
            return self.stance.advice(surplus, self.leader_to_rejoin(now).is_some());
        }
        let mut members = self.members.list().members();
        if !self.view.quorum() {
            let voters = members.filter(|it| it.is_voter()).map(ListedMember::node);
            let silent: Vec<_> = voters.filter(|node| !self.election.is_present(*node)).collect();
            if silent.is_empty() {
                return self.incomplete(now).map(Advice::Incomplete);
            }
            return Some(Advice::Start(silent));
        }
        if let Some(rival) = self.rival_history(now).filter(|it| !self.has_removed(it.node)) {
            return Some(Advice::RejoinMember(rival.node));
        }
        members.find_map(|member| {
            let node = member.node();
            if self.histories.apart(now, node).is_some() {
                return Some(Advice::RejoinMember(node));
            }
            let had_vote = member.solo & ListedMember::FORMER_VOTER != 0;
            let promotion = MembershipChange::Promote { node, priority: member.priority };
            (had_vote
                && self.election.is_present(node)
                && !self.follower_needed_for_quorum(&promotion))
            .then_some(Advice::Promote(node))
        })
    }

    fn incomplete(&self, now: Nanos) -> Option<Incomplete> {
        // An election or a bootstrap takes less time than this, unless it copies a log.
        if self.view.quorum()
            || self.view.age_ns(now) < self.histories.memory_ns()
            || self.election.is_syncing_log()
        {
            return None;
        }
        let mut stateless = Vec::new();
        let mut best = (self.tail(), self.own);
        for member in self.members.list().members() {
            let node = member.node();
            let (standing, end) = match self.histories.announced(now, node) {
                _ if node == self.own => (self.election.standing(), self.tail()),
                Some(announce) => (announce.standing, announce.holds),
                None if member.is_voter() => return None,
                None => continue,
            };
            best = best.max((end, node));
            if member.is_voter() && standing == VoterStatus::Stateless {
                stateless.push(node);
            }
        }
        (!stateless.is_empty()).then(|| Incomplete {
            stateless,
            best,
            reached: self.histories.longest(),
            best_never_leads: self.overwrite.never_leads(best.1),
        })
    }

    /// The first report waits, because a bootstrap or an election may begin only when the last voter answers.
    pub(super) fn report_incomplete(&mut self, now: Nanos) {
        let Some(incomplete) = self.incomplete(now) else {
            let earliest = now.plus(self.histories.memory_ns());
            self.incomplete_report_at = self.incomplete_report_at.max(earliest);
            return;
        };
        if now >= self.incomplete_report_at && self.superseded().is_none() {
            self.incomplete_report_at = now.plus(REPORT_NS);
            self.outputs.report(Report::Incomplete(incomplete));
        }
    }
}

fn listed(nodes: &[NodeId]) -> String {
    let ids: Vec<_> = nodes.iter().map(ToString::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

impl fmt::Display for Incomplete {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { stateless, best: (end, node), reached, .. } = self;
        write!(
            f,
            "no leader can be elected, because a complete log is missing on {}. The longest log \
             that is left, on node {node}, ends at position {end}",
            listed(stateless)
        )?;
        if reached > end {
            write!(f, ", but the cluster had reached position {reached}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Recover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Here => f.write_str("`quorate recover` on this node"),
            Self::Stopped => f.write_str("stop this node and run `quorate recover`"),
            Self::Overwriting => f.write_str(
                "stop this node and run `quorate recover --overwrite`, although another log may be newer",
            ),
            Self::On(node) => write!(f, "`quorate recover` on node {node}"),
            Self::Slave(node) => write!(
                f,
                "restart node {node} without DELTACONTROL_ALWAYS_SLAVE, and run `quorate recover` there"
            ),
            Self::Elsewhere => f.write_str(
                "`quorate recover` on a node that has this history's log and may lead, or with `--from DIR`",
            ),
        }
    }
}

impl fmt::Display for NextStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let recover = self.recover;
        let may_restart = matches!(
            self.advice,
            Advice::Rejoin
                | Advice::Choose
                | Advice::FindLeader
                | Advice::Start(_)
                | Advice::Incomplete(_)
        );
        if may_restart && self.has_bad_disk {
            f.write_str("free space on this node's disk, or repair it. Then ")?;
        }
        match &self.advice {
            Advice::Rejoin if !self.is_supervised => f.write_str(
                "stop this node and run `quorate rejoin`, if the leader's history is the real one",
            ),
            Advice::Choose => write!(
                f,
                "{recover}, if this history is the real one. Otherwise follow `quorate status` on a \
                 node of the other"
            ),
            Advice::Rejoin => f.write_str(
                "`quorate rejoin` on this node, if the leader's history is the real one",
            ),
            Advice::RejoinMember(node) => {
                write!(f, "`quorate rejoin` on node {node}, if this history is the real one")
            }
            Advice::FindLeader => write!(
                f,
                "{recover}, but only if the other history is lost or wrong. \
                 Otherwise start its nodes, or keep this node off if it has been replaced",
            ),
            Advice::Split { own, theirs } => {
                write!(
                    f,
                    "`quorate stop --cluster` on the side to give up. This side holds {own}"
                )?;
                theirs.map_or(Ok(()), |theirs| write!(f, ", and the other {theirs}"))
            }
            Advice::Start(nodes) => {
                write!(f, "start {}. Only if that is impossible, {recover}", listed(nodes))
            }
            Advice::Incomplete(Incomplete { best: (Position(0), _), .. }) => f.write_str(
                "`quorate recover --from DIR` on a stopped node, with an old data directory or a \
                 backup. Only for a new cluster, start every voter with node.bootstrap = true",
            ),
            Advice::Incomplete(Incomplete { best: (_, node), best_never_leads: true, .. }) => {
                write!(
                    f,
                    "`quorate recover --from DIR` on a stopped node that may lead. Unless an old disk or \
                 a backup has more, stop node {node}, and use a copy of its data directory"
                )
            }
            Advice::Incomplete(Incomplete { best: (_, node), stateless, .. })
                if stateless.contains(node) =>
            {
                write!(
                    f,
                    "`quorate recover --from DIR` on a stopped node, with an old data directory or a \
                 backup. Only if none has more than node {node}, `quorate recover` on that node"
                )
            }
            Advice::Incomplete(Incomplete { best: (_, node), .. }) => {
                write!(f, "`quorate recover` on node {node}")
            }
            // A node that still replays its log has not yet found out whether it can follow.
            Advice::Promote(node) => write!(
                f,
                "`quorate member promote {node}`, once `quorate health --synced` succeeds on that node"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_step_begins_with_what_the_node_needs_to_accept_the_command() {
        for (advice, recover, is_supervised, has_bad_disk, start) in [
            (Advice::Rejoin, Recover::Here, true, false, "`quorate rejoin` on this node"),
            (
                Advice::Rejoin,
                Recover::Stopped,
                false,
                false,
                "stop this node and run `quorate rejoin`",
            ),
            (
                Advice::Choose,
                Recover::Stopped,
                false,
                false,
                "stop this node and run `quorate recover`,",
            ),
            (
                Advice::FindLeader,
                Recover::Elsewhere,
                true,
                false,
                "`quorate recover` on a node that has",
            ),
            (Advice::Rejoin, Recover::Here, true, true, "free space"),
            (
                Advice::RejoinMember(NodeId(2)),
                Recover::Here,
                true,
                true,
                "`quorate rejoin` on node 2",
            ),
        ] {
            let text = NextStep { advice, recover, is_supervised, has_bad_disk }.to_string();
            assert!(text.starts_with(start), "{text}");
        }
    }
}
