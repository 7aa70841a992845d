//! Keeps snapshots up with the log. The maintenance thread measures its progress, and the control thread turns that into a
//! limit on the leader's intake. `control::monitor::backlog` has the rules.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::json;

use crate::control::monitor::backlog::{BacklogPolicy, IntakeLimits, Speed};
use crate::io::background;
use crate::io::clock::HostClock;
use crate::link::Shared;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::types::{Nanos, NodeId, Position};

/// A log that grows by this many bytes within [`SAMPLE_NS`] keeps the CPUs too busy for a thread that yields.
const FAST_LOG_BYTES: u64 = 1024 * 1024;
const SAMPLE_NS: u64 = 100 * Nanos::MILLISECOND;
/// How often a follower repeats its limit to the leader, ns.
const REPEAT_NS: u64 = 40 * Nanos::MILLISECOND;
/// Slowing is reported as over after this long without a pause, ns.
const CALM_NS: u64 = 5 * Nanos::SECOND;

#[derive(Clone, Copy, Default)]
struct Progress {
    replayed: Position,
    speed: Speed,
    /// The last snapshot failed. Until one succeeds, neither hurrying nor slowing would free any disk space.
    failing: bool,
}

/// What both threads use.
#[derive(Clone)]
struct Gauge {
    policy: BacklogPolicy,
    shared: Shared,
    progress: Arc<Mutex<Progress>>,
}

impl Gauge {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The end of the log that a snapshot could cover.
    fn end(&self) -> Position {
        let words = self.shared.words();
        Position(words.applied.load(Ordering::Acquire).min(words.durable.load(Ordering::Acquire)))
    }

    /// The progress and the backlog.
    fn read(&self) -> (Progress, u64) {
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
    limits: IntakeLimits,
    repeat_at: Nanos,
    /// The counter `intake_pauses` at the last poll.
    pauses: u64,
    /// The member for which the core last paused, and when.
    slowed: Option<(NodeId, Nanos)>,
    warned: bool,
}

/// Both sides, for a node whose newest snapshot is at `replayed`.
pub(super) fn backlog(
    policy: BacklogPolicy,
    shared: Shared,
    replayed: Position,
) -> (BacklogMeter, BacklogHandler) {
    let progress = Arc::new(Mutex::new(Progress { replayed, ..Progress::default() }));
    let gauge = Gauge { policy, shared, progress };
    let sample = (HostClock.now(), gauge.end());
    let meter = BacklogMeter { gauge: gauge.clone(), sample, log_is_fast: false };
    let (limits, repeat_at) = (IntakeLimits::default(), Nanos(0));
    (meter, BacklogHandler { gauge, limits, repeat_at, pauses: 0, slowed: None, warned: false })
}

impl BacklogMeter {
    /// A step of the snapshotter, which started at `began`, has moved its position `from` one place `to` another.
    pub(super) fn stepped(&self, began: Nanos, from: Position, to: Position) {
        let mut progress = self.gauge.progress();
        progress.replayed = to;
        if to > from {
            progress.speed.replayed(to.since(from), began, HostClock.now());
        }
    }

    pub(super) fn purged(&self, began: Nanos, bytes: u64) {
        self.gauge.progress().speed.purged(bytes, began, HostClock.now());
    }

    pub(super) fn set_failing(&self, failing: bool) {
        self.gauge.progress().failing = failing;
    }

    /// Returns whether the calling thread is to ignore its rate limit. If the log also grows fast, it stops yielding the CPU.
    pub(super) fn hurry(&mut self) -> bool {
        let (now, (sampled_at, sampled_end)) = (HostClock.now(), self.sample);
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
    /// Another member has asked for a limit.
    pub(crate) fn hear(&mut self, now: Nanos, node: NodeId, bytes_per_second: u64) {
        self.limits.hear(now, node, bytes_per_second);
    }

    /// Sets the core's limit and reports changes. Returns a limit that is to be sent to the leader now.
    pub(crate) fn poll(
        &mut self,
        now: Nanos,
        own: NodeId,
        leads: bool,
        events: &mut EventSink,
    ) -> Option<u64> {
        let (progress, backlog) = self.gauge.read();
        self.report_backlog(backlog, events);
        let speed = progress.speed.bytes_per_second(now).filter(|_| !progress.failing);
        let wanted = speed.and_then(|speed| self.gauge.policy.limit(backlog, speed));
        if let Some(limit) = wanted {
            self.limits.hear(now, own, limit);
        }
        let lowest = self.limits.lowest(now).filter(|_| leads);
        let limit = lowest.map_or(0, |(limit, _)| limit);
        self.gauge.shared.words().intake_limit.store(limit, Ordering::Relaxed);
        self.report_pauses(now, lowest, events);
        if leads || wanted.is_none() || now < self.repeat_at {
            return None;
        }
        self.repeat_at = now.plus(REPEAT_NS);
        wanted
    }

    pub(super) fn bytes(&self) -> u64 {
        self.gauge.read().1
    }

    /// The member for which this node has recently held commands back.
    pub(super) fn slowed_by(&self) -> Option<NodeId> {
        self.slowed.map(|(node, _)| node)
    }

    fn report_backlog(&mut self, backlog: u64, events: &mut EventSink) {
        let policy = self.gauge.policy;
        if !policy.is_urgent(backlog) {
            self.warned = false;
        } else if policy.is_excessive(backlog) && !core::mem::replace(&mut self.warned, true) {
            let text = format!(
                "snapshots are {backlog} bytes of log behind; the log on disk grows until they \
                 catch up"
            );
            events.emit(EventCode::SNAPSHOTS_BEHIND, text, json!({"backlog_bytes": backlog}));
        }
    }

    fn report_pauses(&mut self, now: Nanos, lowest: Option<(u64, NodeId)>, events: &mut EventSink) {
        let pauses = self.gauge.shared.words().intake_pauses.load(Ordering::Relaxed);
        let has_paused = core::mem::replace(&mut self.pauses, pauses) != pauses;
        if let Some((limit, node)) = lowest.filter(|_| has_paused) {
            if self.slowed.replace((node, now)).is_none() {
                let text = format!(
                    "slowing commands to {limit} bytes of log a second, so that the snapshots of \
                     node {node} keep up"
                );
                let fields = json!({"peer": node.0, "bytes_per_second": limit});
                events.emit(EventCode::INTAKE_SLOWED, text, fields);
            }
        } else if self.slowed.take_if(|(_, at)| now.since(*at) >= CALM_NS).is_some() {
            events.emit(EventCode::INTAKE_RESTORED, "commands are no longer slowed", json!({}));
        }
    }
}
