//! A firm without `open_orders`. Its service only passes messages on, and the test decides which.

use serde::{Deserialize, Serialize};

use super::super::initiator::outgoing;
use super::habits::{
    AddsOrderId, Auction, CancelId, Echo, EndedOrders, Firm, Habits, Link, Names, QuoteAck, Reuse,
};
use super::venue::{AUCTIONED, BAD_PRICE, News};
use crate::fix::{self, Application, BusinessReject, Input, Message, Notice, Sessions, tag};
use crate::service::IdentityName;
use crate::testing::Rng;
use crate::typed::{Cell, Cx, Machine};

#[derive(Serialize, Deserialize)]
#[allow(clippy::large_enum_variant)]
pub(super) enum Command {
    Fix(Input),
    Send(String),
    /// Sets the messages of `cancel_orders`. Each call puts a new number in the place of `#`.
    CancelWith(Vec<String>),
}

crate::state! {
    pub(super) struct Relay {
        pub(super) sessions: Sessions,
        cancels: Cell<Vec<String>>,
        count: Cell<u64>,
        /// It never sends a status request, so such an answer could mislead it.
        pub(super) status_answers: Cell<u64>,
    }
}

impl Machine for Relay {
    const NAME: &'static str = "relay";
    type Command = Command;
    type Reply = ();
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = ();

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<(), ()> {
        match command {
            Command::Fix(input) => fix::apply(self, cx, &input),
            Command::Send(text) => self.sessions.send(cx, super::party(), &outgoing(&text)),
            Command::CancelWith(cancels) => self.cancels.set(cancels),
        }
        Ok(())
    }

    fn query(&self, (): ()) {}
}

impl Application for Relay {
    fn command(input: Input) -> Command {
        Command::Fix(input)
    }

    fn sessions(&mut self) -> &mut Sessions {
        &mut self.sessions
    }

    fn message(
        &mut self,
        _: &mut Cx<'_, Self>,
        _: IdentityName,
        message: Message<'_>,
    ) -> Result<(), BusinessReject> {
        if fix::order_state::is_status(message) {
            self.status_answers.update(|count| *count += 1);
        }
        Ok(())
    }

    fn notice(&mut self, _: &mut Cx<'_, Self>, _: IdentityName, notice: Notice<'_>) {
        if matches!(notice, Notice::Rejected { reject, .. } if reject.text(tag::REF_MSG_TYPE) == Some("H"))
        {
            self.status_answers.update(|count| *count += 1);
        }
    }

    fn cancel_orders(&mut self, cx: &mut Cx<'_, Self>, party: IdentityName) {
        for text in self.cancels.get().clone() {
            self.count.update(|count| *count += 1);
            let text = text.replace('#', &self.count.get().to_string());
            self.sessions.send(cx, party, &outgoing(&text));
        }
    }
}

/// What the firm knows of one order.
#[derive(Default)]
pub(super) struct Known {
    /// The last id that the venue has confirmed, or that of the new order.
    confirmed: String,
    order_id: Option<String>,
    accepted_at: Option<u64>,
    /// The replace requests without an answer.
    replacements: Vec<String>,
    last_sent: String,
    symbol: &'static str,
    /// A message has shown its end to any reader of the standard.
    is_proved: bool,
    is_swept: bool,
}

pub(super) struct Trader {
    habits: Habits,
    pub(super) orders: Vec<Known>,
    quotes: Vec<(String, &'static str)>,
    ids: u64,
    /// The answers can no longer be told apart. An upgrade has hidden the earlier ones from the new rules,
    /// two orders and their cancels have one id, or the venue echoes only an id that all cancels share.
    pub(super) is_muddled: bool,
}

impl Trader {
    pub(super) fn new(habits: Habits) -> Self {
        let is_nameless = habits.cancel_id == CancelId::Constant && habits.echo == Echo::CancelOnly;
        let is_muddled = is_nameless && habits.firm == Firm::Cancels;
        Self { habits, orders: Vec::new(), quotes: Vec::new(), ids: 0, is_muddled }
    }

    /// Returns the next request. Tag 9000 has the number of its order.
    pub(super) fn trade(&mut self, rng: &mut Rng) -> String {
        self.ids += 1;
        let mut id = format!("o{}", self.ids);
        let symbol = if rng.one_in(2) { "A" } else { AUCTIONED };
        let price = if rng.one_in(4) { BAD_PRICE } else { "10" };
        let at = rng.range(0..8) as usize % self.orders.len().max(1);
        let is_replace = rng.one_in(2);
        let lasts = if rng.one_in(3) { "|59=1" } else { "" };
        if self.habits.firm == Firm::Quotes {
            self.quotes.push((id.clone(), symbol));
            return format!("35=S|117={id}|55={symbol}");
        }
        if let Some(order) = self.orders.get_mut(at) {
            if is_replace && !order.is_proved && order.accepted_at.is_some() {
                let original = order.replacements.last().unwrap_or(&order.confirmed).clone();
                let order_id = order
                    .order_id
                    .as_ref()
                    .filter(|_| self.habits.adds_order_id == AddsOrderId::Yes);
                let order_id = order_id.map(|it| format!("|37={it}")).unwrap_or_default();
                order.replacements.push(id.clone());
                order.last_sent.clone_from(&id);
                return format!(
                    "35=G|11={id}|41={original}{order_id}|55={}|54=1|44={price}|9000={at}",
                    order.symbol
                );
            }
            let is_free = order.is_proved && order.replacements.is_empty();
            if self.habits.reuse == Reuse::AnyTime && order.replacements.is_empty() && !is_replace
                || self.habits.reuse == Reuse::AfterTheEnd && is_free
            {
                id.clone_from(&order.confirmed);
                self.is_muddled |= self.habits.cancel_id == CancelId::OfTheOrder;
            }
        }
        self.orders.push(Known {
            confirmed: id.clone(),
            last_sent: id.clone(),
            symbol,
            ..Known::default()
        });
        format!("35=D|11={id}|55={symbol}|54=1|44={price}{lasts}|9000={}", self.orders.len() - 1)
    }

    pub(super) fn learn(&mut self, news: News, now: u64) {
        match news {
            News::None => {}
            News::Accepted { order, id, order_id } => {
                let order = &mut self.orders[order];
                order.replacements.retain(|it| *it != id);
                order.confirmed = id;
                order.order_id = Some(order_id);
                order.accepted_at.get_or_insert(now);
            }
            News::ReplaceRefused { order, id } => {
                self.orders[order].replacements.retain(|it| *it != id);
            }
            News::Ended(order) => self.orders[order].is_proved = true,
            News::MassCancelled { sent_at } => {
                for order in &mut self.orders {
                    order.is_swept |= order.accepted_at.is_some_and(|at| at < sent_at);
                }
            }
        }
    }

    /// Whether the messages so far fit no order that can trade. Otherwise a success is luck.
    pub(super) fn has_proofs(&self) -> bool {
        // The acceptance of a quote's cancel also fits the quote, if they have the same id.
        let shares_id = self.habits.cancel_id == CancelId::OfTheOrder && !self.quotes.is_empty();
        let may_lack_ack =
            self.habits.quote_ack == QuoteAck::None || self.habits.link == Link::Reset;
        // A refusal fits a live quote, even if a reset has lost that.
        let is_refused = !self.quotes.is_empty() && self.habits.auction != Auction::None;
        let is_proved = |it: &Known| it.is_swept || it.is_proved && it.replacements.is_empty();
        let is_doubtful = self.is_muddled || is_refused || shares_id && may_lack_ack;
        self.orders.iter().all(is_proved) && !is_doubtful
    }

    pub(super) fn note_upgrade(&mut self) {
        self.is_muddled |= self.orders.iter().any(|it| it.is_proved || it.accepted_at.is_some());
        // Only the earlier messages could tell the answer to a request from that to its cancel.
        self.is_muddled |= self.habits.cancel_id == CancelId::OfTheOrder && self.ids > 0;
    }

    pub(super) fn cancels(&self) -> Vec<String> {
        let own_id = |index: usize, id: &str| match self.habits.cancel_id {
            CancelId::New => "c#".to_owned(),
            CancelId::PerOrder => format!("c-{index}"),
            CancelId::OfTheOrder => id.to_owned(),
            CancelId::Constant => "c".to_owned(),
        };
        match self.habits.firm {
            Firm::MassCancel => return vec![format!("35=q|11={}|530=7", own_id(0, "all"))],
            Firm::Quotes if self.habits.names == Names::Confirmed => {
                let newest = self.quotes.last().map_or("none", |it| &it.0);
                return vec![format!("35=Z|117={}|298=4", own_id(0, newest))];
            }
            Firm::Quotes => {
                let quotes = self.quotes.iter().enumerate();
                return quotes
                    .map(|(at, (id, symbol))| {
                        format!("35=Z|117={}|298=1|55={symbol}", own_id(at, id))
                    })
                    .collect();
            }
            Firm::Router | Firm::Cancels => {}
        }
        let mut cancels = Vec::new();
        for (index, order) in self.orders.iter().enumerate() {
            if order.is_proved && self.habits.ended_orders == EndedOrders::Dropped {
                continue;
            }
            let newest = order.replacements.last().unwrap_or(&order.confirmed).as_str();
            let has_order_id = order.order_id.is_some();
            let (named, needs_order_id) = match self.habits.names {
                Names::Newest => (vec![Some(newest)], false),
                Names::Sent => (vec![Some(order.last_sent.as_str())], false),
                Names::Both if newest != order.confirmed => {
                    (vec![Some(&*order.confirmed), Some(newest)], false)
                }
                Names::Placeholder if has_order_id => (vec![Some("NONE")], true),
                Names::OrderIdOnly if has_order_id => (vec![None], true),
                _ => (vec![Some(order.confirmed.as_str())], false),
            };
            let order_id = order
                .order_id
                .as_ref()
                .filter(|_| needs_order_id || self.habits.adds_order_id == AddsOrderId::Yes);
            let order_id = order_id.map(|it| format!("|37={it}")).unwrap_or_default();
            for named in named {
                let named = named.map(|it| format!("|41={it}")).unwrap_or_default();
                let own = own_id(index, &order.confirmed);
                cancels.push(format!("35=F|11={own}{named}{order_id}|55={}|54=1", order.symbol));
            }
        }
        cancels
    }
}
