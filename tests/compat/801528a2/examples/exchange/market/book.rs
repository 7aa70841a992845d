//! The resting orders of all symbols, in price-time priority.

use quorate::typed::prelude::*;

use super::ouch::{Conditions, Terms};

/// An order's place in the book. Within one side of one symbol, the best order sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(super) struct Place {
    pub(super) locate: u16,
    buy: bool,
    /// The price, inverted for bids.
    rank: u32,
    /// Counts accepted orders from 1, so it is also the time priority.
    pub(super) reference: u64,
}

impl Place {
    pub(super) fn new(locate: u16, terms: &Terms, reference: u64) -> Self {
        let buy = terms.is_buy();
        Self { locate, buy, rank: if buy { !terms.price } else { terms.price }, reference }
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) place: Place,
    pub(super) account: u32,
    /// `terms.shares` is the amount that is still open.
    pub(super) terms: Terms,
    pub(super) conditions: Conditions,
    /// The shares executed by this order and those that it replaced.
    pub(super) executed: u32,
    /// The cluster time at which the order expires, if it has a lifetime.
    pub(super) expires: Option<u64>,
}

state! {
    pub(super) struct Book {
        orders: OrderedMap<Place, Order>,
        expiries: OrderedMap<(u64, Place), ()>,
        /// The number of resting orders of each account.
        counts: Map<u32, u32>,
    }
}

impl Book {
    pub(super) fn get(&self, place: &Place) -> Option<Order> {
        self.orders.get(place).copied()
    }

    pub(super) fn count(&self, account: u32) -> u32 {
        self.counts.get(&account).copied().unwrap_or(0)
    }

    /// One side of a symbol, best first.
    pub(super) fn side(&self, locate: u16, buy: bool) -> impl Iterator<Item = &Order> {
        let orders = self.orders.range(Place { locate, buy, rank: 0, reference: 0 }..);
        let orders = orders.map(|(_, order)| order);
        orders.take_while(move |order| (order.place.locate, order.place.buy) == (locate, buy))
    }

    /// The resting order with which `incoming` trades next.
    pub(super) fn counterpart(&self, incoming: &Order) -> Option<Order> {
        let best = self.side(incoming.place.locate, !incoming.place.buy).next()?;
        let (bid, ask) = if incoming.place.buy { (incoming, best) } else { (best, incoming) };
        (bid.terms.price >= ask.terms.price).then_some(*best)
    }

    pub(super) fn first(&self) -> Option<Order> {
        self.orders.first_key_value().map(|(_, order)| *order)
    }

    /// The order that expires first, and when.
    pub(super) fn next_expiry(&self) -> Option<(u64, Order)> {
        let (&(due, place), ()) = self.expiries.range(..).next()?;
        Some((due, self.get(&place)?))
    }

    pub(super) fn add(&mut self, order: &Order) {
        self.orders.insert(order.place, *order);
        self.counts.insert(order.account, self.count(order.account) + 1);
        if let Some(due) = order.expires {
            self.expiries.insert((due, order.place), ());
        }
    }

    /// Takes `shares` from a resting order, which keeps its priority unless none are left.
    pub(super) fn reduce(&mut self, order: &Order, shares: u32, executed: bool) {
        if shares < order.terms.shares {
            self.orders.update(&order.place, |order| {
                order.terms.shares -= shares;
                order.executed += if executed { shares } else { 0 };
            });
            return;
        }
        self.orders.remove(&order.place);
        self.counts.update(&order.account, |count| *count -= 1);
        if let Some(due) = order.expires {
            self.expiries.remove(&(due, order.place));
        }
    }
}
