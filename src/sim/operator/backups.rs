//! The operator takes backups during the faults. Afterwards the operator restores the last one on a
//! spare host, with the later log from the nodes' data directories or an edge's copy: to an entry, to a
//! time or to the end, and sometimes as a new cluster.
//!
//! # Invariants
//!
//! * `backup`: a node with a good disk can be backed up at any time.
//! * `restore`: the restored directory recovers, and its state is the one that the cluster had at the point.
//! * `restore`: no point that the backup or the copy covers is refused.

use std::io;
use std::sync::Arc;

use super::log_copy::EdgeCopy;
use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::features::Feature;
use crate::host::clock::Clock;
use crate::host::machine::{GROUP, Machine};
use crate::workload::ledger::Ledger;
use crate::workload::service::SimService;
use crate::world::World;
use quorate_assembly::replay::{RecoveryStart, recover};
use quorate_base::types::{GroupId, Nanos, NodeId, Position, Sequence, Timestamp};
use quorate_journal::backup::point::{Plan, PlanError, Source, Target};
use quorate_journal::backup::{Manifest, Restoring, Taking, restore, take};
use quorate_journal::snapshot::SnapshotReader;
use quorate_journal::state::node_state::NodeStateStore;
use quorate_journal::storage::memory_disk::MemoryDisk;
use quorate_machine::session::State;

/// The mean number of backups that the operator begins in a run.
const BACKUPS: u64 = 2;
const NEW_GROUP: GroupId = GroupId(GROUP.0 + 1);

/// A state that a node has had.
#[derive(Clone, Copy, Debug)]
struct Point {
    entry: Sequence,
    time: Timestamp,
    commands: usize,
}

#[derive(Default)]
pub(super) struct Backups {
    take_at: Nanos,
    last: Option<(MemoryDisk, Manifest)>,
    /// In the order of their entries.
    points: Vec<Point>,
}

fn failure(text: String) -> Violation {
    Violation::new("restore", text)
}

/// The position up to which the log of a running node is committed and synced.
pub(crate) fn backup_limit(machine: &Machine) -> Position {
    let seen = machine.process.as_ref().expect("it runs").core.observe();
    seen.commit.0.min(seen.durable.0)
}

fn back_up(machine: &Machine) -> Result<(MemoryDisk, Manifest), Violation> {
    let node = machine.node;
    let taking = Taking {
        group: GROUP,
        segment_bytes: machine.segment_bytes,
        node: NodeId(node as u16),
        limit: backup_limit(machine),
        taken: machine.process.as_ref().expect("it runs").core.state().time(),
    };
    let backup = MemoryDisk::new();
    let taken = take(&machine.disk, &backup, &taking, &mut || None, &mut |_| Ok(()))
        .map_err(|error| Violation::new("backup", format!("on node {node}: {error}")))?;
    Ok((backup, taken.manifest))
}

fn spare_host(world: &World) -> Machine {
    let mut spare = Machine::new(0, &world.plan, Clock::new(0, 0), &Arc::default());
    spare.build = world.machines.iter().map(|machine| machine.build).max().unwrap_or(1);
    spare.has_room = true;
    spare
}

/// Recovers and replays a restored directory as a node's start does.
fn start_restored(world: &World, spare: &mut Machine) -> Result<State<SimService>, Violation> {
    let store = NodeStateStore::open(&spare.disk, spare.group, NodeId(0));
    let store = store.map_err(|error| failure(error.to_string()))?;
    let settings = spare.recovery_settings(&world.plan);
    let start = RecoveryStart { boot: spare.boot(), observer: false, hints: None };
    let output_wake = world.plan.uses(Feature::Publishing).then(Arc::default);
    let (state, _) = recover(&spare.disk, &mut spare.tier, &settings, &store, start)
        .and_then(|it| spare.bring_up(&world.plan, &it.recovered, output_wake.as_ref()))
        .map_err(|error| failure(format!("the restored node does not start: {error}")))?;
    Ok(state)
}

/// Backs up a running node, and returns the state with which that backup starts on a spare host.
pub(crate) fn state_of_backup(
    world: &World,
    machine: &Machine,
) -> Result<State<SimService>, Violation> {
    let (backup, manifest) = back_up(machine)?;
    let mut spare = spare_host(world);
    restore_to(world, &spare, (&backup, &manifest), None, None)?;
    start_restored(world, &mut spare)
}

impl Backups {
    pub(super) fn take_backup(&mut self, world: &mut World, node: usize) -> Result<(), Violation> {
        if !world.plan.uses(Feature::Backups) || world.has_foreign_disk(node) {
            return Ok(());
        }
        let machine = &world.machines[node];
        let core = &machine.process.as_ref().expect("it runs").core;
        let state = core.state();
        let points = &mut self.points;
        if points.last().is_none_or(|last| last.entry < state.sequence()) {
            let commands = state.service().entries().len();
            points.push(Point { entry: state.sequence(), time: state.time(), commands });
        }
        let is_due = world.phase == Phase::Chaos && world.now >= self.take_at;
        if !is_due || world.is_blank(node) || machine.is_failing() {
            return Ok(());
        }
        let limit = backup_limit(machine);
        if limit.0 == 0 {
            return Ok(());
        }
        self.last = Some(back_up(machine)?);
        world.trace.line(world.now, || format!("node {node}: is backed up to {limit}"));
        self.take_at = world.operator.next_turn(world.now, &world.plan, BACKUPS);
        Ok(())
    }

    pub(super) fn restore_on_spare_host(
        &mut self,
        world: &mut World,
        _waited_ns: u64,
    ) -> Result<bool, Violation> {
        let copy = world.operator.log_copy.take();
        let Some((backup, manifest)) = self.last.take() else { return Ok(true) };
        let random = &mut world.operator.random;
        let points = &self.points;
        let point = points[random.below(points.len() as u64) as usize];
        let entry = Target::Entry(point.entry);
        let targets = [None, Some(Target::End), Some(Target::Time(point.time)), Some(entry)];
        let target = targets[(random.below(6) as usize).min(3)];
        let group = if random.below(3) == 0 { NEW_GROUP } else { GROUP };
        let mut spare = spare_host(world);
        spare.group = group;
        world.trace.line(world.now, || format!("restore to {target:?} as {}", spare.group));
        if let Some(kept) = restore_to(world, &spare, (&backup, &manifest), copy.as_ref(), target)?
        {
            self.check_restored(world, &mut spare, kept)?;
            world.coverage.hit("restored-on-spare", 1);
            let is_from_copy = copy.is_some() && kept > manifest.end.sequence;
            world.coverage.hit("restored-from-copy", is_from_copy.into());
        }
        Ok(true)
    }

    /// Starts the restored directory, and compares the commands.
    fn check_restored(
        &self,
        world: &World,
        spare: &mut Machine,
        kept: Sequence,
    ) -> Result<(), Violation> {
        let state = start_restored(world, spare)?;
        let restored = state.service().entries();
        let points = &self.points;
        let least = points.iter().rfind(|it| it.entry <= kept).map_or(0, |it| it.commands);
        let most = points.iter().find(|it| it.entry >= kept).map_or(usize::MAX, |it| it.commands);
        let processes = world.machines.iter().filter_map(|machine| machine.process.as_ref());
        let mut applied = processes.map(|process| process.core.state().service().entries());
        // The files may record a commit that no node has applied yet.
        let agrees = |commands: &[u64]| {
            commands.starts_with(restored)
                || (commands.len() >= least && restored.starts_with(commands))
        };
        if state.sequence() >= kept
            && (least..=most).contains(&restored.len())
            && applied.any(agrees)
        {
            return Ok(());
        }
        Err(failure(format!(
            "entry {kept} has {least} to {most} commands, but the node has {} at entry {}, or others",
            restored.len(),
            state.sequence()
        )))
    }
}

/// Returns the last entry that was kept, or `None` if the sources rightly do not reach the target.
fn restore_to(
    world: &World,
    spare: &Machine,
    (backup, manifest): (&MemoryDisk, &Manifest),
    copy: Option<&EdgeCopy>,
    target: Option<Target>,
) -> Result<Option<Sequence>, Violation> {
    let restoring = Restoring {
        group: spare.group,
        segment_bytes: world.plan.segment_bytes,
        as_new_group: spare.group != GROUP,
    };
    let end = manifest.end.sequence;
    let Some(target) = target else {
        let restored = restore(backup, &spare.disk, &restoring, &mut |_| Ok(()));
        return restored.map(|_| Some(end)).map_err(|error| failure(error.to_string()));
    };
    let source = |it: &Machine| Source { name: it.node.to_string(), disk: it.disk.clone() };
    let members = world.machines.iter().filter(|machine| world.belongs(machine.node));
    let sources: Vec<_> = match copy {
        Some(copy) => vec![Source { name: "edge".to_owned(), disk: copy.disk.clone() }],
        None => members.map(source).collect(),
    };
    let end = copy.map_or(end, |copy| end.max(copy.reach(manifest.end.position)));
    let mut plan = match (Plan::make(backup, &sources, target, restoring), target) {
        (Ok(plan), _) => plan,
        (Err(PlanError::TooLate { .. }), Target::Entry(entry)) if entry <= end => {
            return Err(failure(format!("the files have entry {entry}, but it is refused")));
        }
        // Retention deletes what no archive has kept, and the files record commits with a delay.
        (Err(PlanError::TooLate { .. }), _) => return Ok(None),
        (Err(PlanError::TooEarly { earliest }), _) if manifest.first.0 > 0 || earliest.0 == 1 => {
            return Ok(None);
        }
        (Err(error), _) => return Err(failure(format!("{target:?} is refused: {error:?}"))),
    };
    let kept = plan.contents.kept;
    let is_right = match target {
        Target::Entry(entry) => kept.sequence == entry,
        Target::Time(time) => kept.time <= time,
        Target::End | Target::Tail => kept.sequence >= end,
    };
    if !is_right {
        return Err(failure(format!("{target:?} keeps {kept:?}")));
    }
    plan.keep_revocations();
    let streams_at = |position| {
        let image = SnapshotReader::open(backup, GROUP, position);
        let state = State::new(Ledger::default(), world.plan.state_limits());
        state.streams_in(&mut image.map_err(io::Error::other)?)
    };
    let restored = plan.restore(&spare.disk, &streams_at, &mut |_| Ok(()));
    restored.map(|_| Some(kept.sequence)).map_err(|error| failure(error.to_string()))
}
