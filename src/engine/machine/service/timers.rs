//! Timers of a service, as replicated state: a bounded heap by due time, an index by id, and an undo list for one unit.
//!
//! Nothing here looks at a clock. The leader sees what is due by cluster time and says so in the log; what an entry says
//! takes effect only if that very timer is still pending, so one that was cancelled or moved meanwhile does not fire.

use std::io::{self, Read, Write};

use super::Rejection;
use super::growing_index::GrowingIndex;
use super::hash::Fingerprint;
use super::image::{read_limit, read_words, require, write_words};
use quorate_base::limits::{
    RAISED_TIMERS_MAX, RAISED_UNIT_TIMERS_MAX, TIMERS_MAX, UNIT_TIMERS_MAX,
};
use quorate_base::types::{Nanos, Timestamp};

/// One that is pending.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Timer {
    /// The service's own name for it.
    pub id: u64,
    /// Number of this scheduling: scheduled again, it has another one.
    pub schedule: u64,
    /// Cluster time before which it does not fire.
    pub due: Timestamp,
}

impl Timer {
    pub(crate) fn rank(&self) -> (Timestamp, u64) {
        (self.due, self.schedule)
    }
    fn fingerprint(&self) -> u64 {
        Fingerprint::new(0x71AE).word(self.id).word(self.schedule).word(self.due.0).finish()
    }
}

/// The `schedule` of an undo record for a timer that was not pending.
const ABSENT: u64 = 0;

/// The pending timers. Memory for their room is reserved at once, but touched only when used.
#[derive(Clone, Debug)]
pub struct Timers {
    /// A binary heap with the earliest timer on top.
    heap: Vec<Timer>,
    /// The limit that was given to [`Timers::new`].
    base_max: usize,
    /// The limit on pending timers from feature level 4, which log entries may have raised.
    raised_max: usize,
    /// The highest limit on pending timers for which memory is reserved.
    room: usize,
    /// The limits in force: pending timers, and changes in one transaction.
    limits: (usize, usize),
    /// They are those of feature level 4.
    pub(super) are_raised: bool,
    /// Place in the heap, by id.
    places: GrowingIndex,
    /// Number of the next scheduling.
    next: u64,
    /// Sum of the fingerprints: no order of the heap is in it.
    hash: u64,
    /// The earlier value of each timer that the transaction has changed.
    undo: Vec<Timer>,
    /// `next` when the unit began; none outside of one.
    unit: Option<u64>,
}

/// Only the standard limit is raised. Any other one belongs to a test that wants to reach it.
fn limits(base_max: usize, raised: bool) -> (usize, usize) {
    if raised && base_max == TIMERS_MAX {
        (RAISED_TIMERS_MAX, RAISED_UNIT_TIMERS_MAX)
    } else {
        (base_max, UNIT_TIMERS_MAX)
    }
}

impl Default for Timers {
    fn default() -> Self {
        Self::new(TIMERS_MAX)
    }
}

impl Timers {
    /// None pending, of `timers_max` at most; all of its memory allocated.
    #[must_use]
    pub fn new(timers_max: usize) -> Self {
        let (pending, changes) = limits(timers_max, true);
        let mut timers = Self {
            heap: Vec::new(),
            base_max: timers_max,
            raised_max: pending,
            room: 0,
            limits: limits(timers_max, false),
            are_raised: false,
            places: GrowingIndex::new(),
            next: 1,
            hash: 0,
            undo: Vec::with_capacity(changes),
            unit: None,
        };
        timers.reserve(pending);
        timers
    }
    /// Selects the limits of feature level 4, or those below it. Lower them only before a restore.
    pub(crate) fn use_raised_limits(&mut self, raised: bool) {
        (self.limits, self.are_raised) = (limits(self.base_max, raised), raised);
        if raised {
            self.limits.0 = self.raised_max;
        }
    }
    /// The limit on pending timers from feature level 4, and the room for it.
    pub(crate) fn limit_and_room(&self) -> (usize, usize) {
        (self.raised_max, self.room)
    }
    /// Changes that limit within the room. Lower it only before a restore.
    pub(crate) fn set_limit(&mut self, limit: usize) {
        self.raised_max = limit;
        self.use_raised_limits(self.are_raised);
    }
    /// Raises the room. That allocates, so the core thread never calls it.
    pub(crate) fn reserve(&mut self, room: usize) {
        self.room = self.room.max(room);
        self.heap.reserve_exact(self.room - self.heap.len());
        self.places.reserve(self.room);
    }
    /// How many are pending.
    #[must_use]
    pub fn count(&self) -> usize {
        self.heap.len()
    }
    /// The pending timer of this id.
    #[must_use]
    pub fn pending(&self, id: u64) -> Option<Timer> {
        self.places.get(id).map(|place| self.heap[place as usize])
    }
    /// The number that the next scheduling gets.
    #[doc(hidden)]
    #[must_use]
    pub fn next_schedule(&self) -> u64 {
        self.next
    }
    /// All that are pending, in no particular order.
    #[must_use]
    pub fn unordered(&self) -> &[Timer] {
        &self.heap
    }
    /// The one that is due first.
    #[must_use]
    pub fn first(&self) -> Option<Timer> {
        self.heap.first().copied()
    }
    /// Those that are due at `time`, first things first, as many as `due` holds. Returns how many. They stay pending.
    pub fn due(&self, time: Timestamp, due: &mut [Timer]) -> usize {
        // Best first: the top, then always the least of the children of those taken so far. At most one more waits than is
        // taken, so this table is never full.
        let mut waiting = [0_usize; DUE_MAX + 1];
        let (mut waits, mut found) = (usize::from(!self.heap.is_empty()), 0);
        while waits > 0 && found < due.len().min(DUE_MAX) {
            let least = (0..waits).min_by_key(|&at| self.heap[waiting[at]].rank());
            let Some(at) = least else { break };
            let place = waiting[at];
            if self.heap[place].due > time {
                break;
            }
            due[found] = self.heap[place];
            found += 1;
            waits -= 1;
            waiting[at] = waiting[waits];
            for child in [2 * place + 1, 2 * place + 2] {
                if child < self.heap.len() {
                    waiting[waits] = child;
                    waits += 1;
                }
            }
        }
        found
    }
    /// Schedules `id` for `due`; if it is pending, it moves there.
    ///
    /// # Errors
    /// [`Rejection::TIMERS_FULL`], or [`Rejection::UNIT_TIMERS_FULL`] when the unit has changed as many as can be undone.
    pub fn schedule(&mut self, id: u64, due: Timestamp) -> Result<(), Rejection> {
        let before = self.pending(id);
        if before.is_none() && self.heap.len() == self.limits.0 {
            return Err(Rejection::TIMERS_FULL);
        }
        self.note(before.unwrap_or(Timer { id, schedule: ABSENT, due }))?;
        self.remove(id);
        self.insert(Timer { id, schedule: self.next, due });
        self.next += 1;
        Ok(())
    }
    /// Cancels `id`; whether it was pending.
    ///
    /// # Errors
    /// [`Rejection::UNIT_TIMERS_FULL`].
    pub fn cancel(&mut self, id: u64) -> Result<bool, Rejection> {
        let Some(timer) = self.pending(id) else { return Ok(false) };
        self.note(timer)?;
        self.remove(id);
        Ok(true)
    }
    /// A unit begins: what changes from here on may be undone.
    #[inline]
    pub fn begin(&mut self) {
        self.unit = Some(self.next);
        self.undo.clear();
    }
    /// The unit stands.
    #[inline]
    pub fn keep(&mut self) {
        self.unit = None;
        self.undo.clear();
    }
    /// The unit leaves no trace.
    pub fn roll_back(&mut self) {
        while let Some(timer) = self.undo.pop() {
            self.remove(timer.id);
            if timer.schedule != ABSENT {
                self.insert(timer);
            }
        }
        self.next = self.unit.take().unwrap_or(self.next);
    }
    /// Fingerprint of what is pending.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        Fingerprint::new(self.hash).word(self.heap.len() as u64).word(self.next).finish()
    }
    /// Writes `timers_max u64 | count u64 | next u64 | count × (id u64, schedule u64, due u64)`.
    ///
    /// # Errors
    /// The writer's.
    pub fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.limits.0 as u64, self.heap.len() as u64, self.next])?;
        self.heap
            .iter()
            .try_for_each(|timer| write_words(writer, &[timer.id, timer.schedule, timer.due.0]))
    }
    /// Replaces all of it by what [`Timers::snapshot`] wrote.
    ///
    /// # Errors
    /// The reader's, or `InvalidData`.
    pub fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        read_limit(reader, "timers_max", self.limits.0 as u64)?;
        let [count, next] = read_words(reader)?;
        require(count <= self.limits.0 as u64, "timer count", count)?;
        self.places.clear();
        self.heap.clear();
        (self.hash, self.next) = (0, next);
        self.keep();
        for _ in 0..count {
            let [id, schedule, due] = read_words(reader)?;
            require(schedule != ABSENT && schedule < next, "timer schedule", schedule)?;
            require(self.pending(id).is_none(), "timer id", id)?;
            self.insert(Timer { id, schedule, due: Timestamp(due) });
        }
        Ok(())
    }

    fn note(&mut self, before: Timer) -> Result<(), Rejection> {
        if self.unit.is_none() {
            return Ok(());
        }
        if self.undo.len() == self.limits.1 {
            return Err(Rejection::UNIT_TIMERS_FULL);
        }
        self.undo.push(before);
        Ok(())
    }
    fn insert(&mut self, timer: Timer) {
        self.hash = self.hash.wrapping_add(timer.fingerprint());
        let place = self.heap.len();
        self.heap.push(timer);
        self.places.set(timer.id, place as u32);
        self.rise(place);
    }
    fn remove(&mut self, id: u64) {
        let Some(place) = self.places.remove(id) else { return };
        let place = place as usize;
        self.hash = self.hash.wrapping_sub(self.heap.swap_remove(place).fingerprint());
        if place < self.heap.len() {
            self.places.set(self.heap[place].id, place as u32);
            self.rise(place);
            self.sink(place);
        }
    }
    fn put(&mut self, place: usize, timer: Timer) {
        self.heap[place] = timer;
        self.places.set(timer.id, place as u32);
    }
    fn exchange(&mut self, one: usize, other: usize) {
        let (first, second) = (self.heap[one], self.heap[other]);
        self.put(one, second);
        self.put(other, first);
    }
    fn rise(&mut self, mut place: usize) {
        while place > 0 {
            let above = (place - 1) / 2;
            if self.heap[above].rank() <= self.heap[place].rank() {
                break;
            }
            self.exchange(above, place);
            place = above;
        }
    }
    fn sink(&mut self, mut place: usize) {
        loop {
            let below =
                [2 * place + 1, 2 * place + 2].into_iter().filter(|&at| at < self.heap.len());
            let Some(least) = below.min_by_key(|&at| self.heap[at].rank()) else { break };
            if self.heap[place].rank() <= self.heap[least].rank() {
                break;
            }
            self.exchange(least, place);
            place = least;
        }
    }
}

/// A timer that the service rejected fires again after this, ns of cluster time.
pub const TIMER_RETRY_NS: u64 = 10 * Nanos::MILLISECOND;
/// Timers that [`Timers::due`] finds at once, at most.
pub const DUE_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::service::work;

    fn image(timers: &Timers) -> Vec<u8> {
        let mut bytes = Vec::new();
        timers.snapshot(&mut bytes).expect("memory takes it");
        bytes
    }

    #[derive(Clone, Copy, Debug)]
    enum Step {
        Schedule(u64, u64),
        Cancel(u64),
        Unit { stands: bool },
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            5 => (0..30u64, 0..50u64).prop_map(|(id, due)| Step::Schedule(id, due)),
            2 => (0..30u64).prop_map(Step::Cancel),
            1 => any::<bool>().prop_map(|stands| Step::Unit { stands }),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn behaves_like_a_map_and_a_unit_undone_leaves_no_trace(
            steps in prop::collection::vec(step(), 0..300),
        ) {
            let mut timers = Timers::default();
            let mut model = BTreeMap::new();
            let mut before = (model.clone(), timers.state_hash());
            timers.begin();
            for step in steps {
                match step {
                    Step::Schedule(id, due) => {
                        timers.schedule(id, Timestamp(due)).expect("there is room");
                        model.insert(id, due);
                    }
                    Step::Cancel(id) => {
                        prop_assert_eq!(timers.cancel(id), Ok(model.remove(&id).is_some()));
                    }
                    Step::Unit { stands } => {
                        if stands {
                            timers.keep();
                        } else {
                            timers.roll_back();
                            model = before.0.clone();
                            prop_assert_eq!(timers.state_hash(), before.1);
                        }
                        before = (model.clone(), timers.state_hash());
                        timers.begin();
                    }
                }
                prop_assert_eq!(timers.count(), model.len());
                let mut found = [Timer::default(); DUE_MAX];
                let count = timers.due(Timestamp(25), &mut found);
                let mut due: Vec<_> = model.values().copied().filter(|&due| due <= 25).collect();
                due.sort_unstable();
                let told: Vec<_> = found[..count].iter().map(|timer| timer.due.0).collect();
                prop_assert_eq!(told, due);
                prop_assert!(found[..count].is_sorted_by_key(Timer::rank));
            }
            timers.keep();
            let bytes = image(&timers);
            let mut other = Timers::default();
            other.restore(&mut &bytes[..]).expect("it is one");
            prop_assert_eq!(other.state_hash(), timers.state_hash());
            prop_assert_eq!(image(&other), bytes);
        }
    }

    #[test]
    fn as_many_as_there_is_room_for_and_then_a_refusal_by_name() {
        let mut timers = Timers::default();
        for id in 0..TIMERS_MAX as u64 {
            timers.schedule(id, Timestamp(id)).expect("there is room");
        }
        assert_eq!(timers.schedule(u64::MAX, Timestamp(0)), Err(Rejection::TIMERS_FULL));
        timers.schedule(7, Timestamp(0)).expect("one that is pending moves");
        timers.begin();
        for id in 0..UNIT_TIMERS_MAX as u64 {
            assert_eq!(timers.cancel(id), Ok(true));
        }
        assert_eq!(timers.cancel(1 << 13), Err(Rejection::UNIT_TIMERS_FULL));
        timers.roll_back();
        assert_eq!(timers.count(), TIMERS_MAX);
    }

    #[test]
    fn no_timer_takes_more_than_a_few_hundred_steps_however_many_are_due() {
        const COUNT: u64 = 40_000;
        let mut timers = Timers::default();
        timers.use_raised_limits(true);
        for id in 0..COUNT {
            let work = work::of(|| timers.schedule(id, Timestamp(5)).unwrap());
            assert!(work < 300, "{work} for timer {id}");
        }
        let mut due = [Timer::default(); 2 * DUE_MAX];
        for first in (0..1000).step_by(DUE_MAX) {
            assert_eq!(timers.due(Timestamp(5), &mut due), DUE_MAX);
            for (id, timer) in (first..).zip(&due[..DUE_MAX]) {
                assert_eq!(timer.id, id);
                assert!(work::of(|| assert_eq!(timers.cancel(id), Ok(true))) < 300);
            }
        }
    }

    #[test]
    fn raised_limits_let_one_transaction_cancel_every_timer() {
        let mut timers = Timers::default();
        let memory = (timers.heap.as_ptr(), timers.undo.as_ptr());
        timers.use_raised_limits(true);
        let ids = 0..RAISED_TIMERS_MAX as u64;
        ids.clone().for_each(|id| timers.schedule(id, Timestamp(id)).unwrap());
        assert_eq!(timers.schedule(u64::MAX, Timestamp(0)), Err(Rejection::TIMERS_FULL));
        let hash = timers.state_hash();
        timers.begin();
        assert!(ids.rev().all(|id| timers.cancel(id) == Ok(true)));
        timers.roll_back();
        assert_eq!(timers.state_hash(), hash);
        assert_eq!((timers.heap.as_ptr(), timers.undo.as_ptr()), memory, "nothing is reallocated");
    }
}
