//! How the id of a forced generation records who chose it and when, and why a node
//! does not serve its generation.

use core::fmt;

use crate::frame::history::Seen;
use crate::limits::NODES_MAX;
use crate::types::{Generation, Leadership, Nanos, NodeId, Position, Sequence, Timestamp};

/// The start of 2026, in seconds since the Unix epoch.
const EPOCH_S: u64 = 1_767_225_600;
/// A forced recovery polls the silent members for this long, so two in a row differ by a tick.
const TICK_S: u64 = 2;
/// The lowest digit of a generation's second part is the node's id, in this base. It divides the
/// base of session tags, so the recoveries of two nodes also differ in their derived tags.
const NODE_BASE: u32 = 18;
/// The ticks below this mark generations that rank below every choice with a known time.
const UNTIMED_TICKS: u32 = 1 << 16;
/// The ticks start again after this many, which takes 15 years.
const TIMED_TICKS: u32 = u32::MAX / NODE_BASE - UNTIMED_TICKS;
/// The digits from this one up are no node's id, and mark a restore.
const RESTORED_DIGIT: u32 = NODES_MAX as u32;
const _: () = assert!(RESTORED_DIGIT < NODE_BASE);

/// The second part of a generation that an operator forces on `node` at `time`. `drawn` is random.
#[must_use]
pub fn chosen(node: NodeId, time: Timestamp, drawn: u32) -> u32 {
    timed(u32::from(node.0), time, drawn)
}

/// The second part of the generation of a cluster that starts from a backup at `time`.
#[must_use]
pub fn restored(time: Timestamp, drawn: u32) -> u32 {
    timed(RESTORED_DIGIT + drawn / UNTIMED_TICKS % (NODE_BASE - RESTORED_DIGIT), time, drawn)
}

/// `random` with the mark of a restore, for a node that has copied the restored log since its start.
#[must_use]
pub const fn marked_as_restored(random: u32) -> u32 {
    let digit = random % NODE_BASE;
    if digit >= RESTORED_DIGIT {
        random
    } else {
        random % UNTIMED_TICKS * NODE_BASE + RESTORED_DIGIT
    }
}

/// Whether `generation` has the mark of a restore. Releases before 0.1.4 did not set it.
pub(crate) const fn is_restored(generation: Generation) -> bool {
    generation.random % NODE_BASE >= RESTORED_DIGIT
}

/// The second part of a generation that a designated primary opens without an operator.
#[must_use]
pub fn automatic(node: NodeId, drawn: u32) -> u32 {
    chosen(node, Timestamp(0), drawn)
}

/// Whether `generation` has the form that [`automatic`] gives it on `node`.
#[must_use]
pub fn is_automatic(node: NodeId, generation: Generation) -> bool {
    may_be_forced_on(node, generation) && generation.random / NODE_BASE < UNTIMED_TICKS
}

/// Whether `generation` can have been forced on `node`. This also holds for those of older releases.
#[must_use]
pub fn may_be_forced_on(node: NodeId, generation: Generation) -> bool {
    generation.random % NODE_BASE == u32::from(node.0)
}

/// Whether an operator can have chosen `generation` at `time` or earlier.
#[must_use]
pub fn may_be_chosen_by(time: Timestamp, generation: Generation) -> bool {
    generation.random <= timed(NODE_BASE - 1, time, u32::MAX)
}

fn timed(digit: u32, time: Timestamp, drawn: u32) -> u32 {
    let tick = match (time.0 / Nanos::SECOND).checked_sub(EPOCH_S) {
        Some(seconds) => UNTIMED_TICKS + (seconds / TICK_S % u64::from(TIMED_TICKS)) as u32,
        None => drawn % UNTIMED_TICKS,
    };
    tick * NODE_BASE + digit % NODE_BASE
}

/// How far the log of a history reaches.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Holding {
    pub generation: Generation,
    /// The last entry, or 0 if the node that has the log did not report it.
    pub entry: Sequence,
    pub end: Position,
}

impl fmt::Display for Holding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { generation, entry, end } = self;
        write!(f, "generation {generation} up to ")?;
        if entry.0 > 0 {
            write!(f, "entry {entry} at ")?;
        }
        write!(f, "position {end}")
    }
}

/// A node has found another history, and takes part in no election until an operator has
/// chosen, or its own history has a leader without it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Wait {
    /// The node's leadership. A stored wait applies to no other.
    pub own: Leadership,
    /// The leader of the other history, or one of its nodes if it has none.
    pub leader: NodeId,
    pub theirs: Holding,
    /// `None` unless both histories have stored facts.
    pub rivalry: Option<Rivalry>,
}

/// What the stored facts of another history add to a [`Wait`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rivalry {
    /// The node has not yielded, so it makes the other history wait too.
    pub contests: bool,
    pub seen: Seen,
}

impl Wait {
    #[must_use]
    pub fn contests(&self) -> bool {
        self.rivalry.is_some_and(|it| it.contests)
    }

    /// The logs that a recovery on this node gives up.
    #[must_use]
    pub fn seen(&self) -> Seen {
        self.rivalry
            .map(|it| it.seen)
            .unwrap_or_default()
            .with_generations([self.theirs.generation])
    }
}

/// A restore to a point, which is meant to undo the entries after `kept`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RestoredPoint {
    pub kept: Sequence,
    /// The generations that are known to have later entries. Unused ones are the default.
    pub ended: [Generation; 3],
}

impl RestoredPoint {
    /// Whether `generation` cannot have begun with this restore.
    #[must_use]
    pub fn excludes(&self, generation: Generation) -> bool {
        generation.is_first() || generation.is_forced() || self.ended.contains(&generation)
    }
}

/// What a node has given up in order to follow the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Discarded {
    /// The generation of the last entry.
    pub generation: Generation,
    pub first: Sequence,
    pub last: Sequence,
    pub commands: u64,
    /// It was the whole log, so the cluster may have some of the entries.
    pub is_whole_log: bool,
}

/// Why a node does not serve the history in its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Superseded {
    /// It has entered this generation, and has taken no entry from it yet.
    By(Generation),
    /// It has left its history for one that it cannot join with its log. This is its generation now.
    Abandoned(Generation),
    /// It has no leader, and has heard of that of another history.
    Waits { leader: NodeId, theirs: Holding, own: Holding },
    /// Its history and that of `node` each have commands that the other lacks, and neither serves.
    Contests { node: NodeId, theirs: Holding, own: Holding },
    /// It was restored to the entry `kept`, and `leader` would bring the later entries back.
    Restored { leader: NodeId, theirs: Holding, kept: Sequence },
}

impl Superseded {
    #[must_use]
    pub const fn generation(self) -> Generation {
        match self {
            Self::By(generation) | Self::Abandoned(generation) => generation,
            Self::Waits { theirs, .. }
            | Self::Contests { theirs, .. }
            | Self::Restored { theirs, .. } => theirs.generation,
        }
    }
}

impl fmt::Display for Superseded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::By(successor) => write!(
                f,
                "generation {successor} has superseded this node's history; the node serves \
                 nothing until it has joined that generation"
            ),
            Self::Abandoned(_) => f.write_str(
                "this node has stopped in favour of another history of the cluster. Its log is \
                 unchanged. The line `next` of `quorate status` says how to go on",
            ),
            Self::Waits { leader, theirs, own } => write!(
                f,
                "this node waits, because it has found another history of the cluster serving. \
                 That history, led by node {leader}, holds {theirs}. This node holds {own}. To \
                 keep this node's history, stop the nodes of the other. Either way, follow the line \
                 `next` of `quorate status`"
            ),
            Self::Contests { node, theirs, own } => write!(
                f,
                "this node waits, because it and another history of the cluster each have commands \
                 that the other lacks. Node {node} of that history holds {theirs}. This node holds \
                 {own}. The line `next` of `quorate status` says how to choose"
            ),
            Self::Restored { leader, theirs, kept } => write!(
                f,
                "this node was restored to entry {kept}, and does not follow node {leader}, which \
                 holds {theirs} and would bring the later entries back. To keep those entries, \
                 run `quorate rejoin` here. To undo them, stop all nodes, and run `quorate recover \
                 --from BACKUP --to-entry {kept}` here"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_choice_ranks_higher_on_any_node_and_above_an_automatic_one() {
        let at = |seconds| Timestamp((EPOCH_S + seconds) * Nanos::SECOND);
        let (low, high) = (NodeId(0), NodeId(NODES_MAX as u16 - 1));
        for seconds in [0, 1, 31_000_001, 470_000_000] {
            let earlier = chosen(high, at(seconds), u32::MAX).max(restored(at(seconds), u32::MAX));
            assert!(chosen(low, at(seconds + TICK_S), 0) > earlier);
            assert!(restored(at(seconds + TICK_S), 0) > earlier);
            assert!(chosen(low, at(seconds), 0) > automatic(high, u32::MAX));
            assert_ne!(chosen(low, at(seconds), 0), chosen(high, at(seconds), 0));
        }
        assert_ne!(chosen(low, Timestamp(0), 1), chosen(low, Timestamp(0), 2));
        assert!(chosen(high, Timestamp(u64::MAX), 0) < u32::MAX);
    }
}
