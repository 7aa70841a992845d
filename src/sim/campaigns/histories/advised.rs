//! A cluster of any shape meets one disaster, and its operator does exactly what the nodes print.
//!
//! # Invariants
//!
//! * `advice`: that operator gets every member back into one history that takes commands.
//! * `advice`: after a restore to a point, the other nodes follow without an operator.
//! * `accepted_loss`: a restore that was abandoned discards no command, although its host's clock was fast.

use super::operator::Backup;
use super::stories::Story;
use super::{Campaign, Checked, MEETING_NS, MS, checks};
use crate::check::Violation;
use crate::world::plan::Plan;
use quorate_base::frame::levels::{LEVEL_9, NEWEST_LEVEL};
use quorate_base::types::Nanos;
use quorate_control::history::next_step::{Advice, NextStep, Recover};
use quorate_control::membership::changes::MembershipChange;

/// How often the operator asks each node before the run has failed.
const ROUNDS_MAX: usize = 30;
/// Longer than a node waits before it reports incomplete logs.
const SETTLE_NS: u64 = 3500 * MS;
const FAST_CLOCK_NS: i64 = 3600 * Nanos::SECOND.cast_signed();

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Shape {
    OneAndObserver,
    Pair,
    PairWithPrimary,
    PairWithTieBreaker,
    PairAndObserver,
    Three,
    Five,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Disaster {
    /// Any of the nodes get new disks, and the others may lose power.
    NewDisks,
    /// The cluster is upgraded, and is then restored to a point before that.
    RestoreBeforeUpgrade,
    /// The same, and an old disk returns only after the restored cluster has been finalized too.
    UpgradeTwice,
    /// A host with a fast clock is restored, and the others serve before it starts.
    AbandonedRestore,
}

impl Disaster {
    fn of(plan: &Plan) -> Self {
        use Disaster::{AbandonedRestore, NewDisks, RestoreBeforeUpgrade, UpgradeTwice};
        let others = [RestoreBeforeUpgrade, UpgradeTwice, AbandonedRestore];
        if plan.chance("new-disks", 70) { NewDisks } else { plan.pick("disaster", &others) }
    }
}

impl Shape {
    const ALL: [Self; 7] = [
        Self::OneAndObserver,
        Self::Pair,
        Self::PairWithPrimary,
        Self::PairWithTieBreaker,
        Self::PairAndObserver,
        Self::Three,
        Self::Five,
    ];

    /// `None` if the run has another script.
    pub(super) fn of(plan: &Plan) -> Option<Self> {
        let is_advised = Story::of(plan).is_none() && plan.chance("printed-advice", 35);
        let needs_majority = Disaster::of(plan) != Disaster::NewDisks;
        is_advised
            .then(|| if needs_majority { Self::Three } else { plan.pick("shape", &Self::ALL) })
    }

    pub(super) fn set_up(self, plan: &mut Plan) {
        plan.resize(match self {
            Self::OneAndObserver | Self::Pair | Self::PairWithPrimary => 2,
            Self::PairWithTieBreaker | Self::PairAndObserver | Self::Three => 3,
            Self::Five => 5,
        });
        plan.observers[plan.nodes - 1] =
            matches!(self, Self::OneAndObserver | Self::PairAndObserver);
        if self == Self::PairWithPrimary {
            plan.set_up_designated_primary();
        }
    }
}

impl Plan {
    fn advised_shape(&self) -> Option<Shape> {
        Shape::of(self).filter(|_| self.uses(crate::features::Feature::Histories))
    }

    /// Whether the script makes `node` the tie-breaker.
    pub(crate) fn is_scripted_tie_breaker(&self, node: usize) -> bool {
        node == 2 && self.advised_shape() == Some(Shape::PairWithTieBreaker)
    }

    /// The feature level of the first release, if the script needs an older one.
    pub(crate) fn first_release_level(&self) -> Option<u64> {
        let upgrades =
            matches!(Disaster::of(self), Disaster::RestoreBeforeUpgrade | Disaster::UpgradeTwice);
        (upgrades && self.advised_shape().is_some()).then_some(LEVEL_9)
    }
}

impl Campaign {
    pub(super) fn follow_printed_advice(&mut self, shape: Shape) -> Checked {
        let backup = self.await_backup(0)?;
        self.wait(500 * MS)?;
        let disaster = Disaster::of(&self.world.plan);
        self.note(&format!("{shape:?} meets {disaster:?}"));
        match disaster {
            Disaster::NewDisks => self.lose_disks()?,
            Disaster::RestoreBeforeUpgrade => self.restore_before_upgrade(&backup)?,
            Disaster::UpgradeTwice => self.upgrade_twice(&backup)?,
            Disaster::AbandonedRestore => self.abandon_restore(&backup)?,
        }
        for round in 0..ROUNDS_MAX * self.world.plan.nodes {
            if self.is_one_cluster()? {
                self.world.coverage.hit("printed-advice-followed", 1);
                return Ok(());
            }
            self.take_printed_step(round % self.world.plan.nodes, &backup)?;
        }
        let nodes = 0..self.world.plan.nodes;
        let steps: Vec<_> = nodes.map(|node| self.ask(node, |it, _| it.next_step())).collect();
        let text = format!("{steps:?} does not help: {}", self.world.describe());
        Err(Violation::new("advice", text))
    }

    fn lose_disks(&mut self) -> Checked {
        let nodes = self.world.plan.nodes;
        let lost = 1 + self.random.below((1 << nodes) - 1);
        for node in 0..nodes {
            if lost >> node & 1 == 1 {
                self.wipe(node);
            } else if self.random.below(3) == 0 {
                self.world.power_off(node, self.random.next_u64());
            }
        }
        self.start(&(0..nodes).collect::<Vec<_>>())?;
        if !self.is_one_cluster()? {
            self.wait(SETTLE_NS)?;
        }
        Ok(())
    }

    fn restore_before_upgrade(&mut self, backup: &Backup) -> Checked {
        self.upgrade(&[0, 1, 2])?;
        self.crash(&[0, 1, 2]);
        self.recover_from(0, backup)?;
        self.leader_among([0])?;
        self.start(&[1, 2])?;
        for _ in 0..ROUNDS_MAX {
            if self.is_one_cluster()? {
                return Ok(());
            }
        }
        let text = format!("the others do not follow the restore: {}", self.world.describe());
        Err(Violation::new("advice", text))
    }

    fn upgrade_twice(&mut self, backup: &Backup) -> Checked {
        self.upgrade(&[0, 1, 2])?;
        self.crash(&[2]);
        let old_disk = core::mem::take(&mut self.world.machines[2].disk);
        let old_files = self.world.machines[2].files.clone();
        self.crash(&[0, 1]);
        self.recover_from(0, backup)?;
        self.wipe(1);
        self.wipe(2);
        self.upgrade(&[0, 1, 2])?;
        self.wipe(2);
        self.world.machines[2].disk = old_disk;
        self.world.machines[2].files = old_files;
        self.world.start(2)?;
        // The check skips logs that grow.
        self.world.clients.iter_mut().for_each(|client| client.budget = 0);
        for _ in 0..40 {
            self.wait(20 * MS)?;
            (0..3).try_for_each(|node| checks::check_shown_loss(&mut self.world, node))?;
        }
        self.world.clients.iter_mut().for_each(|client| client.budget = u32::MAX.into());
        Ok(())
    }

    fn abandon_restore(&mut self, backup: &Backup) -> Checked {
        self.crash(&[0, 1, 2]);
        self.world.machines[0].clock.step_wall(FAST_CLOCK_NS);
        self.recover_from(0, backup)?;
        self.world.crash(0);
        self.world.machines[0].clock.step_wall(-FAST_CLOCK_NS);
        self.start(&[1, 2])?;
        let served = self.leader_among([1, 2])?;
        self.watch.choose(served);
        self.serve_clients()?;
        self.world.start(0)?;
        self.wait(2 * MEETING_NS)?;
        if [1, 2].iter().all(|node| checks::entered(&self.world.machines[*node]) == Some(served)) {
            return Ok(());
        }
        let text = format!("the abandoned restore has ended {served}, which took later commands");
        Err(Violation::new("accepted_loss", text))
    }

    /// Restarts `nodes` with the newest release, and finalizes the upgrade on their leader.
    fn upgrade(&mut self, nodes: &[usize]) -> Checked {
        self.crash(nodes);
        for node in nodes {
            self.world.machines[*node].release_level = None;
        }
        self.start(nodes)?;
        for _ in 0..ROUNDS_MAX {
            for node in nodes {
                let is_accepted = self.ask(*node, |it, _| it.finalize_upgrade()) == Some(true);
                self.world.machines[*node].finalizing.accepted |= is_accepted;
            }
            self.wait(200 * MS)?;
            if nodes.iter().all(|node| self.world.machines[*node].files.0.has_level(NEWEST_LEVEL)) {
                return Ok(());
            }
        }
        Err(Violation::liveness(format!("no upgrade: {}", self.world.describe())))
    }

    /// Starts the nodes that are down, lets new clients try, and looks whether all is well.
    fn is_one_cluster(&mut self) -> Result<bool, Violation> {
        self.start_all()?;
        self.world.clients.iter_mut().for_each(|client| client.start_afresh(&self.world.plan));
        let answered = self.world.clients[0].answered;
        self.wait(400 * MS)?;
        let served = (0..self.world.plan.nodes).find_map(|node| self.serves(node));
        Ok(served.is_some_and(|it| self.is_whole(it)) && self.world.clients[0].answered > answered)
    }

    fn take_printed_step(&mut self, node: usize, backup: &Backup) -> Checked {
        let Some(step) = self.ask(node, |it, _| it.next_step()).flatten() else { return Ok(()) };
        self.note(&format!("node {node} prints: {step}"));
        let NextStep { advice, recover, .. } = step;
        match advice {
            Advice::Rejoin => self.rejoin_node(node),
            Advice::RejoinMember(member) => self.rejoin_node(member.0.into()),
            // The next round starts every node, and this script leaves no two leaders for long.
            Advice::Start(_) | Advice::Split { .. } => Ok(()),
            Advice::Promote(member) => {
                let change = MembershipChange::Promote { node: member, priority: 1 };
                self.ask(node, |it, now| it.members_mut().ask(now, change, Nanos::SECOND));
                Ok(())
            }
            Advice::FindLeader | Advice::Choose | Advice::Incomplete(_) => match recover {
                Recover::Here | Recover::Stopped => self.recover_with(node, false),
                Recover::Overwriting => self.recover_with(node, true),
                Recover::On(member) => self.recover_with(member.0.into(), false),
                Recover::Slave(member) => {
                    let member = usize::from(member.0);
                    self.world.machines[member].always_follower = false;
                    self.world.crash(member);
                    self.world.start(member)
                }
                // Node 0 may lead in every shape, and a backup stands in for the copy.
                Recover::FromCopyOf(_) | Recover::Elsewhere => self.recover_from(0, backup),
            },
        }
    }
}
