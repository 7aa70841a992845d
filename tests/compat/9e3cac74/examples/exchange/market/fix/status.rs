//! The answers that state what has become of one order: to an OrderStatusRequest, and to a duplicate.

use quorate::fix::{BusinessReject, Message, tag};
use quorate::service::IdentityName;

use super::super::Context;
use super::labels::Labels;
use super::reports::{Execution, Head, ORDER_STATUS, REJECTED, write_reason};
use super::requests::{DUPLICATE, refusal};
use super::{ClientId, Fix, Order};

const ENDED_EARLIER: BusinessReject = BusinessReject::new(
    0,
    "The order ended before the exchange was upgraded, and its quantities are no longer stored",
);

impl Fix {
    pub(super) fn order_status(
        &mut self,
        cx: &mut Context<'_>,
        to: IdentityName,
        account: u32,
        request: Message<'_>,
    ) -> Result<(), BusinessReject> {
        let named = self.order_named(account, request, tag::CL_ORD_ID);
        let found = self.find(account, named.or_else(|| request.number(tag::ORDER_ID)))?;
        let mut report = if let Some((mut order, status)) = found {
            // An earlier `ClOrdID` comes back as `OrigClOrdID`, so that the trader can match the answer.
            let asked = named.and(ClientId::read(request, tag::CL_ORD_ID));
            order.previous_id = asked.filter(|&id| id != order.client_id);
            self.report_for(cx, to, account, &self.state(cx, request, &order, status))
        } else {
            let head = Head::status(REJECTED, Labels::of(cx, request));
            let mut report = head.without_order(cx, self.sessions.version(to), request);
            write_reason(&mut report, self.sessions.version(to), refusal(5, "Unknown order"));
            report
        };
        self.send(
            cx,
            to,
            report.field(tag::ORD_STATUS_REQ_ID, request.get(tag::ORD_STATUS_REQ_ID)),
        );
        Ok(())
    }

    /// Rejects an order with the state of the one that has its `ClOrdID`, which stays as it is.
    pub(super) fn reject_duplicate(
        &mut self,
        cx: &mut Context<'_>,
        account: u32,
        request: Message<'_>,
    ) -> Result<(), BusinessReject> {
        let (to, id) = (self.owner(account), self.order_named(account, request, tag::CL_ORD_ID));
        let Some((mut order, status)) = self.find(account, id)? else {
            // The `ClOrdID` is that of a mass cancel.
            self.reject_order(cx, to, request, DUPLICATE);
            return Ok(());
        };
        order.client_id = ClientId::read(request, tag::CL_ORD_ID).unwrap_or(order.client_id);
        let mut execution = self.state(cx, request, &order, status);
        (execution.head.id, execution.head.kind) = (self.next_id(cx), REJECTED);
        let mut report = self.report_for(cx, to, account, &execution);
        write_reason(&mut report, self.sessions.version(to), DUPLICATE);
        self.send(cx, to, &report);
        Ok(())
    }

    /// The status report that answers `request`.
    pub(super) fn state(
        &self,
        cx: &Context<'_>,
        request: Message<'_>,
        order: &Order,
        status: char,
    ) -> Execution {
        let head = Head::status(status, self.labels_of(order.id).answering(cx, request));
        Execution { head, order: *order, fill: None }
    }

    fn find(&self, account: u32, id: Option<u64>) -> Result<Option<(Order, char)>, BusinessReject> {
        match id {
            Some(id) if self.closed.contains_key(&id) => Err(ENDED_EARLIER),
            _ => Ok(id.and_then(|id| self.order(account, id))),
        }
    }
}

impl Head {
    /// A status report is not an event, so FIX gives it the `ExecID` 0.
    pub(super) fn status(status: char, labels: Labels) -> Self {
        Self { id: 0, kind: ORDER_STATUS, status, labels }
    }
}
