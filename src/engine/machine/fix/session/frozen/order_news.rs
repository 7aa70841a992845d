//! What a venue's message says about the end of an order, by the FIX standard.
//!
//! Stored logs replay by these rules, in the session layer and in services. A correction therefore
//! needs a new function.

use crate::fix::{Message, tag};

const EXPIRE_TIME: u32 = 126;
const EXPIRE_DATE: u32 = 432;
const QUOTE_STATUS: u32 = 297;
const QUOTE_CANCEL_TYPE: u32 = 298;
const LIST_ORDER_STATUS: u32 = 431;

/// What a message of a venue says about the end of the order, list or quote that it names.
///
/// The kill switch reads answers in this way at feature level 9. The result for a given message never
/// changes, so a service may base its state on it. A new service uses
/// [`OrderState`](crate::fix::OrderState), because this reading takes some refusals for an end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum OrderNews {
    /// The venue reports that it has cancelled the order, or that its time is over. This holds for
    /// every `ClOrdID` of the order.
    Ended,
    /// The order is filled. A replace request that is on its way can still raise its quantity.
    Filled,
    /// Nothing can trade under this `ClOrdID`, because it is rejected, unknown or finished. If a replace
    /// request was sent for the order, it may be live under another one.
    Gone,
    /// The venue has accepted a request to cancel many orders or quotes. They may trade until each has
    /// been cancelled.
    Accepted,
    /// The venue has refused a request, so the order is as it was.
    Refused,
}

impl OrderNews {
    /// Reads an ExecutionReport, an OrderCancelReject, a reject, or the answer to a cancel for many
    /// orders or quotes. Returns `None` if the message neither states an end nor refuses one.
    #[must_use]
    pub fn of(message: Message<'_>) -> Option<Self> {
        match message.kind() {
            "8" => of_report(message),
            "9" => of_cancel_reject(message),
            "r" => of_mass_cancel_report(message),
            "b" | "AI" => of_quote_status(message),
            // `ListOrderStatus` is "all done".
            "N" => (message.number(LIST_ORDER_STATUS) == Some(6)).then_some(Self::Ended),
            "3" | "j" => Some(Self::Refused),
            _ => None,
        }
    }

    /// Returns whether nothing can trade any more, provided that no replace request was sent.
    #[must_use]
    pub fn is_end(self) -> bool {
        matches!(self, Self::Ended | Self::Filled | Self::Gone)
    }
}

fn of_report(report: Message<'_>) -> Option<OrderNews> {
    // FIX 4.2 marks the answer to a status request in `ExecTransType`.
    let is_status =
        report.text(tag::EXEC_TYPE) == Some("I") || report.text(tag::EXEC_TRANS_TYPE) == Some("3");
    let original = report.get(tag::ORIG_CL_ORD_ID);
    let is_about_request = original.is_some() && original != report.get(tag::CL_ORD_ID);
    let ended = if is_status { OrderNews::Gone } else { OrderNews::Ended };
    if report.text(tag::EXEC_TYPE) == Some("8") {
        match report.number(tag::ORD_REJ_REASON) {
            // Unknown order.
            Some(5) => {}
            // A duplicate, whose id belongs to an earlier order.
            Some(6) => return Some(OrderNews::Refused),
            // Some venues refuse a cancel or a replace request with a report.
            _ if is_about_request => return Some(OrderNews::Refused),
            _ => {}
        }
    }
    match report.text(tag::ORD_STATUS)? {
        "2" => Some(OrderNews::Filled),
        // Canceled or expired.
        // Some venues call the order that a replace request has continued canceled.
        "4" if report.text(tag::EXEC_TYPE) == Some("5") => None,
        "4" | "C" => Some(ended),
        "8" => Some(OrderNews::Gone),
        // Done for the day, or calculated.
        "3" | "B" => ends_with_the_day(report).then_some(ended),
        _ => None,
    }
}

/// An order for several days is also "done for the day", and trades again on the next one.
fn ends_with_the_day(report: Message<'_>) -> bool {
    match report.text(tag::TIME_IN_FORCE) {
        // Day, at the opening, immediate or cancel, fill or kill, good till crossing, at the close.
        Some(time) => matches!(time, "0" | "2" | "3" | "4" | "5" | "7"),
        None if [EXPIRE_TIME, EXPIRE_DATE].iter().any(|tag| report.get(*tag).is_some()) => false,
        None => report.decimal(tag::LEAVES_QTY, 0) == Some(0),
    }
}

fn of_cancel_reject(reject: Message<'_>) -> Option<OrderNews> {
    let status = reject.text(tag::ORD_STATUS);
    let reason = reject.number(tag::CXL_REJ_REASON);
    let answers_replace = reject.number(tag::CXL_REJ_RESPONSE_TO) == Some(2);
    // Another request is pending, and its answer will decide.
    if answers_replace || status == Some("6") || reason == Some(3) {
        return None;
    }
    Some(match status {
        Some("2") => OrderNews::Filled,
        // Some venues count an order that has been replaced as canceled.
        Some("4" | "C") => OrderNews::Gone,
        // Some state "rejected" for the request itself, so the reason must be too late or unknown.
        None | Some("8") if matches!(reason, Some(0 | 1)) => OrderNews::Gone,
        _ => OrderNews::Refused,
    })
}

/// A success repeats the type of the request, or says that all orders are meant.
fn of_mass_cancel_report(report: Message<'_>) -> Option<OrderNews> {
    let response = report.text(tag::MASS_CANCEL_RESPONSE)?;
    let is_standard = matches!(response.as_bytes(), [b'1'..=b'9' | b'A'..=b'C']);
    match report.text(tag::MASS_CANCEL_REQUEST_TYPE) {
        _ if response == "0" => Some(OrderNews::Refused),
        Some(request) if response == request || response == "7" => Some(OrderNews::Accepted),
        None if is_standard => Some(OrderNews::Accepted),
        _ => None,
    }
}

fn of_quote_status(status: Message<'_>) -> Option<OrderNews> {
    match status.number(QUOTE_STATUS)? {
        // Without the type of a cancel, it may accept the quote itself.
        0 => status.get(QUOTE_CANCEL_TYPE).map(|_| OrderNews::Accepted),
        // Canceled in some scope or for some reason, removed, or expired.
        1..=4 | 6 | 7 | 14 | 15 | 17 | 22 => Some(OrderNews::Ended),
        5 => Some(OrderNews::Refused),
        // Not found.
        9 => Some(OrderNews::Gone),
        _ => None,
    }
}
