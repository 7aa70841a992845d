//! A seeded simulation of the other direction. A firm sends orders to a venue through several gateways,
//! which stall and die, while connections break and operators intervene.

mod kill_switch;

use core::ops::Range;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::dealer::{Dealer, Style};
use super::lossy::Lossy;
use super::peer::Text;
use super::venue::{Habits, Venue};
use crate::fix::additions::Additions;
use crate::fix::dialect::{Dialect, Validation};
use crate::fix::input::{Input, Policy, Request};
use crate::fix::outlet::{Outlet, Passage};
use crate::fix::record::{Instruction, Route, Stored};
use crate::fix::terms::{DialTerms, LineTerms, Terms, VenueTerms};
use crate::fix::{
    self, Application, BusinessReject, Dictionary, Frame, Message, Notice, Outgoing, PlantedBug,
    Sessions, Version, tag,
};
use crate::service::fix_acceptor::{Action, Operation, Ticket, Who};
use crate::service::{CloseReason, IdentityName};
use crate::testing::Rng;
use crate::typed::{Cell, Cx, Machine, OrderedMap};
use quorate_base::types::{Nanos, SessionId, Timestamp};

/// The seeds for the rules of feature level 6, and for those of later levels, whose venues have habits.
const LEVEL_6: Range<u64> = 0..120;
const LEVEL_7: Range<u64> = 120..240;
const LEVEL_8: Range<u64> = 240..280;
/// These begin at the level that the seed modulo 3 selects, and are upgraded while connected.
const LEVEL_9: Range<u64> = 2000..2030;
const STEPS: u32 = 400;
const RECORDS_MAX: usize = 3000;
const AGE_MAX_NS: u64 = 2 * Nanos::SECOND;
const PASSWORD: &str = "hunter2";
const ROUTE: Route<'_> = Route { version: Version::Fix44, sender: "FIRM", target: "VENUE" };

static DIALECT: LazyLock<Dialect> = LazyLock::new(|| {
    let xml = include_str!("../../../../../../tools/examples/router/fix.xml");
    Dialect {
        version: Version::Fix44,
        dictionary: Dictionary::parse(xml).unwrap().into(),
        validation: Validation::Off,
        is_dialled: true,
    }
});

fn venue() -> IdentityName {
    "venue".parse().unwrap()
}

#[derive(Clone, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant)]
enum Command {
    Fix(Input),
    /// Sends a message of this type, whose `ClOrdID` is the number.
    Send(String, u64),
    /// Makes the firm a dealer.
    Deal(Style),
    /// Has the dealer use this `ClOrdID`.
    Trade(u64),
}

/// What the firm knows about one of its messages.
#[derive(Clone, Copy, Default, Debug, Serialize, Deserialize)]
struct Known {
    fills: u32,
    /// `may_have_arrived` of its notice.
    undelivered: Option<bool>,
    notices: u32,
    is_rejected: bool,
}

crate::state! {
    struct Firm {
        sessions: Sessions,
        orders: OrderedMap<u64, Known>,
        counts: Cell<[u64; 3]>,
        dealer: Dealer,
    }
}

impl Firm {
    fn reconcile(&mut self, cx: &mut Cx<'_, Self>) {
        if self.dealer.is_active() && self.sessions.is_unreconciled(venue()) {
            let request = self.dealer.ask_for_listing(cx.time);
            self.sessions.send(cx, venue(), &request);
        }
    }

    fn change(&mut self, message: Message<'_>, change: impl FnOnce(&mut Known)) {
        self.orders.update(&message.number(tag::CL_ORD_ID).unwrap(), change);
    }

    /// Returns `None` if a take-over has lost the message.
    fn known(&self, id: u64) -> Option<Known> {
        self.orders.get(&id).copied()
    }

    /// The Logons, the Logouts and the interruptions of which it has learned.
    fn counts(&self) -> [u64; 3] {
        *self.counts.get()
    }
}

impl Machine for Firm {
    const NAME: &'static str = "firm";
    type Command = Command;
    type Reply = ();
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = ();

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<(), ()> {
        match command {
            Command::Fix(input) => fix::apply(self, cx, &input),
            Command::Deal(style) => self.dealer.style.set(Some(style)),
            Command::Trade(id) => {
                let may_replace = !id.is_multiple_of(3) && !self.sessions.is_unreconciled(venue());
                let request = self.dealer.trade(id, may_replace, cx.time);
                self.sessions.send(cx, venue(), &request);
            }
            Command::Send(kind, id) => {
                self.orders.insert(id, Known::default());
                self.sessions.send(cx, venue(), Outgoing::new(&kind).field(11, id));
            }
        }
        Ok(())
    }

    fn session_closed(&mut self, cx: &mut Cx<'_, Self>, _: CloseReason) {
        fix::session_closed(self, cx);
    }

    fn query(&self, (): ()) {}
}

impl Application for Firm {
    fn command(input: Input) -> Command {
        Command::Fix(input)
    }

    fn sessions(&mut self) -> &mut Sessions {
        &mut self.sessions
    }

    fn message(
        &mut self,
        cx: &mut Cx<'_, Self>,
        party: IdentityName,
        report: Message<'_>,
    ) -> Result<(), BusinessReject> {
        if !self.dealer.is_active() {
            self.change(report, |known| known.fills += 1);
        } else if self.dealer.take_listing(report, cx.time) {
            self.sessions.reconciled(cx, party);
        } else if let Some(cancel) = self.dealer.take_answer(report) {
            self.sessions.send(cx, party, &cancel);
        }
        Ok(())
    }

    fn logged_on(&mut self, cx: &mut Cx<'_, Self>, _: IdentityName) {
        self.counts.update(|counts| counts[0] += 1);
        self.reconcile(cx);
    }

    fn notice(&mut self, _: &mut Cx<'_, Self>, _: IdentityName, notice: Notice<'_>) {
        match notice {
            Notice::Undelivered { message, may_have_arrived } if self.dealer.is_active() => {
                if !may_have_arrived {
                    self.dealer.take_unsent(message);
                }
            }
            Notice::Undelivered { message, may_have_arrived } => {
                self.change(message, |known| {
                    known.undelivered = Some(may_have_arrived);
                    known.notices += 1;
                });
            }
            Notice::InboundRejected { message } if message.kind() == "8" => {
                self.change(message, |known| known.is_rejected = true);
            }
            Notice::Rejected { reject, .. } if reject.kind() == "3" => {}
            Notice::Rejected { reject, original } => {
                let id = reject.number(tag::BUSINESS_REJECT_REF_ID);
                assert!(original.is_none_or(|it| it.number(tag::CL_ORD_ID) == id));
                self.orders.update(&id.unwrap(), |known| known.is_rejected = true);
            }
            Notice::LoggedOut { .. } => self.counts.update(|counts| counts[1] += 1),
            Notice::Interrupted => self.counts.update(|counts| counts[2] += 1),
            Notice::LogonRefused { .. } | Notice::InboundRejected { .. } => {}
        }
    }

    fn cancel_orders(&mut self, cx: &mut Cx<'_, Self>, party: IdentityName) {
        for cancel in self.dealer.cancel_all() {
            self.sessions.send(cx, party, &cancel);
        }
    }

    fn open_orders(&self, _: &Cx<'_, Self>, _: IdentityName, until: Timestamp) -> Option<u64> {
        self.dealer.count(until)
    }
}

fn simulate(seeds: Range<u64>, bug: Option<PlantedBug>) -> Result<Totals, String> {
    super::PLANTED.set(bug);
    let mut totals = Totals::default();
    let mut results = seeds.map(|seed| {
        World::new(seed, &mut totals).run().map_err(|why| format!("seed {seed}: {why}"))
    });
    results.find(Result::is_err).unwrap_or(Ok(())).map(|()| totals)
}

/// How often the interesting cases have occurred.
#[derive(Debug, Default)]
struct Totals {
    filled: u64,
    resent: u64,
    withheld: u64,
    never_sent: u64,
    in_doubt: u64,
    /// A gateway has written to its socket after it had lost the session.
    late_writes: u64,
    late_cancels: u64,
    /// The venue has an order that a take-over has lost.
    orphans: u64,
    /// The service has sent an order while an inbound gap was open.
    behind_gap: u64,
    /// Only a notice stands for the answer to an order.
    announced: u64,
}

/// One attempt of a gateway, from its request for the right to dial.
struct Gateway {
    session: SessionId,
    /// The index of the next record of the stream.
    cursor: usize,
    /// It has one once it is connected.
    outlet: Option<Outlet>,
    commands: VecDeque<Request>,
    to_venue: VecDeque<Text>,
    from_venue: VecDeque<Text>,
    is_alive: bool,
    is_paused: bool,
    /// The venue has closed its socket.
    is_cut: bool,
    /// The cluster has closed its session.
    is_expired: bool,
    /// It logs out right after the venue's Logon, while the venue may still have a gap.
    is_leaving: bool,
    /// What the cluster has told it to send at a later time.
    alarm: Option<(Timestamp, Request)>,
    written_at: Vec<Timestamp>,
    /// The highest inbound number that it has passed to the cluster.
    highest: u64,
}

struct World<'a> {
    rng: Rng,
    cluster: Lossy<Firm>,
    trader: SessionId,
    gateways: Vec<Gateway>,
    venue: Venue,
    /// The gateway whose socket has the venue's session.
    socket: Option<usize>,
    terms: DialTerms,
    /// The request for the right to dial.
    claim: Request,
    /// The same from feature level 9, if the run will be upgraded.
    upgraded_claim: Option<Request>,
    upgraded_level: u64,
    /// The type and the time of each message of the firm. The index is its `ClOrdID`.
    sent: Vec<(&'static str, Timestamp)>,
    written: BTreeSet<u64>,
    /// The sessions that the stream has granted the right to dial, and has not closed.
    holders: BTreeSet<SessionId>,
    /// For each order that the venue has filled, how many interruptions the firm knew of then.
    interruptions: BTreeMap<u64, u64>,
    /// If the operator's last command cancels: the revision after it, and how many messages it covers.
    awaited: Option<(u64, u64)>,
    faults: Vec<String>,
    totals: &'a mut Totals,
}

impl<'a> World<'a> {
    fn new(seed: u64, totals: &'a mut Totals) -> Self {
        let mut rng = Rng::new(seed);
        let mut cluster = Lossy::<Firm>::new();
        let level = match seed {
            _ if seed >= LEVEL_9.start => 6 + seed % 3,
            _ if seed >= LEVEL_8.start => 8,
            _ if seed >= LEVEL_7.start => 7,
            _ => 6,
        };
        let has_line = level >= 7;
        let habits = if has_line { Habits::draw(&mut rng) } else { Habits::default() };
        let line = LineTerms {
            rate: habits.rate,
            burst: 2,
            resend_request_max: 4,
            reconnect_max_s: Some(1),
            ..LineTerms::default()
        };
        let mut policy = Policy { reset_on_logon: rng.one_in(6), ..Policy::default() };
        policy.resets[0] = habits.resets_early.then(|| cluster.now() + Duration::from_secs(20));
        let terms = DialTerms {
            terms: Terms { policy, ..Terms::default() },
            heartbeat_s: 30,
            order_age_max_ns: AGE_MAX_NS,
            states_next_expected: rng.one_in(4),
        };
        let venue_terms = VenueTerms { cancel_types: vec!["U4".into()] };
        let acquire = Request::Acquire(terms.clone(), line, venue_terms);
        Self {
            trader: cluster.apply(|it| it.open(Some("trader"))),
            cluster,
            gateways: Vec::new(),
            venue: Venue::new(seed.is_multiple_of(2), habits),
            socket: None,
            upgraded_level: 9 + seed / 2 % 2,
            upgraded_claim: (seed >= LEVEL_9.start).then(|| acquire.clone()),
            claim: if level == 8 {
                acquire
            } else if has_line {
                Request::Claim(terms.clone(), line)
            } else {
                Request::Dial(terms.clone())
            },
            terms,
            sent: Vec::new(),
            written: BTreeSet::new(),
            holders: BTreeSet::new(),
            interruptions: BTreeMap::new(),
            awaited: None,
            faults: Vec::new(),
            totals,
            rng,
        }
    }

    fn run(mut self) -> Result<(), String> {
        self.recover()?;
        self.cluster.replicate();
        for step in 0..STEPS {
            if step == STEPS / 4 {
                self.finalize();
            }
            self.step();
        }
        self.cluster.apply(|it| it.restart().unwrap());
        self.operate(Action::Resume);
        self.recover()?;
        self.check()
    }

    /// Switches to level 9 or 10. Each connected gateway then states its settings.
    fn finalize(&mut self) {
        let Some(claim) = self.upgraded_claim.take() else { return };
        let level = self.upgraded_level;
        self.cluster.apply(move |it| it.raise_level(level));
        for gateway in self.gateways.iter_mut().filter(|it| it.is_alive && it.outlet.is_some()) {
            gateway.commands.push_back(claim.clone());
        }
        self.claim = claim;
        self.cluster.replicate();
    }

    fn step(&mut self) {
        self.wait(1..60);
        let running: Vec<_> =
            (0..self.gateways.len()).filter(|&at| !self.gateways[at].is_over()).collect();
        let Some(&at) = running.get(self.rng.range(0..running.len().max(1) as u64) as usize) else {
            return self.start_any();
        };
        match self.rng.range(0..200) {
            0..30 if self.venue.book.is_some() => self.trade(),
            0..30 => {
                let kind = if self.rng.one_in(8) { "F" } else { "D" };
                let command = Command::Send(kind.to_owned(), self.sent.len() as u64);
                self.execute(self.trader, command);
                self.sent.push((kind, self.cluster.now()));
            }
            30..60 => _ = self.submit(at),
            60..90 => (0..self.rng.range(1..5)).for_each(|_| _ = self.relay(at)),
            90..115 => (0..self.rng.range(1..4)).for_each(|_| _ = self.deliver(at)),
            115..140 => (0..self.rng.range(1..4)).for_each(|_| _ = self.read(at)),
            140..156 => self.drain(),
            156..164 if running.iter().filter(|&&it| self.gateways[it].is_alive).count() < 3 => {
                self.start_any();
            }
            164..168 => self.gateways[at].commands.push_back(Request::Confirm),
            168..170 => self.gateways[at].commands.push_back(Request::Logout("Stop".to_owned())),
            170..174 => self.wait(500..4000),
            174..177 => self.gateways[at].is_paused = true,
            177..184 => self.gateways[at].is_paused = false,
            184..186 => self.kill(at),
            186..192 if self.gateways[at].is_paused || !self.gateways[at].is_alive => {
                self.expire(at);
            }
            192..194 => self.cut(at),
            194 => {
                self.venue.log_out();
                self.flush_venue();
            }
            195 => self.operate(Action::LogOut),
            196 => self.operate(Action::Kill),
            197 if self.rng.one_in(2) => self.lose_site(),
            197..200 => self.operate(Action::Resume),
            _ => {}
        }
    }

    fn wait(&mut self, ms: Range<u64>) {
        let time = self.cluster.now() + Duration::from_millis(self.rng.range(ms));
        self.cluster.apply(move |it| it.advance_to(time).unwrap());
        let is_near = |reset| time + Duration::from_secs(2) >= reset;
        if self.terms.terms.policy.resets[0].is_some_and(is_near) && !self.venue.has_reset {
            (0..self.gateways.len()).for_each(|at| self.cut(at));
            self.venue.reset();
        }
    }

    fn newest_records(&self) -> String {
        let all = self.cluster.messages();
        let texts = all[all.len().saturating_sub(20)..]
            .iter()
            .filter_map(|it| fix::message_text(&it.bytes));
        format!("{:?}\n{}", self.venue.habits, texts.collect::<Vec<_>>().join("\n"))
    }

    fn has_line(&self) -> bool {
        self.cluster.state().sessions.initiator.line(venue()).is_some()
    }

    /// Whether the connected gateway has passed on a message that the cluster cannot apply yet.
    fn has_gap(&self) -> bool {
        let mut instructions =
            self.cluster.messages().iter().filter_map(|it| Instruction::read(&it.bytes));
        let current = instructions.rfind(|it| it.1 == Instruction::Transmit).map(|it| it.0);
        let gateway = self.gateways.iter().rfind(|it| Some(it.session) == current);
        let sessions = &self.cluster.state().sessions;
        sessions.is_logged_on(venue())
            && gateway
                .is_some_and(|it| !it.is_expired && it.highest >= sessions.next_inbound(venue()))
    }

    /// Runs until no gateway waits for a time.
    fn settle(&mut self) {
        for _ in 0..1000 {
            self.drain();
            let end = self.cluster.messages().len();
            if !self
                .gateways
                .iter()
                .any(|it| it.is_alive && (it.alarm.is_some() || it.cursor < end))
            {
                return;
            }
            self.wait(500..600);
        }
    }

    fn execute(&mut self, session: SessionId, command: Command) {
        let before = self.cluster.messages().len();
        assert!(
            before < RECORDS_MAX,
            "the session does not come to rest: {}",
            self.newest_records()
        );
        assert!(self.cluster.apply(move |it| it.execute(session, &command).is_ok()));
        if self.has_line() && self.has_gap() {
            self.totals.behind_gap += u64::from(session == self.trader);
            let mut new =
                self.cluster.messages()[before..].iter().filter_map(|it| Stored::read(&it.bytes));
            if new.any(|it| it.kind == b"D" && !it.fields.starts_with(b"43=")) {
                self.faults.push("a new order has left behind a gap".to_owned());
            }
        }
    }

    fn start_any(&mut self) {
        self.start();
        self.gateways.last_mut().unwrap().is_leaving = self.rng.one_in(4);
    }

    /// Another site takes over, without the newest entries. An operator may be faster than its gateways.
    fn lose_site(&mut self) {
        for at in 0..self.gateways.len() {
            self.kill(at);
            self.cut(at);
            self.gateways[at].is_expired = true;
        }
        self.awaited = None;
        self.cluster.take_over(self.rng.range(0..60) as usize);
        let survived = self.cluster.state().counts()[2];
        self.interruptions.values_mut().for_each(|count| *count = survived.min(*count));
        self.venue.skip(self.rng.range(0..2) * 500);
        if self.rng.one_in(3) {
            self.operate(Action::Kill);
            self.operate(Action::Resume);
        }
    }

    fn operate(&mut self, action: Action) {
        let row = self.cluster.apply(|it| it.fix_session(venue()).unwrap());
        let ticket = Ticket { id: 1, revision: row.revision, next_inbound: row.next_inbound };
        let operation = Operation { party: venue(), action, ticket, by: Who::new(b"ann") };
        self.cluster.apply(move |it| it.operate_fix_session(&operation).unwrap());
        let cancels = matches!(action, Action::Cancel | Action::Kill);
        self.awaited = cancels.then_some((row.revision + 1, self.sent.len() as u64));
    }

    /// Replaces all gateways until the session works, and all messages are confirmed or announced.
    fn recover(&mut self) -> Result<(), String> {
        for _ in 0..50 {
            for at in 0..self.gateways.len() {
                self.kill(at);
                self.cut(at);
                self.expire(at);
            }
            self.start();
            self.settle();
            for request in [Request::Heartbeat, Request::TestRequest, Request::Confirm] {
                self.gateways.last_mut().unwrap().commands.push_back(request);
                self.settle();
            }
            let row = self.cluster.apply(|it| it.fix_session(venue()).unwrap());
            if row.is_logged_on {
                let (sent, received) = self.venue.numbers();
                let is_level = (row.next_inbound, row.next_outbound) == (sent + 1, received + 1);
                let stuck = format!(
                    "the session is stuck: {row:?}; {sent}, {received}; {}",
                    self.newest_records()
                );
                return if is_level && row.backlog == 0 { Ok(()) } else { Err(stuck) };
            }
        }
        Err(format!("the firm cannot log on: {}", self.newest_records()))
    }

    fn drain(&mut self) {
        let mut is_busy = true;
        while core::mem::take(&mut is_busy) {
            for at in 0..self.gateways.len() {
                while self.submit(at) || self.relay(at) || self.deliver(at) || self.read(at) {
                    is_busy = true;
                }
            }
        }
    }

    fn start(&mut self) {
        self.gateways.push(Gateway {
            session: self.cluster.apply(|it| it.open(Some("venue"))),
            cursor: self.cluster.messages().len(),
            outlet: None,
            commands: [self.claim.clone()].into(),
            to_venue: VecDeque::new(),
            from_venue: VecDeque::new(),
            is_alive: true,
            is_paused: false,
            is_cut: false,
            is_expired: false,
            is_leaving: false,
            alarm: None,
            written_at: Vec::new(),
            highest: 0,
        });
    }

    fn kill(&mut self, at: usize) {
        self.gateways[at].is_alive = false;
        self.gateways[at].commands.clear();
    }

    fn expire(&mut self, at: usize) {
        if !core::mem::replace(&mut self.gateways[at].is_expired, true) {
            let session = self.gateways[at].session;
            self.cluster.apply(move |it| it.close(session, CloseReason::Silent));
        }
    }

    /// Breaks the gateway's TCP connection, and loses what is in it.
    fn cut(&mut self, at: usize) {
        self.gateways[at].from_venue.clear();
        self.close_socket(at);
    }

    fn close_socket(&mut self, at: usize) {
        let gateway = &mut self.gateways[at];
        gateway.is_cut |= gateway.outlet.is_some();
        gateway.to_venue.clear();
        if self.socket.take_if(|socket| *socket == at).is_some() {
            self.venue.disconnect();
        }
    }

    fn submit(&mut self, at: usize) -> bool {
        let gateway = &mut self.gateways[at];
        if gateway.is_paused || gateway.is_expired {
            return false;
        }
        let due = gateway.alarm.take_if(|alarm| gateway.is_alive && alarm.0 <= self.cluster.now());
        gateway.commands.extend(due.map(|(_, request)| request));
        let Some(request) = gateway.commands.pop_front() else { return false };
        if let Request::Message(received) = &request {
            gateway.highest = gateway.highest.max(received.message().number(34).unwrap());
        }
        let command = Command::Fix(Input { request, transmitted: 0 });
        let session = gateway.session;
        self.execute(session, command);
        true
    }

    /// Has a gateway take the next record of the stream.
    fn relay(&mut self, at: usize) -> bool {
        let (gateway, now) = (&mut self.gateways[at], self.cluster.now());
        let record = self.cluster.messages().get(gateway.cursor);
        let Some(record) = record.filter(|_| gateway.is_alive && !gateway.is_paused) else {
            return false;
        };
        if !gateway.is_cut && gateway.outlet.as_mut().is_some_and(|outlet| outlet.is_at_rate(now)) {
            return false;
        }
        gateway.cursor += 1;
        if let (Some(message), Some(outlet)) = (Stored::read(&record.bytes), &mut gateway.outlet) {
            let mut out = Vec::new();
            match outlet.take(gateway.cursor as u64, message, ROUTE, now, &mut out) {
                Passage::Written(_) => self.write(at, &out),
                Passage::Skipped => {}
                Passage::Failed(error) => panic!("{error}"),
                Passage::Withheld(request) => {
                    self.totals.withheld += 1;
                    gateway.commands.push_back(*request);
                }
            }
            return true;
        }
        match Instruction::read(&record.bytes).filter(|(to, _)| *to == gateway.session) {
            Some((_, Instruction::Dial)) => {
                let logon = [(tag::PASSWORD, PASSWORD.to_owned())].into();
                let additions = Additions { logon, ..Additions::default() };
                let mut outlet = Outlet::new(additions, AGE_MAX_NS, self.venue.habits.rate);
                if let Request::Acquire(.., venue) = &self.claim {
                    outlet.cancel_types.clone_from(&venue.cancel_types);
                }
                gateway.outlet = Some(outlet);
                gateway.commands.push_back(Request::Connected(self.terms.clone()));
            }
            Some((_, Instruction::Wake { after_ms })) => {
                gateway.alarm =
                    Some((now + Duration::from_millis(after_ms), Request::CheckSchedule));
            }
            Some((_, Instruction::Retry { after_ms })) => {
                gateway.alarm = Some((now + Duration::from_millis(after_ms), self.claim.clone()));
            }
            Some((_, Instruction::Transmit)) => gateway.outlet.as_mut().unwrap().transmit(),
            Some((_, Instruction::Continue)) => gateway.commands.push_back(Request::CheckSchedule),
            Some((_, Instruction::Busy(_) | Instruction::Close(_))) => {
                self.kill(at);
                self.expire(at);
            }
            _ => {}
        }
        true
    }

    fn write(&mut self, at: usize, bytes: &[u8]) {
        let Frame::Message { body, .. } = Frame::read(bytes) else { panic!("it is garbled") };
        let message = Text(String::from_utf8_lossy(body).replace('\x01', "|"));
        let now = self.cluster.now();
        let is_connected = !self.gateways[at].is_cut;
        let recent = &mut self.gateways[at].written_at;
        recent.retain(|time| time.0 + Nanos::SECOND >= now.0);
        recent.extend(is_connected.then_some(now));
        if self.venue.habits.rate.is_some_and(|rate| recent.len() > rate as usize) {
            self.faults.push("the venue's rate limit is exceeded".to_owned());
        }
        if let kind @ ("D" | "F") = message.kind()
            && self.venue.book.is_none()
        {
            let id = message.number("11");
            let is_late = self.cluster.now().0 - self.sent[id as usize].1.0 > AGE_MAX_NS;
            if is_late && kind == "D" {
                self.faults.push(format!("order {id} was sent late"));
            }
            self.written.insert(id);
            self.totals.late_cancels += u64::from(is_late);
            self.totals.resent += u64::from(message.get("43").is_some());
            self.totals.late_writes += u64::from(self.gateways[at].is_expired);
        }
        assert_eq!(message.get("554"), (message.kind() == "A").then_some(PASSWORD));
        if !self.gateways[at].is_cut {
            self.gateways[at].to_venue.push_back(message);
        }
    }

    /// Has the venue read one message from a gateway's socket, or find it closed.
    fn deliver(&mut self, at: usize) -> bool {
        let gateway = &mut self.gateways[at];
        let Some(message) = gateway.to_venue.pop_front() else {
            let is_closed = !gateway.is_alive && self.socket == Some(at);
            if is_closed {
                self.close_socket(at);
            }
            return is_closed;
        };
        let is_closed =
            self.venue.has_reset && self.terms.terms.policy.resets[0] > Some(self.cluster.now());
        if is_closed || *self.socket.get_or_insert(at) != at {
            self.close_socket(at);
            return true;
        }
        self.venue.receive(message);
        for &id in self.venue.handled.keys() {
            self.interruptions.entry(id).or_insert_with(|| self.cluster.state().counts()[2]);
        }
        self.flush_venue();
        true
    }

    fn flush_venue(&mut self) {
        let Some(at) = self.socket else { return };
        self.gateways[at].from_venue.extend(self.venue.output.drain(..));
        if self.venue.has_closed {
            self.close_socket(at);
        }
    }

    /// Has a gateway read one message from its socket, or find it closed.
    fn read(&mut self, at: usize) -> bool {
        let gateway = &mut self.gateways[at];
        if !gateway.is_alive || gateway.is_paused {
            return false;
        }
        if let Some(message) = gateway.from_venue.pop_front() {
            let body = message.0.trim_end_matches('|').replace('|', "\x01") + "\x01";
            gateway
                .commands
                .push_back(Request::Message(DIALECT.validate(body.as_bytes()).unwrap().0));
            if gateway.is_leaving && message.kind() == "A" {
                gateway.commands.push_back(Request::Logout("Stop".to_owned()));
            }
            return true;
        }
        if gateway.is_cut && !gateway.commands.iter().any(|it| matches!(it, Request::Disconnect)) {
            gateway.commands.push_back(Request::Disconnect);
        }
        false
    }

    fn check(&mut self) -> Result<(), String> {
        for record in self.cluster.messages() {
            assert!(!String::from_utf8_lossy(&record.bytes).contains(PASSWORD));
            match Instruction::read(&record.bytes) {
                Some((session, Instruction::Dial)) => _ = self.holders.insert(session),
                Some((session, Instruction::Close(_))) => _ = self.holders.remove(&session),
                _ => {}
            }
            if self.holders.len() > 1 {
                return Err("two gateways may dial".to_owned());
            }
        }
        let firm = self.cluster.state();
        let [logons, logouts, interruptions] = firm.counts();
        if logons != logouts + 1 {
            return Err(format!("the service knows of {logons} Logons and {logouts} Logouts"));
        }
        for id in 0..self.sent.len() as u64 {
            let effects = self.venue.handled.get(&id).map_or(0, |it| *it);
            let Some(known) = firm.known(id).or((effects > 1).then(Known::default)) else {
                self.totals.orphans += u64::from(effects);
                continue;
            };
            let is_answered = known.fills > 0 || known.is_rejected;
            let fault = if effects > 1 || known.fills > 1 || known.notices > 1 {
                "took effect twice"
            } else if effects == 0 && known.undelivered.is_none() {
                "was lost in silence"
            } else if known.undelivered == Some(false) && self.written.contains(&id) {
                "was transmitted, although its notice denies that"
            } else if effects == 1 && !is_answered && self.interruptions[&id] == interruptions {
                "has an answer that was lost in silence"
            } else {
                self.totals.announced += u64::from(effects == 1 && !is_answered);
                self.totals.filled += u64::from(known.fills);
                self.totals.never_sent += u64::from(known.undelivered == Some(false));
                self.totals.in_doubt += u64::from(known.undelivered == Some(true));
                continue;
            };
            return Err(format!("order {id} {fault}: {known:?}, {:?}", self.venue.habits));
        }
        self.faults.pop().map_or(Ok(()), Err)
    }
}

impl Gateway {
    fn is_over(&self) -> bool {
        !self.is_alive && self.is_expired && self.to_venue.is_empty()
    }
}

#[test]
fn each_order_and_fill_takes_effect_once_or_is_announced() {
    let totals = simulate(LEVEL_6, None).unwrap();
    let Totals {
        filled,
        resent,
        withheld,
        never_sent,
        in_doubt,
        late_writes,
        late_cancels,
        orphans,
        ..
    } = totals;
    let counts =
        [filled, resent, withheld, never_sent, in_doubt, late_writes, late_cancels, orphans];
    assert!(counts.iter().all(|&count| count >= 5), "{totals:?}");
}

#[test]
fn checker_finds_planted_bugs_of_the_initiator() {
    for (result, expected) in [
        (simulate(LEVEL_6, Some(PlantedBug::GrantTwice)), "two gateways"),
        (simulate(LEVEL_7, Some(PlantedBug::HideSkips)), "lost in silence"),
        (simulate(LEVEL_6, Some(PlantedBug::HideLoss)), "lost in silence"),
        (simulate(LEVEL_6, Some(PlantedBug::IgnoreGaps)), "lost in silence"),
        (simulate(LEVEL_6, Some(PlantedBug::ForgetLogout)), "lost in silence"),
    ] {
        let found = result.unwrap_err();
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn connection_that_outlives_an_upgrade_loses_nothing_in_silence() {
    let totals = simulate(LEVEL_9, None).unwrap();
    assert!(totals.filled >= 100, "{totals:?}");
}

#[test]
fn venue_with_habits_agrees_with_the_firm_or_the_service_gets_a_notice() {
    let totals = simulate(LEVEL_7.start..LEVEL_8.end, None).unwrap();
    let Totals { filled, resent, withheld, never_sent, behind_gap, announced, .. } = totals;
    let counts = [filled, resent, withheld, never_sent, behind_gap, announced];
    assert!(counts.iter().all(|&count| count >= 5), "{totals:?}");
}
