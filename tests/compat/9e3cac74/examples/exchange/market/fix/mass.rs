//! OrderMassStatusRequest and OrderMassCancelRequest. Each sees the account's open orders at one
//! instant, however long its reports take to send.

use quorate::fix::{BusinessReject, Message, Version, tag};
use quorate::service::IdentityName;
use quorate::typed::prelude::*;

use super::super::ouch::Symbol;
use super::super::{Context, Exchange};
use super::labels::Labels;
use super::reports::{Head, REJECTED};
use super::requests::{Refusal, SYMBOL, check_fields, refusal, symbol};
use super::{ClientId, Fix, Order};

const BUSY: BusinessReject =
    BusinessReject::new(4, "The exchange is still sending earlier reports. Ask again");
/// The values of `MassStatusReqType` and `MassCancelRequestType` that the exchange supports.
const ONE_SYMBOL: u64 = 1;
const ALL_ORDERS: u64 = 7;

/// The orders that a request selects. The default is all.
#[derive(Clone, Copy, Default)]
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

impl Fix {
    /// The open orders in `scope`, from the `OrderID` `first` on.
    fn select(&self, account: u32, scope: Scope, first: u64) -> impl Iterator<Item = &Order> {
        let orders = self.open.range((account, first)..=(account, u64::MAX));
        orders.map(|(_, order)| order).filter(move |order| {
            // Selling includes selling short.
            scope.side.is_none_or(|side| side == order.side || (side == '2' && order.side != '1'))
                && scope.symbol.is_none_or(|symbol| symbol == order.symbol)
                && scope.account.is_none_or(|name| name == self.labels_of(order.id).account)
        })
    }

    fn next_selected(&self, account: u32, scope: Scope, first: u64) -> Option<Order> {
        self.select(account, scope, first).next().copied()
    }
}

impl Exchange {
    pub(super) fn mass_status(
        &mut self,
        cx: &mut Context<'_>,
        to: IdentityName,
        account: u32,
        request: Message<'_>,
    ) -> Result<(), BusinessReject> {
        let scope = self
            .scope(request, tag::MASS_STATUS_REQ_TYPE)
            .map_err(|why| BusinessReject::new(if why == SYMBOL { 2 } else { 0 }, why.text.0))?;
        // Every report repeats it.
        if ClientId::read(request, tag::MASS_STATUS_REQ_ID).is_none() {
            return Err(BusinessReject::new(0, "MassStatusReqID must have 1 to 40 characters"));
        }
        let fix = &mut self.fix;
        if !fix.send_waiting(cx) {
            return Err(BUSY);
        }
        let (total, mut first) = (fix.select(account, scope, 0).count(), 0);
        // Without any order, one report states that.
        for number in 1..=total.max(1) {
            let mut report = if let Some(order) = fix.next_selected(account, scope, first) {
                first = order.id + 1;
                fix.report_for(cx, to, account, &fix.state(cx, request, &order, order.status()))
            } else {
                let head = Head::status(REJECTED, Labels::of(cx, request));
                let mut report = head.without_order(cx, fix.sessions.version(to), request);
                report.field(tag::TEXT, "No open orders");
                report
            };
            report
                .field(tag::MASS_STATUS_REQ_ID, request.get(tag::MASS_STATUS_REQ_ID))
                .field(tag::TOT_NUM_REPORTS, total)
                .field(tag::LAST_RPT_REQUESTED, if number < total { 'N' } else { 'Y' });
            fix.send(cx, to, &report);
        }
        Ok(())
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
            Ok((client_id, self.scope(request, tag::MASS_CANCEL_REQUEST_TYPE)?))
        });
        let (client_id, scope) = match checked {
            Ok(checked) => checked,
            Err(why) => return self.fix.report_mass_cancel(cx, account, request, Err(why)),
        };
        let orders = self.fix.select(account, scope, 0).count();
        let accepted = MassCancel { id: self.fix.next_id(cx), orders };
        // An account at its limit can enter no more orders, so a repetition would be harmless.
        if self.take_token(account) {
            self.fix.mass_cancels.insert((account, client_id), accepted);
        }
        self.fix.report_mass_cancel(cx, account, request, Ok(accepted));
        self.cancel_all(cx, account, scope);
    }

    pub(super) fn cancel_all(&mut self, cx: &mut Context<'_>, account: u32, scope: Scope) {
        let mut first = 0;
        while let Some(order) = self.fix.next_selected(account, scope, first) {
            first = order.id + 1;
            if let Some(resting) = self.live(account, order.token()) {
                self.cancel(cx, &resting, resting.terms.shares, b'S');
            }
        }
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
                .field(tag::TOTAL_AFFECTED_ORDERS, orders),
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
