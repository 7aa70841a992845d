//! One subscription for all the callers that follow the live end of a stream.
//!
//! The first caller that has caught up hands its own subscription over. When that fails, for example
//! because its credential is revoked, each caller returns to a subscription of its own and learns from
//! the cluster how to go on.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex};

use quorate_base::frame::output::StreamName;
use quorate_base::types::Generation;
use quorate_subscription::position::StreamPosition;
use tokio::sync::{OwnedSemaphorePermit, watch};

use super::event::{Event, Renderer};
use super::ring::Ring;
use super::subscription::Subscription;
use crate::gateway::Gateway;
use crate::lock;

/// Only within one generation does a number stand for one message.
type Key = (StreamName, Generation);

#[derive(Default)]
pub struct SharedStreams {
    rings: Mutex<HashMap<Key, watch::Sender<Ring>>>,
}

impl SharedStreams {
    /// Returns a reader that continues after `position`, if a ring serves that.
    pub(super) fn join(&self, position: &StreamPosition) -> Option<Reader> {
        let rings = lock(&self.rings);
        let ring = rings.get(&(position.stream, position.generation))?.subscribe();
        let next = position.number + 1;
        let is_served = ring.borrow().serves(next);
        is_served.then_some(Reader { ring, next })
    }

    /// Makes a ring that starts after `position`, unless the stream has one.
    pub(super) fn create(&self, position: &StreamPosition) -> Option<(Reader, Writer)> {
        let key = (position.stream, position.generation);
        let mut rings = lock(&self.rings);
        let Entry::Vacant(entry) = rings.entry(key) else { return None };
        let next = position.number + 1;
        let (sender, ring) = watch::channel(Ring::starting_at(next));
        Some((Reader { ring, next }, Writer { key, ring: entry.insert(sender).clone() }))
    }
}

pub(super) struct Reader {
    ring: watch::Receiver<Ring>,
    next: u64,
}

impl Reader {
    /// Waits for at least one event. Returns `None` once the ring no longer serves this reader.
    pub(super) async fn next_events(&mut self) -> Option<Vec<Event>> {
        loop {
            let events = self.ring.borrow_and_update().read(self.next)?;
            if let Some(last) = events.last() {
                self.next = last.position.number + 1;
                return Some(events);
            }
            self.ring.changed().await.ok()?;
        }
    }
}

pub(super) struct Writer {
    key: Key,
    ring: watch::Sender<Ring>,
}

impl Writer {
    /// Fills the ring until it has no reader, or the subscription fails or leaves the generation.
    pub(super) async fn run(
        self,
        gateway: Arc<Gateway>,
        subscription: Box<Subscription>,
        _quota: Option<OwnedSemaphorePermit>,
    ) {
        tokio::select! {
            () = self.ring.closed() => {}
            () = self.fill(&gateway, subscription) => {}
        }
        // In this order, the readers that leave find no ring, and one of them makes the next.
        lock(&gateway.shared_streams.rings).remove(&self.key);
        self.ring.send_modify(|ring| ring.is_closed = true);
    }

    async fn fill(&self, gateway: &Gateway, mut subscription: Box<Subscription>) {
        let mut renderer = Renderer::default();
        while let Ok(batch) = subscription.next_batch().await
            && batch.iter().all(|received| received.position.generation == self.key.1)
        {
            let events = renderer.render(gateway, &batch).await;
            self.ring.send_modify(|ring| events.into_iter().for_each(|event| ring.push(event)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::position;
    use super::*;

    #[tokio::test]
    async fn caller_joins_only_the_ring_of_its_generation_and_gets_no_earlier_event() {
        let streams = SharedStreams::default();
        let (_first, writer) = streams.create(&position(4)).unwrap();
        assert!(streams.create(&position(9)).is_none());
        assert!(streams.join(&position(3)).is_none());
        let generation = Generation { counter: 2, random: 0 };
        assert!(streams.join(&StreamPosition { generation, ..position(4) }).is_none());

        let mut ahead = streams.join(&position(5)).unwrap();
        for number in [5, 6] {
            writer.ring.send_modify(|ring| ring.push(Event::start(position(number))));
        }
        let events = ahead.next_events().await.unwrap();
        assert_eq!(events.iter().map(|it| it.position.number).collect::<Vec<_>>(), [6]);
        writer.ring.send_modify(|ring| ring.is_closed = true);
        assert!(ahead.next_events().await.is_none());
    }
}
