//! Enters the requests of the service, and what becomes of them on their way.

use super::order::{GIVEN_UP, Id, Order, PLACEHOLDER, Probe, ProbeKind, QUEUED, Wait};
use super::{HOLDERS_MAX, Item, Key, Number, Register, Rules, Shelf, order_id, text};
use crate::fix::order_state::states_one_day;
use crate::fix::value::{Buffer, number, split_once};
use crate::fix::wire::SOH;
use crate::fix::{OrderState, tag};
use crate::service::IdentityName;
use quorate_base::types::Timestamp;

/// The tags that a status request repeats: those for routing, the account, the parties with their
/// sub-ids, the instrument, and the side.
const DESCRIBING: [u32; 29] = [
    50, 57, 115, 116, 128, 129, 142, 143, 1, 109, 453, 448, 447, 452, 802, 523, 803, 55, 65, 48,
    22, 167, 200, 201, 202, 207, 460, 541, 54,
];

/// The day of maturity, the option's attribute, and the CFI code.
const ALSO_DESCRIBING: [u32; 3] = [205, 206, 461];
/// Those of them that a cross has once for each side.
const OF_A_SIDE: [u32; 9] = [54, 1, 453, 448, 447, 452, 802, 523, 803];

/// The fields of an outbound message, which are split only once.
pub(super) struct Request<'a> {
    pub(super) bytes: &'a [u8],
    fields: smallvec::SmallVec<[Field<'a>; 24]>,
}

struct Field<'a> {
    tag: u32,
    value: &'a [u8],
    /// The tag as it is written, and the value.
    whole: &'a [u8],
}

impl<'a> Request<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        let mut request = Self { bytes, fields: smallvec::SmallVec::new() };
        for whole in bytes.split(|&byte| byte == SOH) {
            let field = match *whole {
                // Most tags of an order have two digits.
                [tens @ b'0'..=b'9', ones @ b'0'..=b'9', b'=', ref value @ ..] => {
                    Some((u32::from((tens - b'0') * 10 + (ones - b'0')), value))
                }
                _ => split_once(whole, b'=')
                    .and_then(|(tag, value)| Some((u32::try_from(number(tag)?).ok()?, value))),
            };
            if let Some((tag, value)) = field {
                request.fields.push(Field { tag, value, whole });
            }
        }
        request
    }

    pub(super) fn get(&self, tag: u32) -> Option<&'a [u8]> {
        self.fields.iter().find(|field| field.tag == tag).map(|field| field.value)
    }

    pub(super) fn text(&self, tag: u32) -> Option<String> {
        self.get(tag).map(text)
    }

    pub(super) fn kind(&self) -> &'a [u8] {
        self.get(tag::MSG_TYPE).unwrap_or_default()
    }

    /// The `ClOrdID` and the `OrderID` by which it names an existing order.
    fn names(&self) -> (Option<String>, Option<String>) {
        let order_id = order_id(self.get(tag::ORDER_ID));
        let is_own = order_id.is_none() || self.kind() == b"H";
        let own = self.get(tag::CL_ORD_ID).filter(|_| is_own);
        let is_name = |id: &&[u8]| order_id.is_none() || !id.eq_ignore_ascii_case(b"NONE");
        (self.get(tag::ORIG_CL_ORD_ID).or(own).filter(is_name).map(text), order_id)
    }

    fn description(&self, rules: Rules) -> String {
        let mut description = Buffer::new();
        let mut sides = 0;
        for field in &self.fields {
            sides += u32::from(field.tag == tag::SIDE);
            let is_repeated = match rules {
                Rules::Level10 => DESCRIBING.contains(&field.tag),
                Rules::Exact if sides > 1 && OF_A_SIDE.contains(&field.tag) => false,
                Rules::Exact => {
                    DESCRIBING.contains(&field.tag) || ALSO_DESCRIBING.contains(&field.tag)
                }
            };
            if is_repeated {
                description.extend_from_slice(field.whole);
                description.extend_from_slice(&[SOH]);
            }
        }
        // A venue that requires `OrigClOrdID` in a cancel requires `ClOrdID` in a status request.
        if rules == Rules::Exact
            && self.get(tag::ORIG_CL_ORD_ID).is_some()
            && self.names().0.is_none()
        {
            description.extend_from_slice(PLACEHOLDER.as_bytes());
        }
        text(&description)
    }
}

impl Register {
    /// The service sends a message that is no cancel.
    pub(in crate::fix::session) fn enter(
        &mut self,
        party: IdentityName,
        fields: &[u8],
        rules: Rules,
    ) {
        let request = Request::new(fields);
        let one_day = || states_one_day(|tag| request.get(tag));
        match (request.kind(), request.text(tag::CL_ORD_ID)) {
            // The venue takes it for the same order, if it has that.
            (b"D" | b"AB", Some(id))
                if request.get(tag::POSS_RESEND) == Some(b"Y") && self.is_open(party, &id) =>
            {
                self.change_entered(
                    party,
                    &request,
                    |_| true,
                    |order, at| order.ids[at].unanswered_since = Some(QUEUED),
                );
            }
            (b"D" | b"AB", Some(id)) => {
                let mut order = Order {
                    description: request.description(rules),
                    is_for_one_day: one_day().unwrap_or(true),
                    ..Order::default()
                };
                order.add_id(id);
                self.add(party, Item::Order(order));
            }
            (b"G" | b"AC", Some(id)) => {
                // Of the orders with one id, the oldest has it until the venue accepts a later one.
                let serial = self.named_or_adopted(party, &request, rules)[0];
                self.change(party, serial, |order| {
                    order.is_for_one_day &= one_day().unwrap_or(true);
                    order.add_id(id);
                });
            }
            (b"H", _) => self.change_named(party, &request, |order| {
                for probe in order.probes.iter_mut().filter(|probe| probe.is_status()) {
                    probe.kind = ProbeKind::SharedStatus;
                }
            }),
            _ => {}
        }
    }

    /// The service sends a cancel. With `is_awaited`, an operator waits for it.
    pub(in crate::fix::session) fn enter_cancel(
        &mut self,
        party: IdentityName,
        fields: &[u8],
        is_awaited: bool,
        rules: Rules,
        now: Timestamp,
    ) {
        let request = Request::new(fields);
        if !matches!(request.kind(), b"F" | b"u") {
            return self.enter_bulk(party, &request, is_awaited, now);
        }
        let (named, order_id) = request.names();
        let holders = self.orders_with(party, named.as_ref().map(Key::client));
        let orders = self.named_or_adopted(party, &request, rules);
        if is_awaited && self.order(party, orders[0]).is_some_and(Order::is_nameless) {
            self.await_unlinked_replacements(party, now);
        }
        let sharing = self.orders_with(party, request.text(tag::CL_ORD_ID).map(Key::probe));
        let other = sharing.into_iter().find(|serial| !orders.contains(serial));
        // Any further ones have been marked when they came to share it.
        if let Some(other) = other {
            self.change(party, other, |order| order.shares_cancel_id = true);
        }
        for serial in orders {
            self.change(party, serial, |order| {
                let is_own = holders.contains(&serial) || order.has_id(named.as_ref());
                let is_placeholder = request.get(tag::ORIG_CL_ORD_ID).is_some() && !is_own;
                order.add_probe(Probe {
                    kind: if is_placeholder {
                        ProbeKind::CancelWithPlaceholder
                    } else {
                        ProbeKind::Cancel
                    },
                    own_id: request.text(tag::CL_ORD_ID),
                    named: named.clone().filter(|_| is_own),
                    order_id: order_id.clone(),
                    sent_at: now,
                    number: None,
                });
                if order.is_adopted {
                    order.description = request.description(rules);
                }
                order.shares_cancel_id |= other.is_some();
                // The answer to a cancel with a reused id may be about the later order.
                order.is_rechecked =
                    order.has_ended() && !order.ids.iter().any(|id| id.is_superseded);
                order.has_moved = false;
                order.is_overtaken = false;
                order.wait = if is_awaited || order.wait.is_awaited() {
                    Wait::Doubted(now + OrderState::ANSWER_TIME)
                } else {
                    Wait::Followed
                };
            });
        }
    }

    /// A cancel names only an `OrderID` that the register has not seen. It may be that of an order which
    /// a replace request is about to give another one.
    fn await_unlinked_replacements(&mut self, party: IdentityName, now: Timestamp) {
        let newest = self.shelved(party, Shelf::Unanswered, Shelf::Unanswered).rev();
        let is_unlinked = |it: &Order| it.ids.len() > 1 && it.ids[0].order_id.is_none();
        let unlinked = newest
            .take(4 * HOLDERS_MAX)
            .filter(|&it| self.order(party, it).is_some_and(is_unlinked));
        for serial in unlinked.collect::<Vec<_>>() {
            self.change(party, serial, |order| order.overtake(now));
        }
    }

    fn is_open(&self, party: IdentityName, id: &str) -> bool {
        let holders = self.orders_with(party, Some(Key::client(id)));
        holders
            .into_iter()
            .any(|serial| self.order(party, serial).is_some_and(|it| !it.has_ended()))
    }

    /// The orders that a venue may take this request to mean.
    fn named(&self, party: IdentityName, request: &Request<'_>) -> Vec<u64> {
        let (named, order_id) = request.names();
        let order = |serial: &u64| self.order(party, *serial);
        // An id in a request may be a placeholder, so an adopted order must match in both.
        let fits = |it: &Order| {
            let has_order_id = |id: &Id| id.order_id.is_none() || id.order_id == order_id;
            !it.is_adopted || order_id.is_none() || it.ids.iter().any(has_order_id)
        };
        let mut by_client = self.orders_with(party, named.as_ref().map(Key::client));
        by_client.retain(|serial| order(serial).is_some_and(fits));
        let mut by_venue = self.orders_with(party, order_id.as_ref().map(Key::venue));
        let has_name = |serial: &u64| {
            by_client.contains(serial) || order(serial).is_some_and(|it| it.has_id(named.as_ref()))
        };
        let mut found = if by_venue.iter().any(has_name) {
            by_venue.retain(has_name);
            by_venue
        } else if named.is_none() {
            by_venue
        } else {
            by_venue.retain(|serial| order(serial).is_some_and(|it| !it.is_adopted));
            by_client.extend(by_venue.first().filter(|_| by_venue.len() == 1));
            by_client
        };
        let is_open = |serial: &u64| order(serial).is_some_and(|it| !it.has_ended());
        if found.iter().any(is_open) {
            found.retain(is_open);
        } else {
            found.drain(..found.len().saturating_sub(1));
        }
        found
    }

    /// The register lacks the orders from before the upgrade, of lists, and of lost entries.
    fn named_or_adopted(
        &mut self,
        party: IdentityName,
        request: &Request<'_>,
        rules: Rules,
    ) -> Vec<u64> {
        let mut found = self.named(party, request);
        if found.is_empty() || found.len() >= HOLDERS_MAX {
            let (named, order_id) = request.names();
            let id = Id { text: named.unwrap_or_default(), order_id, ..Id::default() };
            let description = request.description(rules);
            let order = Order { ids: vec![id], description, is_adopted: true, ..Order::default() };
            found.push(self.add(party, Item::Order(order)));
        }
        found
    }

    fn change_named(
        &mut self,
        party: IdentityName,
        request: &Request<'_>,
        change: impl Fn(&mut Order),
    ) {
        for serial in self.named(party, request) {
            self.change(party, serial, &change);
        }
    }

    /// Changes the id that this new order or replace request has entered. Of several, it takes the first
    /// that `prefers` picks.
    fn change_entered(
        &mut self,
        party: IdentityName,
        request: &Request<'_>,
        prefers: impl Fn(&Id) -> bool,
        change: impl Fn(&mut Order, usize),
    ) {
        let own = request.text(tag::CL_ORD_ID);
        let mut all = Vec::new();
        for serial in self.orders_with(party, own.as_ref().map(Key::client)) {
            let ids =
                self.order(party, serial).into_iter().flat_map(|it| it.ids.iter().enumerate());
            let ids = ids.filter(|(_, id)| id.is(own.as_ref()) && id.unanswered_since.is_some());
            all.extend(ids.map(|(at, id)| (!prefers(id), serial, at)));
        }
        if let Some((_, serial, at)) = all.into_iter().min() {
            self.change(party, serial, |order| change(order, at));
        }
    }

    /// A message leaves the queue. The register's own status requests are transient.
    pub(in crate::fix::session) fn note_transmitted(
        &mut self,
        party: IdentityName,
        fields: &[u8],
        number: Number,
        is_transient: bool,
        rules: Rules,
        now: Timestamp,
    ) {
        let request = Request::new(fields);
        match request.kind() {
            b"D" | b"AB" | b"G" | b"AC" => {
                let is_queued = |id: &Id| id.unanswered_since == Some(QUEUED);
                self.change_entered(party, &request, is_queued, |order, at| {
                    order.ids[at].unanswered_since = Some(now);
                    order.ids[at].number = Some(number);
                });
            }
            b"F" | b"u" | b"H" => self.change_named(party, &request, |order| {
                let mut probes = order.probes.iter_mut().filter(|it| is_probe(&request, it));
                let Some(probe) = probes.find(|it| it.number.is_none()) else {
                    if rules == Rules::Exact && request.kind() == b"H" && !is_transient {
                        follow_status_request(order, &request, number, now);
                    }
                    return;
                };
                probe.sent_at = now;
                probe.number = Some(number);
                if probe.kind == ProbeKind::Status && !is_transient {
                    probe.kind = ProbeKind::SharedStatus;
                }
                if let Wait::Doubted(time) | Wait::Asked(time) = &mut order.wait {
                    *time = now + OrderState::ANSWER_TIME;
                }
            }),
            b"S" | b"i" => self.note_quote(party, &request, now),
            b"K" | b"Z" | b"q" => {
                self.change_sent_bulk(
                    party,
                    &request,
                    |it| it.number.is_none(),
                    |it| it.number = Some(number),
                );
            }
            _ => {}
        }
    }

    /// The number of a message is given to another one, because no gateway has transmitted it.
    pub(in crate::fix::session) fn take_back(&mut self, party: IdentityName, number: Number) {
        for serial in self.holders(party, Key::Number(number)).collect::<Vec<_>>() {
            self.change_bulk(party, serial, |bulk| bulk.number = None);
            self.change(party, serial, |order| {
                for id in order.ids.iter_mut().filter(|id| id.number == Some(number)) {
                    id.unanswered_since = Some(QUEUED);
                    id.number = None;
                }
                for probe in &mut order.probes {
                    probe.number.take_if(|it| *it == number);
                }
            });
        }
    }

    /// A message will not be transmitted from here on.
    pub(in crate::fix::session) fn note_given_up(
        &mut self,
        party: IdentityName,
        fields: &[u8],
        may_have_arrived: bool,
        now: Timestamp,
    ) {
        let request = Request::new(fields);
        match request.kind() {
            b"D" | b"AB" | b"G" | b"AC" => {
                let prefers = |id: &Id| match id.unanswered_since {
                    Some(QUEUED) => !may_have_arrived,
                    since => may_have_arrived && since != Some(GIVEN_UP),
                };
                self.change_entered(party, &request, prefers, |order, at| {
                    order.ids[at].unanswered_since = Some(GIVEN_UP);
                    if !may_have_arrived {
                        order.strike(at);
                    }
                    order.note_move(now);
                });
            }
            b"F" | b"u" => self.change_named(party, &request, |order| {
                let Some(at) = order.probes.iter().position(|it| is_probe(&request, it)) else {
                    return;
                };
                order.probes.remove(at);
                if order.wait.is_awaited() && !order.probes.iter().any(Probe::is_cancel) {
                    order.wait = Wait::Doubted(now);
                    order.has_moved = true;
                }
            }),
            b"K" | b"Z" | b"q" => {
                self.change_sent_bulk(
                    party,
                    &request,
                    |it| !it.is_refused,
                    |it| it.is_refused = true,
                );
            }
            _ => {}
        }
    }

    /// The service learns that a message is given up, and will therefore repeat a cancel.
    pub(in crate::fix::session) fn note_announced(&mut self, party: IdentityName, fields: &[u8]) {
        let request = Request::new(fields);
        if matches!(request.kind(), b"F" | b"u") {
            self.change_named(party, &request, |order| {
                if order.wait == Wait::Followed && !order.probes.iter().any(Probe::is_cancel) {
                    order.wait = Wait::None;
                }
            });
        }
    }

    /// Takes over from the earlier rules that the order with the first id may be live under the others. The
    /// flags mark the void ones.
    pub(in crate::fix::session) fn inherit_ids(
        &mut self,
        party: IdentityName,
        ids: &[(String, bool)],
        now: Timestamp,
    ) {
        let holder = |id: &String| self.orders_with(party, Some(Key::client(id))).pop();
        let known = ids.iter().find_map(|(id, _)| holder(id));
        let new: Vec<_> = ids.iter().filter(|(id, _)| holder(id).is_none()).cloned().collect();
        let adopted = Order { is_adopted: true, ..Order::default() };
        let serial = known.unwrap_or_else(|| self.add(party, Item::Order(adopted)));
        self.change(party, serial, |order| {
            for (id, is_void) in new {
                let is_first = id == ids[0].0;
                order.add_id(id);
                let at = order.ids.len() - 1;
                order.ids[at].unanswered_since = (!is_first && !is_void).then_some(now);
                order.ids[at].is_struck = is_void;
            }
        });
    }
}

/// Lets the answer to the service's own request count. While the order may wait in a risk check, it could
/// prove nothing.
fn follow_status_request(order: &mut Order, request: &Request<'_>, number: Number, now: Timestamp) {
    if order.has_ended() || order.checked_until().is_some_and(|time| now < time) {
        return;
    }
    let names = request.names();
    // Without a name, the probe would hide that the request has had a placeholder.
    if order.has_id(names.0.as_ref()) {
        order.add_probe(Probe {
            kind: ProbeKind::SharedStatus,
            own_id: None,
            named: names.0,
            order_id: names.1,
            sent_at: now,
            number: Some(number),
        });
    }
}

fn is_probe(request: &Request<'_>, probe: &Probe) -> bool {
    let (named, order_id) = request.names();
    let own_id = request.text(tag::CL_ORD_ID).filter(|_| probe.is_cancel());
    let is_same_kind = if request.kind() == b"H" { probe.is_status() } else { probe.is_cancel() };
    is_same_kind
        && probe.own_id == own_id
        && probe.order_id == order_id
        && (probe.named.is_none() || probe.named == named)
}
