//! The cancels of a list, of quotes, or of many orders, for which an operator waits. Each needs an
//! answer of its own.

use serde::{Deserialize, Serialize};

use super::answer::{Answer, Effect, Refers};
use super::order::{Order, Wait};
use super::requests::Request;
use super::{HOLDERS_MAX, Item, Key, Keys, Number, Register, Shelf, text};
use crate::fix::wire::SOH;
use crate::fix::{Message, OrderState, tag};
use crate::service::IdentityName;
use quorate_base::types::Timestamp;

const SECURITY_ID: u32 = 48;
const LIST_ID: u32 = 66;
const QUOTE_ID: u32 = 117;
const QUOTE_STATUS: u32 = 297;
const QUOTE_CANCEL_TYPE: u32 = 298;
const LIST_ORDER_STATUS: u32 = 431;
/// A cancel's own id is the first of these that it has.
pub(super) const ID_TAGS: [u32; 3] = [tag::CL_ORD_ID, LIST_ID, QUOTE_ID];
/// The fields that limit a cancel to some orders, and that an order has too.
const NARROWING: [u32; 3] = [SECURITY_ID, tag::SIDE, tag::SYMBOL];

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Bulk {
    pub(super) id: Option<String>,
    /// The fields in which it agrees with its repeats, each followed by a separator.
    scope: String,
    pub(super) number: Option<Number>,
    pub(super) is_refused: bool,
    entered_at: Timestamp,
    /// The new orders in its scope that were unanswered when it was sent.
    unanswered: Vec<u64>,
}

/// The quotes with one `QuoteID` that have no answer.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Quote {
    pub(super) id: String,
    count: u64,
    sent_at: Timestamp,
}

enum Outcome {
    Ended,
    /// The orders or quotes may trade until each has been cancelled.
    Accepted,
    Refused,
}

/// Returns a value from fields that [`text`] has converted.
fn value(fields: &str, tag: u32) -> Option<&str> {
    let mut fields = fields.split('\x01').filter_map(|field| field.split_once('='));
    fields.find(|(found, _)| found.parse() == Ok(tag)).map(|(_, value)| value)
}

impl Bulk {
    fn new(request: &Request<'_>, entered_at: Timestamp) -> Self {
        // The answers to a venue's own type cannot be read, so all its requests count as one.
        let is_standard = matches!(request.kind(), b"K" | b"Z" | b"q");
        let own: [&[u8]; 4] = [b"11=", b"58=", b"60=", b"117="];
        let fields = request.bytes.split_inclusive(|&byte| byte == SOH);
        let fields = fields.filter(|field| !own.iter().any(|it| field.starts_with(it)));
        let id = ID_TAGS.into_iter().find_map(|tag| request.text(tag));
        Self {
            id: id.filter(|_| is_standard),
            scope: fields.take(if is_standard { usize::MAX } else { 1 }).map(text).collect(),
            number: None,
            is_refused: false,
            entered_at,
            unanswered: Vec::new(),
        }
    }

    pub(super) fn add_keys(&self, keys: &mut Keys) {
        keys.push(Key::scope(&self.scope));
        keys.extend(self.id.as_deref().map(Key::bulk));
        keys.extend(self.number.map(Key::Number));
    }

    pub(super) fn name(&self) -> &str {
        self.id.as_deref().unwrap_or_else(|| self.scope.split('\x01').next().unwrap_or_default())
    }

    fn kind(&self) -> &str {
        value(&self.scope, tag::MSG_TYPE).unwrap_or_default()
    }

    /// Whether a later cancel of the same scope makes this one's answer needless. A `QuoteID` may name
    /// the quote to cancel.
    fn is_repeated_by(&self, later: &Self) -> bool {
        let means_same = self.kind() != "Z"
            || self.id == later.id
            || value(&self.scope, QUOTE_CANCEL_TYPE) == Some("4");
        // Each cancel of one command gets an answer, which must not be counted for another with its id.
        let is_earlier = self.entered_at < later.entered_at || self.id.is_none();
        self.is_refused || means_same && is_earlier
    }

    fn may_cover(&self, order: &Order) -> bool {
        let agrees = |tag| {
            value(&self.scope, tag).zip(value(&order.description, tag)).is_none_or(|(a, b)| a == b)
        };
        self.kind() == "q" && NARROWING.into_iter().all(agrees)
    }

    /// Whether the answer is about another instrument or side, and so about another cancel with this id.
    fn contradicts(&self, answer: Message<'_>) -> bool {
        NARROWING.into_iter().any(|tag| {
            value(&self.scope, tag).zip(answer.get(tag)).is_some_and(|(own, its)| own != text(its))
        })
    }

    fn read(&self, answer: &Answer<'_>) -> Option<Outcome> {
        let message = answer.message;
        match (self.kind(), message.kind()) {
            ("K", "9") if OrderState::of(message, false) == Some(OrderState::Unknown) => {
                Some(Outcome::Ended)
            }
            (_, "3" | "9" | "j") => Some(Outcome::Refused),
            ("q", "r") => {
                let response = message.text(tag::MASS_CANCEL_RESPONSE)?;
                let requested = value(&self.scope, tag::MASS_CANCEL_REQUEST_TYPE);
                // A success repeats the type of the request, or says that all orders are meant.
                let is_accepted = response != "0"
                    && (response == "7" || requested.is_none_or(|it| it == response));
                Some(if is_accepted { Outcome::Accepted } else { Outcome::Refused })
            }
            ("Z", "b" | "AI") => match message.number(QUOTE_STATUS)? {
                0 => Some(Outcome::Accepted),
                // Canceled in some scope or for some reason, removed, expired, or not found.
                1..=4 | 6 | 7 | 9 | 14 | 15 | 17 | 22 => Some(Outcome::Ended),
                5 => Some(Outcome::Refused),
                _ => None,
            },
            ("K", "N") => match message.number(LIST_ORDER_STATUS)? {
                6 => Some(Outcome::Ended),
                7 => Some(Outcome::Refused),
                _ => None,
            },
            _ => None,
        }
    }

    /// Whether the venue has just accepted it for all orders. A resent report may answer a request that
    /// later orders have followed.
    fn ends_all_orders(&self, answer: Message<'_>) -> bool {
        // A trading session or a market also narrows the request.
        let mut narrowing = NARROWING.into_iter().chain([336, 1300, 1301]);
        value(&self.scope, tag::MASS_CANCEL_REQUEST_TYPE) == Some("7")
            && narrowing.all(|tag| value(&self.scope, tag).is_none())
            && !answer.flag(tag::POSS_DUP_FLAG)
            && !answer.flag(tag::POSS_RESEND)
    }
}

impl Register {
    fn bulks(&self, party: IdentityName, key: Key) -> impl Iterator<Item = (u64, &Bulk)> {
        self.holders(party, key).filter_map(move |serial| match self.item(party, serial)? {
            Item::Bulk(bulk) => Some((serial, bulk)),
            _ => None,
        })
    }

    pub(super) fn change_bulk(
        &mut self,
        party: IdentityName,
        serial: u64,
        change: impl FnOnce(&mut Bulk),
    ) {
        if let Some(Item::Bulk(bulk)) = self.item(party, serial) {
            let mut bulk = bulk.clone();
            change(&mut bulk);
            self.put(party, serial, Some(Item::Bulk(bulk)));
        }
    }

    pub(super) fn enter_bulk(
        &mut self,
        party: IdentityName,
        request: &Request<'_>,
        is_awaited: bool,
        now: Timestamp,
    ) {
        let mut bulk = Bulk::new(request, now);
        let repeated = self.alike(party, &bulk).filter(|(_, it)| it.is_repeated_by(&bulk));
        let repeated: Vec<_> = repeated.map(|(serial, _)| serial).collect();
        // Many venues never answer the cancel of a list or of quotes, which must not fail a later kill.
        if repeated.is_empty() && !is_awaited {
            return;
        }
        for serial in repeated {
            self.put(party, serial, None);
        }
        if bulk.kind() == "q" {
            let order = |serial| Some((serial, self.order(party, serial)?));
            let is_checked = |it: &Order| it.checked_until().is_some_and(|time| now < time);
            // Those that an earlier mass cancel has overtaken are on another shelf.
            let overtaken = self.holders(party, Key::Overtaken);
            let all = self.shelved(party, Shelf::Unanswered, Shelf::Unanswered).chain(overtaken);
            let all = all.filter_map(order).filter(|(_, it)| is_checked(it) && bulk.may_cover(it));
            let new = all.filter(|(_, it)| it.ids[0].unanswered_since.is_some());
            bulk.unanswered = new.map(|(serial, _)| serial).collect();
            bulk.unanswered.sort_unstable();
        }
        self.add(party, Item::Bulk(bulk));
    }

    /// The first cancels with the same scope. One may be listed twice.
    fn alike(&self, party: IdentityName, own: &Bulk) -> impl Iterator<Item = (u64, &Bulk)> {
        let by_scope = self.bulks(party, Key::scope(&own.scope)).take(HOLDERS_MAX);
        let by_id = own.id.iter().flat_map(move |id| self.bulks(party, Key::bulk(id)));
        by_id.take(HOLDERS_MAX).filter(|(_, it)| it.scope == own.scope).chain(by_scope)
    }

    /// Changes the first entry of this request for which `is_due` holds.
    pub(super) fn change_sent_bulk(
        &mut self,
        party: IdentityName,
        request: &Request<'_>,
        is_due: impl Fn(&Bulk) -> bool,
        change: impl FnOnce(&mut Bulk),
    ) {
        let own = Bulk::new(request, Timestamp(0));
        let found = self.alike(party, &own).find(|(_, it)| it.id == own.id && is_due(it));
        if let Some(serial) = found.map(|(serial, _)| serial) {
            self.change_bulk(party, serial, change);
        }
    }

    fn quote(&self, party: IdentityName, id: &str) -> Option<(u64, Quote)> {
        let serial = self.holders(party, Key::quote(id)).next()?;
        match self.item(party, serial)? {
            Item::Quote(quote) => Some((serial, quote.clone())),
            _ => None,
        }
    }

    pub(super) fn note_quote(
        &mut self,
        party: IdentityName,
        request: &Request<'_>,
        now: Timestamp,
    ) {
        let Some(id) = request.text(QUOTE_ID) else { return };
        let mut count = 1;
        if let Some((serial, earlier)) = self.quote(party, &id) {
            count +=
                if now < earlier.sent_at + OrderState::ANSWER_TIME { earlier.count } else { 0 };
            self.put(party, serial, None);
        }
        self.add(party, Item::Quote(Quote { id, count, sent_at: now }));
    }

    /// Before FIX 5.0, "accepted" and "rejected" look the same for a quote and for its cancel. Returns
    /// whether the message may answer a quote.
    fn take_for_quote(
        &mut self,
        party: IdentityName,
        message: Message<'_>,
        now: Timestamp,
    ) -> bool {
        let is_plain = matches!(message.number(QUOTE_STATUS), Some(0 | 5 | 16))
            && message.get(QUOTE_CANCEL_TYPE).is_none();
        let id = message.get(QUOTE_ID).filter(|_| is_plain);
        let Some((serial, mut quote)) = id.and_then(|id| self.quote(party, &text(id))) else {
            return false;
        };
        let is_expected = now < quote.sent_at + OrderState::ANSWER_TIME;
        quote.count -= 1;
        self.put(party, serial, (is_expected && quote.count > 0).then_some(Item::Quote(quote)));
        is_expected
    }

    /// Returns `None` if the message may be about one order instead.
    pub(super) fn take_for_many(
        &mut self,
        party: IdentityName,
        answer: &Answer<'_>,
        now: Timestamp,
    ) -> Option<Effect> {
        let message = answer.message;
        let id = match message.kind() {
            // One order's report does not answer the mass cancel whose `ClOrdID` it has.
            "8" => return None,
            "b" | "AI" if self.take_for_quote(party, message, now) => return Some(Effect::None),
            "b" | "AI" => message.get(QUOTE_ID).map(text),
            "N" => message.get(LIST_ID).map(text),
            // The cancel of an order may have the same id.
            "9" if answer.original.is_some() => answer
                .own_id
                .clone()
                .filter(|id| self.holders(party, Key::probe(id)).next().is_none()),
            "9" => message.get(LIST_ID).map(text).or_else(|| answer.own_id.clone()),
            _ if matches!(answer.refers, Refers::Other | Refers::Unstated) => answer.own_id.clone(),
            _ => None,
        };
        let numbered = answer.number.into_iter().flat_map(|it| self.bulks(party, Key::Number(it)));
        let named = || id.iter().flat_map(|id| self.bulks(party, Key::bulk(id)));
        let is_shared = named().nth(1).is_some();
        // Of the cancels that share an id, each answer settles one. A refused one has had its answer.
        let named =
            named().filter(|(_, it)| !(is_shared && it.is_refused || it.contradicts(message)));
        let found =
            numbered.chain(named).find_map(|(at, it)| Some((at, it.clone(), it.read(answer)?)));
        let Some((serial, bulk, outcome)) = found else {
            return (!matches!(message.kind(), "9" | "3" | "j")).then_some(Effect::None);
        };
        if matches!(outcome, Outcome::Refused) {
            self.change_bulk(party, serial, |bulk| bulk.is_refused = true);
            return Some(Effect::None);
        }
        self.put(party, serial, None);
        self.await_overtaken(party, serial, &bulk, now);
        Some(match outcome {
            Outcome::Accepted if bulk.ends_all_orders(message) => Effect::AcceptedForAll,
            Outcome::Accepted => Effect::Accepted,
            _ => Effect::None,
        })
    }

    /// A mass cancel passes the orders that wait in a risk check, so each of those needs its own proof.
    fn await_overtaken(&mut self, party: IdentityName, serial: u64, bulk: &Bulk, now: Timestamp) {
        let earlier = self.holders(party, Key::Overtaken).filter(|&order| order < serial);
        for covered in earlier.collect::<Vec<_>>() {
            self.change(party, covered, |order| {
                if bulk.may_cover(order) {
                    order.wait = Wait::None;
                }
            });
        }
        for &overtaken in &bulk.unanswered {
            self.change(party, overtaken, |order| order.overtake(now));
        }
    }
}
