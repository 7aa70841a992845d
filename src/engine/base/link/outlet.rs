//! The channels that carry a service's events from the core to the program, and the program's
//! acknowledgements and results back.
//!
//! A leader delivers events in *rounds*. A round ends with the leadership, or earlier when the leader
//! prepares to hand over. The next round starts again at the first unfinished event.
//!
//! # Invariants
//!
//! * The consumer starts work on an event only while the event's round lasts.
//! * Once a round has ended, [`EventSender::is_idle`] accounts for all work that was started in it.
//! * No acknowledgement or result counts after a restart of the node, because a new generation may
//!   give its number to another event.

use core::fmt;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use core::sync::atomic::{AtomicBool, AtomicU64};
use core::time::Duration;
use std::sync::Arc;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};

use super::calls::CallChannels;
use crate::limits::{CALL_RESULT_BYTES_MAX, EVENT_BYTES_MAX, EVENTS_MAX};
use crate::types::Nanos;

/// Events that the channel holds: enough to keep the consumer busy between duty cycles.
const DEPTH: usize = EVENTS_MAX / 4;
/// Results that wait for the core.
const RESULTS_DEPTH: usize = 64;
/// See [`EventReceiver::finish_within`].
const GRACE_NS: u64 = 3 * Nanos::SECOND;
const GRACE_MAX: Duration = Duration::from_secs(60);

/// Identifies an event to another system, which can use it to drop repeats. It is displayed as 32
/// hexadecimal digits.
///
/// Every delivery of an event has the same key, on any node and after any recovery. Other events
/// have other keys, even in another cluster, or if a restore has reused the event's number. The
/// exception is an event that was emitted below feature level 6. It shares its key with an event
/// of the same number, bytes and cluster id. A service can also choose an event's key itself.
#[derive(Clone, Copy, Debug)]
pub struct EventKey {
    value: u128,
    /// Comparisons ignore it, because a service's own key can return under another number.
    number: u64,
}

impl PartialEq for EventKey {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl Eq for EventKey {}

impl PartialOrd for EventKey {
    fn partial_cmp(&self, other: &Self) -> Option<core::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for EventKey {
    fn cmp(&self, other: &Self) -> core::cmp::Ordering {
        self.value.cmp(&other.value)
    }
}

impl core::hash::Hash for EventKey {
    fn hash<H: core::hash::Hasher>(&self, state: &mut H) {
        state.write_u64((self.value >> 64) as u64);
        state.write_u64(self.value as u64);
    }
}

impl EventKey {
    /// `origin` identifies the history in which `number` was given out.
    #[doc(hidden)]
    #[must_use]
    pub const fn new(origin: u64, number: u64) -> Self {
        Self { value: (origin as u128) << 64 | number as u128, number }
    }

    /// The key that the service has chosen for the event `number`.
    #[doc(hidden)]
    #[must_use]
    pub const fn chosen(value: u128, number: u64) -> Self {
        Self { value, number }
    }

    /// The event's [number](ServiceEvent::number).
    #[must_use]
    pub const fn number(self) -> u64 {
        self.number
    }
    /// The key as one number.
    #[must_use]
    pub fn to_u128(self) -> u128 {
        self.value
    }
}

impl fmt::Display for EventKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.to_u128())
    }
}

/// An event that the service emitted while it applied an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ServiceEvent {
    key: EventKey,
    length: u16,
    bytes: [u8; EVENT_BYTES_MAX],
}

impl ServiceEvent {
    /// Copies the event. Events are never longer than [`EVENT_BYTES_MAX`].
    #[doc(hidden)]
    #[must_use]
    pub fn new(key: EventKey, event: &[u8]) -> Self {
        let length = event.len().min(EVENT_BYTES_MAX);
        let mut bytes = [0; EVENT_BYTES_MAX];
        bytes[..length].copy_from_slice(&event[..length]);
        Self { key, length: length as u16, bytes }
    }
    /// The event's number: the same on every node, starting at 1, without gaps. A forced recovery or
    /// a restore may reuse it.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.key.number
    }
    /// The key by which another system can drop repeats of this event.
    #[must_use]
    pub fn key(&self) -> EventKey {
        self.key
    }
    /// The payload that the service emitted.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }
}

/// Identifies one delivery of an event.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    restarts: u64,
    round: u64,
    number: u64,
    is_held: bool,
}

impl Delivery {
    /// Whether no call may be made for the event. A later round brings it again if an operator releases it.
    #[must_use]
    pub const fn is_held(self) -> bool {
        self.is_held
    }

    #[must_use]
    pub const fn round(self) -> u64 {
        self.round
    }
}

/// A command for the service that finishes an event.
#[derive(Debug)]
pub struct CallResult {
    delivery: Delivery,
    length: u16,
    bytes: [u8; CALL_RESULT_BYTES_MAX],
    /// Where the core reports what became of it.
    pub receipts: Sender<Receipt>,
}

impl CallResult {
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.delivery.number
    }
    #[must_use]
    pub fn command(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }
}

/// The core's answer to a [`CallResult`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Receipt {
    pub number: u64,
    /// False if the log or the state had no room for the result.
    pub is_finished: bool,
}

/// What the consumer and the node share.
#[derive(Debug, Default)]
struct Consumer {
    /// The highest event numbers that the consumer has got and that it has acknowledged.
    received: AtomicU64,
    taken: AtomicU64,
    /// The number of [`UnderWay`] values.
    under_way: AtomicU64,
    has_asked: AtomicBool,
    sends_results: AtomicBool,
    grace_ns: AtomicU64,
    failures: AtomicU64,
    given_up: AtomicU64,
    /// The committed acknowledgement, which may be that of another node's consumer.
    cursor: AtomicU64,
    /// The node is stopping, so no round lasts any more.
    is_closed: AtomicBool,
    round: AtomicU64,
    /// Rises when a leadership of this node ends.
    terms: AtomicU64,
    /// Restarts of the node within this process.
    restarts: AtomicU64,
}

impl Consumer {
    fn handled(&self) -> u64 {
        self.taken.load(SeqCst).max(self.cursor.load(Relaxed))
    }
}

/// The core's end of the event channel.
#[derive(Clone, Debug)]
pub struct EventSender {
    to: Sender<(Delivery, ServiceEvent)>,
    results: Receiver<CallResult>,
    operator: CallChannels,
    consumer: Arc<Consumer>,
}

/// The receiver of a service's events. It yields them only while the node leads.
#[derive(Clone, Debug)]
pub struct EventReceiver {
    from: Receiver<(Delivery, ServiceEvent)>,
    results: Sender<CallResult>,
    consumer: Arc<Consumer>,
}

/// Creates both ends of the channel.
#[must_use]
pub fn outlet() -> (EventSender, EventReceiver) {
    let ((to, from), results) = (bounded(DEPTH), bounded(RESULTS_DEPTH));
    let consumer = Arc::new(Consumer { grace_ns: GRACE_NS.into(), ..Consumer::default() });
    (
        EventSender {
            to,
            results: results.1,
            operator: CallChannels::new(),
            consumer: Arc::clone(&consumer),
        },
        EventReceiver { from, results: results.0, consumer },
    )
}

impl EventSender {
    /// Sends an event to the consumer. Returns whether the channel had room.
    #[allow(clippy::must_use_candidate)] // called for its effect
    pub fn hand_out(&self, round: u64, key: EventKey, event: &[u8], is_held: bool) -> bool {
        let restarts = self.consumer.restarts.load(Relaxed);
        let delivery = Delivery { restarts, round, number: key.number, is_held };
        self.to.try_send((delivery, ServiceEvent::new(key, event))).is_ok()
    }
    #[inline]
    #[must_use]
    pub fn operator(&self) -> &CallChannels {
        &self.operator
    }

    /// Returns the next result for an event of this run of the node.
    #[must_use]
    pub fn next_result(&self) -> Option<CallResult> {
        core::iter::from_fn(|| super::mail(&self.results))
            .find(|result| result.delivery.restarts == self.consumer.restarts.load(Relaxed))
    }
    pub fn set_cursor(&self, cursor: u64) {
        self.consumer.cursor.store(cursor, Relaxed);
    }
    #[must_use]
    pub fn round(&self) -> u64 {
        self.consumer.round.load(SeqCst)
    }
    /// Withdraws the events on which the consumer has not started.
    pub fn end_round(&self) {
        self.consumer.round.fetch_add(1, SeqCst);
    }
    /// Ends the round, and every wait for a [`Receipt`].
    pub fn end_term(&self) {
        self.end_round();
        self.consumer.terms.fetch_add(1, SeqCst);
    }
    /// While it is closed, as for a node that stops, the consumer starts on no event.
    pub fn set_closed(&self, is_closed: bool) {
        self.consumer.is_closed.store(is_closed, SeqCst);
    }
    /// Forgets the acknowledgements, for a node that restarts: a new generation may use their
    /// numbers for other events.
    pub fn forget_taken(&self) {
        self.end_term();
        self.consumer.restarts.fetch_add(1, SeqCst);
        self.consumer.taken.store(0, SeqCst);
        self.consumer.received.store(0, SeqCst);
        self.set_cursor(0);
    }
    /// Whether the consumer has finished all that it has started, and that is committed.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let Consumer { under_way, received, cursor, .. } = &*self.consumer;
        under_way.load(SeqCst) == 0 && received.load(SeqCst) <= cursor.load(Relaxed)
    }
    /// How long a leader waits for [`EventSender::is_idle`] before it hands over or stops, ns.
    #[must_use]
    pub fn grace_ns(&self) -> u64 {
        self.consumer.grace_ns.load(Relaxed)
    }
    /// Makes later waits end at once, for a stopping node that has waited in vain.
    pub fn end_grace(&self) {
        self.consumer.grace_ns.store(0, Relaxed);
    }
    /// Whether the program has ever asked for an event.
    #[must_use]
    pub fn has_consumer(&self) -> bool {
        self.consumer.has_asked.load(Relaxed)
    }
    /// Whether the consumer has ever sent a result or asked if it may.
    #[must_use]
    pub fn expects_results(&self) -> bool {
        self.consumer.sends_results.load(Relaxed)
    }
    /// The highest event number that the consumer has acknowledged.
    #[must_use]
    pub fn taken(&self) -> u64 {
        self.consumer.taken.load(Relaxed)
    }
    /// The consumer's failed attempts, and the calls that it has given up.
    #[must_use]
    pub fn failures(&self) -> (u64, u64) {
        (self.consumer.failures.load(Relaxed), self.consumer.given_up.load(Relaxed))
    }
}

impl EventReceiver {
    /// Returns the next event without waiting.
    #[must_use]
    pub fn try_next(&self) -> Option<ServiceEvent> {
        self.try_take().map(|(_, event)| event)
    }
    /// Waits up to `timeout` for the next event.
    #[must_use]
    pub fn next(&self, timeout: Duration) -> Option<ServiceEvent> {
        self.take(timeout).ok().map(|(_, event)| event)
    }
    /// Acknowledges all events up to and including `number`. Once that is committed, no leader delivers them again.
    pub fn taken_through(&self, number: u64) {
        self.consumer.taken.fetch_max(number, SeqCst);
    }
    /// Sets how long a leader that hands over or stops waits for the acknowledgement of the events
    /// that it has delivered. It serves clients meanwhile. The default is 3 seconds, and the limit is 60.
    pub fn finish_within(&self, grace: Duration) {
        self.consumer.grace_ns.store(grace.min(GRACE_MAX).as_nanos() as u64, Relaxed);
    }
}

/// Work on an event. A leader that hands over waits until this is dropped.
#[derive(Debug)]
pub struct UnderWay<'a> {
    consumer: &'a Consumer,
    terms: u64,
}

impl UnderWay<'_> {
    /// Whether the leadership in which the work began still lasts.
    #[must_use]
    pub fn still_leads(&self) -> bool {
        self.consumer.terms.load(SeqCst) == self.terms
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.consumer.under_way.fetch_sub(1, SeqCst);
    }
}

#[doc(hidden)]
impl EventReceiver {
    /// Waits for the next delivery. The caller may queue it, and must [`begin`](Self::begin) it.
    pub fn receive(&self, timeout: Duration) -> Result<(Delivery, ServiceEvent), RecvTimeoutError> {
        self.consumer.has_asked.store(true, Relaxed);
        self.from.recv_timeout(timeout)
    }

    /// Starts work on a delivery, unless it was withdrawn or its event is known to be handled.
    #[must_use]
    pub fn begin(&self, delivery: Delivery) -> Option<UnderWay<'_>> {
        let consumer = &*self.consumer;
        // Counted first: the node ends the round first, so one of the two sees the other.
        consumer.under_way.fetch_add(1, SeqCst);
        let work = UnderWay { consumer, terms: consumer.terms.load(SeqCst) };
        (self.is_current(delivery) && delivery.number > consumer.handled()).then_some(work)
    }

    /// Whether the delivery's round lasts.
    #[must_use]
    pub fn is_current(&self, delivery: Delivery) -> bool {
        delivery.round == self.consumer.round.load(SeqCst) && !self.consumer.is_closed.load(SeqCst)
    }

    /// Waits for the next event, which is under way until it is acknowledged.
    pub fn take(&self, timeout: Duration) -> Result<(Delivery, ServiceEvent), RecvTimeoutError> {
        loop {
            let (delivery, event) = self.receive(timeout)?;
            if self.claim(delivery) {
                return Ok((delivery, event));
            }
        }
    }

    /// As [`EventReceiver::take`], without waiting.
    #[must_use]
    pub fn try_take(&self) -> Option<(Delivery, ServiceEvent)> {
        self.consumer.has_asked.store(true, Relaxed);
        core::iter::from_fn(|| super::mail(&self.from)).find(|(delivery, _)| self.claim(*delivery))
    }

    fn claim(&self, delivery: Delivery) -> bool {
        let work = self.begin(delivery);
        if work.is_some() {
            self.raise(&self.consumer.received, delivery);
        }
        work.is_some()
    }

    /// Acknowledges the delivery's event and all earlier ones.
    pub fn acknowledge(&self, delivery: Delivery) {
        self.raise(&self.consumer.received, delivery);
        self.raise(&self.consumer.taken, delivery);
    }

    fn raise(&self, mark: &AtomicU64, delivery: Delivery) {
        let is_valid = || delivery.restarts == self.consumer.restarts.load(SeqCst);
        if is_valid() {
            mark.fetch_max(delivery.number, SeqCst);
            if !is_valid() {
                mark.store(0, SeqCst);
            }
        }
    }

    /// Tells the node that its program makes calls, even before the first event.
    pub fn announce_results(&self) {
        self.consumer.sends_results.store(true, Relaxed);
    }

    /// Passes the command that finishes an event to the core. Returns whether the channel had room.
    /// Panics if the command is longer than [`CALL_RESULT_BYTES_MAX`].
    #[must_use]
    pub fn submit(&self, delivery: Delivery, command: &[u8], receipts: &Sender<Receipt>) -> bool {
        self.consumer.sends_results.store(true, Relaxed);
        let mut bytes = [0; CALL_RESULT_BYTES_MAX];
        bytes[..command.len()].copy_from_slice(command);
        let (length, receipts) = (command.len() as u16, receipts.clone());
        self.results.try_send(CallResult { delivery, length, bytes, receipts }).is_ok()
    }

    pub fn count_failure(&self) {
        self.consumer.failures.fetch_add(1, Relaxed);
    }

    pub fn count_given_up(&self) {
        self.consumer.given_up.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(outlet: &EventSender, number: u64) {
        assert!(outlet.hand_out(outlet.round(), EventKey::new(1, number), b"event", false));
    }

    #[test]
    fn late_acknowledgement_or_result_does_not_count_after_a_restart() {
        let (outlet, event_receiver) = outlet();
        send(&outlet, 7);
        outlet.forget_taken();
        send(&outlet, 5);
        for taken in [0, 5] {
            let (delivery, _) = event_receiver.receive(Duration::ZERO).unwrap();
            event_receiver.acknowledge(delivery);
            assert_eq!(outlet.taken(), taken);
            assert!(event_receiver.submit(delivery, b"paid", &bounded(1).0));
            assert_eq!(outlet.next_result().map_or(0, |result| result.number()), taken);
        }
    }

    #[test]
    fn end_of_a_round_withdraws_queued_events_and_waits_for_the_received_ones() {
        let (outlet, event_receiver) = outlet();
        (1..=3).for_each(|number| send(&outlet, number));
        assert_eq!(event_receiver.try_next().unwrap().number(), 1);
        outlet.end_round();
        assert_eq!(event_receiver.next(Duration::ZERO), None);
        event_receiver.taken_through(1);
        assert!(!outlet.is_idle(), "the acknowledgement is not committed");
        outlet.set_cursor(1);
        assert!(outlet.is_idle());
    }
}
