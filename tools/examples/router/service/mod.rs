//! The router's replicated state and its rules.

mod answers;
mod reconcile;
mod versions;

use quorate::Timestamp;
use quorate::fix::{self, BusinessReject, Decimal, Message, Notice, Outgoing, tag};
use quorate::service::{IdentityName, StreamName};
use quorate::typed::prelude::*;

use self::versions::{EVIDENCE_VERSION, EXACT_VERSION, PROOF_VERSION, STANDARD_VERSION};

/// It bounds the status requests after a Logon.
const OPEN_ORDERS_MAX: usize = 1000;
const SYMBOL_BYTES_MAX: usize = 32;
/// How long a closed order is kept for late reports and corrections, in microseconds like the ids.
const KEEP_US: u64 = 7 * 24 * 3600 * 1_000_000;
const UNREADABLE: BusinessReject = BusinessReject::new(0, "Unreadable report");

/// The identity under which the gateways dial the venue.
fn venue() -> IdentityName {
    "venue".parse().expect("it is a valid name")
}

#[derive(Serialize, Deserialize)]
#[allow(clippy::large_enum_variant)]
pub(crate) enum Command {
    Fix(fix::Input),
    /// Sets how long or short the firm may be. A symbol cannot be traded before it has a limit.
    Limit {
        symbol: String,
        shares: u32,
    },
    Order {
        symbol: String,
        side: Side,
        shares: u32,
        cents: u32,
    },
    Cancel(u64),
    /// Corrects a position after fills have been lost. It is negative if the firm is short.
    Position {
        symbol: String,
        shares: i32,
    },
}

#[derive(Serialize, Deserialize, Clone, Copy)]
pub(crate) enum Side {
    Buy,
    Sell,
}

#[derive(Serialize, Deserialize, Debug)]
pub(crate) enum Refusal {
    /// The position could pass its limit if all open orders on that side were filled.
    OverLimit {
        room: i64,
    },
    Invalid,
    TooManyOrders,
    /// No gateway has asked to dial the venue yet.
    NoGateway,
    NotOpen,
    NotTheVenue,
    /// The cluster has lost entries, so the positions may be wrong.
    Unreconciled,
}

#[derive(Serialize, Deserialize, Clone)]
struct Order {
    symbol: String,
    side: Side,
    shares: u32,
    filled: u32,
    /// The venue has busted or corrected one of its trades.
    is_corrected: bool,
}

/// All numbers are shares.
#[derive(Serialize, Deserialize, Clone, Copy, Default)]
pub(crate) struct Book {
    position: i64,
    /// The unfilled parts of the open orders.
    pub(crate) buying: i64,
    selling: i64,
    limit: i64,
}

state! {
    pub(crate) struct Router {
        pub(crate) sessions: fix::Sessions,
        books: Map<String, Book>,
        /// The open and the recently closed orders, by `ClOrdID`.
        orders: Map<u64, Order>,
        open: OrderedMap<u64, ()>,
        /// The newest id at the time of closing, and the order's own.
        closed: OrderedMap<(u64, u64), ()>,
        last_id: Cell<u64>,
        /// When each open order was entered, where that is known.
        entered_at: Map<u64, Timestamp>,
        listing: Cell<Option<reconcile::Listing>>,
        /// The open orders that the venue has not accepted yet, and since when they wait.
        unanswered: Map<u64, Timestamp>,
        /// The order of each recent cancel, by the `ClOrdID` of the cancel.
        cancels: OrderedMap<u64, u64>,
    }
}

impl Machine for Router {
    const NAME: &'static str = "router";
    const VERSIONS: RangeInclusive<u32> = 1..=EXACT_VERSION;
    type Command = Command;
    /// The id of a new order.
    type Reply = Option<u64>;
    type Error = Refusal;
    /// A symbol.
    type Query = String;
    type Answer = Book;
    type Event = ();

    fn introduced_in(command: &Command) -> u32 {
        if matches!(command, Command::Position { .. }) { STANDARD_VERSION } else { 1 }
    }

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<Option<u64>, Refusal> {
        match command {
            // Any other client could invent fills.
            Command::Fix(_) if cx.identity() != Some(venue()) => return Err(Refusal::NotTheVenue),
            Command::Fix(input) => fix::apply(self, cx, &input),
            Command::Limit { symbol, .. } | Command::Position { symbol, .. }
                if !(1..=SYMBOL_BYTES_MAX).contains(&symbol.len()) =>
            {
                return Err(Refusal::Invalid);
            }
            Command::Limit { symbol, shares } => self.book(&symbol, |it| it.limit = shares.into()),
            Command::Position { symbol, shares } => {
                self.book(&symbol, |it| it.position = shares.into());
            }
            Command::Order { symbol, side, shares, cents } => {
                return self.enter(cx, Order::new(symbol, side, shares), cents).map(Some);
            }
            Command::Cancel(id) if self.open.contains_key(&id) => self.cancel(cx, id),
            Command::Cancel(_) => return Err(Refusal::NotOpen),
        }
        Ok(None)
    }

    /// The venue has had time to answer this order.
    fn timer(&mut self, cx: &mut Cx<'_, Self>, id: u64) {
        if self.open_order(id).is_some() {
            self.ask_for_status(cx, id);
        }
    }

    fn session_closed(&mut self, cx: &mut Cx<'_, Self>, _: CloseReason) {
        fix::session_closed(self, cx);
    }

    fn query(&self, symbol: String) -> Book {
        self.books.get(&symbol).copied().unwrap_or_default()
    }

    fn message_text(_: StreamName, message: &[u8]) -> Option<String> {
        fix::message_text(message)
    }
}

impl fix::Application for Router {
    fn command(input: fix::Input) -> Command {
        Command::Fix(input)
    }

    fn sessions(&mut self) -> &mut fix::Sessions {
        &mut self.sessions
    }

    fn message(
        &mut self,
        cx: &mut Cx<'_, Self>,
        _: IdentityName,
        message: Message<'_>,
    ) -> Result<(), BusinessReject> {
        match message.kind() {
            _ if self.take_refusal_as_before(cx, message) => Ok(()),
            _ if cx.version() >= PROOF_VERSION && self.refuses_cancel(message) => {
                self.take_refused_cancel(cx, message);
                Ok(())
            }
            "8" if self.is_listed(message) => self.take_listed(cx, message).ok_or(UNREADABLE),
            "8" => self.take_report(cx, message).ok_or(UNREADABLE),
            "9" | "B" => Ok(()),
            _ => Err(BusinessReject::UNSUPPORTED),
        }
    }

    /// While the session was down, a reset or the venue's own rules may have ended any order.
    fn logged_on(&mut self, cx: &mut Cx<'_, Self>, _: IdentityName) {
        self.open_ids().into_iter().for_each(|id| self.ask_for_status(cx, id));
        self.ask_for_listing(cx);
    }

    fn notice(&mut self, cx: &mut Cx<'_, Self>, party: IdentityName, notice: Notice<'_>) {
        self.check_listing(cx, notice);
        match notice {
            Notice::Undelivered { message, may_have_arrived, .. } => {
                let id = message.number(tag::CL_ORD_ID).unwrap_or_default();
                match message.kind() {
                    "D" if !may_have_arrived => self.close(id),
                    // The order keeps its share of the limit until the venue has answered.
                    "D" => {
                        // The order waits in no risk check any more.
                        self.unanswered.remove(&id);
                        if cx.version() >= PROOF_VERSION {
                            cx.cancel(id);
                        }
                        self.ask_for_status(cx, id);
                    }
                    "H" => self.ask_for_status(cx, id),
                    _ => self.cancel(cx, message.number(tag::ORIG_CL_ORD_ID).unwrap_or_default()),
                }
            }
            Notice::Rejected { reject, original, .. } => {
                let order = original.filter(|it| it.kind() == "D");
                let named = reject.number(tag::BUSINESS_REJECT_REF_ID);
                let named = named.filter(|_| reject.text(tag::REF_MSG_TYPE) == Some("D"));
                if let Some(id) = order.and_then(|it| it.number(tag::CL_ORD_ID)).or(named) {
                    self.close(id);
                }
                // Most rejects of a cancel say nothing about its order.
                let request = original.and_then(|it| it.number(tag::CL_ORD_ID));
                let request = request.or(reject.number(tag::BUSINESS_REJECT_REF_ID));
                if let Some(&id) = request.and_then(|it| self.cancels.get(&it)) {
                    self.ask_for_status(cx, id);
                }
                self.close_if_unknown(cx, request.unwrap_or_default(), reject);
            }
            // It may have been a fill. An unreadable answer to a status request is not asked for again.
            Notice::InboundRejected { message, .. }
                if message.text(tag::EXEC_TYPE) != Some("I") =>
            {
                self.ask_for_status(cx, self.order_of(message).unwrap_or_default());
            }
            Notice::Interrupted => self.logged_on(cx, party),
            _ => {}
        }
    }

    fn complete_logon(logon: &mut fix::Logon) -> Result<(), fix::LogonError> {
        super::logon::sign(logon)
    }

    /// The operator's `fix cancel` and `fix kill` call this.
    fn cancel_orders(&mut self, cx: &mut Cx<'_, Self>, party: IdentityName) {
        if party == venue() {
            self.open_ids().into_iter().for_each(|id| self.cancel(cx, id));
        }
    }

    /// Those commands succeed when this is zero. An order without a time of entry always counts.
    fn open_orders(&self, cx: &Cx<'_, Self>, _: IdentityName, until: Timestamp) -> Option<u64> {
        let count = self.open.count(|id, ()| self.entered_at.get(id).is_none_or(|&at| at <= until));
        (cx.version() >= EVIDENCE_VERSION).then_some(count as u64)
    }
}

impl Router {
    fn enter(&mut self, cx: &mut Cx<'_, Self>, order: Order, cents: u32) -> Result<u64, Refusal> {
        let book = self.books.get(&order.symbol).copied().unwrap_or_default();
        let room = match order.side {
            Side::Buy => book.limit - book.position - book.buying,
            Side::Sell => book.limit + book.position - book.selling,
        };
        if order.shares == 0 || cents == 0 {
            return Err(Refusal::Invalid);
        } else if i64::from(order.shares) > room {
            return Err(Refusal::OverLimit { room: room.max(0) });
        } else if self.open.len() >= OPEN_ORDERS_MAX {
            return Err(Refusal::TooManyOrders);
        } else if !self.sessions.is_dialled(venue()) {
            return Err(Refusal::NoGateway);
        } else if cx.version() >= STANDARD_VERSION && self.sessions.is_unreconciled(venue()) {
            return Err(Refusal::Unreconciled);
        }
        let id = self.next_id(cx);
        let mut request = order.request("D", id);
        request.field(tag::TRANSACT_TIME, cx.time).field(tag::ORDER_QTY, order.shares);
        request.field(tag::ORD_TYPE, '2').field(tag::PRICE, Decimal(cents.into(), 2));
        self.sessions.send(cx, venue(), &request);
        self.track(id, order);
        if cx.version() >= EVIDENCE_VERSION {
            self.entered_at.insert(id, cx.time);
        }
        if cx.version() >= PROOF_VERSION {
            self.unanswered.insert(id, cx.time);
        }
        self.forget_before(id.saturating_sub(KEEP_US));
        Ok(id)
    }

    /// Each new order removes at most two old ones, so that no command takes long.
    fn forget_before(&mut self, time_us: u64) {
        let old: Vec<_> = self.closed.range(..(time_us, 0)).take(2).map(|(key, ())| *key).collect();
        for key in old {
            self.closed.remove(&key);
            // A bust may have opened it again.
            if !self.open.contains_key(&key.1) {
                self.orders.remove(&key.1);
            }
        }
    }

    fn cancel(&mut self, cx: &mut Cx<'_, Self>, id: u64) {
        let Some(order) = self.open_order(id).cloned() else { return };
        let own_id = self.next_id(cx);
        if cx.version() >= PROOF_VERSION {
            self.note_cancel(own_id, id);
        }
        let mut request = order.request("F", own_id);
        request.field(tag::ORIG_CL_ORD_ID, id).field(tag::TRANSACT_TIME, cx.time);
        self.sessions.send(cx, venue(), request.field(tag::ORDER_QTY, order.shares));
    }

    fn ask_for_status(&mut self, cx: &mut Cx<'_, Self>, id: u64) {
        let request = self.open_order(id).map(|order| order.request("H", id));
        if let Some(request) = request.filter(|_| self.sessions.is_logged_on(venue())) {
            self.sessions.send(cx, venue(), &request);
        }
    }

    /// The position follows `CumQty`, so a report that the venue repeats changes nothing.
    fn take_report(&mut self, cx: &mut Cx<'_, Self>, report: Message<'_>) -> Option<()> {
        let shares = |tag| u32::try_from(report.decimal(tag, 0)?).ok();
        let id = self.order_of(report)?;
        let filled = shares(tag::CUM_QTY)?;
        // A recovery of the cluster can lose an order that the venue has.
        if !self.orders.contains_key(&id) {
            let symbol = report.text(tag::SYMBOL)?.to_owned();
            let side = if report.text(tag::SIDE)? == "1" { Side::Buy } else { Side::Sell };
            let shares = filled.checked_add(shares(tag::LEAVES_QTY)?)?;
            self.track(id, Order::new(symbol, side, shares));
        }
        let order = self.orders.get(&id)?.clone();
        // Such a repeat may be older than the correction.
        if order.is_corrected && report.flag(tag::POSS_RESEND) {
            self.sessions.send(cx, venue(), &order.request("H", id));
            return Some(());
        }
        let status = report.text(tag::ORD_STATUS)?;
        let has_proofs = cx.version() >= PROOF_VERSION;
        let is_final = if has_proofs {
            self.read_report(cx, id, report)
        } else {
            versions::ends_order(cx.version(), report)
        };
        // Only a trade's correction or bust lowers the quantity, and a status can reveal one. A venue
        // that has forgotten the order answers that it is rejected.
        let corrects = match report.text(tag::EXEC_TYPE) {
            Some("I") => filled < order.filled && status != "8" && !report.flag(tag::POSS_RESEND),
            kind => matches!(kind, Some("G" | "H")),
        };
        // A risk check has taken so long that the router has given the order up.
        let is_late = has_proofs
            && report.text(tag::EXEC_TYPE) == Some("0")
            && !report.flag(tag::POSS_RESEND);
        if (corrects || is_late) && !is_final && !self.open.contains_key(&id) {
            self.track(id, order.clone());
        }
        if filled > order.filled || corrects {
            self.set_filled(id, &order, filled, corrects);
        }
        if is_final {
            self.close(id);
        }
        Some(())
    }

    fn set_filled(&mut self, id: u64, order: &Order, filled: u32, corrects: bool) {
        let new = i64::from(filled) - i64::from(order.filled);
        let is_open = self.open.contains_key(&id);
        self.orders.update(&id, |order| {
            (order.filled, order.is_corrected) = (filled, order.is_corrected || corrects);
        });
        self.book(&order.symbol, |book| {
            book.position += if matches!(order.side, Side::Buy) { new } else { -new };
            *book.working(order.side) -= if is_open { new } else { 0 };
        });
    }

    fn track(&mut self, id: u64, order: Order) {
        let unfilled = i64::from(order.shares) - i64::from(order.filled);
        self.book(&order.symbol, |book| *book.working(order.side) += unfilled);
        self.orders.insert(id, order);
        self.open.insert(id, ());
    }

    fn close(&mut self, id: u64) {
        if let Some(Order { symbol, side, shares, filled, .. }) = self.open_order(id).cloned() {
            self.book(&symbol, |book| *book.working(side) -= i64::from(shares) - i64::from(filled));
            self.open.remove(&id);
            self.entered_at.remove(&id);
            self.unanswered.remove(&id);
            self.closed.insert((*self.last_id.get(), id), ());
        }
    }

    fn open_order(&self, id: u64) -> Option<&Order> {
        self.open.get(&id).and(self.orders.get(&id))
    }

    fn open_ids(&self) -> Vec<u64> {
        self.open.keys().copied().collect()
    }

    fn book(&mut self, symbol: &str, change: impl FnOnce(&mut Book)) {
        let mut book = self.books.get(symbol).copied().unwrap_or_default();
        change(&mut book);
        self.books.insert(symbol.to_owned(), book);
    }

    /// Ids follow the cluster time in microseconds, because a counter would repeat after a recovery.
    fn next_id(&mut self, cx: &Cx<'_, Self>) -> u64 {
        self.last_id.update(|last| *last = (cx.time.0 / 1000).max(*last + 1));
        *self.last_id.get()
    }
}

impl Order {
    fn new(symbol: String, side: Side, shares: u32) -> Self {
        Self { symbol, side, shares, filled: 0, is_corrected: false }
    }

    fn request(&self, kind: &str, id: u64) -> Outgoing {
        let side = if matches!(self.side, Side::Buy) { '1' } else { '2' };
        let mut request = Outgoing::new(kind);
        request.field(tag::CL_ORD_ID, id).field(tag::SYMBOL, &self.symbol).field(tag::SIDE, side);
        request
    }
}

impl Book {
    fn working(&mut self, side: Side) -> &mut i64 {
        match side {
            Side::Buy => &mut self.buying,
            Side::Sell => &mut self.selling,
        }
    }
}
