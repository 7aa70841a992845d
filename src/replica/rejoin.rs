//! A node meets a group whose log is not its own: does it follow, cut and follow, or refuse?
//!
//! Within one generation a leader holds everything committed, so what lies above a node's known commit may be cut. Across
//! generations nothing says so: a generation is opened by a person, who may not have known what others had committed. Then a
//! node gives up nothing that it may have been the one to commit: it refuses, naming both sides, until a person decides.
//!
//! These rules are model-checked (`docs/internals/model-checking.md`).

use crate::mutants::{Mutant, Mutants};
use crate::types::{Commit, Generation, Position};

/// What a node may have told clients is committed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Answerable {
    /// Known as committed.
    pub commit: Commit,
    /// Where its log ended at the last start that no orderly stop went before: it does not know how far that was committed.
    pub unsure_to: Position,
}

impl Answerable {
    /// Of a node that is sure of what it knows as committed.
    #[must_use]
    pub const fn sure(commit: Commit) -> Self {
        Self { commit, unsure_to: Position(0) }
    }

    /// Below this nothing is given up to another generation.
    #[must_use]
    pub fn bound(&self, mutants: Mutants) -> Position {
        let unsure_to =
            if mutants.has(Mutant::KnownCommitOnly) { Position(0) } else { self.unsure_to };
        self.commit.0.max(unsure_to)
    }
}

/// The two logs.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Meeting {
    /// Generation of this node's log.
    pub own: Generation,
    /// End of its log.
    pub tail: Position,
    /// Generation of the group.
    pub theirs: Generation,
    /// Where the two logs part.
    pub common: Position,
}

/// What comes of it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Verdict {
    /// The own generation is the newer one: nothing is taken of the other.
    Older,
    /// Everything here is in the group's log too.
    Follow,
    /// What lies above the point where the logs part is cut, quarantined and listed; then it follows.
    Cut,
    /// A person decides: up to here this node gives nothing up.
    Refuse(Position),
}

/// Judges a meeting.
#[must_use]
pub fn judge(meeting: Meeting, answerable: Answerable, mutants: Mutants) -> Verdict {
    let Meeting { own, tail, theirs, common } = meeting;
    if theirs < own {
        return Verdict::Older;
    }
    if common >= tail {
        return Verdict::Follow;
    }
    let bound = if own == theirs { answerable.commit.0 } else { answerable.bound(mutants) };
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

    fn meeting(theirs: Generation, common: u64) -> Meeting {
        Meeting { own: OLD, tail: Position(128), theirs, common: Position(common) }
    }

    fn answerable(commit: u64, unsure_to: u64) -> Answerable {
        Answerable { commit: Commit(Position(commit)), unsure_to: Position(unsure_to) }
    }

    #[test]
    fn behind_is_no_question() {
        let told = judge(meeting(NEW, 128), answerable(128, 112), Mutants::NONE);
        assert_eq!(told, Verdict::Follow);
    }

    #[test]
    fn above_its_own_bound_it_cuts() {
        let told = judge(meeting(NEW, 96), answerable(96, 0), Mutants::NONE);
        assert_eq!(told, Verdict::Cut);
    }

    #[test]
    fn below_it_it_refuses_and_names_its_bound() {
        let told = judge(meeting(NEW, 64), answerable(96, 0), Mutants::NONE);
        assert_eq!(told, Verdict::Refuse(Position(96)));
        let told = judge(meeting(NEW, 96), answerable(64, 112), Mutants::NONE);
        assert_eq!(told, Verdict::Refuse(Position(112)), "it does not know what was committed");
        let told = judge(meeting(OLD, 96), answerable(64, 112), Mutants::NONE);
        assert_eq!(told, Verdict::Cut, "its own generation's leader knows");
    }

    #[test]
    fn an_older_generation_is_not_followed() {
        let older = Meeting { own: NEW, theirs: OLD, ..meeting(NEW, 128) };
        assert_eq!(judge(older, answerable(0, 0), Mutants::NONE), Verdict::Older);
    }
}
