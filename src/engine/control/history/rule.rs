//! Decides what a history does when it hears another. Both sides evaluate the same function.
//!
//! # Invariants
//!
//! * Only stored facts end a history. A restart erases `is_serving`, which can only make a side wait,
//!   or end it for a plan that it has doubted.
//! * Neither the length of a log nor the size of a generation's counter gives up a command.

use core::cmp::{Ordering, Reverse};

use quorate_base::frame::history::{Findings, Summary};
use quorate_base::types::Timestamp;

/// One of the two histories, with what it knows about the other.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[allow(clippy::struct_excessive_bools)] // independent facts
pub struct Side {
    pub log: Summary,
    /// About the other side's `log`.
    pub findings: Findings,
    /// It has or could elect a leader, and has neither yielded nor ended.
    pub counts: bool,
    /// It has taken a command, or was forced while running, since all its nodes last started.
    pub is_serving: bool,
    /// The other side's node is no longer a member of this one.
    pub has_removed: bool,
    /// The other side needs voters that vote here again only on an operator's command.
    pub has_taken_votes: bool,
    /// Its member list tells the other side's node to discard what conflicts.
    pub recalls: bool,
    /// The result of [`doubts_plan`] for the other side's log.
    pub doubts_plan: bool,
}

/// What a side does. It keeps the highest verdict that it has reached.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Verdict {
    GoOn,
    /// It waits for an operator, and still counts against other histories.
    Contest,
    /// It waits for an operator, and stops nobody.
    Yield,
    /// It leaves its history. It discards commands only if [`may_discard`] allows that too.
    End,
}

/// What `own` does when it hears `other`. The first step that applies decides.
#[must_use]
pub fn verdict(own: &Side, other: &Side) -> Verdict {
    by_membership(own, other)
        .or_else(|| by_designated_primary(&own.log, &other.log))
        .or_else(|| by_plans(own, other))
        .or_else(|| by_commands(own, other))
        .unwrap_or_else(|| by_service(own, other))
}

/// Whether a node may discard its log for `other` without an operator. That log must have stopped.
#[must_use]
pub fn may_discard(own: &Side, other: &Side) -> bool {
    other.recalls && (other.replaces(own) || other.holds(own))
}

/// Whether a side whose wall clock shows `now` cannot tell its commands from those that the plan of
/// `other` has given up, because one of the two clocks is wrong.
///
/// Only a side that serves doubts. Repaired hosts often boot with a slow clock, and must not undo a restore.
#[must_use]
pub fn doubts_plan(is_serving: bool, now: Timestamp, other: &Summary) -> bool {
    is_serving && other.planned > now
}

fn by_membership(own: &Side, other: &Side) -> Option<Verdict> {
    if !other.counts || own.has_removed {
        return Some(Verdict::GoOn);
    }
    (other.has_removed && own.log.root == other.log.root).then_some(Verdict::End)
}

/// A designated primary has every committed entry, so its generation continues the same history.
fn by_designated_primary(own: &Summary, other: &Summary) -> Option<Verdict> {
    match own.generation.counter.cmp(&other.generation.counter) {
        _ if own.branch != other.branch => None,
        Ordering::Less => Some(Verdict::End),
        Ordering::Equal => None,
        Ordering::Greater => Some(Verdict::GoOn),
    }
}

/// An operator has accepted the loss of one side.
fn by_plans(own: &Side, other: &Side) -> Option<Verdict> {
    if other.replaces(own) {
        Some(Verdict::End)
    } else {
        own.replaces(other).then_some(Verdict::GoOn)
    }
}

/// One side has nothing to lose.
fn by_commands(own: &Side, other: &Side) -> Option<Verdict> {
    let gives_way = match (other.holds(own), own.holds(other)) {
        (false, false) => return None,
        (true, true) => own.rank(other) < other.rank(own),
        (is_held, _) => is_held,
    };
    Some(match (gives_way, other.recalls) {
        (false, _) => Verdict::GoOn,
        (true, false) => Verdict::Yield,
        // A node that was down during `rejoin --site` is in no plan, and must still obey.
        (true, true) => Verdict::End,
    })
}

/// Both sides have something to lose.
fn by_service(own: &Side, other: &Side) -> Verdict {
    match (own.is_serving, other.is_serving) {
        (false, false) => Verdict::Contest,
        (false, true) => Verdict::Yield,
        (true, true) if other.outvotes(own) && !own.outvotes(other) => Verdict::Yield,
        (true, _) => Verdict::GoOn,
    }
}

impl Side {
    /// Whether it has the later plan, and has given up the last command of `other`.
    fn replaces(&self, other: &Self) -> bool {
        self.lateness() > other.lateness() && self.gives_up(other)
    }

    /// Whether one of its plans has given up the last command of `other`.
    pub(super) fn gives_up(&self, other: &Self) -> bool {
        (!other.doubts_plan || self.findings.is_given_up_at_any_time())
            && self.findings.given_up_until.is_some_and(|until| other.log.last.time <= until)
    }

    /// A plan that names the other's generation came after it, whatever the clocks say. A stopped
    /// node may know that generation without the time of its plan.
    fn lateness(&self) -> impl Ord + use<> {
        (self.findings.is_named, self.log.planned)
    }

    /// Whether it has every command of `other`.
    fn holds(&self, other: &Self) -> bool {
        other.log.last.id.number <= self.findings.shared
    }

    /// Of two recoveries that did not know of each other, each has taken the other's votes.
    fn outvotes(&self, other: &Self) -> bool {
        self.has_taken_votes && (self.findings.is_named || !other.log.branch.is_forced())
    }

    fn rank(&self, other: &Self) -> impl Ord + use<> {
        (self.lateness(), self.outvotes(other), Reverse(self.log.generation))
    }
}
