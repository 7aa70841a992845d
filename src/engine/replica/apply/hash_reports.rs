//! Chooses the state hashes that nodes exchange.
//!
//! A hash is computed every `group.state_hash_interval` entries. Sending each one would wake the
//! control threads thousands of times a second at full rate. So a node reports the first hash in
//! each period of cluster time, and the last hash before a pause. Every node chooses the same ones.
//!
//! For a quiet cluster, the first entry of each second is hashed too, and an idle node repeats its
//! hash every second.

use core::mem;
use core::sync::atomic::Ordering::Relaxed;

use crate::core::{Core, Now, Work};
use crate::notify::Notifier;
use quorate_base::frame::FrameHeader;
use quorate_base::link::{CoreToControl, Shared};
use quorate_base::mutants::Mutant;
use quorate_base::types::{Nanos, Sequence, Timestamp};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_transport::stream::network::Network;

/// A period lasts 2^23 ns, about 8 ms.
const PERIOD_SHIFT: u32 = 23;
/// It also ends after 2^16 entries, because cluster time stands still after a clock step.
const ENTRIES_SHIFT: u32 = 16;

/// The last moment of the 2^30 ns, about a second, that include `time`.
#[inline(always)]
fn end_of_second(time: Timestamp) -> Timestamp {
    Timestamp(time.0 | ((1 << 30) - 1))
}

#[derive(Debug, Default)]
pub(crate) struct HashReports {
    /// The period of the last hash.
    period: Option<u64>,
    /// The last hash is the first of its period, and has not been shared yet.
    first: bool,
    /// The newest hash, if it has not been reported.
    held: Option<(Sequence, u64)>,
    /// No hash was computed since the last [`Self::report_held`].
    paused: bool,
    /// The last applied entry, and when to report its hash if no other entry follows.
    idle: (Sequence, Nanos),
}

impl HashReports {
    /// Whether the hash of this entry is the first of its period.
    fn starts_period(&mut self, entry: Sequence, time: Timestamp) -> bool {
        let period = Some((time.0 >> PERIOD_SHIFT) + (entry.0 >> ENTRIES_SHIFT));
        self.first = mem::replace(&mut self.period, period) != period;
        self.first
    }

    /// Shows the hashes of a batch in the status, and reports the newest one or holds it.
    #[inline(always)]
    pub(super) fn publish(
        &mut self,
        hashes: &BatchHashes,
        shared: &Shared,
        notifier: &mut Notifier,
    ) {
        // Only the hashes at the interval are shown, so that nodes that have applied the same entries
        // show the same one.
        if let Some((sequence, hash)) = hashes.at_interval {
            let words = shared.words();
            words.state_hash.store(hash, Relaxed);
            words.hash_sequence.store(sequence.0, Relaxed);
        }
        if let Some((sequence, hash)) = hashes.newest {
            self.report_or_hold(sequence, hash, notifier);
        }
    }

    #[inline]
    fn report_or_hold(&mut self, sequence: Sequence, hash: u64, notifier: &mut Notifier) {
        let first = mem::take(&mut self.first);
        self.held = (!first).then_some((sequence, hash));
        self.paused = false;
        if first {
            notifier.send(CoreToControl::StateHash { sequence, hash });
        }
    }

    /// Called every few milliseconds. Reports the held hash if it was already held at the last call.
    pub(crate) fn report_held(&mut self, notifier: &mut Notifier) {
        if mem::replace(&mut self.paused, true)
            && let Some((sequence, hash)) = self.held.take()
        {
            notifier.send(CoreToControl::StateHash { sequence, hash });
        }
    }
}

/// The hashes of one batch.
pub(super) struct BatchHashes {
    interval: u64,
    /// The next entry at the interval.
    due: Sequence,
    /// The first entry after this time is hashed too.
    second_end: Timestamp,
    at_interval: Option<(Sequence, u64)>,
    newest: Option<(Sequence, u64)>,
}

impl BatchHashes {
    #[inline(always)]
    pub(super) fn begin(state: &State<impl Service>, interval: u64) -> Self {
        Self {
            interval,
            due: Sequence((state.sequence().0 + 1).next_multiple_of(interval)),
            second_end: end_of_second(state.time()),
            at_interval: None,
            newest: None,
        }
    }

    /// The entry after `applied` at which a run must stop for the next hash.
    #[inline(always)]
    pub(super) fn run_end(
        &self,
        run: &FrameHeader,
        applied: Sequence,
        is_planted: impl FnOnce(Mutant) -> bool,
    ) -> Sequence {
        if is_planted(Mutant::HashAfterRun) {
            return run.sequence();
        }
        if run.timestamp() > self.second_end { applied.next() } else { self.due }
    }

    /// Hashes the state if that is due. Returns whether the hash starts a period, which ends the batch.
    /// A new second is also a new period.
    #[inline(always)]
    pub(super) fn take(
        &mut self,
        state: &mut State<impl Service>,
        reports: &mut HashReports,
    ) -> bool {
        let sequence = state.sequence();
        if sequence != self.due && state.time() <= self.second_end {
            return false;
        }
        state.sessions_mut().update_digests();
        self.newest = Some((sequence, state.state_hash()));
        if sequence == self.due {
            self.at_interval = self.newest;
            self.due.0 += self.interval;
        }
        reports.starts_period(sequence, state.time())
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Reports the hash of a state to which nothing was applied for a second.
    pub(crate) fn report_idle_hash(&mut self, now: Now) {
        let (sequence, (seen, due)) = (self.state.sequence(), self.applier.hash_reports.idle);
        if sequence == seen && now.at < due {
            return;
        }
        self.applier.hash_reports.idle = (sequence, now.at.plus(Nanos::SECOND));
        // After a forced recovery, any other node may hold another history with the same numbers.
        let is_current = matches!(self.work, Work::Leader(_) | Work::Follower(_))
            && self.log.last_leadership() == self.fence
            && self.serving.locals.applied_term == self.fence.term
            && !self.notifier.diverged;
        if sequence == seen && is_current && !self.state.panics.has_begun(sequence.next()) {
            self.notifier
                .send(CoreToControl::StateHash { sequence, hash: self.state.state_hash() });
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
