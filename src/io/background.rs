//! Work that nobody waits for, on a CPU that it may share with threads that poll.
//!
//! A core that yields its CPU gets it back when the other thread's time slice is over, milliseconds later, however nice that one
//! is: only a thread that wakes up takes a CPU away, and one that polls never slept. So such work hands the CPU back by itself,
//! wherever it reads or writes.

use core::cell::Cell;
use core::time::Duration;
use std::thread;

use super::clock::HostClock;
use super::cpu::{self, Refused};
use crate::types::Nanos;

/// It works so long at a time, ns: a command meets it once at each hop.
const STINT_NS: u64 = 10 * Nanos::MICROSECOND;
/// Who keeps the CPU for longer than this, twice in a row, does not poll but works, ns. A guest wants to be surer:
/// a nice thread is kept away for hundreds of microseconds now and then, whoever the others are.
const BUSY_NS: u64 = 200 * Nanos::MICROSECOND;
const BUSY_FOR_GUEST_NS: u64 = Nanos::MILLISECOND;
/// Beside such threads every other stint is longer by what it was away beyond that, and so long at most, ns.
const STINT_NS_MAX: u64 = 8 * Nanos::MILLISECOND;
/// A yield that took longer than this has let somebody else run, ns.
const ALONE_NS: u64 = 3 * Nanos::MICROSECOND;
/// A guest stays away so many times as long as it has kept threads that poll waiting, and so long at most, ns.
/// Then a command meets one stint or none; with long rests between runs of stints, some would meet one at each hop.
const REST_PER_STINT: u64 = 19;
const REST_NS_MAX: u64 = 500 * Nanos::MICROSECOND;
/// A thread that has time to spare stays away so many times as long, and saves up so much of that time at most, ns.
const SPREAD_PER_STINT: u64 = 4;
const SLACK_NS_MAX: u64 = 250 * Nanos::MILLISECOND;
/// It reads or writes so much at a time.
pub(super) const PIECE_BYTES: usize = 16 * 1024;
/// And so much while it stands back for threads that poll: to touch a page for the first time can take a whole stint.
const SMALL_PIECE_BYTES: usize = 4 * 1024;

/// Who stands back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Work {
    /// The node's own, which keeps to a rate by itself, and has to keep up with the log.
    Paced,
    /// That of a program beside the node, which would take all the time it can get. Of a CPU on which others poll it gets
    /// about a twentieth.
    Guest,
}

/// A thread's time on the CPU.
#[derive(Clone, Copy)]
struct Stint {
    until: Nanos,
    is_long: bool,
    /// How long others had the CPU before it, ns.
    away_ns: u64,
    stands_back: Option<Work>,
    /// How long it has had nothing to do, less what it has rested since, ns.
    slack_ns: u64,
}

impl Stint {
    fn first(now: Nanos) -> Self {
        let until = now.plus(STINT_NS);
        Self { until, is_long: false, away_ns: 0, stands_back: None, slack_ns: 0 }
    }

    fn next(self, left: Nanos, back: Nanos) -> Self {
        let away_ns = back.since(left);
        // After a long stint the scheduler keeps a nice thread away for longer, whoever the others are: only a short one tells.
        let twice_ns = if self.is_long { 0 } else { away_ns.min(self.away_ns) };
        let ns = twice_ns.saturating_sub(self.busy_ns()).clamp(STINT_NS, STINT_NS_MAX);
        Self { until: back.plus(ns), is_long: ns > STINT_NS, away_ns, ..self }
    }

    fn after_waiting(self, now: Nanos, ns: u64) -> Self {
        let slack_ns = self.slack_ns.saturating_add(ns).min(SLACK_NS_MAX);
        Self { until: now.plus(STINT_NS), is_long: false, slack_ns, ..self }
    }

    fn is_guest(self) -> bool {
        self.stands_back == Some(Work::Guest)
    }

    fn busy_ns(self) -> u64 {
        if self.is_guest() { BUSY_FOR_GUEST_NS } else { BUSY_NS }
    }

    /// Not on a CPU of its own, nor beside threads that work.
    fn is_beside_polling(self) -> bool {
        (ALONE_NS..self.busy_ns()).contains(&self.away_ns)
    }

    /// How long to sleep before it, if the one before took `worked_ns`.
    fn rest_ns(self, worked_ns: u64) -> Option<u64> {
        let ns = if self.is_guest() {
            worked_ns.saturating_mul(REST_PER_STINT)
        } else {
            worked_ns.saturating_mul(SPREAD_PER_STINT).min(self.slack_ns)
        };
        ns.min(REST_NS_MAX).checked_sub(self.away_ns).filter(|_| self.is_beside_polling())
    }

    fn piece_bytes(self) -> usize {
        let is_sparing = self.stands_back.is_some() && self.is_beside_polling();
        if is_sparing { SMALL_PIECE_BYTES } else { PIECE_BYTES }
    }
}

thread_local! {
    /// None: this thread is not in the background.
    static STINT: Cell<Option<Stint>> = const { Cell::new(None) };
}

/// As [`enter`], for a thread that nobody ever waits for: it gets the host's lowest priority, and works in smaller pieces.
///
/// # Errors
/// The host refuses the priority. The thread gives way all the same.
pub fn stand_back(work: Work) -> Result<(), Refused> {
    STINT.set(Some(Stint { stands_back: Some(work), ..Stint::first(HostClock.now()) }));
    cpu::stand_back()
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

/// The calling thread has had nothing to do for so long, ns. If it gives way, it spreads what comes next over as much time:
/// a command then meets one stint, not one at each hop. Who is never idle is not slowed by it.
pub fn has_waited(ns: u64) {
    STINT.set(STINT.get().map(|stint| stint.after_waiting(HostClock.now(), ns)));
}

/// Whether the calling thread gives way.
#[must_use]
pub fn is_entered() -> bool {
    STINT.get().is_some()
}

/// Lets those go first who wait for this CPU, if the calling thread is in the background and has had its turn.
pub fn give_way() {
    let Some(stint) = STINT.get() else { return };
    let left = HostClock.now();
    if left >= stint.until {
        thread::yield_now();
        let mut next = stint.next(left, HostClock.now());
        if let Some(ns) = next.rest_ns(STINT_NS + left.since(stint.until)) {
            thread::sleep(Duration::from_nanos(ns));
            let back = HostClock.now();
            next.until = back.plus(STINT_NS);
            next.slack_ns = next.slack_ns.saturating_sub(back.since(left));
        }
        STINT.set(Some(next));
    }
}

/// Gives way, and returns how many of `bytes` are to be read or written before it is asked again.
pub(crate) fn piece(bytes: usize) -> usize {
    give_way();
    STINT.get().map_or(bytes, |stint| bytes.min(stint.piece_bytes()))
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
    fn beside_threads_that_poll_who_stands_back_takes_small_pieces_and_a_guest_rests() {
        let after = |stands_back, away| {
            Stint { stands_back, ..Stint::first(Nanos(0)) }.next(Nanos(0), Nanos(away))
        };
        let guest = |away| after(Some(Work::Guest), away);
        let does = |stint: Stint| (stint.rest_ns(20_000), stint.piece_bytes());
        assert_eq!(does(guest(10_000)), (Some(370_000), SMALL_PIECE_BYTES));
        assert_eq!(does(guest(400_000)), (None, SMALL_PIECE_BYTES), "away for long enough");
        assert_eq!(does(after(Some(Work::Paced), 10_000)), (None, SMALL_PIECE_BYTES));
        for other in [after(None, 10_000), guest(500), guest(3_000_000)] {
            assert_eq!(does(other), (None, PIECE_BYTES));
        }
        assert_eq!(guest(10_000).rest_ns(Nanos::SECOND), Some(REST_NS_MAX - 10_000));
        let twice = |away| guest(away).next(Nanos(0), Nanos(away)).is_long;
        assert_eq!([600_000, 3_000_000].map(twice), [false, true]);
    }

    #[test]
    fn a_thread_rests_no_longer_than_it_has_had_nothing_to_do() {
        let rest = |waited, away| {
            let stint = Stint::first(Nanos(0)).after_waiting(Nanos(0), waited);
            stint.next(Nanos(0), Nanos(away)).rest_ns(20_000)
        };
        assert_eq!(rest(0, 10_000), None);
        assert_eq!(rest(30_000, 10_000), Some(20_000));
        assert_eq!(rest(Nanos::SECOND, 10_000), Some(70_000));
        assert_eq!(rest(Nanos::SECOND, 500), None, "it has the CPU to itself");
        let long_idle = Stint::first(Nanos(0)).after_waiting(Nanos(0), u64::MAX);
        assert_eq!(long_idle.slack_ns, SLACK_NS_MAX);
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
