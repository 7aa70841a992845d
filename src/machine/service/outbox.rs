//! Events of a service for the outside, as replicated state: those since the cursor, numbered from 1, in a bounded ring.
//!
//! They are kept until an entry of the log says that they were delivered, so whoever leads next goes on there.

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use super::Rejection;
use super::hash::Fingerprint;
use super::image::{read_limit, read_words, require, write_words};
use super::schema::TypeRules;
use quorate_base::limits::{EVENT_BYTES_MAX, EVENTS_MAX, RAISED_EVENTS_MAX};

/// One event.
#[derive(Clone, Copy, Debug)]
struct Slot {
    length: u16,
    bytes: [u8; EVENT_BYTES_MAX],
}

impl Slot {
    fn zeroed(length: usize) -> Self {
        Self { length: length as u16, bytes: [0; EVENT_BYTES_MAX] }
    }
}

/// Events that were not delivered yet, as far as the log knows. Memory for the raised limit is
/// reserved at once, but touched only when used.
#[derive(Debug)]
pub struct Outbox {
    /// The events after the cursor.
    slots: VecDeque<Slot>,
    /// The limit that was given to [`Outbox::new`].
    base_max: usize,
    /// The limit in force.
    limit: usize,
    /// Everything through this number was delivered.
    cursor: u64,
    /// Number of the last one.
    last: u64,
    /// Of all there ever were, in their order.
    hash: u64,
    /// `last` and `hash` when the unit began.
    before: (u64, u64),
    /// The most events of one transaction since [`Outbox::take_burst`]. Not replicated.
    burst: u64,
    /// How many hooks have overlooked a refused call, and the last cause. Not replicated.
    pub dropped: Option<(u64, Rejection)>,
    /// Kept here because a `Context` reaches it without growing, and `Effects` cannot gain a field.
    pub(crate) type_rules: TypeRules,
}

/// Only the standard limit is raised. Any other one belongs to a test that wants to reach it.
fn limit(base_max: usize, raised: bool) -> usize {
    if raised && base_max == EVENTS_MAX { RAISED_EVENTS_MAX } else { base_max }
}

impl Clone for Outbox {
    /// A derived copy would lose the reserved memory.
    fn clone(&self) -> Self {
        let mut slots = VecDeque::with_capacity(limit(self.base_max, true));
        slots.extend(&self.slots);
        Self { slots, type_rules: self.type_rules.clone(), ..*self }
    }
}

impl Default for Outbox {
    fn default() -> Self {
        Self::new(EVENTS_MAX)
    }
}

impl Outbox {
    /// An empty one for `events_max` events, a power of two; all of its memory allocated.
    #[must_use]
    pub fn new(events_max: usize) -> Self {
        assert!(events_max.is_power_of_two(), "events_max");
        Self {
            slots: VecDeque::with_capacity(limit(events_max, true)),
            base_max: events_max,
            limit: events_max,
            cursor: 0,
            last: 0,
            hash: 0,
            before: (0, 0),
            burst: 0,
            dropped: None,
            type_rules: TypeRules::default(),
        }
    }
    /// Selects the limit of feature level 5, or the one below it. Lower it only before a restore.
    pub(crate) fn use_raised_limit(&mut self, raised: bool) {
        self.limit = limit(self.base_max, raised);
    }
    /// Everything through this number was delivered.
    #[must_use]
    pub fn cursor(&self) -> u64 {
        self.cursor
    }
    /// Number of the last event; 0 before the first.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.last
    }
    /// The event of this number, if it is kept.
    #[must_use]
    pub fn event(&self, number: u64) -> Option<&[u8]> {
        let slot = self.slots.get(number.checked_sub(self.cursor)?.checked_sub(1)? as usize)?;
        Some(&slot.bytes[..usize::from(slot.length)])
    }
    /// Puts an event at the end; returns its number.
    ///
    /// # Errors
    /// [`Rejection::EVENTS_FULL`] when nobody takes them, [`Rejection::EVENT_TOO_LONG`].
    pub fn emit(&mut self, bytes: &[u8]) -> Result<u64, Rejection> {
        if bytes.len() > EVENT_BYTES_MAX {
            return Err(Rejection::EVENT_TOO_LONG);
        }
        if self.slots.len() >= self.limit {
            return Err(Rejection::EVENTS_FULL);
        }
        self.last += 1;
        self.burst = self.burst.max(self.last - self.before.0);
        let mut slot = Slot::zeroed(bytes.len());
        slot.bytes[..bytes.len()].copy_from_slice(bytes);
        self.slots.push_back(slot);
        self.hash = Fingerprint::new(self.hash).word(self.last).bytes(bytes).finish();
        Ok(self.last)
    }
    #[must_use]
    pub fn capacity(&self) -> u64 {
        self.limit as u64
    }
    /// Returns the most events that one transaction has emitted since the previous call.
    pub(crate) fn take_burst(&mut self) -> u64 {
        core::mem::take(&mut self.burst)
    }
    /// Everything through `number` was delivered; never more than there is, never back.
    pub fn delivered(&mut self, number: u64) {
        let cursor = number.clamp(self.cursor, self.last);
        if cursor == self.last {
            // This also returns to the start of the memory, so that little of it is ever touched.
            self.slots.clear();
        } else {
            self.slots.drain(..(cursor - self.cursor) as usize);
        }
        self.cursor = cursor;
    }
    /// A unit begins.
    #[inline]
    pub fn begin(&mut self) {
        self.before = (self.last, self.hash);
    }
    /// The unit leaves no trace.
    pub fn roll_back(&mut self) {
        (self.last, self.hash) = self.before;
        self.slots.truncate(self.last.saturating_sub(self.cursor) as usize);
    }
    /// Fingerprint of it.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        Fingerprint::new(self.hash).word(self.cursor).word(self.last).finish()
    }
    /// Writes `events_max u64 | event_bytes_max u64 | cursor u64 | last u64 | hash u64 | each since the cursor: length u64,
    /// bytes`.
    ///
    /// # Errors
    /// The writer's.
    pub fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.base_max as u64, EVENT_BYTES_MAX as u64])?;
        write_words(writer, &[self.cursor, self.last, self.hash])?;
        let events = (self.cursor + 1..=self.last).filter_map(|number| self.event(number));
        for event in events {
            write_words(writer, &[event.len() as u64])?;
            writer.write_all(event)?;
        }
        Ok(())
    }
    /// Replaces all of it by what [`Outbox::snapshot`] wrote.
    ///
    /// # Errors
    /// The reader's, or `InvalidData`.
    pub fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        read_limit(reader, "events_max", self.base_max as u64)?;
        read_limit(reader, "event_bytes_max", EVENT_BYTES_MAX as u64)?;
        let [cursor, last, hash] = read_words(reader)?;
        let kept = last.checked_sub(cursor).filter(|&kept| kept <= self.capacity());
        require(kept.is_some(), "event cursor", cursor)?;
        (self.cursor, self.last, self.hash) = (cursor, last, hash);
        self.slots.clear();
        for _ in cursor..last {
            let [length] = read_words(reader)?;
            require(length <= EVENT_BYTES_MAX as u64, "event length", length)?;
            let mut slot = Slot::zeroed(length as usize);
            reader.read_exact(&mut slot.bytes[..length as usize])?;
            self.slots.push_back(slot);
        }
        self.begin();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_numbered_kept_in_order_and_go_at_the_cursor() {
        let mut outbox = Outbox::default();
        for number in 1..=EVENTS_MAX as u64 {
            assert_eq!(outbox.emit(&number.to_le_bytes()), Ok(number));
        }
        assert_eq!(outbox.emit(b"one more"), Err(Rejection::EVENTS_FULL));
        outbox.delivered(10);
        outbox.delivered(3);
        assert_eq!((outbox.cursor(), outbox.event(10)), (10, None));
        assert_eq!(outbox.event(11), Some(&11u64.to_le_bytes()[..]));
        assert_eq!(outbox.emit(b"one more"), Ok(EVENTS_MAX as u64 + 1));
        outbox.delivered(u64::MAX);
        assert_eq!(outbox.cursor(), outbox.last());
        let long = [0; EVENT_BYTES_MAX + 1];
        assert_eq!(outbox.emit(&long), Err(Rejection::EVENT_TOO_LONG));
    }

    #[test]
    fn the_raised_limit_keeps_earlier_events_and_needs_no_allocation_in_a_copy() {
        let mut outbox = Outbox::default();
        outbox.emit(b"before").expect("there is room");
        outbox.use_raised_limit(true);
        let mut outbox = outbox.clone();
        let reserved = outbox.slots.capacity();
        while outbox.emit(b"after").is_ok() {}
        assert_eq!((outbox.last(), outbox.slots.capacity()), (RAISED_EVENTS_MAX as u64, reserved));
        assert_eq!(outbox.event(1), Some(&b"before"[..]));

        let (mut image, mut other) = (Vec::new(), Outbox::default());
        outbox.snapshot(&mut image).expect("memory takes it");
        assert!(other.restore(&mut &image[..]).is_err());
        other.use_raised_limit(true);
        other.restore(&mut &image[..]).expect("it has room");
        assert_eq!(other.event(outbox.last()), Some(&b"after"[..]));
    }

    #[test]
    fn a_unit_undone_leaves_no_trace_and_an_image_brings_all_of_it_back() {
        let mut outbox = Outbox::default();
        outbox.emit(b"first").expect("there is room");
        outbox.emit(b"second").expect("there is room");
        outbox.delivered(1);
        let hash = outbox.state_hash();
        outbox.begin();
        outbox.emit(b"third").expect("there is room");
        assert_ne!(outbox.state_hash(), hash);
        outbox.roll_back();
        assert_eq!((outbox.state_hash(), outbox.last(), outbox.event(3)), (hash, 2, None));
        let mut bytes = Vec::new();
        outbox.snapshot(&mut bytes).expect("memory takes it");
        let mut other = Outbox::default();
        other.restore(&mut &bytes[..]).expect("it is one");
        assert_eq!((other.state_hash(), other.event(2)), (hash, Some(&b"second"[..])));
        assert!(other.restore(&mut &bytes[..bytes.len() - 1]).is_err());
    }
}
