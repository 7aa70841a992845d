//! Chooses the state hashes that nodes exchange.
//!
//! A hash is computed every `group.state_hash_interval` entries. Sending each one would wake the
//! control threads thousands of times a second at full rate. So a node reports the first hash in
//! each period of cluster time, and the last hash before a pause. Every node chooses the same ones.

use core::mem;
use core::sync::atomic::Ordering::Relaxed;

use crate::journal::SegmentMemory;
use crate::link::CoreToControl;
use crate::replica::core::Core;
use crate::service::Service;
use crate::stream::network::Network;
use crate::types::{Sequence, Timestamp};

/// A period lasts 2^23 ns, about 8 ms.
const PERIOD_SHIFT: u32 = 23;
/// It also ends after 2^16 entries, because cluster time stands still after a clock step.
const ENTRIES_SHIFT: u32 = 16;

#[derive(Debug, Default)]
pub(in crate::replica) struct HashReports {
    /// The period of the last hash.
    period: Option<u64>,
    /// The last hash is the first of its period, and has not been shared yet.
    first: bool,
    /// The newest hash, if it has not been reported.
    held: Option<(Sequence, u64)>,
    /// No hash was computed since the last [`Core::report_held_hash`].
    paused: bool,
}

impl HashReports {
    /// Whether the hash of this entry is the first of its period.
    pub(super) fn starts_period(&mut self, entry: Sequence, time: Timestamp) -> bool {
        let period = Some((time.0 >> PERIOD_SHIFT) + (entry.0 >> ENTRIES_SHIFT));
        self.first = mem::replace(&mut self.period, period) != period;
        self.first
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Shows the newest hash in the status, and reports or holds it.
    pub(super) fn share_hash(&mut self, sequence: Sequence, hash: u64) {
        let words = self.shared.words();
        words.state_hash.store(hash, Relaxed);
        words.hash_sequence.store(sequence.0, Relaxed);
        let reports = &mut self.applier.hash_reports;
        let first = mem::take(&mut reports.first);
        (reports.held, reports.paused) = ((!first).then_some((sequence, hash)), false);
        if first {
            self.notify_control(CoreToControl::StateHash { sequence, hash });
        }
    }

    /// Called every few milliseconds. Reports the held hash if it was already held at the last call.
    pub(in crate::replica) fn report_held_hash(&mut self) {
        if mem::replace(&mut self.applier.hash_reports.paused, true)
            && let Some((sequence, hash)) = self.applier.hash_reports.held.take()
        {
            self.notify_control(CoreToControl::StateHash { sequence, hash });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_end_even_while_cluster_time_stands_still() {
        let mut reports = HashReports::default();
        let entries = (256..200_000).step_by(256);
        let firsts = entries.filter(|entry| reports.starts_period(Sequence(*entry), Timestamp(5)));
        assert_eq!(firsts.collect::<Vec<_>>(), [256, 65_536, 131_072, 196_608]);
    }
}
