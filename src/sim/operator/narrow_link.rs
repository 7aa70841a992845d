//! After the faults, a member is away while the clients write. It returns over a link of limited
//! bandwidth, and the clients go on writing. In some runs that link has 500 kbit/s, and they write less.
//!
//! # Invariants
//!
//! * `catches_up`: a member whose link carries the log catches up while the log grows.
//!   It has caught up once it fetches what it lacks in a short round (Raft thesis §4.2.1).

use crate::check::Violation;
use crate::features::Feature;
use crate::world::World;
use quorate_base::types::{Nanos, Position};

/// The mean size of all commands between two runs of the chore, which makes 400 kB a second.
const LOOK_BYTES: usize = 8000;
const SLOW_COMMAND_BYTES: usize = 16;
/// A far member takes over a second to install a snapshot. Retention must keep the log of that time.
const FAR_LOAD_DIVISOR: usize = 8;
const THINK_NS: u64 = 3 * Nanos::MILLISECOND;
const AWAY_NS_MAX: u64 = 2 * Nanos::SECOND;
/// The longest round of a member that has caught up.
const ROUND_NS: u64 = Nanos::SECOND;
/// From the member's leaving. It allows for finding a source, and for a restart to install a snapshot.
const DEADLINE_NS: u64 = 10 * Nanos::SECOND;
/// The link carries the log if it is this many times as fast as the log grows.
const MARGIN: u64 = 3;

#[derive(Default)]
pub(super) struct NarrowLink {
    trial: Option<Trial>,
}

struct Trial {
    node: usize,
    /// The commit position when the member left.
    left_at: Position,
    /// The end and the start time of the current round, once the member is back.
    round: Option<(Position, Nanos)>,
    /// If the link is slow: the log that the member lacked when it returned.
    backlog: Option<u64>,
    /// The link has proved too narrow, so the load has ended. The member must be level after this wait.
    drained_ns: Option<u64>,
    /// The plan's values before the load began.
    think_ns: u64,
    command_bytes_max: usize,
}

impl NarrowLink {
    pub(super) fn try_narrow_link(
        &mut self,
        world: &mut World,
        waited_ns: u64,
    ) -> Result<bool, Violation> {
        let Some(Trial { node, left_at, round, backlog, .. }) = self.trial else {
            self.trial = begin_link_trial(world);
            return Ok(self.trial.is_none());
        };
        if let Some(drained_ns) = self.trial.as_ref().and_then(|trial| trial.drained_ns) {
            return self.await_drained_link(world, node, waited_ns > drained_ns);
        }
        if backlog.is_none() {
            world.allow_commands(commands_per_look(world));
        } else if world.operator.random.below(4 * world.plan.clients as u64) == 0 {
            world.allow_commands(1);
        }
        let commit = world.highest_commit();
        let grown = commit.0.saturating_sub(left_at.0);
        let Some((goal, since)) = round else {
            // Beyond two windows the log is no longer in memory, and beyond twice the retention it is gone.
            let enough = (4 * world.plan.window_bytes).max(5 * world.plan.retention_bytes);
            let is_brief = world.plan.chance("brief-absence", 40);
            let enough = if is_brief { world.plan.window_bytes } else { enough };
            if grown > enough || waited_ns > AWAY_NS_MAX {
                world.paths.heal();
                if world.plan.retention_bytes > 0 && world.plan.far.0 > 0 {
                    world.plan.command_bytes_max /= FAR_LOAD_DIVISOR;
                }
                if world.plan.chance("slow-link", 35) {
                    world.paths.narrow.slow_down();
                    world.plan.command_bytes_max = SLOW_COMMAND_BYTES;
                    self.trial.as_mut().expect("the trial has begun").backlog = Some(grown);
                }
                self.begin_round(world, commit);
            }
            return Ok(false);
        };
        let process = world.machines[node].process.as_ref();
        if process.is_some_and(|it| it.core.observe().tail.position >= goal) {
            if world.now.since(since) <= ROUND_NS {
                world.coverage.hit("caught-up-under-load", 1);
                return Ok(self.end_link_trial(world));
            }
            self.begin_round(world, commit);
        }
        let needed_ns = MARGIN * world.paths.narrow.time_ns(grown);
        let backlog_ns = (MARGIN + 1) * world.paths.narrow.time_ns(backlog.unwrap_or(0));
        let is_late = waited_ns > DEADLINE_NS + backlog_ns;
        if is_late && needed_ns > waited_ns {
            world.coverage.hit("link-too-narrow", 1);
            world.allow_commands(0);
            let trial = self.trial.as_mut().expect("the trial has begun");
            trial.drained_ns = Some(waited_ns + DEADLINE_NS + 2 * needed_ns);
            return Ok(false);
        }
        let what = format!("node {node} does not catch up with {grown} bytes");
        world.keep_waiting(is_late, "catches_up", &what)
    }

    /// The link stays until the member is level, because its frames would otherwise be overtaken.
    fn await_drained_link(
        &mut self,
        world: &mut World,
        node: usize,
        is_late: bool,
    ) -> Result<bool, Violation> {
        let commit = world.highest_commit();
        let process = world.machines[node].process.as_ref();
        if process.is_some_and(|it| it.core.observe().tail.position >= commit) {
            return Ok(self.end_link_trial(world));
        }
        world.keep_waiting(is_late, "catches_up", "a member does not catch up with an idle log")
    }

    fn begin_round(&mut self, world: &mut World, goal: Position) {
        self.trial.as_mut().expect("the trial has begun").round = Some((goal, world.now));
    }

    fn end_link_trial(&mut self, world: &mut World) -> bool {
        let trial = self.trial.take().expect("the trial has begun");
        world.plan.think_ns = trial.think_ns;
        world.plan.command_bytes_max = trial.command_bytes_max;
        world.paths.narrow.far = 0..0;
        world.paths.narrow.set_tcp_path(0, 0);
        world.allow_commands(0);
        true
    }
}

fn begin_link_trial(world: &mut World) -> Option<Trial> {
    let leader = world.leader().filter(|_| world.plan.uses(Feature::NarrowLink))?;
    let voters = world.voters();
    let is_spare = |node: &usize| !voters.has(*node) || voters.count() > 2;
    let others = (0..world.plan.nodes).filter(|node| *node != leader && world.belongs(*node));
    let others: Vec<_> = others.filter(is_spare).collect();
    let node = *others.get(world.operator.random.below(others.len().max(1) as u64) as usize)?;
    world.paths.narrow.far = node..node + 1;
    if world.plan.observers[node] {
        world.paths.narrow.set_tcp_path(2 * world.plan.far.0, world.plan.far.1);
    }
    world.isolate(node);
    for client in 0..world.plan.clients {
        world.clients[client].next_at = world.now;
        world.wake_client(client, world.now);
    }
    let bytes_max = 2 * LOOK_BYTES / (commands_per_look(world) as usize * world.plan.clients);
    Some(Trial {
        node,
        left_at: world.highest_commit(),
        round: None,
        backlog: None,
        drained_ns: None,
        think_ns: core::mem::replace(&mut world.plan.think_ns, THINK_NS),
        command_bytes_max: core::mem::replace(&mut world.plan.command_bytes_max, bytes_max),
    })
}

/// What each client may send until the chore runs again.
fn commands_per_look(world: &World) -> u64 {
    4_u64.div_ceil(world.plan.clients as u64)
}

impl World {
    pub(super) fn highest_commit(&self) -> Position {
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        processes.map(|process| process.core.observe().commit.0).max().unwrap_or_default()
    }
}
