//! The state of one simulated run, its event loop, and datagram delivery.

pub(super) mod actor;
pub(super) mod agenda;
pub(super) mod coverage;
pub(super) mod keyed;
pub(super) mod narrow;
pub(super) mod odd_network;
pub(super) mod paths;
pub(super) mod plan;
pub(super) mod tcp;
pub(super) mod trace;
pub(super) mod wire;

use std::rc::Rc;
use std::sync::Arc;

use zerocopy::FromBytes;

use self::actor::Actor;
use self::agenda::{Agenda, Next, Sleeper};
use self::coverage::Coverage;
use self::keyed::is_whole;
use self::paths::Paths;
use self::plan::Plan;
use self::trace::Trace;
use self::wire::{Endpoint, Sent};
use crate::campaigns::closing::GroupEnd;
use crate::campaigns::contention::Contention;
use crate::campaigns::limits::RisingLimits;
use crate::campaigns::skipping::Skipping;
use crate::campaigns::survivors::Lost;
use crate::check::{Checks, Subscribers, Violation};
use crate::faults::nemesis::{Nemesis, Phase};
use crate::faults::{Faults, Strike};
use crate::features::Feature;
use crate::host::catch_up::CatchUpMessage;
use crate::host::clock::Clock;
use crate::host::machine::{GROUP, Machine, Part};
use crate::operator::Operator;
use crate::workload::client::SimClient;
use crate::workload::reader::SimReader;
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;
use quorate_control::catch_up::wire::ReadingEnd;
use quorate_transport::stream::datagram::{DatagramKind, FLAG_LANE, StatusBody, parse};

/// The most events in one run. Exceeding it is a liveness violation.
const EVENTS_MAX: u64 = 50_000_000;
/// Upper bound of the random initial value of each monotonic clock.
const CLOCK_OFFSETS_NS: u64 = 1_000 * Nanos::SECOND;

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The first violation, and its time.
    pub violation: Option<(Nanos, Violation)>,
    /// Virtual time that passed.
    pub simulated: Nanos,
    /// The number of events processed.
    pub events: u64,
    /// The number of applied commands.
    pub commands: u64,
    /// The number of committed entries.
    pub entries: u64,
    /// How long clients waited, and how far behind observers were.
    pub pace: Pace,
    /// A hash of the event trace. Two runs of one plan have the same hash.
    pub trace_hash: u64,
    /// The faults and protocol states that the run reached.
    pub coverage: Coverage,
    /// The trace as text, if it was requested.
    pub lines: Vec<String>,
}

/// Client latency and observer lag in a run.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Pace {
    /// The number of finished client requests.
    pub answers: u64,
    /// The sum of their latencies, in nanoseconds.
    pub waited_ns: u64,
    /// The highest latency, in nanoseconds.
    pub longest_wait_ns: u64,
    /// The longest time that a following observer lacked a committed entry, in nanoseconds.
    pub observer_lag_ns: u64,
}

/// A scheduled event.
#[derive(Debug)]
pub(crate) enum Event {
    /// A datagram arrives.
    Arrive { from: Endpoint, to: Endpoint, bytes: Rc<[u8]> },
    /// A datagram between control threads arrives.
    Control { to: usize, bytes: Rc<[u8]> },
    /// A catch-up message arrives.
    CatchUp { from: usize, to: usize, index: usize, message: CatchUpMessage },
    /// A frame arrives on a catch-up connection, at this end of it.
    Frame { from: usize, to: usize, index: usize, end: ReadingEnd, bytes: Rc<[u8]> },
    /// Injects a random fault and schedules the next one.
    Drawn(Strike),
    /// Injects a fault that was scheduled in advance, for example by a story or script.
    Strike(Strike),
    /// Requests a leadership transfer and schedules the next one.
    HandOver(Strike),
    /// Restricts a client to one node and schedules the next restriction.
    RestrictClient(Strike),
    /// Pauses a client and schedules the next pause.
    PauseClient(Strike),
    /// A client claims the session of this client, or else of a random one.
    Takeover(Option<usize>),
    /// This client closes its session, or else a random one leaves.
    Departure(Option<usize>),
    /// This client dies soon after its start.
    FailedStart(usize),
    /// Corrupts a file of a running node and schedules the next corruption.
    Rot,
    /// A node receives a hint that the process of another node is gone.
    Hint { node: usize, about: usize },
    /// Sends false crash hints to followers and schedules the next burst.
    FalseHints,
    /// Injects a host fault and schedules the next one.
    HostFault,
    /// Runs one step of a node's start-up repair.
    Repair(usize),
    /// A story begins.
    Story,
    /// Makes the electable followers lag, shortly before the faults end.
    LastStory,
    /// Ends a fault.
    EndFault(Strike),
    /// A process starts.
    Start(usize),
    /// Restarts a halted process, if it is still instance `life`.
    Replace { node: usize, life: u64 },
    /// Crashes a process, if it is still instance `life`.
    Die { node: usize, life: u64, down_ns: u64 },
    /// A machine loses power.
    PowerOff { node: usize, seed: u64 },
    /// Enters a phase of the run, or polls it again.
    Next(Phase),
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) now: Nanos,
    /// Drives scheduling and the network. Faults have separate generators, so a change in scheduling
    /// does not change which faults are drawn.
    pub(crate) random: Prng,
    pub(crate) nemesis: Nemesis,
    pub(crate) faults: Faults,
    pub(crate) operator: Operator,
    pub(crate) machines: Vec<Machine>,
    pub(crate) clients: Vec<SimClient>,
    pub(crate) readers: Vec<SimReader>,
    pub(crate) paths: Paths,
    pub(crate) checks: Checks,
    pub(crate) subscribers: Subscribers,
    pub(crate) rising_limits: Actor<RisingLimits>,
    pub(crate) coverage: Coverage,
    pub(crate) pace: Pace,
    pub(crate) trace: Trace,
    pub(crate) phase: Phase,
    /// Bit mask of the nodes that know that the cluster is bootstrapped.
    pub(crate) founders: u32,
    /// The state of the forced-recovery phase, after a permanent quorum loss.
    pub(crate) lost: Option<Actor<Lost>>,
    /// The discards that nodes have made by themselves, if the campaign judges them.
    pub(crate) overwritten: Option<Vec<crate::campaigns::forced::Overwritten>>,
    /// The state of the contention phase, once it has begun.
    pub(crate) contention: Option<Actor<Contention>>,
    /// The state of the group stop phase, once it has begun.
    pub(crate) group_end: Option<Actor<GroupEnd>>,
    /// The state of the skip phase, once it has begun.
    pub(crate) skipping: Option<Actor<Skipping>>,
    agenda: Agenda,
    played: u64,
}

/// Runs a plan to its end or to the first violation. With `text`, records a readable trace.
#[must_use]
pub fn run(plan: &Plan, text: bool) -> Outcome {
    if plan.uses(Feature::Histories) {
        return crate::run_histories(plan, text);
    }
    let mut world = World::new(plan, text);
    world.begin();
    if plan.streams { crate::campaigns::streams::play(world) } else { play_out(world) }
}

/// Runs a plan with additional faults at the given times, in nanoseconds.
#[cfg(test)]
pub(crate) fn run_script(plan: &Plan, script: &[(u64, Strike)]) -> Outcome {
    let mut world = World::new(plan, true);
    world.begin();
    for (at, strike) in script {
        world.schedule(Nanos(*at), Event::Strike(*strike));
    }
    play_out(world)
}

/// Continues a run to its end or to the first violation.
pub(crate) fn play_out(mut world: World) -> Outcome {
    let mut violation = None;
    while !world.is_over() {
        if let Err(broken) = world.play() {
            world.trace.line(world.now, || format!("{}: {}", broken.checker, broken.text));
            violation = Some((world.now, broken));
            break;
        }
    }
    world.count_processes();
    let (commands, entries) = world.checks.totals();
    let pace = Pace { observer_lag_ns: world.checks.observer_lag_ns(), ..world.pace };
    Outcome {
        pace,
        violation,
        simulated: world.now,
        events: world.played,
        commands,
        entries,
        trace_hash: world.trace.hash(),
        coverage: world.coverage,
        lines: world.trace.into_lines(),
    }
}

impl World {
    pub(crate) fn new(plan: &Plan, text: bool) -> Self {
        let mut random = Prng::new(plan.seed ^ 0x5749_5245);
        let mut clock = || {
            let drift = random.below(2 * plan.drift_ppm + 1).cast_signed();
            let drift = drift - plan.drift_ppm.cast_signed();
            Clock::new(random.below(CLOCK_OFFSETS_NS), drift)
        };
        let poison = Arc::default();
        let machines =
            (0..plan.nodes).map(|node| Machine::new(node, plan, clock(), &poison)).collect();
        let clients = (0..plan.clients)
            .map(|client| {
                let seed = plan.seed.wrapping_mul(31).wrapping_add(client as u64 + 1);
                SimClient::new(client, plan, clock(), seed)
            })
            .collect();
        let readers = (0..plan.askers)
            .map(|reader| {
                let seed = plan.seed.wrapping_mul(37).wrapping_add(reader as u64 + 1);
                SimReader::new(plan.clients + reader, plan, clock(), seed)
            })
            .collect();
        Self {
            plan: plan.clone(),
            now: Nanos(0),
            nemesis: Nemesis::new(plan),
            faults: Faults::new(plan),
            operator: Operator::new(plan),
            random,
            machines,
            clients,
            readers,
            paths: Paths::new(plan),
            checks: Checks::new(plan),
            subscribers: Subscribers::new(plan),
            rising_limits: Actor::default(),
            coverage: Coverage::default(),
            pace: Pace::default(),
            trace: Trace::new(text),
            phase: Phase::Chaos,
            founders: 0,
            lost: None,
            overwritten: None,
            contention: None,
            group_end: None,
            skipping: None,
            agenda: Agenda::new(plan.nodes, plan.clients, plan.askers),
            played: 0,
        }
    }

    /// Schedules `event` for `at`, or for now if `at` has passed.
    pub(crate) fn schedule(&mut self, at: Nanos, event: Event) {
        self.agenda.schedule(at.max(self.now), event);
    }

    /// Processes the next event.
    pub(crate) fn play(&mut self) -> Result<(), Violation> {
        let Some((at, next)) = self.agenda.next() else {
            return Err(Violation::liveness("nothing is left to happen".to_owned()));
        };
        self.now = at;
        self.played += 1;
        if self.played > EVENTS_MAX {
            return Err(Violation::liveness(format!("{EVENTS_MAX} events and no end")));
        }
        match next {
            Next::Wakes(sleeper) => self.wakes(sleeper),
            Next::Event(event) => self.happens(event),
        }
    }

    /// Runs the thread, client or reader whose wake-up time has come.
    fn wakes(&mut self, sleeper: Sleeper) -> Result<(), Violation> {
        let (node, part) = match sleeper {
            Sleeper::Thread(node, part) => (node, part),
            Sleeper::Client(client) => return self.step_client(client),
            Sleeper::Reader(reader) => return self.step_reader(reader),
        };
        let machine = &mut self.machines[node];
        let index = part as usize;
        if machine.wake_at[index] != self.now {
            return Ok(()); // stale wake-up from an earlier process instance
        }
        machine.wake_at[index] = Nanos(u64::MAX);
        let until = machine.paused_until[index];
        if until > self.now {
            self.wake(node, part, until);
            return Ok(());
        }
        self.step(node, part)
    }

    fn happens(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Arrive { from, to, bytes } => self.arrive(from, to, bytes),
            Event::Control { to, bytes } => self.control_arrives(to, bytes),
            Event::CatchUp { from, to, index, message } => {
                self.catch_up_arrives(from, to, index, message);
            }
            Event::Frame { from, to, index, end, bytes } => {
                return self.frame_arrives(from, to, index, end, &bytes);
            }
            Event::Drawn(strike) => {
                self.draw_strike();
                self.strike(&strike);
            }
            Event::HandOver(strike) => {
                self.draw_hand_over();
                self.strike(&strike);
            }
            Event::RestrictClient(strike) => {
                self.faults.restrictions.lend().draw_restriction(self);
                self.strike(&strike);
            }
            Event::PauseClient(strike) => {
                self.faults.client_pauses.lend().draw_client_pause(self);
                self.strike(&strike);
            }
            Event::Strike(strike) => self.strike(&strike),
            Event::Takeover(owner) => self.faults.takeovers.lend().claim_session(self, owner),
            Event::Departure(closer) => self.faults.departures.lend().depart(self, closer),
            Event::FailedStart(client) => self.faults.departures.lend().fail_start(self, client),
            Event::Rot => {
                self.draw_rot();
                self.rot_running();
                return self.rot_snapshot();
            }
            Event::Hint { node, about } => self.faults.hints.lend().hint_arrives(self, node, about),
            Event::FalseHints => {
                self.faults.hints.lend().draw_false_hints(self);
                self.faults.hints.lend().give_false_hints(self);
            }
            Event::HostFault => {
                self.faults.host.lend().draw_host_fault(self);
                self.faults.host.lend().strike_host(self);
            }
            Event::Repair(node) => return self.step_repair(node),
            Event::Story => self.schedule_story(),
            Event::LastStory => self.schedule_last_story(),
            Event::EndFault(strike) => self.end_fault(&strike),
            Event::Start(node) => return self.start(node),
            Event::Replace { node, life } => {
                if self.machines[node].life == life {
                    self.end(node, "replaced");
                }
            }
            Event::Die { node, life, down_ns } => {
                if self.machines[node].life == life {
                    self.trace.line(self.now, || format!("node {node}: dies at its vote"));
                    self.crash(node);
                    self.schedule(self.now.plus(down_ns), Event::Start(node));
                }
            }
            Event::PowerOff { node, seed } => self.power_off(node, seed),
            Event::Next(phase) => return self.enter(phase),
        }
        Ok(())
    }

    /// Schedules a thread of a node for `at`, unless it is already scheduled earlier.
    pub(crate) fn wake(&mut self, node: usize, part: Part, at: Nanos) {
        let machine = &mut self.machines[node];
        if machine.process.is_none() || at >= machine.wake_at[part as usize] {
            return;
        }
        let at = at.max(self.now);
        machine.wake_at[part as usize] = at;
        self.agenda.wake(Sleeper::Thread(node, part), at);
    }

    /// Like [`World::wake`], after a random inter-thread latency.
    pub(crate) fn wake_soon(&mut self, node: usize, part: Part) {
        let slow = self.random.below(100) == 0;
        let longest = if slow { 5 * Nanos::MILLISECOND } else { 20 * Nanos::MICROSECOND };
        let at = self.now.plus(self.random.below(longest) + 1);
        self.wake(node, part, at);
    }

    pub(crate) fn wake_client(&mut self, client: usize, at: Nanos) {
        let at = at.max(self.now).max(self.clients[client].asleep_until);
        self.clients[client].wake_at = at;
        self.agenda.wake(Sleeper::Client(client), at);
    }

    pub(crate) fn wake_reader(&mut self, reader: usize, at: Nanos) {
        let at = at.max(self.now);
        self.readers[reader].wake_at = at;
        self.agenda.wake(Sleeper::Reader(reader), at);
    }

    /// Passes the endpoint's outgoing datagrams to the network.
    pub(crate) fn transmit(&mut self, from: Endpoint) {
        let port = match from {
            Endpoint::Node(node) => &self.machines[node].port,
            Endpoint::Client(client) => match client.checked_sub(self.clients.len()) {
                Some(reader) => &self.readers[reader].port,
                None => &self.clients[client].port,
            },
        };
        let port = Rc::clone(port);
        for Sent { to, bytes } in port.borrow_mut().outbox.drain(..) {
            let network = self.plan.odd_network.as_ref();
            if let Some(why) = network.and_then(|odd| odd.drops(self.now, [from, to], &bytes)) {
                self.coverage.hit(why, 1);
                continue;
            }
            let deliveries =
                self.paths.draw_deliveries(&mut self.random, &self.plan, (from, to), false);
            for delivery in deliveries.into_iter().flatten() {
                let queued = self.paths.narrow.pass_datagram(self.now, (from, to), bytes.len());
                let Some(queued_ns) = queued else { continue };
                let bytes =
                    if delivery.corrupt { self.corrupted(&bytes) } else { Rc::clone(&bytes) };
                let at = self.now.plus(queued_ns + delivery.after_ns);
                self.schedule(at, Event::Arrive { from, to, bytes });
            }
        }
    }

    /// Flips one bit, anywhere if datagrams have MACs. Without MACs it flips only log bytes, which
    /// the checksum chain protects: on a real network, the UDP checksum covers the rest.
    fn corrupted(&mut self, bytes: &Rc<[u8]>) -> Rc<[u8]> {
        if self.plan.uses(Feature::Keys) {
            return self.changed(bytes, 0);
        }
        let is_log = parse(bytes, GROUP).is_ok_and(|(header, kind, body)| {
            kind == DatagramKind::Data && header.flags & FLAG_LANE == 0 && !body.is_empty()
        });
        if !is_log {
            return Rc::clone(bytes);
        }
        self.changed(bytes, quorate_base::limits::DATAGRAM_HEADER_BYTES)
    }

    /// Flips one random bit at or after byte `first`.
    pub(crate) fn changed(&mut self, bytes: &Rc<[u8]>, first: usize) -> Rc<[u8]> {
        self.coverage.hit("corrupted", 1);
        let mut changed = bytes.to_vec();
        let at = first + self.random.below((bytes.len() - first) as u64) as usize;
        changed[at] ^= 1 << self.random.below(8);
        changed.into()
    }

    fn arrive(&mut self, from: Endpoint, to: Endpoint, bytes: Rc<[u8]>) {
        match to {
            Endpoint::Node(node)
                if self.machines.get(node).is_some_and(|m| m.process.is_some()) =>
            {
                self.faults.captured[node].arrives(from, &bytes);
                self.machines[node].port.borrow_mut().arrive(from, Rc::clone(&bytes), &self.plan);
                if let (Endpoint::Node(from), Some(stamp)) = (from, echo(&bytes))
                    && is_whole(&bytes, &self.machines[node].port.borrow())
                {
                    let sent_at = self.machines[node].clock.world(stamp);
                    self.checks.heard(sent_at, node, from);
                }
                let at = self.now.plus(self.random.below(2_000));
                self.wake(node, Part::Core, at);
            }
            Endpoint::Client(client) if client < self.clients.len() => {
                self.clients[client].port.borrow_mut().arrive(from, bytes, &self.plan);
                let at = self.now.plus(self.random.below(20_000));
                if at < self.clients[client].wake_at {
                    self.wake_client(client, at);
                }
            }
            Endpoint::Client(end) => {
                let reader = end - self.clients.len();
                self.readers[reader].port.borrow_mut().arrive(from, bytes, &self.plan);
                let at = self.now.plus(self.random.below(20_000));
                if at < self.readers[reader].wake_at {
                    self.wake_reader(reader, at);
                }
            }
            Endpoint::Node(_) => {}
        }
    }
}

/// The timestamp that a status message echoes.
fn echo(bytes: &[u8]) -> Option<Nanos> {
    let (header, kind, body) = parse(bytes, GROUP).ok()?;
    let (status, _) = StatusBody::read_from_prefix(body).ok()?;
    // A status that is forwarded for a client echoes that client's clock.
    let own = kind == DatagramKind::Status && header.flags & FLAG_LANE == 0;
    own.then_some(Nanos(status.echo.get()))
}
