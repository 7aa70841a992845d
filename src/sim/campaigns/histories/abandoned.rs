//! An operator who recovers single nodes, thinks better of it, and goes back to the old cluster or to
//! an earlier try. Only one history runs at a time, until all nodes start in any order.
//!
//! # Invariants
//!
//! * `advice`: a plain `recover` on one of the nodes ends a contest, because no history serves.

use super::losses::Consent;
use super::operator::Backup;
use super::{Campaign, Checked, MEETING_NS, MS};
use crate::check::Violation;
use crate::host::machine::Alone;
use quorate_control::controller::Advice;

const TURNS_MAX: u64 = 4;

impl Campaign {
    pub(super) fn abandon_recoveries(&mut self, backup: &Backup) -> Checked {
        let all: Vec<_> = (0..self.world.plan.nodes).collect();
        let mut old = all.clone();
        self.use_and_stop(&old)?;
        for turn in 0..=self.random.below(TURNS_MAX) {
            // The old cluster keeps a majority.
            let node = self.random.below(all.len() as u64 / 2) as usize;
            match self.random.below(if turn == 0 { 2 } else { 4 }) {
                0 => self.recover_from(node, backup)?,
                1 if old.contains(&node) => {
                    self.note(&format!("recover on the stopped node {node}"));
                    self.consent(Consent::Recovery(node), Vec::new());
                    self.world.machines[node].alone = Some(Alone::Survivor);
                }
                1 => {}
                _ => {
                    self.world.coverage.hit("recovery-abandoned", 1);
                    self.use_and_stop(&old)?;
                    continue;
                }
            }
            old.retain(|other| *other != node);
            self.use_and_stop(&[node])?;
        }
        for _ in 0..2 {
            self.restart_all()?;
            self.wait(2 * MEETING_NS)?;
            self.check_start(&all)?;
        }
        if all.iter().all(|node| self.serves(*node).is_none()) {
            self.end_contest(&all)?;
        }
        Ok(())
    }

    /// A node may refuse because a neighbour has a longer log, so the operator tries each in turn.
    fn end_contest(&mut self, all: &[usize]) -> Checked {
        let mut contesting = all.to_vec();
        contesting.retain(|node| {
            let step = self.ask(*node, |it, _| it.next_step()).flatten();
            step.is_some_and(|step| matches!(step.advice, Advice::Choose))
        });
        for &node in &contesting {
            self.recover_with(node, false)?;
            if self.ask(node, |it, _| it.order().is_some()) == Some(true) {
                self.world.coverage.hit("contest-ended", 1);
                return self.leader_among([node]).map(drop);
            }
        }
        if contesting.is_empty() {
            return Ok(());
        }
        let text = format!("all of {contesting:?} refuse `recover`: {}", self.world.describe());
        Err(Violation::new("advice", text))
    }

    /// Runs one history, with or without clients. No command is left on its way to the next.
    fn use_and_stop(&mut self, nodes: &[usize]) -> Checked {
        let has_clients = self.random.below(3) > 0;
        self.note(&format!("nodes {nodes:?} run, with clients: {has_clients}"));
        self.start(nodes)?;
        self.leader_among(nodes.iter().copied())?;
        for budget in [if has_clients { u32::MAX.into() } else { 0 }, 0] {
            for client in &mut self.world.clients {
                client.budget = budget;
                client.start_afresh(&self.world.plan);
            }
            self.wait(400 * MS)?;
        }
        self.crash(nodes);
        self.wait(100 * MS)
    }

    /// Some pauses are long enough for the nodes that run to elect a leader.
    pub(super) fn restart_all(&mut self) -> Checked {
        self.note("all nodes restart");
        let mut nodes: Vec<_> = (0..self.world.plan.nodes).collect();
        self.crash(&nodes);
        while !nodes.is_empty() {
            let node = nodes.swap_remove(self.random.below(nodes.len() as u64) as usize);
            self.world.start(node)?;
            let longest_ns = [10 * MS, 800 * MS][self.random.below(2) as usize];
            self.pause(longest_ns)?;
        }
        Ok(())
    }

    fn check_start(&mut self, nodes: &[usize]) -> Checked {
        let mut served: Vec<_> = nodes.iter().filter_map(|node| self.serves(*node)).collect();
        served.dedup();
        served.iter().try_for_each(|winner| self.losses().check_winner(*winner))?;
        match served.len() {
            0 => self.world.coverage.hit("start-contested", 1),
            1 => self.world.coverage.hit("start-decided", 1),
            _ => {
                return Err(Violation::new(
                    "one_history",
                    format!("{served:?} serve after a start"),
                ));
            }
        }
        Ok(())
    }
}
