//! The router's service versions. The earlier rules stay only because their logs must replay, so a new
//! service needs none of them.

use quorate::fix::{Message, OrderNews, tag};
use quorate::typed::prelude::*;

use super::Router;
use super::answers::is_unknown_at_binance;

/// From this version, the router counts its open orders and reconciles them.
pub(super) const EVIDENCE_VERSION: u32 = 2;
/// From this version, it enters no order while a position may be wrong.
pub(super) const STANDARD_VERSION: u32 = 3;
/// From this version, `answers` decides whether an order has ended.
pub(super) const PROOF_VERSION: u32 = 4;
/// From this version, it tells an unknown order from a refused request.
pub(super) const EXACT_VERSION: u32 = 5;

pub(super) fn ends_order(version: u32, report: Message<'_>) -> bool {
    if version >= STANDARD_VERSION {
        return OrderNews::of(report).is_some_and(OrderNews::is_end);
    }
    matches!(report.text(tag::ORD_STATUS), Some("2" | "3" | "4" | "8" | "C"))
}

impl Router {
    /// Returns whether the message refuses a cancel, as versions 2 and 3 read it.
    pub(super) fn take_refusal_as_before(
        &mut self,
        cx: &mut Cx<'_, Self>,
        message: Message<'_>,
    ) -> bool {
        let is_rejected = message.kind() == "8" && message.text(tag::EXEC_TYPE) == Some("8");
        let original = message.get(tag::ORIG_CL_ORD_ID);
        let names_other = original.is_some() && original != message.get(tag::CL_ORD_ID);
        let is_refusal = message.kind() == "9" || is_rejected && names_other;
        if !is_refusal || !(EVIDENCE_VERSION..PROOF_VERSION).contains(&cx.version()) {
            return false;
        }
        let id = message.number(tag::ORIG_CL_ORD_ID).unwrap_or_default();
        if is_unknown_at_binance(message) {
            self.close(id);
        }
        self.ask_for_status(cx, id);
        if cx.version() >= STANDARD_VERSION && OrderNews::of(message) == Some(OrderNews::Gone) {
            self.close(id);
        }
        true
    }
}
