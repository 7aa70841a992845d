//! The edge agent. It connects to the cluster leader, runs the location's modules while it owns the
//! location, and serves the location's clients.

pub(crate) mod calls;
mod clients;
mod code;
mod data_copy;
mod dial_report;
mod ledger;
mod log;
pub(crate) mod records;
mod state;

use std::collections::HashSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use mio::{Events, Poll, Token as PollToken, Waker};

use self::calls::{CalledBy, EdgeCalls};
use self::clients::Clients;
use self::code::CountsReport;
use self::dial_report::DialReport;
use self::ledger::read_ledger;
use self::log::LogFetcher;
pub use self::log::LogKeeping;
use self::records::EdgeRecords;
use self::state::{read_state, write_state};
use super::net::connection::EdgeConnection;
use super::net::connector::{Attempt, Handshake};
use super::net::panels::PanelPort;
use super::net::secret::{LocationSecret, SignaturePurpose};
use super::supervisor::{
    Answer, LastStart, OwnModules, SupervisorCommand, SupervisorEvent, SupervisorHandle,
    SupervisorOptions,
};
use crate::net::secret::random_id;
use crate::supervisor::called;
use crate::supervisor::open_supervisor;
use crate::supervisor::want;
use quorate_base::frame::locations::{Record, RecordId, is_id};
use quorate_base::link::Wake;
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, NodeId};
use quorate_handoff::{
    Agent, AgentOutput, Dispatch, EdgeCode, EdgeFrame, EdgeHello, EdgeTasks, End, Ledger,
    ModuleCounts, Reload, Request, Response, SILENCE_NS, Task, TaskReport, Token, next_life,
};
use quorate_io::clock::{SystemClock, wall_time};
use quorate_io::disk::files::Held;
use quorate_sdk::names::{Endpoint, Family, MemberAddresses};
use quorate_sdk::security::certificates::Trust;

/// The longest sleep, and so the longest delay in noticing the stop flag, in nanoseconds.
const SLEEP_NS: u64 = 100 * Nanos::MILLISECOND;
/// The subdirectory of the data directory that holds the token file and the modules' logs.
const MODULES_FOLDER: &str = "modules";
/// How long a stopping edge waits for its modules before they are killed, in nanoseconds.
const LEAVE_NS: u64 = 60 * Nanos::SECOND;
/// The error for a module request when this edge runs no modules.
const NO_MODULES: &str = "this edge runs no modules; start it with --drivers";
/// Connections to nodes use the node ID as their poll token, so this one cannot collide.
const WAKER: PollToken = PollToken(usize::MAX);

/// Settings for [`run_edge`].
#[derive(Clone, Debug)]
pub struct EdgeOptions {
    /// ID of the location that this edge serves.
    pub location: RecordId,
    /// Directory for the edge's durable state. It is created if missing, and locked while the edge
    /// runs.
    pub data_dir: PathBuf,
    /// File with the location's secret. It is read again before each connection attempt.
    pub secret: PathBuf,
    /// File with the cluster's CA certificates, written by `quorate cert trust`.
    pub trust: PathBuf,
    /// Each node's ID and `edge.listen` address.
    pub nodes: Vec<(NodeId, SocketAddr)>,
    /// Path of the `quorate` binary, which is started as the supervisor of module processes.
    pub program: PathBuf,
    /// TOML file that maps driver names to commands. Without this and `modules`, the edge runs no
    /// modules and only reports ownership.
    pub drivers: Option<PathBuf>,
    /// Modules that run as threads of this process. Cannot be combined with `drivers`.
    pub modules: Option<OwnModules>,
    /// File with the location's guard key. `None`: guards are not consulted.
    pub guard_key: Option<PathBuf>,
    /// Address on which to serve location clients. It is advertised to them, so it must be
    /// reachable and not a wildcard. `None`: no clients are served.
    pub clients: Option<SocketAddr>,
    /// Limits for the local copy of the cluster's log.
    pub log: LogKeeping,
    /// Set this flag from any thread to stop the modules and then the edge.
    pub stop: Arc<AtomicBool>,
}

struct EdgeAgent<'a> {
    options: &'a EdgeOptions,
    nodes: MemberAddresses,
    secret: LocationSecret,
    trust: Trust,
    /// When to look for a changed trust file next.
    trust_at: Nanos,
    agent: Agent,
    life: u64,
    random: Prng,
    poll: Poll,
    /// The connection to the leader.
    link: Option<(NodeId, EdgeConnection)>,
    /// The connection attempts in progress.
    attempts: Vec<Attempt>,
    give_up: Option<Nanos>,
    refused: Option<NodeId>,
    /// The nodes whose failed verification has already been reported.
    doubted: HashSet<NodeId>,
    dial_report: DialReport,
    records: EdgeRecords,
    code: EdgeCode,
    counts: CountsReport,
    ledger: Ledger,
    supervisor: Option<SupervisorHandle>,
    /// The number of the last command to the supervisor, and the token in it.
    driven: (u64, Option<Token>),
    tasks: EdgeTasks,
    calls: EdgeCalls,
    clients: Option<Clients>,
    /// `None` if the edge keeps no copy of the cluster's log.
    log: Option<LogFetcher>,
    /// Set while the edge shuts down: its result, and the deadline for its modules to stop.
    leaves: Option<(Departure, Nanos)>,
    tell: &'a mut dyn FnMut(&str),
}

/// Runs an edge on the calling thread until [`EdgeOptions::stop`] is set. `tell` receives one line
/// for each event, such as a change of ownership.
///
/// # Errors
/// A file or address in `options` is unusable, the state cannot be written, or a newer edge of the
/// same location has replaced this one.
pub fn run_edge(options: &EdgeOptions, tell: &mut dyn FnMut(&str)) -> Result<(), String> {
    let nodes = options.nodes.iter().map(|(node, address)| (*node, (*address).into()));
    run_plain_edge(options, nodes.collect(), tell).map_err(|error| error.to_string())
}

/// As [`run_edge`], with `nodes` in place of [`EdgeOptions::nodes`]. DNS names among them are resolved
/// in the background whenever the edge is not connected.
/// The error is `AlreadyExists` if a newer edge has replaced this one.
#[doc(hidden)]
pub fn run_plain_edge(
    options: &EdgeOptions,
    nodes: Vec<(NodeId, Endpoint)>,
    tell: &mut dyn FnMut(&str),
) -> io::Result<()> {
    run_with_panels(options, nodes, &PanelPort::default(), tell)
}

/// Why an edge that has not failed ends.
#[derive(Clone, Copy)]
enum Departure {
    Stopped,
    Replaced,
}

/// Also serves the requests that arrive at `panels`.
pub fn run_with_panels(
    options: &EdgeOptions,
    nodes: Vec<(NodeId, Endpoint)>,
    panels: &PanelPort,
    tell: &mut dyn FnMut(&str),
) -> io::Result<()> {
    match run_agent(options, nodes, panels, tell).map_err(io::Error::other)? {
        Departure::Stopped => Ok(()),
        Departure::Replaced => Err(io::Error::new(
            ErrorKind::AlreadyExists,
            "replaced by a newer edge of this location; exiting",
        )),
    }
}

fn run_agent(
    options: &EdgeOptions,
    nodes: Vec<(NodeId, Endpoint)>,
    panels: &PanelPort,
    tell: &mut dyn FnMut(&str),
) -> Result<Departure, String> {
    let named = |path: &Path, error: String| format!("{}: {error}", path.display());
    if !is_id(&options.location) {
        return Err(format!("invalid location ID {:?}", options.location));
    }
    let secret = LocationSecret::read(&options.secret)?;
    let trust = Trust::read(&options.trust).map_err(|error| named(&options.trust, error))?;
    let host = |error: io::Error| named(&options.data_dir, error.to_string());
    fs::create_dir_all(&options.data_dir).map_err(host)?;
    let lock = fs::File::create(options.data_dir.join("edge.lock")).map_err(host)?;
    lock.try_lock()
        .map_err(|_| named(&options.data_dir, "locked by another running edge".into()))?;
    let _lock = Held(lock);
    let (last, record) = read_state(&options.data_dir).map_err(host)?;
    let mut random = Prng::new(random_id());
    let life = next_life(last, wall_time().0 / Nanos::SECOND, random.next_u64());
    write_state(&options.data_dir, life, record).map_err(host)?;
    let agent = Agent::new(SystemClock.now(), life, record);
    let records = EdgeRecords::read(&options.data_dir, tell).map_err(host)?;
    let poll = Poll::new().map_err(host)?;
    let ended = Arc::new(AtomicBool::new(false));
    let waker = Arc::new(Waker::new(poll.registry(), WAKER).map_err(host)?);
    let waker: Arc<dyn Wake> = waker;
    let (runner, supervisor) = supervisor(options, &waker, &ended).map_err(host)?.unzip();
    let (listener, clients) = Clients::open(options, &secret, &waker, &ended)?.unzip();
    if let Some(clients) = &clients {
        panels.attach(&clients.listener.orders);
    }
    let (writer, log) =
        LogFetcher::open(&options.data_dir, options.log, &waker, &ended).map_err(host)?.unzip();
    let mut process = EdgeAgent {
        options,
        nodes: MemberAddresses::new(nodes, Family::Any),
        secret,
        trust,
        trust_at: Nanos(0),
        agent,
        life,
        random,
        poll,
        link: None,
        attempts: Vec::new(),
        give_up: None,
        refused: None,
        doubted: HashSet::new(),
        dial_report: DialReport::default(),
        code: EdgeCode::new(options.drivers.is_some(), records.known()),
        counts: CountsReport::default(),
        records,
        ledger: read_ledger(options, tell),
        supervisor,
        driven: (0, None),
        tasks: EdgeTasks::new(life),
        calls: EdgeCalls::default(),
        clients,
        log,
        leaves: None,
        tell,
    };
    let end = process.run(panels);
    drop(process);
    ended.store(true, Ordering::Release);
    // If this thread has panicked, the supervisor process has seen its input close, and has killed
    // the modules.
    runner.map(JoinHandle::join);
    listener.map(JoinHandle::join);
    writer.map(JoinHandle::join);
    end
}

/// Starts the supervisor, if this host has modules or a guard key.
fn supervisor(
    options: &EdgeOptions,
    waker: &Arc<dyn Wake>,
    ended: &Arc<AtomicBool>,
) -> io::Result<Option<(JoinHandle<()>, SupervisorHandle)>> {
    let EdgeOptions { drivers, modules, guard_key, program, .. } = options.clone();
    let folder = options.data_dir.join(MODULES_FOLDER);
    let options = SupervisorOptions { folder, drivers, guard_key };
    let Some((supervisor, link)) =
        open_supervisor((Some(program), modules), options, waker, ended)?
    else {
        return Ok(None);
    };
    Ok(Some((thread::Builder::new().name("quorate-modules".into()).spawn(supervisor)?, link)))
}

impl EdgeAgent<'_> {
    fn run(&mut self, panels: &PanelPort) -> Result<Departure, String> {
        self.prepare_code();
        let mut polled = Events::with_capacity(16);
        loop {
            let now = SystemClock.now();
            if self.options.stop.load(Ordering::Acquire) {
                self.leave(now, Departure::Stopped);
            }
            self.poll_supervisor(now);
            self.poll_clients(now);
            self.code.certificate_checked(panels.certificate.lock().ok().and_then(|it| it.clone()));
            if let Some(text) = panels.notice.lock().ok().and_then(|mut notice| notice.take()) {
                (self.tell)(&text);
            }
            self.look_at_calls(now);
            self.copy_log(now);
            self.follow_code(now);
            self.note(now, self.agent.site().drives());
            if let Some((why, until)) = &self.leaves
                && (self.agent.site().drives().is_none() || now >= *until)
            {
                (self.tell)("stopped");
                return Ok(*why);
            }
            if self.link.is_none()
                && self.nodes.refresh(now)
                && let Some(failures) = self.nodes.failures()
            {
                (self.tell)(&failures);
            }
            self.follow_trust(now);
            self.agent.tick(now);
            while let Some(output) = self.agent.poll() {
                self.obey(now, output)?;
            }
            let next = self.agent.deadline().min(self.give_up.unwrap_or(Nanos(u64::MAX)));
            let next = next.min(self.next_piece_at());
            let sleep = next.since(now).clamp(Nanos::MILLISECOND, SLEEP_NS);
            match self.poll.poll(&mut polled, Some(Duration::from_nanos(sleep))) {
                Err(error) if error.kind() != ErrorKind::Interrupted => {
                    return Err(format!("poll: {error}"));
                }
                _ => {}
            }
            let now = SystemClock.now();
            self.listen(now);
            self.try_on(now);
        }
    }

    /// Starts to shut down. The modules are stopped first.
    fn leave(&mut self, now: Nanos, why: Departure) {
        if self.leaves.is_none() {
            self.leaves = Some((why, now.plus(LEAVE_NS)));
            self.drive(None, false);
        }
    }

    /// Runs the modules with this token, or stops them if it is `None`. With `hurry` they stop at
    /// once, because the other side may start its own without waiting for this one.
    fn drive(&mut self, token: Option<Token>, hurry: bool) {
        let Some(supervisor) = &self.supervisor else { return self.agent.drives(token) };
        let (number, driven) = &mut self.driven;
        (*number, *driven) = (*number + 1, token);
        let mut want = want(0, *number, self.options.location, token, self.records.known());
        want.hurry = hurry;
        supervisor.order(SupervisorCommand::Want(want));
        if token.is_some() {
            // From now on the modules may act on their devices.
            self.agent.drives(token);
        }
    }

    /// Passes changed module records to the supervisor, if the modules are running.
    fn drive_anew(&mut self) {
        self.prepare_code();
        if self.driven.1.is_some() && self.leaves.is_none() {
            self.drive(self.driven.1, false);
        }
    }

    fn prepare_code(&self) {
        if let Some(supervisor) = &self.supervisor {
            supervisor.order(SupervisorCommand::prepare(self.records.known()));
        }
    }

    fn poll_supervisor(&mut self, now: Nanos) {
        while let Some(news) =
            self.supervisor.as_ref().and_then(|supervisor| supervisor.news.try_recv().ok())
        {
            match news {
                SupervisorEvent::Stopped { number, .. } if self.driven == (number, None) => {
                    (self.tell)("all modules have stopped");
                    self.code.started(Vec::new());
                    self.counts.current = ModuleCounts::default();
                    self.agent.drives(None);
                }
                SupervisorEvent::Refused { token, seen, .. } => {
                    if let Ok(token) = token.parse()
                        && self.driven.1 == Some(token)
                    {
                        (self.tell)(&format!(
                            "a guard rejected token {token} because it has seen {seen}"
                        ));
                        self.agent.refused(token);
                        self.agent.tick(now);
                    }
                }
                SupervisorEvent::Answered { number, end } => self.take_answer(now, number, end),
                SupervisorEvent::Call { number, call } => {
                    let by = CalledBy::Module(number);
                    let refused = match call.read() {
                        Ok(call) => self.calls.ask(now, by, call),
                        Err(why) => Some(End::Answered(TaskReport::untaken(why))),
                    };
                    if let Some(end) = refused {
                        self.answer_caller(by, end);
                    }
                }
                SupervisorEvent::Checkouts(checkouts) => {
                    for text in checkouts.problems() {
                        (self.tell)(&text);
                    }
                    self.code.checked_out(checkouts.0.into_values().next().unwrap_or_default());
                }
                SupervisorEvent::Starts { modules } => {
                    self.code.started(modules.iter().filter_map(LastStart::read).collect());
                }
                SupervisorEvent::Counts { failing, edited, .. } => {
                    self.counts.current = ModuleCounts { failing, edited };
                }
                SupervisorEvent::Told { text } => (self.tell)(&text),
                _ => {}
            }
        }
    }

    /// Ends the calls that have timed out, and sends queued calls and module changes to the leader.
    fn look_at_calls(&mut self, now: Nanos) {
        while let Some((by, end)) = self.calls.expired(now) {
            self.answer_caller(by, end);
        }
        while let Some((_, line)) = &mut self.link
            && let Some(request) = self.calls.send()
        {
            if let Err(error) = line.say(&EdgeFrame::Call(Box::new(request))) {
                self.lost(now, &error);
            }
        }
        if let Some((_, line)) = &mut self.link
            && let Some(change) = self.records.send()
            && let Err(error) = line.say(&EdgeFrame::Change(Box::new(change)))
        {
            self.lost(now, &error);
        }
    }

    /// Sends the outcome of a call to the module or client that made it.
    fn answer_caller(&self, by: CalledBy, end: End<TaskReport>) {
        match (by, &self.supervisor, &self.clients) {
            (CalledBy::Module(number), Some(supervisor), _) => {
                supervisor.order(called(number, end));
            }
            (CalledBy::Client(link, id), _, Some(clients)) => clients.answer(link, id, end),
            _ => {}
        }
    }

    fn obey(&mut self, now: Nanos, output: AgentOutput) -> Result<(), String> {
        match output {
            AgentOutput::Dial => self.dial(now),
            AgentOutput::Say(word) => {
                let said = self.link.as_mut().map(|(_, line)| line.say(&EdgeFrame::Word(word)));
                if let Some(Err(error)) = said {
                    self.lost(now, &error);
                }
            }
            AgentOutput::Close => {
                (self.tell)("the leader is not responding; connection closed");
                self.link = None;
                self.calls.broken();
            }
            AgentOutput::Write(record) => {
                // The edge may act only on a durable record, so it exits if the write fails.
                write_state(&self.options.data_dir, self.life, Some(record))
                    .map_err(|error| format!("{}: {error}", self.options.data_dir.display()))?;
                self.agent.written(SystemClock.now());
            }
            AgentOutput::Drive(token) => {
                (self.tell)(&charge_text(token));
                // An edge that is shutting down starts no modules.
                if token.is_none() || self.leaves.is_none() {
                    self.note(now, token.or(self.agent.site().drives()));
                    self.drive(token, token.is_none() && !self.agent.is_linked());
                }
            }
            AgentOutput::Decided(verdict) => (self.tell)(&format!("decided: {verdict}")),
            AgentOutput::Differs => {
                (self.tell)(
                    "following the leader's ownership decision, which differs from this \
                     edge's; check that both run the same version",
                );
            }
            AgentOutput::End => {
                self.leave(now, Departure::Replaced);
            }
        }
        Ok(())
    }

    /// Connects again if the trust file has other authorities, because the handshake names them to the leader.
    fn follow_trust(&mut self, now: Nanos) {
        if self.link.is_none() || now < self.trust_at {
            return;
        }
        self.trust_at = now.plus(2 * Nanos::SECOND);
        if let Ok(trust) = Trust::read(&self.options.trust)
            && trust.authorities.iter().any(|it| !self.trust.authorities.contains(it))
            // A wrong file must not end a connection that works.
            && self.trust.authorities.iter().any(|it| trust.authorities.contains(it))
        {
            self.lost(
                now,
                &io::Error::other("the trust file has a new authority; connecting again"),
            );
        }
    }

    /// Reloads the trust and secret files. If one cannot be read, its last content stays in use.
    fn read_keys(&mut self) {
        if let Ok(trust) = Trust::read(&self.options.trust) {
            self.trust = trust;
        }
        if let Ok(secret) = LocationSecret::read(&self.options.secret)
            && secret.public() != self.secret.public()
        {
            self.secret = secret;
            self.renew_listener();
            (self.tell)(&format!("loaded a new secret from {}", self.options.secret.display()));
        }
    }

    /// Handles the frames that the leader has sent.
    fn listen(&mut self, now: Nanos) {
        while let Some((_, line)) = &mut self.link {
            match line.flush().and_then(|()| line.hear()) {
                Ok(Some(EdgeFrame::Word(word))) => self.agent.hear(now, word),
                Ok(None) => return,
                Ok(Some(EdgeFrame::Invite)) => self.code.invited(),
                Ok(Some(EdgeFrame::InviteCounts)) => self.counts.invited(),
                Ok(Some(EdgeFrame::List(count))) => self.records.begin(count),
                Ok(Some(EdgeFrame::Record(record))) => self.learn(&record),
                Ok(Some(EdgeFrame::Task(asker, request))) => self.take_task(now, asker, &request),
                Ok(Some(EdgeFrame::Snapshot(message))) => self.take_snapshot(now, message),
                Ok(Some(EdgeFrame::Log(piece))) => self.take_piece(now, *piece),
                Ok(Some(EdgeFrame::Answer(answer))) if self.take_judgement(&answer) => {}
                Ok(Some(EdgeFrame::Answer(answer))) => {
                    if let Some((by, end)) = self.calls.answered(answer) {
                        self.answer_caller(by, end);
                    }
                }
                Ok(Some(_)) => return self.lost(now, &ErrorKind::InvalidData.into()),
                Err(error) => return self.lost(now, &error),
            }
        }
    }

    /// Handles a task from the leader for a local module.
    fn take_task(&mut self, now: Nanos, asker: u64, request: &Request<Task>) {
        let charge = match (&self.supervisor, self.charge(now)) {
            (Some(_), Some(charge)) => Ok(charge),
            (None, _) => Err(NO_MODULES),
            (_, None) => Err("the edge does not own the location"),
        };
        match (self.tasks.take(asker, request, charge), &self.supervisor) {
            (Dispatch::Order(number), Some(supervisor)) => {
                supervisor.order(SupervisorCommand::task(0, number, &request.body));
            }
            (Dispatch::Say(answer), _) => self.answer(now, Some(answer)),
            (Dispatch::Void, _) => self.lost(now, &ErrorKind::InvalidData.into()),
            (Dispatch::Wait | Dispatch::Order(_), _) => {}
        }
    }

    /// Passes a task's result to the client or the leader that requested it.
    fn take_answer(&mut self, now: Nanos, number: u64, end: Answer) {
        if !self.answer_client(number, &end) {
            let answer = self.tasks.done(number, end.into());
            self.answer(now, answer);
        }
    }

    /// Sends a task's result to the leader. If the connection is down, the leader asks again later.
    fn answer(&mut self, now: Nanos, answer: Option<Response<TaskReport>>) {
        if let (Some((_, line)), Some(answer)) = (&mut self.link, answer)
            && let Err(error) = line.say(&EdgeFrame::Answer(answer))
        {
            self.lost(now, &error);
        }
    }

    /// Takes one of the location's records from the leader.
    fn learn(&mut self, record: &Record) {
        match self.records.take(&self.options.data_dir, record) {
            Ok(true) => {}
            Ok(false) => return,
            // The records are in effect, but will be missing after a restart.
            Err(error) => {
                (self.tell)(&format!("{}: {error}", self.options.data_dir.display()));
            }
        }
        let reload = self.code.recorded(self.records.known(), self.driven.0 + 1);
        // A `reset` undoes edits only on the side that gets its request, which is the owner.
        if reload.is_some_and(|reload| reload == Reload::Missed || self.driven.1.is_none()) {
            self.withdraw_edits();
        }
        self.drive_anew();
    }

    fn lost(&mut self, now: Nanos, error: &io::Error) {
        self.link = None;
        self.calls.broken();
        (self.tell)(&format!("connection to the leader lost: {error}"));
        self.agent.closed(now, self.random.next_u64());
    }

    /// Starts a connection attempt to every node.
    fn dial(&mut self, now: Nanos) {
        self.read_keys();
        let nodes = self.nodes.located();
        self.dial_report.begin(&nodes);
        self.attempts.clear();
        for at in nodes {
            match Attempt::at_node(&self.poll, &self.trust, at) {
                Ok(attempt) => self.attempts.push(attempt),
                Err(error) => self.dial_report.failed(at.0, error.to_string()),
            }
        }
        self.give_up = Some(now.plus(SILENCE_NS));
        self.try_on(now);
    }

    /// Advances the connection attempts. The first node that accepts the edge is the leader.
    fn try_on(&mut self, now: Nanos) {
        let Some(give_up) = self.give_up else { return };
        let (location, life) = (self.options.location, self.life);
        let mut others = Vec::new();
        for mut attempt in core::mem::take(&mut self.attempts) {
            let greeted = attempt.step(|line| {
                let proof =
                    self.secret.sign(SignaturePurpose::Edge, &line.challenge(&location, life)?);
                Some(EdgeFrame::Knock(EdgeHello { location, life, proof }))
            });
            match greeted {
                Handshake::In(leadership) => {
                    (self.tell)(&format!("connected: node {} is the leader", attempt.node));
                    (self.give_up, self.refused) = (None, None);
                    self.doubted.remove(&attempt.node);
                    self.dial_report.dismiss();
                    self.link = Some((attempt.node, attempt.line));
                    self.agent.connected(now);
                    self.calls.connected(leadership);
                    self.tasks.connected();
                    self.records.connected();
                    self.code.connected();
                    self.counts.connected();
                    self.copy_anew(now);
                    self.tell_place(now);
                    self.tell_ledger(now);
                    return self.listen(now);
                }
                Handshake::Waits => others.push(attempt),
                Handshake::Refused => {
                    self.dial_report.dismiss();
                    if self.refused.replace(attempt.node).is_none() {
                        let why = "unknown location or wrong secret";
                        (self.tell)(&format!("node {} rejected this edge: {why}", attempt.node));
                    }
                }
                Handshake::Doubtful(why) => {
                    self.dial_report.failed(attempt.node, "not verified".into());
                    if self.doubted.insert(attempt.node) {
                        (self.tell)(&format!("cannot verify node {}: {why}", attempt.node));
                    }
                }
                Handshake::Elsewhere => self.dial_report.not_leader(attempt.node),
                Handshake::Gone(cause) => self.dial_report.failed(attempt.node, cause),
            }
        }
        if others.is_empty() || now >= give_up {
            self.give_up = None;
            if let Some(text) = self.dial_report.end() {
                (self.tell)(&text);
            }
            self.agent.closed(now, self.random.next_u64());
        } else {
            self.attempts = others;
        }
    }
}

fn charge_text(token: Option<Token>) -> String {
    token.map_or_else(
        || "not in charge".into(),
        |token| format!("in charge of the location, with {token}"),
    )
}
