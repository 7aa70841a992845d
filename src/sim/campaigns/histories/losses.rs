//! The checker for the runs of `operator.rs` and `abandoned.rs`.
//!
//! # Invariants
//!
//! * `accepted_loss`: no cluster serves without an acknowledged command, unless an operator has
//!   accepted that loss or every disk was empty at once. So each history keeps all that it has
//!   acknowledged, and each new one uses up a consent and holds all that the consent has kept.
//!   A node discards a command by itself, and a history outlives another after a start of all nodes,
//!   only if a plan gave up the very commands that are lost.

use std::collections::{BTreeMap, BTreeSet};

use super::Checked;
use super::checks::{logged, serves};
use super::plans::Plans;
use crate::campaigns::forced::Overwritten;
use crate::check::Violation;
use crate::world::World;
use quorate_base::generations::may_be_forced_on;
use quorate_base::types::{Generation, NodeId, Term};

/// What allows one history to begin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Consent {
    EmptyDisks,
    Restore,
    /// On this node.
    Recovery(usize),
}

pub(super) struct Losses {
    /// The newest term that has served, and the commands that its leader has applied.
    acknowledged: BTreeMap<Generation, (Term, Vec<u64>)>,
    /// Each with the commands that the new history must hold.
    consents: Vec<(Consent, Vec<u64>)>,
    /// Bit mask of the nodes that have had an entry since their disk was new.
    filled: u32,
    pub(super) plans: Plans,
    /// By node: the generation of its log when it last ran.
    logs: BTreeMap<usize, Generation>,
}

impl Losses {
    pub(super) fn new() -> Self {
        Self {
            acknowledged: BTreeMap::new(),
            consents: vec![(Consent::EmptyDisks, Vec::new())],
            filled: 0,
            plans: Plans::default(),
            logs: BTreeMap::new(),
        }
    }

    pub(super) fn accept(&mut self, consent: Consent, kept: Vec<u64>) {
        self.consents.push((consent, kept));
    }

    pub(super) fn log_of(&self, node: usize) -> Option<Generation> {
        self.logs.get(&node).copied()
    }

    pub(super) fn fill_disk(&mut self, node: usize) {
        self.filled |= 1 << node;
    }

    pub(super) fn empty_disk(&mut self, node: usize) {
        self.filled &= !(1 << node);
        if self.filled == 0 {
            *self = Self::new();
        }
    }

    pub(super) fn look(&mut self, world: &mut World) -> Checked {
        self.plans.look(world);
        // Before `logs` shows what the node has after its discard.
        for Overwritten { node, leader, entries } in
            world.overwritten.iter_mut().flat_map(core::mem::take)
        {
            if let Some((loser, winner)) = self.logs.get(&node).zip(self.logs.get(&leader)) {
                self.check_loss(*loser, &entries, *winner)?;
            }
        }
        for machine in &world.machines {
            self.logs.extend(logged(machine).map(|it| (machine.node, it)));
            let Some(process) = &machine.process else { continue };
            let seen = process.core.observe();
            if seen.tail.position.0 > 0 {
                self.fill_disk(machine.node);
            }
            if let Some(generation) = serves(machine)
                && !self.allows(
                    generation,
                    seen.fence.term,
                    process.core.state().service().entries(),
                )
            {
                let text = format!(
                    "node {} serves {generation} without acknowledged commands",
                    machine.node
                );
                return Err(Violation::new("accepted_loss", text));
            }
        }
        Ok(())
    }

    /// Checks a history that serves after all nodes have started and met, without any client.
    pub(super) fn check_winner(&self, winner: Generation) -> Checked {
        let mut histories = self.acknowledged.iter();
        histories.try_for_each(|(loser, (_, entries))| self.check_loss(*loser, entries, winner))
    }

    fn check_loss(&self, loser: Generation, entries: &[u64], winner: Generation) -> Checked {
        let Some((_, kept)) = self.acknowledged.get(&winner) else { return Ok(()) };
        let kept: BTreeSet<_> = kept.iter().collect();
        let is_given_up = |command: &u64| {
            let drops =
                |plan| self.acknowledged.get(&plan).is_none_or(|(_, it)| !it.contains(command));
            self.plans.covering(loser, *command).any(drops)
        };
        let lost = entries.iter().filter(|it| !kept.contains(it) && !is_given_up(it)).count();
        if lost == 0 {
            return Ok(());
        }
        let text = format!("{winner} replaces {loser}, of which no plan gave up {lost} commands");
        Err(Violation::new("accepted_loss", text))
    }

    fn allows(&mut self, generation: Generation, term: Term, entries: &[u64]) -> bool {
        let is_allowed = match self.acknowledged.get(&generation) {
            // A deposed leader takes a moment to notice, and commits nothing meanwhile.
            Some((newest, known)) if term < *newest => return known.starts_with(entries),
            Some((_, known)) => entries.starts_with(known),
            None => self.use_consent(generation, entries),
        };
        self.acknowledged.insert(generation, (term, entries.to_vec()));
        is_allowed
    }

    fn use_consent(&mut self, generation: Generation, entries: &[u64]) -> bool {
        let fits = |(consent, kept): &(Consent, Vec<u64>)| {
            entries.starts_with(kept)
                && match *consent {
                    Consent::EmptyDisks => generation.is_first(),
                    Consent::Restore => !generation.is_first() && !generation.is_forced(),
                    Consent::Recovery(node) => {
                        generation.is_forced() && may_be_forced_on(NodeId(node as u16), generation)
                    }
                }
        };
        self.consents.iter().rposition(fits).map(|index| self.consents.remove(index)).is_some()
    }
}
