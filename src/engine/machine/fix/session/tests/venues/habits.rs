//! The habits of a venue and of a firm. A seed draws each on its own.

use crate::testing::Rng;

macro_rules! habits {
    ($($(#[$doc:meta])* $field:ident: $kind:ident { $($variant:ident = $weight:literal),* })*) => {
        $(#[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[allow(clippy::enum_variant_names)] // some habits are choices between ids
        pub(super) enum $kind { $($variant),* })*

        #[derive(Clone, Copy, Debug)]
        pub(super) struct Habits { $($(#[$doc])* pub(super) $field: $kind,)* }

        impl Habits {
            pub(super) const ALL: &[&str] =
                &[$($(concat!(stringify!($field), " ", stringify!($variant)),)*)*];

            pub(super) fn draw(rng: &mut Rng) -> Self {
                Self { $($field: weighted(rng, &[$(($kind::$variant, $weight)),*]),)* }
            }

            /// The drawn ones of [`Habits::ALL`].
            pub(super) fn names(&self) -> Vec<&'static str> {
                vec![$(match self.$field {
                    $($kind::$variant => concat!(stringify!($field), " ", stringify!($variant)),)*
                },)*]
            }
        }
    };
}

fn weighted<T: Copy>(rng: &mut Rng, choices: &[(T, u64)]) -> T {
    let mut left = rng.range(0..choices.iter().map(|it| it.1).sum());
    for &(choice, weight) in choices {
        match left.checked_sub(weight) {
            Some(rest) => left = rest,
            None => return choice,
        }
    }
    unreachable!("the number is below the sum")
}

habits! {
    version: Version { Fix42 = 1, Fix44 = 2, Fix50 = 1 }
    /// How it refuses a new order, a replace request, and a cancel. A bare reject lacks its optional tags.
    order_refusal: OrderRefusal {
        Report = 3, Duplicate = 2, Reject = 1, BareReject = 1, Business = 1, BareBusiness = 1
    }
    replace_refusal: ReplaceRefusal {
        CancelReject = 2, Report = 1, Reject = 1, BareReject = 1, Business = 1, BareBusiness = 1
    }
    cancel_refusal: CancelRefusal {
        CancelReject = 6, Report = 2, Reject = 1, BareReject = 1, Business = 1, BareBusiness = 1
    }
    /// What `OrdStatus` describes in a refusal.
    refusal_status: RefusalStatus { Order = 3, Request = 2, Missing = 1 }
    reason: Reason { Stated = 4, Missing = 1 }
    finds_by: FindsBy { CurrentId = 2, AnyId = 1, OrderId = 2 }
    /// What it calls an id that a replace request has continued.
    replaced_id: ReplacedId { Unknown = 2, Canceled = 1 }
    order_id: OrderId { Stays = 2, ChangesWithReplace = 1 }
    /// The ids in the report of a cancel.
    echo: Echo { Both = 2, CancelOnly = 1, OrderOnly = 1 }
    pending_cancel: PendingCancel { Unreported = 2, Reported = 1 }
    time_in_force: TimeInForce { Echoed = 1, Missing = 1 }
    status: Status { Answered = 5, Business = 1, Reject = 1, Ignored = 1 }
    mass_answer: MassAnswer { First = 3, Last = 3, Refused = 1 }
    /// The id under which it reports the orders of a mass cancel.
    mass_reports: MassReports { OwnId = 2, RequestAndOwnId = 1, RequestId = 1, None = 1 }
    quote_ack: QuoteAck { Sent = 1, None = 1 }
    quote_cancel: QuoteCancel { Accepted = 1, Canceled = 1 }
    /// When it forgets an order that has ended.
    forgets: Forgets { Never = 2, AtOnce = 1, AtTheClose = 1 }
    close: Close { Later = 5, DoneWithoutQuantity = 1, DoneWithQuantity = 1, Expired = 1, CanceledAndDone = 1, Silent = 1 }
    /// What it says to the cancels for one instrument, until the auction is over.
    auction: Auction { None = 4, TooLate = 1, Other = 1 }
    risk_check: RiskCheck { None = 3, Silent = 2, PendingNew = 1 }
    /// A reset loses the messages that are on their way.
    link: Link { Steady = 5, Reset = 1 }
    firm: Firm { Router = 3, Cancels = 5, MassCancel = 2, Quotes = 1 }
    /// Which id the firm cancels during a replace request. With `Sent`, it overlooks a refusal.
    names: Names { Confirmed = 2, Newest = 2, Sent = 1, Both = 1, Placeholder = 1, OrderIdOnly = 1 }
    adds_order_id: AddsOrderId { No = 2, Yes = 1 }
    cancel_id: CancelId { New = 3, PerOrder = 1, OfTheOrder = 1, Constant = 1 }
    reuse: Reuse { Never = 3, AfterTheEnd = 1, AnyTime = 1 }
    /// Whether it still cancels an order whose end it has seen.
    ended_orders: EndedOrders { Dropped = 2, Cancelled = 1 }
    command: Operator { Kill = 1, Cancel = 1 }
    /// What happens to the cluster while the firm trades.
    cluster: Cluster { Steady = 22, Restart = 1, Upgrade = 1 }
    /// How the venue refuses a cancel or a status request for an order that it does not have.
    unknown_order: UnknownOrder { AsAnyOther = 6, Business = 1, BareBusiness = 1 }
    /// Whether it refuses a status request with a report while it is in an auction.
    busy_status: BusyStatus { Answered = 3, Refused = 1 }
}
