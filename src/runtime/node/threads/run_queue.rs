//! Watches the core thread's run queue, so that a spinning idle strategy knows whether other threads want its CPU.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use quorate_base::types::Nanos;
use quorate_io::process::cpu::{Contention, RunQueue, ThreadNumber};

/// How often the core thread's run queue is sampled, in nanoseconds.
const CONTENTION_NS: u64 = 100 * Nanos::MILLISECOND;

/// Tells the core whether others want its CPU.
#[derive(Debug)]
pub(crate) struct RunQueueWatch {
    number: Arc<AtomicU32>,
    shared_cpu: Arc<AtomicBool>,
    queue: Option<RunQueue>,
    contention: Contention,
    due: Nanos,
}

impl RunQueueWatch {
    /// Watches the thread that will store its thread ID in `number`.
    pub(crate) fn new(number: Arc<AtomicU32>, shared_cpu: Arc<AtomicBool>) -> Self {
        let contention = Contention::default();
        Self { number, shared_cpu, queue: None, contention, due: Nanos(0) }
    }

    /// Samples the run queue, if that is due.
    pub(crate) fn look(&mut self, now: Nanos) {
        if now < self.due {
            return;
        }
        self.due = now.plus(CONTENTION_NS);
        let number = self.number.load(Ordering::Acquire);
        if self.queue.is_none() && number != 0 {
            self.queue = RunQueue::open(ThreadNumber(number.cast_signed())).ok();
        }
        // If the kernel has no such statistics, the CPU counts as shared.
        if let Some(times) = self.queue.as_ref().and_then(RunQueue::read) {
            self.shared_cpu.store(self.contention.sample(now, times), Ordering::Relaxed);
        }
    }
}
