//! How the id of a forced generation records who chose it and when, and why a node
//! does not serve its generation.

use core::fmt;

use crate::limits::NODES_MAX;
use crate::types::{Generation, Nanos, NodeId, Timestamp};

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

/// Whether `generation` has the mark of a restore. Releases before 0.1.4 did not set it.
pub(crate) const fn is_restored(generation: Generation) -> bool {
    generation.random % NODE_BASE >= RESTORED_DIGIT
}

/// The second part of a generation that a designated primary opens without an operator.
#[must_use]
pub fn automatic(node: NodeId, drawn: u32) -> u32 {
    chosen(node, Timestamp(0), drawn)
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

/// Why a node does not serve the history in its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Superseded {
    /// It has entered this generation, and has taken no entry from it yet.
    By(Generation),
    /// It has left its history for one that it cannot join with its log. This is its generation now.
    Abandoned(Generation),
    /// It has no leader, and hears that of another history.
    Waits { leader: NodeId, generation: Generation, has_shorter_log: bool },
}

impl Superseded {
    #[must_use]
    pub const fn generation(self) -> Generation {
        let (Self::By(generation) | Self::Abandoned(generation) | Self::Waits { generation, .. }) =
            self;
        generation
    }
}

impl fmt::Display for Superseded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::By(successor) => write!(
                f,
                "generation {successor} has superseded this node's history; the node serves \
                 nothing until it has joined that generation. If it reaches the leader and does not \
                 join, and that history is the real one, run `quorate recover --discard` here"
            ),
            Self::Abandoned(_) => f.write_str(
                "this node has stopped, because another history of the cluster was already serving. \
                 Its log is unchanged. If the other history is the real one, run `quorate recover \
                 --discard` here, or `quorate site rejoin` there",
            ),
            Self::Waits { leader, generation, has_shorter_log } => write!(
                f,
                "this node waits, because node {leader} serves another history of the cluster, in \
                 generation {generation}. That history has the {} log. If this node has the real \
                 data, stop the nodes of that history. Otherwise run `quorate recover --discard` here",
                if has_shorter_log { "shorter" } else { "longer" }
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
