//! Keeps snapshots up with the log. The maintenance thread measures its progress, and the control thread turns that into a
//! limit on the leader's intake. `control::monitor::backlog` has the rules.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::link::Shared;
use quorate_base::types::{Nanos, Position};
use quorate_control::monitor::backlog::{BacklogPolicy, ReplayProgress};
use quorate_io::clock::SystemClock;
use quorate_io::process::background;

/// A log that grows by this many bytes within [`SAMPLE_NS`] keeps the CPUs too busy for a thread that yields.
const FAST_LOG_BYTES: u64 = 1024 * 1024;
const SAMPLE_NS: u64 = 100 * Nanos::MILLISECOND;

/// What both threads use.
#[derive(Clone)]
struct Gauge {
    policy: BacklogPolicy,
    shared: Shared,
    progress: Arc<Mutex<ReplayProgress>>,
}

impl Gauge {
    fn progress(&self) -> MutexGuard<'_, ReplayProgress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The end of the log that a snapshot could cover.
    fn end(&self) -> Position {
        let words = self.shared.words();
        Position(words.applied.load(Ordering::Acquire).min(words.durable.load(Ordering::Acquire)))
    }

    /// The progress and the backlog.
    fn read(&self) -> (ReplayProgress, u64) {
        let progress = *self.progress();
        (progress, self.policy.backlog(progress.replayed, self.end()))
    }
}

/// The maintenance thread's side.
pub(super) struct BacklogMeter {
    gauge: Gauge,
    /// The time and the end of the log at the last sample.
    sample: (Nanos, Position),
    log_is_fast: bool,
}

/// The control thread's side.
pub(crate) struct BacklogHandler {
    gauge: Gauge,
    warned: bool,
}

/// Both sides, for a node whose newest snapshot is at `replayed`.
pub(super) fn backlog(
    policy: BacklogPolicy,
    shared: Shared,
    replayed: Position,
) -> (BacklogMeter, BacklogHandler) {
    let progress = Arc::new(Mutex::new(ReplayProgress { replayed, ..ReplayProgress::default() }));
    let gauge = Gauge { policy, shared, progress };
    let sample = (SystemClock.now(), gauge.end());
    let meter = BacklogMeter { gauge: gauge.clone(), sample, log_is_fast: false };
    (meter, BacklogHandler { gauge, warned: false })
}

impl BacklogMeter {
    /// A step of the snapshotter, which started at `began`, has moved its position `from` one place `to` another.
    pub(super) fn stepped(&self, began: Nanos, from: Position, to: Position) {
        self.gauge.progress().stepped(began, SystemClock.now(), from, to);
    }

    pub(super) fn purged(&self, began: Nanos, bytes: u64) {
        self.gauge.progress().speed.purged(bytes, began, SystemClock.now());
    }

    pub(super) fn set_failing(&self, failing: bool) {
        self.gauge.progress().failing = failing;
    }

    /// Returns whether the calling thread is to ignore its rate limit. If the log also grows fast, it stops yielding the CPU.
    pub(super) fn hurry(&mut self) -> bool {
        let (now, (sampled_at, sampled_end)) = (SystemClock.now(), self.sample);
        let passed_ns = now.since(sampled_at);
        if passed_ns >= SAMPLE_NS {
            let end = self.gauge.end();
            let grown = end.0.saturating_sub(sampled_end.0);
            self.log_is_fast = grown / (passed_ns / SAMPLE_NS) >= FAST_LOG_BYTES;
            self.sample = (now, end);
        }
        let (progress, backlog) = self.gauge.read();
        let urgent = self.gauge.policy.is_urgent(backlog) && !progress.failing;
        background::enter_if(!(urgent && self.log_is_fast));
        urgent
    }
}

impl BacklogHandler {
    /// Reports an excessive backlog. Returns the log rate that this node's snapshots ask for.
    pub(crate) fn poll(&mut self, now: Nanos, events: &mut EventSink) -> Option<u64> {
        let (progress, backlog) = self.gauge.read();
        self.report_backlog(backlog, events);
        progress.limit(now, &self.gauge.policy, self.gauge.end())
    }

    pub(super) fn bytes(&self) -> u64 {
        self.gauge.read().1
    }

    fn report_backlog(&mut self, backlog: u64, events: &mut EventSink) {
        let policy = self.gauge.policy;
        if !policy.is_urgent(backlog) {
            self.warned = false;
        } else if policy.is_excessive(backlog) && !core::mem::replace(&mut self.warned, true) {
            events.snapshots_behind(backlog);
        }
    }
}
