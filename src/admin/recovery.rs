//! The argument and the answers of the admin command `recover`.

use core::fmt;

use serde::{Deserialize, Serialize};

use quorate_base::frame::members::ListedMember;
use quorate_base::link::Recency;
use quorate_base::text::escape;
use quorate_base::types::{NodeId, Timestamp};
use quorate_control::message::PreVoteReply;

/// The argument of `recover plan`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PlanRequest {
    /// The required number of nodes; 1 by default.
    pub required: Option<u16>,
    pub overwrite: bool,
    /// Members that count as down even if that cannot be checked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub down: Vec<u16>,
}

/// The answer to `recover surplus`: whether a running node has entries to discard.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[allow(clippy::struct_excessive_bools)] // independent facts
pub struct SurplusState {
    /// The node does not share the cluster's history.
    pub is_apart: bool,
    /// It has compared its log with the leader's, or need not.
    pub is_known: bool,
    /// No part of its log is known to be the cluster's.
    pub is_whole_log: bool,
    /// Its log is longer than that of the other history's leader.
    #[serde(default)]
    pub is_longer: bool,
    /// The leader that it would follow after a discard.
    pub leader: Option<u16>,
}

/// What a forced recovery keeps and loses.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    pub node: u16,
    pub name: String,
    pub generation: String,
    /// The last entry that is kept.
    pub entry: u64,
    pub position: u64,
    /// Commands acknowledged after this time may be lost.
    pub written: String,
    pub commit: u64,
    pub members: Vec<PlannedMember>,
    /// The voters that do not answer, if they are a majority.
    #[serde(default)]
    pub silent_majority: Vec<u16>,
    /// What each side holds, for each other history that would lose commands.
    #[serde(default)]
    pub since_fork: Vec<String>,
}

/// The voters that do not answer, if they are a majority of those among `members`.
pub fn silent_majority<'a>(
    members: impl Iterator<Item = &'a ListedMember>,
    is_silent: impl Fn(NodeId) -> bool,
) -> Vec<u16> {
    let voters = members.filter(|member| member.is_voter()).map(|member| member.node().0);
    let (silent, others): (Vec<_>, Vec<_>) = voters.partition(|node| is_silent(NodeId(*node)));
    if silent.len() > others.len() { silent } else { Vec::new() }
}

/// The paragraph of a plan that warns of a [`silent_majority`], or nothing.
#[must_use]
pub fn majority_warning(silent: &[u16]) -> String {
    if silent.is_empty() {
        return String::new();
    }
    format!(
        "\nwarning: the voters {silent:?} are a majority and do not answer, so they may still be \
         serving.\nThis recovery would stop them, and lose what they have acknowledged.\n"
    )
}

/// A recovery gives up no later command, so a [`silent_majority`] must not take one.
#[must_use]
pub fn fencing_step(silent: &[u16]) -> String {
    if silent.is_empty() {
        return String::new();
    }
    let step = |node| {
        format!(
            "  on its host: systemctl disable --now quorate@node-{node}    or here: quorate member remove {node}\n"
        )
    };
    format!(
        "\nIf they take one command before they hear this node, they may keep serving.\n\
         Fence them, unless they will start only once this node leads and they can reach it.\n\
         Disable each node or, if you cannot reach its host, remove it as soon as this node leads:\n{}",
        silent.iter().map(step).collect::<String>()
    )
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PlannedMember {
    pub node: u16,
    pub name: String,
    pub answers: bool,
    tail: Option<u64>,
    /// Its log is more recent than the survivor's.
    newer: bool,
    /// It becomes a voter again without an operator.
    pub rejoins: bool,
}

impl PlannedMember {
    #[must_use]
    pub fn new(member: &ListedMember, reply: Option<PreVoteReply>, own: Recency) -> Self {
        Self {
            node: member.node().0,
            name: member.name().to_owned(),
            answers: reply.is_some(),
            tail: reply.map(|reply| reply.recency.tail.0.0),
            newer: reply.is_some_and(|reply| reply.recency > own),
            rejoins: false,
        }
    }

    pub fn rejoining(self, rejoins: bool) -> Self {
        Self { rejoins, ..self }
    }
}

/// Formats [`Plan::written`].
#[must_use]
pub fn time_text(time: Timestamp) -> String {
    format!("{:.3}", jiff::Timestamp::from_nanosecond(time.0.into()).unwrap_or_default())
}

impl Plan {
    /// The rows about other histories, whose commands may be older than [`Plan::written`].
    #[must_use]
    pub fn fork_rows(&self) -> String {
        let row = |fork: &String| {
            format!(
                "ALSO LOST another history's own commands, even those before that time.\n          \
                 Since the fork, {}\n",
                escape::text(fork)
            )
        };
        self.since_fork.iter().map(row).collect()
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, entry, position, commit, .. } = self;
        let time = escape::text(&self.written);
        writeln!(f, "Node {node} would form a new cluster alone.\n")?;
        writeln!(
            f,
            "kept      its log up to entry {entry} at position {position}, written {time}"
        )?;
        writeln!(f, "committed up to position {commit}; the rest of the log will commit too")?;
        writeln!(
            f,
            "lost      entries that other nodes committed after entry {entry}: at worst, everything \
             acknowledged since {time}"
        )?;
        f.write_str(&self.fork_rows())?;
        writeln!(f, "holds     {}\n", super::calls::HOLD_NOTICE)?;
        for member in &self.members {
            write!(f, "node {:<4} {:<16} ", member.node, escape::text(&member.name))?;
            match member.tail {
                _ if member.node == *node => {
                    write!(f, "this node: becomes the only voter and the leader")?;
                }
                Some(tail) if member.newer => {
                    write!(f, "answers; its NEWER log, up to position {tail}, is given up")?;
                }
                Some(tail) => write!(f, "answers; its log ends at position {tail}")?,
                None => write!(f, "no answer: down, or only cut off from this node")?,
            }
            f.write_str(if member.rejoins {
                "; votes again once it has caught up\n"
            } else {
                "\n"
            })?;
        }
        f.write_str(&majority_warning(&self.silent_majority))?;
        f.write_str(&fencing_step(&self.silent_majority))?;
        let others = if self.members.iter().any(|member| member.rejoins) {
            "This node commits alone until those that vote again have caught up. The rest"
        } else {
            "The other nodes"
        };
        writeln!(
            f,
            "\n{others} return as observers until you run `quorate member promote`.\n\
             Make sure that the nodes that do not answer are down. If they still run, the logs diverge."
        )
    }
}

/// The answer to `recover result`: how the last confirmed recovery of this process ended.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum Progress {
    #[default]
    None,
    Running,
    Done {
        /// The new generation.
        opened: String,
    },
    Failed {
        why: String,
    },
}
