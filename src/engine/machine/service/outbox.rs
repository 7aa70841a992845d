//! The unfinished events of a service, as replicated state: numbered from 1, in a bounded queue.
//!
//! An event is kept until a log entry finishes it, so the next leader continues with the rest. An
//! acknowledgement finishes all events up to a number. From feature level 6, the result of a call
//! finishes one event, in any order.

mod hold;
mod senders;
mod slots;

use core::ops::RangeInclusive;
use std::io::{self, Read, Write};

use self::hold::Standing;
use self::senders::Senders;
use self::slots::Slots;
use super::Rejection;
use super::hash::Fingerprint;
use super::image::{read_limit, read_words, require, write_words};
use super::schema::TypeRules;
use quorate_base::frame::levels::Capability;
use quorate_base::limits::{EVENT_BYTES_MAX, EVENTS_DEFAULT, EVENTS_MAX, RAISED_EVENTS_MAX};
use quorate_base::link::EventKey;
use quorate_base::types::{GroupId, SessionId};

/// Every event number.
const ALL: RangeInclusive<u64> = 0..=u64::MAX;

/// One event.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot {
    number: u64,
    /// The id of the term in which it was emitted; 0 below feature level 6.
    origin: u64,
    standing: Standing,
    /// The session whose entry emitted it, unless it was restored from a snapshot. Not replicated.
    sender: SessionId,
    length: u16,
    bytes: [u8; EVENT_BYTES_MAX],
}

impl Slot {
    fn zeroed(number: u64, origin: u64, length: usize) -> Self {
        Self {
            number,
            origin,
            standing: Standing::Free,
            sender: senders::UNKNOWN,
            length: length as u16,
            bytes: [0; EVENT_BYTES_MAX],
        }
    }
    fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }
    /// Changes [`Outbox::finished`] when a result finishes this event.
    fn mark(&self) -> u64 {
        Fingerprint::new(0xCA11).word(self.number).finish()
    }
}

/// Events that were not delivered yet, as far as the log knows. Reserved memory is touched
/// only when used.
#[derive(Debug)]
pub struct Outbox {
    /// The unfinished events, by rising number.
    slots: Slots,
    /// The limit that was given to [`Outbox::new`].
    base_max: usize,
    /// The limit in force.
    limit: usize,
    /// The limit from feature level 8, which log entries may have raised.
    raised_max: usize,
    /// The highest value that `raised_max` may get on this node.
    room: usize,
    /// The feature level in force.
    pub(super) level: u64,
    /// New events without a key of their own are held.
    is_holding: bool,
    /// How many of `slots` are held.
    held: u64,
    senders: Senders,
    /// The [`Slot::origin`] of new events.
    origin: u64,
    /// Identifies the set of all events that a result has finished.
    finished: u64,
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
    /// How many results were rejected, and the last one's event and cause. Not replicated.
    rejected: Option<(u64, u64, Rejection)>,
    /// Kept here because a `Context` reaches it without growing, and `Effects` cannot gain a field.
    pub(crate) type_rules: TypeRules,
}

/// Only the standard limit is raised. Any other one belongs to a test that wants to reach it.
fn initial_limit(base_max: usize, level: u64) -> usize {
    if base_max != EVENTS_MAX || !Capability::RaisedEventQueue.is_enabled_at(level) {
        base_max
    } else if Capability::LargeEventQueue.is_enabled_at(level) {
        EVENTS_DEFAULT
    } else {
        RAISED_EVENTS_MAX
    }
}

impl Clone for Outbox {
    /// The copy reserves as much memory as a new one.
    fn clone(&self) -> Self {
        self.copy_with_room(initial_limit(self.base_max, Capability::RaisedEventQueue.level()))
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
        let reserved = initial_limit(events_max, Capability::RaisedEventQueue.level());
        let raised_max = initial_limit(events_max, Capability::LargeEventQueue.level());
        Self {
            slots: Slots::new(reserved),
            base_max: events_max,
            limit: events_max,
            raised_max,
            room: raised_max,
            level: 0,
            is_holding: false,
            held: 0,
            senders: Senders::new(reserved),
            origin: 0,
            finished: 0,
            rejected: None,
            last: 0,
            hash: 0,
            before: (0, 0),
            burst: 0,
            dropped: None,
            type_rules: TypeRules::default(),
        }
    }
    fn copy_with_room(&self, room: usize) -> Self {
        let slots = self.slots.copy_with_room(room);
        let mut senders = self.senders.clone();
        senders.reserve(room);
        Self { slots, senders, type_rules: self.type_rules.clone(), ..*self }
    }
    /// Reserves memory for the whole room. It is new memory, because growing a locked block touches it.
    pub(crate) fn reserve(&mut self) {
        *self = self.copy_with_room(self.room);
    }
    /// Selects the limit and the image of a feature level. Lower it only before a restore.
    pub(crate) fn use_level(&mut self, level: u64) {
        self.level = level;
        let is_large = Capability::LargeEventQueue.is_enabled_at(level);
        self.limit = if is_large { self.raised_max } else { initial_limit(self.base_max, level) };
    }
    /// The limit from feature level 8, and the room for it.
    pub(crate) fn limit_and_room(&self) -> (usize, usize) {
        (self.raised_max, self.room)
    }
    /// Changes that limit within the room. Lower it only before a restore.
    pub(crate) fn set_limit(&mut self, limit: usize) {
        self.raised_max = limit;
        self.use_level(self.level);
    }
    pub(crate) fn raise_room(&mut self, room: usize) {
        self.room = self.room.max(room);
    }
    fn takes_results(&self) -> bool {
        Capability::Calls.is_enabled_at(self.level)
    }
    fn can_hold(&self) -> bool {
        Capability::HeldCalls.is_enabled_at(self.level)
    }
    pub(crate) fn set_origin(&mut self, origin: u64) {
        self.origin = origin;
    }
    /// Everything through this number is finished.
    #[must_use]
    pub fn cursor(&self) -> u64 {
        self.slots.first().map_or(self.last, |slot| slot.number - 1)
    }
    /// The number of unfinished events.
    #[must_use]
    pub fn waiting(&self) -> u64 {
        self.slots.count() as u64
    }
    /// The first unfinished event after `number`: its number, key and bytes.
    #[doc(hidden)]
    #[must_use]
    pub fn event_after(&self, number: u64, group: GroupId) -> Option<(u64, EventKey, &[u8])> {
        let slot = self.slots.starting_at(number.checked_add(1)?).next()?;
        if let Standing::Keyed(key) = slot.standing {
            let key = EventKey::chosen(u128::from_le_bytes(key), slot.number);
            return Some((slot.number, key, slot.bytes()));
        }
        let origin = match slot.origin {
            // Older images have no origins, and every node must find the same key.
            0 => Fingerprint::new(group.0).bytes(slot.bytes()).finish(),
            origin => origin,
        };
        Some((slot.number, EventKey::new(origin, slot.number), slot.bytes()))
    }
    /// Removes one event, and returns it unless it was finished before.
    pub(crate) fn finish(&mut self, number: u64) -> Option<Slot> {
        let slot = *self.slots.get(number)?;
        self.remove(&(number..=number));
        self.finished ^= slot.mark();
        Some(slot)
    }
    /// Undoes [`Outbox::finish`].
    pub(crate) fn reopen(&mut self, slot: &Slot) {
        self.insert(slot);
        self.finished ^= slot.mark();
    }
    fn insert(&mut self, slot: &Slot) {
        self.slots.insert(slot);
        self.senders.add(slot.sender);
        self.held += u64::from(slot.standing == Standing::Held);
    }

    fn remove(&mut self, numbers: &RangeInclusive<u64>) {
        self.slots.retain(numbers, |slot| {
            self.senders.remove(slot.sender);
            self.held -= u64::from(slot.standing == Standing::Held);
            false
        });
    }

    /// The unfinished events that `session` has emitted. Timers and results have the session 0.
    #[doc(hidden)]
    #[must_use]
    pub fn waiting_from(&self, session: SessionId) -> u64 {
        self.senders.count(session).into()
    }

    pub(crate) fn count_rejected(&mut self, number: u64, why: Rejection) {
        self.rejected = Some((self.rejected.map_or(1, |(count, ..)| count + 1), number, why));
    }
    /// How many results this copy of the state has rejected, and the last one's event and cause.
    #[doc(hidden)]
    #[must_use]
    pub fn rejected_results(&self) -> Option<(u64, u64, Rejection)> {
        self.rejected
    }
    /// Number of the last event; 0 before the first.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.last
    }
    /// The event of this number, if it is kept.
    #[must_use]
    pub fn event(&self, number: u64) -> Option<&[u8]> {
        self.slots.get(number).map(Slot::bytes)
    }
    /// Puts an event at the end; returns its number.
    ///
    /// # Errors
    /// [`Rejection::EVENTS_FULL`] when nobody takes them, [`Rejection::EVENT_TOO_LONG`].
    pub fn emit(&mut self, bytes: &[u8]) -> Result<u64, Rejection> {
        self.emit_from(SessionId(0), None, bytes)
    }

    /// The service's own `key` counts from feature level 7, because older images cannot store it.
    pub(crate) fn emit_from(
        &mut self,
        sender: SessionId,
        key: Option<u128>,
        bytes: &[u8],
    ) -> Result<u64, Rejection> {
        if bytes.len() > EVENT_BYTES_MAX {
            return Err(Rejection::EVENT_TOO_LONG);
        }
        if self.slots.count() >= self.limit {
            return Err(Rejection::EVENTS_FULL);
        }
        self.last += 1;
        self.burst = self.burst.max(self.last - self.before.0);
        let mut slot = Slot::zeroed(self.last, self.origin, bytes.len());
        slot.bytes[..bytes.len()].copy_from_slice(bytes);
        slot.sender = sender;
        if let Some(key) = key.filter(|_| self.can_hold()).map(u128::to_le_bytes) {
            slot.standing = Standing::Keyed(key);
            self.hash = Fingerprint::new(self.hash).bytes(&key).finish();
        } else if self.is_holding {
            slot.standing = Standing::Held;
        }
        self.insert(&slot);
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
        self.remove(&(0..=number));
    }

    /// A unit begins.
    #[inline]
    pub fn begin(&mut self) {
        self.before = (self.last, self.hash);
    }
    /// The unit leaves no trace.
    pub fn roll_back(&mut self) {
        if self.last > self.before.0 {
            self.remove(&(self.before.0 + 1..=self.last));
        }
        (self.last, self.hash) = self.before;
    }
    /// Fingerprint of it.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let hash = Fingerprint::new(self.hash ^ self.finished).word(self.cursor()).word(self.last);
        if self.is_holding { hash.word(self.held).finish() } else { hash.finish() }
    }
    /// Writes `events_max u64 | event_bytes_max u64 | cursor u64 | last u64 | hash u64 | each since the cursor: length u64,
    /// bytes`. From feature level 6, `origin u64 | finished u64 | count u64` follow the hash, and each unfinished event starts
    /// with `number u64 | origin u64`. From level 7, the hold follows the events.
    ///
    /// # Errors
    /// The writer's.
    pub fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.base_max as u64, EVENT_BYTES_MAX as u64])?;
        write_words(writer, &[self.cursor(), self.last, self.hash])?;
        if self.takes_results() {
            write_words(writer, &[self.origin, self.finished, self.waiting()])?;
        }
        for slot in self.slots.starting_at(0) {
            if self.takes_results() {
                write_words(writer, &[slot.number, slot.origin])?;
            }
            write_words(writer, &[slot.length.into()])?;
            writer.write_all(slot.bytes())?;
        }
        if self.can_hold() {
            self.snapshot_hold(writer)?;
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
        require(cursor <= last, "event cursor", cursor)?;
        let [origin, finished, count] =
            if self.takes_results() { read_words(reader)? } else { [0, 0, last - cursor] };
        require(count <= self.capacity().min(last - cursor), "event cursor", cursor)?;
        (self.last, self.hash, self.origin, self.finished) = (last, hash, origin, finished);
        self.remove(&ALL);
        self.is_holding = false;
        let mut previous = cursor;
        for _ in 0..count {
            let [number, origin] =
                if self.takes_results() { read_words(reader)? } else { [previous + 1, 0] };
            require(previous < number && number <= last, "event number", number)?;
            previous = number;
            let [length] = read_words(reader)?;
            require(length <= EVENT_BYTES_MAX as u64, "event length", length)?;
            let mut slot = Slot::zeroed(number, origin, length as usize);
            reader.read_exact(&mut slot.bytes[..length as usize])?;
            self.insert(&slot);
        }
        require(self.cursor() == cursor, "event cursor", cursor)?;
        if self.can_hold() {
            self.restore_hold(reader)?;
        }
        self.begin();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::frame::levels::LEVEL_5;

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
        outbox.use_level(LEVEL_5);
        let mut outbox = outbox.clone();
        let reserved = outbox.slots.reserved();
        while outbox.emit(b"after").is_ok() {}
        assert_eq!((outbox.last(), outbox.slots.reserved()), (RAISED_EVENTS_MAX as u64, reserved));
        assert_eq!(outbox.event(1), Some(&b"before"[..]));

        let (mut image, mut other) = (Vec::new(), Outbox::default());
        outbox.snapshot(&mut image).expect("memory takes it");
        assert!(other.restore(&mut &image[..]).is_err());
        other.use_level(LEVEL_5);
        other.restore(&mut &image[..]).expect("it has room");
        assert_eq!(other.event(outbox.last()), Some(&b"after"[..]));
    }

    #[test]
    fn only_the_copy_that_asks_reserves_the_whole_room() {
        let mut outbox = Outbox::default();
        outbox.emit(b"before").expect("there is room");
        outbox.raise_room(600_000);
        assert_eq!(outbox.slots.reserved(), [RAISED_EVENTS_MAX; 2]);
        outbox.reserve();
        assert_eq!(outbox.slots.reserved(), [600_000; 2]);
        assert_eq!(outbox.event(1), Some(&b"before"[..]));
        assert_eq!(outbox.clone().slots.reserved(), [RAISED_EVENTS_MAX; 2]);
        for (level, limit) in [(4, 4096), (7, 65_536), (8, 524_288)] {
            outbox.use_level(level);
            assert_eq!(outbox.capacity(), limit);
        }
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
