//! The core thread's loop. It runs one duty cycle of the [`Core`] after another, and idles when there is no work.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Common;
use super::core_observer::CoreObserver;
use quorate_base::types::Nanos;
use quorate_io::clock::WallOffset;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_replica::{Core, Now};
use quorate_sdk::config::ThreadSettings;
use quorate_sdk::environment::LiveNetwork;
use quorate_sdk::idle::{Deadlines, IdleKind, Idler};

/// The core thread.
pub(crate) struct CoreThread {
    idler: Idler,
    wall: WallOffset,
    ended: Arc<AtomicBool>,
    pub(crate) observer: CoreObserver,
}

impl CoreThread {
    pub(crate) fn new(
        idler: Idler,
        wall: WallOffset,
        observer: CoreObserver,
        common: &Common,
    ) -> Self {
        Self { idler, wall, ended: Arc::clone(&common.ended), observer }
    }

    /// Runs until the node ends.
    pub(crate) fn run(
        &mut self,
        core: &mut Core<impl LiveNetwork, impl SegmentMemory, impl Service>,
    ) {
        core.reserve_untouched();
        let mut timers = self.observer.start();
        loop {
            let at = timers.now();
            let work = core.step(Now { at, time: self.wall.timestamp(at) });
            if self.ended.load(Ordering::Acquire) {
                return;
            }
            let cycle = self.observer.observe(core, work, &mut timers);
            let deadline = self.idle(core, work, timers.now());
            self.observer.after_idle(core, &cycle, deadline, &mut timers);
        }
    }

    /// Waits for a datagram, a message or a deadline, unless the last cycle had `work`. Returns the
    /// deadline that may be missed slightly.
    #[inline]
    fn idle(
        &mut self,
        core: &Core<impl LiveNetwork, impl SegmentMemory, impl Service>,
        work: usize,
        now: Nanos,
    ) -> Option<Nanos> {
        let network = core.network();
        let deadlines = core.deadlines();
        let soft = [deadlines.soft, network.next_release()].into_iter().flatten().min();
        let deadlines = Deadlines { sharp: deadlines.sharp, soft };
        let mail = || core.has_mail() || network.waits();
        self.idler.idle(work, deadlines, now, network.descriptors(), mail);
        soft
    }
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
