//! What happens next: what is on its way, and who wakes up by itself.
//!
//! Nearly all that happens is that somebody wakes up, and most alarms are set anew before they ring. So each sleeper has one
//! alarm, which costs nothing to move, and only what is on its way is kept in order.

use core::cmp::Reverse;
use std::collections::BinaryHeap;

use super::machine::Part;
use super::world::Event;
use crate::types::Nanos;

/// An alarm that is not set.
const NEVER: u128 = u128::MAX;

/// Who wakes up by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Sleeper {
    Thread(usize, Part),
    Client(usize),
    Reader(usize),
}

/// Something that happens.
#[derive(Debug)]
pub(super) enum Next {
    Wakes(Sleeper),
    Event(Event),
}

/// All that will happen. Of several things at one moment the first that was put down comes first.
#[derive(Debug)]
pub(super) struct Agenda {
    /// Threads, clients, readers.
    sleepers: Vec<Sleeper>,
    alarms: Vec<u128>,
    /// Moments, and where it is kept what happens then: a queue moves its entries all the time.
    queue: BinaryHeap<Reverse<(u128, usize)>>,
    events: Vec<Option<Event>>,
    free: Vec<usize>,
    /// Things put down so far.
    count: u64,
    first_client: usize,
    first_reader: usize,
}

impl Agenda {
    pub(super) fn new(nodes: usize, clients: usize, readers: usize) -> Self {
        let threads = (0..nodes).flat_map(|node| Part::ALL.map(|part| Sleeper::Thread(node, part)));
        let ends = (0..clients).map(Sleeper::Client).chain((0..readers).map(Sleeper::Reader));
        let sleepers: Vec<_> = threads.chain(ends).collect();
        Self {
            alarms: vec![NEVER; sleepers.len()],
            first_client: sleepers.len() - clients - readers,
            first_reader: sleepers.len() - readers,
            sleepers,
            queue: BinaryHeap::new(),
            events: Vec::new(),
            free: Vec::new(),
            count: 0,
        }
    }

    /// `event` happens at `at`.
    pub(super) fn schedule(&mut self, at: Nanos, event: Event) {
        let place = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[place] = Some(event);
        let moment = self.moment(at);
        self.queue.push(Reverse((moment, place)));
    }

    /// `sleeper` wakes up at `at`, and no longer when it would have.
    pub(super) fn wake(&mut self, sleeper: Sleeper, at: Nanos) {
        let place = match sleeper {
            Sleeper::Thread(node, part) => node * Part::ALL.len() + part as usize,
            Sleeper::Client(client) => self.first_client + client,
            Sleeper::Reader(reader) => self.first_reader + reader,
        };
        self.alarms[place] = self.moment(at);
    }

    /// A moment at `at` that is behind all others there.
    fn moment(&mut self, at: Nanos) -> u128 {
        self.count += 1;
        u128::from(at.0) << u64::BITS | u128::from(self.count)
    }

    /// What happens next, and when.
    pub(super) fn next(&mut self) -> Option<(Nanos, Next)> {
        // Asked for all that happens. Without optimisation each call counts, and an iterator makes some for each alarm.
        let (alarms, mut first, mut place) = (&self.alarms[..], 0, 1);
        let mut rings = alarms[0];
        while place < alarms.len() {
            if alarms[place] < rings {
                (first, rings) = (place, alarms[place]);
            }
            place += 1;
        }
        let arrives = self.queue.peek().map_or(NEVER, |Reverse((moment, _))| *moment);
        let at = Nanos((rings.min(arrives) >> u64::BITS) as u64);
        if rings < arrives {
            self.alarms[first] = NEVER;
            return Some((at, Next::Wakes(self.sleepers[first])));
        }
        let Reverse((_, place)) = self.queue.pop()?;
        self.free.push(place);
        self.events[place].take().map(|event| (at, Next::Event(event)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn things_happen_in_order_and_an_alarm_rings_when_it_was_set_last() {
        let mut agenda = Agenda::new(1, 1, 1);
        agenda.schedule(Nanos(7), Event::Start(1));
        agenda.wake(Sleeper::Client(0), Nanos(9));
        agenda.wake(Sleeper::Thread(0, Part::Keeper), Nanos(7));
        agenda.schedule(Nanos(3), Event::Start(2));
        agenda.schedule(Nanos(7), Event::Start(3));
        agenda.wake(Sleeper::Reader(0), Nanos(3));
        agenda.wake(Sleeper::Client(0), Nanos(5));
        let told = |(at, next): (Nanos, Next)| match next {
            Next::Event(Event::Start(number)) => format!("{at} {number}"),
            next => format!("{at} {next:?}"),
        };
        let order: Vec<_> = core::iter::from_fn(|| agenda.next().map(told)).collect();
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
