//! The orders that a line has sent, and the cancels for which an operator waits, from feature level 10.
//!
//! One rule decides: an answer proves the end only of the order that it names, by an id that belongs to
//! that order alone. In doubt, the register asks for the order's status, and lets that answer decide.
//!
//! This file stores and finds the entries. `requests` enters what the service sends, `answer` finds the
//! order of a venue's message, `order` applies the rule, and `bulk` follows the cancels of many orders.

mod answer;
mod bulk;
mod key;
mod order;
mod requests;
mod waits;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub(in crate::fix::session) use self::answer::Effect;
use self::bulk::{Bulk, Quote};
use self::key::{Key, Keys};
use self::order::Order;
use crate::fix::session::dialling::initiator::COPIES_MAX;
use crate::service::IdentityName;
use crate::typed::{Cx, Machine, Map, OrderedMap};
use quorate_base::frame::levels::Capability;

/// An id that this many entries share identifies none of them.
const HOLDERS_MAX: usize = 16;

crate::state! {
    pub(in crate::fix::session) struct Register {
        /// A line has an entry while the rules of feature level 10 apply to it.
        tallies: Map<IdentityName, Tally>,
        /// The number is the entry's serial.
        entries: Map<(IdentityName, u64), Entry>,
        /// The serials, under [`Tally::line`] and each of their entry's keys.
        index: OrderedMap<(u32, Key, u64), ()>,
        /// The first and the last place of the refused entries that a command has yet to ask about again.
        /// It is empty between transactions below feature level 11.
        reasks: Map<IdentityName, (u64, u64)>,
    }
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Tally {
    /// It stands for the line in the index, because it compares faster than a name. No line has 0.
    line: u32,
    /// The last serial or place.
    clock: u64,
    /// The number of entries on each shelf.
    sizes: [u64; 8],
    /// An order has escaped its cancel, so a new cancel may find it.
    must_repeat: bool,
    /// An entry for which the operator waits has been dropped.
    has_overflowed: bool,
}

#[derive(Clone, Serialize, Deserialize)]
struct Entry {
    /// When it came to its shelf, by [`Tally::clock`].
    place: u64,
    item: Item,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
enum Item {
    Order(Order),
    /// Ids under which the order with this serial is not live, although it may be under others.
    Alias {
        id: Option<String>,
        order_id: Option<String>,
        order: u64,
    },
    Bulk(Bulk),
    Quote(Quote),
}

/// The rules of the cluster's feature level. Stored logs replay by those of their time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::fix::session) enum Rules {
    Level10,
    /// Those of [`Capability::ExactAnswers`]. A command for many orders then also takes several transactions.
    Exact,
}

impl Rules {
    pub(in crate::fix::session) fn of<M: Machine>(cx: &Cx<'_, M>) -> Self {
        if cx.has(Capability::ExactAnswers) { Self::Exact } else { Self::Level10 }
    }
}

/// Each entry is on one shelf. A full shelf drops its oldest entry, so that a flood of one kind
/// displaces no other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Shelf {
    Ended,
    Aliases,
    Quotes,
    Resting,
    Unanswered,
    /// The order has a cancel without an answer, for which no operator waits.
    Followed,
    Awaited,
    /// An operator waits, but no further answer is expected.
    Refused,
}

impl Shelf {
    const fn room(self) -> u64 {
        match self {
            Self::Ended | Self::Quotes => COPIES_MAX / 8,
            Self::Aliases | Self::Resting | Self::Followed => COPIES_MAX,
            Self::Unanswered => 2 * COPIES_MAX,
            Self::Awaited | Self::Refused => 4 * COPIES_MAX,
        }
    }
}

/// A `MsgSeqNum`, and the stream's base, which tells it from the same number before a reset.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::fix::session) struct Number {
    pub(in crate::fix::session) base: u64,
    pub(in crate::fix::session) value: u64,
}

impl Item {
    fn shelf(&self) -> Shelf {
        match self {
            Self::Order(order) => order.shelf(),
            Self::Alias { .. } => Shelf::Aliases,
            Self::Bulk(bulk) if bulk.is_refused => Shelf::Refused,
            Self::Bulk(_) => Shelf::Awaited,
            Self::Quote(_) => Shelf::Quotes,
        }
    }
}

impl Entry {
    fn keys(&self) -> Keys {
        let mut keys = Keys::new();
        keys.push(Key::Shelf { shelf: self.item.shelf(), place: self.place });
        match &self.item {
            Item::Order(order) => order.add_keys(&mut keys),
            Item::Alias { id, order_id, .. } => {
                keys.extend(id.as_ref().map(Key::client));
                keys.extend(order_id.as_ref().map(Key::venue));
            }
            Item::Bulk(bulk) => bulk.add_keys(&mut keys),
            Item::Quote(quote) => keys.push(Key::quote(&quote.id)),
        }
        keys
    }
}

/// Keeps each byte as one character, so that a status request can repeat any id exactly.
fn text(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if text.is_ascii() => text.to_owned(),
        _ => bytes.iter().copied().map(char::from).collect(),
    }
}

/// `OrderID` is required in many messages that have no order, and is then `NONE`.
fn order_id(value: Option<&[u8]>) -> Option<String> {
    value.filter(|it| !it.eq_ignore_ascii_case(b"NONE")).map(text)
}

impl Register {
    #[inline]
    pub(in crate::fix::session) fn has(&self, party: IdentityName) -> bool {
        self.tallies.contains_key(&party)
    }

    pub(in crate::fix::session) fn open(&mut self, party: IdentityName) {
        let taken: BTreeSet<_> = self.tallies.values().map(|tally| tally.line).collect();
        let line = (1..u32::MAX).find(|line| !taken.contains(line)).unwrap_or(u32::MAX);
        self.tallies.insert(party, Tally { line, ..Tally::default() });
    }

    pub(in crate::fix::session) fn close(&mut self, party: IdentityName) {
        for serial in self.shelved(party, Shelf::Ended, Shelf::Refused).collect::<Vec<_>>() {
            self.put(party, serial, None);
        }
        self.tallies.remove(&party);
        self.reasks.remove(&party);
    }

    fn tally(&self, party: IdentityName) -> Tally {
        self.tallies.get(&party).copied().unwrap_or_default()
    }

    fn line(&self, party: IdentityName) -> u32 {
        self.tallies.get(&party).map_or(0, |tally| tally.line)
    }

    fn item(&self, party: IdentityName, serial: u64) -> Option<&Item> {
        self.entries.get(&(party, serial)).map(|entry| &entry.item)
    }

    fn order(&self, party: IdentityName, serial: u64) -> Option<&Order> {
        match self.item(party, serial)? {
            Item::Order(order) => Some(order),
            _ => None,
        }
    }

    /// The serials with this key, oldest first.
    fn holders(&self, party: IdentityName, key: Key) -> impl Iterator<Item = u64> {
        let line = self.line(party);
        // An upper bound would take a second search.
        let keys = self.index.range((line, key, 0)..).map(|(found, ())| found);
        keys.take_while(move |found| found.0 == line && found.1 == key).map(|found| found.2)
    }

    fn shelved(
        &self,
        party: IdentityName,
        first: Shelf,
        last: Shelf,
    ) -> impl DoubleEndedIterator<Item = u64> {
        let line = self.line(party);
        let start = (line, Key::Shelf { shelf: first, place: 0 }, 0);
        let end = (line, Key::Shelf { shelf: last, place: u64::MAX }, u64::MAX);
        self.index.range(start..=end).map(|(key, ())| key.2)
    }

    /// The first orders with this key, or with an alias that has it.
    fn orders_with(&self, party: IdentityName, key: Option<Key>) -> Vec<u64> {
        let mut orders = Vec::new();
        let Some(key) = key else { return orders };
        for holder in self.holders(party, key).take(HOLDERS_MAX) {
            let serial = match self.item(party, holder) {
                Some(Item::Order(_)) => holder,
                Some(Item::Alias { order, .. }) if self.order(party, *order).is_some() => *order,
                _ => continue,
            };
            if !orders.contains(&serial) {
                orders.push(serial);
            }
        }
        orders
    }

    fn add(&mut self, party: IdentityName, item: Item) -> u64 {
        let serial = self.tally(party).clock + 1;
        self.put(party, serial, Some(item));
        serial
    }

    /// Replaces or removes an entry, and keeps the index and the sizes in step.
    fn put(&mut self, party: IdentityName, serial: u64, item: Option<Item>) {
        let mut tally = self.tally(party);
        let old = self.entries.get(&(party, serial));
        let old_shelf = old.map(|entry| entry.item.shelf());
        let old_keys = old.map(Entry::keys).unwrap_or_default();
        let new_shelf = item.as_ref().map(Item::shelf);
        let mut place = old.map_or(0, |entry| entry.place);
        if new_shelf != old_shelf {
            tally.clock += 1;
            place = tally.clock;
            if let Some(old_shelf) = old_shelf {
                tally.sizes[old_shelf as usize] -= 1;
            }
            if let Some(new_shelf) = new_shelf {
                tally.sizes[new_shelf as usize] += 1;
            }
            self.tallies.insert(party, tally);
        }
        let entry = item.map(|item| Entry { place, item });
        let keys = entry.as_ref().map(Entry::keys).unwrap_or_default();
        for key in keys.iter().filter(|key| !old_keys.contains(key)) {
            self.index.insert((tally.line, *key, serial), ());
        }
        for key in old_keys.into_iter().filter(|key| !keys.contains(key)) {
            self.index.remove(&(tally.line, key, serial));
        }
        match entry {
            Some(entry) => self.entries.insert((party, serial), entry),
            None => _ = self.entries.remove(&(party, serial)),
        }
        if let Some(new_shelf) = new_shelf.filter(|&it| tally.sizes[it as usize] > it.room()) {
            self.drop_oldest(party, new_shelf);
        }
    }

    /// A later cancel enters a dropped order again, like one from before the upgrade.
    fn drop_oldest(&mut self, party: IdentityName, full: Shelf) {
        let Some(oldest) = self.shelved(party, full, full).next() else { return };
        self.put(party, oldest, None);
        if full >= Shelf::Awaited {
            self.tallies.update(&party, |tally| tally.has_overflowed = true);
        }
    }

    fn change<R>(
        &mut self,
        party: IdentityName,
        serial: u64,
        change: impl FnOnce(&mut Order) -> R,
    ) -> Option<R> {
        let old = self.order(party, serial)?;
        let mut order = old.clone();
        let result = change(&mut order);
        // Most reports of a partial fill end here.
        if order == *old {
            return Some(result);
        }
        if order.take_escape() {
            self.tallies.update(&party, |tally| tally.must_repeat = true);
        }
        let aliases = order.tidy(serial);
        self.put(party, serial, Some(Item::Order(order)));
        for alias in aliases {
            self.add(party, alias);
        }
        Some(result)
    }
}
