//! `--kill-leader`: kills and restarts the leader's process repeatedly while the client sends.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use quorate_admin::status::{Role, Status, VoterStatus};
use quorate_base::prng::Prng;

use super::group::{ASK_INTERVAL, Group, PATIENCE};
use super::load::{Load, Source};
use super::{Args, check};
use crate::failure::Failure;

/// Minimum pause between kills. A random time up to as long is added, so that kills hit every phase of the heartbeat.
const PAUSE: Duration = Duration::from_millis(200);
/// Fewer voters than this have no leader while one is dead.
const VOTERS_TO_FAIL_OVER: usize = 3;

/// State shared by the sending thread and the thread that watches the nodes.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The client has connected, or has had a reply since the last kill.
    connected: AtomicBool,
    /// Kills so far.
    kills: AtomicUsize,
    /// The last kill is over.
    kills_done: AtomicBool,
    /// The watcher has failed.
    over: AtomicBool,
}

impl Progress {
    /// The client has a session, or an answer.
    pub(super) fn connect(&self) {
        self.connected.store(true, Ordering::Release);
    }
    /// Kills so far.
    pub(super) fn kills(&self) -> usize {
        self.kills.load(Ordering::Acquire)
    }
    /// Whether the last kill is over.
    pub(super) fn kills_done(&self) -> bool {
        self.kills_done.load(Ordering::Acquire)
    }
    /// Whether sending must end early.
    pub(super) fn is_over(&self) -> bool {
        self.over.load(Ordering::Acquire)
    }
}

/// Sends all commands of `source`, watches the nodes, and kills leaders if requested.
pub(super) fn run(
    args: &Args,
    seed: u64,
    group: &mut Group,
    source: Source,
    stop: &AtomicBool,
) -> Result<Load, Failure> {
    let progress = &Progress::default();
    let settings = group.settings().next().expect("a demo has at least one node").clone();
    thread::scope(|scope| {
        // Nodes end with the thread that started them: so the watching is done here, and the sending there.
        let sender = scope.spawn(move || Load::run(args, &settings, source, progress, stop));
        let mut watcher = Watcher { group, stop, progress, sender };
        let outcome = watcher.run(args.kills(), seed);
        progress.over.store(outcome.is_err(), Ordering::Release);
        let load = watcher.sender.join();
        let load = load.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        outcome.and(load)
    })
}

struct Watcher<'scope, 'a> {
    group: &'a mut Group,
    stop: &'a AtomicBool,
    progress: &'a Progress,
    sender: ScopedJoinHandle<'scope, Result<Load, Failure>>,
}

impl Watcher<'_, '_> {
    fn run(&mut self, kills: usize, seed: u64) -> Result<(), Failure> {
        let mut random = Prng::new(seed);
        while self.progress.kills() < kills && !self.sender.is_finished() {
            let extra = PAUSE.mul_f64(random.next_u64() as f64 / u64::MAX as f64);
            self.watch(PAUSE + extra)?;
            if self.progress.connected.load(Ordering::Acquire) && !self.sender.is_finished() {
                self.kill_leader()?;
            }
        }
        if kills > 0 {
            self.watch(PAUSE)?; // the last outage too is seen to its end
        }
        self.progress.kills_done.store(true, Ordering::Release);
        while !self.sender.is_finished() {
            self.watch(ASK_INTERVAL)?;
        }
        let killed = self.progress.kills();
        if killed < kills {
            eprintln!("quorate: the input ended after {killed} of {kills} kills");
        }
        Ok(())
    }

    /// Lets time pass, until nothing is sent any more, and looks after the nodes.
    fn watch(&mut self, time: Duration) -> Result<(), Failure> {
        let until = Instant::now() + time;
        loop {
            self.look()?;
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() || self.sender.is_finished() {
                return Ok(());
            }
            thread::sleep(left.min(ASK_INTERVAL));
        }
    }

    fn look(&mut self) -> Result<(), Failure> {
        check(self.stop)?;
        self.group.check()
    }

    /// Kills the leader if there is one, and starts it again once another one leads; returns when the cluster is whole.
    fn kill_leader(&mut self) -> Result<(), Failure> {
        let Some(dead) = leader(&self.group.statuses()) else { return Ok(()) };
        let nodes = self.group.settings().count();
        // Before it dies, so that what is answered afterwards counts as an outage of this kill.
        let kill = self.progress.kills.fetch_add(1, Ordering::AcqRel) + 1;
        self.group.kill(dead);
        let voters = self.group.settings().next().map_or(0, |settings| {
            settings.members.iter().filter(|member| !member.observer).count()
        });
        if voters >= VOTERS_TO_FAIL_OVER {
            self.wait_for("a new leader", |statuses| leader(statuses).is_some())?;
        }
        let commit = commit_position(&self.group.statuses());
        self.group.start_again(dead)?;
        self.wait_for("the restarted node to catch up", |statuses| {
            statuses.len() == nodes && has_recovered(statuses, commit)
        })?;
        // A kill before the client is back would make one outage of two.
        self.progress.connected.store(false, Ordering::Release);
        eprintln!("quorate: kill {kill}: killed leader {dead}; it has restarted and caught up");
        Ok(())
    }

    fn wait_for(&mut self, what: &str, wanted: impl Fn(&[Status]) -> bool) -> Result<(), Failure> {
        let deadline = Instant::now() + PATIENCE;
        while !wanted(&self.group.statuses()) {
            if Instant::now() > deadline {
                let text = format!(
                    "timed out waiting for {what}; rerun with --keep DIR and read the events"
                );
                return Err(Failure::failed(text));
            }
            self.look()?;
            thread::sleep(ASK_INTERVAL);
        }
        Ok(())
    }
}

/// The leader, if it has a quorum.
pub(super) fn leader(statuses: &[Status]) -> Option<usize> {
    let leaders = statuses.iter().filter(|status| status.role == Role::Leader && status.quorum);
    // A former leader reports the same until it hears of its successor.
    leaders.max_by_key(|status| status.term).map(|status| status.identity.node.into())
}

/// The highest commit position that a node reports.
fn commit_position(statuses: &[Status]) -> u64 {
    statuses.iter().map(|status| status.positions.commit).max().unwrap_or(0)
}

/// Whether all nodes follow one leader, are voters or observers, and have applied the log up to `commit`.
fn has_recovered(statuses: &[Status], commit: u64) -> bool {
    let Some(leader) = leader(statuses) else { return false };
    statuses.iter().all(|status| {
        status.leader.map(usize::from) == Some(leader)
            && matches!(status.standing, VoterStatus::Voter | VoterStatus::Observer)
            && status.positions.applied >= commit
    })
}
