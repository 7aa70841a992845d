//! The loops of the sync and segment allocator threads, each a thin shell around a state machine.
//! The submodules have the core thread's loop, start the threads, run the output store, and watch the threads.

mod batch_sizes;
pub(crate) mod checked_time;
mod core_observer;
mod core_thread;
pub(crate) mod cycle_timer;
pub(crate) mod disk_activity;
mod longest_cycle;
pub(crate) mod monitoring;
pub(crate) mod output;
pub(crate) mod panic_guard;
pub mod placement;
mod polling;
pub(crate) mod query_shield;
pub(crate) mod refresh;
pub(crate) mod run_queue;
pub(crate) mod service_watch;
pub(crate) mod slow_batches;
pub(crate) mod spawn;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crossbeam_channel::{Receiver, Sender, bounded};

use self::batch_sizes::BatchSizes;
pub(crate) use self::core_observer::CoreObserver;
pub(crate) use self::core_thread::{CoreThread, idle_kind};
use self::cycle_timer::Cycles;
use self::disk_activity::DiskActivity;
use crate::erased::{AnyDisk, AnyView};
use quorate_admin::telemetry::histogram::Histogram;
use quorate_base::link::{DurabilityLevel, Shared, SharedWords, ThreadOf};
use quorate_base::types::{Nanos, Position};
use quorate_io::clock::SystemClock;
use quorate_io::process::background;
use quorate_io::wake::{Parker, Waker, Woke};
use quorate_journal::HotTier;
use quorate_journal::segment::allocator::{AllocatorEvent, SegmentAllocator};
use quorate_journal::sync::Syncer;
use quorate_sdk::config::Settings;
use quorate_sdk::idle::poll_for;

/// The longest sleep of an idle sync thread, in nanoseconds. New entries or a shutdown wake it.
const SYNC_SLEEP_NS: u64 = 200 * Nanos::MILLISECOND;
/// The shortest batching delay with memory durability, in nanoseconds. No acknowledgement waits for
/// the disk then, so larger batches leave the CPU to other threads.
const MEMORY_GROUP_DELAY_NS: u64 = 5 * Nanos::MILLISECOND;
/// With memory durability, the sync thread writes more bytes than this as background work.
const BULK_BYTES: u64 = 32 * 1024;
/// With more unsynced bytes than this, the sync thread and the segment allocator stop yielding.
const BACKLOG_BYTES: u64 = 8 * 1024 * 1024;
/// How often the allocator checks for segments that the core has released, in nanoseconds.
const ALLOCATOR_SLEEP_NS: u64 = 2 * Nanos::MILLISECOND;
/// After this many idle checks, the allocator uses the longer sleep below. It is woken when the log
/// or the disk reaches another segment.
const ALLOCATOR_POLLS: u32 = 50;
const ALLOCATOR_QUIET_SLEEP_NS: u64 = 200 * Nanos::MILLISECOND;

/// What the threads of a node have in common.
pub(crate) struct Common {
    pub(crate) disk: Arc<DiskActivity>,
    pub(crate) shared: Shared,
    /// Set when all threads must end.
    pub(crate) ended: Arc<AtomicBool>,
    /// Wakes the core thread.
    pub(crate) core_waker: Waker,
}

/// The sync thread's sleep during the batching delay. New entries do not end it, but a change of
/// the node's durability level does. Otherwise a follower that becomes the leader would keep its
/// first clients waiting for the rest of the delay.
#[derive(Debug)]
pub(crate) struct Gathering(pub(crate) Parker);

/// The core's side, which wakes the sync thread when the durability level changes.
#[derive(Debug)]
pub(crate) struct SyncWaker {
    waker: Waker,
    level: Option<DurabilityLevel>,
}

impl Gathering {
    /// Sleeps for `ns` nanoseconds, or until the node's durability level is no longer `on`.
    fn sleep(&self, words: &SharedWords, on: Option<DurabilityLevel>, ns: u64) -> Woke {
        self.0.park(core::iter::empty(), Some(ns), || words.durability_level() != on)
    }
}

impl SyncWaker {
    pub(crate) const fn new(waker: Waker) -> Self {
        Self { waker, level: None }
    }

    fn wake_if_durability_changed(&mut self, words: &SharedWords) {
        let now = words.durability_level();
        if core::mem::replace(&mut self.level, now) != now {
            self.waker.wake();
        }
    }
}

/// The sync thread.
pub(crate) struct SyncThread {
    syncer: Syncer<AnyDisk, AnyView>,
    parker: Parker,
    gathering: Gathering,
    shared: Shared,
    clock: SystemClock,
    ended: Arc<AtomicBool>,
    core_waker: Waker,
    allocator_waker: Waker,
    /// The segments that were being filled and synced when the allocator was last woken.
    reached: [Position; 2],
    segment_bytes: u64,
    /// The batching delay with disk durability.
    group_delay_ns: u64,
    polls: bool,
    /// The time to write and sync each batch.
    pub(super) durations: Arc<Histogram>,
    pub(super) activity: Arc<DiskActivity>,
}

impl SyncThread {
    pub(crate) fn new(
        syncer: Syncer<AnyDisk, AnyView>,
        (parker, gathering): (Parker, Gathering),
        allocator_waker: Waker,
        settings: &Settings,
        common: &Common,
    ) -> Self {
        let (ended, shared) = (Arc::clone(&common.ended), Arc::clone(&common.shared));
        let core_waker = common.core_waker.clone();
        Self {
            syncer,
            parker,
            gathering,
            shared,
            clock: SystemClock,
            ended,
            core_waker,
            allocator_waker,
            reached: [Position(0); 2],
            segment_bytes: settings.group.segment_bytes,
            group_delay_ns: settings.sync.group_delay_ns,
            polls: polling::polls(&settings.threads),
            durations: Arc::default(),
            activity: Arc::clone(&common.disk),
        }
    }

    /// Wakes the segment allocator when the log enters a new segment, so that it prepares the next,
    /// and when a segment is fully synced, so that it can recycle one.
    fn wake_allocator(&mut self) {
        let words = self.shared.words();
        let at = [&words.verified, &words.durable]
            .map(|word| Position(word.load(Ordering::Acquire)))
            .map(|position| position.segment_base(self.segment_bytes));
        if self.reached != at {
            self.reached = at;
            self.allocator_waker.wake();
        }
    }

    /// Runs until the node ends. A write or sync error is sent to `failures`.
    pub(crate) fn run(mut self, failures: &Sender<String>) {
        let mut cycles = Cycles::new(ThreadOf::Sync);
        while !self.ended.load(Ordering::Acquire) {
            let now = self.clock.now();
            let on = self.shared.words().durability_level();
            let delay_ns = group_delay(self.shared.words(), self.group_delay_ns);
            self.syncer.set_group_delay_ns(delay_ns);
            background::enter_if(sync_gives_way(self.shared.words()));
            let syncs = self.shared.words().syncs.load(Ordering::Relaxed);
            let probes = self.activity.probes_asked.load(Ordering::Relaxed);
            if probes != self.activity.probes_done.load(Ordering::Relaxed) {
                self.syncer.probe_disk();
            }
            let work = self.syncer.step(now);
            self.wake_allocator();
            let took_ns = self.clock.now().since(now);
            cycles.took(work > 0, took_ns);
            if self.shared.words().syncs.load(Ordering::Relaxed) != syncs {
                self.durations.record(took_ns);
                self.activity.probes_done.store(probes, Ordering::Relaxed);
            }
            cycles.share(self.shared.words());
            if work > 0 {
                if let Some(failure) = self.syncer.failure() {
                    // A failure is final, so one report is enough.
                    let _ = failures.try_send(format!("{}: {}", failure.action, failure.error));
                }
                self.core_waker.wake();
                continue;
            }
            let until = self.syncer.deadline().map_or(SYNC_SLEEP_NS, |at| at.since(now));
            let until = until.min(SYNC_SLEEP_NS);
            let words = self.shared.words();
            let mail = || self.syncer.has_mail() || self.ended.load(Ordering::Acquire);
            if self.polls && on == Some(DurabilityLevel::Disk) {
                poll_for(until, || mail() || words.durability_level() != on);
            } else if self.polls {
                self.gathering.sleep(words, on, until.min(polling::NAP_NS));
            } else if self.syncer.is_gathering() {
                self.gathering.sleep(words, on, until);
            } else {
                self.parker.park(core::iter::empty(), Some(until), mail);
            }
        }
    }
}

fn unsynced_bytes(words: &SharedWords) -> u64 {
    words.verified.load(Ordering::Acquire).saturating_sub(words.durable.load(Ordering::Acquire))
}

/// Whether the disk keeps up with the log. If it does not, no segment can be recycled, and each new
/// one needs fresh memory.
fn keeps_up(words: &SharedWords) -> bool {
    unsynced_bytes(words) <= BACKLOG_BYTES
}

/// Whether the sync thread should run as background work. A small write is cheaper than a yield.
fn sync_gives_way(words: &SharedWords) -> bool {
    words.durability_level() == Some(DurabilityLevel::Memory)
        && unsynced_bytes(words) > BULK_BYTES
        && keeps_up(words)
}

/// The current batching delay. It is longer with memory durability, where nothing waits for a sync.
pub(crate) fn group_delay(words: &SharedWords, group_delay_ns: u64) -> u64 {
    match words.durability_level() {
        Some(DurabilityLevel::Memory) => group_delay_ns.max(MEMORY_GROUP_DELAY_NS),
        _ => group_delay_ns,
    }
}

/// The thread that creates and recycles segments.
pub(crate) struct SegmentAllocatorThread {
    clock: SystemClock,
    ended: Arc<AtomicBool>,
    parker: Parker,
    core_waker: Waker,
    events: Sender<AllocatorEvent>,
    shared: Shared,
    /// The position that catch-up is heading for.
    coming: Arc<AtomicU64>,
    activity: Arc<DiskActivity>,
}

/// The most allocator events that are queued for the control thread. Each is reported only once.
const ALLOCATOR_EVENTS_MAX: usize = 64;

impl SegmentAllocatorThread {
    /// Creates the thread's state, and the receiver of its events.
    pub(crate) fn new(
        parker: Parker,
        coming: Arc<AtomicU64>,
        common: &Common,
    ) -> (Self, Receiver<AllocatorEvent>) {
        let (events, reports) = bounded(ALLOCATOR_EVENTS_MAX);
        let (ended, core_waker) = (Arc::clone(&common.ended), common.core_waker.clone());
        let (shared, clock) = (Arc::clone(&common.shared), SystemClock);
        let activity = Arc::clone(&common.disk);
        (Self { clock, ended, parker, core_waker, events, shared, coming, activity }, reports)
    }

    /// Must precede the sending of an event, whose text is made from the allocator's error.
    fn share_activity(&self, allocator: &mut SegmentAllocator<AnyDisk, impl HotTier>) {
        self.activity.recycled_segments.store(allocator.recycled, Ordering::Relaxed);
        let mut allocation = self.activity.allocation();
        allocation.free_inodes = allocator.files_left;
        if let Some(error) = allocator.error.take() {
            allocation.error = Some(error);
        }
    }

    /// Runs until the node ends.
    pub(crate) fn run(self, mut allocator: SegmentAllocator<AnyDisk, impl HotTier>) {
        let mut quiet: u32 = 0;
        let mut wants_spare = true;
        let mut batches = BatchSizes::default();
        let mut cycles = Cycles::new(ThreadOf::Keeper);
        while !self.ended.load(Ordering::Acquire) {
            let now = self.clock.now();
            background::enter_if(keeps_up(self.shared.words()) && !allocator.is_behind());
            allocator.catches_up_to(Position(self.coming.load(Ordering::Relaxed)));
            allocator.has_large_batches = batches.are_large(self.shared.words());
            let work = allocator.step(now);
            self.share_activity(&mut allocator);
            cycles.took(work > 0, self.clock.now().since(now));
            cycles.share(self.shared.words());
            while let Some(event) = allocator.poll_event() {
                // If the channel is full, enough problems are being reported already.
                let _ = self.events.try_send(event);
            }
            if work > 0 {
                quiet = 0;
                self.core_waker.wake();
                continue;
            }
            // On this thread, so that a start does not wait for it.
            if !allocator.is_blocked() && core::mem::take(&mut wants_spare) {
                allocator.prepare_spare();
            }
            quiet = quiet.saturating_add(1);
            let longest =
                if quiet > ALLOCATOR_POLLS { ALLOCATOR_QUIET_SLEEP_NS } else { ALLOCATOR_SLEEP_NS };
            let retry = allocator.deadline().map_or(longest, |at| at.since(now));
            let sleep_ns = retry.clamp(ALLOCATOR_SLEEP_NS, longest);
            let mail = || allocator.has_mail() || self.ended.load(Ordering::Acquire);
            if self.parker.park(core::iter::empty(), Some(sleep_ns), mail) == Woke::Bell {
                quiet = 0;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::link::{CoreRole, Durability};
    use quorate_io::wake::parking;

    #[test]
    fn sync_gives_way_with_many_bytes_that_nobody_waits_for_as_long_as_it_keeps_up() {
        let gives_way = |follower, unsynced: u64| {
            let words = SharedWords::default();
            let ladder = Durability { leader: DurabilityLevel::Disk, follower };
            words.durability.store(ladder.value(), Ordering::Relaxed);
            words.durable.store(1 << 40, Ordering::Relaxed);
            words.verified.store((1 << 40) + unsynced, Ordering::Relaxed);
            sync_gives_way(&words)
        };
        let unsynced = [BULK_BYTES, BULK_BYTES + 1, BACKLOG_BYTES, BACKLOG_BYTES + 1];
        assert_eq!(
            unsynced.map(|n| gives_way(DurabilityLevel::Memory, n)),
            [false, true, true, false]
        );
        assert_eq!(unsynced.map(|n| gives_way(DurabilityLevel::Disk, n)), [false; 4]);
    }

    #[test]
    fn a_follower_that_becomes_the_leader_gathers_no_longer() {
        let (parker, waker) = parking().expect("a descriptor");
        let gathering = Gathering(parker);
        let mut sync_waker = SyncWaker::new(waker);
        let words = SharedWords::default();
        let ladder =
            Durability { leader: DurabilityLevel::Disk, follower: DurabilityLevel::Memory };
        words.durability.store(ladder.value(), Ordering::Relaxed);
        sync_waker.wake_if_durability_changed(&words);
        let mut after = |role| {
            gathering.0.prepare();
            words.set_role(role, None);
            sync_waker.wake_if_durability_changed(&words);
            gathering.0.sleep(core::iter::empty(), Some(0))
        };
        assert_eq!(
            [after(CoreRole::Follower), after(CoreRole::Leader)],
            [Woke::Timeout, Woke::Bell]
        );
        assert_eq!(
            gathering.sleep(&words, Some(DurabilityLevel::Memory), 0),
            Woke::Mail,
            "it rang before"
        );
    }
}
