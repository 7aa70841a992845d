//! The sending side of a stream, to one or more receivers.
//!
//! It tracks positions only. The caller reports the end of the stream and the receivers' statuses and
//! NAKs, and splits the ranges from [`Sender::poll`] into datagrams. A returned range counts as sent.
//!
//! In order of priority, `poll` returns requested retransmissions (*repairs*), new bytes up to the
//! flow-control limit, and a heartbeat after an idle period. The heartbeat carries the send position,
//! so that a receiver detects the loss of the last datagram within a few round trips.
//!
//! # Invariants
//!
//! * `lowest <= next <= tail`, and none of them decreases, except in `restart`.
//! * Retransmissions stay within `lowest..next`.
//! * A status that acknowledges bytes beyond `next` changes nothing.

use super::datagram::NakRange;
use super::flow::{Pace, Peer, Report, paced};
use super::round_trip::RoundTrip;
use quorate_base::limits::{NODES_MAX, REPAIRS_MAX, WINDOW_BYTES_DEFAULT};
use quorate_base::types::{Nanos, Position, Received};
use std::collections::VecDeque;

/// Most doublings of the heartbeat backoff. In practice `heartbeat_ns` caps it earlier.
const REPEATS_MAX: u32 = 32;

/// Settings of a [`Sender`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SenderSettings {
    /// Number of receivers, at most [`NODES_MAX`]. They are identified by index.
    pub receivers: usize,
    /// Which receivers limit the sender.
    pub pace: Pace,
    /// The window assumed for a receiver until it reports one, in bytes.
    pub window_bytes: u64,
    /// Largest range that one poll returns. It bounds how long a duty cycle sends without reading input.
    pub burst_bytes: u64,
    /// Longest interval between heartbeats while bytes are unacknowledged, in nanoseconds.
    pub heartbeat_ns: u64,
    /// Heartbeat interval while all bytes are acknowledged; `u64::MAX` disables these heartbeats.
    pub idle_heartbeat_ns: u64,
    /// Initial round-trip estimate, in nanoseconds.
    pub round_trip_ns: u64,
    /// Whether every datagram reaches all receivers, so that one retransmission serves them all.
    pub multicast: bool,
    /// Capacity of the retransmission queue, and of the history that suppresses duplicate NAKs.
    pub repairs_max: usize,
}

impl Default for SenderSettings {
    fn default() -> Self {
        Self {
            receivers: 1,
            pace: Pace::All,
            window_bytes: WINDOW_BYTES_DEFAULT,
            burst_bytes: 256 * 1024,
            heartbeat_ns: 10 * Nanos::MILLISECOND,
            idle_heartbeat_ns: 10 * Nanos::MILLISECOND,
            round_trip_ns: 200 * Nanos::MICROSECOND,
            multicast: false,
            repairs_max: REPAIRS_MAX,
        }
    }
}

/// What to send.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Transmit {
    /// New bytes, for all receivers.
    Fresh {
        /// First byte.
        from: Position,
        /// End of the range, exclusive.
        to: Position,
    },
    /// A retransmission.
    Repair {
        /// The receiver that requested it; `None` to send to all.
        to_receiver: Option<usize>,
        /// First byte.
        from: Position,
        /// End of the range, exclusive.
        to: Position,
    },
    /// A heartbeat, for all receivers.
    Heartbeat {
        /// End of what was sent.
        tail: Position,
    },
}

/// The result of processing a NAK.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct NakOutcome {
    /// Ranges queued for retransmission.
    pub queued: u32,
    /// Ranges ignored because their retransmission is already queued or in flight.
    pub suppressed: u32,
    /// Ranges dropped because the queue is full. The receiver will request them again.
    pub dropped: u32,
    /// A range starts below the retained bytes. The caller should answer with [`Sender::lowest`].
    pub gone: bool,
}

/// A sender's cumulative statistics.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct SenderCounters {
    /// Retransmitted ranges.
    pub repairs: u64,
    /// Retransmitted bytes.
    pub repair_bytes: u64,
    /// NAK ranges ignored because their retransmission was already queued or in flight.
    pub suppressed: u64,
    /// NAK ranges dropped because the queue was full.
    pub dropped: u64,
    /// Heartbeats produced.
    pub heartbeats: u64,
}

/// A requested range. `sent` is set once it has been retransmitted.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Repair {
    receiver: Option<usize>,
    from: Position,
    to: Position,
    sent: Nanos,
}

impl Repair {
    fn covers(&self, receiver: Option<usize>, from: Position, to: Position) -> bool {
        self.receiver == receiver && self.from <= from && to <= self.to
    }
}

/// The sending side.
#[derive(Clone, Debug)]
pub struct Sender {
    settings: SenderSettings,
    /// Lowest position the caller still has.
    lowest: Position,
    /// The send position: end of the bytes that `poll` has returned.
    next: Position,
    /// End of the bytes that are available to send.
    tail: Position,
    /// The flow-control limit.
    limit: Position,
    peers: Vec<Peer>,
    repairs: VecDeque<Repair>,
    /// Repairs sent, oldest first.
    sent: VecDeque<Repair>,
    last_sent: Nanos,
    heartbeat_due: Nanos,
    /// How long a receiver may hold an acknowledgement back, in nanoseconds.
    pub(crate) ack_delay_ns: u64,
    counters: SenderCounters,
}

impl Sender {
    /// Creates a sender whose stream starts at `start`.
    #[must_use]
    pub fn new(settings: SenderSettings, start: Position) -> Self {
        assert!(settings.receivers <= NODES_MAX && settings.repairs_max > 0);
        assert!(settings.burst_bytes > 0 && settings.heartbeat_ns > 0);
        let peer = Peer::new(start, settings.window_bytes, settings.round_trip_ns);
        let mut peers = Vec::with_capacity(2 * NODES_MAX); // so that `relist` does not allocate
        peers.resize(settings.receivers, peer);
        let mut sender = Self {
            settings,
            lowest: start,
            next: start,
            tail: start,
            limit: start,
            peers,
            repairs: VecDeque::with_capacity(settings.repairs_max),
            sent: VecDeque::with_capacity(settings.repairs_max),
            last_sent: Nanos(0),
            heartbeat_due: Nanos(0),
            ack_delay_ns: 0,
            counters: SenderCounters::default(),
        };
        sender.move_limit();
        sender
    }
    /// Restarts at `start` with the same receivers, as for a new leadership. `lowest..start` counts
    /// as sent and can be retransmitted. Keeps round-trip estimates and flow-control membership, and
    /// discards echoes.
    pub fn restart(&mut self, lowest: Position, start: Position) {
        assert!(lowest <= start, "what is held ends at the start");
        for peer in &mut self.peers {
            peer.begin_again(start, self.settings.window_bytes);
        }
        (self.lowest, self.next, self.tail) = (lowest, start, start);
        self.repairs.clear();
        self.sent.clear();
        self.last_sent = Nanos(0);
        self.heartbeat_due = Nanos(0);
        self.move_limit();
    }

    /// Returns every receiver to the initial round-trip estimate, which is the result.
    pub(crate) fn forget_round_trips(&mut self) -> u64 {
        for peer in &mut self.peers {
            peer.round_trip = RoundTrip::new(self.settings.round_trip_ns);
        }
        self.settings.round_trip_ns
    }

    /// Replaces the receiver list. Each item is the receiver's previous index, or `None` if it is new.
    /// Queued retransmissions are dropped, and the receivers request them again.
    pub fn relist(&mut self, receivers: impl Iterator<Item = Option<usize>>) {
        let before = self.peers.len();
        let Self { settings, next, .. } = *self;
        for known in receivers.take(NODES_MAX) {
            let fresh = || Peer::new(next, settings.window_bytes, settings.round_trip_ns);
            let peer = known.map_or_else(fresh, |index| self.peers[index].clone());
            self.peers.push(peer);
        }
        self.peers.drain(..before);
        self.repairs.clear();
        self.sent.clear();
        self.move_limit();
        self.schedule_heartbeat();
    }

    /// Makes the bytes up to `tail` available for sending.
    #[inline]
    pub fn set_tail(&mut self, tail: Position) {
        assert!(tail >= self.tail, "a stream never shrinks");
        self.tail = tail;
        if self.next >= self.limit {
            // The window is closed. Probe it, because the status that opened it may have been lost.
            self.schedule_heartbeat();
        }
    }
    /// Records that the caller no longer holds the bytes below `lowest`.
    pub fn set_lowest(&mut self, lowest: Position) {
        assert!(lowest <= self.tail, "what was not sent is not let go");
        self.lowest = self.lowest.max(lowest);
        // Skip unsent bytes that are gone. Receivers that need them use catch-up.
        self.next = self.next.max(self.lowest);
    }
    /// Advances the send position to `position`, because a receiver got those bytes another way.
    pub fn skip_to(&mut self, position: Position) {
        assert!(position <= self.tail, "nobody has more than there is");
        self.next = self.next.max(position);
    }
    /// Changes which receivers limit the sender.
    pub fn set_pace(&mut self, pace: Pace) {
        self.settings.pace = pace;
        self.move_limit();
    }
    /// Includes this receiver in flow control, or excludes it.
    pub fn set_paces(&mut self, receiver: usize, paces: bool) {
        self.peers[receiver].paces = paces;
        self.move_limit();
    }

    /// Applies a receiver's status. Returns false, and changes nothing, if the receiver is unknown or
    /// acknowledges bytes that were never sent.
    pub fn on_status(&mut self, now: Nanos, receiver: usize, report: &Report) -> bool {
        if report.received.position() > self.next {
            return false;
        }
        let Some(peer) = self.peers.get_mut(receiver) else { return false };
        if peer.report(now, report) {
            self.move_limit();
        }
        self.schedule_heartbeat();
        true
    }

    /// Queues retransmissions for a NAK. Ranges are clipped to the bytes that were sent and are retained.
    pub fn on_nak(&mut self, now: Nanos, receiver: usize, ranges: &[NakRange]) -> NakOutcome {
        let mut outcome = NakOutcome::default();
        let Some(answered_ns) = self.answered_ns(receiver) else { return outcome };
        let to_receiver = (!self.settings.multicast).then_some(receiver);
        for range in ranges {
            let (from, to) = (Position(range.from.get()), Position(range.to.get()));
            outcome.gone |= from < self.lowest && from < to;
            let (from, to) = (from.max(self.lowest), to.min(self.next));
            if from >= to {
                continue;
            }
            if self.is_in_flight(now, answered_ns, to_receiver, from, to) {
                outcome.suppressed += 1;
            } else if self.repairs.len() == self.settings.repairs_max {
                outcome.dropped += 1;
            } else {
                outcome.queued += 1;
                self.repairs.push_back(Repair { receiver: to_receiver, from, to, sent: Nanos(0) });
            }
        }
        self.counters.suppressed += u64::from(outcome.suppressed);
        self.counters.dropped += u64::from(outcome.dropped);
        outcome
    }

    /// Whether [`Sender::on_nak`] would ignore the first of `ranges`, because its retransmission is
    /// queued or in flight.
    #[doc(hidden)]
    #[must_use]
    pub fn suppresses_first(&self, now: Nanos, receiver: usize, ranges: &[NakRange]) -> bool {
        ranges.first().zip(self.answered_ns(receiver)).is_some_and(|(range, answered_ns)| {
            let to_receiver = (!self.settings.multicast).then_some(receiver);
            let from = Position(range.from.get()).max(self.lowest);
            let to = Position(range.to.get()).min(self.next);
            self.is_in_flight(now, answered_ns, to_receiver, from, to)
        })
    }

    /// For this long after a retransmission, a NAK of the receiver has crossed it in flight.
    fn answered_ns(&self, receiver: usize) -> Option<u64> {
        let round_trip_ns = self.peers.get(receiver)?.round_trip.smoothed_ns();
        // On multicast, other receivers send theirs within a round trip of the first, and the first
        // retries only after that.
        Some(if self.settings.multicast { round_trip_ns / 8 * 7 } else { round_trip_ns / 2 })
    }

    /// What to send now; call until `None`.
    #[inline(always)]
    pub fn poll(&mut self, now: Nanos) -> Option<Transmit> {
        if now < self.deadline() { None } else { self.next_transmit(now) }
    }
    #[inline]
    fn next_transmit(&mut self, now: Nanos) -> Option<Transmit> {
        if !self.repairs.is_empty()
            && let Some(repair) = self.next_repair(now)
        {
            return Some(repair);
        }
        let end = self.tail.min(self.limit);
        if self.next < end {
            let from = self.next;
            let to = end.min(from.plus(self.settings.burst_bytes));
            self.next = to;
            self.spoke(now);
            return Some(Transmit::Fresh { from, to });
        }
        if now >= self.heartbeat_due {
            for peer in self.peers.iter_mut().filter(|peer| peer.received < self.tail) {
                peer.repeats = (peer.repeats + 1).min(REPEATS_MAX);
            }
            self.counters.heartbeats += 1;
            self.spoke(now);
            return Some(Transmit::Heartbeat { tail: self.next });
        }
        None
    }
    /// When [`Sender::poll`] next has work, unless an event comes first; 0 means now.
    #[must_use]
    #[inline]
    pub fn deadline(&self) -> Nanos {
        let due = !self.repairs.is_empty() || self.next < self.tail.min(self.limit);
        if due { Nanos(0) } else { self.heartbeat_due }
    }
    /// Makes a heartbeat due now, for example because another header field has changed.
    pub fn speak_now(&mut self) {
        self.heartbeat_due = Nanos(0);
    }

    /// Restarts the heartbeat timer, because the receivers have just learned the send position.
    pub fn spoke(&mut self, now: Nanos) {
        self.last_sent = now;
        self.schedule_heartbeat();
    }

    /// The send position: end of the bytes that `poll` has returned.
    #[must_use]
    pub fn next(&self) -> Position {
        self.next
    }
    /// End of the bytes that are available to send.
    #[must_use]
    pub fn tail(&self) -> Position {
        self.tail
    }
    /// Lowest position the caller still has.
    #[must_use]
    pub fn lowest(&self) -> Position {
        self.lowest
    }
    /// The flow-control limit, exclusive.
    #[must_use]
    pub fn limit(&self) -> Position {
        self.limit
    }
    /// The received position of the receiver that sets the pace; the send position if none does.
    #[must_use]
    #[inline]
    pub fn acknowledged(&self) -> Position {
        paced(&self.peers, self.settings.pace, |peer| peer.received).unwrap_or(self.next)
    }
    /// End of this receiver's contiguous bytes.
    #[must_use]
    pub fn received(&self, receiver: usize) -> Received {
        Received(self.peers[receiver].received)
    }
    /// End of this receiver's window, exclusive.
    #[must_use]
    pub fn window_end(&self, receiver: usize) -> Position {
        self.peers[receiver].window_end
    }
    /// The newest send stamp that this receiver has echoed. It proves two-way contact since that time.
    #[must_use]
    pub fn last_echo(&self, receiver: usize) -> Option<Nanos> {
        self.peers[receiver].echo
    }
    /// Round trip to this receiver.
    #[must_use]
    pub fn round_trip(&self, receiver: usize) -> &RoundTrip {
        &self.peers[receiver].round_trip
    }
    /// Whether this receiver is more than a window behind, so that it cannot accept new bytes.
    #[must_use]
    pub fn lagging(&self, receiver: usize) -> bool {
        self.next.since(self.peers[receiver].received.min(self.next)) > self.settings.window_bytes
    }
    #[must_use]
    pub fn counters(&self) -> &SenderCounters {
        &self.counters
    }

    fn next_repair(&mut self, now: Nanos) -> Option<Transmit> {
        let repair = self.repairs.front_mut()?;
        let (receiver, from) = (repair.receiver, repair.from.max(self.lowest));
        let to = repair.to.min(from.plus(self.settings.burst_bytes));
        if from >= to {
            // The caller has released these bytes since the NAK.
            self.repairs.pop_front();
            return self.next_repair(now);
        }
        if to == repair.to {
            self.repairs.pop_front();
        } else {
            repair.from = to;
        }
        if self.sent.len() == self.settings.repairs_max {
            self.sent.pop_front();
        }
        self.sent.push_back(Repair { receiver, from, to, sent: now });
        self.counters.repairs += 1;
        self.counters.repair_bytes += to.since(from);
        Some(Transmit::Repair { to_receiver: receiver, from, to })
    }

    /// Whether this range is queued, or was sent to this receiver less than `answered_ns` ago.
    fn is_in_flight(
        &self,
        now: Nanos,
        answered_ns: u64,
        receiver: Option<usize>,
        from: Position,
        to: Position,
    ) -> bool {
        self.repairs.iter().any(|repair| repair.covers(receiver, from, to))
            || (self.sent.iter().rev())
                .take_while(|repair| now.since(repair.sent) < answered_ns)
                .any(|repair| repair.covers(receiver, from, to))
    }

    /// Sets the heartbeat deadline. While a receiver lacks bytes, the interval is 1.5 of its round
    /// trips, doubled for each heartbeat without progress, up to `heartbeat_ns`. Otherwise it is
    /// `idle_heartbeat_ns`. The first heartbeat also waits for a delayed acknowledgement.
    fn schedule_heartbeat(&mut self) {
        let mut silence = self.settings.idle_heartbeat_ns;
        for peer in self.peers.iter().filter(|peer| peer.received < self.tail) {
            let repeat = peer.round_trip.repeat_ns();
            let longest = self.settings.heartbeat_ns;
            silence = silence.min(match peer.repeats {
                0 => repeat.min(longest).wrapping_add(self.ack_delay_ns),
                repeats => repeat
                    .saturating_mul(1 << repeats.min(REPEATS_MAX))
                    .min(longest.max(self.ack_delay_ns)),
            });
        }
        self.heartbeat_due = self.last_sent.plus(silence);
    }

    fn move_limit(&mut self) {
        let window_end = paced(&self.peers, self.settings.pace, |peer| peer.window_end);
        self.limit = window_end.unwrap_or(Position(u64::MAX)).max(self.next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Nanos = Nanos(1_000_000_000);

    fn sender(receivers: usize) -> Sender {
        let settings = SenderSettings {
            receivers,
            window_bytes: 1_000,
            burst_bytes: 400,
            repairs_max: 4,
            ..Default::default()
        };
        let mut sender = Sender::new(settings, Position(0));
        assert!(matches!(sender.poll(NOW), Some(Transmit::Heartbeat { tail: Position(0) })));
        sender
    }
    fn report(received: u64) -> Report {
        let window_end = Position(received + 1_000);
        Report { window_end, ..Report::received(Received(Position(received))) }
    }
    fn nak(ranges: &[(u64, u64)]) -> Vec<NakRange> {
        ranges.iter().map(|&(from, to)| NakRange { from: from.into(), to: to.into() }).collect()
    }
    fn drain(sender: &mut Sender, now: Nanos) -> Vec<Transmit> {
        core::iter::from_fn(|| sender.poll(now)).collect()
    }

    #[test]
    fn fresh_bytes_go_out_in_bursts_as_far_as_the_window_reaches() {
        let mut sender = sender(1);
        sender.set_tail(Position(1_500));
        let fresh = |from, to| Transmit::Fresh { from: Position(from), to: Position(to) };
        assert_eq!(sender.deadline(), Nanos(0));
        assert_eq!(drain(&mut sender, NOW), [fresh(0, 400), fresh(400, 800), fresh(800, 1_000)]);
        assert!(sender.deadline() > NOW);
        assert!(sender.on_status(NOW, 0, &report(700)));
        assert_eq!(drain(&mut sender, NOW), [fresh(1_000, 1_400), fresh(1_400, 1_500)]);
        assert_eq!(sender.acknowledged(), Position(700));
    }

    #[test]
    fn a_status_about_bytes_never_sent_changes_nothing() {
        let mut sender = sender(2);
        sender.set_tail(Position(500));
        drain(&mut sender, NOW);
        assert!(!sender.on_status(NOW, 0, &report(501)));
        assert!(!sender.on_status(NOW, 9, &report(5)));
        assert_eq!(sender.received(0).position(), Position(0));
        assert_eq!(sender.on_nak(NOW, 9, &nak(&[(0, 10)])), NakOutcome::default());
    }

    #[test]
    fn a_repair_is_sent_to_the_one_who_asked_and_not_twice_within_half_a_round_trip() {
        let mut sender = sender(2);
        sender.set_tail(Position(900));
        drain(&mut sender, NOW);
        let outcome = sender.on_nak(NOW, 1, &nak(&[(100, 200), (900, 950), (300, 200)]));
        assert_eq!(outcome, NakOutcome { queued: 1, ..Default::default() });
        assert_eq!(sender.on_nak(NOW, 1, &nak(&[(120, 180)])).suppressed, 1, "it waits already");
        let repair = |receiver| Transmit::Repair {
            to_receiver: Some(receiver),
            from: Position(100),
            to: Position(200),
        };
        assert_eq!(drain(&mut sender, NOW), [repair(1)]);
        let half = sender.round_trip(1).smoothed_ns() / 2;
        assert_eq!(sender.on_nak(NOW.plus(half - 1), 1, &nak(&[(100, 200)])).suppressed, 1);
        assert_eq!(sender.on_nak(NOW.plus(half - 1), 0, &nak(&[(100, 200)])).queued, 1);
        assert_eq!(sender.on_nak(NOW.plus(half), 1, &nak(&[(100, 200)])).queued, 1);
        assert_eq!(drain(&mut sender, NOW.plus(half)), [repair(0), repair(1)]);
        assert_eq!(sender.counters().suppressed, 2);
    }

    #[test]
    fn nak_reports_released_ranges_and_counts_queue_overflow() {
        let mut sender = sender(1);
        sender.set_tail(Position(900));
        drain(&mut sender, NOW);
        sender.set_lowest(Position(300));
        let outcome = sender.on_nak(NOW, 0, &nak(&[(100, 200), (250, 350)]));
        assert_eq!(outcome, NakOutcome { queued: 1, gone: true, ..Default::default() });
        let many = nak(&[(400, 410), (420, 430), (440, 450), (460, 470), (480, 490)]);
        assert_eq!(sender.on_nak(NOW, 0, &many).dropped, 2);
        sender.set_lowest(Position(500));
        assert_eq!(drain(&mut sender, NOW), [], "let go in the meantime");
    }

    #[test]
    fn receiver_below_the_start_is_served_by_retransmission_only() {
        let mut sender = sender(2);
        sender.restart(Position(2_000), Position(5_000));
        assert_eq!(drain(&mut sender, NOW), [Transmit::Heartbeat { tail: Position(5_000) }]);
        assert!(sender.on_status(NOW, 1, &report(4_700)));
        assert_eq!(sender.received(1).position(), Position(4_700));
        assert!(!sender.lagging(1));
        let outcome = sender.on_nak(NOW, 1, &nak(&[(1_900, 2_000), (4_700, 5_000)]));
        assert_eq!(outcome, NakOutcome { queued: 1, gone: true, ..Default::default() });
        let (from, to) = (Position(4_700), Position(5_000));
        let repair = Transmit::Repair { to_receiver: Some(1), from, to };
        assert_eq!(drain(&mut sender, NOW), [repair]);
        assert!(sender.on_status(NOW, 0, &report(3_000)));
        assert!(sender.lagging(0));
    }

    #[test]
    fn relist_keeps_the_progress_of_remaining_receivers() {
        let mut sender = sender(2);
        sender.set_tail(Position(500));
        drain(&mut sender, NOW);
        sender.on_status(NOW, 1, &report(300));
        sender.on_nak(NOW, 1, &nak(&[(300, 500)]));
        sender.relist([Some(1), None, None].into_iter());
        let received = [0, 1, 2].map(|receiver| sender.received(receiver).position().0);
        assert_eq!(received, [300, 500, 500]);
        assert_eq!(drain(&mut sender, NOW), [], "who asked is another one now");
        assert!(sender.on_status(NOW, 2, &report(0)), "it says itself where it begins");
        assert_eq!(sender.received(2).position(), Position(0));
    }

    #[test]
    fn last_echo_is_the_newest_stamp_that_came_back() {
        let mut sender = sender(2);
        let status = |echo| Report { echo: Nanos(echo), ..report(0) };
        assert_eq!(sender.last_echo(0), None);
        sender.on_status(NOW, 0, &status(NOW.0 - 500_000));
        sender.on_status(NOW, 0, &status(NOW.0 - 900_000));
        assert_eq!(sender.last_echo(0), Some(Nanos(NOW.0 - 500_000)));
        assert_eq!(sender.last_echo(1), None);
        sender.restart(Position(10), Position(10));
        assert_eq!(sender.last_echo(0), None, "an echo of an older leadership is none");
        assert_eq!(sender.round_trip(0).smoothed_ns(), 500_000);
    }

    #[test]
    fn closed_window_is_probed_within_round_trips() {
        let mut sender = sender(1);
        sender.set_tail(Position(1_000));
        drain(&mut sender, NOW);
        sender.on_status(NOW, 0, &Report { window_end: Position(1_000), ..report(1_000) });
        let later = NOW.plus(5_000_000);
        sender.set_tail(Position(2_000));
        assert!(sender.deadline() <= NOW.plus(sender.round_trip(0).repeat_ns()));
        assert_eq!(drain(&mut sender, later), [Transmit::Heartbeat { tail: Position(1_000) }]);
    }
}
