//! Work that nobody waits for, on a CPU that it may share with threads that poll.
//!
//! A core that yields its CPU gets it back when the other thread's time slice is over, milliseconds later, however nice that one
//! is: only a thread that wakes up takes a CPU away, and one that polls never slept. So such work hands the CPU back by itself,
//! wherever it reads or writes.
//!
//! A program of another login session or control group, as a person's is beside a node, has a share of the CPU of its own however
//! nice it is, and most of its yields let nobody run (sched(7), "The autogroup feature"). So a guest remembers that it has
//! company, and sleeps.

use core::cell::Cell;
use core::time::Duration;
use std::thread;

use super::clock::HostClock;
use super::cpu::{self, Refused};
use crate::types::{Nanos, Position};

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
/// Beside threads that poll a guest works so long, and then sleeps so long, ns. A command meets one stint or none. If it wakes
/// more often the host counts it as load, and moves those threads together to make room for it.
const GUEST_STINT_NS: u64 = 20 * Nanos::MICROSECOND;
const GUEST_REST_NS: u64 = Nanos::MILLISECOND;
/// Each time that a guest finds such threads it rests twice as often before it looks again, and so often at most.
const RESTS_MAX: u16 = 256;
/// After so many yields in a row that did not find any it is alone. They must outlast its time slice.
const MISSES_MAX: u8 = 32;
/// A thread that has time to spare stays away so many times as long as it has worked, and so long at most, ns; it saves up so
/// much of that time at most, ns.
const SPREAD_PER_STINT: u64 = 4;
const SPREAD_NS_MAX: u64 = 500 * Nanos::MICROSECOND;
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
    /// about a fiftieth.
    Guest,
}

/// What a guest knows of threads that poll on its CPU.
#[derive(Clone, Copy, Default)]
struct Company {
    /// Rests that their last finding was good for, and those of them that are still to come.
    rests: u16,
    rests_left: u16,
    /// Yields since.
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

    /// None: no rest is due.
    fn after_rest(self) -> Option<Self> {
        Some(Self { rests_left: self.rests_left.checked_sub(1)?, ..self })
    }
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
    company: Company,
}

impl Stint {
    fn first(now: Nanos) -> Self {
        let (until, company) = (now.plus(STINT_NS), Company::default());
        Self { until, is_long: false, away_ns: 0, stands_back: None, slack_ns: 0, company }
    }

    fn next(self, left: Nanos, back: Nanos) -> Self {
        let away_ns = back.since(left);
        // After a long stint the scheduler keeps a nice thread away for longer, whoever the others are: only a short one tells.
        let twice_ns = if self.is_long { 0 } else { away_ns.min(self.away_ns) };
        let ns = twice_ns.saturating_sub(self.busy_ns()).clamp(STINT_NS, STINT_NS_MAX);
        let next = Self { until: back.plus(ns), is_long: ns > STINT_NS, away_ns, ..self };
        let company = self.company.after_yield(self.is_guest() && next.is_beside_polling());
        Self { company, ..next }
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

    /// How long a thread with time to spare sleeps before it, if the one before took `worked_ns`.
    fn rest_ns(self, worked_ns: u64) -> Option<u64> {
        let ns = worked_ns.saturating_mul(SPREAD_PER_STINT).min(self.slack_ns);
        ns.min(SPREAD_NS_MAX).checked_sub(self.away_ns).filter(|_| self.is_beside_polling())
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
    if left < stint.until {
        return;
    }
    let mut next = stint;
    if stint.company.rests_left == 0 {
        thread::yield_now();
        next = stint.next(left, HostClock.now());
    }
    if let Some(company) = next.company.after_rest() {
        thread::sleep(Duration::from_nanos(GUEST_REST_NS));
        next = Stint { until: HostClock.now().plus(GUEST_STINT_NS), company, ..next };
    } else if let Some(ns) = next.rest_ns(STINT_NS + left.since(stint.until)) {
        thread::sleep(Duration::from_nanos(ns));
        let back = HostClock.now();
        next.until = back.plus(STINT_NS);
        next.slack_ns = next.slack_ns.saturating_sub(back.since(left));
    }
    STINT.set(Some(next));
}

/// For whoever walks a log: a look at the clock for each entry would cost more than a short entry does.
#[derive(Default, Debug)]
pub struct Pace {
    due: Position,
}

impl Pace {
    /// [`give_way`], once in a small piece of the log.
    #[inline(always)]
    pub fn give_way_at(&mut self, position: Position) {
        if position >= self.due {
            self.due = position.plus(SMALL_PIECE_BYTES as u64);
            give_way();
        }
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
        let does = |stint: Stint| (stint.company.rests_left, stint.piece_bytes());
        assert_eq!([guest(10_000), guest(400_000)].map(does), [(1, SMALL_PIECE_BYTES); 2]);
        assert_eq!(does(after(Some(Work::Paced), 10_000)), (0, SMALL_PIECE_BYTES));
        for other in [after(None, 10_000), guest(500), guest(3_000_000)] {
            assert_eq!(does(other), (0, PIECE_BYTES));
        }
        let twice = |away| guest(away).next(Nanos(0), Nanos(away)).is_long;
        assert_eq!([600_000, 3_000_000].map(twice), [false, true]);
    }

    /// How often a guest rests after each of its yields, of which these meet a thread that polls.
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
