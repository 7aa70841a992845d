//! ExecutionReport and OrderCancelReject.

use quorate::fix::{Decimal, Message, Outgoing, tag};
use quorate::service::IdentityName;

use super::super::Context;
use super::super::ouch::{Report, Token};
use super::requests::Refusal;
use super::{ClientId, Fix, Order, PRICE_PLACES};

/// Values of `ExecType`. The last three are also those of `OrdStatus`.
const NEW: char = '0';
const REPLACED: char = '5';
const TRADE: char = 'F';
const CANCELED: char = '4';
const REJECTED: char = '8';
const EXPIRED: char = 'C';

impl Fix {
    pub(crate) fn report(&mut self, cx: &mut Context<'_>, account: u32, report: &Report) {
        match *report {
            Report::Accepted { terms, state, .. } | Report::Replaced { terms, state, .. } => {
                let kind = if matches!(report, Report::Accepted { .. }) { NEW } else { REPLACED };
                self.execution(cx, account, terms.token, kind, None);
                if state.0 == *b"D" {
                    self.execution(cx, account, terms.token, CANCELED, None);
                }
            }
            Report::Executed { token, shares, price, .. } => {
                self.execution(cx, account, token, TRADE, Some((shares, price)));
            }
            Report::Canceled { token, reason, .. } => {
                let kind = if reason.0 == *b"T" { EXPIRED } else { CANCELED };
                self.execution(cx, account, token, kind, None);
            }
            Report::Rejected { token, .. } => self.execution(cx, account, token, REJECTED, None),
            Report::SystemEvent { .. } => {}
        }
    }

    fn execution(
        &mut self,
        cx: &mut Context<'_>,
        account: u32,
        token: Token,
        kind: char,
        fill: Option<(u32, u32)>,
    ) {
        let key = (account, Order::id_in(token));
        let mut order = *self.open.get(&key).expect("an order is open until its last report");
        let previous_id = order.previous_id.take();
        if let Some((shares, price)) = fill {
            order.executed += shares;
            order.turnover += i64::from(shares) * i64::from(price);
        }
        let (status, leaves) = match kind {
            CANCELED | EXPIRED | REJECTED => (kind, 0),
            _ => (order.status(), order.quantity - order.executed),
        };
        if leaves == 0 {
            self.open.remove(&key);
            self.closed.insert(order.id, status);
        } else if kind != NEW {
            self.open.insert(key, order);
        }

        let mut report = self.start_report(cx, kind, status);
        order.client_id.write(tag::CL_ORD_ID, &mut report);
        previous_id.unwrap_or_default().write(tag::ORIG_CL_ORD_ID, &mut report);
        let average = order.turnover * 100 / i64::from(order.executed.max(1));
        report
            .field(tag::ORDER_ID, order.id)
            .field(tag::SYMBOL, order.symbol.0.trim_ascii_end())
            .field(tag::SIDE, order.side)
            .field(tag::ORDER_QTY, order.quantity)
            .field(tag::PRICE, Decimal(order.price.into(), PRICE_PLACES))
            .field(tag::LAST_QTY, fill.map(|(shares, _)| shares))
            .field(tag::LAST_PX, fill.map(|(_, price)| Decimal(price.into(), PRICE_PLACES)))
            .field(tag::LEAVES_QTY, leaves)
            .field(tag::CUM_QTY, order.executed)
            .field(tag::AVG_PX, Decimal(average, PRICE_PLACES + 2));
        let owner = *self.accounts.get(&account).expect("accounts are never removed");
        self.sessions.send(cx, owner, &report);
    }

    fn start_report(&mut self, cx: &Context<'_>, kind: char, status: char) -> Outgoing {
        let mut report = Outgoing::new("8");
        report
            .field(tag::EXEC_ID, self.next_id(cx))
            .field(tag::EXEC_TYPE, kind)
            .field(tag::ORD_STATUS, status)
            .field(tag::TRANSACT_TIME, cx.time);
        report
    }

    pub(super) fn reject_order(
        &mut self,
        cx: &mut Context<'_>,
        to: IdentityName,
        order: Message<'_>,
        Refusal { reason, text }: Refusal,
    ) {
        let mut report = self.start_report(cx, REJECTED, REJECTED);
        for tag in [tag::CL_ORD_ID, tag::SYMBOL, tag::SIDE, tag::ORDER_QTY] {
            report.field(tag, order.get(tag));
        }
        for tag in [tag::LEAVES_QTY, tag::CUM_QTY, tag::AVG_PX] {
            report.field(tag, 0);
        }
        report.field(tag::ORDER_ID, "NONE").field(tag::ORD_REJ_REASON, reason);
        self.sessions.send(cx, to, report.field(tag::TEXT, text));
    }

    pub(super) fn reject_change(
        &mut self,
        cx: &mut Context<'_>,
        (account, to): (u32, IdentityName),
        request: Message<'_>,
        Refusal { reason, text }: Refusal,
    ) {
        let id = self.order_id(account, request);
        let open = id.and_then(|id| self.open.get(&(account, id))).map(Order::status);
        let status = open.or_else(|| self.closed.get(&id?).copied()).unwrap_or(REJECTED);
        let mut reject = Outgoing::new("9");
        reject
            .field(tag::ORDER_ID, (id, id.is_none().then_some("NONE")))
            .field(tag::CL_ORD_ID, request.get(tag::CL_ORD_ID))
            .field(tag::ORIG_CL_ORD_ID, request.get(tag::ORIG_CL_ORD_ID))
            .field(tag::ORD_STATUS, status)
            .field(tag::CXL_REJ_RESPONSE_TO, if request.kind() == "F" { '1' } else { '2' })
            .field(tag::CXL_REJ_REASON, reason)
            .field(tag::TEXT, text);
        self.sessions.send(cx, to, &reject);
    }

    /// The order that a request to cancel or replace names.
    pub(super) fn order_id(&self, account: u32, request: Message<'_>) -> Option<u64> {
        self.ids.get(&(account, ClientId::read(request, tag::ORIG_CL_ORD_ID)?)).copied()
    }
}
