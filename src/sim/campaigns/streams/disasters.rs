//! The disasters. Each waits until it would leave a copy of every message of the surviving history.

use super::{Campaign, Checked, MS, RESERVE_BYTES};
use crate::check::Violation;
use crate::faults::nemesis::AGREE_NS;
use crate::faults::{Fault, Strike};
use crate::host::machine::{Alone, GROUP};
use crate::world::Event;
use quorate_base::types::{Nanos, NodeId, Timestamp};
use quorate_journal::backup::{Restoring, Taking, restore, take};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Disaster {
    /// All nodes lose power, and with it their unsynced entries.
    PowerLoss,
    /// No disk has room for output, and one may have none for the log either.
    FullDisks,
    NewDisk,
    /// A lagging follower or a deposed leader is forced to continue alone.
    ForcedRecovery,
    /// All disks are lost, and one or all nodes are restored from an older backup.
    Restore,
    /// A node gets no log for longer than it may count as current.
    CutOff,
}

impl Disaster {
    pub(super) const ALL: [Self; 6] = [
        Self::PowerLoss,
        Self::FullDisks,
        Self::NewDisk,
        Self::ForcedRecovery,
        Self::Restore,
        Self::CutOff,
    ];
}

impl Campaign {
    pub(super) fn strike(&mut self, disaster: Disaster) -> Checked {
        let nodes = self.world.plan.nodes;
        let node = self.random.below(nodes as u64) as usize;
        let needs_peers =
            matches!(disaster, Disaster::NewDisk | Disaster::ForcedRecovery | Disaster::CutOff);
        if (needs_peers && nodes == 1)
            || !self.wait_until(AGREE_NS, |it| it.survives(disaster, node))?
        {
            return Ok(());
        }
        self.world.trace.line(self.world.now, || format!("disaster: {disaster:?}, node {node}"));
        match disaster {
            Disaster::PowerLoss => self.lose_power()?,
            Disaster::FullDisks => self.fill_disks(node),
            Disaster::NewDisk => {
                self.world.coverage.hit("disk-replaced", 1);
                self.world.wipe(node);
                self.start_soon(node);
            }
            Disaster::ForcedRecovery => self.force_recovery(node)?,
            Disaster::Restore => self.restore(node)?,
            Disaster::CutOff => {
                self.world.coverage.hit("node-cut-off", 1);
                let fault = [Fault::Isolate, Fault::DataCut][self.random.below(2) as usize];
                self.cut_off(fault, node);
            }
        }
        Ok(())
    }

    fn survives(&self, disaster: Disaster, node: usize) -> bool {
        let is_whole = |node: usize| self.servers[node].as_ref().is_some_and(|it| it.is_whole);
        let mut others = (0..self.servers.len()).filter(|&other| other != node);
        match disaster {
            Disaster::FullDisks => true,
            Disaster::PowerLoss | Disaster::Restore | Disaster::CutOff => self.is_orderly(),
            Disaster::NewDisk => self.is_orderly() && others.all(is_whole),
            Disaster::ForcedRecovery => self.is_orderly() && is_whole(node),
        }
    }

    fn lose_power(&mut self) -> Checked {
        self.world.coverage.hit("all-lost-power", 1);
        // Slow disks make the lost tail long enough for subscribers to read it.
        let stall_ns = self.random.below(200 * MS);
        for machine in &mut self.world.machines {
            machine.disk_stalls_until = self.world.now.plus(stall_ns + 50 * MS);
        }
        self.wait_until(stall_ns, |_| false)?;
        self.lose_entries();
        for node in 0..self.world.plan.nodes {
            self.world.power_off(node, self.random.next_u64());
            self.start_soon(node);
        }
        Ok(())
    }

    fn fill_disks(&mut self, node: usize) {
        self.world.coverage.hit("disks-filled", 1);
        for machine in &self.world.machines {
            let is_full = machine.node == node && self.random.below(3) == 0;
            machine.disk.set_space(Some(if is_full { 0 } else { RESERVE_BYTES / 2 }));
        }
        self.operator.frees_at =
            Some(self.world.now.plus(1500 * MS + self.random.below(2000 * MS)));
    }

    fn cut_off(&mut self, fault: Fault, node: usize) {
        let strike = Strike { fault, aimed: false, node, other: node, sides: 0, lasts_ns: 0 };
        self.world.cut(&strike, true);
        self.operator.heals_at = Some(self.world.now.plus(3500 * MS));
    }

    fn force_recovery(&mut self, survivor: usize) -> Checked {
        self.cut_off(Fault::Isolate, survivor);
        self.pause(400 * MS)?;
        self.operator.heals_at = Some(Nanos(0));
        let is_whole = self.servers[survivor].as_ref().is_some_and(|server| server.is_whole);
        if !is_whole || self.world.process(survivor).restart.is_some() {
            return Ok(()); // it was about to install a snapshot
        }
        self.world.coverage.hit("recovery-forced", 1);
        self.lose_entries();
        for node in (0..self.world.plan.nodes).filter(|&node| node != survivor) {
            self.world.crash(node);
            if self.random.below(3) == 0 {
                self.world.wipe(node);
            }
            self.start_soon(node);
        }
        self.world.crash(survivor);
        let machine = &mut self.world.machines[survivor];
        machine.disk.set_space(None);
        machine.alone = Some(Alone::Survivor);
        self.world.start(survivor)
    }

    /// Backs up the node that has synced the most.
    pub(super) fn back_up(&mut self) -> Checked {
        let settled = self.world.machines.iter().filter_map(|machine| {
            let seen = machine.process.as_ref()?.core.observe();
            super::checks::reports_complete(machine)
                .then_some((seen.commit.0.min(seen.durable.0), machine.node))
        });
        let (limit, node) = settled.max().unwrap_or_default();
        let (from, segment_bytes) =
            (&self.world.machines[node].disk, self.world.plan.segment_bytes);
        let (node, taken) = (NodeId(node as u16), Timestamp(0));
        let taking = Taking { group: GROUP, segment_bytes, node, limit, taken };
        let result = take(from, &self.operator.backup, &taking, &mut || None, &mut |_| Ok(()));
        result.map(drop).map_err(|error| Violation::recovery(format!("the backup fails: {error}")))
    }

    fn restore(&mut self, first: usize) -> Checked {
        self.world.coverage.hit("backup-restored", 1);
        self.operator.heals_at = Some(Nanos(0));
        self.lose_entries();
        let (segment_bytes, all) = (self.world.plan.segment_bytes, self.random.below(2) == 0);
        let restoring = Restoring { group: GROUP, segment_bytes, as_new_group: false };
        for node in 0..self.world.plan.nodes {
            self.world.wipe(node);
            if all || node == first {
                let to = &self.world.machines[node].disk;
                restore(&self.operator.backup, to, &restoring, &mut |_| Ok(()))
                    .map_err(|error| Violation::recovery(format!("the restore fails: {error}")))?;
            }
            self.start_soon(node);
        }
        self.world.schedule(self.world.now.plus(50 * MS), Event::Start(first));
        Ok(())
    }

    /// The log's checkers and the client's session cannot outlive a loss of committed entries.
    fn lose_entries(&mut self) {
        self.world.checks.suspend();
        self.world.clients.iter_mut().for_each(|client| client.start_afresh(&self.world.plan));
        self.truth.record_loss();
    }

    /// Starts a node once the datagrams of the old processes have left the network.
    pub(super) fn start_soon(&mut self, node: usize) {
        let at = self.world.now.plus(60 * MS + self.random.below(200 * MS));
        self.world.schedule(at, Event::Start(node));
    }
}
