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

impl World {
    pub(crate) fn begin_contention(&mut self) -> Result<(), Violation> {
        self.paths.heal();
        let writers = (self.plan.clients - self.plan.readers) as u64;
        let modest = self.plan.readers + self.nemesis.random.below(writers) as usize;
        self.contention = Some(Contention {
            modest,
            usual: Box::new(self.plan.clone()),
            leadership: None,
            from: self.now,
            until: self.now.plus(LEARNING_NS + LOAD_NS),
        });
        let commands = if self.plan.uses(Feature::Batches) { BATCH_COMMANDS_MAX } else { 1 };
        self.plan.load.cost_ns = [SLOW_NS / commands; CLIENTS_MAX];
        self.plan.load.cost_ns[modest] = CHEAP_NS;
        self.plan.think_ns = SLOW_NS;
        // A leader that is short of memory logs waiting commands without a turn.
        self.plan.command_bytes_max = self.plan.command_bytes_max.min(64);
        // A channel stands still for ten retransmissions while it finds a small MTU, whatever its share is.
        if let Some(network) = &mut self.plan.odd_network {
            network.mtu.fill(usize::MAX);
        }
        // A query holds up its own session until the leader has heard a quorum.
        self.clients[modest].queries = false;
        for client in 0..self.plan.clients {
            self.clients[client].next_at = self.now;
            self.wake_client(client, self.now);
        }
        self.enter(Phase::Contended)
    }

    pub(crate) fn see_contention(&mut self) -> Result<(), Violation> {
        let leadership = self.leader().map(|node| self.process(node).core.observe().fence);
        let phase = self.contention.as_mut().expect("the phase has begun");
        if self.now >= phase.until {
            self.plan = (*phase.usual).clone();
            self.clients[phase.modest].queries = true;
            self.clients.iter_mut().for_each(|client| client.allow(0));
            return self.enter(Phase::Calm);
        }
        // A failback, or a crash that was still pending, makes every client wait.
        if core::mem::replace(&mut phase.leadership, leadership) != leadership {
            phase.from = self.now.plus(LEARNING_NS);
        }
        let is_learning = self.now < phase.from || leadership.is_none();
        for (number, client) in self.clients.iter_mut().enumerate() {
            let is_held = is_learning && number != phase.modest;
            let requests = if is_held { LEARNING_REQUESTS } else { self.plan.in_flight as u64 };
            client.allow(requests.saturating_sub(client.unanswered()));
        }
        if let Some(sent_at) = self.clients[phase.modest].waits_since().filter(|_| !is_learning) {
            self.coverage.hit("modest-client-waits", 1);
            let waited_ns = self.now.since(sent_at.max(phase.from));
            if waited_ns > self.plan.fair_wait_ns() {
                let text = format!(
                    "client {} sends only cheap commands, and has waited for {} ms",
                    phase.modest,
                    waited_ns / MS
                );
                return Err(Violation::new("fairness", text));
            }
        }
        self.look_again(Nanos(u64::MAX), Phase::Contended)
    }
}
