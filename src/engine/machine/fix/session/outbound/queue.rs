//! The outbound queue of a line. A message gets its number when it leaves the queue.

use serde::{Deserialize, Serialize};

use super::orders::UNASKED_MAX;
use super::unconfirmed::Bytes;
use crate::fix::outlet::can_expire;
use crate::fix::record::Stored;
use crate::fix::session::dialling::initiator::{Initiator, Kept};
use crate::fix::session::kill_switch::kill::meaning;
use crate::fix::session::kill_switch::register::{Number, Rules};
use crate::fix::session::layer::logout::Phase;
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, Sessions, publish};
use crate::fix::value::Buffer;
use crate::fix::wire::{SOH, find_field};
use crate::fix::{BODY_BYTES_MAX, FieldValue, Outgoing, tag};
use crate::service::{Context, IdentityName, Rejection, StreamName};
use crate::typed::{Cx, Machine};
use quorate_base::types::Timestamp;

/// A transaction that has published this much leaves the rest of the queue to the next one.
pub(in crate::fix::session) const OUTPUT_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(in crate::fix::session) struct Outflow {
    /// The time until which the messages so far have used the rate.
    pub(in crate::fix::session) used_until_ns: u64,
    /// How many messages have ever entered the queue.
    arrivals: u64,
    /// The last message to leave was a status request, so it is an order's turn.
    follows_status: bool,
    /// The last stream record of a resend.
    pub(in crate::fix::session) resent_through: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::fix::session) enum Priority {
    Cancel,
    Order,
    Status,
}

impl Priority {
    pub(in crate::fix::session) fn of(fields: &[u8], cancel_types: &[String]) -> Self {
        match find_field(fields, tag::MSG_TYPE).unwrap_or_default() {
            b"H" | b"AF" => Self::Status,
            kind if can_expire(kind, cancel_types) => Self::Order,
            _ => Self::Cancel,
        }
    }
}

/// The two numbers count arrivals. The second is the message's own. The first is the same, except that
/// a cancel which waits for its order has that order's priority and number.
pub(in crate::fix::session) type Place = (IdentityName, Priority, u64, u64);

#[derive(Clone, Serialize, Deserialize)]
pub(in crate::fix::session) struct Queued {
    pub(in crate::fix::session) copy: Kept,
    pub(super) is_transient: bool,
}

/// The texts by which a later message finds this one: each `ClOrdID` of an order, or a whole status request.
fn labels(fields: &[u8]) -> Vec<String> {
    // The declared cancel types can change while the message waits.
    match Priority::of(fields, &[]) {
        Priority::Cancel => Vec::new(),
        Priority::Order => {
            let ids = fields.split(|&byte| byte == SOH).filter_map(|it| it.strip_prefix(b"11="));
            ids.map(label).collect()
        }
        Priority::Status => vec![label(fields)],
    }
}

pub(in crate::fix::session) fn label(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

impl Initiator {
    pub(in crate::fix::session) fn priority(&self, name: IdentityName, fields: &[u8]) -> Priority {
        Priority::of(fields, self.cancel_types(name))
    }

    pub(in crate::fix::session) fn queued(
        &self,
        name: IdentityName,
    ) -> impl Iterator<Item = (&Place, &Queued)> {
        self.queue.range((name, Priority::Cancel, 0, 0)..=(name, Priority::Status, u64::MAX, 0))
    }

    pub(in crate::fix::session) fn head(
        &self,
        name: IdentityName,
        priority: Priority,
    ) -> Option<(Place, &Kept)> {
        let mut all = self.queue.range((name, priority, 0, 0)..=(name, priority, u64::MAX, 0));
        all.next().map(|(&place, queued)| (place, &queued.copy))
    }

    /// Returns false if there is no room. Without `follows_orders`, the message is older than all queued orders.
    pub(super) fn enqueue(
        &mut self,
        name: IdentityName,
        queued: Queued,
        follows_orders: bool,
    ) -> bool {
        let fields = &queued.copy.fields.0;
        let own = self.line(name).map_or(0, |line| line.outflow.arrivals);
        let find = |text: &[u8]| self.labels.get(&(name, label(text))).copied();
        let place = match self.priority(name, fields) {
            // One answer serves both requests.
            Priority::Status if find(fields).is_some() => return true,
            Priority::Cancel if !follows_orders => (name, Priority::Cancel, own, own),
            // A mass cancel may be meant for any earlier order.
            Priority::Cancel if !fields.starts_with(b"35=F\x01") => {
                (name, Priority::Order, own, own)
            }
            Priority::Cancel => match find_field(fields, tag::ORIG_CL_ORD_ID).and_then(find) {
                Some(order) => (name, Priority::Order, order, own),
                None => (name, Priority::Cancel, own, own),
            },
            priority => (name, priority, own, own),
        };
        for label in labels(fields) {
            self.labels.insert((name, label), own);
        }
        if let Some(key) = self.cancel_label(name, fields) {
            self.labels.insert(key, own);
        }
        self.lines.update(&name, |line| line.outflow.arrivals += 1);
        // A larger message might not fit into a record, and would then block the queue.
        let fits = fields.len() <= BODY_BYTES_MAX && self.reserve(name, &queued.copy);
        self.queue.insert(place, queued);
        fits
    }

    /// The text by which a repeat finds this cancel, from feature level 9.
    fn cancel_label(&self, name: IdentityName, fields: &[u8]) -> Option<(IdentityName, String)> {
        // In a venue's own type, a `ClOrdID` may name the order.
        let names_order = |tag| find_field(fields, tag).is_some();
        let is_comparable = match find_field(fields, tag::MSG_TYPE)? {
            b"F" => names_order(tag::ORIG_CL_ORD_ID) || names_order(tag::ORDER_ID),
            _ => Priority::of(fields, &[]) == Priority::Cancel,
        };
        (is_comparable && self.has_standard_answers(name)).then(|| (name, meaning(fields)))
    }

    /// Whether the queue has a cancel with the same meaning.
    pub(super) fn is_queued_cancel(&self, name: IdentityName, fields: &[u8]) -> bool {
        !self.labels.is_empty()
            && self.cancel_label(name, fields).is_some_and(|key| self.labels.contains_key(&key))
    }

    fn dequeue(&mut self, place: Place) -> Queued {
        let queued = self.queue.remove(&place).expect("the caller has found the place");
        let fields = &queued.copy.fields.0;
        let keys = labels(fields).into_iter().map(|label| (place.0, label));
        for key in keys.chain(self.cancel_label(place.0, fields)) {
            if self.labels.get(&key) == Some(&place.3) {
                self.labels.remove(&key);
            }
        }
        queued
    }

    fn give_up_queued(&mut self, place: Place) {
        let queued = self.dequeue(place);
        self.hand_back(place.0, queued);
    }

    fn hand_back(&mut self, name: IdentityName, Queued { copy, is_transient }: Queued) {
        if is_transient {
            self.note_given_up(name, &copy);
            self.release(name, Some(&copy));
        } else {
            self.add_undelivered(name, copy);
        }
    }

    /// If this cancel request is for a new order in the queue, returns the places of that order and of
    /// the replace requests that lead to it, newest first.
    fn cancelled_in_queue(&self, name: IdentityName, cancel: &[u8]) -> Option<Vec<Place>> {
        if !cancel.starts_with(b"35=F\x01") || !self.keeps_evidence(name) {
            return None;
        }
        let mut places = Vec::<Place>::new();
        let mut fields = cancel;
        loop {
            let id = label(find_field(fields, tag::ORIG_CL_ORD_ID)?);
            let arrival = *self.labels.get(&(name, id))?;
            let place = (name, Priority::Order, arrival, arrival);
            // Without a notice, the service would never learn that a transient order has ended.
            let queued = self.queue.get(&place).filter(|it| !it.is_transient)?;
            // Reused ids could form a cycle.
            if places.last().is_some_and(|later| later.3 <= arrival) {
                return None;
            }
            places.push(place);
            fields = &queued.copy.fields.0[..];
            match find_field(fields, tag::MSG_TYPE)? {
                b"D" => return Some(places),
                b"G" => {}
                _ => return None,
            }
        }
    }

    pub(in crate::fix::session) fn give_up_queue(&mut self, name: IdentityName) {
        while self.admit(name) {}
        for place in self.queued(name).map(|(&place, _)| place).collect::<Vec<_>>() {
            self.give_up_queued(place);
        }
    }

    /// Counts messages against the rate. Session messages and resends count too, but do not wait.
    pub(in crate::fix::session) fn use_rate(
        &mut self,
        name: IdentityName,
        count: u64,
        now: Timestamp,
    ) {
        if let Some(interval_ns) = self.line(name).and_then(|line| line.terms.interval_ns()) {
            self.lines.update(&name, |line| {
                let start = line.outflow.used_until_ns.max(now.0);
                line.outflow.used_until_ns = start.saturating_add(count * interval_ns);
            });
        }
    }

    /// Whether one more message would delay a cancel, or would have to wait itself.
    pub(in crate::fix::session) fn is_congested(&self, name: IdentityName, now: Timestamp) -> bool {
        self.free_at(name) > now || self.has_waiting_cancel(name)
    }

    /// When the rate allows the next message.
    fn free_at(&self, name: IdentityName) -> Timestamp {
        let time = self.line(name).and_then(|line| {
            let credit_ns =
                line.terms.interval_ns()? * u64::from(line.terms.burst.saturating_sub(1));
            Some(line.outflow.used_until_ns.saturating_sub(credit_ns))
        });
        Timestamp(time.unwrap_or(0))
    }

    /// An order keeps a tenth of its time for the way to the gateway.
    fn expires_at(&self, name: IdentityName, order: &Kept) -> Timestamp {
        let age_max_ns = self.dial(name).map_or(0, |dial| dial.order_age_max_ns);
        Timestamp(order.time.0.saturating_add(age_max_ns / 10 * 9))
    }
}

impl Sessions {
    /// Gives up all orders that wait in the queue of a dialled counterparty. Each comes back as
    /// [`Notice::Undelivered`](crate::fix::session::Notice::Undelivered), unless it is transient. Cancel requests
    /// and status requests stay.
    ///
    /// Call it before you send a mass cancel, which otherwise leaves only after those orders.
    pub fn withdraw_queued<M: Machine>(&mut self, cx: &mut Cx<'_, M>, party: IdentityName) {
        self.give_up_queued_orders(party);
        self.release_queued(cx, party);
    }

    pub(in crate::fix::session) fn give_up_queued_orders(&mut self, name: IdentityName) {
        self.expire_queued(name, Timestamp(u64::MAX));
    }

    /// Takes an application message of the service.
    pub(in crate::fix::session) fn submit<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        to: IdentityName,
        message: &Outgoing,
        is_transient: bool,
    ) {
        let fields = message.as_bytes();
        if self.initiator.register.has(to) {
            self.initiator.register.enter(to, fields, Rules::of(cx));
        }
        self.queue_message(cx, to, message, is_transient);
    }

    pub(in crate::fix::session) fn queue_message<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        to: IdentityName,
        message: &Outgoing,
        is_transient: bool,
    ) {
        let fields = message.as_bytes();
        let priority = self.initiator.priority(to, fields);
        // Each repeat of an operator's command would otherwise queue all cancels once more.
        if priority == Priority::Cancel
            && self.control(to).is_cancelling
            && self.initiator.is_queued_cancel(to, fields)
        {
            return;
        }
        let cancelled = self.initiator.cancelled_in_queue(to, fields);
        match priority {
            Priority::Cancel if cancelled.is_none() => {
                self.initiator.watch_cancel(to, fields, Rules::of(cx), cx.time);
            }
            Priority::Order => self.note_undeclared(to, message.kind()),
            _ => {}
        }
        let copy = Kept { time: cx.time, offered_at: None, fields: Bytes(fields.into()) };
        let must_wait = self.initiator.queued(to).next().is_some()
            || !self.may_leave(cx, to, priority)
            || self.initiator.free_at(to) > cx.time
            || cx.published_bytes() > OUTPUT_BYTES_MAX;
        let fits;
        if let Some(places) = cancelled {
            for place in places.into_iter().rev() {
                self.initiator.give_up_queued(place);
            }
            fits = self.initiator.reserve(to, &copy);
            self.initiator.hand_back(to, Queued { copy, is_transient });
            self.release_queued(cx, to);
        } else if must_wait {
            fits = self.initiator.enqueue(to, Queued { copy, is_transient }, true);
            self.release_queued(cx, to);
        } else {
            fits = self.initiator.reserve(to, &copy) || is_transient;
            self.transmit(cx, to, Queued { copy, is_transient });
        }
        if !fits {
            cx.record(Err::<(), _>(Rejection::OUTPUT_FULL));
        }
    }

    fn may_leave(&self, cx: &Context<'_>, to: IdentityName, priority: Priority) -> bool {
        let is_open = self.unconfirmed.ledger(to).is_some_and(|it| it.phase == Phase::Open)
            && self.parties.get(&to).is_some_and(|it| it.generation == cx.stream_generation());
        is_open
            && match priority {
                Priority::Cancel => true,
                Priority::Order => {
                    !self.has_gap(to)
                        && !self.is_suspended(to)
                        && !self.initiator.awaits_fills(to)
                        && self.initiator.intake.count(to) == 0
                }
                Priority::Status => !self.has_gap(to),
            }
    }

    /// Gives up the orders that are stale or suspended, and lets the cancels behind them advance.
    pub(in crate::fix::session) fn expire_queued(&mut self, name: IdentityName, now: Timestamp) {
        if self.initiator.queue.is_empty() {
            return;
        }
        let is_withdrawn = self.is_suspended(name);
        let mut never_sent = None;
        while let Some((place, copy)) = self.initiator.head(name, Priority::Order) {
            if never_sent == Some(place.2) {
                // This cancel has nothing left to cancel.
                self.initiator.give_up_queued(place);
            } else if self.initiator.priority(name, &copy.fields.0) == Priority::Cancel {
                let cancel = self.initiator.dequeue(place);
                self.initiator.queue.insert((name, Priority::Cancel, place.3, place.3), cancel);
            } else if is_withdrawn || self.initiator.expires_at(name, copy) <= now {
                never_sent = copy.fields.0.starts_with(b"35=D\x01").then_some(place.2);
                self.initiator.give_up_queued(place);
            } else {
                return;
            }
        }
    }

    /// Orders and status requests take turns, so that neither starves. But no status request passes
    /// an earlier order, which the venue would report as unknown.
    fn next_to_leave(&self, cx: &Context<'_>, to: IdentityName) -> Option<Place> {
        let head = |priority| self.initiator.head(to, priority).map(|(place, _)| place);
        let follows_status = self.initiator.line(to)?.outflow.follows_status;
        let order = head(Priority::Order);
        let status = head(Priority::Status)
            .filter(|status| order.is_none_or(|order| status.2 < order.2 && !follows_status));
        head(Priority::Cancel).or(status).or(order).filter(|place| self.may_leave(cx, to, place.1))
    }

    /// Sends what may leave now, and arranges to be called again for the rest.
    pub(in crate::fix::session) fn release_queued<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        to: IdentityName,
    ) {
        if self.initiator.queue.is_empty() && self.initiator.first_undelivered(to).is_none() {
            return;
        }
        let now = cx.time;
        let resumes_at = loop {
            self.expire_queued(to, now);
            let Some(place) = self.next_to_leave(cx, to) else { break None };
            let free_at = self.initiator.free_at(to);
            if free_at > now || cx.published_bytes() > OUTPUT_BYTES_MAX {
                break Some(free_at.max(now));
            }
            let queued = self.initiator.dequeue(place);
            let is_status = place.1 == Priority::Status;
            self.initiator.lines.update(&to, |line| line.outflow.follows_status = is_status);
            self.transmit(cx, to, queued);
        };
        let oldest = self.initiator.head(to, Priority::Order);
        let expires_at = oldest.map(|(_, order)| self.initiator.expires_at(to, order));
        let notice_at = self.initiator.first_undelivered(to).map(|_| now);
        if let Some(time) = [resumes_at, expires_at, notice_at].into_iter().flatten().min() {
            self.wake(cx, to, time);
        }
    }

    /// Numbers and publishes a message for which room is reserved.
    fn transmit<M: Machine>(&mut self, cx: &mut Cx<'_, M>, to: IdentityName, queued: Queued) {
        let Queued { mut copy, is_transient } = queued;
        let is_order = self.initiator.priority(to, &copy.fields.0) == Priority::Order;
        // Only an order ages while it waits.
        if !is_order {
            copy.time = cx.time;
        }
        let number = self.next_outbound(to);
        if self.initiator.register.has(to) {
            let base = self.parties.get(&to).map_or(0, |party| party.base);
            let number = Number { base, value: number };
            self.initiator.register.note_transmitted(
                to,
                &copy.fields.0,
                number,
                is_transient,
                Rules::of(cx),
                cx.time,
            );
        } else if is_order {
            self.initiator.chain_transmitted(to, &copy.fields.0);
        }
        self.parties.update(&to, |party| party.sent = number);
        let mut record = Buffer::new();
        Stored::encode_fields(&copy.fields.0, number, copy.time).append_to_buffer(&mut record);
        publish(cx, to, &record);
        self.initiator.use_rate(to, 1, cx.time);
        if is_transient {
            return self.initiator.release(to, Some(&copy));
        }
        copy.offered_at = Some(cx.last_published(StreamName::private(to)));
        self.initiator.add_pending(to, number, copy);
        if self.initiator.dial(to).is_some_and(|dial| dial.unasked >= UNASKED_MAX) {
            self.ask_dialled(cx, to, false);
        }
    }
}

impl<A: Application> Turn<'_, '_, A> {
    /// Takes back the numbers from `first` on, which a stalled gateway has not transmitted, so that the
    /// venue sees no gap. The messages that may still leave get the next numbers.
    pub(in crate::fix::session) fn take_back_numbers(&mut self, first: u64, age_max_ns: u64) {
        let name = self.name;
        let now = self.cx.time;
        let party = self.party();
        self.update(|party| party.sent = first - 1);
        let sessions = self.service.sessions();
        for value in first..=party.sent {
            sessions.initiator.register.take_back(name, Number { base: party.base, value });
        }
        for copy in sessions.initiator.take_pending(name, first) {
            let cancel_types = sessions.initiator.cancel_types(name);
            let priority = Priority::of(&copy.fields.0, cancel_types);
            let is_blocked = !sessions.may_leave(self.cx, name, priority);
            let has_room = self.cx.published_bytes() <= OUTPUT_BYTES_MAX;
            if is_blocked || !has_room || copy.is_stale(age_max_ns, now, cancel_types) {
                sessions.initiator.add_undelivered(name, copy);
            } else {
                sessions.transmit(self.cx, name, Queued { copy, is_transient: false });
            }
        }
    }
}
