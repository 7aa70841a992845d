//! The overload phase, which some runs with snapshots enter after they have converged. The clients
//! send more than one node can replay. Then that node's replay hangs.
//!
//! # Invariants
//!
//! * `backlog`: the leader slows down enough to keep the node's backlog bounded, and drops the limit
//!   once the replay makes no more progress.

use core::sync::atomic::Ordering::{Acquire, Relaxed};

use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::host::machine::Process;
use crate::world::World;
use quorate_base::types::{Nanos, Position};
use quorate_control::monitor::backlog::{BacklogPolicy, ReplayProgress};

const MIB: u64 = 1 << 20;
/// The speed of the slow replay. A slower node would not be allowed to slow the cluster.
const REPLAY_BYTES_PER_SECOND: u64 = MIB + MIB / 8;
/// `snapshot.backlog_bytes`.
const TARGET_BYTES: u64 = MIB / 4;
/// The limit reaches the leader late, and takes a while to bring the backlog back to its target.
const BACKLOG_BYTES_MAX: u64 = TARGET_BYTES + MIB;
/// A burst can exceed that bound before the limit is in force. After this time, such a backlog must not grow.
const REACTION_NS: u64 = 400 * Nanos::MILLISECOND;
const LOAD_NS: u64 = 3 * Nanos::SECOND;
/// A measured speed lapses after a second, and a limit after another.
const LAPSE_NS: u64 = 2500 * Nanos::MILLISECOND;

/// The replay of the slow node.
#[derive(Debug)]
pub(crate) struct SlowReplay {
    policy: BacklogPolicy,
    progress: ReplayProgress,
    /// How far the snapshotter has replayed, and until when that work is paid for.
    pub(crate) goal: Position,
    paid_at: Nanos,
    hangs: bool,
    /// When the backlog first passed its target under this leader.
    overrun_at: Option<Nanos>,
    leader: Option<usize>,
    allowed_bytes: u64,
}

impl SlowReplay {
    /// Works off the snapshotter's last step, which itself took no time. Returns whether the next
    /// step may begin.
    pub(crate) fn is_ready(&mut self, local: Nanos) -> bool {
        if self.hangs {
            return false;
        }
        let from = self.progress.replayed;
        let bytes = local.since(self.paid_at) * REPLAY_BYTES_PER_SECOND / Nanos::SECOND;
        let to = self.goal.min(from.plus(bytes));
        let took_ns = to.0.saturating_sub(from.0) * Nanos::SECOND / REPLAY_BYTES_PER_SECOND;
        self.progress.stepped(self.paid_at, self.paid_at.plus(took_ns), from, to);
        self.paid_at = local;
        to == self.goal
    }

    fn is_bounded(&mut self, now: Nanos, backlog: u64, leader: Option<usize>) -> bool {
        // A new leader learns of the limit only when the node repeats it.
        if core::mem::replace(&mut self.leader, leader) != leader {
            self.overrun_at = None;
        }
        if backlog > TARGET_BYTES && now.since(*self.overrun_at.get_or_insert(now)) < REACTION_NS {
            self.allowed_bytes = self.allowed_bytes.max(backlog);
        }
        backlog <= self.allowed_bytes
    }
}

impl Process {
    fn slow_replay(&self) -> Option<(&SlowReplay, Position)> {
        let (slow, words) = (self.worker.as_ref()?.slow.as_ref()?, self.shared.words());
        Some((slow, Position(words.applied.load(Acquire).min(words.durable.load(Acquire)))))
    }

    /// The log rate that this node's snapshots ask for.
    pub(crate) fn backlog_limit(&self) -> Option<u64> {
        let (slow, end) = self.slow_replay()?;
        slow.progress.limit(self.cycle_at, &slow.policy, end)
    }
}

impl World {
    /// Begins the phase, on a network that loses nothing.
    pub(crate) fn begin_overload(&mut self) -> Result<(), Violation> {
        self.paths.heal();
        let node = self.nemesis.random.below(self.plan.nodes as u64) as usize;
        let policy = BacklogPolicy::new(self.plan.retention_bytes, TARGET_BYTES);
        let local = self.machines[node].clock.local(self.now);
        // A node that waits to repeat a failed snapshot rightly sets no limit.
        let worker = self.process(node).worker.as_mut().filter(|worker| !worker.has_failed);
        let Some(worker) = worker else { return Ok(()) };
        let goal = worker.snapshotter.replayed();
        let progress = ReplayProgress { replayed: goal, ..ReplayProgress::default() };
        worker.slow = Some(SlowReplay {
            policy,
            progress,
            goal,
            paid_at: local,
            hangs: false,
            overrun_at: None,
            leader: None,
            allowed_bytes: BACKLOG_BYTES_MAX,
        });
        (self.plan.loss, self.plan.corrupt, self.plan.detour) = (0, 0, (0, 1));
        self.plan.command_bytes_max = 8000;
        self.plan.load.cost_ns.fill(0);
        self.plan.think_ns = self.plan.clients as u64 * Nanos::MILLISECOND;
        self.clients.iter_mut().for_each(|client| client.budget += 1 << 20);
        self.enter(Phase::Overloaded { node, since: self.now })
    }

    /// Checks the backlog while the load lasts, and the limits after the replay has hung.
    pub(crate) fn see_overload(&mut self, node: usize, since: Nanos) -> Result<(), Violation> {
        let passed_ns = self.now.since(since);
        // A crash from the fault phase may still have been pending.
        let slow = self.machines[node].process.as_ref().and_then(Process::slow_replay);
        let Some((slow, end)) = slow else {
            self.phase = Phase::Over;
            return Ok(());
        };
        let backlog = slow.policy.backlog(slow.progress.replayed, end);
        let now = self.now;
        let leader = self.leader();
        let worker = self.process(node).worker.as_mut();
        let slow = worker.and_then(|it| it.slow.as_mut()).expect("it was just found");
        if passed_ns < LOAD_NS && !slow.is_bounded(now, backlog, leader) {
            let text = format!("the snapshots of node {node} are {backlog} bytes behind");
            return Err(Violation::new("backlog", text));
        }
        if passed_ns >= LOAD_NS {
            slow.hangs = true;
            self.clients.iter_mut().for_each(|client| client.budget = 0);
        }
        if passed_ns < LOAD_NS + LAPSE_NS {
            return self.look_again(Nanos(u64::MAX), self.phase);
        }
        self.phase = Phase::Over;
        let mut processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        if processes.any(|process| process.shared.words().intake_limit.load(Relaxed) != 0) {
            let text = format!("node {node} still limits the log, although its replay hangs");
            return Err(Violation::new("backlog", text));
        }
        Ok(())
    }
}
