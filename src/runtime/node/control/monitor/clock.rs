//! Publishes the checked wall-clock time to the core, and reports clock problems.

use std::io;

use crate::node::answer::answer;
use crate::node::threads::checked_time::CheckedTime;
use quorate_admin::status::Clock;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::types::{Nanos, NodeId, Timestamp};
use quorate_control::election::Member;
use quorate_control::monitor::clock::{ClockGuard, TOLERANCE_NS};
use quorate_io::clock::{Anchor, Anchoring, STEP_NS, SystemClock, WallOffset};
use quorate_io::clock_sync::ClockSync;

/// How long a problem must last before it is reported, ns. Delayed messages cause short ones.
const REPORT_AFTER_NS: u64 = Nanos::SECOND;
/// Cluster time that is ahead by more than this is reported, ns. Two clocks that both agree with
/// the majority can differ by this much.
const AHEAD_NS: u64 = 2 * TOLERANCE_NS;

/// A problem that is reported once, after it has lasted.
#[derive(Debug, Default)]
struct Problem {
    since: Option<Nanos>,
    /// Its size in milliseconds, once it is reported.
    size_ms: Option<i64>,
}

impl Problem {
    /// Takes its present size, ns. Returns whether its beginning or its end must be reported.
    fn update(&mut self, now: Nanos, size_ns: Option<i64>) -> bool {
        self.since = size_ns.map(|_| self.since.unwrap_or(now));
        let lasts = self.since.is_some_and(|since| now.since(since) >= REPORT_AFTER_NS);
        let reported = self.size_ms.is_some();
        self.size_ms = size_ns.filter(|_| lasts).map(|ns| ns / Nanos::MILLISECOND.cast_signed());
        reported != lasts
    }
}

/// The control thread's view of the clocks.
#[derive(Debug)]
pub(crate) struct ClockMonitor {
    guard: ClockGuard,
    published: Anchoring,
    checked: CheckedTime,
    /// The previous reading of the host's clocks.
    last: Anchor,
    skew: Problem,
    ahead: Problem,
}

impl ClockMonitor {
    pub(crate) fn new(own: NodeId, checked: CheckedTime) -> Self {
        let last = Anchor::measure(SystemClock);
        let (guard, published) =
            (ClockGuard::new(own, last.monotonic, last.wall), Anchoring::new(last));
        Self {
            guard,
            published,
            checked,
            last,
            skew: Problem::default(),
            ahead: Problem::default(),
        }
    }

    /// The source of timestamps for entries.
    pub(crate) fn reader(&self) -> WallOffset {
        self.published.reader()
    }

    /// Records the wall clock of another member.
    pub(crate) fn hear(&mut self, node: NodeId, wall: Timestamp) {
        self.guard.hear(SystemClock.now(), node, wall);
    }

    /// Reads the host's clocks, and publishes and returns the time to use.
    pub(crate) fn update(
        &mut self,
        members: &[Member],
        cluster: Timestamp,
        events: &mut EventSink,
    ) -> Timestamp {
        let host = Anchor::measure(SystemClock);
        let now = host.monotonic;
        let jump = host.offset().saturating_sub(self.last.offset());
        self.last = host;
        if jump.saturating_abs() >= STEP_NS {
            events.clock_jumped(jump);
        }
        let skew = self.guard.update(now, host.wall, members);
        let time = self.guard.time(now);
        self.published.correct(Anchor { wall: time, monotonic: now });
        if self.guard.is_checked(members) {
            self.checked.set(time);
        }
        if self.skew.update(now, skew) {
            match self.skew.size_ms {
                Some(ms) => events.clock_skewed(ms),
                None => events.clock_recovered(),
            }
        }
        let ahead = cluster.0.saturating_sub(time.0);
        let ahead = (ahead > AHEAD_NS).then(|| i64::try_from(ahead).unwrap_or(i64::MAX));
        if self.ahead.update(now, ahead)
            && let Some(ms) = self.ahead.size_ms
        {
            events.cluster_time_ahead(ms);
        }
        time
    }

    pub(crate) fn status(&self) -> Clock {
        answer!(Clock {
            skew_ms: self.skew.size_ms,
            cluster_time_ahead_ms: self.ahead.size_ms,
            ..sync_status(ClockSync::read())
        })
    }
}

/// The fields of the status that come from the kernel.
fn sync_status(reading: io::Result<ClockSync>) -> Clock {
    let state = |name: &str| answer!(Clock { sync: Some(name.to_owned()), ..Clock::default() });
    match reading {
        Ok(sync) => answer!(Clock {
            max_error_us: Some(sync.max_error_us),
            estimated_error_us: Some(sync.estimated_error_us),
            ..state(if sync.is_synchronised { "synchronised" } else { "unsynchronised" })
        }),
        Err(error) => answer!(Clock { sync_failure: Some(error.to_string()), ..state("unknown") }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_has_the_kernels_errors_or_says_why_they_are_unknown() {
        for (is_synchronised, name) in [(true, "synchronised"), (false, "unsynchronised")] {
            let sync = ClockSync { is_synchronised, max_error_us: 900, estimated_error_us: 12 };
            let clock = sync_status(Ok(sync));
            assert_eq!((clock.sync.as_deref(), clock.sync_failure), (Some(name), None));
            assert_eq!((clock.max_error_us, clock.estimated_error_us), (Some(900), Some(12)));
        }
        let clock = sync_status(Err(io::Error::other("denied")));
        assert_eq!(clock.sync.as_deref(), Some("unknown"));
        assert_eq!((clock.sync_failure.as_deref(), clock.max_error_us), (Some("denied"), None));
    }
}
