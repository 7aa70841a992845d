//! The skip phase, which some runs enter after they have converged. The service panics on one
//! command, while nodes crash. In half of the runs the operator follows the runbook: pause every
//! node, then skip the entry. In the others the cluster acts by itself, also across partitions, and
//! the service either unwinds or ends its process. If the entry is not skipped, the operator fixes
//! the service and cancels the pause. In some runs the service panics on all nodes but one, on one
//! node, or on the leader alone, so the cluster must refuse.
//!
//! A panic interrupts a step of the core, so the ordinary checkers are suspended.
//!
//! # Invariants
//!
//! * `skip`: an entry that a node has applied is never skipped. A node that joins after the skip
//!   never meets the entry. In the end all nodes have the same commands, and lack no other.
//! * `skip`: a skip is refused only if some node's service does not panic, or may not have.
//! * `skip`: a backup from after the pause restores to the cluster's commands. It has the log's record of
//!   the decision, but not the node's file of skipped entries.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::collections::BTreeSet;

use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::features::Feature;
use crate::host::machine::{Machine, Part};
use crate::host::steps::SUPERVISOR_NS;
use crate::operator::backups::{backup_limit, state_of_backup};
use crate::workload::client::{ClientResult, Ended};
use crate::world::actor::{Actor, Turn};
use crate::world::paths::Traffic;
use crate::world::{Event, World};
use quorate_base::frame::controls::Who;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::panic_text::PanicText;
use quorate_base::frame::run::is_inner;
use quorate_base::frame::skip::Resolution;
use quorate_base::types::{Nanos, Position};
use quorate_client::Outcome;
use quorate_machine::service::Rejection;
use quorate_replica::maintenance::skip_files::{TextFiles, Unapplied};
use std::sync::OnceLock;

/// Time allowed for the phase, ns.
const SKIP_NS: u64 = 40 * Nanos::SECOND;
/// How long the operator tries to skip the entry before fixing the service, ns.
const PATIENCE_NS: u64 = 5 * Nanos::SECOND;
const ASK_NS: u64 = 100 * Nanos::MILLISECOND;
/// Additional commands that each client may send before the panic, and again after the skip.
const COMMANDS: u64 = 5;

pub(crate) const POISON_TEXT: &str = "poisoned";

/// The command on which the service panics: the first that any node applies at `index`.
#[derive(Debug, Default)]
pub(crate) struct Poison {
    /// Its index in the applied order, plus one. 0 until the phase begins.
    index: AtomicU64,
    number: AtomicU64,
    /// The nodes pause by themselves.
    is_automatic: AtomicBool,
    /// A core catches the panic.
    is_caught: AtomicBool,
    /// Such a core is running now.
    unwinds: AtomicBool,
    /// The entry of the first panic that has unwound.
    unwound: OnceLock<EntryId>,
}

impl Poison {
    pub(crate) fn is(&self, index: usize, number: u64) -> bool {
        if self.index.load(Relaxed) == index as u64 + 1 {
            let _ = self.number.compare_exchange(0, number, Relaxed, Relaxed);
        }
        self.number.load(Relaxed) == number
    }

    /// Whether the service must really panic. Otherwise its caller ends the process.
    pub(crate) fn unwinds(&self) -> bool {
        self.unwinds.load(Relaxed)
    }

    pub(crate) fn note_unwinding(&self, entry: Option<EntryId>) {
        self.unwound.get_or_init(|| entry.expect("a core is applying it"));
    }

    /// Runs a step of a core.
    pub(crate) fn in_core(&self, is_fixed: bool, step: impl FnOnce() -> usize) -> usize {
        self.unwinds.store(self.is_caught.load(Relaxed) && !is_fixed, Relaxed);
        let work = step();
        self.unwinds.store(false, Relaxed);
        work
    }

    /// Stores what a process does when a panic ends it.
    pub(crate) fn record_panic(&self, unapplied: &Unapplied<impl TextFiles>, entry: EntryId) {
        let stored = if self.is_automatic.load(Relaxed) {
            unapplied.pause_after_panic(entry, &PanicText::new(POISON_TEXT), None)
        } else {
            unapplied.record(entry)
        };
        stored.expect("the files are in memory");
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// No node has panicked yet.
    Serving,
    /// Nodes panic and restart until the operator reacts.
    Panicking { entry: EntryId, until: Nanos },
    /// The operator waits for the cluster, and fixes the service at `fix_at`.
    Automatic { entry: EntryId, strike_at: Nanos, fix_at: Nanos },
    /// The operator asks for the skip, and for a cancellation from `cancel_at` on.
    Paused { entry: EntryId, ask_at: Nanos, cancel_at: Nanos },
    /// No node is paused any more.
    Resolved,
}

/// The state of the phase.
pub(crate) struct Skipping {
    stage: Stage,
    /// Bit mask of the nodes that are paused at their next start.
    to_pause: u32,
    crashes_left: u64,
    /// A node was killed while the cluster acted by itself, and may have lost its proof.
    has_killed: bool,
    /// A node has applied the entry without a panic.
    applied: bool,
    /// A node began the phase as provisional. It cannot prove anything about the entries before it had caught up.
    had_provisional: bool,
    /// The commands before the phase, and those that were acknowledged in it.
    before: Vec<u64>,
    answered: BTreeSet<u64>,
    /// The commands that were answered as skipped.
    skipped: u64,
    /// The end of the longest log when the pause had ended, which includes the record of the decision.
    resolved_at: Option<Position>,
}

impl Skipping {
    pub(crate) fn of(world: &World) -> Turn<Self> {
        world.skipping.as_ref().expect("the phase has begun").lend()
    }

    pub(crate) fn record_reply(&mut self, ended: &Ended) {
        if let ClientResult::Placed { number, .. } = ended.reported {
            self.answered.insert(number);
        }
        let skipped = Outcome::Rejected { code: Rejection::SKIPPED.0 };
        self.skipped += u64::from(ended.reported == ClientResult::Wrong(skipped));
    }
}

fn violation<T>(text: String) -> Result<T, Violation> {
    Err(Violation::new("skip", text))
}

impl Skipping {
    /// The service of `node` has met the poisoned command in `entry`. Returns whether it panics; the
    /// process has then ended, and is restarted.
    pub(crate) fn meet_poison(
        &mut self,
        world: &mut World,
        node: usize,
        entry: EntryId,
    ) -> Result<bool, Violation> {
        if world.machines[node].is_fixed {
            self.applied = true;
            return Ok(false);
        }
        world.trace.line(world.now, || format!("node {node}: panics on {entry}"));
        if let Some(process) = &world.machines[node].process {
            world.machines[node].poison.record_panic(&process.unapplied, entry);
        }
        world.coverage.hit("panic-inside-run", is_inner(entry.position).into());
        world.end(node, "panicked");
        let until = world.now.plus(world.nemesis.random.below(2 * SUPERVISOR_NS));
        let stage = &mut self.stage;
        match stage {
            Stage::Serving if world.machines[node].poison.is_automatic.load(Relaxed) => {
                *stage = automatic(world, entry);
            }
            Stage::Serving => *stage = Stage::Panicking { entry, until },
            Stage::Resolved => {
                return violation(format!("node {node} meets the skipped entry {entry}"));
            }
            _ => {}
        }
        Ok(true)
    }

    /// Runs `quorate skip --pause` for a node that is about to start, if that is due.
    pub(crate) fn pause_at_start(&mut self, world: &mut World, node: usize) {
        if let Stage::Paused { entry, .. } = self.stage
            && self.to_pause >> node & 1 == 1
        {
            self.to_pause &= !(1 << node);
            let paused = world.machines[node].files.pause_before(entry);
            assert!(matches!(paused, Ok(Ok(()))), "there is one pause in a run");
        }
    }

    /// Checks the phase, and acts as the operator.
    pub(crate) fn see_skipping(
        &mut self,
        world: &mut World,
        until: Nanos,
    ) -> Result<(), Violation> {
        if self.stage == Stage::Serving
            && let Some(&entry) = world.machines[0].poison.unwound.get()
        {
            self.stage = automatic(world, entry);
        }
        let Self { stage, applied, .. } = *self;
        if applied && has_skipped(world) {
            return violation("an entry is skipped that a node has applied".to_owned());
        }
        match stage {
            Stage::Panicking { entry, until } if world.now >= until => self.pause_all(world, entry),
            Stage::Paused { .. } if self.is_resolved(world) => self.add_late_joiner(world),
            Stage::Paused { entry, ask_at, cancel_at } if world.now >= ask_at => {
                self.ask_to_resolve(world, entry, cancel_at)?;
            }
            Stage::Automatic { .. } if all_have_skipped(world) && self.is_resolved(world) => {
                world.coverage.hit("skipped-by-itself", 1);
                world.paths.heal();
                self.add_late_joiner(world);
            }
            Stage::Automatic { entry, fix_at, .. } if world.now >= fix_at => {
                if !self.has_killed && self.must_skip(world) {
                    return violation(format!("every node panics, but {entry} is not skipped"));
                }
                world.paths.heal();
                self.stage = Stage::Paused { entry, ask_at: world.now, cancel_at: world.now };
                world.machines.iter_mut().for_each(|machine| machine.is_fixed = true);
            }
            Stage::Automatic { entry, strike_at, fix_at } if world.now >= strike_at => {
                self.strike(world);
                let strike_at = world.now.plus(world.nemesis.random.below(3 * ASK_NS));
                self.stage = Stage::Automatic { entry, strike_at, fix_at };
            }
            Stage::Serving if world.now < until => {}
            // The service never panics if a mismatch has made each session reject its commands.
            Stage::Serving | Stage::Resolved
                if world.clients_are_answered() && world.all_agree() =>
            {
                world.phase = Phase::Over;
                return self.check_final_states(world);
            }
            _ => {}
        }
        world.look_again(until, world.phase)
    }

    /// Whether every node panics, and can prove that it has not applied the entry.
    fn must_skip(&self, world: &World) -> bool {
        // A designated primary that continues alone takes its whole log for committed.
        !self.had_provisional
            && !world.plan.solo
            && !world.machines.iter().any(|it| it.is_fixed || it.may_have_forgotten())
    }

    /// Ends the last partition, and may kill a node or cut it off.
    fn strike(&mut self, world: &mut World) {
        world.paths.heal();
        let Some(left) = self.crashes_left.checked_sub(1) else { return };
        self.crashes_left = left;
        let node = world.nemesis.random.below(world.plan.nodes as u64) as usize;
        if world.nemesis.random.below(2) == 0 {
            self.has_killed = true;
            return world.end(node, "killed");
        }
        for other in (0..world.plan.nodes).filter(|other| *other != node) {
            world.paths.cut(node, other, Traffic::Both, true);
            world.paths.cut(other, node, Traffic::Both, world.nemesis.random.below(2) == 0);
        }
    }

    fn is_resolved(&mut self, world: &mut World) -> bool {
        let runs_on = |machine: &Machine| {
            machine.process.as_ref().is_some_and(|it| it.controller.skips().pause().is_none())
        };
        self.to_pause == 0 && world.machines.iter().all(runs_on)
    }

    fn pause_all(&mut self, world: &mut World, entry: EntryId) {
        let (ask_at, cancel_at) = (world.now, world.now.plus(PATIENCE_NS));
        self.to_pause = (1 << world.plan.nodes) - 1;
        self.stage = Stage::Paused { entry, ask_at, cancel_at };
        (0..world.plan.nodes).for_each(|node| world.stop(node));
    }

    fn ask_to_resolve(
        &mut self,
        world: &mut World,
        entry: EntryId,
        mut cancel_at: Nanos,
    ) -> Result<(), Violation> {
        let skip = world.now < cancel_at;
        if !skip {
            world.machines.iter_mut().for_each(|machine| machine.is_fixed = true);
        }
        if let Some(leader) = world.leader() {
            let controller = &mut world.process(leader).controller;
            let answer = controller.resolve(Resolution { entry, skip }, Who::default());
            world.trace.line(world.now, || format!("node {leader}: skip = {skip}: {answer:?}"));
            if answer.is_err_and(|why| !why.may_pass()) {
                if self.must_skip(world) {
                    return violation(format!("every node panics, but the answer is {answer:?}"));
                }
                world.coverage.hit("skip-refused", 1);
                cancel_at = world.now;
            }
            world.wake_soon(leader, Part::Control);
        }
        if self.crashes_left > 0 && world.nemesis.random.below(4) == 0 {
            self.crashes_left -= 1;
            let node = world.nemesis.random.below(world.plan.nodes as u64) as usize;
            world.end(node, "killed");
        }
        self.stage = Stage::Paused { entry, ask_at: world.now.plus(ASK_NS), cancel_at };
        Ok(())
    }

    /// Replaces a disk if the cluster can spare one, and lets the clients go on.
    fn add_late_joiner(&mut self, world: &mut World) {
        self.stage = Stage::Resolved;
        let processes = world.machines.iter().filter_map(|machine| machine.process.as_ref());
        self.resolved_at = processes.map(|process| process.core.observe().tail.position).max();
        let node = world.nemesis.random.below(world.plan.nodes as u64) as usize;
        let can_lead = |other: usize| {
            world.voters().may_lead(other)
                && !world.is_blank(other)
                && !world.machines[other].may_have_forgotten()
        };
        if world.plan.nodes > 2 && (0..world.plan.nodes).all(can_lead) {
            world.wipe(node);
            world.schedule(world.now.plus(1), Event::Start(node));
        }
        world.expect_progress(COMMANDS);
    }

    fn check_final_states(&mut self, world: &mut World) -> Result<(), Violation> {
        let first = world.process(0).core.state().service().entries().to_vec();
        for node in 1..world.plan.nodes {
            if world.process(node).core.state().service().entries() != first {
                return violation(format!("nodes 0 and {node} have applied different commands"));
            }
        }
        let poison = world.machines[0].poison.number.load(Relaxed);
        if (has_skipped(world) || self.skipped > 0) && first.contains(&poison) {
            return violation(format!("the skipped command {poison:x} took effect"));
        }
        let Self { before, answered, skipped, .. } = self;
        if *skipped > 1 {
            return violation(format!("one skip has rejected {skipped} commands"));
        }
        if !first.starts_with(before) || answered.iter().any(|number| !first.contains(number)) {
            return violation("a command that was not skipped is lost".to_owned());
        }
        self.check_backup(world, &first)
    }

    /// Restores a backup of some node that has synced the decision.
    fn check_backup(&self, world: &mut World, commands: &[u64]) -> Result<(), Violation> {
        let has_decision = |machine: &&Machine| {
            self.resolved_at.is_some_and(|at| backup_limit(machine) >= at)
                && !(world.is_blank(machine.node) || machine.is_failing())
        };
        let Some(machine) = world.machines.iter().find(has_decision) else { return Ok(()) };
        let state = state_of_backup(world, machine)?;
        let restored = state.service().entries();
        if !commands.starts_with(restored) || restored.len() < self.before.len() {
            return violation(format!("a backup of node {} has other commands", machine.node));
        }
        let is_skipped = has_skipped(world);
        world.coverage.hit("restored-over-skip", is_skipped.into());
        Ok(())
    }
}

pub(crate) fn begin_skipping(world: &mut World) -> Result<(), Violation> {
    world.paths.heal();
    world.checks.suspend();
    let before = world.process(0).core.state().service().entries().to_vec();
    // The second command of a burst is inside a run.
    let index = before.len() as u64 + u64::from(world.plan.uses(Feature::Bursts));
    world.machines[0].poison.index.store(index + 1, Relaxed);
    let level = world.process(0).core.state().feature_level();
    let is_automatic =
        Capability::AutomaticSkips.is_enabled_at(level) && world.nemesis.random.below(2) == 0;
    let is_caught = is_automatic && world.nemesis.random.below(3) > 0 && cfg!(panic = "unwind");
    world.machines[0].poison.is_automatic.store(is_automatic, Relaxed);
    world.machines[0].poison.is_caught.store(is_caught, Relaxed);
    if world.plan.nodes > 1 && world.nemesis.random.below(3) == 0 {
        let drawn = world.nemesis.random.below(world.plan.nodes as u64) as usize;
        let kind = if is_automatic { world.nemesis.random.below(3) } else { 0 };
        let chosen = world.leader().filter(|_| kind == 2).unwrap_or(drawn);
        for machine in &mut world.machines {
            machine.is_fixed = (machine.node == chosen) == (kind == 0);
        }
    }
    // A paused core needs the entries after the pause in its hot tier.
    world.plan.command_bytes_max = world.plan.command_bytes_max.min(200);
    world.clients.iter_mut().for_each(|client| client.budget += COMMANDS);
    world.skipping = Some(Actor::new(Skipping {
        stage: Stage::Serving,
        to_pause: 0,
        crashes_left: world.nemesis.random.below(4),
        has_killed: false,
        applied: false,
        had_provisional: world.machines.iter().any(Machine::may_have_forgotten),
        before,
        answered: BTreeSet::new(),
        skipped: 0,
        resolved_at: None,
    }));
    world.enter(Phase::Skipping { until: world.now.plus(SKIP_NS) })
}

fn has_skipped(world: &World) -> bool {
    let mut processes = world.machines.iter().filter_map(|machine| machine.process.as_ref());
    processes.any(|process| process.controller.skips().count() > 0)
}

fn all_have_skipped(world: &World) -> bool {
    world
        .machines
        .iter()
        .all(|machine| machine.process.as_ref().is_some_and(|it| it.controller.skips().count() > 0))
}

fn automatic(world: &World, entry: EntryId) -> Stage {
    Stage::Automatic { entry, strike_at: world.now, fix_at: world.now.plus(2 * PATIENCE_NS) }
}
