//! One seed at one feature level: the firm trades, an operator cancels, and later repeats a kill.
//!
//! The venue's own events have drawn times, and each direction a drawn delay, so that the runs of one
//! seed at different levels can be compared. All times are milliseconds.

use core::time::Duration;
use std::collections::VecDeque;

use super::super::initiator::message;
use super::firm::{Command, Relay, Trader};
use super::habits::{Close, Cluster, Firm, Habits, Link, Operator};
use super::party;
use super::router::{self, Router};
use super::venue::{AUCTIONED, BAD_PRICE, Incoming, News, SHARES, Venue, get};
use crate::fix::input::{Input, Request};
use crate::fix::record::Stored;
use crate::fix::terms::{DialTerms, LineTerms, Terms, VenueTerms};
use crate::fix::{Application, Sessions};
use crate::service::fix_acceptor::{Action, Operation, Ticket, Who};
use crate::testing::{Harness, Rng};
use quorate_base::frame::levels::{LEVEL_8, LEVEL_9, LEVEL_10};
use quorate_base::types::{Nanos, SessionId, Timestamp};

const LIMIT: u32 = 1000;
const SYMBOLS: [&str; 2] = ["A", AUCTIONED];
/// How long an operator waits for the first command, and for each repeat.
const FIRST_WAIT: u64 = 10_000;
const REPEAT_WAIT: u64 = 35_000;
const REPEATS: usize = 3;
const SWEEP_STEP: u64 = 70;

/// The service of a firm.
pub(super) trait Desk: Application + Clone + Default {
    fn view(&self) -> &Sessions;
    fn set_up(_run: &mut Run<Self>) {}
    fn trade(run: &mut Run<Self>);
    /// The firm has learned something.
    fn update(_run: &mut Run<Self>) {}
    /// The shares that it counts against its limit, if it has one.
    fn counted(&self) -> Option<u64>;
    fn fault(&self) -> Option<&'static str>;
}

#[derive(Clone, Copy)]
enum Event {
    Trade,
    Fill(usize, bool),
    Close,
    Reset,
    Disturb,
    Command,
}

/// The state at the end of an operator's wait.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Result {
    pub(super) has_succeeded: bool,
    /// The messages up to the success, or up to now, fit no order that can trade.
    pub(super) has_proofs: bool,
    pub(super) is_anything_live: bool,
    /// The router counts no open order.
    pub(super) is_released: bool,
}

pub(super) struct Outcome {
    pub(super) first: Result,
    pub(super) last: Result,
    pub(super) takes_mass_cancels: bool,
    /// Why the run was unsafe.
    pub(super) fault: Option<String>,
    pub(super) wire: Vec<String>,
}

pub(super) struct Run<D> {
    cluster: Harness<D>,
    habits: Habits,
    level: u64,
    is_upgraded: bool,
    rng: Rng,
    venue: Venue,
    trader: Trader,
    cancels: Vec<String>,
    gateway: SessionId,
    terms: DialTerms,
    start: Timestamp,
    now: u64,
    events: VecDeque<(u64, Event)>,
    delays: [u64; 2],
    check_time: u64,
    /// The messages on their way, with their times of arrival.
    up: VecDeque<(u64, Incoming)>,
    down: VecDeque<(u64, String, News)>,
    checks_end_at: VecDeque<u64>,
    sweeps_at: Option<u64>,
    /// While there is no connection, when a gateway asks for the right to dial.
    dials_at: Option<u64>,
    records_read: usize,
    revision: u64,
    /// Set at the success of the current command, to whether that had proofs.
    success: Option<bool>,
    fault: Option<String>,
    wire: Vec<String>,
}

impl Desk for Relay {
    fn view(&self) -> &Sessions {
        &self.sessions
    }

    fn set_up(run: &mut Run<Self>) {
        Self::update(run);
    }

    fn trade(run: &mut Run<Self>) {
        let request = run.trader.trade(&mut run.rng);
        run.execute(&Command::Send(request));
        Self::update(run);
    }

    fn update(run: &mut Run<Self>) {
        let cancels = run.trader.cancels();
        if cancels != run.cancels {
            run.execute(&Command::CancelWith(cancels.clone()));
            run.cancels = cancels;
        }
    }

    fn counted(&self) -> Option<u64> {
        None
    }

    fn fault(&self) -> Option<&'static str> {
        (*self.status_answers.get() > 0)
            .then_some("the service gets the answer to a request that it has not sent")
    }
}

impl Desk for Router {
    fn view(&self) -> &Sessions {
        &self.sessions
    }

    fn set_up(run: &mut Run<Self>) {
        for symbol in SYMBOLS {
            run.execute(&router::Command::Limit { symbol: symbol.into(), shares: LIMIT });
        }
    }

    fn trade(run: &mut Run<Self>) {
        let symbol = SYMBOLS[run.rng.range(0..2) as usize].into();
        let cents =
            if run.rng.one_in(4) { BAD_PRICE.replace('.', "").parse().unwrap() } else { 1000 };
        run.execute(&router::Command::Order {
            symbol,
            side: router::Side::Buy,
            shares: SHARES as u32,
            cents,
        });
    }

    fn counted(&self) -> Option<u64> {
        let books = SYMBOLS.map(|symbol| crate::typed::Machine::query(self, symbol.into()));
        Some(books.iter().map(|book| book.buying.cast_unsigned()).sum())
    }

    fn fault(&self) -> Option<&'static str> {
        None
    }
}

pub(super) fn run(seed: u64, habits: Habits, level: u64) -> Outcome {
    if habits.firm == Firm::Router {
        // The router's version is that of the release with this level.
        let version = match level {
            LEVEL_8 => 2,
            LEVEL_9 => 3,
            LEVEL_10 => 4,
            _ => 5,
        };
        Run::<Router>::new(seed, habits, level, version).finish()
    } else {
        Run::<Relay>::new(seed, habits, level, 1).finish()
    }
}

impl<D: Desk> Run<D> {
    fn new(seed: u64, habits: Habits, level: u64, version: u32) -> Self {
        let mut rng = Rng::new(!seed);
        let command_at = rng.range(300..900);
        let mut events = vec![(command_at, Event::Command)];
        for _ in 0..rng.range(1..7) {
            events.push((rng.range(0..command_at), Event::Trade));
        }
        for _ in 0..rng.range(0..4) {
            events
                .push((rng.range(0..1200), Event::Fill(rng.range(0..8) as usize, !rng.one_in(3))));
        }
        events
            .extend((habits.close != Close::Later).then_some((rng.range(200..1200), Event::Close)));
        events.extend((habits.link == Link::Reset).then_some((rng.range(100..1200), Event::Reset)));
        events.push((rng.range(0..1200), Event::Disturb));
        events.sort_by_key(|event| event.0);
        let first_level =
            if habits.cluster == Cluster::Upgrade { level.min(LEVEL_9) } else { level };
        // What the earlier rules conclude from a command is not undone.
        if habits.cluster == Cluster::Upgrade {
            let command = events.iter().position(|it| matches!(it.1, Event::Command)).unwrap();
            events.insert(command + 1, (command_at, Event::Disturb));
        }
        let cluster = Harness::start(D::default(), version, first_level);
        let mut terms = Terms::default();
        terms.policy.reset_on_logon = true;
        let mut run = Self {
            start: cluster.now(),
            cluster,
            habits,
            level,
            is_upgraded: false,
            venue: Venue::new(habits),
            trader: Trader::new(habits),
            cancels: Vec::new(),
            gateway: SessionId(0),
            terms: DialTerms {
                terms,
                heartbeat_s: 30,
                order_age_max_ns: Nanos::SECOND,
                states_next_expected: false,
            },
            now: 0,
            events: events.into(),
            delays: [rng.range(1..150), rng.range(1..150)],
            check_time: rng.range(10..500),
            rng,
            up: VecDeque::new(),
            down: VecDeque::new(),
            checks_end_at: VecDeque::new(),
            sweeps_at: None,
            dials_at: None,
            records_read: 0,
            revision: 0,
            success: None,
            fault: None,
            wire: Vec::new(),
        };
        run.gateway = run.cluster.open(Some("venue"));
        run.dial();
        D::set_up(&mut run);
        run
    }

    fn finish(mut self) -> Outcome {
        let first = self.wait(FIRST_WAIT);
        let mut last = first;
        self.venue.is_in_auction = false;
        for _ in 0..REPEATS {
            if !last.has_succeeded && self.fault.is_none() {
                self.operate(Action::Kill);
                last = self.wait(REPEAT_WAIT);
            }
        }
        let takes_mass_cancels = self.venue.takes_mass_cancels();
        Outcome { first, last, takes_mass_cancels, fault: self.fault, wire: self.wire }
    }

    fn execute(&mut self, command: &D::Command) {
        assert!(self.cluster.execute(self.gateway, command).is_ok(), "{:#?}", self.wire);
    }

    fn request(&mut self, request: Request) {
        self.execute(&D::command(Input { request, transmitted: 0 }));
    }

    fn sessions(&self) -> &Sessions {
        self.cluster.state().view()
    }

    fn receive(&mut self, text: &str) {
        let number = self.sessions().next_inbound(party());
        self.request(Request::Message(message(&format!("{text}|34={number}"))));
    }

    fn dial(&mut self) {
        self.request(Request::Acquire(
            self.terms.clone(),
            LineTerms::default(),
            VenueTerms::default(),
        ));
        self.dials_at = Some(self.now + 2000);
        if self.sessions().initiator.dial(party()).is_some_and(|dial| dial.grant.is_some()) {
            self.dials_at = None;
            self.request(Request::Connected(self.terms.clone()));
            self.receive("35=A|141=Y");
        }
    }

    /// A risk check does not outlast the pause before the next Logon.
    fn disconnect(&mut self) {
        self.up.clear();
        self.down.clear();
        self.dials_at = Some(self.now + 2000);
        self.request(Request::Disconnect);
    }

    fn operate(&mut self, action: Action) {
        self.wire.push(format!("{} {action:?}", self.now));
        let ticket = Ticket { id: 1, revision: self.revision, next_inbound: 0 };
        self.cluster.operate_fix_session(&Operation {
            party: party(),
            action,
            ticket,
            by: Who::new(b"ann"),
        });
        self.revision += 1;
        self.success = None;
    }

    fn wakes_at(&self) -> Option<u64> {
        let line = self.sessions().initiator.line(party()).filter(|_| self.dials_at.is_none())?;
        Some((line.wake_at?.0 - self.start.0).div_ceil(Nanos::MILLISECOND))
    }

    fn wait(&mut self, duration: u64) -> Result {
        let until = self.now + duration;
        loop {
            self.exchange();
            self.check();
            let times = [
                self.events.front().map(|it| it.0),
                self.up.front().map(|it| it.0),
                self.checks_end_at.front().copied(),
                self.sweeps_at,
                self.down.front().map(|it| it.0),
                self.dials_at.filter(|_| self.success.is_none()),
                self.wakes_at().filter(|_| self.success.is_none()),
                Some(until),
            ];
            let (time, source) =
                times.iter().zip(0..).filter_map(|(time, at)| Some(((*time)?, at))).min().unwrap();
            self.cluster.advance(Duration::from_millis(time.saturating_sub(self.now))).unwrap();
            self.now = self.now.max(time);
            match source {
                0 => self.take_event(),
                1 => self.deliver_request(),
                2 => {
                    self.checks_end_at.pop_front();
                    self.venue.finish_check();
                }
                3 => {
                    self.sweeps_at = None;
                    self.venue.sweep();
                }
                4 => self.deliver_answer(),
                5 => self.dial(),
                6 => self.request(Request::CheckSchedule),
                _ => break,
            }
        }
        Result {
            has_succeeded: self.success.is_some(),
            has_proofs: self.success.unwrap_or_else(|| self.trader.has_proofs()),
            is_anything_live: self.live(false).is_some(),
            is_released: self.cluster.state().counted().is_none_or(|shares| shares == 0),
        }
    }

    fn take_event(&mut self) {
        match self.events.pop_front().unwrap().1 {
            Event::Trade => D::trade(self),
            Event::Fill(choice, is_whole) => self.venue.fill(choice, is_whole),
            Event::Close => self.venue.close(),
            Event::Reset => {
                self.wire.push(format!("{} reset", self.now));
                self.disconnect();
            }
            Event::Disturb => match core::mem::replace(&mut self.habits.cluster, Cluster::Steady) {
                Cluster::Steady => {}
                Cluster::Restart => self.cluster.restart().unwrap(),
                Cluster::Upgrade => {
                    self.wire.push(format!("{} upgrade", self.now));
                    self.cluster.raise_level(self.level);
                    self.trader.note_upgrade();
                    self.is_upgraded = true;
                }
            },
            Event::Command if self.habits.command == Operator::Kill => self.operate(Action::Kill),
            Event::Command => self.operate(Action::Cancel),
        }
    }

    fn deliver_request(&mut self) {
        let request = self.up.pop_front().unwrap().1;
        match get(&request.text, "35").unwrap() {
            "1" => self
                .venue
                .output
                .push((format!("35=0|112={}", get(&request.text, "112").unwrap()), News::None)),
            "5" => self.venue.output.push(("35=5".into(), News::None)),
            _ => self.venue.receive(request),
        }
        if self.venue.checked.len() > self.checks_end_at.len() {
            self.checks_end_at.push_back(self.now + self.check_time);
        }
    }

    fn deliver_answer(&mut self) {
        let (_, text, news) = self.down.pop_front().unwrap();
        self.wire.push(format!("{} < {text}", self.now));
        self.trader.learn(news, self.now);
        D::update(self);
        self.receive(&text);
        if !self.sessions().is_logged_on(party()) {
            self.disconnect();
        }
    }

    /// Puts what both sides have sent on its way.
    fn exchange(&mut self) {
        let is_connected = self.dials_at.is_none();
        let records = &self.cluster.messages()[self.records_read..];
        self.records_read += records.len();
        for stored in
            records.iter().filter_map(|it| Stored::read(&it.bytes)).filter(|_| is_connected)
        {
            let fields = String::from_utf8_lossy(stored.fields).replace('\x01', "|");
            let text = format!(
                "35={}|34={}|{fields}",
                String::from_utf8_lossy(stored.kind),
                stored.number
            );
            let mut order = get(&text, "9000").map_or(0, |it| it.parse().unwrap());
            if stored.kind == b"D" && self.habits.firm == Firm::Router {
                order = self.trader.orders.len();
                self.trader.orders.push(super::firm::Known::default());
            }
            self.wire.push(format!("{} > {text}", self.now));
            self.up.push_back((
                self.now + self.delays[0],
                Incoming { text, order, sent_at: self.now },
            ));
        }
        for (text, news) in self.venue.output.drain(..).filter(|_| is_connected) {
            self.down.push_back((self.now + self.delays[1], text, news));
        }
        if self.venue.is_sweeping() {
            self.sweeps_at.get_or_insert(self.now + SWEEP_STEP);
        }
    }

    /// Names something that can trade. With `spares_swept`, that is no order which a mass cancel will reach.
    fn live(&self, spares_swept: bool) -> Option<String> {
        let mut orders = self.venue.orders.iter();
        let order = orders.find(|it| it.can_trade() && !(spares_swept && it.swept_by.is_some()));
        let quote = self.venue.quotes.first().map(|symbol| format!("a quote for {symbol}"));
        order.map(|it| format!("order {}", it.number)).or(quote)
    }

    /// The safety checker. It goes on after a success, and so also meets the orders that were on their way.
    fn check(&mut self) {
        let initiator = &self.sessions().initiator;
        let is_only_accepted = initiator.is_only_accepted(party());
        if self.revision > 0 && !initiator.is_unfinished(party(), self.revision) {
            self.success.get_or_insert(self.trader.has_proofs());
        }
        let live = self.success.and_then(|_| self.live(is_only_accepted));
        let open = self.venue.orders.iter().filter(|it| it.can_trade());
        let shares: u64 = open.map(|it| SHARES - it.filled).sum();
        let counted = self.cluster.state().counted().filter(|&counted| counted < shares);
        let fault = live.map(|live| format!("{live} is live after a success"));
        let fault = fault
            .or(counted
                .map(|counted| format!("the router counts {counted} of {shares} live shares")));
        // An answer about an order from before the upgrade may have no id that the cluster knows,
        // and one under a muddled id may be taken for that of another request.
        let leak =
            self.cluster.state().fault().filter(|_| !self.is_upgraded && !self.trader.is_muddled);
        let fault = fault.or(leak.map(str::to_owned));
        if self.fault.is_none() && fault.is_some() {
            self.wire.push(format!("{} fault", self.now));
            self.fault = fault;
        }
    }
}
