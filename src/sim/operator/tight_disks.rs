//! After the faults, other files leave every disk little more than the log's reserve, and the operator asks for
//! snapshots. The disks get their space back when the clients have been served.
//!
//! # Invariants
//!
//! * `space_returned`, in every run: after a snapshot or a transfer has failed for lack of space, the disk holds no
//!   more than before it.
//! * `log_reserve`, in every run: such a snapshot has at no time taken the reserve of a log that had it.
//! * `space_refusal`, in every run: the size that such a snapshot reports does not fit beside the reserve, even with
//!   the space of the snapshots that it supersedes.
//! * `serves_on_tight_disk`: commands commit as long as the log itself fits, and the snapshots succeed once there is
//!   room.

use crate::check::Violation;
use crate::faults::nemesis::AGREE_NS;
use crate::features::Feature;
use crate::host::machine::Machine;
use crate::host::retention::Worker;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::types::{Nanos, Position};
use quorate_journal::Disk;
use quorate_journal::snapshot::incoming::INCOMING_FOLDER;
use quorate_journal::snapshot::{snapshot_name, snapshots};
use quorate_journal::space::{NoRoom, free_bytes, reclaim, size_of_file};

/// The commands that each client sends while the disks are tight.
const COMMANDS: u64 = 3;
/// A snapshot may wait for the end of the last one's pause, which is 10 s.
const SNAPSHOT_NS: u64 = AGREE_NS + 10 * Nanos::SECOND;

/// A disk before a step of its snapshotter.
#[derive(Clone, Copy)]
pub(crate) struct Usage {
    used_bytes: u64,
    free_bytes: u64,
}

#[derive(Default)]
pub(super) struct TightDisks {
    trial: Option<Trial>,
}

#[derive(Default)]
struct Trial {
    /// The highest commit position when the clients were allowed their commands.
    committed: Position,
    /// A disk has had too little space for a segment even without a snapshot.
    has_outgrown: bool,
}

impl Machine {
    /// Starts to watch one step.
    pub(crate) fn usage(&self) -> Usage {
        self.disk.take_least_space();
        let free_bytes = free_bytes(&self.disk).unwrap_or(u64::MAX);
        Usage { used_bytes: self.disk.used_bytes(), free_bytes }
    }

    /// Checks the step since `before`, in which a snapshot has failed for lack of space.
    pub(crate) fn check_failed_snapshot(
        &self,
        plan: &Plan,
        before: Usage,
        shortage: Option<NoRoom>,
    ) -> Result<(), Violation> {
        let node = self.node;
        let used = self.disk.used_bytes();
        // A disk that has stopped cannot remove anything.
        if used > before.used_bytes && !self.disk.has_stopped() {
            let text = format!("node {node} held {} bytes, and now {used}", before.used_bytes);
            return Err(Violation::new("space_returned", text));
        }
        let reserve = plan.log_reserve().bytes();
        let least = self.disk.take_least_space().unwrap_or(u64::MAX);
        if before.free_bytes >= reserve && least < reserve {
            let text = format!("node {node} had {least} bytes free, and its log needs {reserve}");
            return Err(Violation::new("log_reserve", text));
        }
        let Some(shortage) = shortage else { return Ok(()) };
        // A hole in the output may keep the old snapshots.
        let returned = if plan.uses(Feature::Publishing) { 0 } else { self.superseded_bytes() };
        if shortage.needed_bytes + reserve.saturating_sub(returned) <= before.free_bytes {
            let free = before.free_bytes;
            let text =
                format!("node {node} has {free} bytes, gets {returned} back, and says: {shortage}");
            return Err(Violation::new("space_refusal", text));
        }
        Ok(())
    }

    /// The size of the snapshots that one more would supersede. A node keeps two.
    fn superseded_bytes(&self) -> u64 {
        let older = snapshots(&self.disk).unwrap_or_default().into_iter().rev().skip(1);
        older.map(|position| size_of_file(&self.disk, &snapshot_name(position))).sum()
    }

    /// Checks the disk after a transfer has failed for lack of space.
    pub(crate) fn check_failed_transfer(&self) -> Result<(), Violation> {
        let names = self.disk.list().unwrap_or_default();
        match names.iter().find(|name| name.starts_with(INCOMING_FOLDER)) {
            Some(name) if !self.disk.has_stopped() => {
                Err(Violation::new("space_returned", format!("node {} keeps {name}", self.node)))
            }
            _ => Ok(()),
        }
    }
}

impl TightDisks {
    pub(super) fn tighten_disks(
        &mut self,
        world: &mut World,
        waited_ns: u64,
    ) -> Result<bool, Violation> {
        if !world.plan.uses(Feature::TightDisks) {
            return Ok(true);
        }
        if !await_snapshots(world, waited_ns)? {
            return Ok(false);
        }
        let reserve = world.plan.log_reserve().bytes();
        for machine in world.machines.iter().filter(|machine| machine.process.is_some()) {
            let free = reserve + world.operator.random.below(2 * world.plan.segment_bytes);
            world.trace.line(world.now, || format!("node {}: {free} bytes are free", machine.node));
            reclaim(&machine.disk);
            machine.disk.set_volume(free);
        }
        self.trial = Some(Trial::default());
        ask_for_snapshots(world);
        Ok(true)
    }

    #[allow(clippy::unnecessary_wraps)] // it is a chore
    pub(super) fn load_tight_disks(
        &mut self,
        world: &mut World,
        _waited_ns: u64,
    ) -> Result<bool, Violation> {
        let committed = world.highest_commit();
        if let Some(trial) = &mut self.trial {
            trial.committed = committed;
            world.allow_commands(COMMANDS);
            for client in 0..world.plan.clients {
                world.clients[client].next_at = world.now;
                world.wake_client(client, world.now);
            }
        }
        Ok(true)
    }

    pub(super) fn serve_on_tight_disks(
        &mut self,
        world: &mut World,
        waited_ns: u64,
    ) -> Result<bool, Violation> {
        let committed = world.highest_commit();
        let Some(trial) = &mut self.trial else { return Ok(true) };
        // Failed snapshots have left nothing, so a disk below the reserve is full of the log and of finished work.
        let reserve = world.plan.log_reserve();
        trial.has_outgrown |= world.machines.iter().any(|it| reserve.is_reached_by(&it.disk, 0));
        let is_served = committed > trial.committed;
        if !is_served && !trial.has_outgrown {
            let what = "nothing commits, although the log fits";
            return world.keep_waiting(waited_ns > AGREE_NS, "serves_on_tight_disk", what);
        }
        let has_lacked_space = workers(world).any(|it| it.requests.lacked_space);
        world.coverage.hit("served-on-tight-disk", u64::from(is_served && has_lacked_space));
        self.trial = None;
        world.machines.iter().for_each(|machine| machine.disk.set_space(None));
        world.allow_commands(0);
        ask_for_snapshots(world);
        Ok(true)
    }
}

/// Waits until each running node has answered its request, with a snapshot or with a failure.
pub(super) fn await_snapshots(world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
    if !world.plan.uses(Feature::TightDisks) || !workers(world).any(|it| it.requests.is_open()) {
        return Ok(true);
    }
    let what = "a request for a snapshot has no answer";
    world.keep_waiting(waited_ns > SNAPSHOT_NS, "serves_on_tight_disk", what)
}

pub(super) fn await_snapshots_with_room(
    world: &mut World,
    waited_ns: u64,
) -> Result<bool, Violation> {
    if !await_snapshots(world, waited_ns)? {
        return Ok(false);
    }
    let is_refused =
        world.plan.uses(Feature::TightDisks) && workers(world).any(|it| it.requests.lacked_space);
    let what = "a snapshot lacks space on an empty volume";
    world.keep_waiting(is_refused, "serves_on_tight_disk", what).map(|_| true)
}

/// The tight disks may have moved the leadership.
pub(super) fn await_cluster_with_room(
    world: &mut World,
    waited_ns: u64,
) -> Result<bool, Violation> {
    Ok(!world.plan.uses(Feature::TightDisks) || world.await_steady_cluster(waited_ns)?)
}

fn workers(world: &World) -> impl Iterator<Item = &Worker> {
    world.machines.iter().filter_map(|machine| machine.process.as_ref()?.worker.as_ref())
}

fn ask_for_snapshots(world: &mut World) {
    for process in world.machines.iter_mut().filter_map(|machine| machine.process.as_mut()) {
        if let Some(worker) = &mut process.worker {
            worker.ask_for_snapshot(&process.shared);
        }
    }
}
