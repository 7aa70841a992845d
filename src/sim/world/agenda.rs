//! The event queue: scheduled events, and the wake-up times of threads, clients and readers.
//!
//! Nearly all events are wake-ups, and most are rescheduled before they are due. Each sleeper therefore
//! has one slot in a tournament tree, which is cheap to update. Only other events go into the heap.

use core::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::host::machine::Part;
use crate::world::Event;
use quorate_base::types::Nanos;

/// An alarm that is not set.
const NEVER: u128 = u128::MAX;
/// The low bits of a sort key that hold the index of its sleeper or event.
const PLACE_BITS: u32 = 26;

/// An actor with a wake-up time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sleeper {
    Thread(usize, Part),
    Client(usize),
    Reader(usize),
}

/// The next item of the queue.
#[derive(Debug)]
pub(crate) enum Next {
    Wakes(Sleeper),
    Event(Event),
}

/// The event queue. Items with equal times come out in insertion order.
#[derive(Debug)]
pub(crate) struct Agenda {
    /// Threads, clients, readers.
    sleepers: Vec<Sleeper>,
    /// A tournament tree. Its second half holds the alarms, and slot `n` is the minimum of `2n` and `2n + 1`.
    alarms: Vec<u128>,
    /// Holds only sort keys, because a heap moves its entries often.
    queue: BinaryHeap<Reverse<u128>>,
    events: Vec<Option<Event>>,
    free: Vec<usize>,
    /// The number of insertions so far, which breaks ties.
    count: u64,
    first_client: usize,
    first_reader: usize,
}

impl Agenda {
    pub(crate) fn new(nodes: usize, clients: usize, readers: usize) -> Self {
        let threads = (0..nodes).flat_map(|node| Part::ALL.map(|part| Sleeper::Thread(node, part)));
        let ends = (0..clients).map(Sleeper::Client).chain((0..readers).map(Sleeper::Reader));
        let sleepers: Vec<_> = threads.chain(ends).collect();
        Self {
            alarms: vec![NEVER; 2 * sleepers.len()],
            first_client: sleepers.len() - clients - readers,
            first_reader: sleepers.len() - readers,
            sleepers,
            queue: BinaryHeap::new(),
            events: Vec::new(),
            free: Vec::new(),
            count: 0,
        }
    }

    pub(crate) fn schedule(&mut self, at: Nanos, event: Event) {
        let place = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[place] = Some(event);
        let moment = self.moment(at, place);
        self.queue.push(Reverse(moment));
    }

    /// Sets the wake-up time of `sleeper`, replacing the previous one.
    pub(crate) fn wake(&mut self, sleeper: Sleeper, at: Nanos) {
        let place = match sleeper {
            Sleeper::Thread(node, part) => node * Part::ALL.len() + part as usize,
            Sleeper::Client(client) => self.first_client + client,
            Sleeper::Reader(reader) => self.first_reader + reader,
        };
        let moment = self.moment(at, place);
        self.set(place, moment);
    }

    fn set(&mut self, place: usize, mut moment: u128) {
        let (alarms, mut at) = (&mut self.alarms[..], self.sleepers.len() + place);
        while at > 1 {
            alarms[at] = moment;
            let other = alarms[at ^ 1];
            moment = core::hint::select_unpredictable(other < moment, other, moment);
            at /= 2;
        }
        alarms[1] = moment;
    }

    /// Builds a sort key from the time, the insertion count and the index `place`.
    fn moment(&mut self, at: Nanos, place: usize) -> u128 {
        assert!(place >> PLACE_BITS == 0, "too much is on its way");
        self.count += 1;
        u128::from(at.0) << u64::BITS | u128::from(self.count << PLACE_BITS | place as u64)
    }

    /// Removes and returns the earliest item, with its time.
    pub(crate) fn next(&mut self) -> Option<(Nanos, Next)> {
        let rings = self.alarms[1];
        let arrives = self.queue.peek().map_or(NEVER, |Reverse(moment)| *moment);
        let first = rings.min(arrives);
        let (at, place) = (Nanos((first >> u64::BITS) as u64), first as usize % (1 << PLACE_BITS));
        if rings < arrives {
            self.set(place, NEVER);
            return Some((at, Next::Wakes(self.sleepers[place])));
        }
        self.queue.pop()?;
        self.free.push(place);
        self.events[place].take().map(|event| (at, Next::Event(event)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_and_the_latest_wake_up_time_wins() {
        let mut agenda = Agenda::new(1, 1, 1);
        agenda.schedule(Nanos(7), Event::Start(1));
        agenda.wake(Sleeper::Client(0), Nanos(9));
        agenda.wake(Sleeper::Thread(0, Part::Keeper), Nanos(7));
        agenda.schedule(Nanos(3), Event::Start(2));
        agenda.schedule(Nanos(7), Event::Start(3));
        agenda.wake(Sleeper::Reader(0), Nanos(3));
        agenda.wake(Sleeper::Client(0), Nanos(5));
        let describe = |(at, next): (Nanos, Next)| match next {
            Next::Event(Event::Start(number)) => format!("{at} {number}"),
            next => format!("{at} {next:?}"),
        };
        let order: Vec<_> = core::iter::from_fn(|| agenda.next().map(describe)).collect();
        let wakes = |who: &str| format!("Wakes({who})");
        let expected = [
            "3 2".to_owned(),
            "3 ".to_owned() + &wakes("Reader(0)"),
            "5 ".to_owned() + &wakes("Client(0)"),
            "7 1".to_owned(),
            "7 ".to_owned() + &wakes("Thread(0, Keeper)"),
            "7 3".to_owned(),
        ];
        assert_eq!(order, expected);
    }
}
