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

impl World {
    pub(crate) fn draw_departure(&mut self) {
        if self.plan.uses(Feature::Closes) || self.plan.uses(Feature::Deaths) {
            let gap_ns = self.faults.departures.random.below(2 * self.plan.chaos_ns / DEPARTURES);
            self.schedule(self.now.plus(gap_ns + 1), Event::Departure(None));
        }
    }

    /// Lets this client close its session, or else lets a random client leave in any way.
    pub(crate) fn depart(&mut self, closer: Option<usize>) {
        if self.phase != Phase::Chaos {
            return;
        }
        if closer.is_none() {
            self.draw_departure();
        }
        let random = &mut self.faults.departures.random;
        let client = closer.unwrap_or(random.below(self.plan.clients as u64) as usize);
        let may_die = self.plan.uses(Feature::Deaths) && closer.is_none();
        if self.plan.uses(Feature::Closes) && (!may_die || random.below(2) == 0) {
            self.close_session(client);
        } else if self.may_abandon_session() {
            self.lose_client(client);
        }
    }

    fn close_session(&mut self, client: usize) {
        self.trace.line(self.now, || format!("client {client}: closes"));
        self.coverage.hit("client-closes", 1);
        self.clients[client].close(self.now);
        self.wake_client(client, self.now);
        let random = &mut self.faults.departures.random;
        if random.below(3) > 0 {
            let at = self.now.plus(random.below(SHORT_LIFE_NS));
            self.schedule(at, Event::Departure(Some(client)));
        }
    }

    /// The client's address is silent for a while, and then has the program's next run.
    fn lose_client(&mut self, client: usize) {
        let random = &mut self.faults.departures.random;
        let longest_ns = [SHORT_LIFE_NS, ABSENCE_NS][random.below(2) as usize];
        let until = self.now.plus(random.below(longest_ns / self.plan.pace));
        let gives_up = random.below(3) == 0;
        let how = [None, Some(Claim::TakeOver), Some(Claim::Resend)][random.below(3) as usize];
        let may_take_over = self.has_fencing() && !self.plan.is_old_client(client);
        let how = how.filter(|it| *it == Claim::Resend || may_take_over);
        self.trace.line(self.now, || format!("client {client}: leaves, and returns by {how:?}"));
        self.coverage.hit(if gives_up { "client-gives-up" } else { "client-dies" }, 1);
        let leaver = &mut self.clients[client];
        if gives_up {
            leaver.library.give_up();
        }
        match how.and_then(|how| leaver.hand_over(how)) {
            Some(handover) => leaver.claim(&self.plan, handover),
            None => leaver.restart(&self.plan),
        }
        leaver.asleep_until = leaver.asleep_until.max(until);
        self.wake_client(client, until);
    }

    /// Whether the session table has room for one more session that nobody closes.
    pub(crate) fn may_abandon_session(&self) -> bool {
        self.plan.may_abandon_session(self.clients.iter().map(|client| client.lives).sum())
    }
}
