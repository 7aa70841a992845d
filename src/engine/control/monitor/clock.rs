//! Decides which wall-clock time a node may put into the log.
//!
//! Cluster time never goes back, so one entry from a clock that is a year ahead would stop it for a
//! year. A node therefore uses its own wall clock only while a majority of the voters agrees with
//! it. Clocks are compared as offsets from this node's monotonic clock.

use crate::election::Member;
use quorate_base::types::{Nanos, NodeId, Timestamp};

/// Clocks that differ by at most this much agree, ns. It includes the delay of a message.
pub const TOLERANCE_NS: u64 = 2 * Nanos::SECOND;
/// How long a step must last before it is accepted with no other clock to compare with, ns.
const PROBATION_NS: u64 = 60 * Nanos::SECOND;
/// How long a member's reading counts, ns. Members send two per second.
const READING_NS: u64 = 5 * Nanos::SECOND;

/// A wall clock as an offset from the monotonic clock, and when it was seen.
#[derive(Clone, Copy, Debug)]
struct Reading {
    offset: i64,
    at: Nanos,
}

impl Reading {
    fn new(at: Nanos, wall: Timestamp) -> Self {
        Self { offset: wall.0.wrapping_sub(at.0).cast_signed(), at }
    }
}

/// The time of one node, checked against the other voters' wall clocks.
#[derive(Debug)]
pub struct ClockGuard {
    own: NodeId,
    /// What is added to the monotonic clock.
    offset: i64,
    /// `offset` was checked against a majority of the voters.
    checked: bool,
    /// The newest reading of each member, this node included.
    readings: Vec<(NodeId, Reading)>,
    /// A step of the own clock that is on probation.
    step: Option<Reading>,
}

fn agree(one: i64, other: i64) -> bool {
    one.abs_diff(other) <= TOLERANCE_NS
}

impl ClockGuard {
    /// Starts with the node's own wall clock, which shows `wall` at `now`.
    #[must_use]
    pub fn new(own: NodeId, now: Nanos, wall: Timestamp) -> Self {
        let offset = Reading::new(now, wall).offset;
        Self { own, offset, checked: false, readings: Vec::new(), step: None }
    }

    /// The time to put into entries at `now`.
    #[must_use]
    pub fn time(&self, now: Nanos) -> Timestamp {
        Timestamp(now.0.saturating_add_signed(self.offset))
    }

    /// Whether the time was compared with a majority's, or there is no other voter to ask.
    #[must_use]
    pub fn is_checked(&self, members: &[Member]) -> bool {
        self.checked || members.iter().all(|member| !member.voter || member.node == self.own)
    }

    /// Records the wall clock of a member.
    pub fn hear(&mut self, now: Nanos, node: NodeId, wall: Timestamp) {
        self.readings.retain(|(other, seen)| *other != node && now.since(seen.at) < READING_NS);
        self.readings.push((node, Reading::new(now, wall)));
    }

    /// Takes a reading of the own wall clock and decides on the time. If the own clock is disputed,
    /// returns how far it is ahead of the time it was compared with, ns.
    pub fn update(&mut self, now: Nanos, wall: Timestamp, members: &[Member]) -> Option<i64> {
        self.hear(now, self.own, wall);
        let own = Reading::new(now, wall);
        let Some((low, high)) = self.plausible(members) else {
            return self.update_from_minority(own, members).or_else(|| self.update_alone(own));
        };
        self.step = None;
        let disputed = [low, high].into_iter().find(|bound| !agree(own.offset, *bound));
        self.offset = match disputed {
            None => own.offset,
            Some(_) if self.checked => self.offset.clamp(low, high),
            // A time that is too early can be corrected later; one that is too late cannot.
            Some(_) => low,
        };
        self.checked = true;
        disputed.map(|bound| own.offset.saturating_sub(bound))
    }

    /// The range of offsets that no majority of the voters lies wholly above or below. `None` if too
    /// few clocks are known, or only this node's.
    fn plausible(&self, members: &[Member]) -> Option<(i64, i64)> {
        let voters = || members.iter().filter(|member| member.voter).map(|member| member.node);
        let known = self.readings.iter().filter(|(node, _)| voters().any(|voter| voter == *node));
        let mut offsets: Vec<_> = known.map(|(_, reading)| reading.offset).collect();
        let majority = voters().count() / 2 + 1;
        if offsets.len() < majority || voters().all(|voter| voter == self.own) {
            return None;
        }
        offsets.sort_unstable();
        Some((offsets[offsets.len() - majority], offsets[majority - 1]))
    }

    /// Until a majority has been heard, any voter's earlier clock overrules this node's. The target
    /// of a leadership transfer may have to lead before it has heard more than the old leader.
    fn update_from_minority(&mut self, own: Reading, members: &[Member]) -> Option<i64> {
        let votes = |node| members.iter().any(|member| member.voter && member.node == node);
        let known = self.readings.iter().filter(|(node, _)| votes(*node));
        let earliest = known.map(|(_, reading)| reading.offset).min()?;
        if self.checked || earliest > own.offset || agree(earliest, own.offset) {
            return None;
        }
        (self.offset, self.step) = (earliest, None);
        Some(own.offset.saturating_sub(earliest))
    }

    /// With no clock to compare with, a step is accepted once it has lasted.
    fn update_alone(&mut self, own: Reading) -> Option<i64> {
        if !agree(own.offset, self.offset) {
            let step = self.step.filter(|step| agree(step.offset, own.offset)).unwrap_or(own);
            if own.at.since(step.at) < PROBATION_NS {
                self.step = Some(step);
                return Some(own.offset.saturating_sub(self.offset));
            }
            self.checked = false;
        }
        (self.offset, self.step) = (own.offset, None);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: i64 = 365 * 86_400;
    const EPOCH: i64 = 50 * YEAR;

    /// Node 0 of a group. Clocks are given as their error in seconds.
    struct Rig {
        guard: ClockGuard,
        members: Vec<Member>,
        seconds: i64,
    }

    fn ns(seconds: i64) -> u64 {
        seconds.cast_unsigned() * Nanos::SECOND
    }

    impl Rig {
        fn new(voters: u16, error: i64) -> Self {
            let member = |node| Member { node: NodeId(node), voter: node < voters, priority: 1 };
            let guard = ClockGuard::new(NodeId(0), Nanos(0), Timestamp(ns(EPOCH + error)));
            Self { guard, members: (0..7).map(member).collect(), seconds: 0 }
        }

        /// Lets time pass with these clocks of nodes 0, 1 and so on. Returns the error of the time in
        /// use, and whether the own clock is disputed.
        fn run(&mut self, seconds: i64, errors: &[i64]) -> (i64, bool) {
            let mut skew = None;
            for _ in 0..seconds {
                self.seconds += 1;
                let now = Nanos(ns(self.seconds));
                let wall = |error| Timestamp(ns(EPOCH + self.seconds + error));
                for (node, error) in (0..).zip(errors).skip(1) {
                    self.guard.hear(now, NodeId(node), wall(*error));
                }
                skew = self.guard.update(now, wall(errors[0]), &self.members);
            }
            let time = self.guard.time(Nanos(ns(self.seconds))).0 / Nanos::SECOND;
            (time.cast_signed() - EPOCH - self.seconds, skew.is_some())
        }
    }

    #[test]
    fn one_wrong_clock_does_not_move_the_time() {
        for error in [YEAR, -YEAR] {
            let mut rig = Rig::new(3, 0);
            assert_eq!(rig.run(1, &[0, 0, 0]), (0, false));
            assert_eq!(rig.run(100, &[error, 0, 0]), (0, true));
            assert_eq!(rig.run(100, &[0, error, 0]), (0, false));
            // With the third voter down there is no majority for either clock.
            assert_eq!(rig.run(100, &[0, error]), (0, true));
            assert_eq!(rig.run(100, &[error, 0]), (0, true));
        }
    }

    #[test]
    fn a_step_of_a_majority_takes_effect() {
        let mut rig = Rig::new(3, 0);
        assert_eq!(rig.run(1, &[0, 0, 0]), (0, false));
        assert_eq!(rig.run(1, &[0, YEAR, YEAR]), (YEAR, true));
        assert_eq!(rig.run(1, &[YEAR + 1, YEAR, YEAR]), (YEAR + 1, false));
    }

    #[test]
    fn a_node_that_starts_with_a_wrong_clock_takes_the_others() {
        assert_eq!(Rig::new(3, YEAR).run(1, &[YEAR, 0]), (0, true));
        assert_eq!(Rig::new(3, -YEAR).run(1, &[-YEAR, 0, 0]), (0, true));
    }

    #[test]
    fn a_node_that_has_heard_only_a_minority_takes_the_earlier_clock() {
        assert_eq!(Rig::new(5, YEAR).run(1, &[YEAR, 0]), (0, true));
        assert_eq!(Rig::new(5, 0).run(1, &[0, YEAR]), (0, false));
        // The earlier clock may be the wrong one. A majority corrects that.
        let mut rig = Rig::new(5, 0);
        assert_eq!(rig.run(1, &[0, -YEAR]), (-YEAR, true));
        assert_eq!(rig.run(1, &[0, -YEAR, 0, 0]), (0, false));
    }

    #[test]
    fn observers_do_not_count() {
        let mut rig = Rig::new(2, 0);
        assert_eq!(rig.run(1, &[0, 0]), (0, false));
        assert_eq!(rig.run(1, &[YEAR, 0, YEAR, YEAR]), (0, true));
    }

    #[test]
    fn a_single_voter_accepts_a_step_only_after_it_has_lasted() {
        let mut rig = Rig::new(1, 0);
        assert_eq!(rig.run(59, &[YEAR]), (0, true));
        assert_eq!(rig.run(1, &[0]), (0, false));
        assert_eq!(rig.run(59, &[YEAR]), (0, true));
        assert_eq!(rig.run(59, &[3600]), (0, true), "each step has its own probation");
        assert_eq!(rig.run(2, &[3600]), (3600, false));
    }

    #[test]
    fn a_step_accepted_in_isolation_is_dropped_when_a_voter_disagrees() {
        let mut rig = Rig::new(3, 0);
        assert_eq!(rig.run(1, &[0, 0, 0]), (0, false));
        assert_eq!(rig.run(100, &[YEAR]), (YEAR, false));
        assert_eq!(rig.run(1, &[YEAR, 0]), (0, true));
    }
}
