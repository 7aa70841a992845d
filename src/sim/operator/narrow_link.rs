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

pub(super) struct Trial {
    node: usize,
    /// The commit position when the member left.
    left_at: Position,
    /// The end and the start time of the current round, once the member is back.
    round: Option<(Position, Nanos)>,
    /// If the link is slow: the log that the member lacked when it returned.
    backlog: Option<u64>,
    /// The plan's values before the load began.
    think_ns: u64,
    command_bytes_max: usize,
}

impl World {
    pub(super) fn try_narrow_link(&mut self, waited_ns: u64) -> Result<bool, Violation> {
        let Some(Trial { node, left_at, round, backlog, .. }) = self.operator.link else {
            self.operator.link = self.begin_link_trial();
            return Ok(self.operator.link.is_none());
        };
        if backlog.is_none() {
            self.allow_commands(self.commands_per_look());
        } else if self.operator.random.below(4 * self.plan.clients as u64) == 0 {
            self.allow_commands(1);
        }
        let commit = self.highest_commit();
        let grown = commit.0.saturating_sub(left_at.0);
        let Some((goal, since)) = round else {
            // Beyond two windows the log is no longer in memory, and beyond twice the retention it is gone.
            let enough = (4 * self.plan.window_bytes).max(5 * self.plan.retention_bytes);
            let is_brief = self.plan.chance("brief-absence", 40);
            let enough = if is_brief { self.plan.window_bytes } else { enough };
            if grown > enough || waited_ns > AWAY_NS_MAX {
                self.paths.heal();
                if self.plan.retention_bytes > 0 && self.plan.far.0 > 0 {
                    self.plan.command_bytes_max /= FAR_LOAD_DIVISOR;
                }
                if self.plan.chance("slow-link", 35) {
                    self.paths.narrow.slow_down();
                    self.plan.command_bytes_max = SLOW_COMMAND_BYTES;
                    self.operator.link.as_mut().expect("the trial has begun").backlog = Some(grown);
                }
                self.begin_round(commit);
            }
            return Ok(false);
        };
        let process = self.machines[node].process.as_ref();
        if process.is_some_and(|it| it.core.observe().tail.position >= goal) {
            if self.now.since(since) <= ROUND_NS {
                self.coverage.hit("caught-up-under-load", 1);
                return Ok(self.end_link_trial());
            }
            self.begin_round(commit);
        }
        let needed_ns = MARGIN * self.paths.narrow.time_ns(grown);
        let backlog_ns = (MARGIN + 1) * self.paths.narrow.time_ns(backlog.unwrap_or(0));
        let is_late = waited_ns > DEADLINE_NS + backlog_ns;
        if is_late && needed_ns > waited_ns {
            self.coverage.hit("link-too-narrow", 1);
            return Ok(self.end_link_trial());
        }
        let what = format!("node {node} does not catch up with {grown} bytes");
        self.keep_waiting(is_late, "catches_up", &what)
    }

    fn begin_link_trial(&mut self) -> Option<Trial> {
        let leader = self.leader().filter(|_| self.plan.uses(Feature::NarrowLink))?;
        let voters = self.voters();
        let is_spare = |node: &usize| !voters.has(*node) || voters.count() > 2;
        let others = (0..self.plan.nodes).filter(|node| *node != leader && self.belongs(*node));
        let others: Vec<_> = others.filter(is_spare).collect();
        let node = *others.get(self.operator.random.below(others.len().max(1) as u64) as usize)?;
        self.paths.narrow.node = Some(node);
        self.isolate(node);
        for client in 0..self.plan.clients {
            self.clients[client].next_at = self.now;
            self.wake_client(client, self.now);
        }
        let bytes_max = 2 * LOOK_BYTES / (self.commands_per_look() as usize * self.plan.clients);
        Some(Trial {
            node,
            left_at: self.highest_commit(),
            round: None,
            backlog: None,
            think_ns: core::mem::replace(&mut self.plan.think_ns, THINK_NS),
            command_bytes_max: core::mem::replace(&mut self.plan.command_bytes_max, bytes_max),
        })
    }

    /// What each client may send until the chore runs again.
    fn commands_per_look(&self) -> u64 {
        4_u64.div_ceil(self.plan.clients as u64)
    }

    fn begin_round(&mut self, goal: Position) {
        self.operator.link.as_mut().expect("the trial has begun").round = Some((goal, self.now));
    }

    fn end_link_trial(&mut self) -> bool {
        let trial = self.operator.link.take().expect("the trial has begun");
        self.plan.think_ns = trial.think_ns;
        self.plan.command_bytes_max = trial.command_bytes_max;
        self.paths.narrow.node = None;
        self.allow_commands(0);
        true
    }

    fn highest_commit(&self) -> Position {
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        processes.map(|process| process.core.observe().commit.0).max().unwrap_or_default()
    }
}
