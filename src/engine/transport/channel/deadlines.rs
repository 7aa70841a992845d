//! Timers of the client channels: an indexed min-heap with at most one entry per channel,
//! so that a duty cycle visits only the channels that are due. A leader also orders turns with one.

use quorate_base::types::Nanos;

/// Marks a channel that is not in the heap.
const ABSENT: u32 = u32::MAX;

/// The heap. Never allocates after construction.
#[derive(Clone, Debug)]
pub struct Deadlines {
    heap: Vec<(Nanos, u32)>,
    /// Each channel's index in `heap`.
    places: Box<[u32]>,
}

impl Deadlines {
    /// Creates an empty heap for channels numbered below `channels`.
    #[must_use]
    pub fn new(channels: usize) -> Self {
        Self {
            heap: Vec::with_capacity(channels),
            places: vec![ABSENT; channels].into_boxed_slice(),
        }
    }
    /// Schedules `channel` for `due` at the latest. An existing deadline is never postponed: one
    /// spurious wake-up is cheaper than moving the entry on every event.
    #[inline]
    pub fn by(&mut self, channel: u32, due: Nanos) {
        match self.places[channel as usize] {
            ABSENT if due == Nanos(u64::MAX) => {}
            ABSENT => {
                self.heap.push((due, channel));
                self.places[channel as usize] = self.heap.len() as u32 - 1;
                self.rise(self.heap.len() - 1);
            }
            place if due < self.heap[place as usize].0 => {
                self.heap[place as usize].0 = due;
                self.rise(place as usize);
            }
            _ => {}
        }
    }
    #[must_use]
    pub fn contains(&self, channel: u32) -> bool {
        self.places[channel as usize] != ABSENT
    }
    /// The channel at a place below [`Deadlines::len`]. The places have no useful order.
    #[must_use]
    pub fn get(&self, place: usize) -> Option<u32> {
        self.heap.get(place).map(|&(_, channel)| channel)
    }
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.heap.len()
    }
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.heap.is_empty()
    }
    #[inline]
    #[must_use]
    pub fn earliest(&self) -> Option<Nanos> {
        self.heap.first().map(|&(due, _)| due)
    }
    /// Removes and returns the earliest channel, if it is due.
    pub fn pop(&mut self, now: Nanos) -> Option<u32> {
        let &(due, channel) = self.heap.first()?;
        if due > now {
            return None;
        }
        self.remove(channel);
        Some(channel)
    }
    pub fn remove(&mut self, channel: u32) {
        let place = core::mem::replace(&mut self.places[channel as usize], ABSENT);
        if place == ABSENT {
            return;
        }
        let place = place as usize;
        self.heap.swap_remove(place);
        if let Some(&(_, moved)) = self.heap.get(place) {
            self.places[moved as usize] = place as u32;
            self.sink(place);
            self.rise(place);
        }
    }

    fn rise(&mut self, mut place: usize) {
        while place > 0 {
            let parent = (place - 1) / 2;
            if self.heap[parent] <= self.heap[place] {
                break;
            }
            self.swap(parent, place);
            place = parent;
        }
    }
    fn sink(&mut self, mut place: usize) {
        loop {
            let children = 2 * place + 1..(2 * place + 3).min(self.heap.len());
            let Some(least) = children.min_by_key(|&child| self.heap[child]) else { break };
            if self.heap[place] <= self.heap[least] {
                break;
            }
            self.swap(place, least);
            place = least;
        }
    }
    fn swap(&mut self, one: usize, other: usize) {
        self.heap.swap(one, other);
        self.places[self.heap[one].1 as usize] = one as u32;
        self.places[self.heap[other].1 as usize] = other as u32;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(100))]
        #[test]
        fn each_lane_comes_out_once_at_its_earliest_time(
            acts in prop::collection::vec((0_u32..40, 0_u64..1_000, 0_u8..5), 1..200),
        ) {
            let mut deadlines = Deadlines::new(40);
            let mut model: [Option<u64>; 40] = [None; 40];
            for (channel, due, act) in acts {
                match act {
                    0 => {
                        deadlines.remove(channel);
                        model[channel as usize] = None;
                    }
                    1 => while let Some(channel) = deadlines.pop(Nanos(due)) {
                        let expected = model.iter().flatten().min().copied();
                        prop_assert!(expected <= Some(due));
                        prop_assert_eq!(model[channel as usize].take(), expected);
                    },
                    _ => {
                        deadlines.by(channel, Nanos(due));
                        let slot = &mut model[channel as usize];
                        *slot = Some(slot.map_or(due, |before| before.min(due)));
                    }
                }
                let expected = model.iter().flatten().min().copied().map(Nanos);
                prop_assert_eq!(deadlines.earliest(), expected);
            }
        }
    }
}
