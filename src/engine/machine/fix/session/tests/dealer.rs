//! The part of a simulated firm that rests, replaces and cancels orders in a venue's `Book`.

use serde::{Deserialize, Serialize};

use crate::fix::{Message, Outgoing, tag};
use crate::typed::{Cell, OrderedMap};
use quorate_base::types::Timestamp;

const LIST: u32 = 9001;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Style {
    /// It has no `open_orders`, and assumes that each replace request arrives.
    Trusting,
    /// It has none either, and cancels by the last id that the venue has confirmed.
    Cautious,
    Counting,
    /// It counts too, and cancels with the venue's own type `U4`.
    Batching,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Order {
    id: u64,
    /// The id of a replace request without an answer.
    replacement: Option<u64>,
    entered_at: Timestamp,
}

crate::state! {
    pub(super) struct Dealer {
        pub(super) style: Cell<Option<Style>>,
        /// By `OrderID`.
        orders: OrderedMap<u64, Order>,
        /// The id of the newest mass status request.
        listing: Cell<u64>,
    }
}

impl Dealer {
    pub(super) fn is_active(&self) -> bool {
        self.style.get().is_some()
    }

    /// Enters an order with this id, or replaces the newest one.
    pub(super) fn trade(&mut self, id: u64, may_replace: bool, now: Timestamp) -> Outgoing {
        let found =
            self.orders.iter().rfind(|(_, order)| may_replace && order.replacement.is_none());
        let found = found.map(|(&key, order)| (key, order.id));
        let mut request = Outgoing::new(if found.is_some() { "G" } else { "D" });
        request.field(tag::CL_ORD_ID, id);
        if let Some((key, original)) = found {
            self.orders.update(&key, |order| order.replacement = Some(id));
            request.field(tag::ORIG_CL_ORD_ID, original).field(tag::ORDER_ID, key);
        } else {
            self.orders.insert(id, Order { id, replacement: None, entered_at: now });
        }
        request
    }

    pub(super) fn cancel_all(&self) -> Vec<Outgoing> {
        let is_cautious = *self.style.get() == Some(Style::Cautious);
        if *self.style.get() != Some(Style::Batching) || self.orders.is_empty() {
            return self
                .orders
                .iter()
                .map(|(&key, it)| {
                    cancel(key, it.replacement.filter(|_| !is_cautious).unwrap_or(it.id))
                })
                .collect();
        }
        let keys: Vec<_> = self.orders.keys().map(u64::to_string).collect();
        let mut batch = Outgoing::new("U4");
        batch.field(LIST, keys.join(",").as_str());
        vec![batch]
    }

    pub(super) fn count(&self, until: Timestamp) -> Option<u64> {
        let counts = matches!(self.style.get(), Some(Style::Counting | Style::Batching));
        counts.then(|| self.orders.count(|_, order| order.entered_at <= until) as u64)
    }

    pub(super) fn ask_for_listing(&mut self, now: Timestamp) -> Outgoing {
        self.listing.set(now.0);
        let mut request = Outgoing::new("AF");
        request.field(tag::MASS_STATUS_REQ_ID, now.0);
        request
    }

    /// Returns whether this message answers the newest mass status request.
    pub(super) fn take_listing(&mut self, message: Message<'_>, now: Timestamp) -> bool {
        if message.number(tag::MASS_STATUS_REQ_ID) != Some(*self.listing.get()) {
            return false;
        }
        self.listing.set(0);
        for (key, id) in message.text(LIST).unwrap().split(',').filter_map(|it| it.split_once(':'))
        {
            let order = Order { id: id.parse().unwrap(), replacement: None, entered_at: now };
            self.orders.insert(key.parse().unwrap(), order);
        }
        true
    }

    /// Returns a further cancel, if the last one has named a replacement that the venue lacks.
    pub(super) fn take_answer(&mut self, answer: Message<'_>) -> Option<Outgoing> {
        let key = answer.number(tag::ORDER_ID)?;
        let order = *self.orders.get(&key)?;
        let named = answer.number(tag::ORIG_CL_ORD_ID);
        let is_unknown = answer.number(tag::CXL_REJ_RESPONSE_TO) == Some(1)
            && answer.text(tag::ORD_STATUS) != Some("3");
        match (answer.text(tag::EXEC_TYPE), order.replacement) {
            (Some("4"), _) => _ = self.orders.remove(&key),
            (Some("5"), Some(id)) if answer.number(tag::CL_ORD_ID) == Some(id) => {
                self.orders.insert(key, Order { id, replacement: None, ..order });
            }
            (_, None) if is_unknown && named == Some(order.id) => _ = self.orders.remove(&key),
            (_, Some(id)) if is_unknown && named == Some(id) => {
                self.orders.insert(key, Order { replacement: None, ..order });
                return (*self.style.get() == Some(Style::Counting)).then(|| cancel(key, order.id));
            }
            _ => {}
        }
        None
    }

    pub(super) fn take_unsent(&mut self, message: Message<'_>) {
        if message.kind() == "D" {
            self.orders.remove(&message.number(tag::CL_ORD_ID).unwrap());
        }
    }
}

fn cancel(key: u64, id: u64) -> Outgoing {
    let mut request = Outgoing::new("F");
    request
        .field(tag::CL_ORD_ID, ("c", id))
        .field(tag::ORIG_CL_ORD_ID, id)
        .field(tag::ORDER_ID, key);
    request
}
