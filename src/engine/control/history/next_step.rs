//! The one thing that an operator should do next about a lost quorum or a second history, and its text.

use core::fmt;

use quorate_base::generations::Holding;
use quorate_base::types::{NodeId, Position};

/// Every voter answers, but too few of them have a complete log to elect a leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Incomplete {
    /// The voters that have not been readmitted since they lost their disks.
    pub(super) stateless: Vec<NodeId>,
    /// The end of the longest log that is left, and its node.
    pub best: (Position, NodeId),
    /// The end of the longest log that this process has heard of.
    pub(super) reached: Position,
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

impl Advice {
    /// Whether following it loses the commands that only one of two histories has.
    #[must_use]
    pub const fn gives_up_history(&self) -> bool {
        !matches!(self, Self::Start(_) | Self::Incomplete(_) | Self::Promote(_))
    }
}

/// How a recovery from this node's history would be accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recover {
    Here,
    /// The program does not restart its node.
    Stopped,
    /// The designated primary or a later generation may have more.
    Overwriting,
    /// This member has a newer log.
    On(NodeId),
    /// This member is always a slave, and no other that answers has as much.
    Slave(NodeId),
    /// This member is always a slave and has the newest log, so another node needs a copy of that.
    FromCopyOf(NodeId),
    /// This node has no log.
    Elsewhere,
}

/// An [`Advice`], in the commands that this node would accept.
#[derive(Clone, Debug)]
pub struct NextStep {
    pub advice: Advice,
    pub recover: Recover,
    pub(super) is_supervised: bool,
    /// The node refuses to restart for a command while its disk is full or stalled.
    pub(super) has_bad_disk: bool,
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
            Self::FromCopyOf(node) => write!(
                f,
                "`quorate recover --from DIR` on a stopped node that may lead. Unless an old disk or \
                 a backup has more, stop node {node}, and use a copy of its data directory"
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
                "mount the data disks, or `quorate recover --from DIR` on a stopped node, with an old \
                 data directory or a backup. Only for a new cluster, `quorate bootstrap`",
            ),
            Advice::Incomplete(Incomplete { best: (_, node), stateless, .. })
                if stateless.contains(node) && matches!(recover, Recover::On(_)) =>
            {
                write!(
                    f,
                    "`quorate recover --from DIR` on a stopped node, with an old data directory or a \
                 backup. Only if none has more than node {node}, `quorate recover` on that node"
                )
            }
            Advice::Incomplete(_) => recover.fmt(f),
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
