//! What a venue's message states about an order.
//!
//! Stored logs replay by this reading, in the session layer and in services, so its results never change.

use core::time::Duration;

use super::{Message, tag, value};

const EXPIRE_TIME: u32 = 126;
const EXPIRE_DATE: u32 = 432;

/// What a message of a venue states about the order under the `ClOrdID` that it names.
///
/// After a replace request, the order may be live under another id. The kill switch reads answers in
/// this way. The result for a given message never changes, so a service may base its state on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum OrderState {
    /// The order can trade, now or on a later day.
    Live,
    /// The order can trade, but the venue is working on a cancel.
    Cancelling,
    /// The order is filled.
    Filled,
    /// The order is cancelled, or its time is over.
    Ended,
    /// The venue has no such order. One that it has yet to answer may wait in a risk check, for up to
    /// [`OrderState::ANSWER_TIME`].
    Unknown,
    /// The venue has refused a request, and does not state what has become of the order. If the request
    /// was the new order itself, that is not live. After a cancel or a replace request, ask for the order's status.
    Refused,
}

impl OrderState {
    /// How long a venue may take to answer a request.
    pub const ANSWER_TIME: Duration = Duration::from_secs(30);

    /// Reads an ExecutionReport, an OrderCancelReject, a Reject or a BusinessMessageReject. Returns
    /// `None` for any other message.
    ///
    /// `is_day_order` says that the order was sent with a `TimeInForce` of at most one day, or with none.
    /// It decides whether "done for the day" is an end, unless the message has a `TimeInForce` or an expiry.
    #[must_use]
    pub fn read(message: Message<'_>, is_day_order: bool) -> Option<Self> {
        let is_for_other_reason = || message.number(tag::ORD_REJ_REASON).is_some_and(|it| it != 5);
        let is_unknown_id = message.kind() == "j"
            && message.number(tag::BUSINESS_REJECT_REASON) == Some(1)
            && matches!(message.text(tag::REF_MSG_TYPE), Some("F" | "H"));
        Some(match Self::of(message, is_day_order)? {
            Self::Unknown if message.kind() == "8" && is_for_other_reason() => Self::Refused,
            Self::Refused if is_unknown_id => Self::Unknown,
            state => state,
        })
    }

    /// The reading by which the logs of feature level 10 replay. Use [`OrderState::read`] in a new version
    /// of a service.
    ///
    /// It takes a refused status request for an unknown order, and a BusinessMessageReject for an unknown
    /// id for a mere refusal.
    #[must_use]
    pub fn of(message: Message<'_>, is_day_order: bool) -> Option<Self> {
        let is_day_order = || states_one_day(|tag| message.get(tag)).unwrap_or(is_day_order);
        let status = message.get(tag::ORD_STATUS);
        let text = status.and_then(value::text);
        let stated = match text {
            None | Some("8") => Self::Refused,
            Some("2") => Self::Filled,
            Some("4" | "C") => Self::Ended,
            // Done for the day, or calculated.
            Some("3" | "B") if is_day_order() => Self::Ended,
            Some("6") => Self::Cancelling,
            Some(_) => Self::Live,
        };
        match message.kind() {
            "8" => status.map(|_| of_report(message, text, stated)),
            "9" => Some(of_cancel_reject(message, stated)),
            "3" | "j" => Some(Self::Refused),
            _ => None,
        }
    }
}

/// Whether a message's fields limit an order to one day, if they say anything about that.
pub(super) fn states_one_day<'a>(field: impl Fn(u32) -> Option<&'a [u8]>) -> Option<bool> {
    match field(tag::TIME_IN_FORCE) {
        // Day, at the opening, immediate or cancel, fill or kill, good till crossing, at the close.
        Some(time) => Some(matches!(time, b"0" | b"2" | b"3" | b"4" | b"5" | b"7")),
        None => field(EXPIRE_TIME).or_else(|| field(EXPIRE_DATE)).map(|_| false),
    }
}

/// FIX 4.2 marks the answer to a status request in `ExecTransType`.
pub(super) fn is_status(report: Message<'_>) -> bool {
    report.text(tag::EXEC_TYPE) == Some("I") || report.text(tag::EXEC_TRANS_TYPE) == Some("3")
}

fn of_report(report: Message<'_>, status: Option<&str>, stated: OrderState) -> OrderState {
    // The event can change the meaning of no other status.
    if !matches!(status, Some("8" | "4" | "3" | "B" | "6" | "E")) {
        return stated;
    }
    let is_status = is_status(report);
    let event = report.text(tag::EXEC_TYPE).filter(|_| !is_status);
    match (event, status) {
        (_, Some("8")) if is_status || report.number(tag::ORD_REJ_REASON) == Some(5) => {
            OrderState::Unknown
        }
        // Some venues call the order that a replace request has continued canceled.
        (Some("5"), Some("4")) => OrderState::Live,
        // These values of `OrdStatus` take precedence over "canceled" and "expired".
        (Some("4" | "C"), Some("3" | "B")) => OrderState::Ended,
        (Some("4" | "C"), Some("6" | "E")) if report.decimal(tag::LEAVES_QTY, 0) == Some(0) => {
            OrderState::Ended
        }
        _ => stated,
    }
}

fn of_cancel_reject(reject: Message<'_>, stated: OrderState) -> OrderState {
    let has_other_request = matches!(reject.text(tag::ORD_STATUS), Some("A" | "E"));
    match (stated, reject.number(tag::CXL_REJ_REASON)) {
        // "Too late" is no end, because a venue also says it during an auction.
        (OrderState::Refused, Some(1)) => OrderState::Unknown,
        // The reason contradicts the status.
        (OrderState::Live, Some(1)) => OrderState::Refused,
        (OrderState::Refused | OrderState::Live, Some(3)) if !has_other_request => {
            OrderState::Cancelling
        }
        _ => stated,
    }
}
