//! Keeps slow entries in a row from ending a leadership that none of them would end alone.
//!
//! A core neither sends nor answers heartbeats while it applies an entry. Without a rest, the leader
//! would see the echo of a heartbeat only three entries later. After a slow step, a follower therefore
//! applies nothing for a while, and the leader waits for a fresh echo from its quorum.

use crate::core::{Core, Now, Work};
use quorate_base::types::Nanos;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_stream::transport::network::Network;

/// A step is slow if it takes the leader timeout divided by this.
const SLOW_DIVISOR: u64 = 8;
/// A follower rests for the step's time, or the leader timeout if that is less, divided by this.
const REST_DIVISOR: u64 = 8;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Rest {
    /// The end of the slow step.
    began: Nanos,
    /// When a follower goes on.
    until: Nanos,
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Starts a rest if the slowest step of the batch that began at `now` took long.
    #[inline(always)]
    pub(super) fn rest_after(&mut self, now: Now, step_ns: u64) {
        let timeout_ns = self.settings.leader_timeout_ns;
        if step_ns >= timeout_ns / SLOW_DIVISOR {
            let began = now.at.plus(step_ns);
            let until = began.plus(step_ns.min(timeout_ns) / REST_DIVISOR);
            self.applier.rest = Some(Rest { began, until });
            self.send_heartbeat_at(began);
        }
    }

    /// Ends `rest` if it is over. Returns whether nothing may be applied yet.
    #[cold]
    pub(super) fn rests(&mut self, now: Now, rest: Rest) -> bool {
        let rests = match &self.work {
            Work::Leader(leading) => leading.awaits_echo(now.at, rest.began, &self.settings),
            Work::Follower(_) => now.at < rest.until,
            Work::Idle | Work::LogSync(_) | Work::Halted => false,
        };
        self.applier.rest = rests.then_some(rest);
        rests
    }

    /// When a follower's rest ends.
    pub(crate) fn rest_deadline(&self) -> Option<Nanos> {
        self.applier.rest.filter(|_| matches!(self.work, Work::Follower(_))).map(|rest| rest.until)
    }
}
