//! The ways in which a cluster gets a second history. Each story ends with the sides still apart,
//! and has told the checkers which history the operator chose last.

use super::{Campaign, Checked, MS, checks};
use crate::campaigns::sites;
use crate::check::Violation;
use crate::host::machine::{Alone, GROUP, Part};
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
    /// Operators force a node on each side, one after the other.
    BothSidesForced,
    /// The lost site is rebuilt with empty disks, and bootstraps.
    EmptySiteAfterTakeOver,
    /// The same after a switch, so that both generations have the first counter.
    EmptySiteAfterSwitch,
    /// The same before anyone has taken over, so that the history with the data has no leader.
    EmptySiteBesideStandby,
    /// The first site is restored from a backup while the second one is active.
    RestoreBesideSurvivor,
}

impl Story {
    const ALL: [Self; 7] = [
        Self::OldSideReturns,
        Self::SecondTakeOver,
        Self::BothSidesForced,
        Self::EmptySiteAfterTakeOver,
        Self::EmptySiteAfterSwitch,
        Self::EmptySiteBesideStandby,
        Self::RestoreBesideSurvivor,
    ];

    pub(super) const fn of(seed: u64) -> Self {
        Self::ALL[(seed % Self::ALL.len() as u64) as usize]
    }

    pub(super) const fn needs_sites(self) -> bool {
        !matches!(self, Self::OldSideReturns | Self::BothSidesForced)
    }
}

impl Campaign {
    pub(super) fn tell(&mut self, story: Story) -> Checked {
        self.note(&format!("{story:?}"));
        // The first site, or a majority of the voters.
        self.apart = (1 << self.world.plan.nodes.div_ceil(2)) - 1;
        let (old, new) = (self.side(true), self.side(false));
        let backup = (story == Story::RestoreBesideSurvivor).then(|| self.back_up()).transpose()?;
        if matches!(story, Story::EmptySiteAfterSwitch | Story::RestoreBesideSurvivor) {
            self.switch_to(&new)?;
        }
        self.world.checks.suspend();
        self.partition();
        self.pause(200 * MS)?;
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
                self.take_over(first)?;
                self.take_over(last)?;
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
                // The clients stay away, or the empty cluster would soon have the longer log.
                (0..self.world.plan.clients).for_each(|client| self.confine_client(client, false));
                self.world.clients.iter_mut().for_each(|client| client.budget = 0);
                self.rebuild(&old, None)?;
                "empty-site-beside-standby"
            }
            Story::RestoreBesideSurvivor => {
                let restored = self.rebuild(&old, backup.as_ref())?;
                self.watch.choose(restored);
                self.apart = !self.apart;
                "restored-beside-survivor"
            }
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

    /// The standby site continues, once the empty cluster has stopped.
    pub(super) fn take_over_at_standby(&mut self) -> Checked {
        self.world.clients.iter_mut().for_each(|client| client.budget = u32::MAX.into());
        let node = self.any(&self.side(false));
        self.take_over(node)
    }

    fn take_over(&mut self, node: usize) -> Checked {
        self.force(node)?;
        self.world.start(node)?;
        self.leader_among([node])?;
        self.wait(100 * MS)
    }

    /// Forces a generation on `node`, which stays down.
    fn force(&mut self, node: usize) -> Result<Generation, Violation> {
        self.note(&format!("node {node} is forced"));
        self.world.crash(node);
        self.world.machines[node].alone = Some(Alone::Survivor);
        self.world.start(node)?;
        let generation = checks::entered(&self.world.machines[node]).expect("it has just started");
        self.world.crash(node);
        self.watch.choose(generation);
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
    fn rebuild(
        &mut self,
        nodes: &[usize],
        backup: Option<&MemoryDisk>,
    ) -> Result<Generation, Violation> {
        let segment_bytes = self.world.plan.segment_bytes;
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

    fn back_up(&mut self) -> Result<MemoryDisk, Violation> {
        let seen = self.world.process(0).core.observe();
        let (limit, segment_bytes) =
            (seen.commit.0.min(seen.durable.0), self.world.plan.segment_bytes);
        let taking =
            Taking { group: GROUP, segment_bytes, node: NodeId(0), limit, taken: Timestamp(0) };
        let backup = MemoryDisk::new();
        take(&self.world.machines[0].disk, &backup, &taking, &mut || None, &mut |_| Ok(()))
            .map_err(|error| Violation::recovery(format!("the backup fails: {error}")))?;
        Ok(backup)
    }

    fn crash(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.world.crash(*node);
        }
    }

    fn any(&mut self, nodes: &[usize]) -> usize {
        nodes[self.random.below(nodes.len() as u64) as usize]
    }
}
