//! A simulated client: a workload that sends commands and queries through the production client library.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use super::guest::Requests;
use super::ledger::{Ledger, REFUSED};
use super::library::{Entry, Library};
use super::reader::Wrote;
use crate::check::{Note, Noted, command_hash};
use crate::faults::identities::prover;
use crate::host::clock::Clock;
use crate::host::machine::GROUP;
use crate::world::keyed::guard;
use crate::world::plan::Plan;
use crate::world::wire::{Endpoint, SharedPort, SimNetwork};
use quorate_base::mutants::Mutant;
use quorate_base::prng::Prng;
use quorate_base::types::{ClientSequence, Generation, Nanos, SessionId, Timestamp};
use quorate_client::{
    ClientSettings, ClientState, GATHER_NS, Outcome, Refusal, Request, SeenHistory, SessionTicket,
};
use quorate_machine::service::Rejection;

/// The pause after a burst grows with its size up to this, so that the commands last the run.
const BURST_GAP_NS_MAX: u64 = 60 * Nanos::MILLISECOND;

/// The result of a request, in the form that the checkers use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClientResult {
    /// The command was applied.
    Placed {
        /// The command's id.
        number: u64,
        /// The command's index in the applied order.
        place: u64,
    },
    /// The command was refused by the service.
    Refused { number: u64 },
    /// The command missed its deadline.
    Expired { number: u64 },
    /// A query's reply: the number of applied commands.
    Counted { count: u64 },
    /// The result is unknown because the session was lost, or the reply is a guest's or no longer kept.
    /// It is also used for results that only the session checker judges.
    Unknown,
    /// A command was answered before one that was sent earlier.
    OutOfOrder { number: u64 },
    /// An outcome that this workload should never get.
    Wrong(Outcome),
}

/// A finished request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ended {
    /// When the request was given to the library, in simulated time.
    pub(crate) sent_at: Nanos,
    pub(crate) reported: ClientResult,
}

/// A request without an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Waiting {
    number: u64,
    sent_at: Nanos,
    /// The length of the command, in bytes.
    length: usize,
    /// The request was first sent by an earlier instance of the client.
    resumed: bool,
    /// It is a copy of the command of a client that may still get the reply itself.
    copied: bool,
}

/// How a client uses the ticket of another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Claim {
    /// It takes the session over, with the owner's name or else its first ticket.
    TakeOver,
    /// It resumes with the current ticket, and resends the owner's unanswered commands.
    Resend,
    /// It resumes with the owner's first ticket, and sends new commands under used numbers.
    Careless,
}

/// What a client starts from when it claims a session.
pub(crate) struct Handover {
    entry: Entry,
    again: VecDeque<(Request, Waiting)>,
}

/// One client, across its restarts.
pub(crate) struct SimClient {
    number: usize,
    pub(crate) clock: Clock,
    pub(crate) port: SharedPort,
    pub(crate) library: Library,
    random: Prng,
    waiting: BTreeMap<Request, Waiting>,
    /// Unanswered commands of an earlier instance. They are resent first, in this order.
    again: VecDeque<(Request, Waiting)>,
    /// How many resent commands were answered as applied.
    pub(crate) resolved: u64,
    /// Commands sent by all instances. `asked` counts the queries of a query-only client.
    pub(crate) sent: u64,
    asked: u64,
    next_at: Nanos,
    pub(crate) wake_at: Nanos,
    /// The client is paused until this time.
    pub(crate) asleep_until: Nanos,
    /// Requests answered, over all instances.
    pub(crate) answered: u64,
    /// The number of sessions that the client has started.
    pub(crate) lives: u64,
    /// The sequence and applied index of the last acknowledged command.
    pub(crate) wrote: Option<Wrote>,
    /// The total number of commands that the client may send.
    pub(crate) budget: u64,
    /// The id of the credential with which the client starts. `None`: it is anonymous.
    pub(crate) credential: Option<u64>,
    /// What it sends to a guest.
    pub(crate) requests: Option<Requests>,
    /// What the session checker has yet to see.
    pub(crate) notes: Vec<Note>,
    /// The ticket that the current instance started with, or else its first.
    first_ticket: Option<SessionTicket>,
    /// The name with which the current instance started.
    name: Option<u64>,
    /// The session and the id of the current instance, once it has been open.
    opened: Option<(SessionId, u64)>,
    /// The current instance has sent another command under a used number.
    mismatched: bool,
    /// Shared by the instances of one program.
    seen: SeenHistory,
    /// The deadline of the commands that are sent in this step.
    deadline: Option<Timestamp>,
}

impl SimClient {
    pub(crate) fn new(number: usize, plan: &Plan, clock: Clock, seed: u64) -> Self {
        let port = SharedPort::default();
        let mut random = Prng::new(seed);
        let (seed, history) = (random.next_u64(), SeenHistory::default());
        let library = library((number, None), plan, &port, seed, (Entry::Open, history.clone()));
        let mut client = Self {
            number,
            clock,
            port,
            library,
            random,
            waiting: BTreeMap::new(),
            again: VecDeque::new(),
            resolved: 0,
            sent: 0,
            asked: 0,
            next_at: Nanos(0),
            wake_at: Nanos(0),
            asleep_until: Nanos(0),
            answered: 0,
            lives: 1,
            wrote: None,
            budget: plan.commands,
            credential: None,
            requests: None,
            notes: Vec::new(),
            first_ticket: None,
            name: None,
            opened: None,
            mismatched: false,
            seen: history,
            deadline: None,
        };
        if plan.has_names() {
            client.lives = 0;
            client.restart(plan);
        }
        client
    }

    /// Whether the client has no unanswered requests.
    pub(crate) fn is_satisfied(&self) -> bool {
        self.waiting.is_empty() && self.again.is_empty()
    }

    /// The id of the last command that any instance has sent. Its high half is the client's number.
    pub(crate) const fn last_command(&self) -> u64 {
        (self.number as u64) << 32 | self.sent
    }

    /// Redirects that the current instance has followed.
    pub(crate) fn redirects(&self) -> u64 {
        self.library.counters().redirects
    }

    /// The library's state, for the trace.
    pub(crate) fn state(&self) -> ClientState {
        self.library.state()
    }

    /// Replaces the client with a new instance that opens a new session.
    pub(crate) fn restart(&mut self, plan: &Plan) {
        let name = (self.number as u64) << 32 | self.lives;
        let entry = if plan.has_names() { Entry::Named(name) } else { Entry::Open };
        self.claim(plan, Handover { entry, again: VecDeque::new() });
        self.lives += 1;
    }

    /// Replaces the client with a new program, which has seen no history.
    pub(crate) fn start_afresh(&mut self, plan: &Plan) {
        self.seen = SeenHistory::default();
        if let Library::Carried(_) = self.library {
            let (seed, entry) = (self.random.next_u64(), (Entry::Open, self.seen.clone()));
            self.library = library((self.number, self.credential), plan, &self.port, seed, entry);
        }
        self.restart(plan);
    }

    /// The generation of the leader to which the client is connected.
    pub(crate) fn generation(&self) -> Option<Generation> {
        self.library.generation()
    }

    /// Replaces the client with a new instance that resumes the session and resends unanswered commands.
    pub(crate) fn resume(&mut self, plan: &Plan) {
        match self.unanswered(false) {
            Some(handover) => self.claim(plan, handover),
            None => self.restart(plan),
        }
    }

    /// What another client needs to claim this one's session, if it has any.
    pub(crate) fn hand_over(&self, how: Claim) -> Option<Handover> {
        let entry = match how {
            Claim::Resend => return self.unanswered(true),
            Claim::TakeOver => {
                self.name.map(Entry::Named).or(self.first_ticket.map(Entry::TakeOver))?
            }
            Claim::Careless => Entry::Resume(self.first_ticket?),
        };
        Some(Handover { entry, again: VecDeque::new() })
    }

    /// The current ticket, and the commands to resend with it.
    fn unanswered(&self, copied: bool) -> Option<Handover> {
        let ticket = self.library.ticket().filter(|_| !self.mismatched)?;
        let again = (self.waiting.iter().map(|(request, waiting)| (*request, *waiting)))
            .chain(self.again.iter().copied())
            .filter(|(request, _)| matches!(request, Request::Command(_)))
            .map(|(request, it)| {
                (request, Waiting { resumed: true, copied: it.copied || copied, ..it })
            });
        Some(Handover { entry: Entry::Resume(ticket), again: again.collect() })
    }

    /// Replaces the client with a new instance.
    pub(crate) fn claim(&mut self, plan: &Plan, Handover { entry, again }: Handover) {
        self.port.borrow_mut().clear();
        self.waiting.clear();
        (self.again, self.opened, self.mismatched) = (again, None, false);
        self.first_ticket = match entry {
            Entry::Open | Entry::Named(_) => None,
            Entry::Resume(ticket) | Entry::TakeOver(ticket) => Some(ticket),
        };
        let name = if let Entry::Named(name) = entry { Some(name) } else { None };
        let earlier_name = core::mem::replace(&mut self.name, name);
        let seed = self.random.next_u64();
        match &mut self.library {
            Library::Carried(carried) => {
                carried.replace(
                    entry,
                    earlier_name,
                    self.credential.map(|id| prover(plan, self.number, id)),
                );
            }
            direct @ Library::Direct(_) => {
                let forgets = plan.mutants().has(Mutant::ForgetSeenHistory);
                let entry =
                    (entry, if forgets { SeenHistory::default() } else { self.seen.clone() });
                *direct = library((self.number, self.credential), plan, &self.port, seed, entry);
            }
        }
    }

    fn note(&mut self, what: Noted) {
        self.notes.extend(self.opened.map(|(session, client)| Note { session, client, what }));
    }

    /// Notes when the instance opens, and replaces one that cannot go on.
    fn follow_session(&mut self, plan: &Plan) {
        match self.library.state() {
            ClientState::Closed(_) => {
                if self.library.is_replaced() {
                    self.note(Noted::Replaced);
                }
                self.restart(plan);
            }
            ClientState::Open if self.opened.is_none() => {
                let ticket = self.library.ticket();
                let claimed = self.first_ticket.is_some() || self.name.is_some();
                self.first_ticket = self.first_ticket.or(ticket);
                self.opened = ticket.map(|ticket| ticket.session()).zip(self.library.id());
                self.note(Noted::Opened { claimed, takeover: self.library.takeover().cloned() });
            }
            _ if self.mismatched && self.is_satisfied() => {
                let handover = self.hand_over(Claim::TakeOver).expect("it has resumed");
                self.claim(plan, handover);
            }
            _ => {}
        }
    }

    /// Runs one step, and appends finished requests to `ended`.
    pub(crate) fn step(&mut self, now: Nanos, plan: &Plan, ended: &mut Vec<Ended>) {
        let local = self.clock.local(now);
        if let Library::Carried(carried) = &mut self.library {
            self.notes.extend(carried.send_as_earlier());
        }
        let (waiting, resolved, before) = (&mut self.waiting, &mut self.resolved, ended.len());
        let (wrote, mismatched, mut answered) = (&mut self.wrote, &mut self.mismatched, Vec::new());
        self.library.poll(local, |answer| {
            let Some(Waiting { number, sent_at, length, resumed, copied }) =
                waiting.remove(&answer.request)
            else {
                ended.push(Ended { sent_at: now, reported: ClientResult::Wrong(answer.outcome) });
                return;
            };
            let first = waiting.keys().next().copied();
            let pair = (first, answer.request);
            if let (Some(Request::Command(first)), Request::Command(this)) = pair
                && first < this
            {
                ended.push(Ended { sent_at, reported: ClientResult::OutOfOrder { number } });
                return;
            }
            let rejected = |why: Rejection| answer.outcome == Outcome::Rejected { code: why.0 };
            if let (Request::Command(this), None) = (answer.request, &plan.guest) {
                let hash = command_hash(&command(number, length));
                let (outcome, sequence) = (answer.outcome, answer.sequence);
                answered.push(Noted::Answered { number: this.0, hash, outcome, sequence });
                *mismatched |= rejected(Rejection::COMMAND_MISMATCH);
            }
            let is_mismatch =
                rejected(Rejection::COMMAND_MISMATCH) || rejected(Rejection::AFTER_MISMATCH);
            let reported = if plan.guest.is_some() || copied || (*mismatched && is_mismatch) {
                ClientResult::Unknown
            } else {
                classify_reply(answer.request, number, answer.outcome, answer.reply)
            };
            if let ClientResult::Placed { place, .. } = reported {
                *wrote = (*wrote).max(Some((answer.sequence, place)));
            }
            *resolved += u64::from(resumed && matches!(reported, ClientResult::Placed { .. }));
            ended.push(Ended { sent_at, reported });
        });
        self.answered += (ended.len() - before) as u64;
        for what in answered {
            self.note(what);
        }
        if let Some(range) = self.library.take_lost_commands() {
            self.note(Noted::Lost(range));
        }
        self.follow_session(plan);
        self.deadline = plan.command_deadline(self.number, self.clock.wall(now));
        self.ask_again();
        if now >= self.next_at {
            let gap = self.random.below(2 * plan.think_ns) + 1;
            let burst =
                if plan.bursts() { 1 + self.random.below(plan.in_flight as u64) } else { 1 };
            self.next_at = now.plus(gap.max((gap * burst / 2).min(BURST_GAP_NS_MAX)));
            for index in 0..burst {
                self.ask(now, plan);
                // The rest of the burst then finds a request unanswered, and is gathered.
                if index == 0 && gathers(self.number, plan) {
                    self.flush_unless_gathering(local);
                }
            }
            self.flush_unless_gathering(local);
        }
        if let Some(until) = self.library.gathers_until() {
            assert!(until <= local.plus(GATHER_NS), "commands are held back for too long");
            assert!(self.library.deadline() <= until, "the deadline omits gathered commands");
        }
        self.wake_at = self.clock.world(self.library.deadline()).min(self.next_at);
    }

    fn flush_unless_gathering(&mut self, local: Nanos) {
        if self.library.gathers_until().is_none_or(|until| until <= local) {
            self.library.flush(local);
        }
    }

    fn send(&mut self, number: u64, length: usize) -> Result<ClientSequence, Refusal> {
        if let Some(requests) = &mut self.requests {
            return requests.send(&mut self.library, number as u32 as usize, length);
        }
        let command = command(number, length);
        let sent = match self.library.send_before(&command, self.deadline) {
            Err(Refusal::NO_DEADLINES) => self.library.send(&command)?,
            sent => sent?,
        };
        self.note(Noted::Sent { number: sent.0, hash: command_hash(&command) });
        Ok(sent)
    }

    fn ask_again(&mut self) {
        while let Some(&(request, waiting)) = self.again.front() {
            let Ok(number) = self.send(waiting.number, waiting.length) else {
                return;
            };
            // With another client sequence number it would be a different command.
            assert_eq!(Request::Command(number), request, "a resumed client sends it again");
            self.again.pop_front();
            self.waiting.insert(request, waiting);
        }
    }

    fn ask(&mut self, now: Nanos, plan: &Plan) {
        let has_none = self.requests.as_ref().is_some_and(|it| it.all.len() as u64 <= self.sent);
        if has_none || !self.again.is_empty() || self.mismatched {
            return;
        }
        if self.sent >= self.budget || self.waiting.len() >= plan.in_flight {
            return;
        }
        let reads = self.number < plan.readers;
        if reads && self.asked >= self.budget {
            return;
        }
        if (self.random.below(10) == 0 && plan.guest.is_none()) || reads {
            if let Ok(request) = self.library.query(&[]) {
                self.asked += u64::from(reads);
                let waiting =
                    Waiting { number: 0, sent_at: now, length: 0, resumed: false, copied: false };
                self.waiting.insert(request, waiting);
            }
            return;
        }
        let number = self.last_command() + 1;
        let length = 8 + self.random.below(plan.command_bytes_max as u64) as usize;
        if let Ok(sequence) = self.send(number, length) {
            self.sent += 1;
            let waiting = Waiting { number, sent_at: now, length, resumed: false, copied: false };
            self.waiting.insert(Request::Command(sequence), waiting);
        }
    }
}

/// Whether the client with this number gathers commands.
fn gathers(number: usize, plan: &Plan) -> bool {
    plan.bursts() && number % 2 == 1
}

fn command(number: u64, length: usize) -> Vec<u8> {
    let mut command = vec![number as u8; length];
    command[..8].copy_from_slice(&number.to_le_bytes());
    command
}

fn library(
    (number, credential): (usize, Option<u64>),
    plan: &Plan,
    port: &SharedPort,
    seed: u64,
    (entry, history): (Entry, SeenHistory),
) -> Library {
    let members = (0..plan.nodes).map(|node| Endpoint::Node(node).address()).collect();
    let network = SimNetwork::new(Endpoint::Client(number), plan, Rc::clone(port), guard(plan, 0));
    let mut settings = ClientSettings::new(GROUP, members, seed);
    settings.in_flight_max = plan.in_flight;
    settings.session_timeout_ns = plan.session_timeout_ns;
    settings.end.keep_alive_ns = settings.end.keep_alive_ns.min(plan.session_timeout_ns / 5);
    if !plan.forward {
        settings.forward_after_ns = u64::MAX;
    }
    let mut library = Library::new(
        (settings, entry, history),
        network,
        credential.map(|id| prover(plan, number, id)),
        plan.has_gateway(number).then(|| plan.safeguards()),
    );
    library.set_gather(gathers(number, plan));
    library
}

fn classify_reply(request: Request, number: u64, outcome: Outcome, reply: &[u8]) -> ClientResult {
    let word = reply.first_chunk().map(|bytes| u64::from_le_bytes(*bytes));
    match (request, outcome, word) {
        (Request::Command(_), Outcome::Applied, Some(place)) => {
            ClientResult::Placed { number, place }
        }
        (Request::Command(_), Outcome::Rejected { code }, _)
            if code == REFUSED.0 && Ledger::refuses(number) =>
        {
            ClientResult::Refused { number }
        }
        (Request::Command(_), Outcome::Rejected { code }, _) if code == Rejection::EXPIRED.0 => {
            ClientResult::Expired { number }
        }
        (Request::Query(_), Outcome::Applied, Some(count)) => ClientResult::Counted { count },
        (_, Outcome::Forgotten | Outcome::Unknown, _) => ClientResult::Unknown,
        (_, outcome, _) => ClientResult::Wrong(outcome),
    }
}
