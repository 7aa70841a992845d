//! What the core thread does between two duty cycles: it times them, and passes their effects on to
//! the other threads.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::cycle_timer::{CpuWaits, Cycles};
use super::longest_cycle::{Cycle, LongestCycle};
use super::refresh::Refresh;
use super::service_watch::{SLOW_NS, ServiceWatch, Slow};
use super::slow_batches::BatchWatch;
use super::{Common, SyncWaker, query_shield};
use quorate_base::link::{Shared, ThreadOf};
use quorate_base::types::Nanos;
use quorate_io::clock::SystemClock;
use quorate_io::memory::reserve::Reserve;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_replica::{Core, publish_all_counters};
use quorate_sdk::config::ThreadSettings;
use quorate_sdk::environment::LiveNetwork;

/// How often the core thread publishes its counters, in nanoseconds.
const COUNTERS_NS: u64 = 5 * Nanos::MILLISECOND;
/// How often a busy core thread checks its reserve of memory, in nanoseconds.
const RESERVE_NS: u64 = 500 * Nanos::MICROSECOND;

/// The core thread's links to the threads that watch it.
pub(crate) struct CoreObserver {
    sync_waker: SyncWaker,
    own_cycles: bool,
    pub(crate) watch: Arc<ServiceWatch>,
    pub(crate) refresh: Arc<Refresh>,
    batches: BatchWatch,
    /// Memory for a service that allocates.
    pub(super) reserve: Option<Reserve>,
    shared: Shared,
}

/// The timers of the duty cycles. They belong to the thread that has started them.
pub(super) struct Timers {
    now: Nanos,
    /// The last entry that was applied before the current cycle.
    applied_before: u64,
    cycles: Cycles,
    waits: CpuWaits,
    longest: LongestCycle,
    share_at: Nanos,
    reserve_at: Nanos,
}

impl Timers {
    /// The last reading of the clock. One reading serves a duty cycle and the idling before it.
    pub(super) fn now(&self) -> Nanos {
        self.now
    }
}

/// A duty cycle that has ended.
pub(super) struct Observed {
    cycle: Cycle,
    had_work: bool,
    /// The part of its time in which the thread ran.
    ran_ns: u64,
}

impl CoreObserver {
    pub(crate) fn new(
        sync_waker: SyncWaker,
        batches: BatchWatch,
        common: &Common,
        settings: &ThreadSettings,
    ) -> Self {
        Self {
            sync_waker,
            own_cycles: settings.own_cycles,
            watch: Arc::default(),
            refresh: Arc::default(),
            batches,
            reserve: None,
            shared: Arc::clone(&common.shared),
        }
    }

    /// Call this on the core thread, before its first cycle.
    pub(super) fn start(&self) -> Timers {
        let now = SystemClock.now();
        Timers {
            now,
            applied_before: self.applied(),
            cycles: Cycles::new(ThreadOf::Core),
            waits: self.own_cycles.then(CpuWaits::of_this_thread).unwrap_or_default(),
            longest: LongestCycle::new(now),
            share_at: Nanos(0),
            reserve_at: Nanos(0),
        }
    }

    #[inline]
    fn applied(&self) -> u64 {
        self.shared.words().applied_sequence.load(Ordering::Relaxed)
    }

    /// Ends the cycle that began at `timers.now()`, and had this much `work`.
    #[inline]
    pub(super) fn observe(
        &mut self,
        core: &mut Core<impl LiveNetwork, impl SegmentMemory, impl Service>,
        work: usize,
        timers: &mut Timers,
    ) -> Observed {
        let began = timers.now;
        let had_work = work > 0;
        self.sync_waker.wake_if_durability_changed(self.shared.words());
        if began >= timers.share_at {
            timers.share_at = began.plus(COUNTERS_NS);
            self.shared.words().core_clock.store(began.0, Ordering::Relaxed);
            share(&timers.cycles, core.network(), &self.shared);
            self.refresh.serve(began, || publish_all_counters(core));
        }
        if let Some(reserve) = &mut self.reserve
            && had_work
            && began >= timers.reserve_at
        {
            timers.reserve_at = began.plus(RESERVE_NS);
            reserve.keep_up();
        }
        // The work above delays the next command too, so it counts as part of the cycle.
        let ended = SystemClock.now();
        timers.now = ended;
        timers.cycles.took(had_work, ended.since(began).saturating_sub(timers.waits.take_ns()));
        let slowest = core.take_slowest_step();
        if slowest.ns >= SLOW_NS {
            self.watch.was_slow(Slow::Entries(slowest));
        }
        let queries = query_shield::take_times();
        let cycle = Cycle { began, ended, applied_before: timers.applied_before, slowest, queries };
        let ran_ns = timers.longest.note(&cycle, self.shared.words());
        Observed { cycle, had_work, ran_ns }
    }

    /// Begins the next cycle. `deadline` is the time at which the idling was to end.
    #[inline]
    pub(super) fn after_idle(
        &mut self,
        core: &mut Core<impl LiveNetwork, impl SegmentMemory, impl Service>,
        last: &Observed,
        deadline: Option<Nanos>,
        timers: &mut Timers,
    ) {
        if !last.had_work {
            timers.now = SystemClock.now();
            timers.waits.take_ns();
        }
        if self.batches.opening.is_due(timers.now) {
            self.batches.look(core, &last.cycle, last.ran_ns, deadline, timers.now);
        }
        timers.applied_before = self.applied();
    }
}

/// Publishes the counters of the core thread and of its network.
fn share(cycles: &Cycles, network: &impl LiveNetwork, shared: &Shared) {
    let words = shared.words();
    let errno = network.last_send_errno().map_or(0, i32::unsigned_abs);
    words.send_errno.store(errno.into(), Ordering::Relaxed);
    let rings = network.shared_memory();
    words.shared_memory_clients.store(rings.peers, Ordering::Relaxed);
    words.shared_memory_datagrams.store(rings.datagrams_received, Ordering::Relaxed);
    let network = network.counters();
    cycles.share(words);
    words.dropped_truncated.store(network.truncated, Ordering::Relaxed);
    words.offload_refused.store(network.offload_refused, Ordering::Relaxed);
    words.receive_failures.store(network.receive_failures, Ordering::Relaxed);
    words.datagrams_sent.store(network.datagrams_sent, Ordering::Relaxed);
    words.bytes_sent.store(network.bytes_sent, Ordering::Relaxed);
    words.send_failures.store(network.send_failures, Ordering::Relaxed);
    words.dropped_fault.store(network.faults.lost, Ordering::Relaxed);
    let [untagged, unknown_key, wrong_tag, replayed] = network.refused;
    words.refused_untagged.store(untagged, Ordering::Relaxed);
    words.refused_unknown_key.store(unknown_key, Ordering::Relaxed);
    words.refused_wrong_tag.store(wrong_tag, Ordering::Relaxed);
    words.refused_replayed.store(replayed, Ordering::Relaxed);
}
