//! Lets background work share a CPU with threads that poll.
//!
//! A polling thread never sleeps, so it cannot preempt another thread, whatever the priorities. It waits for the other's time
//! slice to end, which takes milliseconds. Three rules prevent that:
//!
//! 1. A background thread reads and writes in small pieces, and yields the CPU after each short *burst*.
//! 2. Next to CPU-bound threads every yield costs a whole time slice, so its bursts grow to match. Otherwise it would starve.
//! 3. A tool in another login session or control group has its own CPU share, and most of its yields let nobody run (sched(7),
//!    "The autogroup feature"). Such a *guest* remembers that it has met polling threads, and sleeps between bursts.
//!
//! With `threads.placement = "dedicated"` no rule applies.

use core::cell::Cell;
use core::sync::atomic::{AtomicUsize, Ordering};
use core::time::Duration;
use std::thread;

use super::cpu::{self, Refused};
use crate::clock::SystemClock;
use quorate_base::types::{Nanos, Position};

/// Rule 1: the length of a burst, ns, and the most bytes in one read or write.
const TIME_SLICE_NS: u64 = 100 * Nanos::MICROSECOND;
pub(crate) const PIECE_BYTES: usize = 256 * 1024;
/// Rule 1 for a guest, which need not keep up with the log.
const GUEST_TIME_SLICE_NS: u64 = 10 * Nanos::MICROSECOND;
const GUEST_PIECE_BYTES: usize = 16 * 1024;
/// Rule 2: two yields in a row that take longer than this have met a CPU-bound thread, ns. A guest has the lowest priority, so
/// its yields take longer next to any thread.
const BUSY_NS: u64 = 500 * Nanos::MICROSECOND;
const BUSY_FOR_GUEST_NS: u64 = Nanos::MILLISECOND;
/// Rule 2: the longest burst, ns.
const TIME_SLICE_NS_MAX: u64 = 8 * Nanos::MILLISECOND;
/// Rule 3: a yield that takes longer than this has let another thread run, ns.
const ALONE_NS: u64 = 3 * Nanos::MICROSECOND;
/// Rule 3: the sleep after two bursts of work, ns. With shorter sleeps the kernel counts the guest as load, and moves the
/// polling threads together to make room for it.
const GUEST_REST_NS: u64 = Nanos::MILLISECOND;
/// Rule 3: each yield that lets a polling thread run doubles the number of sleeps before the next
/// yield, up to this.
const RESTS_MAX: u16 = 256;
/// Rule 3: after this many yields that meet no polling thread, the guest assumes that it is alone.
/// Together they must outlast its time slice.
const MISSES_MAX: u8 = 32;

/// The kind of background work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Work {
    /// The node's own work, which has a rate limit. It keeps its priority, because it must keep up with the log.
    Paced,
    /// A tool next to the node. It gets the lowest priority, and about a fiftieth of a CPU on which other threads poll.
    Guest,
}

/// What a guest knows of threads that poll on its CPU.
#[derive(Clone, Copy, Default)]
struct Company {
    /// The number of sleeps scheduled when a polling thread was last detected, and how many of them
    /// remain.
    rests: u16,
    rests_left: u16,
    /// The yields since then that met no polling thread.
    misses: u8,
}

impl Company {
    fn after_yield(self, has_met_them: bool) -> Self {
        if has_met_them {
            let rests = (2 * self.rests).clamp(1, RESTS_MAX);
            Self { rests, rests_left: rests, misses: 0 }
        } else if self.misses + 1 < MISSES_MAX {
            Self { misses: self.misses + 1, ..self }
        } else {
            Self::default()
        }
    }

    /// Counts one sleep. `None` if no sleep is due.
    fn after_rest(self) -> Option<Self> {
        Some(Self { rests_left: self.rests_left.checked_sub(1)?, ..self })
    }
}

/// A thread's time on the CPU between two yields.
#[derive(Clone, Copy)]
struct TimeSlice {
    until: Nanos,
    is_long: bool,
    /// How long the yield before it took, ns.
    away_ns: u64,
    /// `None` unless the thread is a guest.
    company: Option<Company>,
}

impl TimeSlice {
    fn first(now: Nanos) -> Self {
        Self { until: now.plus(TIME_SLICE_NS), is_long: false, away_ns: 0, company: None }
    }

    /// The length of a burst that is not long.
    const fn short_ns(&self) -> u64 {
        if self.company.is_some() { GUEST_TIME_SLICE_NS } else { TIME_SLICE_NS }
    }

    fn next(self, left: Nanos, back: Nanos) -> Self {
        let away_ns = back.since(left);
        let busy_ns = if self.company.is_some() { BUSY_FOR_GUEST_NS } else { BUSY_NS };
        // The scheduler answers a long burst with a long wait next to any thread, so only a short burst is evidence.
        let twice_ns = if self.is_long { 0 } else { away_ns.min(self.away_ns) };
        let ns = twice_ns.saturating_sub(busy_ns).clamp(self.short_ns(), TIME_SLICE_NS_MAX);
        let has_met_polling = (ALONE_NS..busy_ns).contains(&away_ns);
        let company = self.company.map(|company| company.after_yield(has_met_polling));
        Self { until: back.plus(ns), is_long: ns > self.short_ns(), away_ns, company }
    }
}

thread_local! {
    /// `None`: this thread does not yield.
    static TIME_SLICE: Cell<Option<TimeSlice>> = const { Cell::new(None) };
}

/// The number of [`Unthrottled`] values in this process.
static UNTHROTTLED: AtomicUsize = AtomicUsize::new(0);

/// While a value of this type exists, no thread of the process enters the background.
#[derive(Debug)]
pub struct Unthrottled(());

impl Unthrottled {
    #[allow(clippy::new_without_default)] // creating one has an effect
    pub fn new() -> Self {
        UNTHROTTLED.fetch_add(1, Ordering::Relaxed);
        Self(())
    }

    fn exists() -> bool {
        UNTHROTTLED.load(Ordering::Relaxed) > 0
    }
}

impl Drop for Unthrottled {
    fn drop(&mut self) {
        UNTHROTTLED.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Like [`enter`], and the calling thread no longer preempts other threads when it wakes up.
///
/// # Errors
/// The host refuses the scheduling policy. The thread still yields.
pub fn stand_back(work: Work) -> Result<(), Refused> {
    if Unthrottled::exists() {
        return Ok(());
    }
    let company = (work == Work::Guest).then(Company::default);
    TIME_SLICE.set(Some(TimeSlice { company, ..TimeSlice::first(SystemClock.now()) }));
    match work {
        Work::Paced => cpu::schedule_batch(),
        Work::Guest => cpu::stand_back(),
    }
}

/// Makes the calling thread yield in [`give_way`] from now on.
pub fn enter() {
    enter_if(true);
}

/// Starts or stops yielding, for a thread that other threads sometimes wait for.
pub fn enter_if(nobody_waits: bool) {
    let yields = nobody_waits && !Unthrottled::exists();
    TIME_SLICE.set(
        yields.then(|| TIME_SLICE.get().unwrap_or_else(|| TimeSlice::first(SystemClock.now()))),
    );
}

/// Begins a new burst after a sleep of any length.
#[doc(hidden)]
pub fn has_waited(_ns: u64) {
    let restart = |slice: TimeSlice| TimeSlice {
        until: SystemClock.now().plus(slice.short_ns()),
        is_long: false,
        ..slice
    };
    TIME_SLICE.set(TIME_SLICE.get().map(restart));
}

/// Whether the calling thread yields.
#[must_use]
pub fn is_entered() -> bool {
    TIME_SLICE.get().is_some()
}

/// Yields the CPU if the calling thread is in the background and its burst is over.
pub fn give_way() {
    let Some(mut slice) = TIME_SLICE.get() else { return };
    let left = SystemClock.now();
    if left < slice.until {
        return;
    }
    if slice.company.is_none_or(|company| company.rests_left == 0) {
        thread::yield_now();
        slice = slice.next(left, SystemClock.now());
    }
    if let company @ Some(_) = slice.company.and_then(Company::after_rest) {
        thread::sleep(Duration::from_nanos(GUEST_REST_NS));
        slice =
            TimeSlice { until: SystemClock.now().plus(2 * GUEST_TIME_SLICE_NS), company, ..slice };
    }
    TIME_SLICE.set(Some(slice));
}

/// Calls [`give_way`] during a walk over a log. Reading the clock for each entry would cost more than a short entry does.
#[derive(Default, Debug)]
pub struct Pace {
    due: Position,
}

impl Pace {
    /// Calls [`give_way`] once in every 4 KiB of log.
    #[inline(always)]
    pub fn give_way_at(&mut self, position: Position) {
        if position >= self.due {
            self.due = position.plus(4096);
            give_way();
        }
    }
}

/// Calls [`give_way`], and returns how many of `bytes` to read or write before the next call.
#[must_use]
pub fn piece(bytes: usize) -> usize {
    give_way();
    match TIME_SLICE.get() {
        None => bytes,
        Some(TimeSlice { company: None, .. }) => bytes.min(PIECE_BYTES),
        Some(_) => bytes.min(GUEST_PIECE_BYTES),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_thread_in_the_background_works_in_pieces() {
        let behind = thread::spawn(|| {
            enter();
            let within = [piece(7), piece(usize::MAX)];
            enter_if(false);
            (within, piece(usize::MAX))
        });
        assert_eq!(behind.join().expect("it ends"), ([7, PIECE_BYTES], usize::MAX));
        assert_eq!(piece(usize::MAX), usize::MAX);
    }

    #[test]
    fn only_a_guest_rests_and_only_next_to_polling_threads() {
        let after = |company, away| {
            TimeSlice { company, ..TimeSlice::first(Nanos(0)) }.next(Nanos(0), Nanos(away))
        };
        let guest = |away| after(Some(Company::default()), away);
        let rests = |slice: TimeSlice| slice.company.map_or(0, |company| company.rests_left);
        assert_eq!([guest(10_000), guest(400_000)].map(rests), [1; 2]);
        assert_eq!([after(None, 10_000), guest(500), guest(3_000_000)].map(rests), [0; 3]);
        let twice = |away| guest(away).next(Nanos(0), Nanos(away)).is_long;
        assert_eq!([600_000, 3_000_000].map(twice), [false, true]);
    }

    /// The number of sleeps after each of a guest's yields. `meets` says which yields meet a
    /// polling thread.
    fn rests(meets: impl IntoIterator<Item = bool>) -> Vec<usize> {
        let mut company = Company::default();
        let after = |meets| {
            company = company.after_yield(meets);
            let rest = || company.after_rest().map(|rested| company = rested);
            core::iter::from_fn(rest).count()
        };
        meets.into_iter().map(after).filter(|&rests| rests > 0).collect()
    }

    #[test]
    fn a_guest_rests_although_few_of_its_yields_let_others_run_and_hardly_for_a_hiccup() {
        let one_in = |yields| (0..10 * yields).map(move |number| number % yields == 0);
        for yields in [1, 10, 32] {
            assert_eq!(rests(one_in(yields)), [1, 2, 4, 8, 16, 32, 64, 128, 256, 256]);
        }
        assert_eq!(rests(one_in(33)), [1; 10]);
    }

    #[test]
    fn one_hiccup_makes_no_long_stint_and_a_busy_neighbour_does() {
        let mut slice = TimeSlice::first(Nanos(0));
        let lengths =
            [5_000, 3_000_000, 5_000, 2_000_000, 3_000_000, 50_000_000, 50_000_000].map(|away| {
                let back = slice.until.plus(away);
                slice = slice.next(slice.until, back);
                slice.until.since(back)
            });
        assert_eq!(lengths[..4], [TIME_SLICE_NS; 4]);
        assert_eq!(lengths[4..], [1_500_000, TIME_SLICE_NS, TIME_SLICE_NS_MAX]);
    }

    #[test]
    fn being_kept_away_for_a_long_stint_does_not_make_the_next_one_long() {
        let (mut slice, mut length) = (TimeSlice::first(Nanos(0)), TIME_SLICE_NS);
        for turn in 0..10 {
            let back = slice.until.plus(if turn < 2 { 700_000 } else { 4 * length });
            slice = slice.next(slice.until, back);
            length = slice.until.since(back);
            assert_eq!(length > TIME_SLICE_NS, turn == 1, "turn {turn}: {length} ns");
        }
    }
}
