//! OrderMassStatusRequest and OrderMassCancelRequest.
//!
//! If the account has more open orders than one step visits, the first answer cannot state how many
//! the request selects, and the reports follow in steps.

use quorate::fix::{BusinessReject, Message, Outgoing, Version, tag};
use quorate::typed::prelude::*;

use super::super::ouch::Symbol;
use super::super::{Context, Exchange, step_max};
use super::labels::Labels;
use super::outbox::rebuild;
use super::reports::{Execution, Head, REJECTED};
use super::requests::{Refusal, SYMBOL, check_fields, refusal, symbol};
use super::steps::Task;
use super::{ClientId, Fix, Order};

const BUSY: BusinessReject =
    BusinessReject::new(4, "The exchange is still sending earlier reports. Ask again");
const STILL_CANCELING: Refusal =
    refusal(0, "The exchange is still canceling earlier orders. Ask again, or cancel all orders");
/// The values of `MassStatusReqType` and `MassCancelRequestType` that the exchange supports.
const ONE_SYMBOL: u64 = 1;
const ALL_ORDERS: u64 = 7;

/// The orders that a request selects. The default is all.
#[derive(Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Scope {
    symbol: Option<Symbol>,
    side: Option<char>,
    account: Option<ClientId>,
}

/// What the report of an accepted mass cancel states.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct MassCancel {
    id: u64,
    orders: usize,
}

/// The number of orders of a mass cancel that has taken several steps.
const UNCOUNTED: usize = usize::MAX;

/// A mass status. Each report has the state that its order has when the report is sent.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Listing {
    trader: u32,
    scope: Scope,
    request_id: ClientId,
    labels: Labels,
    /// The `OrderID` values that are left. Later orders are not listed.
    next: u64,
    last: u64,
    /// The newest selected order, whose report waits until it is known whether it is the last.
    held: Option<u64>,
    sent: usize,
    /// The fields of the last report, in case no order is left for it.
    without_order: Vec<u8>,
}

impl Scope {
    pub(super) fn is_all(self) -> bool {
        self == Self::default()
    }
}

impl Fix {
    pub(super) fn is_in(&self, scope: Scope, order: &Order) -> bool {
        // Selling includes selling short.
        scope.side.is_none_or(|side| side == order.side || (side == '2' && order.side != '1'))
            && scope.symbol.is_none_or(|symbol| symbol == order.symbol)
            && scope.account.is_none_or(|name| name == self.labels_of(order.id).account)
    }
}

impl Exchange {
    pub(super) fn mass_status(
        &mut self,
        cx: &mut Context<'_>,
        asker: u32,
        trader: u32,
        request: Message<'_>,
    ) -> Result<(), BusinessReject> {
        let scope = self
            .scope(request, tag::MASS_STATUS_REQ_TYPE)
            .map_err(|why| BusinessReject::new(if why == SYMBOL { 2 } else { 0 }, why.text.0))?;
        // Every report repeats it.
        let Some(request_id) = ClientId::read(request, tag::MASS_STATUS_REQ_ID) else {
            return Err(BusinessReject::new(0, "MassStatusReqID must have 1 to 40 characters"));
        };
        if !self.fix.send_waiting(cx) || self.fix.listings.contains_key(&asker) {
            return Err(BUSY);
        }
        let labels = Labels::of(cx, request);
        let version = self.fix.sessions.version(self.fix.owner(asker));
        let without_order = Head::status(REJECTED, labels).without_order(cx, version, request);
        let listing = Listing {
            trader,
            scope,
            request_id,
            labels,
            next: 0,
            last: *self.fix.last_id.get(),
            held: None,
            sent: 0,
            without_order: without_order.as_bytes().to_vec(),
        };
        if self.list_some(cx, asker, listing) {
            self.fix.continue_later(cx, Task::List(asker));
        }
        Ok(())
    }

    /// Takes a step of the asker's mass status. Returns whether there is more to do.
    pub(super) fn continue_listing(&mut self, cx: &mut Context<'_>, asker: u32) -> bool {
        self.fix.listings.remove(&asker).is_some_and(|listing| self.list_some(cx, asker, listing))
    }

    /// Takes one step, and stores what remains. Returns whether anything does.
    fn list_some(&mut self, cx: &mut Context<'_>, asker: u32, mut listing: Listing) -> bool {
        let Listing { trader, scope, request_id, labels, .. } = listing;
        let (mut orders, next) = self.select(cx, trader, scope, listing.next..=listing.last);
        let held = listing.held.and_then(|id| self.fix.open.get(&(trader, id)));
        if let Some(held) = held.filter(|order| self.is_selected(trader, scope, order)) {
            orders.insert(0, *held);
        }
        listing.held = next.and_then(|_| orders.pop()).map(|order| order.id);
        let (fix, total) = (&mut self.fix, listing.sent + orders.len());
        let (to, is_whole) = (fix.owner(asker), listing.sent == 0 && next.is_none());
        let send = |fix: &mut Fix, cx: &mut Context<'_>, report: &mut Outgoing, is_last: bool| {
            request_id.write(tag::MASS_STATUS_REQ_ID, report);
            report
                .field(tag::TOT_NUM_REPORTS, (is_whole || is_last).then_some(total))
                .field(tag::LAST_RPT_REQUESTED, if is_last { 'Y' } else { 'N' });
            fix.send(cx, to, report);
        };
        for (number, &order) in (listing.sent + 1..).zip(&orders) {
            let head = Head::status(order.status(), fix.labels_of(order.id).answering_desk(labels));
            let mut report = fix.report_for(cx, to, trader, &Execution { head, order, fill: None });
            send(fix, cx, &mut report, next.is_none() && number == total);
        }
        if let Some(next) = next {
            fix.listings.insert(asker, Listing { next, sent: total, ..listing });
        } else if orders.is_empty() {
            let mut report = rebuild(&listing.without_order).expect("`Outgoing` wrote the fields");
            let text = if total == 0 { "No open orders" } else { "No further open orders" };
            send(fix, cx, report.field(tag::TEXT, text), true);
        }
        next.is_some()
    }

    /// Visits one step's share of the open orders among `ids`. Returns those that `scope` selects, and
    /// the `OrderID` of the first order that it has not visited.
    fn select(
        &self,
        cx: &Context<'_>,
        account: u32,
        scope: Scope,
        ids: RangeInclusive<u64>,
    ) -> (Vec<Order>, Option<u64>) {
        let open = self.fix.open.range((account, *ids.start())..=(account, *ids.end()));
        let mut open = open.map(|(_, order)| *order);
        let visited = open.by_ref().take(step_max(cx));
        let selected = visited.filter(|order| self.is_selected(account, scope, order)).collect();
        (selected, open.next().map(|order| order.id))
    }

    fn is_selected(&self, account: u32, scope: Scope, order: &Order) -> bool {
        self.fix.is_in(scope, order)
            && !self.live(account, order.token()).is_some_and(|it| self.fix.is_revoked(&it))
    }

    pub(super) fn mass_cancel(&mut self, cx: &mut Context<'_>, account: u32, request: Message<'_>) {
        // Applying a resent request again would cancel the orders that came after it.
        let resent = ClientId::read(request, tag::CL_ORD_ID)
            .filter(|_| request.flag(tag::POSS_RESEND))
            .and_then(|id| self.fix.mass_cancels.get(&(account, id)).copied());
        if let Some(earlier) = resent {
            return self.fix.report_mass_cancel(cx, account, request, Ok(earlier));
        }
        let checked = self.unused_id(account, request).and_then(|client_id| {
            check_fields(request, &[tag::MASS_CANCEL_REQUEST_TYPE])?;
            let scope = self.scope(request, tag::MASS_CANCEL_REQUEST_TYPE)?;
            self.fix.can_revoke(account, scope).then_some((client_id, scope)).ok_or(STILL_CANCELING)
        });
        let (client_id, scope) = match checked {
            Ok(checked) => checked,
            Err(why) => return self.fix.report_mass_cancel(cx, account, request, Err(why)),
        };
        let (selected, rest) = self.select(cx, account, scope, 0..=u64::MAX);
        let orders = if rest.is_none() { selected.len() } else { UNCOUNTED };
        let accepted = MassCancel { id: self.fix.next_id(cx), orders };
        // An account at its limit can enter no more orders, so a repetition would be harmless.
        if self.take_token(cx, account) {
            self.fix.mass_cancels.insert((account, client_id), accepted);
        }
        self.fix.report_mass_cancel(cx, account, request, Ok(accepted));
        self.revoke(cx, account, scope);
    }

    fn scope(&self, request: Message<'_>, type_tag: u32) -> Result<Scope, Refusal> {
        let symbol = match request.number(type_tag) {
            Some(ONE_SYMBOL) => {
                Some(symbol(request).filter(|it| self.locates.contains_key(it)).ok_or(SYMBOL)?)
            }
            Some(ALL_ORDERS) => None,
            _ => return Err(refusal(0, "The request type must be 1 or 7")),
        };
        let side = match request.get(tag::SIDE) {
            None => None,
            Some(&[side @ (b'1' | b'2' | b'5' | b'6')]) => Some(char::from(side)),
            Some(_) => return Err(refusal(0, "Side must be 1, 2, 5 or 6")),
        };
        let account = ClientId::read(request, tag::ACCOUNT);
        if account.is_none() && request.get(tag::ACCOUNT).is_some() {
            return Err(refusal(0, "Account must have at most 40 characters"));
        }
        Ok(Scope { symbol, side, account })
    }
}

impl Fix {
    fn report_mass_cancel(
        &mut self,
        cx: &mut Context<'_>,
        account: u32,
        request: Message<'_>,
        result: Result<MassCancel, Refusal>,
    ) {
        let to = self.owner(account);
        // The report of FIX 4.4 has no `Account`.
        let mut labels = Labels::of(cx, request);
        labels.account = ClientId::default();
        let mut report = labels.start("r");
        for tag in [tag::CL_ORD_ID, tag::MASS_CANCEL_REQUEST_TYPE, tag::SYMBOL, tag::SIDE] {
            report.field(tag, request.get(tag));
        }
        if self.sessions.version(to) >= Version::Fix50Sp1 {
            report.field(tag::MASS_ACTION_REPORT_ID, self.next_id(cx));
        }
        match result {
            Ok(MassCancel { id, orders }) => report
                .field(tag::ORDER_ID, id)
                .field(tag::MASS_CANCEL_RESPONSE, request.get(tag::MASS_CANCEL_REQUEST_TYPE))
                .field(tag::TOTAL_AFFECTED_ORDERS, (orders != UNCOUNTED).then_some(orders)),
            // The reason is one character in FIX 4.4, so engines refuse its value 99 for "other".
            Err(why) => report
                .field(tag::ORDER_ID, "NONE")
                .field(tag::MASS_CANCEL_RESPONSE, '0')
                .field(tag::MASS_CANCEL_REJECT_REASON, u32::from(why == SYMBOL))
                .field(tag::TEXT, why.text),
        };
        report.field(tag::TRANSACT_TIME, cx.time);
        self.send(cx, to, &report);
    }
}
