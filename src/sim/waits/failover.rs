//! The rows of the failover: the longest wait of a client when its leader crashes, stalls or hands over.

use std::fmt;

use super::table::{self, Row};
use super::{MS, fault, run_until};
use crate::faults::{Fault, Strike};
use crate::workload::client::SimClient;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::types::Nanos;

const ROWS: u64 = 24;
/// Elections draw their delays, so a row is the mean of several runs.
const RUNS: u64 = 8;
/// The pre-vote, the vote, the divergence search, the term start, and the client's hello and command,
/// whose commit takes one more.
const ROUND_TRIPS: u64 = 7;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The host is lost, so the followers get no hint.
    LostHost,
    /// The process ends, and its host says so.
    Crash,
    Stall,
    HandOver,
}

struct SetUp {
    seed: u64,
    nodes: usize,
    cause: Cause,
    /// Between any two hosts, also the clients'.
    round_trip_ns: u64,
    /// In parts per million.
    loss: u64,
    is_multicast: bool,
}

impl SetUp {
    fn draw(seed: u64) -> Self {
        let dice = Plan::fixed(seed, 3);
        let causes = [Cause::LostHost, Cause::Crash, Cause::Stall, Cause::HandOver];
        Self {
            seed,
            nodes: dice.pick("nodes", &[3, 5]),
            cause: causes[seed as usize % causes.len()],
            round_trip_ns: dice.pick("round-trip", &[MS / 10, 2 * MS, 20 * MS, 80 * MS, 200 * MS]),
            loss: dice.pick("loss", &[0, 5_000, 20_000]),
            is_multicast: dice.chance("multicast", 50),
        }
    }

    fn leader_timeout_ns(&self) -> u64 {
        (6 * self.round_trip_ns).max(150 * MS)
    }

    fn plan(&self, run: u64) -> Plan {
        Plan {
            clients: 2,
            commands: u64::MAX / 2,
            think_ns: self.leader_timeout_ns() / 15,
            delay_ns: (self.round_trip_ns / 2, 10 * Nanos::MICROSECOND),
            loss: self.loss,
            multicast: self.is_multicast,
            crash_hints: self.cause == Cause::Crash,
            leader_timeout_ns: self.leader_timeout_ns(),
            heartbeat_ns: self.leader_timeout_ns() / 15,
            chaos_ns: 3600 * Nanos::SECOND,
            ..Plan::fixed(self.seed * RUNS + run, self.nodes)
        }
    }

    fn wait_ns(&self, run: u64) -> u64 {
        let timeout_ns = self.leader_timeout_ns();
        let mut world = World::new(&self.plan(run), false);
        world.begin();
        while world.clients.iter().any(|client| client.answered < 20) {
            let next = world.now.plus(timeout_ns);
            assert!(next.0 < 100 * timeout_ns, "the cluster does not serve: {self}");
            run_until(&mut world, next);
        }
        let leader = world.leader().expect("the cluster serves");
        let began = world.now;
        let observed_ns = 8 * timeout_ns;
        world.pace.longest_wait_ns = 0;
        world.strike(&match self.cause {
            Cause::LostHost | Cause::Crash => fault(Fault::Crash, leader, observed_ns),
            Cause::Stall => fault(Fault::Pause, leader, observed_ns),
            Cause::HandOver => {
                Strike { other: (leader + 1) % self.nodes, ..fault(Fault::HandOver, leader, 0) }
            }
        });
        run_until(&mut world, began.plus(observed_ns));
        let unanswered = world.clients.iter().filter_map(SimClient::waits_since);
        unanswered.map(|since| world.now.since(since)).fold(world.pace.longest_wait_ns, u64::max)
    }

    fn row(&self) -> Row {
        let noticed_ns = match self.cause {
            Cause::LostHost | Cause::Stall => self.leader_timeout_ns(),
            Cause::Crash => 2 * self.leader_timeout_ns() / 15,
            Cause::HandOver => 0,
        };
        let least_ms = (noticed_ns + ROUND_TRIPS * self.round_trip_ns) / MS;
        let total_ns: u64 = (0..RUNS).map(|run| self.wait_ns(run)).sum();
        Row {
            set_up: self.to_string(),
            least_ms,
            goal_ms: 2 * least_ms + 100,
            wait_ms: total_ns / RUNS / MS,
        }
    }
}

impl fmt::Display for SetUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {} nodes, {} ms, {} % loss, {}; {}",
            self.seed,
            self.nodes,
            self.round_trip_ns as f64 / MS as f64,
            self.loss as f64 / 10_000.0,
            if self.is_multicast { "multicast" } else { "unicast" },
            match self.cause {
                Cause::LostHost => "the leader's host is lost",
                Cause::Crash => "the leader's process crashes",
                Cause::Stall => "the leader stalls",
                Cause::HandOver => "the leader hands over",
            }
        )
    }
}

#[test]
fn failover_is_as_quick_as_recorded() {
    let rows: Vec<_> = (0..ROWS).map(|seed| SetUp::draw(seed).row()).collect();
    table::check("failover", &rows);
}
