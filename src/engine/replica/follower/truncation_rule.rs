//! The truncation rule: given the match point, a node follows, truncates and follows, or refuses.
//!
//! Within one generation a leader has every committed entry (Raft §5.4), so a node may truncate
//! anything above its commit position. Raft has no generations. A forced recovery opens a new one,
//! whose log may lack entries that the old generation committed. A node then keeps everything that it
//! may have reported as committed: it refuses to follow, and waits for the operator.
//!
//! These rules are model-checked (`docs/internals/testing.md`).
//!
//! # Invariants
//!
//! * A node never follows a generation older than that of its own log.
//! * A node never truncates below its commit position.
//! * For a newer generation, a node never truncates below `PossiblyCommitted::bound`.

use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Commit, Generation, Position};

/// How much of its log a node may have reported to clients as committed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct PossiblyCommitted {
    /// The commit position that the node knows.
    pub commit: Commit,
    /// The end of the log at the last start after an unclean stop. The node does not know how much of
    /// that log had been committed.
    pub unsure_to: Position,
}

impl PossiblyCommitted {
    /// For a node that has reported nothing beyond `commit` as committed.
    #[must_use]
    pub const fn sure(commit: Commit) -> Self {
        Self { commit, unsure_to: Position(0) }
    }

    /// The position below which the node truncates nothing in favour of another generation.
    #[must_use]
    pub fn bound(&self, mutants: Mutants) -> Position {
        let unsure_to =
            if mutants.has(Mutant::KnownCommitOnly) { Position(0) } else { self.unsure_to };
        self.commit.0.max(unsure_to)
    }
}

/// This node's log compared with the log that it is asked to adopt.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LogComparison {
    /// Generation of this node's last entry.
    pub own: Generation,
    /// End of this node's log.
    pub tail: Position,
    /// Generation of the leader, or of the source of a log transfer.
    pub theirs: Generation,
    /// The match point: the end of the prefix that both logs share.
    pub common: Position,
}

/// What the node does with its log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Verdict {
    /// The other generation is older. The node takes nothing from it.
    Older,
    /// This log is a prefix of the other log. Nothing is truncated.
    Follow,
    /// The node truncates at the match point, quarantines the suffix, and then follows.
    Cut,
    /// The node must keep its log up to this position, which is above the match point. An operator
    /// has to decide.
    Refuse(Position),
}

/// Applies the truncation rule.
#[must_use]
pub fn judge(
    comparison: LogComparison,
    possibly_committed: PossiblyCommitted,
    mutants: Mutants,
) -> Verdict {
    let LogComparison { own, tail, theirs, common } = comparison;
    if theirs < own {
        return Verdict::Older;
    }
    if common >= tail {
        return Verdict::Follow;
    }
    let bound =
        if own == theirs { possibly_committed.commit.0 } else { possibly_committed.bound(mutants) };
    if common < bound && !mutants.has(Mutant::NeverRefuse) {
        return Verdict::Refuse(bound);
    }
    Verdict::Cut
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Generation = Generation { counter: 1, random: 1 };
    const NEW: Generation = Generation { counter: 2, random: 9 };

    fn comparison(theirs: Generation, common: u64) -> LogComparison {
        LogComparison { own: OLD, tail: Position(128), theirs, common: Position(common) }
    }

    fn possibly_committed(commit: u64, unsure_to: u64) -> PossiblyCommitted {
        PossiblyCommitted { commit: Commit(Position(commit)), unsure_to: Position(unsure_to) }
    }

    #[test]
    fn log_that_is_a_prefix_follows_without_truncation() {
        let verdict = judge(comparison(NEW, 128), possibly_committed(128, 112), Mutants::NONE);
        assert_eq!(verdict, Verdict::Follow);
    }

    #[test]
    fn suffix_above_the_protected_bound_is_truncated() {
        let verdict = judge(comparison(NEW, 96), possibly_committed(96, 0), Mutants::NONE);
        assert_eq!(verdict, Verdict::Cut);
    }

    #[test]
    fn truncation_below_the_protected_bound_is_refused() {
        let verdict = judge(comparison(NEW, 64), possibly_committed(96, 0), Mutants::NONE);
        assert_eq!(verdict, Verdict::Refuse(Position(96)));
        let verdict = judge(comparison(NEW, 96), possibly_committed(64, 112), Mutants::NONE);
        assert_eq!(verdict, Verdict::Refuse(Position(112)), "it does not know what was committed");
        let verdict = judge(comparison(OLD, 96), possibly_committed(64, 112), Mutants::NONE);
        assert_eq!(verdict, Verdict::Cut, "its own generation's leader knows");
    }

    #[test]
    fn an_older_generation_is_not_followed() {
        let older = LogComparison { own: NEW, theirs: OLD, ..comparison(NEW, 128) };
        assert_eq!(judge(older, possibly_committed(0, 0), Mutants::NONE), Verdict::Older);
    }
}
