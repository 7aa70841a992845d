//! The skip phase, which some runs enter after they have converged. The service panics on one
//! command, and the operator follows the runbook while nodes crash: pause every node, then skip the
//! entry. If the cluster refuses, the operator fixes the service and cancels the pause. In a third
//! of the runs one node does not panic, so the cluster must refuse.
//!
//! A panic interrupts a step of the core, so the ordinary checkers are suspended.
//!
//! # Invariants
//!
//! * `skip`: an entry that a node has applied is never skipped. A node that joins after the skip
//!   never meets the entry. In the end all nodes have the same commands, and lack no other.

use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::collections::BTreeSet;

use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::features::Feature;
use crate::host::machine::{Machine, Part};
use crate::host::steps::SUPERVISOR_NS;
use crate::workload::client::{ClientResult, Ended};
use crate::world::{Event, World};
use quorate_base::frame::controls::Who;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::run::is_inner;
use quorate_base::frame::skip::Resolution;
use quorate_base::types::Nanos;
use quorate_client::Outcome;
use quorate_machine::service::Rejection;

/// Time allowed for the phase, ns.
const SKIP_NS: u64 = 40 * Nanos::SECOND;
/// How long the operator tries to skip the entry before fixing the service, ns.
const PATIENCE_NS: u64 = 5 * Nanos::SECOND;
const ASK_NS: u64 = 100 * Nanos::MILLISECOND;
/// Additional commands that each client may send before the panic, and again after the skip.
const COMMANDS: u64 = 5;

/// The command on which the service panics: the first that any node applies at `index`.
#[derive(Debug, Default)]
pub(crate) struct Poison {
    /// Its index in the applied order, plus one. 0 until the phase begins.
    index: AtomicU64,
    number: AtomicU64,
}

impl Poison {
    pub(crate) fn is(&self, index: usize, number: u64) -> bool {
        if self.index.load(Relaxed) == index as u64 + 1 {
            let _ = self.number.compare_exchange(0, number, Relaxed, Relaxed);
        }
        self.number.load(Relaxed) == number
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// No node has panicked yet.
    Serving,
    /// Nodes panic and restart until the operator reacts.
    Panicking { entry: EntryId, until: Nanos },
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
    /// A node has applied the entry without a panic.
    applied: bool,
    /// The commands before the phase, and those that were acknowledged in it.
    before: Vec<u64>,
    answered: BTreeSet<u64>,
    /// The commands that were answered as skipped.
    skipped: u64,
}

impl Skipping {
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

impl World {
    pub(crate) fn begin_skipping(&mut self) -> Result<(), Violation> {
        self.paths.heal();
        self.checks.suspend();
        let before = self.process(0).core.state().service().entries().to_vec();
        // The second command of a burst is inside a run.
        let index = before.len() as u64 + u64::from(self.plan.uses(Feature::Bursts));
        self.machines[0].poison.index.store(index + 1, Relaxed);
        if self.plan.nodes > 1 && self.nemesis.random.below(3) == 0 {
            let node = self.nemesis.random.below(self.plan.nodes as u64) as usize;
            self.machines[node].is_fixed = true;
        }
        // A paused core needs the entries after the pause in its hot tier.
        self.plan.command_bytes_max = self.plan.command_bytes_max.min(200);
        self.clients.iter_mut().for_each(|client| client.budget += COMMANDS);
        self.skipping = Some(Skipping {
            stage: Stage::Serving,
            to_pause: 0,
            crashes_left: self.nemesis.random.below(4),
            applied: false,
            before,
            answered: BTreeSet::new(),
            skipped: 0,
        });
        self.enter(Phase::Skipping { until: self.now.plus(SKIP_NS) })
    }

    fn skipping(&mut self) -> &mut Skipping {
        self.skipping.as_mut().expect("the phase has begun")
    }

    /// The service of `node` has met the poisoned command in `entry`. Returns whether it panics; the
    /// process has then ended, and is restarted.
    pub(crate) fn meet_poison(&mut self, node: usize, entry: EntryId) -> Result<bool, Violation> {
        if self.machines[node].is_fixed {
            self.skipping().applied = true;
            return Ok(false);
        }
        self.trace.line(self.now, || format!("node {node}: panics on {entry}"));
        if let Some(process) = &self.machines[node].process {
            process.unapplied.record(entry).expect("the files are in memory");
        }
        self.coverage.hit("panic-inside-run", is_inner(entry.position).into());
        self.end(node, "panicked");
        let until = self.now.plus(self.nemesis.random.below(2 * SUPERVISOR_NS));
        let stage = &mut self.skipping().stage;
        match stage {
            Stage::Serving => *stage = Stage::Panicking { entry, until },
            Stage::Resolved => {
                return violation(format!("node {node} meets the skipped entry {entry}"));
            }
            _ => {}
        }
        Ok(true)
    }

    /// Runs `quorate skip --pause` for a node that is about to start, if that is due.
    pub(crate) fn pause_at_start(&mut self, node: usize) {
        if let Some(Skipping { stage: Stage::Paused { entry, .. }, to_pause, .. }) =
            &mut self.skipping
            && *to_pause >> node & 1 == 1
        {
            *to_pause &= !(1 << node);
            let paused = self.machines[node].files.pause_before(*entry);
            assert!(matches!(paused, Ok(Ok(()))), "there is one pause in a run");
        }
    }

    /// Checks the phase, and acts as the operator.
    pub(crate) fn see_skipping(&mut self, until: Nanos) -> Result<(), Violation> {
        let Skipping { stage, applied, .. } = *self.skipping();
        if applied && self.has_skipped() {
            return violation("an entry is skipped that a node has applied".to_owned());
        }
        match stage {
            Stage::Panicking { entry, until } if self.now >= until => self.pause_all(entry),
            Stage::Paused { .. } if self.is_resolved() => self.add_late_joiner(),
            Stage::Paused { entry, ask_at, cancel_at } if self.now >= ask_at => {
                self.ask_to_resolve(entry, cancel_at);
            }
            Stage::Serving if self.now < until => {}
            // The service never panics if a mismatch has made each session reject its commands.
            Stage::Serving | Stage::Resolved if self.clients_are_answered() && self.all_agree() => {
                self.phase = Phase::Over;
                return self.check_final_states();
            }
            _ => {}
        }
        self.look_again(until, self.phase)
    }

    fn has_skipped(&self) -> bool {
        let mut processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        processes.any(|process| process.controller.skips().count() > 0)
    }

    fn is_resolved(&mut self) -> bool {
        let runs_on = |machine: &Machine| {
            machine.process.as_ref().is_some_and(|it| it.controller.skips().pause().is_none())
        };
        self.skipping().to_pause == 0 && self.machines.iter().all(runs_on)
    }

    fn pause_all(&mut self, entry: EntryId) {
        let (ask_at, cancel_at) = (self.now, self.now.plus(PATIENCE_NS));
        self.skipping().to_pause = (1 << self.plan.nodes) - 1;
        self.skipping().stage = Stage::Paused { entry, ask_at, cancel_at };
        (0..self.plan.nodes).for_each(|node| self.stop(node));
    }

    fn ask_to_resolve(&mut self, entry: EntryId, mut cancel_at: Nanos) {
        let skip = self.now < cancel_at;
        if !skip {
            self.machines.iter_mut().for_each(|machine| machine.is_fixed = true);
        }
        if let Some(leader) = self.leader() {
            let controller = &mut self.process(leader).controller;
            let answer = controller.resolve(Resolution { entry, skip }, Who::default());
            self.trace.line(self.now, || format!("node {leader}: skip = {skip}: {answer:?}"));
            if answer.is_err_and(|why| !why.may_pass()) {
                self.coverage.hit("skip-refused", 1);
                cancel_at = self.now;
            }
            self.wake_soon(leader, Part::Control);
        }
        if self.skipping().crashes_left > 0 && self.nemesis.random.below(4) == 0 {
            self.skipping().crashes_left -= 1;
            let node = self.nemesis.random.below(self.plan.nodes as u64) as usize;
            self.end(node, "killed");
        }
        self.skipping().stage = Stage::Paused { entry, ask_at: self.now.plus(ASK_NS), cancel_at };
    }

    /// Replaces a disk if the cluster can spare one, and lets the clients go on.
    fn add_late_joiner(&mut self) {
        self.skipping().stage = Stage::Resolved;
        let node = self.nemesis.random.below(self.plan.nodes as u64) as usize;
        let can_lead = |other: usize| {
            self.voters().may_lead(other)
                && !self.is_blank(other)
                && !self.machines[other].may_have_forgotten()
        };
        if self.plan.nodes > 2 && (0..self.plan.nodes).all(can_lead) {
            self.wipe(node);
            self.schedule(self.now.plus(1), Event::Start(node));
        }
        self.expect_progress(COMMANDS);
    }

    fn check_final_states(&mut self) -> Result<(), Violation> {
        let first = self.process(0).core.state().service().entries().to_vec();
        for node in 1..self.plan.nodes {
            if self.process(node).core.state().service().entries() != first {
                return violation(format!("nodes 0 and {node} have applied different commands"));
            }
        }
        let poison = self.machines[0].poison.number.load(Relaxed);
        if self.has_skipped() && first.contains(&poison) {
            return violation(format!("the skipped command {poison:x} took effect"));
        }
        let Skipping { before, answered, skipped, .. } = self.skipping();
        if *skipped > 1 {
            return violation(format!("one skip has rejected {skipped} commands"));
        }
        if !first.starts_with(before) || answered.iter().any(|number| !first.contains(number)) {
            return violation("a command that was not skipped is lost".to_owned());
        }
        Ok(())
    }
}
