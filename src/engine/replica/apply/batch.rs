//! Ends a batch of applied entries by time, so that its first reply does not wait for many slow
//! commands, and finds the entries that took longest.
//!
//! Reading the clock costs as much as a tenth of a cheap command. It is therefore read once for each
//! *step* of entries. A batch's first step is one entry. Each further step is larger, but only as
//! large as fits in 25 µs at the speed of the step before it.
//!
//! Where a batch ends changes no state, so the clock need not agree between nodes.

use core::cell::{Cell, Ref, RefCell};

use arrayvec::ArrayVec;

use crate::core::Core;
use quorate_base::types::{Nanos, Sequence};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::{Pace, Reach};
use quorate_transport::stream::network::Network;

/// No further step starts once a batch has taken this long. The rest of a busy duty cycle takes
/// about a tenth of it.
const BATCH_NS: u64 = 200 * Nanos::MICROSECOND;
/// The time that a step should take at most.
const STEP_NS: u64 = 25 * Nanos::MICROSECOND;
/// A step has at most this many times the entries of the step before it.
const STEP_GROWTH: u64 = 8;
/// A step that takes no longer than this is quick.
const QUICK_NS: u64 = STEP_NS / STEP_GROWTH;
/// Room for the steps of a batch that are not quick, and for its last one.
type SlowSteps = ArrayVec<Step, { (BATCH_NS / QUICK_NS) as usize + 1 }>;

/// Consecutive entries that were applied between two readings of the clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Step {
    /// The first entry.
    pub first: Sequence,
    /// The last entry. It equals `first` unless the entries before the step were quick.
    pub last: Sequence,
    /// The time that they took. It includes any time in which the thread did not run.
    pub ns: u64,
}

impl Step {
    /// The mean time of its entries.
    pub(crate) fn entry_ns(self) -> u64 {
        self.ns / (self.last.0 + 1 - self.first.0).max(1)
    }
}

/// What lasts from one batch to the next.
#[derive(Debug)]
pub(crate) struct Timing {
    clock: fn() -> Nanos,
    growth: u64,
    /// The growth that [`Core::time_batches`] has chosen.
    chosen_growth: u64,
    slowest: Step,
}

impl Default for Timing {
    /// The clock stands still, so batches end by count alone.
    fn default() -> Self {
        Self::new(|| Nanos(0), STEP_GROWTH)
    }
}

impl Timing {
    fn new(clock: fn() -> Nanos, growth: u64) -> Self {
        Self { clock, growth, chosen_growth: growth, slowest: Step::default() }
    }

    /// Makes every step one entry, or returns to the chosen steps.
    pub(crate) fn time_each_entry(&mut self, each_entry: bool) {
        self.growth = if each_entry { 1 } else { self.chosen_growth };
    }
}

/// The clock of one batch.
#[derive(Debug)]
pub(super) struct Batch {
    clock: fn() -> Nanos,
    growth: u64,
    ends_at: u64,
    /// The time at which the current step began, and the entry before it.
    looked: Cell<(Nanos, Sequence)>,
    /// The last entry of the current step. It is the entry before it once the time is over.
    look_at: Cell<Sequence>,
    slowest: Cell<Step>,
    slow_steps: RefCell<SlowSteps>,
}

impl Batch {
    #[inline(always)]
    pub(super) fn begin(timing: &Timing, applied: Sequence) -> Self {
        let now = (timing.clock)();
        Self {
            clock: timing.clock,
            growth: timing.growth,
            ends_at: now.0.wrapping_add(BATCH_NS),
            looked: Cell::new((now, applied)),
            look_at: Cell::new(applied.next()),
            slowest: Cell::default(),
            slow_steps: RefCell::new(SlowSteps::new_const()),
        }
    }

    /// Makes a run stop when the time is over.
    #[inline(always)]
    pub(super) fn paces<'a>(&'a self, reach: Reach<'a>) -> Reach<'a> {
        reach.paced(self, self.look_at.get())
    }

    /// Whether the time was over at the last reading of the clock.
    #[inline(always)]
    fn is_over(&self) -> bool {
        self.look_at.get() == self.looked.get().1
    }

    /// Whether `applied` is the last entry of the batch.
    #[inline(always)]
    pub(super) fn ends_with(&self, applied: Sequence) -> bool {
        applied >= self.look_at.get() && (self.is_over() || self.look(applied) == applied)
    }

    /// Ends the step with the entry after `applied`, whose own speed says nothing about the service.
    pub(super) fn shorten_step(&self, applied: Sequence) {
        if !self.is_over() {
            self.look_at.set(applied.next());
        }
    }

    /// Times the last step. Returns the time of the slowest one.
    #[inline(always)]
    pub(super) fn end(&self, timing: &mut Timing, applied: Sequence) -> u64 {
        if applied > self.looked.get().1 {
            self.look(applied);
        }
        if self.slowest.get().ns > timing.slowest.ns {
            timing.slowest = self.slowest.get();
        }
        self.slowest.get().ns
    }

    /// The time of a batch that has ended, unless it was no longer than a step should be.
    #[inline(always)]
    pub(super) fn slow_ns(&self) -> Option<u64> {
        let ns = self.looked.get().0.0.wrapping_sub(self.ends_at).wrapping_add(BATCH_NS);
        (ns > STEP_NS).then_some(ns)
    }

    /// The steps that were not quick, in order.
    pub(super) fn slow_steps(&self) -> Ref<'_, SlowSteps> {
        self.slow_steps.borrow()
    }

    /// Returns the number of entries of the next step.
    #[cold]
    fn after_slow(&self, step: Step, now: Nanos) -> u64 {
        // Only a clock that goes backwards can fill the list.
        let _ = self.slow_steps.borrow_mut().try_push(step);
        if step.ns > self.slowest.get().ns {
            self.slowest.set(step);
        }
        let entries = step.last.0 + 1 - step.first.0;
        if now.0 >= self.ends_at { 0 } else { (entries * STEP_NS / step.ns.max(1)).max(1) }
    }
}

impl Pace for Batch {
    fn look(&self, applied: Sequence) -> Sequence {
        let now = (self.clock)();
        let (began, before) = self.looked.replace((now, applied));
        // Nothing here can overflow, and checks would add a third to the cost.
        let ns = now.0.wrapping_sub(began.0);
        let mut entries = applied.0.wrapping_sub(before.0).wrapping_mul(self.growth);
        if ns > QUICK_NS || now.0 >= self.ends_at {
            let step = Step { first: before.next(), last: applied, ns };
            entries = entries.min(self.after_slow(step, now));
        }
        self.look_at.set(Sequence(applied.0.wrapping_add(entries)));
        self.look_at.get()
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Ends batches of applied entries by `clock` as well as by count. With `each_entry`, every step
    /// is one entry.
    pub fn time_batches(&mut self, clock: fn() -> Nanos, each_entry: bool) {
        let growth = if each_entry { 1 } else { STEP_GROWTH };
        self.applier.timing = Timing::new(clock, growth);
    }

    /// The slowest step since the last call. Its time is 0 if none took more than a few microseconds.
    #[inline]
    pub fn take_slowest_step(&mut self) -> Step {
        core::mem::take(&mut self.applier.timing.slowest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local! {
        static NOW: Cell<Nanos> = const { Cell::new(Nanos(0)) };
    }

    #[test]
    fn slow_entry_after_a_quick_one_ends_the_batch_only_if_the_step_was_shortened() {
        for shortens in [false, true] {
            let timing = Timing { clock: || NOW.get(), ..Timing::default() };
            let batch = Batch::begin(&timing, Sequence(0));
            assert!(!batch.ends_with(Sequence(1)));
            if shortens {
                batch.shorten_step(Sequence(1));
            }
            NOW.set(NOW.get().plus(BATCH_NS));
            assert_eq!(batch.ends_with(Sequence(2)), shortens);
        }
    }
}
