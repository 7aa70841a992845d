//! Finds the one order that a message of the venue names.

use super::order::{Id, Naming, Order, Probe, Wait};
use super::{HOLDERS_MAX, Item, Key, Number, Register, Rules, order_id, text};
use crate::fix::order_state::is_status;
use crate::fix::{Message, OrderState, tag};
use crate::service::IdentityName;
use quorate_base::types::Timestamp;

/// A message of the venue, with the ids by which it may name an order or a request.
pub(super) struct Answer<'a> {
    pub(super) message: Message<'a>,
    pub(super) own_id: Option<String>,
    pub(super) original: Option<String>,
    pub(super) order_id: Option<String>,
    pub(super) number: Option<Number>,
    pub(super) is_refusal: bool,
    pub(super) refers: Refers,
    rules: Rules,
}

/// The kind of request that a message says it answers.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Refers {
    /// A new order or a replace request.
    Entry,
    Cancel,
    Status,
    Other,
    Unstated,
}

/// What a message means for the rest of the session.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::fix::session) enum Effect {
    None,
    /// It answers a status request that the service has not sent, and could mislead the service.
    Private,
    /// The venue has accepted the cancel of many orders or quotes.
    Accepted,
    /// The same for all orders, including those that the cluster has lost.
    AcceptedForAll,
}

impl<'a> Answer<'a> {
    fn new(message: Message<'a>, base: u64, rules: Rules) -> Self {
        let kind = message.kind();
        let is_reject = matches!(kind, "3" | "j");
        let refers = match kind {
            "8" if is_status(message) => Refers::Status,
            // A duplicate order.
            "8" if message.number(tag::ORD_REJ_REASON) == Some(6)
                && message.get(tag::ORIG_CL_ORD_ID).is_none() =>
            {
                Refers::Entry
            }
            "9" => match message.number(tag::CXL_REJ_RESPONSE_TO) {
                Some(1) => Refers::Cancel,
                Some(2) => Refers::Entry,
                _ => Refers::Unstated,
            },
            _ => match message.text(tag::REF_MSG_TYPE) {
                None => Refers::Unstated,
                Some("D" | "G" | "AB" | "AC") => Refers::Entry,
                Some("F" | "u") => Refers::Cancel,
                Some("H") => Refers::Status,
                Some(_) => Refers::Other,
            },
        };
        let is_rejected = [tag::EXEC_TYPE, tag::ORD_STATUS].map(|tag| message.text(tag));
        let is_rejected = refers != Refers::Status && is_rejected.contains(&Some("8"));
        let own_tag = if is_reject { tag::BUSINESS_REJECT_REF_ID } else { tag::CL_ORD_ID };
        let number = is_reject.then(|| message.number(tag::REF_SEQ_NUM)).flatten();
        Self {
            message,
            own_id: message.get(own_tag).map(text),
            original: message.get(tag::ORIG_CL_ORD_ID).map(text),
            order_id: order_id(message.get(tag::ORDER_ID)),
            number: number.map(|value| Number { base, value }),
            is_refusal: is_reject || kind == "9" || is_rejected,
            refers,
            rules,
        }
    }

    pub(super) fn state(&self, is_day_order: bool) -> Option<OrderState> {
        match self.rules {
            Rules::Level10 => OrderState::of(self.message, is_day_order),
            Rules::Exact => OrderState::read(self.message, is_day_order),
        }
    }

    /// Whether the request for `id` is too old to be the new order that this answers, if a newer one fits.
    fn has_outlived(&self, id: &Id, now: Timestamp) -> bool {
        self.rules == Rules::Exact
            && self.may_answer_new_order()
            && id.checked_until().is_some_and(|time| time <= now)
    }

    pub(super) fn may_refuse_new_order(&self) -> bool {
        self.message.kind() == "8" && self.is_refusal && self.may_answer_new_order()
    }

    /// Whether it may be the first answer to a new order.
    fn may_answer_new_order(&self) -> bool {
        let is_first = || matches!(self.message.text(tag::EXEC_TYPE), Some("0" | "A"));
        matches!(self.refers, Refers::Entry | Refers::Unstated)
            && self.original.is_none()
            && (self.is_refusal || is_first())
    }
}

impl Register {
    /// Applies a message of the venue. `base` is that of the stream.
    pub(in crate::fix::session) fn take(
        &mut self,
        party: IdentityName,
        message: Message<'_>,
        base: u64,
        rules: Rules,
        now: Timestamp,
    ) -> Effect {
        if !matches!(message.kind(), "8" | "9" | "3" | "j" | "r" | "b" | "AI" | "N") {
            return Effect::None;
        }
        let answer = Answer::new(message, base, rules);
        if let Some(effect) = self.take_for_many(party, &answer, now) {
            return effect;
        }
        let mut is_private = false;
        let by_venue = self.orders_with(party, answer.order_id.as_ref().map(Key::venue));
        let mut orders = self.find(party, &answer, &by_venue, now);
        // The register may have one order twice, if a cancel has named it only by its `OrderID`.
        if !answer.is_refusal && answer.refers != Refers::Status {
            let mut nameless = by_venue;
            nameless.retain(|it| {
                !orders.contains(it) && self.order(party, *it).is_some_and(Order::is_nameless)
            });
            orders.extend(nameless);
        }
        for serial in orders {
            is_private |= self.take_for_order(party, serial, &answer, now);
        }
        // The reports of a mass status request belong to the service.
        let is_listed = || message.get(tag::MASS_STATUS_REQ_ID).is_some();
        if is_private && !is_listed() { Effect::Private } else { Effect::None }
    }

    fn take_for_order(
        &mut self,
        party: IdentityName,
        serial: u64,
        answer: &Answer<'_>,
        now: Timestamp,
    ) -> bool {
        let own = answer.own_id.as_ref();
        let Some(order) = self.order(party, serial) else { return false };
        let was_unanswered = order.awaits(own);
        let was_new = order.ids.iter().any(|id| id.is(own) && !id.is_replacement);
        let is_alias = [own, answer.original.as_ref()].into_iter().flatten().any(|id| {
            !order.has_id(Some(id))
                && self.orders_with(party, Some(Key::client(id))).contains(&serial)
        });
        let is_other = |other: &u64| {
            *other != serial && self.order(party, *other).is_some_and(|it| !it.has_ended())
        };
        let is_shared =
            answer.is_refusal && self.orders_with(party, own.map(Key::client)).iter().any(is_other);
        // Such a reject has no `OrderID` that could tell the orders with one `ClOrdID` apart.
        let is_vague = answer.message.kind() == "j"
            && (is_shared || self.orders_with(party, own.map(Key::probe)).iter().any(is_other));
        let naming = Naming { is_alias, is_shared, is_vague };
        let is_private = self.change(party, serial, |order| order.take(answer, naming, now));
        if was_unanswered && self.order(party, serial).is_some_and(|order| !order.awaits(own)) {
            self.settle_reuse(party, serial, answer, was_new, now);
        }
        is_private == Some(true)
    }

    /// Returns the order that the message names, if it is clear which. Only the refusal of a cancel that
    /// has named several orders is about all of them.
    fn find(
        &self,
        party: IdentityName,
        answer: &Answer<'_>,
        by_venue: &[u64],
        now: Timestamp,
    ) -> Vec<u64> {
        let own = answer.own_id.as_ref();
        let original = answer.original.as_ref();
        let order = |serial: &u64| self.order(party, *serial);
        let numbered = self.orders_with(party, answer.number.map(Key::Number));
        if !numbered.is_empty() {
            return numbered;
        }
        let by_probe = || self.orders_with(party, own.map(Key::probe));
        let mut by_own = self.orders_with(party, own.map(Key::client));
        if answer.may_answer_new_order()
            && (!answer.is_refusal || answer.refers == Refers::Entry || by_probe().is_empty())
        {
            // The reject of a duplicate has the `OrderID` of the earlier order, so that must not decide.
            let is_new = |it: &Order| it.ids[0].is(own) && it.ids[0].unanswered_since.is_some();
            let new = by_own.iter().filter(|it| order(it).is_some_and(is_new));
            let is_old =
                |it: &&u64| order(it).is_some_and(|it| answer.has_outlived(&it.ids[0], now));
            if let Some(serial) = new.min_by_key(is_old) {
                return vec![*serial];
            }
        }
        let by_probe = by_probe();
        by_own.retain(|serial| !by_probe.contains(serial));
        by_own.extend(by_probe);
        let by_original = self.orders_with(party, original.map(Key::client));
        let has_name = |it: &Order| it.has_id(own) || it.has_id(original);
        let is_asked_by_venue = |it: &Order| {
            it.answered_probe(answer).is_some_and(|probe| probe.order_id == answer.order_id)
        };
        let is_event = !answer.is_refusal && answer.refers != Refers::Status;
        let fits = |it: &Order| is_event || has_name(it) || is_asked_by_venue(it);
        // Only its `OrderID` still leads to an order whose `ClOrdID` has been used again.
        let is_identified = matches!(by_venue[..], [only] if order(&only).is_some_and(fits));
        let mut sets = [by_own, by_original, by_venue.to_vec()];
        if is_identified {
            sets.reverse();
        }
        let probe = |serial: &u64| order(serial)?.answered_probe(answer);
        let is_asked = sets.iter().flatten().any(|serial| probe(serial).is_some());
        let mut found = Vec::new();
        for mut holders in sets.into_iter().filter(|holders| holders.len() < HOLDERS_MAX) {
            holders.retain(|serial| !is_asked || probe(serial).is_some());
            if found.is_empty() {
                found = holders;
            } else if found.iter().any(|serial| holders.contains(serial)) {
                found.retain(|serial| holders.contains(serial));
            }
        }
        if let Some(first) = found.first().and_then(probe) {
            let is_same = |it: &Probe| it.named == first.named && it.order_id == first.order_id;
            let is_one_question = found.iter().filter_map(probe).all(is_same);
            // Each order has sent its own status request, and a reject does not say which one it answers.
            if first.is_status() && (is_one_question || answer.message.kind() != "8") {
                found.truncate(1);
            } else if first.is_status() {
                // An `OrderID` that no request has named is that of an order which had none yet.
                found.retain(|it| probe(it).is_some_and(|it| it.order_id.is_none()));
                found.truncate(1);
            } else if !is_one_question {
                // An order that had ended before its cancel needs no proof.
                let has_no_status =
                    matches!(answer.message.text(tag::ORD_STATUS), None | Some("8"));
                found.retain(|it| has_no_status && order(it).is_some_and(|it| it.is_rechecked));
            }
            return found;
        }
        // Among the orders with one `ClOrdID`, a report with a new `OrderID` is about the one that has none.
        if found.len() > 1 && found.iter().filter_map(order).all(has_name) {
            let is_other = |id: &Id| id.order_id.is_some() && id.order_id != answer.order_id;
            let is_other = |it: &Order| answer.order_id.is_some() && it.ids.iter().all(is_other);
            found.retain(|it| order(it).is_some_and(|it| !it.has_ended() && !is_other(it)));
        }
        if found.len() == 1 { found } else { Vec::new() }
    }

    /// The venue has accepted or refused the `ClOrdID` of this order, which others may have had before.
    /// `was_new` is false for the id of a replace request.
    fn settle_reuse(
        &mut self,
        party: IdentityName,
        serial: u64,
        answer: &Answer<'_>,
        was_new: bool,
        now: Timestamp,
    ) {
        let Some(own) = &answer.own_id else { return };
        let holders = self.holders(party, Key::client(own)).take(HOLDERS_MAX);
        // The same report may have ended the id, and so made it an alias of this order.
        let is_own = |other: u64| match self.item(party, other) {
            Some(Item::Alias { order, .. }) => *order == serial,
            _ => other == serial,
        };
        let others: Vec<_> = holders.filter(|&other| !is_own(other)).collect();
        if answer.is_refusal {
            // A duplicate is rejected with the state of the earlier order, which the register lacks.
            let is_live = answer.state(false) == Some(OrderState::Live);
            if is_live && was_new && answer.may_answer_new_order() && others.is_empty() {
                self.change(party, serial, |order| {
                    order.ids[0].is_struck = false;
                    order.is_for_one_day = false;
                    if order.probes.iter().any(Probe::is_cancel) {
                        order.wait = Wait::Doubted(now + OrderState::ANSWER_TIME);
                    }
                });
            }
            return;
        }
        // A `ClOrdID` belongs to the newest order that the venue has accepted with it.
        for other in others {
            if let Some(Item::Alias { order_id, order, .. }) = self.item(party, other).cloned() {
                let has_order_id = order_id.is_some();
                let alias = Item::Alias { id: None, order_id, order };
                self.put(party, other, has_order_id.then_some(alias));
            }
            let replacements: Option<Vec<Id>> = self.change(party, other, |order| {
                let is_earlier = |id: &Id| {
                    id.text == *own
                        && (id.unanswered_since.is_none() || answer.has_outlived(id, now))
                };
                let Some(at) = order.ids.iter().position(is_earlier) else { return Vec::new() };
                order.ids[at].is_superseded = true;
                // A cancel without an `OrderID` has meant whichever order has the id.
                let has_cancel = !order.probes.is_empty();
                order.probes.retain(|it| it.order_id.is_some() || it.named.as_ref() != Some(own));
                if order.ids[at].order_id.is_none()
                    || order.ids[at].order_id == answer.order_id
                    || has_cancel && order.probes.is_empty()
                {
                    order.strike(at);
                }
                order.is_rechecked = false;
                // These requests were sent later than the new order, and so will replace that.
                order.ids.extract_if(at + 1.., |id| !id.is_struck).collect()
            });
            self.change(party, serial, |order| order.ids.extend(replacements.unwrap_or_default()));
        }
    }
}
