//! The receiving side of a stream: it detects duplicates and gaps, and schedules NAKs.
//!
//! It tracks positions only. The caller passes in each range that arrives, stores the parts that are
//! reported as new, sends the NAKs from [`Receiver::poll`], and polls again at [`Receiver::deadline`].
//! The receiver is deterministic. It reads no clock, and does not allocate after construction.
//!
//! # Invariants
//!
//! * Each byte from the start position to `highest` is either received or in exactly one gap.
//! * A byte is reported as new only once, so a duplicate never overwrites stored bytes. The
//!   exceptions are explicit: `reopen` and `restart`.
//! * The window end never decreases, except in `restart`.
//! * Incoming data leaves one gap slot free for `reopen`.

use super::ask_limit::AskLimit;
use super::datagram::NakRange;
use super::gaps::{Gap, Gaps};
use super::nak::{Medium, NakPace};
use super::round_trip::RoundTrip;
use quorate_base::limits::{GAPS_MAX, NAK_RANGES_MAX, WINDOW_BYTES_DEFAULT};
use quorate_base::types::{Nanos, Position, Received};

/// Settings of a [`Receiver`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ReceiverSettings {
    /// Receive window beyond the contiguous bytes.
    pub window_bytes: u64,
    /// Unicast or multicast, which determines the NAK delay.
    pub medium: Medium,
    /// Initial round-trip estimate, in nanoseconds.
    pub round_trip_ns: u64,
    /// Most gaps to track; at least 2.
    pub gaps_max: usize,
    /// Seeds the multicast NAK delays. It should differ between receivers.
    pub seed: u64,
}

impl Default for ReceiverSettings {
    fn default() -> Self {
        Self {
            window_bytes: WINDOW_BYTES_DEFAULT,
            medium: Medium::Unicast,
            round_trip_ns: 200 * Nanos::MICROSECOND,
            gaps_max: GAPS_MAX,
            seed: 0,
        }
    }
}

/// The result of receiving a range.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum DataOutcome {
    /// Some or all of its bytes were new.
    Placed { new_bytes: u64 },
    /// All of it had already been received.
    Duplicate,
    /// Dropped, because it extends beyond the window.
    BeyondWindow,
    /// Dropped, because it would exceed the gap limit. It is requested again later.
    TooManyGaps,
}

/// A datagram that the caller must send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReceiverOutput<'a> {
    /// One NAK for these ranges.
    Nak(&'a [NakRange]),
}

/// A receiver's cumulative statistics.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct ReceiverCounters {
    /// NAKs produced.
    pub naks: u64,
    /// Ranges requested, including retries.
    pub ranges: u64,
    /// Ranges requested again because no retransmission arrived.
    pub retries: u64,
    /// Bytes received more than once.
    pub duplicate_bytes: u64,
    /// Datagrams dropped because of the window or the gap limit.
    pub dropped: u64,
}

/// The receiving side.
#[derive(Clone, Hash, Debug)]
pub struct Receiver {
    window_bytes: u64,
    gaps: Gaps,
    pace: NakPace,
    asks: AskLimit,
    /// End of the tracked range: every byte below is either received or in `gaps`.
    highest: Position,
    /// End of what the sender is known to have sent. It may be beyond the window.
    tail: Position,
    /// End of the receive window, exclusive. It never decreases.
    window_end: Position,
    /// End of the caller's buffer space, which caps the window.
    limit: Position,
    /// No gap is due before this.
    next_due: Nanos,
    /// A gap is due, but the limit on requested bytes in flight has been reached.
    waits_for_room: bool,
    nak: Box<[NakRange]>,
    counters: ReceiverCounters,
}

impl Receiver {
    /// Creates a receiver that expects the stream from `start` on.
    #[must_use]
    pub fn new(settings: ReceiverSettings, start: Position) -> Self {
        assert!(settings.window_bytes > 0 && settings.gaps_max >= 2);
        let ReceiverSettings { window_bytes, medium, round_trip_ns, gaps_max, seed } = settings;
        let nothing = NakRange { from: 0.into(), to: 0.into() };
        Self {
            window_bytes,
            gaps: Gaps::new(gaps_max),
            pace: NakPace::new(medium, round_trip_ns, seed),
            asks: AskLimit::new(window_bytes),
            highest: start,
            tail: start,
            window_end: start.plus(window_bytes),
            limit: Position(u64::MAX),
            next_due: Nanos(u64::MAX),
            waits_for_room: false,
            nak: vec![nothing; NAK_RANGES_MAX.min(gaps_max)].into_boxed_slice(),
            counters: ReceiverCounters::default(),
        }
    }

    /// Clears timers and counters, so that the model checker merges states that differ only in these.
    pub fn fold(&mut self) {
        for gap in self.gaps.iter_mut() {
            *gap = Gap::seen(gap.from, gap.to, Nanos(0));
        }
        self.next_due = Nanos(u64::MAX);
        self.waits_for_room = false;
        self.counters = ReceiverCounters::default();
        self.pace.fold();
        self.asks.restart();
    }

    /// Discards all ranges and restarts at `start`, as for a new leadership. Keeps the round-trip estimate.
    pub fn restart(&mut self, start: Position) {
        self.gaps.clear();
        self.pace.restart();
        self.asks.restart();
        (self.highest, self.tail) = (start, start);
        self.limit = Position(u64::MAX);
        self.window_end = start.plus(self.window_bytes);
        self.next_due = Nanos(u64::MAX);
        self.waits_for_room = false;
    }

    /// Records the arrival of `from..to`; `repair` marks a retransmission. Calls `missing` for each
    /// new part, in order. The caller must store exactly those bytes.
    pub fn on_data(
        &mut self,
        now: Nanos,
        from: Position,
        to: Position,
        repair: bool,
        missing: impl FnMut(Position, Position),
    ) -> DataOutcome {
        if to <= self.received().position() || to <= from {
            self.counters.duplicate_bytes += to.0.saturating_sub(from.0);
            return self.duplicate(now, from, to, repair);
        }
        self.tail = self.tail.max(to);
        if to > self.window_end {
            self.counters.dropped += 1;
            self.learn_tail(now);
            return DataOutcome::BeyondWindow;
        }
        self.take(now, from, to, repair, missing)
    }

    /// Records that the sender has sent everything below `tail`, which reveals a loss at the end.
    pub fn on_tail(&mut self, now: Nanos, tail: Position) {
        if tail > self.tail {
            self.tail = tail;
        }
        self.learn_tail(now);
    }

    /// Handles another receiver's multicast NAK: postpones this receiver's NAKs for the gaps that it
    /// covers. This suppresses more duplicates than NAKs sent only to the sender would.
    pub fn on_overheard_nak(&mut self, now: Nanos, ranges: &[NakRange]) {
        let jitter_ns = self.pace.retry_jitter_ns();
        let wait = self.pace.again(now, 1, jitter_ns);
        for range in ranges {
            let (from, to) = (Position(range.from.get()), Position(range.to.get()));
            for gap in self.gaps.iter_mut().filter(|gap| from <= gap.from && gap.to <= to) {
                gap.due = gap.due.max(wait);
            }
        }
    }

    /// Marks the received range `from..to` as missing again, because its bytes failed verification.
    /// Returns false if the gap list is full; the caller must then retry later.
    #[must_use]
    pub fn reopen(&mut self, now: Nanos, from: Position, to: Position) -> bool {
        assert!(from < to && to <= self.highest, "only what was received can be bad");
        if !self.gaps.insert(Gap::seen(from, to, now)) {
            return false;
        }
        self.next_due = self.next_due.min(now);
        true
    }

    /// Caps the window at `limit`. The current window end is never retracted.
    pub fn set_limit(&mut self, now: Nanos, limit: Position) {
        self.limit = limit;
        self.move_window(now);
    }
    /// Changes the window size. The current window end is never retracted.
    pub fn set_window_bytes(&mut self, now: Nanos, window_bytes: u64) {
        self.window_bytes = window_bytes;
        self.move_window(now);
    }

    /// End of the contiguous received bytes.
    #[must_use]
    #[inline]
    pub fn received(&self) -> Received {
        Received(self.gaps.first().map_or(self.highest, |gap| gap.from))
    }
    /// End of the receive window, exclusive.
    #[must_use]
    pub fn window_end(&self) -> Position {
        self.window_end
    }
    /// End of what the sender is known to have sent.
    #[must_use]
    pub fn tail(&self) -> Position {
        self.tail
    }
    /// Whether new data is likely to be dropped, because the receiver is over a window behind `sent` or
    /// the known tail, or because its list of gaps is filling up. On a full link, new data also displaces the
    /// retransmissions of a backlog, which are paced and fill whole datagrams.
    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn is_overrun(&self, sent: Position) -> bool {
        self.tail.max(sent) > self.window_end
            || self.gaps.len() > self.gaps.capacity() / 2
            || (self.waits_for_room && self.asks.is_link_full())
    }
    /// The round-trip estimate, measured from NAK to retransmission.
    #[must_use]
    pub fn round_trip(&self) -> &RoundTrip {
        self.pace.round_trip()
    }
    /// Adds a round-trip sample that was measured elsewhere, in nanoseconds.
    pub fn hint_round_trip(&mut self, round_trip_ns: u64) {
        self.pace.round_trip_mut().sample(round_trip_ns);
    }
    /// Discards the samples, and starts again from the estimate `initial_ns`.
    pub(crate) fn forget_round_trip(&mut self, initial_ns: u64) {
        *self.pace.round_trip_mut() = RoundTrip::new(initial_ns);
    }
    /// Replaces the initial estimate. Unlike [`Receiver::hint_round_trip`] this is not a sample: the
    /// first sample replaces it, and it is ignored after that.
    pub fn guess_round_trip(&mut self, round_trip_ns: u64) {
        self.pace.round_trip_mut().guess(round_trip_ns);
    }
    #[must_use]
    pub fn counters(&self) -> &ReceiverCounters {
        &self.counters
    }

    /// When [`Receiver::poll`] next has work, unless data arrives first; `None` if there are no gaps.
    #[must_use]
    #[inline]
    pub fn deadline(&self) -> Option<Nanos> {
        (!self.gaps.is_empty()).then_some(self.next_due)
    }

    /// What to send now; call until `None`.
    #[inline]
    pub fn poll(&mut self, now: Nanos) -> Option<ReceiverOutput<'_>> {
        if now < self.next_due || self.gaps.is_empty() {
            return None;
        }
        let count = self.collect_due(now);
        if count == 0 {
            return None;
        }
        self.counters.naks += 1;
        Some(ReceiverOutput::Nak(&self.nak[..count]))
    }

    /// Fills `nak` with the due ranges, within the in-flight limit, and updates `next_due`. Returns
    /// the number of ranges.
    fn collect_due(&mut self, now: Nanos) -> usize {
        let mut in_flight = self.time_out(now);
        let mut room = self.asks.bytes().saturating_sub(in_flight);
        let jitter_ns = self.pace.retry_jitter_ns();
        let mut count = 0;
        let mut index = 0;
        self.next_due = Nanos(u64::MAX);
        self.waits_for_room = false;
        while let Some(&gap) = self.gaps.get(index) {
            if gap.due > now {
                self.next_due = self.next_due.min(gap.due);
                index += 1;
                continue;
            }
            // A smaller part would cost a NAK and a gap for each datagram that arrives.
            let least = if in_flight == 0 { 1 } else { gap.bytes().min(self.asks.part_bytes()) };
            if room < least {
                self.waits_for_room = true;
                index += 1;
                continue;
            }
            let to = gap.to.min(gap.from.plus(room));
            let joins = count > 0 && self.nak[count - 1].to.get() == gap.from.0;
            if !joins && count == self.nak.len() {
                self.next_due = now;
                break;
            }
            if joins {
                self.nak[count - 1].to = to.0.into();
            } else {
                self.nak[count] = NakRange { from: gap.from.0.into(), to: to.0.into() };
                count += 1;
            }
            if to < gap.to {
                // The part over the limit becomes its own gap and stays due. If the list is full, it is
                // retried with the first part.
                self.gaps.split(index, to);
            }
            room -= to.since(gap.from);
            in_flight += to.since(gap.from);
            self.mark_asked(now, index, jitter_ns);
            index += 1;
        }
        self.counters.ranges += count as u64;
        count
    }

    /// Gives up the retransmissions that are overdue. Returns the bytes that are still awaited.
    fn time_out(&mut self, now: Nanos) -> u64 {
        let mut awaited = 0;
        let mut lost = 0;
        for gap in self.gaps.iter_mut().filter(|gap| gap.awaited_since.is_some()) {
            gap.due = self.pace.due(gap);
            if gap.due > now {
                awaited += gap.bytes();
            } else {
                lost += gap.bytes();
                gap.awaited_since = None;
            }
        }
        if lost > 0 {
            self.asks.lost(now, lost, self.pace.round_trip().smoothed_ns());
        }
        awaited
    }

    #[cold]
    fn duplicate(&mut self, now: Nanos, from: Position, to: Position, repair: bool) -> DataOutcome {
        if repair {
            self.pace.repaired_again(now, from, to);
        }
        DataOutcome::Duplicate
    }

    fn mark_asked(&mut self, now: Nanos, index: usize, jitter_ns: u64) {
        let Some(gap) = self.gaps.get_mut(index) else { return };
        if gap.asked == 0 {
            gap.first_asked = now;
        } else {
            self.counters.retries += 1;
        }
        gap.asked += 1;
        gap.awaited_since = Some(now);
        gap.due = self.pace.again(now, gap.asked, jitter_ns);
        self.next_due = self.next_due.min(gap.due);
    }

    /// Accepts a range that needs no further window check.
    fn take(
        &mut self,
        now: Nanos,
        from: Position,
        to: Position,
        repair: bool,
        mut missing: impl FnMut(Position, Position),
    ) -> DataOutcome {
        // The last slot is kept for `reopen`, which must not fail just because there are many gaps.
        if self.is_nearly_full() && (from > self.highest || self.gaps.splits(from, to)) {
            self.counters.dropped += 1;
            return DataOutcome::TooManyGaps;
        }
        let mut new_bytes = 0;
        if from < self.highest {
            new_bytes += self.fill(now, from, to.min(self.highest), repair, &mut missing);
        }
        if to > self.highest {
            if from > self.highest {
                self.open(now, self.highest, from);
            }
            let start = from.max(self.highest);
            missing(start, to);
            new_bytes += to.since(start);
            self.highest = to;
        }
        self.counters.duplicate_bytes += to.since(from) - new_bytes;
        if new_bytes == 0 {
            return self.duplicate(now, from, to, repair);
        }
        self.move_window(now);
        DataOutcome::Placed { new_bytes }
    }

    /// Removes `from..to`, which is below `highest`, from the gaps, and updates the round-trip
    /// estimate. Returns the number of new bytes.
    fn fill(
        &mut self,
        now: Nanos,
        from: Position,
        to: Position,
        repair: bool,
        missing: &mut impl FnMut(Position, Position),
    ) -> u64 {
        let mut new_bytes = 0;
        let mut asked_bytes = 0;
        let mut first = None;
        self.gaps.fill(from, to, |from, to, gap| {
            new_bytes += to.since(from);
            if repair && gap.asked > 0 {
                asked_bytes += to.since(from);
                first = first.or(Some((from, *gap)));
            }
            missing(from, to);
        });
        if let Some((position, gap)) = first {
            if let Some(took_ns) = self.pace.repaired(now, position, &gap) {
                self.asks.answered_after(took_ns);
            }
            self.asks.arrived(asked_bytes, now.since(gap.awaited_since.unwrap_or(gap.first_asked)));
        }
        if new_bytes > 0 && self.waits_for_room {
            self.next_due = self.next_due.min(now);
        }
        new_bytes
    }

    fn is_nearly_full(&self) -> bool {
        self.gaps.len() + 1 >= self.gaps.capacity()
    }

    /// Adds the gap `from..to` after all other gaps.
    fn open(&mut self, now: Nanos, from: Position, to: Position) {
        // Extend an adjacent last gap if it has not been requested yet.
        if let Some(last) = self.gaps.last_mut().filter(|last| last.to == from && last.asked == 0) {
            last.to = to;
            return;
        }
        let due = self.pace.first(now);
        let opened = self.gaps.insert(Gap::seen(from, to, due));
        assert!(opened, "the caller keeps a slot");
        self.next_due = self.next_due.min(due);
    }

    /// Opens a gap from `highest` to the sender's tail, as far as the window allows.
    fn learn_tail(&mut self, now: Nanos) {
        let known = self.tail.min(self.window_end);
        if known > self.highest && !self.is_nearly_full() {
            self.open(now, self.highest, known);
            self.highest = known;
        }
    }

    fn move_window(&mut self, now: Nanos) {
        let end = self.received().position().plus(self.window_bytes).min(self.limit);
        if end > self.window_end {
            self.window_end = end;
            self.learn_tail(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Nanos = Nanos(1_000_000);

    fn receiver(gaps_max: usize) -> Receiver {
        let settings = ReceiverSettings { window_bytes: 1_000, gaps_max, ..Default::default() };
        Receiver::new(settings, Position(100))
    }
    fn data(receiver: &mut Receiver, from: u64, to: u64) -> (DataOutcome, Vec<(u64, u64)>) {
        let mut new = Vec::new();
        let (from, to) = (Position(from), Position(to));
        let outcome = receiver.on_data(NOW, from, to, false, |from, to| new.push((from.0, to.0)));
        (outcome, new)
    }
    fn asked(receiver: &mut Receiver, now: Nanos) -> Vec<(u64, u64)> {
        let mut ranges = Vec::new();
        while let Some(ReceiverOutput::Nak(nak)) = receiver.poll(now) {
            ranges.extend(nak.iter().map(|range| (range.from.get(), range.to.get())));
        }
        ranges
    }

    #[test]
    fn only_what_is_missing_is_ever_placed() {
        let mut receiver = receiver(16);
        assert_eq!(data(&mut receiver, 100, 200).1, [(100, 200)]);
        assert_eq!(data(&mut receiver, 300, 400).1, [(300, 400)]);
        for (from, to) in [(0, 50), (0, 200), (150, 200), (310, 390), (100, 200), (400, 400)] {
            assert_eq!(data(&mut receiver, from, to), (DataOutcome::Duplicate, vec![]), "{from}");
        }
        assert_eq!(data(&mut receiver, 50, 350).1, [(200, 300)]);
        assert_eq!(receiver.received().position(), Position(400));
        assert_eq!(data(&mut receiver, 0, 500).1, [(400, 500)]);
    }

    #[test]
    fn an_older_tail_changes_nothing() {
        let mut receiver = receiver(16);
        data(&mut receiver, 100, 400);
        receiver.on_tail(NOW, Position(300));
        assert_eq!(
            (receiver.received().position(), receiver.tail()),
            (Position(400), Position(400))
        );
        assert_eq!(receiver.deadline(), None);
    }

    #[test]
    fn data_beyond_the_window_is_dropped_and_the_window_is_requested() {
        let mut receiver = receiver(16);
        assert_eq!(data(&mut receiver, 1_050, 1_101).0, DataOutcome::BeyondWindow);
        assert_eq!(asked(&mut receiver, NOW), [(100, 1_100)]);
        assert_eq!(receiver.window_end(), Position(1_100));
        receiver.set_limit(NOW, Position(1_200));
        data(&mut receiver, 100, 1_000);
        assert_eq!(receiver.window_end(), Position(1_200), "room ends before the window does");
        assert_eq!(data(&mut receiver, 1_200, 1_201).0, DataOutcome::BeyondWindow);
    }

    #[test]
    fn all_gaps_are_asked_for_at_once_and_again_only_after_a_round_trip() {
        let mut receiver = receiver(128);
        let mut expected = Vec::new();
        for at in 0..80 {
            data(&mut receiver, 105 + at * 10, 110 + at * 10);
            expected.push((100 + at * 10, 105 + at * 10));
        }
        let mut naks = Vec::new();
        while let Some(ReceiverOutput::Nak(nak)) = receiver.poll(NOW) {
            naks.push(nak.len());
        }
        assert_eq!(naks, [NAK_RANGES_MAX, 80 - NAK_RANGES_MAX]);
        let retry = receiver.round_trip().retry_ns();
        assert_eq!(receiver.deadline(), Some(NOW.plus(retry)));
        assert_eq!(asked(&mut receiver, NOW.plus(retry - 1)), []);
        assert_eq!(asked(&mut receiver, NOW.plus(retry)), expected);
        assert_eq!(receiver.counters().retries, 80);
    }

    #[test]
    fn gap_limit_drops_data_and_keeps_a_slot_for_reopen() {
        let mut receiver = receiver(3);
        data(&mut receiver, 110, 120);
        data(&mut receiver, 130, 140);
        assert_eq!(data(&mut receiver, 150, 160).0, DataOutcome::TooManyGaps);
        assert_eq!(data(&mut receiver, 102, 104).0, DataOutcome::TooManyGaps, "it would split");
        assert_eq!(data(&mut receiver, 100, 110).1, [(100, 110)]);
        assert!(receiver.reopen(NOW, Position(100), Position(120)));
        assert_eq!(receiver.received().position(), Position(100));
        assert_eq!(asked(&mut receiver, NOW), [(100, 130), (140, 160)]);
        assert_eq!(data(&mut receiver, 100, 140).1, [(100, 120), (120, 130)]);
    }

    #[test]
    fn requested_amount_grows_as_retransmissions_arrive() {
        let settings = ReceiverSettings { window_bytes: 4 << 20, ..Default::default() };
        let mut receiver = Receiver::new(settings, Position(0));
        receiver.on_tail(NOW, Position(4 << 20));
        let first = asked(&mut receiver, NOW);
        assert_eq!(first, [(0, 256 * 1024)]);
        let (mut repaired, mut now, mut rounds) = (0, NOW, 0);
        let mut ranges = first;
        while repaired < 4 << 20 {
            now = now.plus(100_000);
            for (from, to) in std::mem::take(&mut ranges) {
                receiver.on_data(now, Position(from), Position(to), true, |_, _| {});
                repaired = to;
            }
            ranges = asked(&mut receiver, now);
            rounds += 1;
        }
        assert!(rounds <= 5, "{rounds} round trips for 4 MiB");
    }

    #[test]
    fn backlog_refuses_new_data_only_while_the_link_is_full() {
        // After a first quick retransmission, the second takes `late_ns`, and the others are lost.
        let after_loss = |late_ns: u64| {
            let settings = ReceiverSettings { window_bytes: 4 << 20, ..Default::default() };
            let mut receiver = Receiver::new(settings, Position(0));
            receiver.on_tail(NOW, Position(1 << 20));
            asked(&mut receiver, NOW);
            receiver.on_data(NOW.plus(1000), Position(0), Position(1000), true, |_, _| {});
            receiver.on_data(NOW.plus(late_ns), Position(1000), Position(2000), true, |_, _| {});
            asked(&mut receiver, NOW.plus(Nanos::SECOND));
            receiver
        };
        assert!(!after_loss(2000).is_overrun(Position(0)));
        let mut queued = after_loss(50 * Nanos::MILLISECOND);
        assert!(queued.is_overrun(Position(0)));
        let later = NOW.plus(Nanos::SECOND + 1000);
        queued.on_data(later, Position(2000), Position((1 << 20) - 1000), true, |_, _| {});
        asked(&mut queued, later);
        assert!(!queued.is_overrun(Position(0)), "all that is missing has been requested");
    }

    #[test]
    fn a_round_trip_far_longer_than_believed_is_learned_from_repairs() {
        let mut receiver = receiver(16);
        let far = 80_000_000;
        let (mut now, mut at) = (NOW, 100);
        for _ in 0..40 {
            // One gap, requested repeatedly until the first retransmission arrives.
            receiver.on_data(now, Position(at + 10), Position(at + 20), false, |_, _| {});
            let answered = now.plus(far);
            while receiver.deadline().is_some_and(|due| due < answered) {
                now = now.max(receiver.deadline().expect("a gap"));
                asked(&mut receiver, now);
            }
            now = answered;
            receiver.on_data(now, Position(at), Position(at + 10), true, |_, _| {});
            at += 20;
        }
        let learned = receiver.round_trip().smoothed_ns();
        assert!(
            (far / 3..far * 5 / 4).contains(&learned),
            "{learned}: one question too many at most"
        );
    }

    #[test]
    fn a_guess_sets_the_first_retry_and_is_replaced_by_the_first_repair() {
        let mut receiver = receiver(16);
        receiver.guess_round_trip(5_000_000);
        data(&mut receiver, 110, 120);
        assert_eq!(asked(&mut receiver, NOW), [(100, 110)]);
        let retry = receiver.deadline().expect("asked").since(NOW);
        assert!((5_000_000..7_000_000).contains(&retry), "{retry}");
        receiver.on_data(NOW.plus(80_000), Position(100), Position(110), true, |_, _| {});
        assert_eq!(receiver.round_trip().smoothed_ns(), 80_000);
        receiver.guess_round_trip(5_000_000);
        assert_eq!(receiver.round_trip().smoothed_ns(), 80_000, "measured is better than guessed");
    }

    /// A receiver that has measured a round trip of `round_trip_ns`, and lacks `100..1_100`.
    fn behind(round_trip_ns: u64) -> Receiver {
        let mut receiver = receiver(16);
        receiver.hint_round_trip(round_trip_ns);
        receiver.on_tail(NOW, Position(1_100));
        assert_eq!(asked(&mut receiver, NOW), [(100, 1_100)]);
        receiver
    }
    fn repair(receiver: &mut Receiver, now: Nanos, from: u64, to: u64) {
        receiver.on_data(now, Position(from), Position(to), true, |_, _| {});
    }

    #[test]
    fn range_is_not_asked_for_again_while_those_ahead_of_it_arrive() {
        let mut receiver = behind(1_000_000);
        let mut now = NOW.plus(1_000_000);
        let mut again = Vec::new();
        // A slow link needs several round trips for all of it, and loses the second datagram.
        for from in (100..1_100).step_by(100).filter(|from| *from != 200) {
            repair(&mut receiver, now, from, from + 100);
            now = now.plus(400_000);
            again.extend(asked(&mut receiver, now));
        }
        again.dedup();
        assert_eq!(again, [(200, 300)]);
    }

    #[test]
    fn second_copy_lengthens_a_measured_round_trip_and_a_loss_does_not() {
        let mut receiver = behind(1_000_000);
        assert_eq!(asked(&mut receiver, NOW.plus(2_000_000)), [(100, 1_100)]);
        repair(&mut receiver, NOW.plus(9_000_000), 100, 1_100);
        assert_eq!(receiver.round_trip().smoothed_ns(), 1_000_000);
        repair(&mut receiver, NOW.plus(11_000_000), 100, 1_100);
        assert!((1_750_000..=2_000_000).contains(&receiver.round_trip().smoothed_ns()));
    }

    #[test]
    fn overheard_nak_postpones_own_nak() {
        let medium = Medium::Multicast { receivers: 3 };
        let settings = ReceiverSettings { medium, ..Default::default() };
        let mut receiver = Receiver::new(settings, Position(0));
        data(&mut receiver, 10, 20);
        let due = receiver.deadline().expect("a gap");
        receiver.on_overheard_nak(NOW, &[NakRange { from: 0.into(), to: 10.into() }]);
        assert_eq!(asked(&mut receiver, due), []);
        let again = receiver.deadline().expect("still a gap");
        assert!(again >= NOW.plus(receiver.round_trip().smoothed_ns()));
        assert_eq!(asked(&mut receiver, again), [(0, 10)]);
    }
}
