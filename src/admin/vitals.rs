//! A node's health while its control thread cannot report it: during a start, and while that thread is stuck.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::status::Health;
use crate::telemetry::liveness::{STALL_NS, core_age_ns, core_problem};
use quorate_base::link::Shared;
use quorate_base::types::{Nanos, Position};
use quorate_control::monitor::disk::{DiskSample, DiskSettings, DiskState, DiskWatch};
use quorate_io::clock::SystemClock;

/// An idle control thread cycles every 50 ms. After this long without a cycle, probes stop waiting for it.
const STUCK_NS: u64 = 2 * Nanos::SECOND;

/// What a node is doing, in the order of a start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Phase {
    #[default]
    Resolving,
    Recovering,
    Restoring,
    Replaying,
    Running,
    Restarting,
    Stopping,
}

/// Outlives restarts within the process. No thread does I/O while it holds the lock.
#[derive(Default)]
pub struct Vitals {
    state: Mutex<State>,
    /// The position that the replay has reached.
    replayed: AtomicU64,
    /// Whether the control thread is in a call to the disk.
    on_disk: AtomicBool,
}

#[derive(Default)]
struct State {
    phase: Phase,
    /// The bytes of the snapshot that are restored, and its bytes in all.
    restored: Option<(u64, u64)>,
    /// The first and the last position of the replay.
    replay: Option<(u64, u64)>,
    /// The counters of a running node, and a disk monitor that replaces the control thread's.
    running: Option<(Shared, DiskWatch)>,
}

/// The vitals at one moment.
pub struct Reading {
    pub phase: Phase,
    /// Bytes of log that the start has replayed, and that it replays in all.
    pub replay: Option<(u64, u64)>,
    pub shared: Option<Shared>,
    pub control_age_ns: Option<u64>,
    pub disk_stalled: bool,
    /// Never ready, which only the control thread can decide. It has no problem while all threads cycle.
    pub health: Health,
}

impl Reading {
    /// Whether the control thread is worth asking.
    pub fn is_responsive(&self) -> bool {
        self.phase == Phase::Running && self.control_age_ns.is_none_or(|age| age < STUCK_NS)
    }

    /// The health, unless the control thread can give a better answer.
    pub fn outage(self) -> Option<Health> {
        (!self.is_responsive()).then_some(self.health)
    }
}

impl Vitals {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn enter(&self, phase: Phase) {
        *self.lock() = State { phase, ..State::default() };
    }

    pub fn restored(&self, done: u64, total: u64) {
        self.lock().restored = Some((done, total));
    }

    pub fn start_replay(&self, from: Position, to: Position) {
        self.replayed(from);
        let replay = Some((from.0, to.0.max(from.0)));
        *self.lock() = State { phase: Phase::Replaying, replay, ..State::default() };
    }

    pub fn replayed(&self, to: Position) {
        self.replayed.store(to.0, Relaxed);
    }

    pub fn run(&self, shared: Shared, disk: DiskSettings) {
        self.replayed.store(u64::MAX, Relaxed);
        let mut state = self.lock();
        (state.phase, state.running) = (Phase::Running, Some((shared, DiskWatch::new(disk))));
    }

    /// Runs a call of the control thread that waits for the disk.
    pub fn on_disk<T>(&self, call: impl FnOnce() -> T) -> T {
        self.on_disk.store(true, Relaxed);
        let result = call();
        self.on_disk.store(false, Relaxed);
        result
    }

    pub fn read(&self) -> Reading {
        let mut state = self.lock();
        let (now, phase, at) = (SystemClock.now(), state.phase, self.replayed.load(Relaxed));
        let replay = state.replay.map(|(from, to)| (at.clamp(from, to) - from, to - from));
        let (done, total) = replay.or(state.restored).unwrap_or_default();
        let problems = Vec::from_iter(describe(phase, done, total));
        let mut health = Health { alive: true, problems, ..Health::default() };
        let (mut control_age_ns, mut disk_stalled) = (None, false);
        if let Some((shared, disk)) = &mut state.running {
            let words = shared.words();
            disk.look(now, DiskSample::of(words));
            while disk.poll().is_some() {}
            let cycled = words.clock.load(Relaxed);
            control_age_ns = (cycled != 0).then(|| now.0.saturating_sub(cycled));
            if let Some(age) = core_age_ns(words, now) {
                health.core_cycle_age_ms = Some(age / Nanos::MILLISECOND);
                health.problems.extend(core_problem(words, now));
                health.alive = health.problems.is_empty();
            }
            if let Some(age) = control_age_ns.filter(|age| *age >= STUCK_NS) {
                disk_stalled = self.on_disk.load(Relaxed) || disk.state() == DiskState::Stalled;
                // A restart does not cure a disk.
                health.alive &= disk_stalled || age < STALL_NS;
                let cause = if disk_stalled { "the disk is stalled: " } else { "" };
                let seconds = age / Nanos::SECOND;
                let text = format!("{cause}the control thread has not cycled for {seconds} s");
                health.problems.push(text);
            }
        }
        let shared = state.running.as_ref().map(|(shared, _)| Shared::clone(shared));
        Reading { phase, replay, shared, control_age_ns, disk_stalled, health }
    }
}

fn describe(phase: Phase, done: u64, total: u64) -> Option<String> {
    let percent = done.saturating_mul(100).checked_div(total).unwrap_or(100);
    let activity = match phase {
        Phase::Resolving => "starting: resolving its DNS name",
        Phase::Recovering => "starting: checking its log before the replay",
        Phase::Restoring if total == 0 => "starting: restoring a snapshot before the replay",
        Phase::Restoring => &format!(
            "starting: restoring a snapshot before the replay, {percent}% ({done} of {total} bytes)"
        ),
        Phase::Replaying => {
            &format!("starting: replaying its log, {percent}% ({done} of {total} bytes)")
        }
        Phase::Running => return None,
        Phase::Restarting => "restarting",
        Phase::Stopping => "stopping",
    };
    Some(format!("the node is {activity}"))
}
