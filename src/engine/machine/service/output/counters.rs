//! The table of streams and their last message numbers.

use std::io::{self, Read, Write};

use super::Reserved;
use crate::service::hash::Fingerprint;
use crate::service::image::{ImageError, read_words, require, write_words};
use quorate_base::frame::output::{NAME_BYTES, StreamName};
use quorate_base::limits::{LOG_MAX, STREAMS_MAX};

/// At most half of the slots are used, so probing always ends.
const SLOTS: usize = 2 * STREAMS_MAX;
const _: () = assert!(SLOTS.is_power_of_two() && STREAMS_MAX < u16::MAX as usize);

/// Streams in the order of their first messages. Only the newest can be removed, which leaves no
/// hole in a probe sequence.
#[derive(Clone, Debug)]
pub(super) struct Counters {
    names: Reserved<StreamName>,
    last: Reserved<u64>,
    /// A hash table with linear probing. A slot holds a stream's index plus one, or 0.
    slots: Box<[u16]>,
    /// The wrapping sum of each stream's last number times the hash of its name.
    sum: u64,
    selected: Selected,
}

/// The stream that [`Counters::advance`] counts. The default has a name that no stream can have.
#[derive(Clone, Copy, Debug, Default)]
struct Selected {
    name: [u8; NAME_BYTES],
    index: u32,
    weight: u64,
}

impl Counters {
    pub(super) fn new() -> Self {
        let (names, last) = (Reserved::new(STREAMS_MAX), Reserved::new(STREAMS_MAX));
        let slots = vec![0; SLOTS].into_boxed_slice();
        Self { names, last, slots, sum: 0, selected: Selected::default() }
    }

    #[inline]
    pub(super) fn count(&self) -> usize {
        self.names.0.len()
    }

    pub(super) fn name(&self, index: u32) -> StreamName {
        self.names.0[index as usize]
    }

    #[inline]
    pub(super) fn names(&self) -> &[StreamName] {
        &self.names.0
    }

    pub(super) fn last(&self) -> &[u64] {
        &self.last.0
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (StreamName, u64)> {
        self.names.0.iter().copied().zip(self.last.0.iter().copied())
    }

    pub(super) fn find(&self, name: StreamName) -> Option<u32> {
        u32::from(self.slots[self.slot(name, weight(name))]).checked_sub(1)
    }

    #[inline(always)]
    pub(super) fn is_selected(&self, name: &StreamName) -> bool {
        self.selected.name == name.to_bytes()
    }

    /// Selects a stream, and adds it if it is new. Returns `None` if the table is too full for that.
    #[inline(always)]
    pub(super) fn select(&mut self, name: StreamName) -> Option<()> {
        let weight = weight(name);
        let slot = self.slot(name, weight);
        if self.slots[slot] == 0 {
            if self.count() == STREAMS_MAX {
                return None;
            }
            self.names.0.push(name);
            self.last.0.push(0);
            self.slots[slot] = self.count() as u16;
        }
        let index = u32::from(self.slots[slot] - 1);
        self.selected = Selected { name: name.to_bytes(), index, weight };
        Some(())
    }

    /// Counts one more message of the selected stream. Returns the stream's index and the message's
    /// number.
    #[inline(always)]
    pub(super) fn advance(&mut self) -> (u32, u64) {
        (self.selected.index, self.add(1))
    }

    /// Undoes one [`Counters::advance`].
    pub(super) fn undo_advance(&mut self, index: u32) {
        self.last.0[index as usize] -= 1;
        self.sum = self.sum.wrapping_sub(weight(self.name(index)));
    }

    /// Removes all but the first `count` streams.
    pub(super) fn truncate(&mut self, count: usize) {
        for index in (count..self.count()).rev() {
            let name = self.names.0[index];
            self.slots[self.slot(name, weight(name))] = 0;
            self.sum = self.sum.wrapping_sub(weight(name).wrapping_mul(self.last.0[index]));
        }
        self.names.0.truncate(count);
        self.last.0.truncate(count);
        if self.selected.index as usize >= count {
            self.selected = Selected::default();
        }
    }

    pub(super) fn hash(&self) -> u64 {
        Fingerprint::new(self.sum).word(self.count() as u64).finish()
    }

    /// Writes `count u64`, and for each stream `name 32 bytes | last number u64`.
    pub(super) fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.count() as u64])?;
        self.iter().try_for_each(|(name, last)| {
            writer.write_all(&name.to_bytes())?;
            write_words(writer, &[last])
        })
    }

    /// Fills an empty table.
    pub(super) fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let [count] = read_words(reader)?;
        require(count <= STREAMS_MAX as u64, "stream count", count)?;
        // The output store adds up the numbers of all streams, so the limit is on their sum.
        let mut room = LOG_MAX;
        for index in 0..count {
            let mut name = [0; NAME_BYTES];
            reader.read_exact(&mut name)?;
            let name = StreamName::from_bytes(name).filter(|name| self.find(*name).is_none());
            let name = name.ok_or(ImageError::Field { name: "name of stream", found: index })?;
            let [last] = read_words(reader)?;
            require((1..room).contains(&last), "message number", last)?;
            room -= last;
            self.select(name).expect("the count was checked");
            self.add(last);
        }
        // The name has not been through the checks for publishing.
        self.selected = Selected::default();
        Ok(())
    }

    #[inline(always)]
    fn add(&mut self, messages: u64) -> u64 {
        let last = &mut self.last.0[self.selected.index as usize];
        *last += messages;
        self.sum = self.sum.wrapping_add(self.selected.weight.wrapping_mul(messages));
        *last
    }

    /// The slot of `name`, or the vacant slot where it belongs.
    #[inline]
    fn slot(&self, name: StreamName, weight: u64) -> usize {
        let mut at = (weight >> 32) as usize % SLOTS;
        while self.slots[at] != 0 && self.names.0[usize::from(self.slots[at] - 1)] != name {
            at = (at + 1) % SLOTS;
        }
        at
    }
}

/// The hash of a name. It is odd, so that every change of a counter changes the sum.
#[inline]
fn weight(name: StreamName) -> u64 {
    let bytes = name.to_bytes();
    let (words, _) = bytes.as_chunks::<8>();
    let word = |at: usize| u64::from_le_bytes(words[at]);
    Fingerprint::new(0x57EA).pair(word(0), word(1)).pair(word(2), word(3)).finish() | 1
}
