//! Keeps slow entries in a row from ending a leadership that none of them would end alone.
//!
//! A core neither sends nor answers heartbeats while it applies an entry. Without a rest, the leader
//! would see the echo of a heartbeat only three entries later. After a slow step, the leader therefore waits
//! for a fresh echo from its quorum. A follower that ends the step just before its leader waits for that
//! heartbeat, so that the echo is not held up by its next entry.
//!
//! A follower must not become slower than its leader by this. It rests only while the leader is silent,
//! and rests that no heartbeat ends have a budget, which is renewed only when it has no backlog.

use crate::core::{Core, Now, Work};
use quorate_base::types::Nanos;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::stream::network::Network;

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

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Starts a rest if the slowest step of the batch that began at `now` took long.
    #[inline(always)]
    pub(super) fn rest_after(&mut self, now: Now, step_ns: u64) {
        let timeout_ns = self.settings.leader_timeout_ns;
        if step_ns >= timeout_ns / SLOW_DIVISOR {
            let began = now.at.plus(step_ns);
            let until = began.plus(step_ns.min(timeout_ns) / REST_DIVISOR);
            let stamp = match &self.work {
                // What the leader sent at the start of the same step does not show that it has ended it.
                Work::Follower(following) => following.leader_stamp().plus(step_ns / 2),
                _ => Nanos(0),
            };
            self.applier.rest =
                Some(Rest { began, until, stamp, received: self.counters.datagrams_received });
            self.send_heartbeat_at(began);
        }
    }

    /// Ends `rest` if it is over. Returns whether nothing may be applied yet.
    #[cold]
    pub(super) fn rests(&mut self, now: Now, rest: Rest) -> bool {
        let received = self.counters.datagrams_received;
        let rests = match &self.work {
            Work::Leader(leading) => leading.awaits_echo(now.at, rest.began, &self.settings),
            // One cycle reads only a part of what has queued up, and the echo must be of the newest.
            Work::Follower(_) if received > rest.received && now.at < rest.until => true,
            Work::Follower(following) if following.leader_stamp() >= rest.stamp => false,
            Work::Follower(_) if now.at >= rest.until => {
                self.applier.rested_in_vain_ns += rest.until.since(rest.began);
                false
            }
            Work::Follower(_) => {
                self.applier.rested_in_vain_ns < self.settings.leader_timeout_ns / BUDGET_DIVISOR
            }
            Work::Idle | Work::LogSync(_) | Work::Halted => false,
        };
        self.applier.rest = rests.then_some(Rest { received, ..rest });
        rests
    }

    /// Renews the budget for rests if everything is applied.
    pub(crate) fn renew_rests(&mut self) {
        if self.applied.0 >= self.commit.0 {
            self.applier.rested_in_vain_ns = 0;
        }
    }

    /// When a follower's rest ends.
    pub(crate) fn rest_deadline(&self) -> Option<Nanos> {
        self.applier.rest.filter(|_| matches!(self.work, Work::Follower(_))).map(|rest| rest.until)
    }
}
