//! The ways in which a cluster gets a second history. Each story tells the checkers which history is
//! the real one. Most end with the sides still apart; those in `leftovers.rs` end after they have met.

use super::{Campaign, Checked, Choice, MS, checks};
use crate::campaigns::sites;
use crate::check::Violation;
use crate::host::machine::{Alone, GROUP, Part};
use crate::world::plan::Plan;
use quorate_base::types::{Generation, Nanos, NodeId, Timestamp};
use quorate_journal::backup::{Restoring, Taking, restore, take};
use quorate_journal::storage::memory_disk::MemoryDisk;

/// How far ahead the clock of a node is that takes over and dies, ns.
const CLOCK_ERROR_NS: i64 = 86_400 * Nanos::SECOND.cast_signed();

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Story {
    /// A node is forced while the voters are down or cut off, and they return.
    OldSideReturns,
    /// The node that takes over dies, its neighbour takes over, and the first one returns.
    SecondTakeOver,
    /// Operators force a node on each side, and start one of them first.
    BothSidesForced,
    /// The lost site is rebuilt with empty disks, and bootstraps.
    EmptySiteAfterTakeOver,
    /// The same after a switch, so that both generations have the first counter.
    EmptySiteAfterSwitch,
    /// The same before anyone has taken over. The operator stops the empty cluster, and takes over.
    EmptySiteBesideStandby,
    /// The first site is restored from a backup while the second one is active.
    RestoreBesideSurvivor,
    /// A take-over is rehearsed, and one host keeps its data afterwards.
    ForgottenDrillNode,
    /// A test cluster is emptied, except for an observer, which may have been forced.
    StaleNode,
    /// A member is removed, and is forced later.
    RemovedNodeForced,
    /// Operators force a node on each side, and both get clients.
    SplitBrain,
    /// A node goes on alone and stops, the others serve, and it starts again.
    LateMaster,
    /// The survivor removes the lost hosts, which boot and serve while it reboots.
    ReplacedHostsBoot,
}

impl Story {
    const ALL: [Self; 13] = [
        Self::OldSideReturns,
        Self::SecondTakeOver,
        Self::BothSidesForced,
        Self::EmptySiteAfterTakeOver,
        Self::EmptySiteAfterSwitch,
        Self::EmptySiteBesideStandby,
        Self::RestoreBesideSurvivor,
        Self::ForgottenDrillNode,
        Self::StaleNode,
        Self::RemovedNodeForced,
        Self::SplitBrain,
        Self::LateMaster,
        Self::ReplacedHostsBoot,
    ];

    pub(super) fn of(plan: &Plan) -> Option<Self> {
        plan.chance("history-has-story", 50).then(|| plan.pick("history-story", &Self::ALL))
    }

    /// `drawn` decides for a story that works with and without sites.
    pub(super) const fn has_sites(self, drawn: bool) -> bool {
        match self {
            Self::OldSideReturns | Self::BothSidesForced => drawn,
            Self::LateMaster | Self::ReplacedHostsBoot => false,
            _ => true,
        }
    }

    pub(super) const fn leaves_two_sides(self) -> bool {
        use Story::{ForgottenDrillNode, RemovedNodeForced, ReplacedHostsBoot, StaleNode};
        !matches!(self, ForgottenDrillNode | StaleNode | RemovedNodeForced | ReplacedHostsBoot)
    }
}

impl Campaign {
    pub(super) fn tell(&mut self, story: Story) -> Checked {
        self.note(&format!("{story:?}"));
        // The first site, or a majority of the voters.
        self.apart = (1 << self.world.plan.nodes.div_ceil(2)) - 1;
        let (old, new) = (self.side(true), self.side(false));
        let backup =
            (story == Story::RestoreBesideSurvivor).then(|| self.back_up(0)).transpose()?;
        if matches!(story, Story::EmptySiteAfterSwitch | Story::RestoreBesideSurvivor) {
            self.switch_to(&new)?;
        }
        self.world.checks.suspend();
        self.partition();
        self.pause(200 * MS)?;
        self.choice = match story {
            Story::OldSideReturns if self.world.plan.sites => Choice::Forced,
            Story::BothSidesForced | Story::SplitBrain | Story::LateMaster => Choice::Missing,
            _ => Choice::Recorded,
        };
        let state = match story {
            Story::OldSideReturns => {
                if self.random.below(2) == 0 {
                    self.crash(&old);
                }
                self.take_over(new[0])?;
                self.start(&old)?;
                self.leader_among(old)?;
                "old-side-returned"
            }
            Story::SecondTakeOver => self.take_over_twice(&old, &new)?,
            Story::BothSidesForced => {
                let (first, last) = (self.any(&old), self.any(&new));
                self.confine_clients();
                let is_lower = self.random.below(2) == 0;
                if is_lower {
                    self.force(first)?;
                }
                self.take_over(last)?;
                if !is_lower {
                    self.force(first)?;
                }
                self.world.start(first)?;
                "both-sides-forced"
            }
            Story::EmptySiteAfterTakeOver => {
                self.crash(&old);
                self.take_over(new[0])?;
                self.rebuild(&old, None)?;
                "empty-site-after-take-over"
            }
            Story::EmptySiteAfterSwitch => {
                self.rebuild(&old, None)?;
                "empty-site-after-switch"
            }
            Story::EmptySiteBesideStandby => {
                self.stop_empty_site_and_take_over(&old, &new)?;
                "empty-site-beside-standby"
            }
            Story::RestoreBesideSurvivor => {
                self.rebuild(&old, backup.as_ref())?;
                "restored-beside-survivor"
            }
            Story::ForgottenDrillNode => self.forget_drill_node(&new)?,
            Story::StaleNode => self.keep_stale_node(new[0])?,
            Story::RemovedNodeForced => self.force_removed_node(new[0])?,
            Story::SplitBrain => self.split_brain(&old, &new)?,
            Story::LateMaster => self.go_on_alone_and_stop(new[0])?,
            Story::ReplacedHostsBoot => self.boot_replaced_hosts(&old, &new)?,
        };
        self.world.coverage.hit(state, 1);
        Ok(())
    }

    /// The first node dies before or after its neighbours have heard of it. If they have, its clock
    /// may be far ahead.
    fn take_over_twice(&mut self, old: &[usize], new: &[usize]) -> Result<&'static str, Violation> {
        self.crash(old);
        let (first, second) = (new[0], new[1]);
        let (is_heard, is_ahead) =
            [(false, false), (true, false), (true, true)][self.random.below(3) as usize];
        let error_ns = if is_ahead { CLOCK_ERROR_NS } else { 0 };
        self.world.machines[first].clock.step_wall(error_ns);
        let generation = self.force(first)?;
        self.world.machines[first].clock.step_wall(-error_ns);
        self.choice = if is_heard { Choice::Recorded } else { Choice::Missing };
        if is_heard {
            self.world.start(first)?;
            self.require("the news", |it| {
                checks::entered(&it.world.machines[second]) == Some(generation)
            })?;
            self.pause(100 * MS)?;
            self.world.crash(first);
        }
        self.apart |= 1 << first;
        self.partition();
        self.wait(100 * MS)?;
        self.take_over(second)?;
        if self.random.below(2) == 0 {
            self.start(&self.side(true))?;
        }
        Ok(if is_ahead { "wrong-clock-overruled" } else { "taken-over-twice" })
    }

    /// The standby site waits beside the empty cluster, until the operator has stopped that.
    fn stop_empty_site_and_take_over(&mut self, old: &[usize], new: &[usize]) -> Checked {
        self.world.clients.iter_mut().for_each(|client| client.budget = 0);
        let empty = self.rebuild(old, None)?;
        self.world.paths.heal();
        self.confine_clients();
        self.require("a waiting standby site", |it| new.iter().all(|node| it.waits(*node)))?;
        self.wait(300 * MS)?;
        if self.leader_among(old.iter().copied())? != empty {
            return Err(Violation::new(
                "keeps_serving",
                "the standby site stops a cluster".to_owned(),
            ));
        }
        self.crash(old);
        self.partition();
        self.world.clients.iter_mut().for_each(|client| client.budget = u32::MAX.into());
        let node = self.any(new);
        self.take_over(node)
    }

    /// Whether a node reports that it does not serve because of another history.
    pub(super) fn waits(&self, node: usize) -> bool {
        let process = self.world.machines[node].process.as_ref();
        process.is_some_and(|process| process.controller.history().superseded().is_some())
    }

    /// Forces and starts `node`, whose history is then the real one.
    pub(super) fn take_over(&mut self, node: usize) -> Checked {
        // The command is refused while a neighbour still counts on its leader.
        self.wait(2 * self.world.plan.leader_timeout_ns)?;
        let generation = self.force(node)?;
        self.watch.choose(generation);
        self.world.start(node)?;
        self.leader_among([node])?;
        self.wait(100 * MS)
    }

    /// Forces a generation on `node`, which stays down.
    pub(super) fn force(&mut self, node: usize) -> Result<Generation, Violation> {
        self.note(&format!("node {node} is forced"));
        self.world.crash(node);
        self.world.machines[node].alone = Some(Alone::Survivor);
        self.world.start(node)?;
        let generation = checks::entered(&self.world.machines[node]).expect("it has just started");
        self.world.crash(node);
        Ok(generation)
    }

    fn switch_to(&mut self, nodes: &[usize]) -> Checked {
        let has_moved = |it: &Self| {
            it.world.sites_are_settled() && nodes.iter().any(|node| it.serves(*node).is_some())
        };
        for _ in 0..100 {
            if let Some(leader) = self.world.leader() {
                let local = self.world.machines[leader].clock.local(self.world.now);
                // A leader refuses until it has logged the sites.
                let _ = self.world.process(leader).controller.switch_site(local, sites::name(true));
                self.world.wake_soon(leader, Part::Control);
            }
            self.wait(100 * MS)?;
            if has_moved(self) {
                return self.wait(100 * MS);
            }
        }
        Err(Violation::liveness(format!("no switch: {}", self.world.describe())))
    }

    /// Starts `nodes` with new disks, and returns the generation that they bootstrap.
    pub(super) fn rebuild(
        &mut self,
        nodes: &[usize],
        backup: Option<&MemoryDisk>,
    ) -> Result<Generation, Violation> {
        let segment_bytes = self.world.plan.segment_bytes;
        self.confine_clients();
        let restoring = Restoring { group: GROUP, segment_bytes, as_new_group: false };
        for &node in nodes {
            self.world.wipe(node);
            if let Some(backup) = backup {
                restore(backup, &self.world.machines[node].disk, &restoring, &mut |_| Ok(()))
                    .map_err(|error| Violation::recovery(format!("the restore fails: {error}")))?;
            }
        }
        // The datagrams of the old processes leave the network.
        self.wait(100 * MS)?;
        self.start(nodes)?;
        self.leader_among(nodes.iter().copied())
    }

    pub(super) fn back_up(&mut self, node: usize) -> Result<MemoryDisk, Violation> {
        let seen = self.world.process(node).core.observe();
        let (limit, segment_bytes) =
            (seen.commit.0.min(seen.durable.0), self.world.plan.segment_bytes);
        let taking = Taking {
            group: GROUP,
            segment_bytes,
            node: NodeId(node as u16),
            limit,
            taken: Timestamp(0),
        };
        let backup = MemoryDisk::new();
        take(&self.world.machines[node].disk, &backup, &taking, &mut || None, &mut |_| Ok(()))
            .map_err(|error| Violation::recovery(format!("the backup fails: {error}")))?;
        Ok(backup)
    }

    pub(super) fn crash(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.world.crash(*node);
        }
    }

    fn any(&mut self, nodes: &[usize]) -> usize {
        nodes[self.random.below(nodes.len() as u64) as usize]
    }
}
