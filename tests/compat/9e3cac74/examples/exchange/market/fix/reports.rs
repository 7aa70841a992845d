//! ExecutionReport and OrderCancelReject.

use quorate::fix::{Decimal, Message, Outgoing, Version, tag};
use quorate::service::IdentityName;

use super::super::Context;
use super::super::ouch::{Report, Token};
use super::labels::Labels;
use super::requests::Refusal;
use super::{Fix, Order, PRICE_PLACES, has_old_rules};

pub(super) const EXECUTION_REPORT: &str = "8";

/// Values of `ExecType`. The last four are also those of `OrdStatus`.
const NEW: char = '0';
const REPLACED: char = '5';
const TRADE: char = 'F';
pub(super) const ORDER_STATUS: char = 'I';
const DONE_FOR_DAY: char = '3';
const CANCELED: char = '4';
pub(super) const REJECTED: char = '8';
const EXPIRED: char = 'C';

/// What every ExecutionReport has, with the values of FIX 4.4.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub(super) id: u64,
    pub(super) kind: char,
    pub(super) status: char,
    pub(super) labels: Labels,
}

#[derive(Clone, Copy)]
pub(super) struct Fill {
    shares: u32,
    price: u32,
    /// The trade's match number, as on the feed.
    trade: u64,
}

/// An ExecutionReport on an order that the exchange has accepted.
#[derive(Clone, Copy)]
pub(super) struct Execution {
    pub(super) head: Head,
    pub(super) order: Order,
    pub(super) fill: Option<Fill>,
}

impl Head {
    fn write(&self, cx: &Context<'_>, version: Version, report: &mut Outgoing) {
        let Self { id, mut kind, mut status, .. } = *self;
        self.labels.write(report);
        if version == Version::Fix42 {
            report.field(tag::EXEC_TRANS_TYPE, if kind == ORDER_STATUS { '3' } else { '0' });
            match kind {
                TRADE | ORDER_STATUS => kind = status,
                REPLACED if status == NEW => status = REPLACED,
                _ => {}
            }
            if self.kind != TRADE {
                report.field(tag::LAST_QTY, 0).field(tag::LAST_PX, 0);
            }
        }
        report
            .field(tag::EXEC_ID, id)
            .field(tag::EXEC_TYPE, kind)
            .field(tag::ORD_STATUS, status)
            .field(tag::TRANSACT_TIME, cx.time);
    }

    /// Writes a report that repeats the request, because there is no order.
    pub(super) fn without_order(
        &self,
        cx: &Context<'_>,
        version: Version,
        request: Message<'_>,
    ) -> Outgoing {
        let mut report = Outgoing::new(EXECUTION_REPORT);
        self.write(cx, version, &mut report);
        // `Symbol` and `Side` are required, but a mass status may have neither. 7 is "undisclosed".
        let or = |tag, missing: &'static str| {
            request.get(tag).or((self.kind == ORDER_STATUS).then_some(missing.as_bytes()))
        };
        report
            .field(tag::CL_ORD_ID, request.get(tag::CL_ORD_ID))
            .field(tag::SYMBOL, or(tag::SYMBOL, "[N/A]"))
            .field(tag::SIDE, or(tag::SIDE, "7"))
            .field(tag::ORDER_QTY, or(tag::ORDER_QTY, "0"));
        for tag in [tag::LEAVES_QTY, tag::CUM_QTY, tag::AVG_PX] {
            report.field(tag, 0);
        }
        report.field(tag::ORDER_ID, "NONE");
        report
    }
}

impl Execution {
    /// Adds the fields to a new `report`. Returning an `Outgoing` would copy its whole buffer.
    pub(super) fn write(&self, cx: &Context<'_>, version: Version, report: &mut Outgoing) {
        let Self { head, order, fill } = self;
        head.write(cx, version, report);
        order.client_id.write(tag::CL_ORD_ID, report);
        order.previous_id.unwrap_or_default().write(tag::ORIG_CL_ORD_ID, report);
        let average = order.turnover * 100 / i64::from(order.executed.max(1));
        report
            .field(tag::ORDER_ID, order.id)
            .field(tag::SYMBOL, order.symbol.0.trim_ascii_end())
            .field(tag::SIDE, order.side)
            .field(tag::ORDER_QTY, order.quantity)
            .field(tag::PRICE, Decimal(order.price.into(), PRICE_PLACES))
            .field(tag::LAST_QTY, fill.map(|fill| fill.shares))
            .field(tag::LAST_PX, fill.map(|fill| Decimal(fill.price.into(), PRICE_PLACES)))
            .field(tag::LEAVES_QTY, self.leaves())
            .field(tag::CUM_QTY, order.executed)
            .field(tag::AVG_PX, Decimal(average, PRICE_PLACES + 2));
        // Engines reject a field that their version's ExecutionReport lacks.
        if let Some(Fill { trade, .. }) = fill.filter(|_| !has_old_rules(cx)) {
            if version == Version::Fix42 {
                report.field(tag::TEXT, ("Trade ", trade));
            } else {
                report.field(tag::SECONDARY_EXEC_ID, trade);
            }
            if version >= Version::Fix50Sp2 {
                report.field(tag::TRD_MATCH_ID, trade);
            }
        }
    }

    fn leaves(&self) -> u32 {
        if ends_order(self.head.status) { 0 } else { self.order.quantity - self.order.executed }
    }
}

fn ends_order(status: char) -> bool {
    matches!(status, DONE_FOR_DAY | CANCELED | REJECTED | EXPIRED)
}

/// Adds `OrdRejReason` and `Text`. FIX 4.2 has the reasons up to 8, and 0 stands for the others.
pub(super) fn write_reason(report: &mut Outgoing, version: Version, refusal: Refusal) {
    let reason = if version == Version::Fix42 && refusal.reason > 8 { 0 } else { refusal.reason };
    report.field(tag::ORD_REJ_REASON, reason).field(tag::TEXT, refusal.text);
}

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
            Report::Executed { token, shares, price, trade, .. } => {
                self.execution(cx, account, token, TRADE, Some(Fill { shares, price, trade }));
            }
            Report::Canceled { token, reason, .. } => {
                let kind = match &reason.0 {
                    b"T" if has_old_rules(cx) => EXPIRED,
                    b"T" => DONE_FOR_DAY,
                    _ => CANCELED,
                };
                self.execution(cx, account, token, kind, None);
            }
            Report::Rejected { token, .. } => self.execution(cx, account, token, REJECTED, None),
            Report::SystemEvent { .. } => {}
        }
    }

    /// Records an event of an order, and reports it to the trader and its drop copies.
    fn execution(
        &mut self,
        cx: &mut Context<'_>,
        account: u32,
        token: Token,
        mut kind: char,
        fill: Option<Fill>,
    ) {
        let key = (account, Order::id_in(token));
        let mut order = *self.open.get(&key).expect("an order is open until its last report");
        if let Some(Fill { shares, price, .. }) = fill {
            order.executed += shares;
            order.turnover += i64::from(shares) * i64::from(price);
        }
        // A replacement that leaves nothing to trade is a cancel only for the book.
        if kind == CANCELED && order.executed == order.quantity {
            kind = REPLACED;
        }
        let status = if ends_order(kind) { kind } else { order.status() };
        let head = Head { id: self.next_id(cx), kind, status, labels: self.labels_of(order.id) };
        let execution = Execution { head, order, fill };

        order.previous_id = None;
        if execution.leaves() == 0 {
            self.open.remove(&key);
            if has_old_rules(cx) {
                self.closed.insert(order.id, status);
            } else {
                self.ended.insert(key, (order, status));
            }
        } else if kind != NEW {
            self.open.insert(key, order);
        }

        let owner = self.owner(account);
        let mut report = Outgoing::new(EXECUTION_REPORT);
        execution.write(cx, self.sessions.version(owner), &mut report);
        self.send(cx, owner, &report);
        self.send_copies(cx, account, &execution);
    }

    pub(super) fn reject_order(
        &mut self,
        cx: &mut Context<'_>,
        to: IdentityName,
        order: Message<'_>,
        refusal: Refusal,
    ) {
        let (version, labels) = (self.sessions.version(to), Labels::of(cx, order));
        let head = Head { id: self.next_id(cx), kind: REJECTED, status: REJECTED, labels };
        let mut report = head.without_order(cx, version, order);
        write_reason(&mut report, version, refusal);
        self.send(cx, to, &report);
    }

    pub(super) fn reject_change(
        &mut self,
        cx: &mut Context<'_>,
        account: u32,
        request: Message<'_>,
        Refusal { reason, text }: Refusal,
    ) {
        let (to, id) =
            (self.owner(account), self.order_named(account, request, tag::ORIG_CL_ORD_ID));
        let order = id.and_then(|id| self.order(account, id));
        let status = order.map(|(_, status)| status).or_else(|| self.closed.get(&id?).copied());
        let labels = id.map(|id| self.labels_of(id).answering(cx, request)).unwrap_or_default();
        let mut reject = labels.or(Labels::of(cx, request)).start("9");
        reject
            .field(tag::ORDER_ID, (id, id.is_none().then_some("NONE")))
            .field(tag::CL_ORD_ID, request.get(tag::CL_ORD_ID));
        // The reject names the last `ClOrdID` that was accepted, whichever the request has named.
        if let Some((order, _)) = order.filter(|_| !has_old_rules(cx)) {
            order.client_id.write(tag::ORIG_CL_ORD_ID, &mut reject);
        } else {
            reject.field(tag::ORIG_CL_ORD_ID, request.get(tag::ORIG_CL_ORD_ID));
        }
        // FIX 4.2 has the reasons up to 3, and 2 stands for the others.
        let is_unknown = self.sessions.version(to) == Version::Fix42 && reason > 3;
        reject
            .field(tag::ORD_STATUS, status.unwrap_or(REJECTED))
            .field(tag::CXL_REJ_RESPONSE_TO, if request.kind() == "F" { '1' } else { '2' })
            .field(tag::CXL_REJ_REASON, if is_unknown { 2 } else { reason })
            .field(tag::TEXT, text);
        self.send(cx, to, &reject);
    }
}
