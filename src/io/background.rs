//! Work that nobody waits for, on a CPU that it may share with threads that poll.
//!
//! A core that yields its CPU gets it back when the other thread's time slice is over, milliseconds later, however nice that one
//! is: only a thread that wakes up takes a CPU away, and one that polls never slept. So such work hands the CPU back by itself,
//! wherever it reads or writes.

use core::cell::Cell;
use core::time::Duration;
use std::thread;

use super::clock::HostClock;
use crate::types::Nanos;

/// It works so long at a time, ns: a command meets it once at each hop.
const STINT_NS: u64 = 10 * Nanos::MICROSECOND;
/// Who keeps the CPU for longer than this, twice in a row, does not poll but works, ns.
const BUSY_NS: u64 = 200 * Nanos::MICROSECOND;
/// Beside such threads every other stint is longer by what it was away beyond that, and so long at most, ns.
const STINT_NS_MAX: u64 = 8 * Nanos::MILLISECOND;
/// A yield that took longer than this has let somebody else run, ns.
const ALONE_NS: u64 = 3 * Nanos::MICROSECOND;
/// Work that can wait rests when it has taken turns with threads that poll for so long, ns; and for how long.
const SHARED_NS_MAX: u64 = Nanos::MILLISECOND;
const REST: Duration = Duration::from_millis(9);
/// It reads or writes so much at a time.
pub(super) const PIECE_BYTES: usize = 16 * 1024;

/// A thread's time on the CPU.
#[derive(Clone, Copy)]
struct Stint {
    until: Nanos,
    is_long: bool,
    /// How long others had the CPU before it, ns.
    away_ns: u64,
    /// How long it has taken turns with threads that poll since its last rest, ns.
    shared_ns: u64,
}

impl Stint {
    fn first(now: Nanos) -> Self {
        Self { until: now.plus(STINT_NS), is_long: false, away_ns: 0, shared_ns: 0 }
    }

    fn next(self, left: Nanos, back: Nanos) -> Self {
        let away_ns = back.since(left);
        // After a long stint the scheduler keeps a nice thread away for longer, whoever the others are: only a short one tells.
        let twice_ns = if self.is_long { 0 } else { away_ns.min(self.away_ns) };
        let ns = twice_ns.saturating_sub(BUSY_NS).clamp(STINT_NS, STINT_NS_MAX);
        let polls = (ALONE_NS..BUSY_NS).contains(&away_ns);
        let shared_ns = self.shared_ns + if polls { STINT_NS + away_ns } else { 0 };
        Self { until: back.plus(ns), is_long: ns > STINT_NS, away_ns, shared_ns }
    }
}

thread_local! {
    /// None: this thread is not in the background.
    static STINT: Cell<Option<Stint>> = const { Cell::new(None) };
}

/// The calling thread gives way from now on.
pub fn enter() {
    STINT.set(STINT.get().or_else(|| Some(Stint::first(HostClock.now()))));
}

/// For a thread that somebody waits for at times: it gives way from now on, or no longer.
pub fn enter_if(nobody_waits: bool) {
    if nobody_waits {
        enter();
    } else {
        STINT.set(None);
    }
}

pub(super) fn is_entered() -> bool {
    STINT.get().is_some()
}

/// Lets those go first who wait for this CPU, if the calling thread is in the background and has had its turn.
pub fn give_way() {
    let Some(stint) = STINT.get() else { return };
    let left = HostClock.now();
    if left >= stint.until {
        thread::yield_now();
        STINT.set(Some(stint.next(left, HostClock.now())));
    }
}

/// For work in the background that would take all the CPU time it can get: it takes turns with threads that poll
/// for a tenth of the time, and sleeps for the rest. On a CPU of its own it never sleeps.
pub fn rest() {
    if STINT.get().is_some_and(|stint| stint.shared_ns >= SHARED_NS_MAX) {
        thread::sleep(REST);
        STINT.set(Some(Stint::first(HostClock.now())));
    }
}

/// Gives way, and returns how many of `bytes` are to be read or written before it is asked again.
pub(crate) fn piece(bytes: usize) -> usize {
    give_way();
    if is_entered() { bytes.min(PIECE_BYTES) } else { bytes }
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
    fn only_turns_with_threads_that_poll_call_for_a_rest() {
        let calls_for_one = |away_ns| {
            let turn = |stint: Stint, _| stint.next(stint.until, stint.until.plus(away_ns));
            (0..100).fold(Stint::first(Nanos(0)), turn).shared_ns >= SHARED_NS_MAX
        };
        assert_eq!([500, 10_000, 3_000_000].map(calls_for_one), [false, true, false]);
    }

    #[test]
    fn one_hiccup_makes_no_long_stint_and_a_busy_neighbour_does() {
        let mut stint = Stint::first(Nanos(0));
        let lengths =
            [5_000, 3_000_000, 5_000, 2_000_000, 3_000_000, 50_000_000, 50_000_000].map(|away| {
                let back = stint.until.plus(away);
                stint = stint.next(stint.until, back);
                stint.until.since(back)
            });
        assert_eq!(lengths[..4], [STINT_NS; 4]);
        assert_eq!(lengths[4..], [1_800_000, STINT_NS, STINT_NS_MAX]);
    }

    #[test]
    fn being_kept_away_for_a_long_stint_does_not_make_the_next_one_long() {
        let (mut stint, mut length) = (Stint::first(Nanos(0)), STINT_NS);
        for turn in 0..10 {
            let back = stint.until.plus(if turn < 2 { 700_000 } else { 4 * length });
            stint = stint.next(stint.until, back);
            length = stint.until.since(back);
            assert_eq!(length > STINT_NS, turn == 1, "turn {turn}: {length} ns");
        }
    }
}
