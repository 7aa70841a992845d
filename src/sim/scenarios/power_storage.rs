//! Cuts the power after disk operations of a snapshot, retention, snapshot transfer, truncation or repair.
//! A history runs once to find those operations, and is then replayed up to each of them.

use super::retention::trimming;
use super::{Fault, MS, Script};
use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::world::{Event, World};
use quorate_base::link::{Durability, DurabilityLevel};
use quorate_base::types::Nanos;
use quorate_journal::{Disk, parse_segment_name};

/// Power returns after this time, ms.
const DARK_MS: u64 = 40;
/// The most boundaries per case, evenly spread. Set `QUORATE_POWER_ALL` at build time to test them all.
const WORLDS_MAX: usize = 2;
/// How many further disk operations count as part of a detected one.
const BEHIND: u64 = 6;

/// The activity under test, which is recognised by the file names that it affects.
#[derive(Clone, Copy, Debug)]
enum About {
    Snapshots,
    Leaving,
    Incoming,
    Cut,
    Repair,
}

impl About {
    /// The file names that belong to this activity.
    fn of<'a>(self, names: &'a [String]) -> Vec<&'a String> {
        let tells = |name: &&'a String| match self {
            Self::Snapshots => name.starts_with("snapshots/"),
            Self::Leaving => parse_segment_name(name).is_some(),
            Self::Incoming => name.starts_with("incoming/"),
            Self::Cut => name.starts_with("quarantine/") && !name.contains("damaged-"),
            Self::Repair => name.contains("damaged-") || name.strip_suffix(".new").is_some(),
        };
        names.iter().filter(tells).collect()
    }

    /// Whether a step between these two directory listings was part of the activity.
    fn shows(self, before: &[String], after: &[String]) -> bool {
        let (old, new) = (self.of(before), self.of(after));
        match self {
            // A transfer takes many steps that write to the same file.
            Self::Incoming => !old.is_empty() || !new.is_empty(),
            Self::Leaving => old.first() < new.first(),
            Self::Snapshots | Self::Cut | Self::Repair => old != new,
        }
    }

    fn script(self, durability: Durability) -> Script {
        let mut script = trimming(3);
        script.plan.durability = durability;
        script.plan.chaos_ns = 1_400 * MS;
        (script.plan.commands, script.plan.think_ns) = (170, MS);
        match self {
            Self::Snapshots | Self::Leaving => script,
            Self::Incoming => script.at(200, Fault::Isolate, 1, 800),
            Self::Cut | Self::Repair => {
                script.plan.retention_bytes = 0;
                let cut = matches!(self, Self::Cut);
                // The partitioned leader appends commands that no follower receives.
                if cut { script.part(250, 0b001, 500) } else { script }
            }
        }
    }
}

/// Corrupts the first segment of node 1 once, after its log has moved on.
fn rot(world: &mut World, rotten: &mut bool) {
    let Some(process) = &mut world.machines[1].process else { return };
    let (reach, segment) = (process.repair_worker.scrub().reach(), world.plan.segment_bytes);
    if !*rotten && reach.0 > 2 * segment {
        *rotten = true;
        let machine = &world.machines[1];
        machine.disk.rot("0000000000000000.qlog", 4096 + 30_000, |bytes| bytes[0] ^= 1);
        world.faults.corruption.since[1] = Some(machine.clock.local(world.now));
    }
}

/// A reproducible run.
struct History {
    about: About,
    world: World,
    rotten: bool,
}

impl History {
    fn begin(about: About, durability: Durability) -> Self {
        let Script { plan, strikes } = about.script(durability);
        let mut world = World::new(&plan, false);
        world.begin();
        for (at, strike) in strikes {
            world.schedule(Nanos(at), Event::Strike(strike));
        }
        Self { about, world, rotten: false }
    }

    fn play(&mut self) -> Result<(), Violation> {
        if matches!(self.about, About::Repair) {
            rot(&mut self.world, &mut self.rotten);
        }
        self.world.play()
    }

    /// The disk operations that belong to the activity, as sorted pairs of node and operation count.
    fn boundaries(mut self) -> Vec<(usize, u64)> {
        let mut found = Vec::new();
        let look = |world: &World| -> Vec<(u64, Vec<String>)> {
            let disks = world.machines.iter().map(|machine| &machine.disk);
            disks.map(|disk| (disk.changes(), disk.list().expect("it reads"))).collect()
        };
        let mut before = look(&self.world);
        while self.world.phase == Phase::Chaos {
            self.play().expect("nothing goes wrong by itself");
            let changed =
                |(old, machine): (&(u64, Vec<String>), &crate::host::machine::Machine)| {
                    old.0 != machine.disk.changes()
                };
            if !before.iter().zip(&self.world.machines).any(changed) {
                continue;
            }
            let after = look(&self.world);
            for (node, (old, new)) in before.iter().zip(&after).enumerate() {
                if self.about.shows(&old.1, &new.1) {
                    found.extend((old.0 + 1..=new.0 + BEHIND).map(|changes| (node, changes)));
                }
            }
            before = after;
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    /// Cuts the power at operation `changes` on the disk of `node`, there or everywhere.
    fn fail(mut self, node: usize, changes: u64, everywhere: bool) -> Result<(), Violation> {
        self.world.machines[node].disk.stop_after(changes);
        let mut dark = false;
        while !self.world.is_over() {
            self.play()?;
            let world = &mut self.world;
            if !dark && world.machines[node].disk.changes() >= changes {
                dark = true;
                for other in (0..world.plan.nodes).filter(|&other| everywhere || other == node) {
                    world.power_off(other, changes.wrapping_mul(0x9E37_79B9) ^ other as u64);
                    let at = world.now.plus((DARK_MS + other as u64) * MS);
                    world.schedule(at, Event::Start(other));
                }
            }
        }
        assert!(dark, "the history is the same, so it comes to that change");
        Ok(())
    }
}

const RUNGS: [Durability; 2] = [
    Durability { leader: DurabilityLevel::Disk, follower: DurabilityLevel::Memory },
    Durability { leader: DurabilityLevel::Disk, follower: DurabilityLevel::Disk },
];

fn fail_at_each(about: About) {
    let every = option_env!("QUORATE_POWER_ALL").is_some();
    for (durability, whom) in [(RUNGS[0], &[false, true][..]), (RUNGS[1], &[true])] {
        let boundaries = History::begin(about, durability).boundaries();
        assert!(boundaries.len() > WORLDS_MAX, "{about:?}: it is about {boundaries:?}");
        let step = if every { 1 } else { boundaries.len().div_ceil(WORLDS_MAX) };
        for (&(node, changes), &everywhere) in
            boundaries.iter().step_by(step).flat_map(|at| whom.iter().map(move |all| (at, all)))
        {
            let kept = History::begin(about, durability).fail(node, changes, everywhere);
            let place = format!("{about:?}, {durability}: {node}, {changes}, all {everywhere}");
            assert!(kept.is_ok(), "{place}: {kept:?}");
        }
    }
}

#[test]
fn the_power_fails_while_a_snapshot_is_taken() {
    fail_at_each(About::Snapshots);
}

#[test]
fn the_power_fails_while_retention_deletes_segments() {
    fail_at_each(About::Leaving);
}

#[test]
fn the_power_fails_while_a_snapshot_of_another_node_is_taken_over() {
    fail_at_each(About::Incoming);
}

#[test]
fn the_power_fails_while_a_log_is_cut() {
    fail_at_each(About::Cut);
}

#[test]
fn the_power_fails_while_a_damaged_file_is_repaired() {
    fail_at_each(About::Repair);
}
