//! `book`: a limit order book with price-time priority, the reference service.
//!
//! # Commands
//!
//! * A **new** order matches the orders it crosses, by price and then by time, at the resting order's price. The remainder
//!   rests. **Cancel** reduces an order, **delete** removes it, and **replace** changes its size and price. The reply lists
//!   the fills and the resting size ([`report`]).
//! * Clients choose order ids, which are unique in the book. An order belongs to the session that placed it, and other
//!   sessions cannot change it. When the session closes, its orders are deleted if they have [`FLAG_CANCEL_ON_CLOSE`], and
//!   otherwise have no owner. There is no self-trade prevention.
//! * An order of an authenticated client keeps that identity after its session closes. Only the same identity can then change
//!   it, and its fills still reach the identity's private stream. See [`feed`] for what the book publishes.
//! * A **LOBSTER message** reports an event on an exchange. It matches nothing, and its orders have no owner. Types 1 to 4
//!   change orders; 5 (hidden execution) and 6 (cross trade) change none. Type 7 halts trading (new and replaced orders are
//!   rejected), resumes quoting (they are rejected only if they would match), or resumes trading.
//! * A LOBSTER file of N levels omits events outside those levels, so the book keeps orders that the exchange has removed.
//!   A submission of kind [`command::KIND_LOBSTER_DROP_STALE`] drops the ownerless orders that it crosses. One of kind
//!   [`command::CommandKind::Lobster`] is rejected as [`command::WOULD_CROSS`].
//! * A **seed** copies price levels from another book. Each level becomes one order that represents all orders at that price.
//!   A LOBSTER message about an unknown order reduces the seeded order of its side and price. If there is none, or it is too
//!   small, the message is rejected as [`UNKNOWN_ORDER`].
//!
//! # Limits
//!
//! All memory is allocated before the node serves. A command that would exceed one of the [`BookLimits`] is rejected. The
//! limits are the same on every node, and so is the rejection. An operator can raise those on orders, levels and changes: see
//! [`Service::capacity`].

pub mod command;
pub mod describe;
pub mod feed;
#[cfg(test)]
mod feed_tests;
#[cfg(feature = "files")]
#[doc(hidden)]
pub mod file;
mod ladder;
mod ranks;
pub mod report;
mod rules;
mod snapshot;
mod store;
#[cfg(test)]
mod tests;
pub mod text;
mod vacant;

use std::io::{self, Read, Write};

use zerocopy::IntoBytes;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

pub use command::Side;
use command::{FLAG_CANCEL_ON_CLOSE, MALFORMED, UNKNOWN_ORDER, wire};
use report::{Depth, DepthLevel, OrderState, ReportKind};
use store::Store;

use crate::service::{Capacity, CloseReason, Context, Rejection, Reply, Service};

/// The initial limits of a book. They must be the same on every node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BookLimits {
    /// Maximum number of resting orders.
    pub orders_max: usize,
    /// Maximum number of price levels on each side.
    pub levels_max: usize,
    /// Maximum number of orders that one command or batch changes.
    pub changes_max: usize,
    /// Maximum number of resting orders of one session. Closing a session updates them all in one step, so this bounds the
    /// duration of that step. A client that needs more can open another session.
    pub session_orders_max: usize,
}

impl Default for BookLimits {
    fn default() -> Self {
        Self {
            orders_max: 1 << 17,
            levels_max: 1 << 12,
            changes_max: 1 << 16,
            session_orders_max: 1 << 12,
        }
    }
}

/// The most room that [`Service::reserve`] allocates for a limit. A damaged log cannot ask for more.
const ROOM_MAX: u64 = 1 << 26;

impl BookLimits {
    /// The name and the field of the limit that has this index in [`Service::capacity`].
    fn at(&mut self, index: usize) -> Option<(&'static str, &mut usize)> {
        match index {
            0 => Some(("book.orders_max", &mut self.orders_max)),
            1 => Some(("book.levels_max", &mut self.levels_max)),
            2 => Some(("book.changes_max", &mut self.changes_max)),
            _ => None,
        }
    }
}

/// The order book.
#[derive(Clone, Debug)]
pub struct Book {
    store: Store,
    /// Room for the side and price of each order of a session that closes.
    cancelled: Box<[(Side, u64)]>,
}

/// A copy of a price level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LevelView {
    /// Price in units of 0.0001.
    pub price: u64,
    /// Total size of the orders at this price.
    pub size: u64,
    /// Number of orders at this price.
    pub orders: u32,
}

/// A copy of a resting order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OrderView {
    /// Order id, chosen by the client.
    pub order: u64,
    /// The owning session, or 0 if there is none.
    pub owner: u64,
    /// Buy or sell.
    pub side: Side,
    /// Limit price in units of 0.0001.
    pub price: u64,
    /// Remaining size.
    pub size: u32,
}

/// [`Query::kind`]: the best `levels` levels of both sides; the answer is a [`Depth`].
pub const QUERY_DEPTH: u8 = 1;
/// [`Query::kind`]: one order; the answer is an [`OrderState`].
pub const QUERY_ORDER: u8 = 2;
/// [`Query::kind`] of [`Query::drops_stale`].
const QUERY_DROPS_STALE: u8 = 3;

wire! {
    /// A read-only request to the book.
    Query = 16 {
        /// [`QUERY_DEPTH`] or [`QUERY_ORDER`].
        kind: u8,
        /// Reserved, 0.
        reserved: [u8; 3],
        /// Levels per side.
        levels: U32,
        /// Order id, for [`QUERY_ORDER`].
        order: U64,
    }
}

impl Query {
    /// Asks for the best `levels` levels; 1 asks for the best bid and ask.
    #[must_use]
    pub fn depth(levels: u32) -> Self {
        Self { kind: QUERY_DEPTH, reserved: [0; 3], levels: U32::new(levels), order: U64::new(0) }
    }
    /// Asks for one order.
    #[must_use]
    pub fn order(order: u64) -> Self {
        Self { kind: QUERY_ORDER, reserved: [0; 3], levels: U32::new(0), order: U64::new(order) }
    }
    /// Asks whether the book understands [`command::KIND_LOBSTER_DROP_STALE`]. It does, so the reply
    /// is empty.
    #[must_use]
    pub fn drops_stale() -> Self {
        Self { kind: QUERY_DROPS_STALE, ..Self::depth(0) }
    }
}

impl Book {
    /// An empty book. Panics when a limit is 0 or does not fit in 31 bits: configurations are checked before.
    #[must_use]
    pub fn new(limits: BookLimits) -> Self {
        let BookLimits { orders_max, levels_max, changes_max, session_orders_max } = limits;
        let range = 1..1usize << 31;
        assert!(range.contains(&orders_max) && range.contains(&(2 * levels_max)), "book limits");
        assert!(range.contains(&changes_max), "book limits");
        assert!(range.contains(&session_orders_max), "book limits");
        let cancelled = vec![(Side::Buy, 0); session_orders_max.min(orders_max)].into();
        Self { store: Store::new(limits), cancelled }
    }
    /// The best level of a side.
    #[must_use]
    pub fn best(&self, side: Side) -> Option<LevelView> {
        self.levels(side).next()
    }
    /// The levels of a side, best first.
    #[must_use]
    pub fn levels(&self, side: Side) -> impl ExactSizeIterator<Item = LevelView> {
        self.store.levels(side).map(|level| LevelView {
            price: level.price,
            size: level.total,
            orders: level.count,
        })
    }
    /// The orders of a side, in matching order.
    pub fn orders(&self, side: Side) -> impl Iterator<Item = OrderView> {
        self.store.levels(side).flat_map(|level| self.store.queue(level)).map(view)
    }
    /// The resting order with this id.
    #[must_use]
    pub fn order(&self, order: u64) -> Option<OrderView> {
        self.store.find(order).map(|slot| view(self.store.order(slot)))
    }
    /// Number of resting orders.
    #[must_use]
    pub fn order_count(&self) -> usize {
        self.store.count()
    }
    /// Number and total size of all matches and reported executions.
    #[must_use]
    pub fn traded(&self) -> (u64, u64) {
        (self.store.scalars.trades, self.store.scalars.volume)
    }
}

impl Service for Book {
    fn name(&self) -> &'static str {
        "book"
    }
    fn begin(&mut self) {
        self.store.begin();
    }
    fn keep(&mut self) {
        self.store.keep();
    }
    fn roll_back(&mut self) {
        self.store.roll_back();
    }
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        rules::apply(&mut self.store, context, command, reply)
    }
    /// Answers a [`Query`].
    fn query(&self, request: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        let query = Query::ref_from_bytes(request).map_err(|_| MALFORMED)?;
        match query.kind {
            QUERY_DEPTH => self.write_depth(query.levels.get() as usize, reply),
            QUERY_ORDER => self.write_order(query.order.get(), reply),
            QUERY_DROPS_STALE => Ok(()),
            _ => Err(MALFORMED),
        }
    }
    /// At most [`BookLimits::session_orders_max`] steps.
    fn session_closed(&mut self, context: &Context<'_>, _why: CloseReason) {
        let mut count = 0;
        while let Some(slot) = self.store.first_of(context.session.0) {
            if self.store.order(slot).flags & FLAG_CANCEL_ON_CLOSE == 0 {
                self.store.disown(slot);
            } else {
                let order = self.store.unlink(slot).expect("nothing bounds it outside of a unit");
                self.cancelled[count] = (order.side, order.price);
                count += 1;
            }
        }
        // A snapshot does not keep the order of a session's orders, but the messages must not differ.
        let cancelled = &mut self.cancelled[..count];
        cancelled.sort_unstable_by_key(|&(side, price)| (side as u8, price));
        for &(side, price) in cancelled.chunk_by(PartialEq::eq).map(|level| &level[0]) {
            // A close cannot be rejected. One entry has room for 100,000 levels.
            let _ = feed::level(context, &self.store, side, price);
        }
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        snapshot::write(&self.store, writer)
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        snapshot::read(&mut self.store, reader)
    }
    fn state_hash(&self) -> u64 {
        self.store.hash()
    }
    fn capacity(&self, index: usize) -> Option<Capacity> {
        let (mut limits, mut room) = (self.store.limits(), self.store.room());
        let ((name, limit), (_, room)) = limits.at(index).zip(room.at(index))?;
        let levels = self.levels(Side::Buy).len().max(self.levels(Side::Sell).len());
        let used = [self.order_count(), levels].get(index).map(|used| *used as u64);
        Some(Capacity { name, limit: *limit as u64, room: *room as u64, used })
    }
    fn set_limit(&mut self, index: usize, limit: u64) {
        let (mut limits, mut room) = (self.store.limits(), self.store.room());
        if let Some(((_, field), (_, room))) = limits.at(index).zip(room.at(index)) {
            *field = (limit as usize).min(*room);
            self.store.set_limits(limits);
        }
    }
    fn reserve(&mut self, index: usize, room: u64) {
        let mut all = self.store.room();
        let Some((_, field)) = all.at(index).filter(|_| room <= ROOM_MAX) else { return };
        *field = (*field).max(room as usize);
        self.store.reserve(all);
        let orders = all.session_orders_max.min(all.orders_max);
        if orders > self.cancelled.len() {
            self.cancelled = vec![(Side::Buy, 0); orders].into();
        }
    }
}

impl Book {
    fn write_depth(&self, levels: usize, reply: &mut Reply<'_>) -> Result<(), Rejection> {
        let count = |side| self.levels(side).len().min(levels) as u32;
        let head = Depth {
            kind: ReportKind::Depth as u8,
            trading: self.store.scalars.trading,
            reserved: [0; 2],
            bids: U32::new(count(Side::Buy)),
            asks: U32::new(count(Side::Sell)),
            reserved_2: U32::new(0),
        };
        reply.write(head.as_bytes())?;
        for side in [Side::Buy, Side::Sell] {
            for level in self.levels(side).take(levels) {
                let record = DepthLevel {
                    price: U64::new(level.price),
                    size: U64::new(level.size),
                    orders: U32::new(level.orders),
                    reserved: U32::new(0),
                };
                reply.write(record.as_bytes())?;
            }
        }
        Ok(())
    }
    fn write_order(&self, order: u64, reply: &mut Reply<'_>) -> Result<(), Rejection> {
        let slot = self.store.find(order).ok_or(UNKNOWN_ORDER)?;
        let order = self.store.order(slot);
        let record = OrderState {
            kind: ReportKind::Order as u8,
            side: order.side as u8,
            flags: order.flags,
            reserved: 0,
            size: U32::new(order.size),
            price: U64::new(order.price),
            order: U64::new(order.id),
            owner: U64::new(order.owner),
            ahead: U64::new(self.store.ahead_of(slot) as u64),
        };
        reply.write(record.as_bytes())
    }
}

fn view(order: &store::Order) -> OrderView {
    let store::Order { id, owner, side, price, size, .. } = *order;
    OrderView { order: id, owner, side, price, size }
}
