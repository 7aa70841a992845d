//! Subscribers: the library's state machine, and standard clients that know only a session name.

use super::checks::{self, GroundTruth};
use super::program::Program;
use super::server::{Link, Server, identity};
use super::{Checked, MS, reader};
use crate::check::Violation;
use crate::workload::ledger::Ledger;
use crate::world::World;
use crate::world::coverage::Coverage;
use crate::world::plan::Plan;
use quorate_base::frame::output::StreamName;
use quorate_base::prng::Prng;
use quorate_base::types::{Generation, Nanos, NodeId};
use quorate_subscription::client::{Follower, SubscribeError};
use quorate_subscription::history::{Claim, Start};
use quorate_subscription::notice::{Notice, Reason, Refusal};
use quorate_subscription::server::Phase;
use quorate_subscription::soup::{PAYLOAD_BYTES_MAX, Packet};

/// The mean number of turns until the connection of a roaming subscriber breaks.
const STAY_TURNS: u64 = 80;
/// How long a library searches for a node before it reports an error, ns.
const TIMEOUT_NS: u64 = 5000 * MS;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Behaviour {
    /// It leaves a node only when it must.
    Stays,
    Roams,
    /// It is away from the first loss of entries until the end.
    Sleeps,
}

pub(super) struct Subscriber {
    number: usize,
    /// The stream whose commands are in `read`. It is the public one for a subscriber of all streams.
    stream: StreamName,
    subscribed: StreamName,
    nodes: Vec<NodeId>,
    behaviour: Behaviour,
    has_identity: bool,
    /// `None` for a standard client.
    library: Option<Follower>,
    program: Program,
    session: Vec<u8>,
    /// The generation that `session` named, which only the checks know.
    generation: Generation,
    link: Option<Link>,
    /// The command of each message so far.
    read: Vec<u64>,
    random: Prng,
}

impl Subscriber {
    pub(super) fn all(plan: &Plan) -> Vec<Self> {
        let Plan { seed, nodes, .. } = *plan;
        let (public, private) = (Ledger::ALL, StreamName::private(identity()));
        // Stream, habit, whether it has an identity, whether it uses the library.
        let free = [
            (public, Behaviour::Roams, true, true),
            (public, Behaviour::Sleeps, false, true),
            (private, Behaviour::Stays, true, true),
            (public, Behaviour::Sleeps, false, false),
            (private, Behaviour::Roams, true, false),
            (StreamName::ALL, Behaviour::Roams, true, true),
            (StreamName::ALL, Behaviour::Sleeps, false, true),
        ];
        let pinned =
            (0..nodes).map(|node| ((public, Behaviour::Stays, false, true), node..node + 1));
        let mut all = Vec::new();
        for (kind, nodes) in pinned.chain(free.map(|kind| (kind, 0..nodes))) {
            let ((stream, behaviour, has_identity, is_library), number) = (kind, all.len());
            let nodes: Vec<_> = nodes.map(|node| NodeId(node as u16)).collect();
            all.push(Self {
                number,
                stream: if stream == StreamName::ALL { public } else { stream },
                subscribed: stream,
                behaviour,
                has_identity,
                library: is_library.then(|| follower(stream, 1, &nodes)),
                program: Program::new(plan, number),
                nodes,
                session: stream.as_str().into(),
                generation: Generation::default(),
                link: None,
                read: Vec::new(),
                random: Prng::new(seed ^ (number as u64 + 1) << 48),
            });
        }
        all
    }

    pub(super) const fn settle(&mut self) {
        self.behaviour = Behaviour::Stays;
    }

    pub(super) fn has_all(&self, world: &World) -> bool {
        checks::published(&world.machines[0], self.stream).eq(self.read.iter().copied())
    }

    pub(super) fn turn(
        &mut self,
        world: &mut World,
        servers: &[Option<Server>],
        truth: &GroundTruth,
        credential: u64,
    ) -> Checked {
        if self.behaviour == Behaviour::Sleeps && truth.losses > 0 {
            return Ok(());
        }
        let (now, mut input) = (world.now, Vec::new());
        if self.link.is_none() {
            let Some(node) = self.log_in(credential, now, &mut input) else { return Ok(()) };
            self.link = servers[node].as_ref().map(|server| server.accept(world, node));
        }
        let breaks = self.behaviour == Behaviour::Roams && self.random.below(STAY_TURNS) == 0;
        if let Some(mut link) = self.link.take().filter(|_| !breaks)
            && let Some(server) = servers[link.node].as_ref().filter(|it| it.life == link.life)
        {
            if let Some(library) = &mut self.library {
                input.extend_from_slice(library.pending(now));
                library.wrote(input.len());
            } else if truth.losses > 1
                && checks::is_tag_reused(
                    &world.machines[link.node],
                    self.stream,
                    &self.session,
                    self.generation,
                )
            {
                (self.session, self.read) = (self.stream.as_str().into(), Vec::new());
                return Ok(());
            } else {
                Packet::ClientHeartbeat.append(&mut input);
            }
            let mut bytes = server.serve(world, &mut link, &input);
            let is_cut_off = self.cut_off(&mut bytes, &mut world.coverage);
            let before = self.read.len();
            self.read_packets(world, &link, truth, &bytes)?;
            if let Some(delivered) = self.run_library(world, &link, &bytes)? {
                checks::delivered(&world.machines[link.node], messages_in(&bytes), delivered)?;
            }
            if self.read.len() > before {
                checks::shares(&world.machines[link.node], self.stream, &self.read)?;
            }
            let is_wanted = !is_cut_off && self.library.as_ref().is_none_or(Follower::is_connected);
            self.link = Some(link).filter(|it| is_wanted && it.connection.phase() != Phase::Closed);
        }
        self.run_program(world)
    }

    /// May break a roaming subscriber's connection after a part of `bytes`. Returns whether it does.
    fn cut_off(&mut self, bytes: &mut Vec<u8>, coverage: &mut Coverage) -> bool {
        let is_part = |packet: Packet<'_>| matches!(packet, Packet::Unsequenced(_));
        let every = if packets(bytes).any(is_part) { 2 } else { STAY_TURNS };
        if self.behaviour != Behaviour::Roams || bytes.is_empty() || self.random.below(every) > 0 {
            return false;
        }
        bytes.truncate(self.random.below(bytes.len() as u64) as usize);
        coverage.hit("cut-inside-message", packets(bytes).last().is_some_and(is_part).into());
        true
    }

    /// How far each command in `read` advances the subscriber's message number.
    fn messages_per_command(&self) -> u64 {
        if self.subscribed == StreamName::ALL { checks::MESSAGES_PER_COMMAND } else { 1 }
    }

    /// Lets the program act, and tells the library if its connection has ended.
    fn run_program(&mut self, world: &mut World) -> Checked {
        let last = self.read.len() as u64 * self.messages_per_command();
        let Some(library) = &mut self.library else { return Ok(()) };
        let connection = self.link.as_ref().map(|link| &link.connection);
        self.program.turn(library, last, connection, world.now)?;
        if connection.is_some() || !library.is_connected() {
            return Ok(());
        }
        let node = library.node();
        let _ = library.failed(Refusal::unavailable("disconnected"), world.now); // it tries again
        if let Some(node) = node
            && let Some(position) = self.program.restart(library)?
        {
            world.coverage.hit("position-restored", 1);
            *library = Follower::new(position.stream(), Start::Oldest, &self.nodes, TIMEOUT_NS);
            library.resume(&position);
            library.prefer(NodeId((node.0 + 1) % world.plan.nodes as u16));
        }
        Ok(())
    }

    /// Returns the node to connect to, if an attempt is due.
    fn log_in(&mut self, credential: u64, now: Nanos, input: &mut Vec<u8>) -> Option<usize> {
        let password = if self.has_identity { credential.to_string() } else { String::new() };
        let (user, password) = (&b"b"[..], password.as_bytes());
        if let Some(library) = &mut self.library {
            return library.connect(user, password, now).map(|node| node.0.into());
        }
        let next = self.read.len() as u64 + 1;
        Packet::Login { user, password, session: &self.session, next }.append(input);
        Some(self.random.below(self.nodes.len() as u64) as usize)
    }

    /// Checks what the node states, and acts as a standard client does.
    fn read_packets(
        &mut self,
        world: &mut World,
        link: &Link,
        truth: &GroundTruth,
        bytes: &[u8],
    ) -> Checked {
        let (machine, number, node) = (&world.machines[link.node], self.number, link.node);
        let (is_standard, mut warned) = (self.library.is_none(), false);
        for packet in packets(bytes) {
            if let Packet::Debug(text) | Packet::Accepted { session: text, .. } = packet {
                let (text, read) = (String::from_utf8_lossy(text), self.read.len());
                world.trace.line(world.now, || {
                    format!("subscriber {number} after {read}: node {node}: {text}")
                });
            }
            match packet {
                Packet::Accepted { session, .. } => {
                    world.coverage.hit("subscriber-resumed", (!self.read.is_empty()).into());
                    (self.session, self.generation) =
                        (session.to_vec(), reader(machine).generation());
                    checks::shares(machine, self.stream, &self.read)?;
                }
                Packet::Sequenced(message) if is_standard => {
                    self.read.push(checks::message(
                        machine,
                        self.stream,
                        message,
                        link.revoked_from,
                    )?);
                }
                Packet::ServerHeartbeat => truth.claims_newest(machine)?,
                Packet::Debug(text) => match Notice::parse(text) {
                    Some(Notice::NoLeader) => warned = true,
                    Some(Notice::Accepted { .. }) if !warned => truth.claims_newest(machine)?,
                    Some(Notice::Refused(Refusal { reason: Reason::Cut { last, .. }, .. })) => {
                        world.coverage.hit("subscriber-cut", 1);
                        self.read.truncate((last / self.messages_per_command()) as usize);
                        truth.cut(machine, self.stream, &self.read)?;
                    }
                    _ => {}
                },
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the number of messages that the library delivers, unless it has nothing to read.
    fn run_library(
        &mut self,
        world: &World,
        link: &Link,
        bytes: &[u8],
    ) -> Result<Option<usize>, Violation> {
        let Some(library) = &mut self.library else { return Ok(None) };
        library.plant(world.plan.mutants());
        if bytes.is_empty() {
            let _ = library.idle(world.now); // it tries again
            return Ok(None);
        }
        library.space()[..bytes.len()].copy_from_slice(bytes);
        library.received(bytes.len(), world.now);
        let mut delivered = 0;
        loop {
            let advanced = library.advance();
            delivered += usize::from(advanced == Ok(true));
            match advanced {
                Ok(true) if library.reads_all() => {
                    let own = self.has_identity.then(|| StreamName::private(identity()));
                    let (machine, reader) = (&world.machines[link.node], (own, link.revoked_from));
                    checks::entry(machine, reader, library.message(), &mut self.read)?;
                }
                Ok(true) => {
                    let (machine, (_, message)) = (&world.machines[link.node], library.message());
                    self.read.push(checks::message(
                        machine,
                        self.stream,
                        message,
                        link.revoked_from,
                    )?);
                }
                Err(SubscribeError::Cut { last, generation, .. }) => {
                    *library = follower(self.subscribed, last + 1, &self.nodes);
                    library.set_claim(Claim::Generation(generation));
                    self.program.forget_commit();
                }
                Ok(false) | Err(_) => return Ok(Some(delivered)),
            }
        }
    }
}

/// The whole packets at the start of `bytes`.
fn packets(mut bytes: &[u8]) -> impl Iterator<Item = Packet<'_>> {
    core::iter::from_fn(move || {
        let (packet, length) = Packet::read(bytes, PAYLOAD_BYTES_MAX).ok()??;
        bytes = &bytes[length..];
        Some(packet)
    })
}

/// The number of messages that a library must take from `bytes`. It may leave a node without a leader.
fn messages_in(bytes: &[u8]) -> usize {
    let warns = |packet: &Packet<'_>| match packet {
        Packet::Debug(text) => matches!(Notice::parse(text), Some(Notice::NoLeader)),
        _ => false,
    };
    let wanted = packets(bytes).take_while(|packet| !warns(packet));
    wanted.filter(|packet| matches!(packet, Packet::Sequenced(_))).count()
}

fn follower(stream: StreamName, first: u64, nodes: &[NodeId]) -> Follower {
    Follower::new(stream, Start::At(first), nodes, TIMEOUT_NS)
}
