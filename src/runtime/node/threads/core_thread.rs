//! The core thread's loop. It runs one duty cycle of the [`Core`] after another, and idles when there is no work.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::cycle_timer::{CpuWaits, Cycles};
use super::longest_cycle::{Cycle, LongestCycle};
use super::service_watch::{SLOW_NS, ServiceWatch, Slow};
use super::slow_batches::BatchWatch;
use super::{Common, SyncWaker, query_shield};
use quorate_base::link::{Shared, ThreadOf};
use quorate_base::types::Nanos;
use quorate_io::clock::{SystemClock, WallOffset};
use quorate_io::memory::reserve::Reserve;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_replica::{Core, Now};
use quorate_sdk::config::ThreadSettings;
use quorate_sdk::environment::LiveNetwork;
use quorate_sdk::idle::{Deadlines, IdleKind, Idler};

/// How often the core thread publishes its counters, in nanoseconds.
const COUNTERS_NS: u64 = 5 * Nanos::MILLISECOND;
/// How often a busy core thread checks its reserve of memory, in nanoseconds.
const RESERVE_NS: u64 = 500 * Nanos::MICROSECOND;

/// The core thread.
pub(crate) struct CoreThread {
    idler: Idler,
    sync_waker: SyncWaker,
    clock: SystemClock,
    wall: WallOffset,
    own_cycles: bool,
    pub(crate) watch: Arc<ServiceWatch>,
    batches: BatchWatch,
    /// Memory for a service that allocates.
    pub(super) reserve: Option<Reserve>,
    ended: Arc<AtomicBool>,
    shared: Shared,
}

impl CoreThread {
    pub(crate) fn new(
        (idler, sync_waker): (Idler, SyncWaker),
        wall: WallOffset,
        batches: BatchWatch,
        common: &Common,
        settings: &ThreadSettings,
    ) -> Self {
        let ended = Arc::clone(&common.ended);
        let shared = Arc::clone(&common.shared);
        let own_cycles = settings.own_cycles;
        Self {
            idler,
            sync_waker,
            clock: SystemClock,
            wall,
            own_cycles,
            watch: Arc::default(),
            batches,
            reserve: None,
            ended,
            shared,
        }
    }

    /// Runs until the node ends.
    pub(crate) fn run(
        &mut self,
        core: &mut Core<impl LiveNetwork, impl SegmentMemory, impl Service>,
    ) {
        core.reserve_events();
        // One reading of the clock serves a duty cycle and the idling before it.
        let mut at = self.clock.now();
        let mut cycles = Cycles::new(ThreadOf::Core);
        let mut waits = self.own_cycles.then(CpuWaits::of_this_thread).unwrap_or_default();
        let mut longest = LongestCycle::new(at);
        let mut share_at = Nanos(0);
        let mut reserve_at = Nanos(0);
        loop {
            let applied_before = self.shared.words().applied_sequence.load(Ordering::Relaxed);
            let work = core.step(Now { at, time: self.wall.timestamp(at) });
            if self.ended.load(Ordering::Acquire) {
                return;
            }
            self.sync_waker.wake_if_durability_changed(self.shared.words());
            if at >= share_at {
                share_at = at.plus(COUNTERS_NS);
                self.shared.words().core_clock.store(at.0, Ordering::Relaxed);
                share(&cycles, core.network(), &self.shared);
            }
            if let Some(reserve) = self.reserve.as_mut().filter(|_| work > 0 && at >= reserve_at) {
                reserve_at = at.plus(RESERVE_NS);
                reserve.keep_up();
            }
            let deadlines = core.deadlines();
            let release = core.network().next_release();
            let soft = [deadlines.soft, release].into_iter().flatten().min();
            let deadlines = Deadlines { sharp: deadlines.sharp, soft };
            let began = at;
            at = self.clock.now();
            cycles.took(work > 0, at.since(began).saturating_sub(waits.take_ns()));
            let slowest = core.take_slowest_step();
            if slowest.ns >= SLOW_NS {
                self.watch.was_slow(Slow::Entries(slowest));
            }
            let queries = query_shield::take_times();
            let cycle = Cycle { began, ended: at, applied_before, slowest, queries };
            let ran_ns = longest.note(&cycle, self.shared.words());
            let network = core.network();
            let mail = || core.has_mail() || network.waits();
            self.idler.idle(work, deadlines, at, network.descriptors(), mail);
            if work == 0 {
                at = self.clock.now();
                waits.take_ns();
            }
            if self.batches.opening.is_due(at) {
                self.batches.look(core, &cycle, ran_ns, soft, at);
            }
        }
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

/// The core thread's idle strategy.
pub(crate) fn idle_kind(settings: &ThreadSettings) -> IdleKind {
    use quorate_sdk::config::Idle;
    match settings.idle {
        Idle::Adaptive if settings.dedicated => IdleKind::Spin,
        Idle::Adaptive => IdleKind::Adaptive,
        Idle::Spin => IdleKind::Spin,
        Idle::Yield => IdleKind::Yield,
        Idle::Backoff => IdleKind::Backoff,
        Idle::Park => IdleKind::Park,
    }
}
