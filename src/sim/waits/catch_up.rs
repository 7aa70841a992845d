//! The rows of the catch-up. One of three voters is behind a link of its own, and is away while the log
//! grows. The wait lasts from its return until it is level, or until commits go on if they need it.

use std::collections::VecDeque;
use std::fmt;

use super::table::{self, Row};
use super::{MS, fault, run_until};
use crate::faults::Fault;
use crate::features::Feature;
use crate::world::World;
use crate::world::narrow::{LinkShape, NarrowLink};
use crate::world::plan::{MILLION, Plan};
use quorate_base::limits::CATCH_UP_BYTES_PER_SECOND_DEFAULT;
use quorate_base::types::{Nanos, Position};
use quorate_replica::RoleState;

const ROWS: u64 = 120;
const KIB: u64 = 1024;
const LEADER: usize = 0;
const NEAR: usize = 1;
const FAR: usize = 2;
/// The fastest growth of the log that is cheap to simulate, in bytes a second.
const GROWTH_MAX: u64 = 600_000;
/// The time in which the cluster starts, and the member learns its link.
pub(super) const START_NS: u64 = 6 * Nanos::SECOND;
pub(super) const LOOK_NS: u64 = 5 * MS;
/// The share of a link that is left after the headers and the heartbeats.
pub(super) const PAYLOAD_PERCENT: u64 = 88;
/// A row ends at this multiple of its goal, if the member has not caught up by then.
pub(super) const PATIENCE: u64 = 4;

/// Which node fails when the member returns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Failure {
    None,
    Follower,
    Leader,
}

struct SetUp {
    seed: u64,
    link: LinkShape,
    /// In bytes a second.
    growth: u64,
    window_bytes: u64,
    /// The rate limit of the catch-up's source, in bytes a second.
    limit: u64,
    is_multicast: bool,
    outage_ns: u64,
    /// The member's process is down during the outage. Otherwise its link is.
    restarts: bool,
    /// Retention deletes what the member lacks.
    needs_snapshot: bool,
    failure: Failure,
}

impl SetUp {
    fn draw(seed: u64) -> Self {
        let dice = Plan::fixed(seed, 3);
        let kbit = dice.pick("bandwidth", &[500, 2_000, 5_000, 20_000, 100_000, 10_000_000]);
        let link = LinkShape {
            bytes_per_second: kbit * 125,
            round_trip_ns: dice.pick("round-trip", &[MS / 10, 2 * MS, 20 * MS, 80 * MS, 200 * MS]),
            loss: dice.pick("loss", &[0, 1_000, 5_000, 20_000]),
            queue_ns: dice.pick("queue", &[30, 100]) * MS,
        };
        let percent = dice.pick("load", &[5, 20, 40, 60]);
        let growth = (link.bytes_per_second * percent / 100).min(GROWTH_MAX);
        let outage_ns = dice.pick("outage", &[1, 3, 10, 20]) * Nanos::SECOND;
        // An operator gives a distant link a window that covers several round trips.
        let window_min = (8 * growth * link.round_trip_ns / Nanos::SECOND).next_power_of_two();
        let window_bytes = (dice.pick("window", &[128, 1024, 4096, 4096]) * KIB).max(window_min);
        let outlasts_retention = growth * outage_ns / Nanos::SECOND > 12 * window_bytes;
        let default = CATCH_UP_BYTES_PER_SECOND_DEFAULT;
        Self {
            seed,
            link,
            growth,
            window_bytes,
            limit: dice.pick("limit", &[128 * KIB, default]),
            is_multicast: dice.chance("multicast", 15),
            outage_ns,
            restarts: dice.chance("restart", 50),
            needs_snapshot: outlasts_retention && dice.chance("snapshot", 50),
            failure: dice.pick(
                "failure",
                &[Failure::None, Failure::None, Failure::Follower, Failure::Leader],
            ),
        }
    }

    /// The default timeout suits a fast local network only.
    const fn leader_timeout_ns(&self) -> u64 {
        let is_local = self.link.round_trip_ns <= 2 * MS && self.link.bytes_per_second > 10_000_000;
        if is_local { 150 * MS } else { Nanos::SECOND }
    }

    fn plan(&self) -> Plan {
        let command_bytes = (self.growth / 100).clamp(500, 3900);
        // A command's entry also has a header and the command's id.
        let entry_bytes = command_bytes + 72;
        Plan {
            clients: 1,
            commands: u64::MAX / 2,
            in_flight: 256,
            command_bytes_max: 2 * command_bytes as usize,
            think_ns: entry_bytes * Nanos::SECOND / self.growth,
            window_bytes: self.window_bytes,
            segment_bytes: 4 * self.window_bytes,
            retention_bytes: if self.needs_snapshot { self.window_bytes } else { 0 },
            catch_up_bytes_per_second: self.limit,
            multicast: self.is_multicast,
            priorities: vec![3, 2, 1],
            leader_timeout_ns: self.leader_timeout_ns(),
            heartbeat_ns: self.leader_timeout_ns() / 15,
            chaos_ns: 3600 * Nanos::SECOND,
            features: [Feature::NarrowLink].into_iter().collect(),
            ..Plan::fixed(self.seed, 3)
        }
    }

    /// The time in which the link, if it were used fully, would carry what the member lacks.
    fn least_ns(&self) -> u64 {
        let missed = self.growth * self.outage_ns / Nanos::SECOND;
        // A snapshot comes with the part of its segment that leads up to it.
        let lacked = if self.needs_snapshot { missed.min(4 * self.window_bytes) } else { missed };
        let carried = self.link.bytes_per_second * PAYLOAD_PERCENT / 100;
        let carried = carried * (MILLION - self.link.loss) / MILLION;
        let is_in_memory = missed < 2 * self.window_bytes;
        let gain = match self.failure {
            Failure::None if is_in_memory => carried - self.growth,
            // The operator has chosen the limit, and the source adds twice the growth to it.
            Failure::None => (carried - self.growth).min(self.limit + self.growth),
            Failure::Follower | Failure::Leader => carried,
        };
        let election_ns =
            if self.failure == Failure::Leader { self.leader_timeout_ns() } else { 0 };
        election_ns + 2 * self.link.round_trip_ns + lacked * Nanos::SECOND / gain
    }

    /// Runs the cluster until the outage ends.
    fn world_at_return(&self) -> World {
        let plan = self.plan();
        let mut world = World::new(&plan, false);
        world.paths.narrow = NarrowLink::of(&plan, FAR..FAR + 1, self.link);
        world.clients[0].queries = false;
        world.begin();
        run_until(&mut world, Nanos(START_NS / 2));
        // The first election prefers the longest log to the highest priority.
        if world.leader() != Some(LEADER) {
            world.strike(&fault(Fault::HandOver, LEADER, 0));
        }
        run_until(&mut world, Nanos(START_NS));
        assert_eq!(world.leader(), Some(LEADER), "{self}");
        let outage = if self.restarts { Fault::Crash } else { Fault::Isolate };
        world.strike(&fault(outage, FAR, self.outage_ns));
        let end = world.now.plus(self.outage_ns);
        run_until(&mut world, end);
        world
    }

    fn row(&self) -> Row {
        let least_ns = self.least_ns();
        let goal_ns = 2 * least_ns + 3 * Nanos::SECOND;
        let mut world = self.world_at_return();
        let returned = world.now;
        for node in [LEADER, NEAR] {
            if let Some(worker) = &mut world.process(node).worker {
                worker.keeps_log = true;
            }
        }
        let tail = world.process(LEADER).core.observe().tail.position;
        match self.failure {
            Failure::None => {}
            Failure::Follower => world.crash(NEAR),
            Failure::Leader => world.crash(LEADER),
        }
        // The commit positions of the time in which an entry reaches the member, with one repair.
        let mut commits = VecDeque::new();
        let recent = (2 * self.link.round_trip_ns + 200 * MS) / LOOK_NS;
        while world.now.since(returned) < PATIENCE * goal_ns {
            let next = world.now.plus(LOOK_NS);
            run_until(&mut world, next);
            let commit = highest_commit(&world);
            commits.push_back(commit);
            if commits.len() as u64 > recent {
                commits.pop_front();
            }
            let is_over = match self.failure {
                Failure::None => follows_at(&world, FAR, commits[0]),
                Failure::Follower | Failure::Leader => commit > tail,
            };
            if is_over {
                break;
            }
        }
        Row {
            set_up: self.to_string(),
            least_ms: least_ns / MS,
            goal_ms: goal_ns / MS,
            wait_ms: world.now.since(returned) / MS,
        }
    }
}

pub(super) fn highest_commit(world: &World) -> Position {
    let processes = world.machines.iter().filter_map(|machine| machine.process.as_ref());
    processes.map(|process| process.core.observe().commit.0).max().unwrap_or_default()
}

/// Whether the member takes the leader's stream, and has the log up to `position`.
pub(super) fn follows_at(world: &World, node: usize, position: Position) -> bool {
    let seen = world.machines[node].process.as_ref().map(|process| process.core.observe());
    seen.is_some_and(|seen| {
        seen.doing == RoleState::Follows { matched: true } && seen.tail.position >= position
    })
}

impl fmt::Display for SetUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {} kbit/s, {} ms, {} % loss, queue {} ms, {}; log {} kB/s, window {} KiB, limit {} KiB/s; {} for {} s",
            self.seed,
            self.link.bytes_per_second / 125,
            self.link.round_trip_ns as f64 / MS as f64,
            self.link.loss as f64 / 10_000.0,
            self.link.queue_ns / MS,
            if self.is_multicast { "multicast" } else { "unicast" },
            self.growth / 1000,
            self.window_bytes / KIB,
            self.limit / KIB,
            if self.restarts { "down" } else { "cut off" },
            self.outage_ns / Nanos::SECOND,
        )?;
        if self.needs_snapshot {
            f.write_str(", snapshot")?;
        }
        f.write_str(match self.failure {
            Failure::None => "; until level",
            Failure::Follower => "; pause after the other follower fails",
            Failure::Leader => "; pause after the leader fails",
        })
    }
}

#[test]
fn catch_up_is_as_quick_as_recorded() {
    let mut rows: Vec<_> = (0..ROWS).map(|seed| SetUp::draw(seed).row()).collect();
    rows.extend(super::sites::rows());
    table::check("catch-up", &rows);
}
