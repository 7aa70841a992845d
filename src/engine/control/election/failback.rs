//! Priority failback. With `takeover = automatic`, a leader transfers leadership to a follower of higher
//! priority. A leader whose priority has become 0 always transfers, to any electable follower.
//!
//! Leadership cannot oscillate: it moves only to a higher priority and, unless the leader's priority is
//! 0, never to a worse disk. The wait doubles with each attempt, so a node that keeps failing as leader
//! is chosen ever less often.

use core::cmp::Reverse;

use super::{Election, Mutant, Phase};
use quorate_base::types::Nanos;

/// How long the preferred node must have followed before the first transfer, and the longest such wait, ns.
const WAIT_MIN_NS: u64 = Nanos::SECOND;
const WAIT_MAX_NS: u64 = 256 * Nanos::SECOND;
/// Earlier attempts no longer count after this long without one, ns.
const CALM_NS: u64 = 4 * WAIT_MAX_NS;

/// The back-off state of priority failback.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Failback {
    /// Since when a preferred node has followed.
    since: Option<Nanos>,
    /// Doublings of the wait so far.
    attempts: u32,
    /// When the last attempt began.
    last: Nanos,
}

impl Failback {
    fn wait_ns(self) -> u64 {
        (WAIT_MIN_NS << self.attempts.min(u64::BITS / 2)).min(WAIT_MAX_NS)
    }

    pub(super) fn due(self) -> Nanos {
        self.since.map_or(Nanos(u64::MAX), |since| since.plus(self.wait_ns()))
    }
}

impl Election {
    /// The follower with the highest priority above this node's, among those whose disk is no worse.
    fn preferred_leader(&self) -> Option<usize> {
        let own = self.settings.members[self.own].priority;
        let is_automatic = (self.settings.takeover && !self.has(Mutant::NeverFailBack))
            || self.has(Mutant::FailBackUnasked);
        if !is_automatic && own > 0 {
            return None;
        }
        let better = self.followers().filter(|(index, member)| {
            member.priority > own && (own == 0 || self.known[*index].disk <= self.disk)
        });
        let best = better.max_by_key(|(index, member)| (member.priority, Reverse(*index)));
        best.map(|(index, _)| index)
    }

    /// Transfers leadership to a preferred node once it has followed for long enough.
    pub(super) fn fail_back(&mut self, now: Nanos) {
        let Some(to) = self.preferred_leader() else {
            self.failback.since = None;
            return;
        };
        self.failback.since.get_or_insert(now);
        // The lead cannot come back to a node that is not electable, so that needs no back-off.
        if !self.is_electable() || now.since(self.failback.last) > CALM_NS {
            self.failback.attempts = 0;
        }
        let busy =
            matches!(&self.phase, Phase::Leading(leader_state) if leader_state.hand_over.is_some());
        if busy || now < self.failback.due() {
            return;
        }
        let attempts = self.failback.attempts + 1;
        self.failback = Failback { since: None, attempts, last: now };
        let node = self.settings.members[to].node;
        // An event reports the result. A failed transfer is retried later.
        let _ = self.transfer(now, node);
    }
}

#[cfg(test)]
mod tests {
    use super::super::ElectionSettings;
    use crate::election::rig::{Rig, member, recency};
    use crate::monitor::disk::DiskState;

    /// A bootstrapped cluster whose last node has the highest priority.
    fn group(takeover: bool) -> Rig {
        let settings = |n| ElectionSettings { takeover, ..member(n, &[1, 1, 2], 1) };
        let mut rig = Rig::new((0..3).map(settings));
        rig.nodes.iter_mut().for_each(|node| node.recency = recency(1, 64));
        rig
    }

    /// Kills and restarts the preferred node. Returns the milliseconds until it leads again.
    fn fail_and_return(rig: &mut Rig) -> Option<u64> {
        rig.kill(2);
        assert_eq!(rig.settle(), 0);
        rig.run(100);
        rig.restart(2);
        rig.until(20_000, |rig| rig.settled() && rig.leader() == Some(2))
    }

    #[test]
    fn failback_waits_longer_after_each_failure() {
        let mut rig = group(true);
        assert_eq!(rig.settle(), 2);
        let waits: Vec<_> = (0..4).map(|_| fail_and_return(&mut rig).expect("it does")).collect();
        assert!(waits[0] >= 1000 && waits[0] < 2000, "{waits:?}");
        assert!(waits.windows(2).all(|pair| pair[1] > pair[0] + pair[0] / 2), "{waits:?}");
        let led = rig.leaders.len();
        rig.run(5000);
        assert_eq!((rig.leader(), rig.leaders.len()), (Some(2), led), "there is nobody better");
    }

    #[test]
    fn no_failback_without_the_setting() {
        let mut rig = group(false);
        assert_eq!(rig.settle(), 2);
        assert_eq!(fail_and_return(&mut rig), None);
        assert_eq!(rig.leader(), Some(0));
    }

    #[test]
    fn a_leader_whose_priority_becomes_0_hands_over_without_the_setting() {
        let mut rig = group(false);
        assert_eq!(rig.settle(), 2);
        let (now, members) = (rig.now, member(0, &[1, 2, 0], 1).members);
        rig.nodes.iter_mut().for_each(|node| node.machine.set_members(now, &members));
        assert!(rig.until(2000, |rig| rig.settled() && rig.leader() == Some(1)).is_some());
    }

    #[test]
    fn no_failback_to_a_worse_disk() {
        let mut rig = group(true);
        rig.settle();
        rig.kill(2);
        assert_eq!(rig.settle(), 0);
        rig.restart(2);
        let now = rig.now;
        rig.nodes[2].machine.set_disk(now, DiskState::Low);
        rig.run(5000);
        assert_eq!(rig.leader(), Some(0));
        let now = rig.now;
        rig.nodes[2].machine.set_disk(now, DiskState::Good);
        assert!(rig.until(5000, |rig| rig.leader() == Some(2)).is_some());
    }

    #[test]
    fn attempts_of_long_ago_do_not_delay_a_failback() {
        let mut rig = group(true);
        rig.now = rig.now.plus(super::CALM_NS);
        assert_eq!(rig.settle(), 2);
        rig.nodes[0].machine.failback.attempts = 8;
        assert!(fail_and_return(&mut rig).is_some_and(|ms| ms < 2000));
    }
}
