//! A simulated client: a workload that sends commands and queries through the production client library.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use super::guest::Requests;
use super::library::{Entry, Library};
use super::load::STATED_COST_SHIFT;
use super::reader::Wrote;
use super::requests::{Commands, Question};
use crate::check::{Note, Noted};
use crate::faults::identities::prover;
use crate::features::Feature;
use crate::host::clock::Clock;
use crate::host::machine::GROUP;
use crate::world::keyed::guard;
use crate::world::plan::Plan;
use crate::world::wire::{Endpoint, SharedPort, SimNetwork};
use quorate_base::mutants::Mutant;
use quorate_base::prng::Prng;
use quorate_base::types::{ClientSequence, Generation, Nanos, Sequence, SessionId, Timestamp};
use quorate_client::{
    ClientSettings, ClientState, CloseCause, GATHER_NS, Outcome, Refusal, Request, SeenHistory,
    SessionTicket,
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
    /// The engine refused the command, because a table or a queue was full.
    NoRoom { number: u64, why: Rejection },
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

impl ClientResult {
    /// The name of the rare state that it shows, for the coverage.
    pub(crate) const fn state(self) -> Option<&'static str> {
        match self {
            Self::NoRoom { why: Rejection::TIMERS_FULL, .. } => Some("timers-full"),
            Self::NoRoom { why: Rejection::EVENTS_FULL, .. } => Some("events-full"),
            Self::NoRoom { .. } => Some("no-reply-space"),
            _ => None,
        }
    }
}

/// A finished request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ended {
    /// When the request was given to the library, in simulated time.
    pub(crate) sent_at: Nanos,
    pub(crate) reported: ClientResult,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Content {
    Commands(Commands),
    Query(Question),
}

/// A request without an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Waiting {
    content: Content,
    sent_at: Nanos,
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
    /// It resumes with the current ticket, and resends the owner's unanswered commands. A lagging
    /// standby has an earlier ticket, and so resends answered commands too.
    Resend,
    /// It resumes with the owner's first ticket, and sends new commands under used numbers.
    Careless,
}

/// What a client starts from when it claims a session.
#[derive(Clone)]
pub(crate) struct Handover {
    entry: Entry,
    again: VecDeque<(Request, Waiting)>,
}

/// One client, across its restarts.
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub(crate) struct SimClient {
    number: usize,
    pub(crate) clock: Clock,
    pub(crate) port: SharedPort,
    pub(crate) library: Library,
    random: Prng,
    waiting: BTreeMap<Request, Waiting>,
    /// Unanswered commands of an earlier instance. They are resent first, in this order.
    again: VecDeque<(Request, Waiting)>,
    /// A lagging standby's copy: an earlier ticket of this instance, and all commands after it.
    standby: Option<Handover>,
    standby_lag: Option<usize>,
    /// How many resent commands were answered as applied.
    pub(crate) resolved: u64,
    /// Commands sent by all instances. `asked` counts the queries of a query-only client.
    pub(crate) sent: u64,
    asked: u64,
    pub(crate) next_at: Nanos,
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
    /// Whether it sends queries between its commands.
    pub(crate) queries: bool,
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
    /// The engine has rejected a command, so a session with strict order must be taken over.
    halted: bool,
    /// The current instance has resumed a session, which an earlier one may have halted.
    has_resumed: bool,
    /// The program has asked to close the session.
    closes: bool,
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
            standby: None,
            standby_lag: plan.standby_lag(),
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
            queries: plan.guest.is_none(),
            requests: None,
            notes: Vec::new(),
            first_ticket: None,
            name: None,
            opened: None,
            mismatched: false,
            halted: false,
            has_resumed: false,
            closes: false,
            seen: history,
            deadline: None,
        };
        if plan.uses(Feature::Names) {
            client.lives = 0;
            client.restart(plan);
        }
        client
    }

    /// Whether the client has no unanswered requests.
    pub(crate) fn is_satisfied(&self) -> bool {
        self.waiting.is_empty() && self.again.is_empty()
    }

    /// The number of requests without an answer.
    pub(crate) fn unanswered(&self) -> u64 {
        (self.waiting.len() + self.again.len()) as u64
    }

    /// When the oldest request without an answer was sent.
    pub(crate) fn waits_since(&self) -> Option<Nanos> {
        let again = self.again.iter().map(|(_, waiting)| waiting);
        self.waiting.values().chain(again).map(|waiting| waiting.sent_at).min()
    }

    /// The part of the budget that is used.
    pub(crate) fn used(&self) -> u64 {
        self.sent.max(self.asked)
    }

    /// Lets the client send this many commands more, whatever its budget was.
    pub(crate) fn allow(&mut self, commands: u64) {
        self.budget = self.used() + commands;
    }

    /// Closes an open session. The program's next run follows at once.
    pub(crate) fn close(&mut self, now: Nanos) {
        if self.opened.is_some() && self.again.is_empty() && !self.must_take_over() {
            self.closes = true;
            self.library.close(self.clock.local(now));
        }
    }

    const fn must_take_over(&self) -> bool {
        self.mismatched || self.halted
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
        let entry = if plan.uses(Feature::Names) { Entry::Named(name) } else { Entry::Open };
        self.claim(plan, Handover { entry, again: VecDeque::new() });
        self.lives += 1;
    }

    /// Replaces the client with a new instance that opens or takes over the session with this name.
    pub(crate) fn open_name(&mut self, plan: &Plan, name: u64) {
        self.claim(plan, Handover { entry: Entry::Named(name), again: VecDeque::new() });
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
        match self.to_resend(false) {
            Some(handover) => self.claim(plan, handover),
            None => self.restart(plan),
        }
    }

    /// What another client needs to claim this one's session, if it has any.
    pub(crate) fn hand_over(&self, how: Claim) -> Option<Handover> {
        let entry = match how {
            Claim::Resend => {
                return self.to_resend(true).map(|current| self.standby.clone().unwrap_or(current));
            }
            Claim::TakeOver => {
                self.name.map(Entry::Named).or(self.first_ticket.map(Entry::TakeOver))?
            }
            Claim::Careless => Entry::Resume(self.first_ticket?),
        };
        Some(Handover { entry, again: VecDeque::new() })
    }

    /// The current ticket, and the commands to resend with it.
    fn to_resend(&self, copied: bool) -> Option<Handover> {
        let ticket = self.library.ticket().filter(|_| !self.mismatched && !self.closes)?;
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
        self.standby = None;
        (self.again, self.opened, self.mismatched) = (again, None, false);
        self.halted = false;
        self.has_resumed = matches!(entry, Entry::Resume(_));
        self.closes = false;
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

    fn note_end(&mut self, plan: &Plan, cause: CloseCause) {
        match cause {
            _ if self.library.is_replaced() => self.note(Noted::Replaced),
            CloseCause::SessionLost => self.note(Noted::SessionLost),
            CloseCause::Asked if self.name.is_some() || plan.confirms_closes(self.number) => {
                self.note(Noted::CloseConfirmed);
            }
            _ => {}
        }
    }

    /// Notes when the instance opens, and replaces one that cannot go on.
    fn follow_session(&mut self, plan: &Plan) {
        match self.library.state() {
            ClientState::Closed(cause) => {
                self.note_end(plan, cause);
                if let Some(name) = self.name.filter(|_| self.closes && !self.library.is_replaced())
                {
                    let entry = Entry::Named(name);
                    return self.claim(plan, Handover { entry, again: VecDeque::new() });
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
            _ if self.must_take_over() && self.is_satisfied() && !self.closes => {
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
            self.notes.extend(carried.step_earlier());
        }
        let mut answers = Vec::new();
        self.library.poll(local, |answer| {
            answers.push((answer.request, answer.outcome, answer.sequence, answer.reply.to_vec()));
        });
        self.answered += answers.len() as u64;
        for (request, outcome, sequence, reply) in &answers {
            let Some(waiting) = self.waiting.remove(request) else {
                ended.push(Ended { sent_at: now, reported: ClientResult::Wrong(*outcome) });
                continue;
            };
            let results = match (waiting.content, *request) {
                (Content::Commands(commands), Request::Command(number)) => {
                    let answer = (number, *outcome, *sequence);
                    self.command_results(plan, (waiting, commands), answer, reply)
                }
                (Content::Query(question), _) => vec![question.result(*outcome, reply)],
                (Content::Commands(_), _) => unreachable!("commands wait under their number"),
            };
            let sent_at = waiting.sent_at;
            ended.extend(results.into_iter().map(|reported| Ended { sent_at, reported }));
        }
        if let Some(range) = self.library.take_lost_commands() {
            self.note(Noted::Lost(range));
        }
        self.follow_session(plan);
        self.deadline = plan.command_deadline(self.number, self.clock.wall(now));
        self.ask_again();
        if now >= self.next_at {
            let gap = self.random.below(2 * plan.think_ns) + 1;
            let burst = if plan.uses(Feature::Bursts) {
                1 + self.random.below(plan.in_flight as u64)
            } else {
                1
            };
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

    fn command_results(
        &mut self,
        plan: &Plan,
        (waiting, commands): (Waiting, Commands),
        (number, outcome, sequence): (ClientSequence, Outcome, Sequence),
        reply: &[u8],
    ) -> Vec<ClientResult> {
        if matches!(self.waiting.keys().next(), Some(Request::Command(first)) if *first < number) {
            return vec![ClientResult::OutOfOrder { number: commands.first }];
        }
        if plan.guest.is_some() {
            return vec![ClientResult::Unknown];
        }
        self.note(Noted::Answered { number: number.0, hash: commands.hash(), outcome, sequence });
        let rejected = |why: Rejection| outcome == Outcome::Rejected { code: why.0 };
        self.mismatched |= rejected(Rejection::COMMAND_MISMATCH);
        let is_mismatch =
            rejected(Rejection::COMMAND_MISMATCH) || rejected(Rejection::AFTER_MISMATCH);
        if self.mismatched && is_mismatch {
            return vec![ClientResult::Unknown];
        }
        if !self.follow_order(plan, outcome) {
            return vec![ClientResult::Wrong(outcome)];
        }
        if waiting.copied {
            return vec![ClientResult::Unknown];
        }
        let results = commands.results(plan, outcome, reply);
        if let Some(&ClientResult::Placed { place, .. }) = results.last() {
            self.wrote = self.wrote.max(Some((sequence, place)));
            self.resolved += u64::from(waiting.resumed);
        }
        results
    }

    /// Returns whether an outcome keeps to strict order: after a rejection by the engine the service
    /// sees no command, and no other session is halted.
    fn follow_order(&mut self, plan: &Plan, outcome: Outcome) -> bool {
        let was_halted = self.halted;
        let Outcome::Rejected { code } = outcome else {
            // Between two clients of the session, a third may have let it go on.
            return outcome != Outcome::Applied || !was_halted || self.has_resumed;
        };
        let is_strict = plan.uses(Feature::StrictOrder) || self.name.is_some();
        let follows_rejection = code == Rejection::AFTER_REJECTION.0;
        let halts = code >= Rejection::ENGINE && code != Rejection::EXPIRED.0;
        self.halted |= follows_rejection || (is_strict && halts);
        !follows_rejection || was_halted || self.has_resumed
    }

    fn flush_unless_gathering(&mut self, local: Nanos) {
        if self.library.gathers_until().is_none_or(|until| until <= local) {
            self.library.flush(local);
        }
    }

    fn send(&mut self, commands: Commands) -> Result<ClientSequence, Refusal> {
        if let Some(requests) = &mut self.requests {
            let number = commands.first as u32 as usize;
            return requests.send(&mut self.library, number, commands.length);
        }
        let sent = commands.send(&mut self.library, self.deadline)?;
        self.note(Noted::Sent { number: sent.0, hash: commands.hash() });
        Ok(sent)
    }

    fn ask_again(&mut self) {
        while let Some(&(request, waiting)) = self.again.front() {
            let Content::Commands(commands) = waiting.content else {
                unreachable!("queries are not resent")
            };
            let Ok(number) = self.send(commands) else { return };
            // With another client sequence number it would be a different command.
            assert_eq!(Request::Command(number), request, "a resumed client sends it again");
            self.again.pop_front();
            self.waiting.insert(request, waiting);
        }
    }

    fn ask(&mut self, now: Nanos, plan: &Plan) {
        let has_none = self.requests.as_ref().is_some_and(|it| it.all.len() as u64 <= self.sent);
        if has_none || !self.again.is_empty() || self.must_take_over() {
            return;
        }
        // With small buffers, only the library's refusal stops the client.
        let is_full = self.waiting.len() >= plan.in_flight && !plan.uses(Feature::SmallBuffers);
        if self.used() >= self.budget || is_full {
            return;
        }
        let reads = self.number < plan.readers;
        let waiting = |content| Waiting { content, sent_at: now, resumed: false, copied: false };
        if (self.random.below(10) == 0 && self.queries) || reads {
            let question = Question::draw(plan, now, 6, &mut self.random);
            let question = question.sometimes_large(plan, now, &mut self.random);
            if let Ok(request) = self.library.query(&question.encode()) {
                self.asked += u64::from(reads);
                self.waiting.insert(request, waiting(Content::Query(question)));
            }
            return;
        }
        self.send_new(now, plan, 0, None);
    }

    /// Sends the next command or batch, which states that it costs `cost_us`, and begins with the
    /// byte `kind` if there is one. Returns whether the library has accepted it.
    pub(crate) fn send_new(
        &mut self,
        now: Nanos,
        plan: &Plan,
        cost_us: u64,
        kind: Option<u8>,
    ) -> bool {
        let count = kind.map_or(self.sent + 1, |kind| (self.sent + 1) << 8 | u64::from(kind));
        let first = cost_us << STATED_COST_SHIFT | (self.number as u64) << 32 | count;
        let commands = Commands::draw(first, plan, &mut self.random);
        let Ok(sequence) = self.send(commands) else { return false };
        self.sent += commands.count;
        let content = Content::Commands(commands);
        let waiting = Waiting { content, sent_at: now, resumed: false, copied: false };
        self.waiting.insert(Request::Command(sequence), waiting);
        self.copy_to_standby(Request::Command(sequence), waiting);
        true
    }

    /// Adds a new command to a lagging standby's copy, which begins anew when it is full.
    fn copy_to_standby(&mut self, request: Request, waiting: Waiting) {
        let Some(lag) = self.standby_lag else { return };
        match self.standby.as_mut().filter(|standby| standby.again.len() < lag) {
            Some(standby) => {
                standby
                    .again
                    .push_back((request, Waiting { resumed: true, copied: true, ..waiting }));
            }
            None => self.standby = self.to_resend(true),
        }
    }
}

/// Whether the client with this number gathers commands.
fn gathers(number: usize, plan: &Plan) -> bool {
    plan.uses(Feature::Bursts) && number % 2 == 1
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
    if let Some(bytes) = plan.gateway_window_bytes(number) {
        settings.end.window_bytes = bytes;
    }
    if !plan.forward {
        settings.forward_after_ns = u64::MAX;
    }
    let mut library = Library::new(
        (settings, entry, history),
        network,
        credential.map(|id| prover(plan, number, id)),
        plan.has_gateway(number).then(|| plan.safeguards()),
        plan.uses(Feature::StrictOrder),
    );
    library.set_gather(gathers(number, plan));
    if plan.confirms_closes(number) {
        library.confirm_close();
    }
    library
}
