//! The contention phase, which some runs enter after they have converged. All clients but one send
//! more slow commands than the service can apply. The modest one sends cheap commands at a steady rate.
//!
//! # Invariants
//!
//! * `fairness`: a request of the modest client waits for the log's window and for a few turns of each
//!   busy session, however long their queues are.

use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::features::Feature;
use crate::workload::client::{ClientResult, Ended};
use crate::workload::load::{BATCH_COMMANDS_MAX, CLIENTS_MAX};
use crate::world::World;
use crate::world::actor::{Actor, Turn};
use crate::world::plan::Plan;
use quorate_base::types::{Leadership, Nanos};

const MS: u64 = Nanos::MILLISECOND;
/// The time between two commands of each client, and the most that a busy client's request costs.
const SLOW_NS: u64 = 3 * MS;
const CHEAP_NS: u64 = 20 * Nanos::MICROSECOND;
/// The time in which a leader learns the costs. The busy clients keep their queues short meanwhile,
/// because a service that seems cheap has no window.
const LEARNING_NS: u64 = 400 * MS;
const LEARNING_REQUESTS: u64 = 4;
const LOAD_NS: u64 = 1200 * MS;

/// The state of the phase. It stays after its end.
pub(crate) struct Contention {
    modest: usize,
    /// The plan to which the run returns.
    usual: Box<Plan>,
    leadership: Option<Leadership>,
    /// Waits count from this time.
    from: Nanos,
    until: Nanos,
}

impl Contention {
    pub(crate) fn of(world: &World) -> Turn<Self> {
        world.contention.as_ref().expect("the phase has begun").lend()
    }

    /// After a command that finds no room, a session in strict order gets cheap refusals. The leader
    /// must then learn its cost again, as after any cheap commands.
    pub(crate) fn record_reply(&mut self, now: Nanos, client: usize, ended: &Ended) {
        if client != self.modest && matches!(ended.reported, ClientResult::NoRoom { .. }) {
            self.from = now.plus(LEARNING_NS);
        }
    }
}

impl Plan {
    /// The modest client needs a pipeline, or else it could not ask for more than one command a round.
    pub(crate) fn set_up_contention(&mut self) {
        self.in_flight = self.in_flight.max(64);
    }

    /// The longest wait of the modest client, ns.
    fn fair_wait_ns(&self) -> u64 {
        let round_ns = (self.clients as u64 - 1) * SLOW_NS;
        let link_ns = self.delay_ns.0 + self.delay_ns.1 + self.far.0;
        let commit_ns = 2 * (self.sync_ns + link_ns);
        100 * MS + 3 * round_ns + 5 * commit_ns
    }
}

impl Contention {
    pub(crate) fn see_contention(&mut self, world: &mut World) -> Result<(), Violation> {
        let leadership = world.leader().map(|node| world.process(node).core.observe().fence);

        if world.now >= self.until {
            world.plan = (*self.usual).clone();
            world.clients[self.modest].queries = true;
            world.clients.iter_mut().for_each(|client| client.allow(0));
            return world.enter(Phase::Calm);
        }
        // A failback, or a crash that was still pending, makes every client wait.
        if core::mem::replace(&mut self.leadership, leadership) != leadership {
            self.from = world.now.plus(LEARNING_NS);
        }
        let is_learning = world.now < self.from || leadership.is_none();
        for (number, client) in world.clients.iter_mut().enumerate() {
            let is_held = is_learning && number != self.modest;
            let requests = if is_held { LEARNING_REQUESTS } else { world.plan.in_flight as u64 };
            client.allow(requests.saturating_sub(client.unanswered()));
        }
        if let Some(sent_at) = world.clients[self.modest].waits_since().filter(|_| !is_learning) {
            world.coverage.hit("modest-client-waits", 1);
            let waited_ns = world.now.since(sent_at.max(self.from));
            if waited_ns > world.plan.fair_wait_ns() {
                let text = format!(
                    "client {} sends only cheap commands, and has waited for {} ms",
                    self.modest,
                    waited_ns / MS
                );
                return Err(Violation::new("fairness", text));
            }
        }
        world.look_again(Nanos(u64::MAX), Phase::Contended)
    }
}

pub(crate) fn begin_contention(world: &mut World) -> Result<(), Violation> {
    world.paths.heal();
    let writers = (world.plan.clients - world.plan.readers) as u64;
    let modest = world.plan.readers + world.nemesis.random.below(writers) as usize;
    world.contention = Some(Actor::new(Contention {
        modest,
        usual: Box::new(world.plan.clone()),
        leadership: None,
        from: world.now,
        until: world.now.plus(LEARNING_NS + LOAD_NS),
    }));
    let commands = if world.plan.uses(Feature::Batches) { BATCH_COMMANDS_MAX } else { 1 };
    world.plan.load.cost_ns = [SLOW_NS / commands; CLIENTS_MAX];
    world.plan.load.cost_ns[modest] = CHEAP_NS;
    world.plan.think_ns = SLOW_NS;
    // A leader that is short of memory logs waiting commands without a turn.
    world.plan.command_bytes_max = world.plan.command_bytes_max.min(64);
    // A channel stands still for ten retransmissions while it finds a small MTU, whatever its share is.
    if let Some(network) = &mut world.plan.odd_network {
        network.mtu.fill(usize::MAX);
    }
    // A query holds up its own session until the leader has heard a quorum.
    world.clients[modest].queries = false;
    for client in 0..world.plan.clients {
        world.clients[client].next_at = world.now;
        world.wake_client(client, world.now);
    }
    world.enter(Phase::Contended)
}
