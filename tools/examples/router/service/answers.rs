//! Decides whether an answer of the venue proves the end of an order. In doubt, the router asks for the
//! order's status. It never replaces an order, so the end of a `ClOrdID` is the end of its order.

use quorate::fix::{Message, OrderState, tag};
use quorate::typed::prelude::*;

use super::versions::EXACT_VERSION;
use super::{KEEP_US, Router};

/// The router sends no `TimeInForce`, so FIX makes its orders day orders.
fn state_of(version: u32, answer: Message<'_>) -> Option<OrderState> {
    if version >= EXACT_VERSION {
        OrderState::read(answer, true)
    } else {
        OrderState::of(answer, true)
    }
}

/// FIX 4.2 marks the answer to a status request in `ExecTransType`.
fn is_status(report: Message<'_>) -> bool {
    report.text(tag::EXEC_TYPE) == Some("I") || report.text(tag::EXEC_TRANS_TYPE) == Some("3")
}

/// Binance has no status requests, and gives its reason only in this form.
pub(super) fn is_unknown_at_binance(refusal: Message<'_>) -> bool {
    refusal.text(tag::TEXT).is_some_and(|it| it.starts_with("Unknown order"))
        && refusal.get(tag::ORD_STATUS).is_none()
}

impl Router {
    /// `OrigClOrdID` is optional, so an answer may have only the id of the cancel.
    pub(super) fn order_of(&self, answer: Message<'_>) -> Option<u64> {
        let own = answer.number(tag::CL_ORD_ID);
        let cancelled = own.and_then(|id| self.cancels.get(&id).copied());
        cancelled.or(answer.number(tag::ORIG_CL_ORD_ID)).or(own)
    }

    /// Each new cancel removes at most two old ones, so that no command takes long.
    pub(super) fn note_cancel(&mut self, cancel: u64, order: u64) {
        self.cancels.insert(cancel, order);
        let old = self.cancels.range(..cancel.saturating_sub(KEEP_US)).take(2);
        for id in old.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.cancels.remove(&id);
        }
    }

    /// Some venues refuse a cancel with a report, whose status "rejected" is not that of the order.
    pub(super) fn refuses_cancel(&self, message: Message<'_>) -> bool {
        let is_rejected = message.kind() == "8" && message.text(tag::EXEC_TYPE) == Some("8");
        message.kind() == "9"
            || is_rejected && self.order_of(message) != message.number(tag::CL_ORD_ID)
    }

    /// The order may have fills that have not arrived, so the router asks for its status in any case.
    pub(super) fn take_refused_cancel(&mut self, cx: &mut Cx<'_, Self>, refusal: Message<'_>) {
        let id = self.order_of(refusal).unwrap_or_default();
        self.ask_for_status(cx, id);
        let state = state_of(cx.version(), refusal);
        let is_unknown = state == Some(OrderState::Unknown) || is_unknown_at_binance(refusal);
        if state == Some(OrderState::Filled)
            && let Some(order) = self.open_order(id).cloned()
        {
            self.set_filled(id, &order, order.shares, false);
        }
        if matches!(state, Some(OrderState::Filled | OrderState::Ended))
            || is_unknown && !self.may_be_checked(cx, id)
        {
            self.close(id);
        }
    }

    /// Some venues reject a cancel or a status request with the reason "unknown id".
    pub(super) fn close_if_unknown(
        &mut self,
        cx: &mut Cx<'_, Self>,
        request: u64,
        reject: Message<'_>,
    ) {
        let id = self.cancels.get(&request).copied().unwrap_or(request);
        if state_of(cx.version(), reject) == Some(OrderState::Unknown)
            && !self.may_be_checked(cx, id)
        {
            self.close(id);
        }
    }

    /// Returns whether this report ends its order.
    pub(super) fn read_report(
        &mut self,
        cx: &mut Cx<'_, Self>,
        id: u64,
        report: Message<'_>,
    ) -> bool {
        let is_accepted = !self.unanswered.contains_key(&id);
        match state_of(cx.version(), report) {
            Some(OrderState::Unknown) => !self.may_be_checked(cx, id),
            Some(OrderState::Refused) if is_status(report) => false,
            // The venue has got an accepted order twice, and has rejected only the duplicate.
            Some(OrderState::Refused)
                if report.number(tag::ORD_REJ_REASON) == Some(6) && is_accepted =>
            {
                self.ask_for_status(cx, id);
                false
            }
            Some(OrderState::Filled | OrderState::Ended | OrderState::Refused) => true,
            // "Pending new" and "pending cancel" leave the order in the risk check.
            _ if matches!(report.text(tag::ORD_STATUS), Some("A" | "6")) => {
                self.unanswered.update(&id, |since| *since = cx.time);
                false
            }
            _ => {
                self.unanswered.remove(&id);
                false
            }
        }
    }

    /// Whether an order that the venue calls unknown may still wait in its risk check. If so, a timer
    /// asks again.
    fn may_be_checked(&self, cx: &mut Cx<'_, Self>, id: u64) -> bool {
        let until = self.unanswered.get(&id).map(|&since| since + OrderState::ANSWER_TIME);
        let until = until.filter(|&time| cx.time < time);
        if let Some(time) = until {
            cx.schedule_at(id, time);
        }
        // A venue that has just called it unknown may do so again, even after it has accepted it.
        until.is_some() || cx.scheduled(id).is_some()
    }
}
