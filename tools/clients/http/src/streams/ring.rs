//! The newest events of a shared subscription.

use std::collections::VecDeque;

use super::event::Event;

const RING_BYTES_MAX: usize = 1 << 20;
/// A read ends with the event that reaches this size.
const READ_BYTES: usize = 32 << 10;

pub(super) struct Ring {
    events: VecDeque<Event>,
    /// The number of the first event, or of the next one if there is none.
    first: u64,
    bytes: usize,
    /// No more events follow.
    pub(super) is_closed: bool,
}

impl Ring {
    pub(super) fn starting_at(first: u64) -> Self {
        Self { events: VecDeque::new(), first, bytes: 0, is_closed: false }
    }

    /// Drops older events, however many readers still need them.
    pub(super) fn push(&mut self, event: Event) {
        self.bytes += event.text.len();
        while self.bytes > RING_BYTES_MAX
            && let Some(oldest) = self.events.pop_front()
        {
            self.bytes -= oldest.text.len();
            self.first += 1;
        }
        self.events.push_back(event);
    }

    /// Whether the event `next` is in the ring or may still come.
    pub(super) fn serves(&self, next: u64) -> bool {
        next >= self.first && !self.is_closed
    }

    /// The events from `next`, which are none if that has yet to come. `None` if the ring does not serve it.
    pub(super) fn read(&self, next: u64) -> Option<Vec<Event>> {
        let index = self.serves(next).then(|| next - self.first)?;
        let index = usize::try_from(index).unwrap_or(usize::MAX).min(self.events.len());
        let mut bytes = 0;
        let events = self.events.range(index..).take_while(|event| {
            let has_room = bytes < READ_BYTES;
            bytes += event.text.len();
            has_room
        });
        Some(events.cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::position;
    use super::*;

    fn push(ring: &mut Ring, number: u64, bytes: usize) {
        ring.push(Event { position: position(number), text: vec![0; bytes].into() });
    }

    fn numbers(ring: &Ring, next: u64) -> Option<Vec<u64>> {
        Some(ring.read(next)?.iter().map(|event| event.position.number).collect())
    }

    #[test]
    fn reader_gets_exactly_the_events_from_its_number() {
        let mut ring = Ring::starting_at(5);
        assert_eq!(numbers(&ring, 5), Some(vec![]));
        (5..9).for_each(|number| push(&mut ring, number, READ_BYTES / 2));
        assert_eq!(numbers(&ring, 4), None);
        assert_eq!(numbers(&ring, 6), Some(vec![6, 7]));
        assert_eq!(numbers(&ring, 8), Some(vec![8]));
        assert_eq!(numbers(&ring, u64::MAX), Some(vec![]));
        ring.is_closed = true;
        assert_eq!(numbers(&ring, 9), None);
    }

    #[test]
    fn slow_reader_falls_out_and_a_large_event_still_fits() {
        let mut ring = Ring::starting_at(1);
        push(&mut ring, 1, 10);
        push(&mut ring, 2, 2 * RING_BYTES_MAX);
        assert_eq!(numbers(&ring, 1), None);
        assert_eq!(numbers(&ring, 2), Some(vec![2]));
        push(&mut ring, 3, 10);
        assert_eq!(numbers(&ring, 2), None);
        assert_eq!(numbers(&ring, 3), Some(vec![3]));
    }
}
