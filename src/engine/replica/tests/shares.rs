//! Sessions whose commands cost different times share a slow service.

use core::cell::{Cell, RefCell};
use std::collections::VecDeque;

use super::Faults;
use super::client_rig::{Library, Rig, Route, Start};
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::frame::run;
use quorate_base::types::{Nanos, Position};
use quorate_client::{ClientState, Outcome};
use quorate_transport::channel::message::RequestKind;
use quorate_transport::stream::datagram::{DatagramHeader, DatagramKind};

const MS: u64 = Nanos::MILLISECOND;
const CHEAP: u64 = 0;

thread_local! {
    /// What passes before each of the next readings of the clock, ns.
    static DELAYS: RefCell<VecDeque<u64>> = const { RefCell::new(VecDeque::new()) };
    static SPENT_NS: Cell<u64> = const { Cell::new(0) };
}

fn clock() -> Nanos {
    SPENT_NS.set(SPENT_NS.get() + DELAYS.with_borrow_mut(VecDeque::pop_front).unwrap_or(0));
    Nanos(SPENT_NS.get())
}

/// A cluster on whose leader each command takes the nanoseconds that it states.
struct Costed {
    rig: Rig,
    /// For each user, the cost of its commands and how many it keeps unanswered.
    loads: Vec<(u64, usize)>,
    sent: Vec<usize>,
}

impl Costed {
    fn new(route: Route, loads: &[(u64, usize)]) -> Self {
        let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
        for _ in loads {
            rig.connect(route, Start::Open);
        }
        rig.world.nodes[0].core.time_batches(clock, true);
        Self { rig, loads: loads.to_vec(), sent: vec![0; loads.len()] }
    }

    fn send(&mut self, user: usize, cost_ns: u64, count: usize) {
        (0..count).for_each(|_| _ = self.rig.users[user].send(&cost_ns.to_le_bytes()));
        self.sent[user] += count;
    }

    fn answered(&self, user: usize) -> usize {
        self.rig.users[user].outcomes.len()
    }

    fn step(&mut self) {
        for (user, (cost_ns, depth)) in self.loads.clone().into_iter().enumerate() {
            self.send(user, cost_ns, (self.answered(user) + depth).saturating_sub(self.sent[user]));
        }
        let core = &self.rig.world.nodes[0].core;
        // The first reading begins the batch.
        let mut delays = VecDeque::from([0]);
        for (_, header, payload) in core.log.frames(core.applied.0, Position(u64::MAX)).take(50) {
            let mut commands = run::commands(&header, payload);
            for entry in header.first_sequence().0..=header.sequence().0 {
                let cost = commands.next().and_then(|(_, bytes)| bytes.try_into().ok());
                if entry > core.state.sequence().0 {
                    delays.push_back(cost.map_or(0, u64::from_le_bytes));
                }
            }
        }
        DELAYS.set(delays);
        SPENT_NS.set(0);
        self.rig.step();
        // The rig's own step is half a millisecond.
        self.rig.world.now = self.rig.world.now.plus(SPENT_NS.get().saturating_sub(MS / 2));
    }

    /// Returns the time that it took, in milliseconds.
    #[track_caller]
    fn until(&mut self, done: impl Fn(&Self) -> bool) -> u64 {
        let start = self.rig.world.now;
        while !done(self) {
            assert!(self.rig.world.now.since(start) < 10 * Nanos::SECOND);
            self.step();
        }
        self.rig.world.now.since(start) / MS
    }

    fn run(&mut self, milliseconds: u64) {
        let end = self.rig.world.now.plus(milliseconds * MS);
        self.until(|it| it.rig.world.now >= end);
    }

    /// Sends a burst, and returns the milliseconds until all of it is answered.
    #[track_caller]
    fn burst(&mut self, user: usize, cost_ns: u64, count: usize) -> u64 {
        self.send(user, cost_ns, count);
        self.until(|it| it.answered(user) == it.sent[user])
    }

    fn is_overloaded(&self) -> bool {
        self.rig.world.nodes[0].core.is_overloaded()
    }
}

#[test]
fn cheap_burst_passes_many_slow_sessions() {
    for route in [Route::Own, Route::Gateway] {
        let mut loads = vec![(2 * MS, 1); 21];
        loads[0] = (CHEAP, 0);
        let mut costed = Costed::new(route, &loads);
        costed.run(300);
        assert!(costed.is_overloaded());
        // One round of the slow sessions takes 40 ms. The first burst also shows what its commands cost.
        let took_ms = [(); 2].map(|()| costed.burst(0, CHEAP, 200));
        assert!(took_ms[0] < 120 && took_ms[1] < 40, "{route:?}: {took_ms:?}");
    }
}

#[test]
fn slow_batch_of_a_session_that_was_cheap_delays_others_by_a_few_commands() {
    for route in [Route::Own, Route::Gateway] {
        for (bursts, count) in [(60, 1), (1, 200)] {
            let mut costed = Costed::new(route, &[(CHEAP, 0), (CHEAP, 0), (2 * MS, 1)]);
            costed.run(100);
            (0..bursts).for_each(|_| _ = costed.burst(0, CHEAP, count));
            costed.run(1100);
            costed.send(0, 20 * MS, 100);
            costed.run(5);
            let took_ms = costed.burst(1, CHEAP, 1);
            assert!(took_ms < 250, "{route:?}, {count}: {took_ms}");
        }
    }
}

#[test]
fn slow_batch_straight_after_a_cheap_burst_enters_the_log_only_about_twice_as_deep() {
    let mut costed = Costed::new(Route::Own, &[(CHEAP, 0), (CHEAP, 0), (2 * MS, 1)]);
    costed.run(100);
    costed.burst(0, CHEAP, 30);
    costed.send(0, 2 * MS, 250);
    costed.run(30);
    let took_ms = costed.burst(1, CHEAP, 1);
    assert!(took_ms < 150, "{took_ms}");
}

#[test]
fn cheap_commands_after_slow_ones_wait_for_one_round_and_the_last_of_those() {
    let mut loads = vec![(2 * MS, 1); 21];
    loads[0] = (CHEAP, 0);
    let mut costed = Costed::new(Route::Own, &loads);
    costed.run(300);
    (0..2).for_each(|_| _ = costed.burst(0, 40 * MS, 1));
    let took_ms = [1, 200].map(|count| costed.burst(0, CHEAP, count));
    // The bound leaves out the work in the log, and the sessions that are level with this one.
    assert!(took_ms[0] < 2 * (20 * 5 + 40) && took_ms[1] < 400, "{took_ms:?}");
}

#[test]
fn session_gets_its_share_beside_much_slower_commands() {
    let mut costed = Costed::new(Route::Own, &[(MS, 64), (20 * MS, 64)]);
    costed.until(|it| it.answered(1) >= 70);
    let before = [0, 1].map(|user| costed.answered(user));
    costed.run(2000);
    let used_ms = [costed.answered(0) - before[0], 20 * (costed.answered(1) - before[1])];
    assert!(used_ms.iter().all(|ms| (850..1150).contains(ms)), "{used_ms:?}");
}

#[test]
fn idle_service_takes_a_cheap_burst_at_once_and_a_slow_one_in_turns() {
    let mut costed = Costed::new(Route::Own, &[(CHEAP, 0), (2 * MS, 0)]);
    costed.burst(0, CHEAP, 2000);
    costed.burst(1, 2 * MS, 30);
    // This one goes through the slow start.
    costed.burst(0, CHEAP, 200);
    for (user, cost_ns, expected) in [(0, CHEAP, 200..=200), (1, 2 * MS, 1..=20)] {
        costed.run(100);
        let tail = |it: &Costed| it.rig.world.nodes[0].core.log.tail().sequence.0;
        let before = tail(&costed);
        costed.send(user, cost_ns, 200);
        costed.until(|it| tail(it) > before);
        assert!(expected.contains(&(tail(&costed) - before)), "{}", tail(&costed) - before);
    }
}

#[test]
fn many_records_of_the_engine_do_not_let_a_new_sessions_backlog_in() {
    let mut costed = Costed::new(Route::Own, &[(CHEAP, 0); 2]);
    costed.run(5);
    for _ in 0..30 {
        costed.burst(0, 2 * MS, 1);
    }
    costed.rig.world.append(300, 32);
    costed.run(100);
    let tail = |it: &Costed| it.rig.world.nodes[0].core.log.tail().sequence.0;
    let before = tail(&costed);
    costed.send(1, 2 * MS, 200);
    costed.until(|it| tail(it) > before);
    assert!(tail(&costed) - before <= 20, "{}", tail(&costed) - before);
}

#[test]
fn many_cheap_commands_do_not_let_a_slow_backlog_in() {
    let mut costed = Costed::new(Route::Own, &[(CHEAP, 0), (2 * MS, 1)]);
    costed.run(50);
    costed.loads[1].1 = 500;
    for _ in 0..4 {
        costed.run(5);
        let took_ms = costed.burst(0, CHEAP, 3000);
        assert!(took_ms < 200, "{took_ms}");
    }
}

#[test]
fn standby_takes_over_a_session_that_waits_for_its_turn() {
    for route in [Route::Own, Route::Gateway] {
        let mut costed = Costed::new(route, &[(5 * MS, 1)]);
        costed.run(100);
        costed.loads[0].1 = 250;
        costed.run(100);
        assert!(costed.is_overloaded());
        costed.loads[0].1 = 0;
        let standby = costed.rig.add(route, Start::TakeOver(costed.rig.users[0].ticket()));
        costed.sent.push(0);
        costed.until(|it| it.rig.users[standby].state() == ClientState::Open);
        costed.burst(standby, 5 * MS, 20);
        assert_eq!(costed.rig.users[standby].outcomes, [Outcome::Applied; 20]);
    }
}

#[test]
fn request_that_closes_its_channel_in_its_turn_ends_only_its_session() {
    let mut costed = Costed::new(Route::Own, &[(5 * MS, 1), (5 * MS, 0)]);
    costed.run(100);
    costed.loads[0].1 = 250;
    costed.run(100);
    let session = costed.rig.users[1].ticket().session();
    let Library::Own(client) = &mut costed.rig.users[1].library else { unreachable!() };
    // The batch must wait, and the request after it is read in the same session's next turn.
    client.send_batch(&[b"first"]).unwrap();
    client.send(b"marked").unwrap();
    client.flush(costed.rig.world.now);
    let mut spoilt = 0;
    for (.., bytes) in &mut costed.rig.world.wire.borrow_mut().flying {
        let is_data =
            bytes[core::mem::offset_of!(DatagramHeader, kind)] == DatagramKind::Data as u8;
        if let Some(payload) = bytes.windows(6).position(|it| it == b"marked").filter(|_| is_data) {
            let header = payload - size_of::<quorate_transport::channel::message::RequestHeader>();
            let kind = header + size_of::<u32>();
            assert_eq!(bytes[kind], RequestKind::Command as u8);
            bytes[kind] = u8::MAX;
            spoilt += 1;
        }
    }
    assert_eq!(spoilt, 1);
    costed.rig.users[1].paused = true;
    costed.until(|it| it.rig.world.nodes[0].core.state.sessions().info(session).is_none());
    let before = costed.answered(0);
    costed.until(|it| it.answered(0) > before + 10);
}
