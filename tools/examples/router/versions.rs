//! The router's service versions. The earlier rules stay only because their logs must replay, so a new
//! service needs none of them.

use quorate::fix::{Message, OrderNews, tag};

/// From this version, the router counts its open orders and reconciles them.
pub(super) const EVIDENCE_VERSION: u32 = 2;
/// From this version, it reads answers with `OrderNews`, and enters no order while a position may be wrong.
pub(super) const STANDARD_VERSION: u32 = 3;

/// The router never replaces an order, so any end of its `ClOrdID` is the order's end.
pub(super) fn ends_order(version: u32, report: Message<'_>) -> bool {
    if version >= STANDARD_VERSION {
        return OrderNews::of(report).is_some_and(OrderNews::is_end);
    }
    matches!(report.text(tag::ORD_STATUS), Some("2" | "3" | "4" | "8" | "C"))
}
