//! Keeps slow entries in a row from ending a leadership that none of them would end alone.
//!
//! A core neither sends nor answers heartbeats while it applies an entry. Without a rest, the leader
//! would see the echo of a heartbeat only three entries later. After a slow step, the leader therefore waits
//! for a fresh echo from its quorum. A follower that ends the step just before its leader waits for that
//! heartbeat, so that the echo is not held up by its next entry.
//!
//! A follower must not become slower than its leader by this. It rests only while the leader is silent,
//! and rests that no heartbeat ends have a budget, which is renewed only when it has no backlog.

use super::Applier;
use crate::core::Work;
use crate::settings::CoreSettings;
use quorate_base::types::{Applied, Commit, Nanos};

/// A step is slow if it takes the leader timeout divided by this.
const SLOW_DIVISOR: u64 = 8;
/// A follower rests at most for the step's time, or the leader timeout if that is less, divided by this.
const REST_DIVISOR: u64 = 4;
/// The budget is the leader timeout divided by this.
const BUDGET_DIVISOR: u64 = 2;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Rest {
    /// The end of the slow step.
    began: Nanos,
    /// When a follower goes on at the latest.
    until: Nanos,
    /// A follower goes on once it has a datagram of this send time, on the leader's clock.
    stamp: Nanos,
    /// The count of received datagrams in the previous duty cycle.
    received: u64,
}

impl Applier {
    /// Starts a rest if the slowest step of the batch that began at `now` took long. Returns the
    /// start of the rest. `received` is the count of received datagrams.
    #[inline(always)]
    pub(super) fn rest_after(
        &mut self,
        now: Nanos,
        step_ns: u64,
        received: u64,
        work: &Work,
        settings: &CoreSettings,
    ) -> Option<Nanos> {
        let timeout_ns = settings.leader_timeout_ns;
        if step_ns < timeout_ns / SLOW_DIVISOR {
            return None;
        }
        let began = now.plus(step_ns);
        let until = began.plus(step_ns.min(timeout_ns) / REST_DIVISOR);
        let stamp = match work {
            // What the leader sent at the start of the same step does not show that it has ended it.
            Work::Follower(following) => following.leader_stamp().plus(step_ns / 2),
            _ => Nanos(0),
        };
        self.rest = Some(Rest { began, until, stamp, received });
        Some(began)
    }

    /// Ends `rest` if it is over. Returns whether nothing may be applied yet.
    #[cold]
    pub(super) fn rests(
        &mut self,
        now: Nanos,
        rest: Rest,
        received: u64,
        work: &Work,
        settings: &CoreSettings,
    ) -> bool {
        let rests = match work {
            Work::Leader(leading) => leading.awaits_echo(now, rest.began, settings),
            // One cycle reads only a part of what has queued up, and the echo must be of the newest.
            Work::Follower(_) if received > rest.received && now < rest.until => true,
            Work::Follower(following) if following.leader_stamp() >= rest.stamp => false,
            Work::Follower(_) if now >= rest.until => {
                self.rested_in_vain_ns += rest.until.since(rest.began);
                false
            }
            Work::Follower(_) => {
                self.rested_in_vain_ns < settings.leader_timeout_ns / BUDGET_DIVISOR
            }
            Work::Idle | Work::LogSync(_) | Work::Halted => false,
        };
        self.rest = rests.then_some(Rest { received, ..rest });
        rests
    }

    /// Renews the budget for rests if everything is applied.
    pub(crate) fn renew_rests(&mut self, applied: Applied, commit: Commit) {
        if applied.0 >= commit.0 {
            self.rested_in_vain_ns = 0;
        }
    }

    /// When a follower's rest ends.
    #[inline]
    pub(crate) fn rest_deadline(&self, work: &Work) -> Option<Nanos> {
        self.rest.filter(|_| matches!(work, Work::Follower(_))).map(|rest| rest.until)
    }
}
