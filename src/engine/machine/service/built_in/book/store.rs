//! The orders that rest: by id, by owner, and in price-time order, all in memory that is there from the start.
//!
//! Orders and levels lie in slabs and refer to each other by slot. A side's levels stand in a [`Ladder`].
//! Everything that changes goes through five small
//! steps ([`Store::link`], [`Store::unlink`], [`Store::resize`], [`Store::disown`] and the scalars). Each writes down what
//! undoes it, and undoing them backwards brings every slot back to where it was: an order taken out of a queue keeps its
//! links, which are right again once everything after has been undone.

use super::BookLimits;
use super::command::{LEVELS_FULL, ORDERS_FULL, SESSION_ORDERS_FULL, Side, UNIT_TOO_LARGE};
use super::ladder::{Ladder, Rung};
use super::ranks::Ranks;
use super::vacant::Vacant;
use crate::service::hash::Fingerprint;
use crate::service::index::Index;
use crate::service::{IdentityName, Rejection};
use quorate_base::frame::output::NAME_BYTES;

/// No slot.
pub(super) const NONE: u32 = u32::MAX;

/// A queue keeps at most this many orders outside [`Ranks`], so a short queue pays nothing for it.
const UNRANKED_MAX: u32 = if cfg!(test) { 2 } else { 1024 };

/// [`Order::flags`]: stands for all orders of a level, as seeded.
pub(super) const FLAG_SEEDED: u8 = 0x80;

/// An order: one cache line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(C, align(64))]
pub(super) struct Order {
    pub(super) id: u64,
    /// Session it belongs to; 0: none that is open.
    pub(super) owner: u64,
    /// Counts orders as they come to rest: time priority.
    pub(super) arrival: u64,
    pub(super) price: u64,
    pub(super) size: u32,
    /// A hash of the owner's identity; 0: the owner is anonymous.
    identity: u32,
    level: u32,
    ahead: u32,
    behind: u32,
    owner_ahead: u32,
    owner_behind: u32,
    pub(super) side: Side,
    pub(super) flags: u8,
    /// The order is in [`Ranks`], and so are all behind it. This is not part of the replicated state.
    is_ranked: bool,
}

const _: () = assert!(size_of::<Order>() == 64);

impl Order {
    /// An order that is not in the book yet.
    pub(super) fn new(id: u64, owner: u64, side: Side, price: u64, size: u32, flags: u8) -> Self {
        Self {
            id,
            owner,
            arrival: 0,
            price,
            size,
            identity: 0,
            level: NONE,
            ahead: NONE,
            behind: NONE,
            owner_ahead: NONE,
            owner_behind: NONE,
            side,
            flags,
            is_ranked: false,
        }
    }
    pub(super) fn has_identity(&self) -> bool {
        self.identity != 0
    }
    fn digest(&self) -> u64 {
        let packed = u64::from(self.size) | u64::from(self.flags) << 32 | (self.side as u64) << 40;
        let hash =
            Fingerprint::new(self.id).pair(self.owner, self.arrival).pair(self.price, packed);
        hash.finish() ^ u64::from(self.identity)
    }
}

/// All orders of one price on one side, first come first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Level {
    pub(super) price: u64,
    pub(super) total: u64,
    pub(super) count: u32,
    pub(super) first: u32,
    last: u32,
    /// The root of the queue's trie in [`Ranks`].
    ranked: u32,
}

impl Level {
    const VACANT: Self =
        Self { price: 0, total: 0, count: 0, first: NONE, last: NONE, ranked: NONE };
}

/// What changes besides orders.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Scalars {
    pub(super) next_arrival: u64,
    pub(super) trades: u64,
    pub(super) volume: u64,
    pub(super) last_price: u64,
    /// 0 trading, 1 quoting only, 2 halted.
    pub(super) trading: u8,
}

#[derive(Clone, Debug)]
pub(super) struct Store {
    limits: BookLimits,
    /// The highest limits for which there is memory.
    room: BookLimits,
    orders: Box<[Order]>,
    /// The identity of each slot's order, if it has one. Unused parts are not resident.
    names: Box<[u8]>,
    vacant_orders: Vacant,
    levels: Box<[Level]>,
    vacant_levels: Vacant,
    ladders: [Ladder; 2],
    ranks: Ranks,
    /// The side and slot of the level that changed last, which the book publishes next.
    changed: (Side, u32),
    by_id: Index,
    /// Session to the first of its orders.
    by_owner: Index,
    /// Session to how many of them rest.
    owned: Index,
    pub(super) scalars: Scalars,
    /// Running sum of the orders' digests.
    sum: u64,
    unit: Option<Before>,
    changes: Vec<Change>,
}

/// What was before a unit.
#[derive(Clone, Copy, Debug)]
struct Before {
    scalars: Scalars,
    sum: u64,
}

/// What a step changed, so that it can be undone.
#[derive(Clone, Copy, Debug)]
enum Change {
    /// `name` is what the slot had in [`Store::names`], if the new order has replaced it.
    Linked {
        slot: u32,
        name: Option<[u8; NAME_BYTES]>,
    },
    Unlinked {
        slot: u32,
        order: Order,
    },
    Resized {
        slot: u32,
        size: u32,
    },
}

impl Store {
    /// An empty store.
    pub(super) fn new(limits: BookLimits) -> Self {
        let BookLimits { orders_max, levels_max, changes_max, .. } = limits;
        let ladder = || Ladder::new(levels_max);
        Self {
            limits,
            room: limits,
            orders: vec![Order::new(0, 0, Side::Buy, 0, 0, 0); orders_max].into_boxed_slice(),
            names: vec![0; orders_max * NAME_BYTES].into_boxed_slice(),
            vacant_orders: Vacant::new(orders_max),
            levels: vec![Level::VACANT; 2 * levels_max].into_boxed_slice(),
            vacant_levels: Vacant::new(2 * levels_max),
            ladders: [ladder(), ladder()],
            ranks: Ranks::new(orders_max),
            changed: (Side::Buy, NONE),
            by_id: Index::compact(orders_max),
            by_owner: Index::new(orders_max),
            owned: Index::new(orders_max),
            scalars: Scalars::default(),
            sum: 0,
            unit: None,
            changes: Vec::with_capacity(changes_max),
        }
    }
    /// Removes everything.
    pub(super) fn clear(&mut self) {
        self.vacant_orders.clear();
        self.vacant_levels.clear();
        self.ladders.iter_mut().for_each(Ladder::clear);
        self.ranks.clear();
        self.changed.1 = NONE;
        self.by_id.clear();
        self.by_owner.clear();
        self.owned.clear();
        self.changes.clear();
        (self.scalars, self.sum, self.unit) = (Scalars::default(), 0, None);
    }
    pub(super) fn limits(&self) -> BookLimits {
        self.limits
    }
    pub(super) fn room(&self) -> BookLimits {
        self.room
    }
    /// Allocates memory for these limits, none of which is below the room so far.
    pub(super) fn reserve(&mut self, room: BookLimits) {
        let BookLimits { orders_max, levels_max, changes_max, .. } = room;
        if orders_max > self.room.orders_max {
            let mut names = vec![0; orders_max * NAME_BYTES].into_boxed_slice();
            // Copying the unused names too would make their memory resident.
            for (slot, _) in self.orders.iter().enumerate().filter(|(_, it)| it.has_identity()) {
                let place = slot * NAME_BYTES..(slot + 1) * NAME_BYTES;
                names[place.clone()].copy_from_slice(&self.names[place]);
            }
            self.names = names;
            lengthen(&mut self.orders, orders_max, Order::new(0, 0, Side::Buy, 0, 0, 0));
            for index in [&mut self.by_id, &mut self.by_owner, &mut self.owned] {
                index.reserve(orders_max);
            }
        }
        lengthen(&mut self.levels, 2 * levels_max, Level::VACANT);
        // This also gives a clone the spare capacity that cloning has dropped.
        self.vacant_orders.reserve(orders_max);
        self.ranks.reserve(orders_max);
        self.vacant_levels.reserve(2 * levels_max);
        for ladder in &mut self.ladders {
            ladder.reserve(levels_max);
        }
        self.changes.reserve_exact(changes_max - self.changes.len());
        self.room = room;
    }
    /// Changes the limits within the room, outside a unit. Lower limits empty the store.
    pub(super) fn set_limits(&mut self, limits: BookLimits) {
        let before = core::mem::replace(&mut self.limits, limits);
        if limits.orders_max < before.orders_max || limits.levels_max < before.levels_max {
            self.clear();
        }
        self.vacant_orders.set_limit(limits.orders_max);
        self.vacant_levels.set_limit(2 * limits.levels_max);
    }
    /// Orders that rest.
    pub(super) fn count(&self) -> usize {
        self.by_id.count()
    }
    /// The slot of an order.
    pub(super) fn find(&self, id: u64) -> Option<u32> {
        self.by_id.get(id)
    }
    /// The order in a slot.
    pub(super) fn order(&self, slot: u32) -> &Order {
        &self.orders[slot as usize]
    }
    /// The best level of a side.
    pub(super) fn best(&self, side: Side) -> Option<&Level> {
        self.ladder(side).best().map(|rung| &self.levels[rung.level as usize])
    }
    /// The levels of a side, best first.
    pub(super) fn levels(&self, side: Side) -> impl ExactSizeIterator<Item = &Level> {
        self.ladder(side).iter().map(|rung| &self.levels[rung.level as usize])
    }
    /// The orders of a level, first come first.
    pub(super) fn queue(&self, level: &Level) -> impl Iterator<Item = &Order> {
        core::iter::successors(self.orders.get(level.first as usize), |order| {
            self.orders.get(order.behind as usize)
        })
    }
    /// The identity of the owner of the order in a slot, unless it is anonymous.
    pub(super) fn identity(&self, slot: u32) -> Option<IdentityName> {
        let name = || self.names.as_chunks().0[slot as usize];
        (self.order(slot).identity != 0).then(name).and_then(IdentityName::from_bytes)
    }
    /// The level at a price.
    pub(super) fn level_at(&self, side: Side, price: u64) -> Option<&Level> {
        if let Some(level) = self.levels.get(self.changed.1 as usize)
            && (self.changed.0, level.price) == (side, price)
        {
            return (level.count > 0).then_some(level);
        }
        let (_, level) = self.ladder(side).find(key_of(side, price));
        Some(&self.levels[level? as usize])
    }
    /// The last order at a price.
    pub(super) fn last_at(&self, side: Side, price: u64) -> Option<&Order> {
        self.level_at(side, price).map(|level| self.order(level.last))
    }
    /// Orders in front of this one at its price.
    pub(super) fn ahead_of(&self, slot: u32) -> usize {
        let order = self.order(slot);
        if order.is_ranked {
            let Level { count, ranked, .. } = self.levels[order.level as usize];
            let unranked = count - self.ranks.count(ranked);
            return (unranked + self.ranks.before(ranked, order.arrival)) as usize;
        }
        let ahead = |order: &&Order| {
            #[cfg(test)]
            crate::service::work::add(1);
            self.orders.get(order.ahead as usize)
        };
        core::iter::successors(Some(order), ahead).count() - 1
    }
    /// The first order of a session.
    pub(super) fn first_of(&self, owner: u64) -> Option<u32> {
        self.by_owner.get(owner)
    }
    /// Orders of a session that rest.
    pub(super) fn count_of(&self, owner: u64) -> usize {
        self.owned.get(owner).map_or(0, |count| count as usize)
    }
    /// Fingerprint of all of it.
    pub(super) fn hash(&self) -> u64 {
        let Scalars { next_arrival, trades, volume, last_price, trading } = self.scalars;
        Fingerprint::new(0xB00C)
            .word(self.count() as u64)
            .word(self.sum)
            .word(next_arrival)
            .word(trades)
            .word(volume)
            .word(last_price)
            .word(u64::from(trading))
            .finish()
    }

    /// From here on, changes can be undone.
    pub(super) fn begin(&mut self) {
        self.changes.clear();
        self.unit = Some(Before { scalars: self.scalars, sum: self.sum });
    }
    /// The changes stand.
    pub(super) fn keep(&mut self) {
        self.changes.clear();
        self.unit = None;
    }
    /// Undoes the changes, the last one first.
    pub(super) fn roll_back(&mut self) {
        let Some(before) = self.unit.take() else { return };
        while let Some(change) = self.changes.pop() {
            match change {
                Change::Linked { slot, name } => {
                    self.detach(slot);
                    if let Some(name) = name {
                        self.replace_name(slot, name);
                    }
                }
                Change::Unlinked { slot, order } => self.reattach(slot, order),
                Change::Resized { slot, size } => self.put_size(slot, size),
            }
        }
        self.scalars = before.scalars;
        assert!(self.sum == before.sum, "undoing a unit leaves no trace");
    }
    /// Lets an order rest, last at its price.
    ///
    /// # Errors
    /// [`ORDERS_FULL`], [`SESSION_ORDERS_FULL`], [`LEVELS_FULL`], [`UNIT_TOO_LARGE`]; nothing changed then.
    pub(super) fn link(
        &mut self,
        mut order: Order,
        identity: Option<IdentityName>,
    ) -> Result<(), Rejection> {
        self.check_unit()?;
        if self.vacant_orders.is_empty() {
            return Err(ORDERS_FULL);
        }
        if order.owner != 0 && self.count_of(order.owner) >= self.limits.session_orders_max {
            return Err(SESSION_ORDERS_FULL);
        }
        order.level = self.find_or_add_level(order.side, order.price)?;
        let slot = self.vacant_orders.pop().expect("a slot is vacant");
        order.arrival = self.scalars.next_arrival;
        self.scalars.next_arrival += 1;
        let level = &self.levels[order.level as usize];
        order.is_ranked = level.count >= UNRANKED_MAX || level.ranked != NONE;
        order.ahead = level.last;
        order.behind = NONE;
        let name = identity.map(|identity| {
            order.identity = Fingerprint::new(0).bytes(&identity.to_bytes()).finish() as u32 | 1;
            self.replace_name(slot, identity.to_bytes())
        });
        self.attach(slot, order);
        self.note(Change::Linked { slot, name });
        Ok(())
    }
    /// As [`Store::link`], with the arrival that the order has: for restoring, level by level in the order of arrival.
    pub(super) fn link_restored(
        &mut self,
        order: Order,
        identity: Option<IdentityName>,
    ) -> Result<(), Rejection> {
        let next = core::mem::replace(&mut self.scalars.next_arrival, order.arrival);
        let linked = self.link(order, identity);
        self.scalars.next_arrival = next;
        linked
    }
    /// Takes an order out.
    ///
    /// # Errors
    /// [`UNIT_TOO_LARGE`]; nothing changed then.
    pub(super) fn unlink(&mut self, slot: u32) -> Result<Order, Rejection> {
        self.check_unit()?;
        let order = self.detach(slot);
        self.note(Change::Unlinked { slot, order });
        Ok(order)
    }
    /// Gives an order another size, above 0. Its place in the queue stays.
    ///
    /// # Errors
    /// [`UNIT_TOO_LARGE`]; nothing changed then.
    pub(super) fn resize(&mut self, slot: u32, size: u32) -> Result<(), Rejection> {
        self.check_unit()?;
        self.note(Change::Resized { slot, size: self.order(slot).size });
        self.put_size(slot, size);
        Ok(())
    }
    /// The order belongs to nobody from now on. Outside of units: cannot be undone.
    pub(super) fn disown(&mut self, slot: u32) {
        assert!(self.unit.is_none(), "sessions close between units");
        self.leave_owner(slot);
        let order = &mut self.orders[slot as usize];
        self.sum = self.sum.wrapping_sub(order.digest());
        order.owner = 0;
        self.sum = self.sum.wrapping_add(order.digest());
    }

    fn replace_name(&mut self, slot: u32, name: [u8; NAME_BYTES]) -> [u8; NAME_BYTES] {
        core::mem::replace(&mut self.names.as_chunks_mut().0[slot as usize], name)
    }
    fn check_unit(&self) -> Result<(), Rejection> {
        let fits = self.unit.is_none() || self.changes.len() < self.limits.changes_max;
        if fits { Ok(()) } else { Err(UNIT_TOO_LARGE) }
    }
    fn note(&mut self, change: Change) {
        if self.unit.is_some() {
            self.changes.push(change);
        }
    }
    fn put_size(&mut self, slot: u32, size: u32) {
        let order = &mut self.orders[slot as usize];
        self.sum = self.sum.wrapping_sub(order.digest());
        let level = &mut self.levels[order.level as usize];
        self.changed = (order.side, order.level);
        level.total = level.total - u64::from(order.size) + u64::from(size);
        order.size = size;
        self.sum = self.sum.wrapping_add(order.digest());
    }
    /// Puts an order into a vacant slot that was taken for it, between its neighbours as its links name them.
    fn attach(&mut self, slot: u32, mut order: Order) {
        let level = &mut self.levels[order.level as usize];
        self.changed = (order.side, order.level);
        level.total += u64::from(order.size);
        level.count += 1;
        if order.is_ranked {
            self.ranks.insert(&mut level.ranked, slot, order.arrival, &self.orders);
        }
        match order.ahead {
            NONE => level.first = slot,
            ahead => self.orders[ahead as usize].behind = slot,
        }
        match order.behind {
            NONE => level.last = slot,
            behind => self.orders[behind as usize].ahead = slot,
        }
        (order.owner_ahead, order.owner_behind) = (NONE, NONE);
        if order.owner != 0 {
            self.by_owner.update(order.owner, |first| {
                if let Some(first) = first {
                    order.owner_behind = first;
                    self.orders[first as usize].owner_ahead = slot;
                }
                slot
            });
            self.owned.update(order.owner, |count| count.unwrap_or(0) + 1);
        }
        self.by_id.set(order.id, slot);
        self.sum = self.sum.wrapping_add(order.digest());
        self.orders[slot as usize] = order;
    }
    /// The opposite of [`Store::attach`]; the slot becomes vacant, and the level if it was its last order.
    fn detach(&mut self, slot: u32) -> Order {
        self.leave_owner(slot);
        let order = self.orders[slot as usize];
        let level = &mut self.levels[order.level as usize];
        self.changed = (order.side, order.level);
        level.total -= u64::from(order.size);
        level.count -= 1;
        if order.is_ranked {
            self.ranks.remove(&mut level.ranked, order.arrival);
        }
        match order.ahead {
            NONE => level.first = order.behind,
            ahead => self.orders[ahead as usize].behind = order.behind,
        }
        match order.behind {
            NONE => level.last = order.ahead,
            behind => self.orders[behind as usize].ahead = order.ahead,
        }
        if level.count == 0 {
            self.remove_level(order.side, order.level);
        }
        self.by_id.remove(order.id);
        self.vacant_orders.push(slot);
        self.sum = self.sum.wrapping_sub(order.digest());
        order
    }
    /// Undoes [`Store::unlink`]: the order goes back to its slot and between its neighbours.
    fn reattach(&mut self, slot: u32, mut order: Order) {
        assert!(self.vacant_orders.pop() == Some(slot), "changes are undone in their order");
        let level = self.find_or_add_level(order.side, order.price);
        order.level = level.expect("there was room for it before");
        self.attach(slot, order);
    }
    fn leave_owner(&mut self, slot: u32) {
        let Order { owner, owner_ahead, owner_behind, .. } = self.orders[slot as usize];
        if owner == 0 {
            return;
        }
        if (owner_ahead, owner_behind) == (NONE, NONE) {
            self.owned.remove(owner);
        } else {
            self.owned.update(owner, |count| count.expect("the order is counted") - 1);
        }
        match (owner_ahead, owner_behind) {
            (NONE, NONE) => {
                self.by_owner.remove(owner);
            }
            (NONE, behind) => self.by_owner.set(owner, behind),
            (ahead, behind) => self.orders[ahead as usize].owner_behind = behind,
        }
        if owner_behind != NONE {
            self.orders[owner_behind as usize].owner_ahead = owner_ahead;
        }
    }
    fn find_or_add_level(&mut self, side: Side, price: u64) -> Result<u32, Rejection> {
        let key = key_of(side, price);
        let ladder = &mut self.ladders[side as usize - 1];
        let (at, found) = ladder.find(key);
        if let Some(level) = found {
            return Ok(level);
        }
        if ladder.len() == self.limits.levels_max {
            return Err(LEVELS_FULL);
        }
        let level = self.vacant_levels.pop().expect("as many as both ladders hold");
        ladder.insert(at, Rung { key, level });
        self.levels[level as usize] = Level { price, ..Level::VACANT };
        Ok(level)
    }
    fn remove_level(&mut self, side: Side, level: u32) {
        let key = key_of(side, self.levels[level as usize].price);
        let ladder = &mut self.ladders[side as usize - 1];
        let (at, found) = ladder.find(key);
        assert!(found == Some(level), "a level stands where its price belongs");
        ladder.remove(at);
        self.vacant_levels.push(level);
    }
    fn ladder(&self, side: Side) -> &Ladder {
        &self.ladders[side as usize - 1]
    }
}

fn lengthen<T: Clone>(slab: &mut Box<[T]>, length: usize, vacant: T) {
    let mut items = core::mem::take(slab).into_vec();
    items.reserve_exact(length - items.len());
    items.resize(length, vacant);
    *slab = items.into();
}

const fn key_of(side: Side, price: u64) -> u64 {
    match side {
        Side::Buy => price,
        Side::Sell => !price,
    }
}

#[cfg(test)]
impl Store {
    /// Checks every relation between orders, levels, ladders and indexes.
    pub(super) fn assert_sound(&self) {
        let mut orders = 0;
        let mut sum = 0u64;
        for side in [Side::Buy, Side::Sell] {
            let ladder = self.ladder(side);
            assert!(ladder.iter().is_sorted_by(|a, b| a.key > b.key));
            let changed = self.levels.get(self.changed.1 as usize).map(|level| level.price);
            if let Some(price) = changed {
                let listed = self.levels(side).find(|level| level.price == price);
                assert_eq!(self.level_at(side, price), listed);
            }
            for level in self.levels(side) {
                let queue: Vec<&Order> = self.queue(level).collect();
                assert!(!queue.is_empty() && queue.len() == level.count as usize);
                assert_eq!(
                    queue.iter().map(|order| u64::from(order.size)).sum::<u64>(),
                    level.total
                );
                assert!(queue.is_sorted_by(|a, b| a.arrival < b.arrival));
                for (place, order) in queue.into_iter().enumerate() {
                    assert!(order.price == level.price && order.side == side && order.size > 0);
                    let slot = self.find(order.id).expect("indexed");
                    assert_eq!((self.order(slot), self.ahead_of(slot)), (order, place));
                    orders += 1;
                    sum = sum.wrapping_add(order.digest());
                    if order.owner != 0 {
                        let owned = core::iter::successors(self.by_owner.get(order.owner), |&at| {
                            Some(self.order(at).owner_behind).filter(|&at| at != NONE)
                        });
                        let owned: Vec<u32> = owned.collect();
                        assert_eq!(owned.iter().filter(|&&at| at == slot).count(), 1);
                        assert_eq!(owned.len(), self.count_of(order.owner));
                    }
                }
            }
        }
        assert_eq!((orders, sum), (self.count(), self.sum));
        assert_eq!(self.owned.count(), self.by_owner.count());
        assert_eq!(self.vacant_orders.len() + orders, self.limits.orders_max);
        let levels: usize = self.ladders.iter().map(Ladder::len).sum();
        assert_eq!(self.vacant_levels.len() + levels, 2 * self.limits.levels_max);
    }
}
