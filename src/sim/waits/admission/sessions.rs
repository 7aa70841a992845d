//! Lets the simulated clients send commands of given costs, and times their answers.

use std::collections::VecDeque;

use crate::world::World;
use crate::world::plan::Plan;
use crate::world::wire::Endpoint;
use quorate_base::limits::SESSION_IN_FLIGHT_MAX;
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;
use quorate_client::ClientState;

pub(super) const CHEAP_US: u64 = 1;
/// The count of a load that lasts until it is replaced.
pub(super) const ENDLESS: u64 = u64::MAX;
/// The kinds below this one stand for costs.
const FIRST_GROUP_KIND: u8 = 32;
/// No step of a set-up takes this long, unless the cluster is stuck.
const STUCK_NS: u64 = 120 * Nanos::SECOND;

/// What a session sends.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traffic {
    pub(super) count: u64,
    pub(super) cost_us: u64,
    /// One command in this many has that cost, at random. The others are cheap.
    pub(super) one_in: u64,
    /// So many cheap commands come first.
    pub(super) cheap_first: u64,
    /// Unless this is 0, the commands change to a new kind after every so many.
    pub(super) per_kind: u64,
    /// The most unanswered commands.
    pub(super) depth: u64,
    /// The time between an answer and the next command.
    pub(super) pause_us: u64,
}

impl Traffic {
    pub(super) const fn new(count: u64, cost_us: u64, depth: u64) -> Self {
        Self { count, cost_us, one_in: 1, cheap_first: 0, per_kind: 0, depth, pause_us: 0 }
    }

    pub(super) const fn with_pause(self, pause_us: u64) -> Self {
        Self { pause_us, ..self }
    }
}

#[derive(Default)]
struct Session {
    /// Its count is that of the commands which are still to be sent.
    traffic: Traffic,
    next_at: Nanos,
    unanswered: VecDeque<Nanos>,
    answered_at: Nanos,
    longest_wait_ns: u64,
}

/// A cluster without faults, and one session for each of its clients.
pub(super) struct Sessions {
    world: World,
    all: Vec<Session>,
    random: Prng,
    timed_from: Nanos,
    /// Commands of different costs begin with different bytes, as the variants of a typed service do.
    /// Otherwise each begins with a counter.
    pub(super) has_kinds: bool,
}

impl Sessions {
    /// Starts the cluster and opens the sessions. Each datagram takes `delay_us`.
    pub(super) fn open(seed: u64, nodes: usize, delay_us: u64, count: usize) -> Self {
        let mut plan = Plan::fixed(seed, nodes);
        plan.clients = count;
        // The clients send nothing by themselves.
        plan.commands = 0;
        plan.think_ns = 1000 * STUCK_NS;
        plan.chaos_ns = 1000 * STUCK_NS;
        plan.in_flight = SESSION_IN_FLIGHT_MAX;
        plan.command_bytes_max = 16;
        plan.delay_ns.0 = delay_us * Nanos::MICROSECOND;
        plan.heartbeat_ns = 50 * Nanos::MILLISECOND;
        plan.leader_timeout_ns = 2 * Nanos::SECOND;
        plan.load.states_costs = true;
        plan.load.times_each_entry = false;
        plan.load.sessions_max = 2 * count;
        plan.load.reply_bytes_total = 4 << 20;
        plan.load.session_reply_bytes = 256 << 10;
        let mut world = World::new(&plan, false);
        world.begin();
        let all = (0..count).map(|_| Session::default()).collect();
        let random = plan.random("mixed-costs");
        let mut opened = Self { world, all, random, timed_from: Nanos(u64::MAX), has_kinds: false };
        opened.until(|it| it.world.clients.iter().all(|it| it.state() == ClientState::Open));
        opened
    }

    pub(super) const fn now(&self) -> Nanos {
        self.world.now
    }

    /// Replaces what a session sends.
    pub(super) fn start(&mut self, session: usize, traffic: Traffic) {
        self.all[session].traffic = traffic;
        self.all[session].next_at = self.now();
        self.serve(session);
    }

    /// Whether all of a session's traffic is answered.
    pub(super) fn is_done(&self, session: usize) -> bool {
        let session = &self.all[session];
        session.traffic.count == 0 && session.unanswered.is_empty()
    }

    /// A command waits from when it is sent, or from the answer before it if that is later.
    pub(super) fn longest_wait_ns(&self, session: usize) -> u64 {
        self.all[session].longest_wait_ns
    }

    /// Times the waits that begin from now on.
    pub(super) const fn begin_timing(&mut self) {
        self.timed_from = self.now();
    }

    pub(super) fn run(&mut self, ns: u64) {
        let end = self.now().plus(ns);
        self.until(|it| it.now() >= end);
    }

    /// Runs until each wait that has begun is over.
    pub(super) fn finish_waits(&mut self) {
        let now = self.now();
        let is_over = |it: &Session| it.unanswered.is_empty() || it.answered_at > now;
        self.until(|it| it.all.iter().all(is_over));
    }

    pub(super) fn until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let end = self.now().plus(STUCK_NS);
        while !is_done(self) {
            assert!(self.now() < end, "the cluster is stuck");
            self.world.play().expect("no checker objects");
            (0..self.all.len()).for_each(|session| self.serve(session));
        }
    }

    /// Notes a session's new answers, and sends what is due.
    fn serve(&mut self, number: usize) {
        let now = self.world.now;
        let session = &mut self.all[number];
        let client = &mut self.world.clients[number];
        while session.unanswered.len() as u64 > client.unanswered() {
            let sent_at = session.unanswered.pop_front().expect("it is not empty");
            let since = sent_at.max(session.answered_at);
            if since >= self.timed_from {
                session.longest_wait_ns = session.longest_wait_ns.max(now.since(since));
            }
            session.answered_at = now;
            session.next_at = now.plus(session.traffic.pause_us * Nanos::MICROSECOND);
        }
        let traffic = &mut session.traffic;
        let count = traffic.count.min(traffic.depth.saturating_sub(client.unanswered()));
        if count == 0 {
            return;
        }
        if now < session.next_at {
            if client.wake_at > session.next_at {
                self.world.wake_client(number, session.next_at);
            }
            return;
        }
        assert_eq!(client.lives, 1, "the session has lasted");
        for sent in 0..count {
            let is_costly = self.random.below(traffic.one_in) == 0 && traffic.cheap_first == 0;
            traffic.cheap_first = traffic.cheap_first.saturating_sub(1);
            let cost_us = if is_costly { traffic.cost_us } else { CHEAP_US };
            let group = (traffic.count - sent - 1).checked_div(traffic.per_kind);
            let kind = group.map_or(cost_us.ilog2() as u8, |group| FIRST_GROUP_KIND + group as u8);
            let kind = self.has_kinds.then_some(kind);
            assert!(client.send_new(now, &self.world.plan, cost_us, kind), "the library has room");
            session.unanswered.push_back(now);
        }
        traffic.count -= count;
        client.library.flush(client.clock.local(now));
        self.world.transmit(Endpoint::Client(number));
        // The library has a new deadline.
        self.world.wake_client(number, now);
    }
}
