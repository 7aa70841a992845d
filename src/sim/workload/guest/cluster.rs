//! A run with a guest, advanced one event at a time by its caller.

use super::requests::{Requests, unpadded_payload};
use super::{CHAOS_NS, Guest};
use crate::check::Violation;
use crate::faults::identities::{FIRST_CREDENTIAL, first_credential};
use crate::faults::nemesis::Phase;
use crate::world::World;
use crate::world::coverage::Coverage;
use crate::world::plan::Plan;
use quorate_base::frame::run::Unpacker;
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, Position, Sequence};
use quorate_machine::session::StateLimits;

/// The pause between two attempts to issue a credential, ns.
const ISSUE_NS: u64 = 5 * Nanos::MILLISECOND;
/// A time after the end of every run.
const NEVER: Nanos = Nanos(3600 * Nanos::SECOND);

/// A committed entry: its header and payload.
pub type Frame = (FrameHeader, Vec<u8>);

pub struct Cluster {
    pub(crate) world: World,
    random: Prng,
    /// The last entry that [`Cluster::next_entry`] has returned, and its end.
    read: (Sequence, Position),
    /// The rest of the run that ends there.
    run: Unpacker,
    /// By node: the process instance and entry that [`Cluster::next_state`] has last returned.
    reported: Vec<(u64, Sequence)>,
    issue_at: Nanos,
    /// When a client next ends its session, and whether it closes or abandons it.
    session_ends: Vec<(Nanos, bool)>,
    /// The entry that every node must apply after the faults. A periodic timer keeps a log growing,
    /// so the nodes may never all be at its end.
    goal: Option<Sequence>,
}

impl Cluster {
    #[must_use]
    pub fn new(seed: u64, guest: &Guest) -> Self {
        Self::of(&guest.clone().plan(seed), false)
    }

    /// Begins the run of a guest's plan. With `text`, it records a readable trace.
    pub(crate) fn of(plan: &Plan, text: bool) -> Self {
        let mut world = World::new(plan, text);
        let identities = plan.guest.iter().flat_map(|guest| &guest.clients);
        for (client, identity) in world.clients.iter_mut().zip(identities) {
            client.requests = Some(Requests::default());
            if identity.is_some() {
                client.asleep_until = NEVER;
            }
        }
        world.begin();
        let mut random = Prng::new(plan.seed ^ 0x4755_4553);
        let mut after = |start| Nanos(start + random.below(CHAOS_NS / 3));
        Self {
            session_ends: vec![(after(CHAOS_NS / 2), true), (after(CHAOS_NS / 6), false)],
            reported: vec![(0, Sequence(0)); world.plan.nodes],
            world,
            random,
            read: (Sequence(0), Position(0)),
            run: Unpacker::default(),
            issue_at: Nanos(0),
            goal: None,
        }
    }

    /// Lets no client end its session, so that a script can decide that.
    #[cfg(feature = "command")]
    pub(crate) fn spare_sessions(&mut self) {
        self.session_ends.clear();
    }

    /// The limits of the state, which are the same for every seed.
    #[must_use]
    pub fn limits(guest: &Guest) -> StateLimits {
        guest.clone().plan(0).state_limits()
    }

    #[must_use]
    pub fn coverage(&self) -> &Coverage {
        &self.world.coverage
    }

    /// A client that needs its next request before [`Cluster::step`].
    #[must_use]
    pub fn idle_client(&self) -> Option<usize> {
        let is_idle = |requests: &Requests| requests.sent == requests.all.len();
        self.world.clients.iter().position(|client| client.requests.as_ref().is_some_and(is_idle))
    }

    pub fn submit(&mut self, client: usize, commands: Vec<Vec<u8>>) {
        self.world.clients[client].requests.get_or_insert_default().all.push(commands);
    }

    /// Processes one event.
    pub fn step(&mut self) -> Result<(), Violation> {
        self.world.play()?;
        if self.world.now >= self.issue_at {
            self.issue_credential();
        }
        self.end_session();
        if matches!(self.world.phase, Phase::Whole { .. }) {
            self.goal = self.goal.or(Some(self.read.0));
        }
        Ok(())
    }

    #[must_use]
    pub fn is_over(&self) -> bool {
        let is_reached = |goal| self.reported.iter().all(|(_, applied)| *applied >= goal);
        self.world.is_over() || self.goal.is_some_and(is_reached)
    }

    /// The next entry that a node has applied, or has panicked on.
    pub fn next_entry(&mut self) -> Option<Frame> {
        let processes = self.world.machines.iter().filter_map(|machine| machine.process.as_ref());
        let mut cores = processes.map(|process| &process.core);
        let log = cores.find(|core| core.state().sequence() > self.read.0)?.log();
        if let Some((_, header, payload)) = self.run.next_entry() {
            self.read.0 = header.sequence();
            return Some((header, unpadded_payload(header.kind(), payload)));
        }
        let (position, header, payload) = log
            .frames(self.read.1.max(log.hot_base()), log.tail().position)
            .find(|(_, header, _)| header.kind() != Some(Kind::Padding))
            .expect("an entry is in memory after the step that first applies it");
        self.read.1 = position.plus(header.span());
        if header.is_run() {
            self.run.load(position, &header, payload);
            return self.next_entry();
        }
        self.read.0 = header.sequence();
        Some((header, unpadded_payload(header.kind(), payload)))
    }

    /// A node that has restarted or applied entries, with its last entry and its state hash.
    pub fn next_state(&mut self) -> Option<(usize, Sequence, u64)> {
        self.world.machines.iter().zip(&mut self.reported).find_map(|(machine, reported)| {
            let state = machine.process.as_ref()?.core.state();
            let now = (machine.life, state.sequence());
            let is_new = core::mem::replace(reported, now) != now && now.1 > Sequence(0);
            is_new.then(|| (machine.node, now.1, state.state_hash()))
        })
    }

    /// Starts the next client that waits for its credential, or asks the leader for that credential.
    fn issue_credential(&mut self) {
        let world = &mut self.world;
        let Some(client) = world.clients.iter().position(|it| it.asleep_until == NEVER) else {
            self.issue_at = NEVER;
            return;
        };
        self.issue_at = world.now.plus(ISSUE_NS);
        let Some(leader) = world.leader() else { return };
        let change = first_credential(&world.plan, client);
        if world.process(leader).core.state().identities().registry().find(change.name).is_none() {
            return world.submit_identity_change(leader, change);
        }
        let started = &mut world.clients[client];
        (started.credential, started.asleep_until) = (Some(FIRST_CREDENTIAL), Nanos(0));
        started.restart(&world.plan);
        world.wake_client(client, world.now);
    }

    fn end_session(&mut self) {
        let world = &mut self.world;
        let Some((_, closes)) = self.session_ends.pop_if(|(at, _)| world.now >= *at) else {
            return;
        };
        let client = &mut world.clients[self.random.below(world.plan.clients as u64) as usize];
        if closes {
            client.library.close(client.clock.local(world.now));
        } else {
            client.restart(&world.plan);
        }
    }
}
