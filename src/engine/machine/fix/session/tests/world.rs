//! The cluster, the gateways and the network between them and one counterparty.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use super::checker::Outcome;
use super::peer::{Peer, Text};
use super::{Command, alice};
use crate::fix::input::{Input, Policy, Purge, Received, Request};
use crate::fix::message::Fields;
use crate::fix::record::Instruction;
use crate::fix::session::outbound::unconfirmed::COPIES_MAX;
use crate::fix::terms::{Options, Terms};
use crate::fix::value::to_buffer;
use crate::fix::{message_text, tag};
use crate::service::CloseReason;
use crate::service::fix_acceptor::{Action, Operation, Row, Ticket, Who};
use crate::testing::{Harness, Rng};
use crate::typed::Machine;
use quorate_base::types::{Nanos, SessionId, Timestamp};

const STEPS: u32 = 200;
const DAY_NS: u64 = 86_400 * Nanos::SECOND;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rules {
    Level5,
    /// Level 6, for a counterparty that recognises repeats.
    Repeats,
    /// Level 6, with the default settings.
    Stock,
}

/// How often the interesting cases have occurred.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) carried: u64,
    pub(super) announced: u64,
    pub(super) missed_resets: u64,
    pub(super) unread: u64,
    pub(super) deaths: u64,
    pub(super) resent_orders: u64,
    pub(super) operations: u64,
    pub(super) restored: u64,
    pub(super) take_overs: u64,
    pub(super) probes: u64,
}

/// One connection at a gateway. It outlives the socket until its commands are applied.
struct Link {
    session: SessionId,
    /// The index of the next record of the stream.
    cursor: usize,
    is_open: bool,
    /// The gateway is still running for this connection.
    is_alive: bool,
    commands: VecDeque<Request>,
    /// The Logon that has been submitted. Later commands wait for its answer.
    logon: Option<Request>,
}

pub(super) struct World<'a, D> {
    rng: Rng,
    rules: Rules,
    /// Retention has deleted this many records, which only a resend notices.
    purged: usize,
    has_recovered: bool,
    cluster: Harness<D>,
    operator: SessionId,
    stream: Vec<Text>,
    links: Vec<Link>,
    /// The connection that the counterparty has open, and the messages that it has not read.
    socket: Option<(SessionId, VecDeque<Text>)>,
    peer: Peer,
    alarms: BTreeSet<String>,
    reset_on_logon: bool,
    is_diligent: bool,
    /// No faults occur while the counterparty catches up.
    is_calm: bool,
    has_lost_inbound: bool,
    /// The number of reports that there would be if each order had been handled.
    reports_due: u64,
    /// The venue has reset its numbers, or will, and the counterparty has not decided to follow.
    owes_reset: bool,
    /// The reports that may have been caused since the counterparty last caught up.
    exposure: u64,
    totals: &'a mut Totals,
}

impl<'a, D: Machine<Command = Command> + Clone + Default> World<'a, D> {
    pub(super) fn new(seed: u64, rules: Rules, totals: &'a mut Totals) -> Self {
        let (mut rng, mut cluster) = (Rng::new(seed), Harness::new(D::default()));
        let mut peer = Peer::default();
        peer.states_numbers = rng.one_in(4);
        peer.miscounts_logouts = seed.is_multiple_of(2);
        peer.is_mute_when_leaving = rng.one_in(3);
        peer.resends_orders = rules != Rules::Level5 && rng.one_in(2);
        Self {
            rules,
            purged: 0,
            has_recovered: false,
            operator: cluster.open(Some("operator")),
            cluster,
            stream: Vec::new(),
            links: Vec::new(),
            socket: None,
            peer,
            alarms: BTreeSet::new(),
            reset_on_logon: rng.one_in(6),
            is_diligent: rng.one_in(2),
            is_calm: false,
            has_lost_inbound: false,
            reports_due: 0,
            owes_reset: false,
            exposure: 0,
            totals,
            rng,
        }
    }

    pub(super) fn run(mut self) -> Result<(), String> {
        self.catch_up()?;
        for _ in 0..STEPS {
            self.step()?;
        }
        self.cluster.restart().unwrap();
        self.catch_up()?;
        let reports = self.stream.iter().filter(|it| it.kind() == "8").map(|it| it.number("17"));
        self.has_lost_inbound |= reports.max().unwrap_or(0) < self.reports_due
            || self.stream.iter().any(|it| it.0.ends_with("not completed in time"));
        let outcome = Outcome {
            stream: &self.stream,
            peer: &self.peer,
            alarms: &self.alarms,
            is_diligent: self.is_diligent,
            has_lost_inbound: self.has_lost_inbound,
            is_stock: self.rules == Rules::Stock,
            has_recovered: self.has_recovered,
        };
        let count =
            |field: &str| self.stream.iter().filter(|it| it.0.contains(field)).count() as u64;
        self.totals.restored += count("|43=R|17=");
        self.totals.probes += count("|112=PROBE-");
        self.totals.resent_orders += self.peer.resent_orders;
        self.totals.announced += outcome.check()?;
        self.totals.carried += self.peer.possible_resends;
        Ok(())
    }

    fn step(&mut self) -> Result<(), String> {
        self.cluster.advance(Duration::from_millis(self.rng.range(1..100))).unwrap();
        let link = self.rng.range(0..self.links.len().max(1) as u64) as usize;
        match self.rng.range(0..108) {
            0..12 if self.socket.is_none() => self.connect(),
            0..8 => {
                self.expose(1)?;
                if self.socket.is_some() && self.peer.is_logged_on {
                    self.reports_due += 1;
                    let time = String::from_utf8(to_buffer(self.cluster.now()).to_vec()).unwrap();
                    self.peer.order(self.reports_due, time);
                }
            }
            8..20 => {
                let count = if self.rng.one_in(8) { COPIES_MAX - 2 } else { 1 };
                self.expose(count)?;
                self.reports_due += count;
                (0..count).for_each(|_| self.execute(self.operator, &Command::Fill));
            }
            20..38 => _ = self.submit(link),
            38..56 => (0..self.rng.range(1..5)).for_each(|_| _ = self.relay(link)),
            56..74 => (0..self.rng.range(1..5)).for_each(|_| _ = self.read()),
            74..82 => self.drain(),
            82..86 => self.request(Request::Confirm),
            86 => self.request(Request::Logout("The gateway is stopping".to_owned())),
            87..91 if self.socket.is_some() && self.peer.is_logged_on => {
                self.peer.log_out();
                self.peer.has_closed = self.rng.one_in(2);
            }
            91..93 => self.peer.has_closed = true,
            93 if link < self.links.len() => {
                self.totals.deaths += 1;
                self.end_gateway(link);
            }
            94..97 => {
                self.cluster.advance_to(self.next_reset()).unwrap();
                self.request(Request::CheckSchedule);
                self.owes_reset = true;
            }
            97 if self.socket.is_none() && !self.peer.resends_orders => {
                self.execute(self.operator, &Command::Reset);
                self.owes_reset = true;
            }
            98 if link < self.links.len() && !self.links[link].is_alive => self.expire(link),
            100..103 => self.intervene()?,
            103 => self.operate(Action::Resume),
            104..106 if self.rules != Rules::Level5 => self.purged = self.stream.len(),
            106 => {
                self.cluster.advance(Duration::from_secs(1)).unwrap();
                self.request(Request::CheckSchedule);
            }
            107 if self.rules != Rules::Level5 && self.rng.one_in(2) => self.take_over(),
            _ => {}
        }
        self.transmit();
        Ok(())
    }

    fn session(&mut self) -> Row {
        self.cluster.fix_session(alice()).unwrap_or(Row::new(alice())).at(self.cluster.now())
    }

    fn intervene(&mut self) -> Result<(), String> {
        self.expose(1)?;
        let outbound = self.session().next_outbound + self.rng.range(1..5);
        let numbers = Action::SetNumbers { inbound: 0, outbound };
        let actions = [Action::LogOut, Action::Suspend, Action::Cancel, Action::Kill, numbers];
        let action = *self.rng.pick(&actions);
        self.reports_due += u64::from(matches!(action, Action::Cancel | Action::Kill));
        self.totals.operations += 1;
        self.operate(action);
        Ok(())
    }

    fn operate(&mut self, action: Action) {
        let Row { revision, next_inbound, .. } = self.session();
        let (ticket, by) = (Ticket { id: revision + 1, revision, next_inbound }, Who::new(b"ann"));
        self.cluster.operate_fix_session(&Operation { party: alice(), action, ticket, by });
        self.collect();
    }

    /// A standby site that has every entry takes over.
    fn take_over(&mut self) {
        (0..self.links.len()).for_each(|link| self.end_gateway(link));
        self.cluster.start_term(true);
        self.collect();
        self.has_recovered = true;
        self.totals.take_overs += 1;
    }

    /// Allows for `count` more reports.
    fn expose(&mut self, count: u64) -> Result<(), String> {
        if self.is_diligent && self.exposure + count > COPIES_MAX {
            self.catch_up()?;
        }
        self.exposure += count;
        Ok(())
    }

    /// The counterparty reconnects until its session works, and confirms all that it has received.
    fn catch_up(&mut self) -> Result<(), String> {
        self.is_calm = true;
        if self.session().suspension.is_some() {
            self.operate(Action::Resume);
        }
        for _ in 0..1000 {
            self.peer.has_closed = true;
            self.transmit();
            self.drain();
            while !self.links.is_empty() {
                self.expire(0);
            }
            self.cluster.advance(Duration::from_millis(1)).unwrap();
            self.connect();
            self.transmit();
            self.drain();
            // The first confirmation may only cause skipped reports to be sent again.
            for _ in 0..2 {
                self.request(Request::Confirm);
                self.drain();
            }
            if self.socket.is_some() && self.peer.is_logged_on {
                (self.is_calm, self.exposure) = (false, 0);
                return Ok(());
            }
        }
        Err("the counterparty cannot log on".to_owned())
    }

    /// Runs until nothing is on its way.
    fn drain(&mut self) {
        let mut is_busy = true;
        while core::mem::take(&mut is_busy) {
            for link in 0..self.links.len() {
                while self.submit(link) || self.relay(link) || self.read() {
                    is_busy = true;
                }
            }
        }
    }

    fn next_reset(&self) -> Timestamp {
        Timestamp((self.cluster.now().0 / DAY_NS + 1) * DAY_NS)
    }

    fn connect(&mut self) {
        if core::mem::take(&mut self.owes_reset) || self.reset_on_logon {
            if self.rng.one_in(3) && !self.reset_on_logon {
                self.totals.missed_resets += 1;
            } else {
                self.peer.reset();
            }
        }
        let (session, cursor) = (self.cluster.open(Some("alice")), self.stream.len());
        let commands = VecDeque::new();
        self.links.push(Link {
            session,
            cursor,
            is_open: false,
            is_alive: true,
            commands,
            logon: None,
        });
        self.socket = Some((session, VecDeque::new()));
        self.peer.log_on(self.rng.one_in(8));
    }

    /// Passes the counterparty's messages to its gateway, and then closes its socket if it wants to.
    fn transmit(&mut self) {
        for message in core::mem::take(&mut self.peer.output) {
            let received = received(&message, self.cluster.now());
            if message.kind() == "A" {
                let resets = [Some(self.next_reset()), None, None, None];
                let policy =
                    Policy { resets, reset_on_logon: self.reset_on_logon, ..Policy::default() };
                let terms = Terms { policy, ..Terms::default() };
                let recognises_repeats = self.rules == Rules::Repeats;
                let options = Options { recognises_repeats, cluster_timeout_ms: Some(5000) };
                self.request(match self.rules {
                    Rules::Level5 => Request::Open(received, terms),
                    Rules::Repeats | Rules::Stock => Request::Start(received, terms, options),
                });
            } else if self.is_garbled() {
                self.has_lost_inbound = true;
            } else {
                self.request(Request::Message(received));
            }
        }
        if self.peer.has_closed && self.socket.is_some() {
            self.request(Request::Disconnect);
            let (_, unread) = self.socket.take().unwrap();
            self.totals.unread += unread.iter().filter(|it| it.kind() == "8").count() as u64;
        }
    }

    fn is_garbled(&mut self) -> bool {
        !self.is_calm && self.rng.one_in(60)
    }

    /// Has the gateway of the open socket queue a command.
    fn request(&mut self, request: Request) {
        let session = self.socket.as_ref().map(|(session, _)| *session);
        match self.links.iter_mut().find(|link| Some(link.session) == session && link.is_alive) {
            Some(link) => link.commands.push_back(request),
            None => self.has_lost_inbound |= is_message(&request),
        }
    }

    fn submit(&mut self, link: usize) -> bool {
        let Some(link) = self.links.get_mut(link).filter(|link| link.logon.is_none()) else {
            return false;
        };
        let (session, Some(request)) = (link.session, link.commands.pop_front()) else {
            return false;
        };
        let is_numbered = is_message(&request);
        let is_first = matches!(request, Request::Open(..) | Request::Start(..));
        link.logon = matches!(request, Request::Start(..)).then(|| request.clone());
        let was_current = self.is_current(session);
        self.execute(session, &Command::Fix(Input { request, transmitted: u64::MAX }));
        let is_handled = if is_first { self.is_current(session) } else { was_current };
        self.has_lost_inbound |= is_numbered && !is_handled;
        true
    }

    /// Whether the last connection that was opened is this one, and has not been closed.
    fn is_current(&self, session: SessionId) -> bool {
        let mut instructions =
            self.stream.iter().rev().filter_map(|it| Instruction::read(it.0.as_bytes()));
        let last = instructions.find(|(_, instruction)| {
            matches!(instruction, Instruction::Open { .. } | Instruction::Close(_))
        });
        matches!(last, Some((owner, Instruction::Open { .. })) if owner == session)
    }

    fn execute(&mut self, session: SessionId, command: &Command) {
        assert!(self.cluster.execute(session, command).is_ok());
        self.collect();
    }

    fn collect(&mut self) {
        let new = &self.cluster.messages()[self.stream.len()..];
        self.stream.extend(new.iter().map(|it| Text(message_text(&it.bytes).unwrap())));
    }

    /// Has a gateway take the next record of the stream.
    fn relay(&mut self, index: usize) -> bool {
        let Some(link) = self.links.get_mut(index).filter(|link| link.is_alive) else {
            return false;
        };
        let Some(record) = self.stream.get(link.cursor).cloned() else { return false };
        let (session, at) = (link.session, link.cursor);
        link.cursor += 1;
        match Instruction::read(record.0.as_bytes()) {
            None if link.is_open => self.write(session, record.clone()),
            Some((owner, instruction)) if owner == session => match instruction {
                Instruction::Open { .. } => (link.is_open, link.logon) = (true, None),
                Instruction::Retry { after_ms } => {
                    link.commands.push_front(link.logon.take().unwrap());
                    self.cluster.advance(Duration::from_millis(after_ms)).unwrap();
                }
                Instruction::Resend { base, first, last, deficit } => {
                    let start = (base + first - deficit - 1) as usize;
                    self.resend(index, start, at, Purge { base, first, last, through: last });
                }
                Instruction::Lost(text) => {
                    self.alarms.insert(String::from_utf8_lossy(text).into_owned());
                }
                Instruction::Busy(_) | Instruction::Close(_) => self.end_gateway(index),
                Instruction::Ending(_)
                | Instruction::Mark
                | Instruction::Dial
                | Instruction::Transmit
                | Instruction::Continue
                | Instruction::GivenUp { .. }
                | Instruction::Attempt { .. }
                | Instruction::Refused(_)
                | Instruction::Wake { .. } => {}
            },
            _ => {}
        }
        true
    }

    /// Resends from the records before `end`, and leaves what they lack to the cluster.
    fn resend(&mut self, index: usize, start: usize, end: usize, purge: Purge) {
        let (session, mut first) = (self.links[index].session, purge.first);
        let mut last = purge.through;
        let stored = self.stream[start.max(self.purged).min(end)..end].to_vec();
        for message in stored.iter().filter(|it| it.is_original()) {
            let number = message.number("34");
            if first > purge.through || number > first {
                last = last.min(number - 1);
                break;
            } else if number == first {
                self.write(session, as_resent(message));
                first += 1;
            }
        }
        if first <= purge.through {
            assert!(self.purged > start, "message {first} is not in the stream");
            self.links[index].commands.push_back(Request::Purged(Purge { first, last, ..purge }));
        }
    }

    fn write(&mut self, session: SessionId, message: Text) {
        if !self.is_garbled()
            && let Some((_, unread)) = self.socket.as_mut().filter(|(open, _)| *open == session)
        {
            unread.push_back(message);
        }
    }

    /// Has the counterparty read one message, or notice that its gateway has closed the connection.
    fn read(&mut self) -> bool {
        let Some((session, unread)) = &mut self.socket else { return false };
        if let Some(message) = unread.pop_front() {
            self.peer.receive(message);
        } else if self.links.iter().any(|link| link.session == *session && link.is_alive) {
            return false;
        } else {
            self.peer.has_closed = true;
        }
        self.transmit();
        true
    }

    fn end_gateway(&mut self, link: usize) {
        let link = &mut self.links[link];
        link.is_alive = false;
        self.has_lost_inbound |= link.commands.drain(..).any(|request| is_message(&request));
    }

    /// Ends a gateway's session with the cluster.
    fn expire(&mut self, link: usize) {
        self.end_gateway(link);
        self.cluster.close(self.links.remove(link).session, CloseReason::Silent);
        self.collect();
    }
}

/// Whether the request has a message of the counterparty.
fn is_message(request: &Request) -> bool {
    matches!(request, Request::Open(..) | Request::Start(..) | Request::Message(_))
}

fn received(message: &Text, now: Timestamp) -> Received {
    let mut fields = Fields::default();
    for (tag, value) in message.0.split('|').filter_map(|field| field.split_once('=')) {
        fields.push(tag.parse().unwrap(), value.as_bytes(), 0, 0);
    }
    fields.push(tag::SENDING_TIME, &to_buffer(now), 0, 0);
    Received { fields, fault: None }
}

fn as_resent(message: &Text) -> Text {
    let number = message.number("34");
    Text(match message.kind() {
        "8" | "B" | "j" => format!("{}|43=Y", message.0),
        _ => format!("35=4|34={number}|43=Y|36={}", number + 1),
    })
}
