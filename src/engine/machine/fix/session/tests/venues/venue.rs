//! A venue with drawn habits, which knows what can trade.

use core::fmt::Write;

use super::habits::{
    Auction, BusyStatus, CancelRefusal, Close, Echo, FindsBy, Forgets, Habits, MassAnswer,
    MassReports, OrderId, OrderRefusal, PendingCancel, QuoteAck, QuoteCancel, Reason,
    RefusalStatus, ReplaceRefusal, ReplacedId, RiskCheck, Status, TimeInForce, UnknownOrder,
    Version,
};

pub(super) const SHARES: u64 = 100;
/// The venue refuses an order or a replace request with this price, in cents.
pub(super) const BAD_PRICE: &str = "99.99";
/// The instrument that may be in an auction.
pub(super) const AUCTIONED: &str = "B";

pub(super) fn get<'a>(message: &'a str, tag: &str) -> Option<&'a str> {
    message.split('|').find_map(|field| field.strip_prefix(tag)?.strip_prefix('='))
}

/// What a firm learns from a message, if it knows this venue well. The numbers count the new orders.
#[derive(Clone, Debug)]
pub(super) enum News {
    None,
    Accepted {
        order: usize,
        id: String,
        order_id: String,
    },
    ReplaceRefused {
        order: usize,
        id: String,
    },
    /// The message shows the end to any reader of the standard.
    Ended(usize),
    /// The same for those orders that the firm knew to be accepted when it sent the mass cancel.
    MassCancelled {
        sent_at: u64,
    },
}

/// A message of the firm. `order` is the number of a new order, which the venue does not use to find it.
#[derive(Clone)]
pub(super) struct Incoming {
    pub(super) text: String,
    pub(super) order: usize,
    pub(super) sent_at: u64,
}

pub(super) struct Order {
    pub(super) number: usize,
    /// Each accepted `ClOrdID`, with its `OrderID`.
    ids: Vec<(String, String)>,
    pub(super) symbol: String,
    is_good_till_cancel: bool,
    status: &'static str,
    pub(super) filled: u64,
    is_forgotten: bool,
    /// An accepted mass cancel will reach it. This is the id of that request.
    pub(super) swept_by: Option<String>,
}

impl Order {
    pub(super) fn can_trade(&self) -> bool {
        matches!(self.status, "0" | "1") || self.status == "3" && self.is_good_till_cancel
    }

    fn id(&self) -> &(String, String) {
        self.ids.last().unwrap()
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Form {
    CancelReject,
    Report,
    Reject,
    BareReject,
    Business,
    BareBusiness,
}

pub(super) struct Venue {
    habits: Habits,
    pub(super) orders: Vec<Order>,
    /// The new orders and replace requests in the risk check.
    pub(super) checked: Vec<Incoming>,
    /// The symbol of each live quote.
    pub(super) quotes: Vec<String>,
    pub(super) is_in_auction: bool,
    /// The acceptances that follow the reports of their mass cancels.
    late_answers: Vec<(String, News)>,
    pub(super) output: Vec<(String, News)>,
    order_ids: u64,
}

impl Venue {
    pub(super) fn new(habits: Habits) -> Self {
        Self {
            habits,
            orders: Vec::new(),
            checked: Vec::new(),
            quotes: Vec::new(),
            is_in_auction: habits.auction != Auction::None,
            late_answers: Vec::new(),
            output: Vec::new(),
            order_ids: 0,
        }
    }

    pub(super) fn receive(&mut self, request: Incoming) {
        let text = &request.text;
        match get(text, "35").unwrap() {
            "D" | "G" if self.habits.risk_check != RiskCheck::None => {
                if self.habits.risk_check == RiskCheck::PendingNew && get(text, "35") == Some("D") {
                    let id = get(text, "11").unwrap();
                    self.say(format!(
                        "35=8|37=NONE|11={id}|150=A|39=A|55=A|54=1|14=0|151={SHARES}"
                    ));
                }
                self.checked.push(request);
            }
            "D" | "G" => self.enter(&request),
            "F" => self.cancel(text),
            "H" => self.state_status(text),
            "q" => self.start_mass_cancel(&request),
            "S" => {
                self.quotes.push(get(text, "55").unwrap().to_owned());
                if self.habits.quote_ack == QuoteAck::Sent {
                    self.answer_quote(text, 0);
                }
            }
            "Z" => self.cancel_quotes(text),
            _ => {}
        }
    }

    fn say(&mut self, text: String) {
        self.output.push((text, News::None));
    }

    /// Lets the oldest request leave the risk check.
    pub(super) fn finish_check(&mut self) {
        if !self.checked.is_empty() {
            let request = self.checked.remove(0);
            self.enter(&request);
        }
    }

    fn next_id(&mut self, id: &str) -> (String, String) {
        self.order_ids += 1;
        (id.to_owned(), format!("V{}", self.order_ids))
    }

    fn enter(&mut self, request: &Incoming) {
        let text = &request.text;
        if get(text, "35") == Some("G") {
            return self.replace(request);
        }
        let id = get(text, "11").unwrap();
        let holder =
            self.orders.iter().position(|it| it.can_trade() && it.ids.iter().any(|it| it.0 == id));
        if holder.is_some() || get(text, "44") == Some(BAD_PRICE) {
            let form = match self.habits.order_refusal {
                OrderRefusal::Report | OrderRefusal::Duplicate => Form::Report,
                OrderRefusal::Reject => Form::Reject,
                OrderRefusal::BareReject => Form::BareReject,
                OrderRefusal::Business => Form::Business,
                OrderRefusal::BareBusiness => Form::BareBusiness,
            };
            // A check against repeated orders also calls one with a new id a duplicate.
            let is_duplicate =
                holder.is_some() || self.habits.order_refusal == OrderRefusal::Duplicate;
            let refusal = self.refusal(form, text, holder, if is_duplicate { 6 } else { 0 });
            return self.output.push((refusal, News::Ended(request.order)));
        }
        let ids = vec![self.next_id(id)];
        self.orders.push(Order {
            number: request.order,
            ids,
            symbol: get(text, "55").unwrap().to_owned(),
            is_good_till_cancel: get(text, "59") == Some("1"),
            status: "0",
            filled: 0,
            is_forgotten: false,
            swept_by: None,
        });
        self.accept(self.orders.len() - 1, "0", &format!("11={id}"));
    }

    fn accept(&mut self, at: usize, event: &str, ids: &str) {
        let (id, order_id) = self.orders[at].id().clone();
        let news = News::Accepted { order: self.orders[at].number, id, order_id };
        self.output.push((self.report(at, event, ids), news));
    }

    fn replace(&mut self, request: &Incoming) {
        let text = &request.text;
        let id = get(text, "11").unwrap();
        let found = self.find(text, "41");
        let is_possible =
            |&(at, is_current): &(usize, bool)| is_current && self.orders[at].can_trade();
        let Some((at, _)) =
            found.filter(is_possible).filter(|_| get(text, "44") != Some(BAD_PRICE))
        else {
            let form = match self.habits.replace_refusal {
                ReplaceRefusal::CancelReject => Form::CancelReject,
                ReplaceRefusal::Report => Form::Report,
                ReplaceRefusal::Reject => Form::Reject,
                ReplaceRefusal::BareReject => Form::BareReject,
                ReplaceRefusal::Business => Form::Business,
                ReplaceRefusal::BareBusiness => Form::BareBusiness,
            };
            let refusal =
                self.refusal(form, text, found.map(|it| it.0), if found.is_some() { 2 } else { 1 });
            return self
                .output
                .push((refusal, News::ReplaceRefused { order: request.order, id: id.to_owned() }));
        };
        let (original, order_id) = self.orders[at].id().clone();
        let keeps_order_id = self.habits.order_id == OrderId::Stays;
        let ids = if keeps_order_id { (id.to_owned(), order_id) } else { self.next_id(id) };
        self.orders[at].ids.push(ids);
        self.accept(at, "5", &format!("11={id}|41={original}"));
    }

    /// Returns the newest order that a request names, and whether the venue acts on that name.
    fn find(&self, request: &str, tag: &str) -> Option<(usize, bool)> {
        let named = get(request, tag);
        let order_id = get(request, "37")
            .filter(|_| self.habits.finds_by == FindsBy::OrderId || named.is_none());
        let fits = |id: &(String, String)| order_id.map_or(named == Some(&id.0), |it| it == id.1);
        let at = self.orders.iter().rposition(|it| !it.is_forgotten && it.ids.iter().any(fits))?;
        let is_current = fits(self.orders[at].id()) || self.habits.finds_by == FindsBy::AnyId;
        (is_current || self.habits.replaced_id == ReplacedId::Canceled).then_some((at, is_current))
    }

    /// `reason` is a `CxlRejReason`, or 6 for a duplicate.
    fn refusal(&self, form: Form, request: &str, order: Option<usize>, reason: u8) -> String {
        let [kind, number, id] = ["35", "34", "11"].map(|tag| get(request, tag).unwrap_or("NONE"));
        let order = order.map(|at| &self.orders[at]);
        let mut text = match form {
            Form::Reject => return format!("35=3|45={number}|372={kind}|373=5"),
            Form::BareReject => return format!("35=3|45={number}"),
            Form::Business if id != "NONE" => return format!("35=j|372={kind}|379={id}|380=0"),
            Form::Business | Form::BareBusiness => {
                return format!("35=j|45={number}|372={kind}|380=0");
            }
            Form::CancelReject => format!("35=9|434={}", 1 + u8::from(kind == "G")),
            Form::Report => "35=8|150=8|55=A|54=1|14=0|151=0".to_owned(),
        };
        write!(text, "|11={id}|37={}", order.map_or("NONE", |it| &it.id().1)).unwrap();
        if form == Form::CancelReject || self.habits.echo != Echo::CancelOnly {
            text.extend(get(request, "41").map(|id| format!("|41={id}")));
        }
        match self.habits.refusal_status {
            RefusalStatus::Missing if form == Form::CancelReject => {}
            RefusalStatus::Order => {
                write!(text, "|39={}", order.map_or("8", |it| it.status)).unwrap();
            }
            _ => text.push_str("|39=8"),
        }
        match (self.habits.reason, form, reason) {
            (Reason::Missing, ..) => {}
            (_, Form::CancelReject, _) => write!(text, "|102={reason}").unwrap(),
            (.., 1) => text.push_str("|103=5"),
            (.., 6) => text.push_str("|103=6"),
            _ => text.push_str("|103=0"),
        }
        text
    }

    fn unknown_id(&self, request: &str) -> Option<String> {
        let form = match self.habits.unknown_order {
            UnknownOrder::AsAnyOther => return None,
            UnknownOrder::Business => Form::Business,
            UnknownOrder::BareBusiness => Form::BareBusiness,
        };
        let number = get(request, "34").unwrap();
        let reject = self.refusal(form, request, None, 0).replace("|380=0", "|380=1");
        Some(if get(&reject, "45").is_some() { reject } else { format!("{reject}|45={number}") })
    }

    fn report(&self, at: usize, event: &str, ids: &str) -> String {
        let order = &self.orders[at];
        let states_quantity = order.status == "3" && self.habits.close == Close::DoneWithQuantity;
        let left = if matches!(order.status, "0" | "1") || states_quantity {
            SHARES - order.filled
        } else {
            0
        };
        let event = match (self.habits.version, event) {
            (Version::Fix42, "I") => format!("20=3|150={}", order.status),
            (Version::Fix42, "F") => format!("20=0|150={}", order.status),
            _ => format!("150={event}"),
        };
        let Order { status, symbol, filled, .. } = order;
        let order_id = &order.id().1;
        let mut text = format!(
            "35=8|37={order_id}|{ids}|{event}|39={status}|55={symbol}|54=1|14={filled}|151={left}"
        );
        if self.habits.time_in_force == TimeInForce::Echoed {
            write!(text, "|59={}", u8::from(order.is_good_till_cancel)).unwrap();
        }
        text
    }

    fn own_id(&self, at: usize) -> String {
        format!("11={}", self.orders[at].id().0)
    }

    /// Sets an order's status, and reports that under `ids`.
    fn change(&mut self, at: usize, status: &'static str, event: &str, ids: Option<String>) {
        self.orders[at].status = status;
        let has_ended = !self.orders[at].can_trade();
        let news = if has_ended { News::Ended(self.orders[at].number) } else { News::None };
        if let Some(ids) = ids {
            self.output.push((self.report(at, event, &ids), news));
        }
        self.orders[at].is_forgotten = has_ended && self.habits.forgets == Forgets::AtOnce;
    }

    fn cancel(&mut self, text: &str) {
        let found = self.find(text, "41");
        let (at, reason) = match found {
            Some((at, true)) if !self.orders[at].can_trade() => (Some(at), 0),
            Some((at, true)) if self.is_in_auction && self.orders[at].symbol == AUCTIONED => {
                (Some(at), if self.habits.auction == Auction::TooLate { 0 } else { 2 })
            }
            Some((at, true)) => return self.carry_out_cancel(at, text),
            Some((at, false)) => (Some(at), 0),
            None => (None, 1),
        };
        let form = match self.habits.cancel_refusal {
            CancelRefusal::CancelReject => Form::CancelReject,
            CancelRefusal::Report => Form::Report,
            CancelRefusal::Reject => Form::Reject,
            CancelRefusal::BareReject => Form::BareReject,
            CancelRefusal::Business => Form::Business,
            CancelRefusal::BareBusiness => Form::BareBusiness,
        };
        let unknown = self.unknown_id(text).filter(|_| found.is_none());
        let mut refusal = unknown.unwrap_or_else(|| self.refusal(form, text, at, reason));
        if let Some((at, false)) = found {
            refusal = refusal.replace(&format!("|39={}", self.orders[at].status), "|39=4");
        }
        // The refusal shows an end if it names the last id, and states the status or that it is unknown.
        let is_stated =
            found.is_some_and(|it| it.1) && matches!(get(&refusal, "39"), Some("2" | "4" | "C"));
        let is_unknown = get(&refusal, "102") == Some("1") || get(&refusal, "103") == Some("5");
        let is_named = |order: &&Order| {
            get(text, "41") == Some(&order.id().0)
                && get(text, "37").is_none_or(|it| it == order.id().1)
        };
        let ended = self
            .orders
            .iter()
            .rfind(is_named)
            .filter(|it| !it.can_trade() && (is_stated || is_unknown));
        self.output.push((refusal, ended.map_or(News::None, |it| News::Ended(it.number))));
    }

    fn carry_out_cancel(&mut self, at: usize, request: &str) {
        let own = get(request, "11").unwrap();
        let ids = match self.habits.echo {
            Echo::Both => {
                format!("11={own}|41={}", get(request, "41").unwrap_or(&self.orders[at].id().0))
            }
            Echo::CancelOnly => format!("11={own}"),
            Echo::OrderOnly => self.own_id(at),
        };
        if self.habits.pending_cancel == PendingCancel::Reported {
            let status = format!("|39={}", self.orders[at].status);
            self.say(self.report(at, "6", &ids).replace(&status, "|39=6"));
        }
        self.change(at, "4", "4", Some(ids));
    }

    fn state_status(&mut self, text: &str) {
        let form = match self.habits.status {
            Status::Answered => None,
            Status::Business => Some(Form::Business),
            Status::Reject => Some(Form::BareReject),
            Status::Ignored => return,
        };
        if let Some(form) = form {
            return self.say(self.refusal(form, text, None, 0));
        }
        let asked = get(text, "11").unwrap_or("NONE");
        let event = if self.habits.version == Version::Fix42 { "20=3|150=8" } else { "150=I" };
        let order_id = get(text, "37").unwrap_or("NONE");
        let rejected = format!("35=8|37={order_id}|11={asked}|{event}|39=8|55=A|54=1|14=0|151=0");
        if self.is_in_auction && self.habits.busy_status == BusyStatus::Refused {
            return self.say(format!("{rejected}|103=0"));
        }
        let answer = match self.find(text, "11") {
            Some((at, true))
                if self.orders[at].id().0 != asked && self.habits.echo == Echo::Both =>
            {
                self.report(at, "I", &format!("{}|41={asked}", self.own_id(at)))
            }
            Some((at, true)) => self.report(at, "I", &format!("11={asked}")),
            Some((at, false)) => {
                let status = format!("|39={}", self.orders[at].status);
                self.report(at, "I", &format!("11={asked}")).replace(&status, "|39=4")
            }
            None => {
                let reason = if self.habits.reason == Reason::Stated { "|103=5" } else { "" };
                self.unknown_id(text).unwrap_or_else(|| format!("{rejected}{reason}"))
            }
        };
        self.say(answer);
    }

    pub(super) fn takes_mass_cancels(&self) -> bool {
        self.habits.version != Version::Fix42 && self.habits.mass_answer != MassAnswer::Refused
    }

    fn start_mass_cancel(&mut self, request: &Incoming) {
        let id = get(&request.text, "11").unwrap();
        if self.habits.version == Version::Fix42 {
            return self.say(self.refusal(Form::BareBusiness, &request.text, None, 0));
        }
        if !self.takes_mass_cancels() || self.is_in_auction {
            return self.say(format!("35=r|11={id}|37=NONE|530=7|531=0|532=99"));
        }
        for order in self.orders.iter_mut().filter(|it| it.can_trade()) {
            order.swept_by = Some(id.to_owned());
        }
        let answer = (
            format!("35=r|11={id}|37=mass|530=7|531=7"),
            News::MassCancelled { sent_at: request.sent_at },
        );
        if self.habits.mass_answer == MassAnswer::First {
            &mut self.output
        } else {
            &mut self.late_answers
        }
        .push(answer);
    }

    pub(super) fn is_sweeping(&self) -> bool {
        !self.late_answers.is_empty() || self.orders.iter().any(|it| it.swept_by.is_some())
    }

    /// Takes the next step of the mass cancels.
    pub(super) fn sweep(&mut self) {
        let Some(at) = self.orders.iter().position(|it| it.swept_by.is_some()) else {
            return self.output.append(&mut self.late_answers);
        };
        let request = self.orders[at].swept_by.take().unwrap();
        let ids = match self.habits.mass_reports {
            MassReports::OwnId => Some(self.own_id(at)),
            MassReports::RequestAndOwnId => {
                Some(format!("11={request}|41={}", self.orders[at].id().0))
            }
            MassReports::RequestId => Some(format!("11={request}")),
            MassReports::None => None,
        };
        if self.orders[at].can_trade() {
            self.change(at, "4", "4", ids);
        }
    }

    fn answer_quote(&mut self, request: &str, status: u8) {
        let kind = if self.habits.version == Version::Fix42 { "b" } else { "AI" };
        let mut text = format!("35={kind}|117={}|297={status}", get(request, "117").unwrap());
        if self.habits.version == Version::Fix50 {
            text.extend(get(request, "298").map(|it| format!("|298={it}")));
        }
        if self.habits.echo == Echo::Both {
            text.extend(get(request, "55").map(|it| format!("|55={it}")));
        }
        self.say(text);
    }

    fn cancel_quotes(&mut self, text: &str) {
        let symbol = get(text, "55");
        if self.is_in_auction && symbol.is_none_or(|it| it == AUCTIONED) {
            return self.answer_quote(text, 5);
        }
        self.quotes.retain(|quoted| symbol.is_some_and(|it| it != quoted));
        let canceled = if symbol.is_some() { 1 } else { 4 };
        self.answer_quote(
            text,
            if self.habits.quote_cancel == QuoteCancel::Accepted { 0 } else { canceled },
        );
    }

    pub(super) fn fill(&mut self, choice: usize, is_whole: bool) {
        let Some(at) = choice.checked_rem(self.orders.len()) else { return };
        let order = &mut self.orders[at];
        if matches!(order.status, "0" | "1") {
            order.filled = if is_whole { SHARES } else { order.filled + 1 };
            self.change(at, if is_whole { "2" } else { "1" }, "F", Some(self.own_id(at)));
        }
    }

    pub(super) fn close(&mut self) {
        for at in 0..self.orders.len() {
            let ids = Some(self.own_id(at));
            let lasts = self.orders[at].is_good_till_cancel;
            match self.habits.close {
                _ if !self.orders[at].can_trade() => {}
                Close::DoneWithoutQuantity | Close::DoneWithQuantity => {
                    self.change(at, "3", "3", ids);
                }
                Close::Expired if !lasts => self.change(at, "C", "C", ids),
                Close::CanceledAndDone if !lasts => self.change(at, "3", "4", ids),
                Close::Silent if !lasts => self.change(at, "C", "C", None),
                _ => {}
            }
            let order = &mut self.orders[at];
            order.is_forgotten |= !order.can_trade() && self.habits.forgets == Forgets::AtTheClose;
        }
    }
}
