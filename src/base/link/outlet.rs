//! The channel that carries a service's events from the core to the program, and the program's acknowledgement back.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use core::time::Duration;
use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::limits::{EVENT_BYTES_MAX, EVENTS_MAX};

/// Events that the channel holds: enough to keep the consumer busy between duty cycles.
const DEPTH: usize = EVENTS_MAX / 4;

/// An event that the service emitted while it applied an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ServiceEvent {
    number: u64,
    length: u16,
    bytes: [u8; EVENT_BYTES_MAX],
}

impl ServiceEvent {
    /// Copies the event. Events are never longer than [`EVENT_BYTES_MAX`].
    fn new(number: u64, event: &[u8]) -> Self {
        let length = event.len().min(EVENT_BYTES_MAX);
        let mut bytes = [0; EVENT_BYTES_MAX];
        bytes[..length].copy_from_slice(&event[..length]);
        Self { number, length: length as u16, bytes }
    }
    /// The event's number: the same on every node, starting at 1, without gaps. Use it to drop duplicates.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }
    /// The payload that the service emitted.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }
}

/// What the consumer and the core tell each other.
#[derive(Debug, Default)]
struct Consumer {
    taken: AtomicU64,
    has_asked: AtomicBool,
    /// The committed acknowledgement, which may be that of another node's consumer.
    cursor: AtomicU64,
    /// Restarts of the node within this process. Each event travels with the count.
    restarts: AtomicU64,
}

/// The core's end of the event channel.
#[derive(Clone, Debug)]
pub struct EventSender {
    to: Sender<(u64, ServiceEvent)>,
    consumer: Arc<Consumer>,
}

/// The receiver of a service's events. A node delivers them only while it leads.
#[derive(Clone, Debug)]
pub struct EventReceiver {
    from: Receiver<(u64, ServiceEvent)>,
    consumer: Arc<Consumer>,
}

/// Creates both ends of the channel.
#[must_use]
pub fn outlet() -> (EventSender, EventReceiver) {
    let (to, from) = bounded(DEPTH);
    let consumer = Arc::<Consumer>::default();
    (EventSender { to, consumer: Arc::clone(&consumer) }, EventReceiver { from, consumer })
}

impl EventSender {
    /// Sends an event to the consumer. Returns whether the channel had room.
    #[allow(clippy::must_use_candidate)] // called for its effect
    pub fn hand_out(&self, number: u64, event: &[u8]) -> bool {
        let restarts = self.consumer.restarts.load(Ordering::Relaxed);
        self.to.try_send((restarts, ServiceEvent::new(number, event))).is_ok()
    }
    pub fn set_cursor(&self, cursor: u64) {
        self.consumer.cursor.store(cursor, Ordering::Relaxed);
    }
    /// Forgets the acknowledgements, for a node that restarts: a new generation may use their
    /// numbers for other events.
    pub fn forget_taken(&self) {
        self.consumer.restarts.fetch_add(1, Ordering::SeqCst);
        self.consumer.taken.store(0, Ordering::SeqCst);
        self.set_cursor(0);
    }
    /// Whether the program has ever asked for an event.
    #[must_use]
    pub fn has_consumer(&self) -> bool {
        self.consumer.has_asked.load(Ordering::Relaxed)
    }
    /// The highest event number that the consumer has acknowledged.
    #[must_use]
    pub fn taken(&self) -> u64 {
        self.consumer.taken.load(Ordering::Relaxed)
    }
}

impl EventReceiver {
    /// Returns the next event without waiting.
    #[must_use]
    pub fn try_next(&self) -> Option<ServiceEvent> {
        self.consumer.has_asked.store(true, Ordering::Relaxed);
        super::mail(&self.from).map(|(_, event)| event)
    }
    /// Waits up to `timeout` for the next event.
    #[must_use]
    pub fn next(&self, timeout: Duration) -> Option<ServiceEvent> {
        self.consumer.has_asked.store(true, Ordering::Relaxed);
        self.from.recv_timeout(timeout).ok().map(|(_, event)| event)
    }
    /// Acknowledges all events up to and including `number`. Once that is committed, no leader delivers them again.
    pub fn taken_through(&self, number: u64) {
        self.consumer.taken.fetch_max(number, Ordering::Relaxed);
    }
}

/// Identifies one delivery of an event. It is void once the node has restarted.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    restarts: u64,
    number: u64,
}

impl EventReceiver {
    /// Like [`EventReceiver::next`], for a consumer that may acknowledge much later.
    #[doc(hidden)]
    pub fn receive(
        &self,
        timeout: Duration,
    ) -> Result<(Delivery, ServiceEvent), crossbeam_channel::RecvTimeoutError> {
        self.consumer.has_asked.store(true, Ordering::Relaxed);
        let (restarts, event) = self.from.recv_timeout(timeout)?;
        Ok((Delivery { restarts, number: event.number }, event))
    }

    /// Whether the delivery is valid, and no consumer is known to have handled its event.
    #[doc(hidden)]
    #[must_use]
    pub fn is_open(&self, delivery: Delivery) -> bool {
        let Consumer { taken, cursor, restarts, .. } = &*self.consumer;
        let handled = taken.load(Ordering::SeqCst).max(cursor.load(Ordering::Relaxed));
        delivery.restarts == restarts.load(Ordering::SeqCst) && delivery.number > handled
    }

    #[doc(hidden)]
    pub fn acknowledge(&self, delivery: Delivery) {
        if self.is_open(delivery) {
            self.consumer.taken.store(delivery.number, Ordering::SeqCst);
            if delivery.restarts != self.consumer.restarts.load(Ordering::SeqCst) {
                self.consumer.taken.store(0, Ordering::SeqCst);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_acknowledgement_does_not_count_after_a_restart() {
        let (outlet, event_receiver) = outlet();
        outlet.hand_out(7, b"discarded history");
        outlet.forget_taken();
        outlet.hand_out(5, b"new history");
        for taken in [0, 5] {
            event_receiver.acknowledge(event_receiver.receive(Duration::ZERO).unwrap().0);
            assert_eq!(outlet.taken(), taken);
        }
    }
}
