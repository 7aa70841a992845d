//! An operator who issues the commands of recovery in any order, replaces disks, and never waits for a
//! node to catch up. At the end the operator does what the nodes advise, which must be enough.
//!
//! Data that is set aside is a new disk here, without the safeguards of `rejoin`.

use super::advised::Shape;
use super::losses::{Consent, Losses};
use super::{Campaign, Checked, MS, checks};
use crate::check::Violation;
use crate::faults::interruptions::Interrupt;
use crate::host::machine::{Alone, GROUP, Part};
use quorate_base::frame::history::Seen;
use quorate_base::generations::RestoredPoint;
use quorate_base::types::{Generation, Nanos, Sequence};
use quorate_control::controller::{Advice, Controller};
use quorate_control::forced_recovery::online::Request;
use quorate_control::forced_recovery::rules::next_generation;
use quorate_control::history::next_step::NextStep;
use quorate_control::membership::changes::MembershipChange;
use quorate_control::message::{PreVoteReply, VoterStatus};
use quorate_journal::backup::{Restoring, restore};
use quorate_journal::storage::memory_disk::MemoryDisk;

const COMMANDS: usize = 30;
/// How often the operator asks for advice before the run has failed.
const ROUNDS_MAX: usize = 200;

/// A backup, and commands that it is known to hold.
pub(super) struct Backup {
    node: usize,
    disk: MemoryDisk,
    entries: Vec<u64>,
}

impl Campaign {
    pub(super) fn operate(&mut self) -> Checked {
        self.world.checks.suspend();
        self.world.overwritten = Some(Vec::new());
        self.world.faults.interruptions.lend().set(Interrupt::Never);
        if let Some(shape) = Shape::of(&self.world.plan) {
            return self.follow_printed_advice(shape);
        }
        let mut backup = self.await_backup(0)?;
        if self.world.plan.chance("abandoned-recoveries", 28) {
            self.abandon_recoveries(&backup)?;
            return self.clean_up(&backup);
        }
        for _ in 0..COMMANDS {
            let node = self.random.below(self.world.plan.nodes as u64) as usize;
            match self.random.below(23) {
                0 | 1 => self.world.crash(node),
                2..=4 => self.start_all()?,
                5 => self.restart_all()?,
                6 => self.replace_disk(node)?,
                7 => self.replace_disks_in_turn(node)?,
                8 | 9 => {
                    self.apart = self.random.below(1 << self.world.plan.nodes) as u32;
                    self.partition();
                }
                10 | 11 => self.heal(),
                12 => backup = self.try_backup(node).unwrap_or(backup),
                13 => self.restore_one(node, &backup)?,
                14 => self.recover_from(node, &backup)?,
                15 | 16 => self.recover(node)?,
                17 | 18 => self.recover_stopped(node)?,
                19 => self.discard_stopped(node)?,
                _ => self.follow_advice(node, &backup)?,
            }
            let longest_ns = [10 * MS, 600 * MS][self.random.below(2) as usize];
            self.pause(longest_ns)?;
            // A client does not go back to a history that seems older.
            let client = self.random.below(self.world.plan.clients as u64) as usize;
            self.world.clients[client].start_afresh(&self.world.plan);
        }
        self.clean_up(&backup)
    }

    fn clean_up(&mut self, backup: &Backup) -> Checked {
        self.heal();
        self.world.clients.iter_mut().for_each(|client| client.budget = 0);
        for round in 0..ROUNDS_MAX {
            self.start_all()?;
            self.world.clients.iter_mut().for_each(|client| client.start_afresh(&self.world.plan));
            self.wait(300 * MS)?;
            let nodes = self.world.plan.nodes;
            let served = (0..nodes).find_map(|node| self.serves(node));
            if served.is_some_and(|it| self.is_whole(it)) && self.world.all_agree() {
                self.world.coverage.hit("advice-followed", 1);
                return Ok(());
            }
            self.follow_advice(round % nodes, backup)?;
        }
        let advice: Vec<_> =
            (0..self.world.plan.nodes).map(|node| self.ask(node, |it, _| it.next_step())).collect();
        Err(Violation::liveness(format!(
            "the advice {advice:?} does not help: {}",
            self.world.describe()
        )))
    }

    fn follow_advice(&mut self, node: usize, backup: &Backup) -> Checked {
        let Some(NextStep { advice, .. }) = self.ask(node, |it, _| it.next_step()).flatten() else {
            return Ok(());
        };
        self.note(&format!("node {node} advises {advice:?}"));
        match advice {
            Advice::Rejoin => self.rejoin_node(node)?,
            Advice::RejoinMember(member) => self.rejoin_node(member.0.into())?,
            Advice::FindLeader | Advice::Choose | Advice::Start(_) => self.recover(node)?,
            Advice::Split { own, .. } => {
                for node in 0..self.world.plan.nodes {
                    if checks::entered(&self.world.machines[node]) == Some(own.generation) {
                        self.world.crash(node);
                    }
                }
            }
            Advice::Incomplete(incomplete) => {
                self.world.coverage.hit("incomplete-logs-wait", 1);
                match incomplete.best {
                    (end, _) if end.0 == 0 => self.recover_from(node, backup)?,
                    (_, best) => self.recover(best.0.into())?,
                }
            }
            Advice::Promote(member) => {
                let change = MembershipChange::Promote { node: member, priority: 1 };
                self.ask(node, |it, now| it.members_mut().ask(now, change, Nanos::SECOND));
            }
        }
        Ok(())
    }

    /// Sends an admin command to a node, if that runs.
    pub(super) fn ask<T>(
        &mut self,
        node: usize,
        command: impl FnOnce(&mut Controller, Nanos) -> T,
    ) -> Option<T> {
        let machine = &mut self.world.machines[node];
        let local = machine.clock.local(self.world.now);
        let answer = command(&mut machine.process.as_mut()?.controller, local);
        self.world.wake_soon(node, Part::Control);
        Some(answer)
    }

    pub(super) fn rejoin_node(&mut self, node: usize) -> Checked {
        checks::check_shown_loss(&mut self.world, node)?;
        if self.ask(node, |it, now| it.discard(now, false, "")) == Some(Ok(())) {
            self.world.coverage.hit("operator-rejoined", 1);
        }
        Ok(())
    }

    fn recover(&mut self, node: usize) -> Checked {
        let overwrite = self.random.below(4) == 0;
        self.recover_with(node, overwrite)
    }

    pub(super) fn recover_with(&mut self, node: usize, overwrite: bool) -> Checked {
        self.note(&format!("recover on node {node}"));
        let request = Request { required: 1, overwrite };
        let random = self.random.next_u64();
        let plan = loop {
            match self.ask(node, |it, now| it.plan_recovery(now, request, false, random)) {
                Some(Ok(Some(plan))) => break plan,
                Some(Ok(None)) => self.wait(20 * MS)?,
                Some(Err(why)) => {
                    self.note(&format!("refused: {why}"));
                    return Ok(());
                }
                None => return Ok(()),
            }
        };
        if self.ask(node, |it, now| it.confirm_recovery(now, &plan.token, "")) == Some(Ok(())) {
            let kept = self.world.process(node).core.state().service().entries().to_vec();
            self.consent(Consent::Recovery(node), kept);
            // Only a designated primary's answer can make the second poll succeed where silence would not.
            let has_primary = self.world.plan.solo;
            let is_stateless =
                |(_, it): &(_, PreVoteReply)| has_primary && it.standing == VoterStatus::Stateless;
            self.world.machines[node].stateless_peers =
                plan.answers.into_iter().filter(is_stateless).collect();
            self.losses().plans.confirm(node, request.overwrite);
            self.world.coverage.hit("operator-recovered", 1);
        }
        Ok(())
    }

    /// `recover --from`, which is refused while it reaches a leader.
    pub(super) fn recover_from(&mut self, node: usize, backup: &Backup) -> Checked {
        let known = checks::entered(&self.world.machines[node]).unwrap_or_default();
        let replaced = self.losses().log_of(node);
        self.world.crash(node);
        let reached = self.side(self.apart >> node & 1 == 1);
        if reached.iter().any(|peer| self.serves(*peer).is_some()) {
            return Ok(());
        }
        self.note(&format!("recover from a backup on node {node}"));
        let answers = reached.iter().filter_map(|peer| checks::logged(&self.world.machines[*peer]));
        let seen = Seen::default().with_generations(answers.chain([known]).chain(replaced));
        let above = next_generation(seen.generations().fold(known, Generation::max), 0);
        self.write_backup(node, backup)?;
        self.world.machines[node].above = above;
        self.world.machines[node].alone = Some(Alone::Restored(seen));
        self.losses().plans.confirm(node, false);
        self.consent(Consent::Recovery(node), backup.entries.clone());
        self.world.coverage.hit("operator-recovered-from-backup", 1);
        self.world.start(node)
    }

    /// A restore that forces no generation, with or without a point, and with or without new disks for the other nodes.
    fn restore_one(&mut self, node: usize, backup: &Backup) -> Checked {
        self.note(&format!("restore on node {node}"));
        let ended = [checks::entered(&self.world.machines[node]).unwrap_or_default(); 3];
        self.write_backup(node, backup)?;
        let point =
            (self.random.below(2) == 0).then_some(RestoredPoint { kept: Sequence(1), ended });
        self.world.machines[node].files.0.restored.set(point);
        self.consent(Consent::Restore, backup.entries.clone());
        if self.random.below(3) == 0 {
            (0..self.world.plan.nodes)
                .filter(|other| *other != node)
                .for_each(|other| self.wipe(other));
        }
        self.start_all()
    }

    fn write_backup(&mut self, node: usize, backup: &Backup) -> Checked {
        self.wipe(node);
        self.losses().fill_disk(node);
        self.losses().plans.copy_log(backup.node, node);
        let restoring = Restoring {
            group: GROUP,
            segment_bytes: self.world.plan.segment_bytes,
            as_new_group: false,
        };
        let restored =
            restore(&backup.disk, &self.world.machines[node].disk, &restoring, &mut |_| Ok(()));
        restored
            .map(drop)
            .map_err(|error| Violation::recovery(format!("the restore fails: {error}")))
    }

    pub(super) fn await_backup(&mut self, node: usize) -> Result<Backup, Violation> {
        loop {
            match self.try_backup(node) {
                Some(backup) => return Ok(backup),
                None => self.wait(MS)?,
            }
        }
    }

    fn try_backup(&mut self, node: usize) -> Option<Backup> {
        let core = &self.world.machines[node].process.as_ref()?.core;
        let seen = core.observe();
        let entries =
            (seen.durable.0 >= seen.commit.0).then(|| core.state().service().entries().to_vec())?;
        Some(Backup { node, disk: self.back_up(node).ok()?, entries })
    }

    /// Each node's link is too slow for more than the start of the log.
    fn replace_disks_in_turn(&mut self, first: usize) -> Checked {
        let nodes = self.world.plan.nodes;
        self.heal();
        for node in (first..first + nodes).map(|node| node % nodes) {
            self.replace_disk(node)?;
            let until = self.world.now.plus(100 * MS);
            while self.log_end(node) == 0 && self.world.now < until {
                self.world.play()?;
            }
            self.apart |= 1 << node;
            self.partition();
            self.wait(50 * MS)?;
        }
        self.heal();
        Ok(())
    }

    fn replace_disk(&mut self, node: usize) -> Checked {
        self.wipe(node);
        self.world.start(node)
    }

    pub(super) fn wipe(&mut self, node: usize) {
        self.world.wipe(node);
        self.losses().empty_disk(node);
    }

    pub(super) const fn losses(&mut self) -> &mut Losses {
        self.losses.as_mut().expect("an operator acts")
    }

    pub(super) fn consent(&mut self, consent: Consent, kept: Vec<u64>) {
        self.losses().accept(consent, kept);
    }

    fn heal(&mut self) {
        self.apart = 0;
        self.world.paths.heal();
    }

    pub(super) fn start_all(&mut self) -> Checked {
        (0..self.world.plan.nodes).try_for_each(|node| self.world.start(node))
    }
}
