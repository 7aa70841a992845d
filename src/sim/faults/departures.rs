//! Clients that leave in the middle of their work: they close their session, give up, or die. The
//! next run of the program often has the same name, or the last one's ticket.

use super::nemesis::Phase;
use crate::features::Feature;
use crate::workload::client::Claim;
use crate::world::plan::Plan;
use crate::world::{Event, World};
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;

/// The mean number of times that a client leaves in a run, apart from those that follow at once.
const DEPARTURES: u64 = 10;
/// The longest absence, ns. Sessions expire in the longer ones.
const ABSENCE_NS: u64 = 4 * Nanos::SECOND;
/// A short run of a program lasts at most this long, so that datagrams can outlive it, ns.
const SHORT_LIFE_NS: u64 = 40 * Nanos::MILLISECOND;
/// A program that crashes at its start lives for at most this many network delays.
const FAILED_START_HOPS: u64 = 6;

pub(crate) struct Departures {
    random: Prng,
}

impl Departures {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { random: plan.random("departure-times") }
    }
}

impl Plan {
    /// A session that outlasts its client's absence keeps its channel, and its share of the pool.
    pub(crate) fn set_up_deaths(&mut self) {
        if self.chance("sessions-expire", 60) {
            self.shorten_session_timeout();
        }
    }
}

impl Departures {
    pub(crate) fn draw_departure(&mut self, world: &mut World) {
        if world.plan.uses(Feature::Closes) || world.plan.uses(Feature::Deaths) {
            let gap_ns = self.random.below(2 * world.plan.chaos_ns / DEPARTURES);
            world.schedule(world.now.plus(gap_ns + 1), Event::Departure(None));
        }
    }

    /// Lets this client close its session, or else lets a random client leave in any way.
    pub(crate) fn depart(&mut self, world: &mut World, closer: Option<usize>) {
        if world.phase != Phase::Chaos {
            return;
        }
        if closer.is_none() {
            self.draw_departure(world);
        }
        let random = &mut self.random;
        let client = closer.unwrap_or(random.below(world.plan.clients as u64) as usize);
        let may_die = world.plan.uses(Feature::Deaths) && closer.is_none();
        if world.plan.uses(Feature::Closes) && (!may_die || random.below(2) == 0) {
            self.close_session(world, client);
        } else if world.may_abandon_session() {
            self.lose_client(world, client);
        }
    }

    fn close_session(&mut self, world: &mut World, client: usize) {
        world.trace.line(world.now, || format!("client {client}: closes"));
        world.coverage.hit("client-closes", 1);
        world.clients[client].close(world.now);
        world.wake_client(client, world.now);
        let random = &mut self.random;
        if random.below(3) > 0 {
            let at = world.now.plus(random.below(SHORT_LIFE_NS));
            world.schedule(at, Event::Departure(Some(client)));
        }
    }

    /// The client's address is silent for a while, and then has the program's next run.
    fn lose_client(&mut self, world: &mut World, client: usize) {
        let random = &mut self.random;
        let longest_ns = [SHORT_LIFE_NS, ABSENCE_NS][random.below(2) as usize];
        let until = world.now.plus(random.below(longest_ns / world.plan.pace));
        let gives_up = random.below(3) == 0;
        let how = [None, Some(Claim::TakeOver), Some(Claim::Resend)][random.below(3) as usize];
        world.trace.line(world.now, || format!("client {client}: leaves, and returns by {how:?}"));
        world.coverage.hit(if gives_up { "client-gives-up" } else { "client-dies" }, 1);
        let leaver = &mut world.clients[client];
        if gives_up {
            leaver.library.give_up();
        }
        match how.and_then(|how| leaver.hand_over(how)) {
            Some(handover) => leaver.claim(&world.plan, handover),
            None => leaver.restart(&world.plan),
        }
        leaver.asleep_until = leaver.asleep_until.max(until);
        world.wake_client(client, until);
        self.draw_failed_start(world, client, until);
    }

    /// Where sessions are scarce, a program may crash in a loop. One identity then asks for a session
    /// while its previous one is still opening.
    fn draw_failed_start(&mut self, world: &mut World, client: usize, start: Nanos) {
        let random = &mut self.random;
        if world.plan.uses(Feature::FewSessions) && random.below(2) == 0 {
            let (delay_ns, jitter_ns) = world.plan.delay_ns;
            let life_ns = random.below(FAILED_START_HOPS * (delay_ns + jitter_ns));
            world.schedule(start.plus(life_ns + 1), Event::FailedStart(client));
        }
    }

    pub(crate) fn fail_start(&mut self, world: &mut World, client: usize) {
        if world.phase != Phase::Chaos || !world.may_abandon_session() {
            return;
        }
        world.trace.line(world.now, || format!("client {client}: dies after its start"));
        world.clients[client].restart(&world.plan);
        world.wake_client(client, world.now);
        self.draw_failed_start(world, client, world.now);
    }
}

impl World {
    /// Whether the session table has room for one more session that nobody closes.
    pub(crate) fn may_abandon_session(&self) -> bool {
        self.plan.may_abandon_session(self.clients.iter().map(|client| client.lives).sum())
    }
}
