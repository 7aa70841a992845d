//! Faults of a host: segment files that are removed, emptied or truncated, corruption that is found
//! at start while no leader exists, and a wall clock that steps by a year.
//!
//! They use a separate random generator, and occur only in runs with `Plan::host_faults`.

#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod tests;

use crate::check::Violation;
use crate::features::Feature;
use crate::host::clock::Clock;
use crate::host::machine::Machine;
use crate::world::plan::Plan;
use crate::world::{Event, World};
use quorate_base::generations::may_be_forced_on;
use quorate_base::limits::{SEGMENT_BYTES_MIN, SEGMENT_HEADER_BYTES};
use quorate_base::prng::Prng;
use quorate_base::types::{Generation, Nanos, NodeId, Position};
use quorate_journal::state::node_state::NODE_STATE_NAME;
use quorate_journal::state::recorded_end::newest_state;
use quorate_journal::{Disk, parse_segment_name, segment_name};

const DAY_NS: u64 = 86_400 * Nanos::SECOND;
const YEAR_NS: i64 = 365 * DAY_NS.cast_signed();
/// A run has about this many host faults.
const FAULTS_PER_WORLD: u64 = 8;
/// Longest time for which a node stays down, ns.
const DOWN_NS: u64 = 2 * Nanos::SECOND;

/// The faults and states that a campaign with host faults must reach.
#[doc(hidden)]
pub const HOST_STATES: &[&str] = &[
    "segment-removed",
    "segment-emptied",
    "segment-truncated",
    "segment-corrupted",
    "damage-without-leader",
    "clock-year-ahead",
    "clock-year-behind",
    "lost-segment-noticed",
    "startup-repair",
    "repaired-at-start",
    "repaired-without-leader",
    "served-before-start",
    "startup-repair-failed",
];

/// What happens to a segment file while its node is down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Damage {
    Remove,
    Empty,
    /// Only this many bytes remain.
    Truncate(u64),
    /// A bit flips at this offset.
    Corrupt(u64),
}

pub(crate) struct HostFaults {
    random: Prng,
    /// How far the one bad wall clock is off, ns.
    clock_error_ns: i64,
    /// It has been wrong while the cluster had only one voter. An observer may get a vote later.
    has_misled: bool,
}

impl HostFaults {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: Prng::new(seed ^ 0x484F_5354), clock_error_ns: 0, has_misled: false }
    }
}

impl Plan {
    /// The same plan with host faults.
    #[doc(hidden)]
    #[must_use]
    pub fn with_host_faults(self) -> Self {
        self.and(Feature::HostFaults)
    }

    /// Long runs without stories or remote observers also get small segments.
    pub(crate) fn set_up_host_faults(&mut self) {
        self.host_faults = true;
        if self.stories.is_empty() && !self.is_short() && self.far.0 == 0 {
            (self.segment_bytes, self.window_bytes) = (SEGMENT_BYTES_MIN, SEGMENT_BYTES_MIN / 2);
            self.command_bytes_max = self.command_bytes_max.max(500);
        }
    }

    /// The only node whose wall clock steps by a year. A majority of wrong clocks would be believed.
    fn node_with_bad_clock(&self) -> usize {
        self.below("bad-clock", self.nodes as u64) as usize
    }
}

impl HostFaults {
    /// Schedules the next host fault.
    pub(crate) fn draw_host_fault(&mut self, world: &mut World) {
        // Scripted runs have no random faults.
        if !world.plan.host_faults || world.plan.fault_gap_ns > world.plan.chaos_ns {
            return;
        }
        let at = world.now.plus(1 + self.random.below(2 * world.plan.chaos_ns / FAULTS_PER_WORLD));
        if at.0 < world.plan.chaos_ns {
            world.schedule(at, Event::HostFault);
        }
    }

    pub(crate) fn strike_host(&mut self, world: &mut World) {
        let drawn = self.random.below(world.plan.nodes as u64) as usize;
        let node = world.leader().filter(|_| self.random.below(2) == 0).unwrap_or(drawn);
        match self.random.below(4) {
            0 => self.step_clock_a_year(world),
            1 => self.damage_without_leader(world, node),
            _ if may_damage(world, node) => {
                self.damage_any_segment(world, node);
                self.start_later(world, node, DOWN_NS);
            }
            _ => {}
        }
    }

    /// The bad clock steps a year ahead or behind, or back to the right time.
    fn step_clock_a_year(&mut self, world: &mut World) {
        if self.clock_error_ns != 0 {
            return self.correct_clock(world);
        }
        let (name, by_ns) = [("clock-year-ahead", YEAR_NS), ("clock-year-behind", -YEAR_NS)]
            [self.random.below(2) as usize];
        let node = world.plan.node_with_bad_clock();
        world.machines[node].clock.step_wall(by_ns);
        self.clock_error_ns = by_ns;
        self.has_misled |= world.plan.voters().count() < 2;
        world.coverage.hit(name, 1);
        world.trace.line(world.now, || format!("node {node}: {name}"));
    }

    pub(crate) fn correct_clock(&mut self, world: &mut World) {
        let error_ns = core::mem::take(&mut self.clock_error_ns);
        world.machines[world.plan.node_with_bad_clock()].clock.step_wall(-error_ns);
    }

    /// One wrong clock must not move cluster time, unless its node is or becomes the only voter.
    pub(crate) fn check_cluster_time(&self, world: &World, node: usize) -> Result<(), Violation> {
        let (plan, Some(process)) = (&world.plan, &world.machines[node].process) else {
            return Ok(());
        };
        if !plan.host_faults || plan.members_change || plan.solo || self.has_misled {
            return Ok(());
        }
        let (time, real) = (process.core.state().time(), Clock::new(0, 0).wall(world.now));
        if time.0 < real.0 + DAY_NS {
            return Ok(());
        }
        let text = format!("on node {node} it is {}, and the real time is {}", time.0, real.0);
        Err(Violation::new("cluster_time", text))
    }

    /// Takes all nodes down, and damages as many as the fault budget allows. The others return one by
    /// one, so a repair often has to finish before an election is possible.
    fn damage_without_leader(&mut self, world: &mut World, first: usize) {
        if !may_damage(world, first) {
            return;
        }
        world.coverage.hit("damage-without-leader", 1);
        let nodes = world.plan.nodes;
        for node in (0..nodes).map(|offset| (first + offset) % nodes) {
            if may_damage(world, node) {
                self.damage_any_segment(world, node);
                self.start_later(world, node, DOWN_NS / 8);
            } else {
                world.crash(node);
                self.start_later(world, node, DOWN_NS);
            }
        }
    }

    fn start_later(&mut self, world: &mut World, node: usize, within_ns: u64) {
        let at = world.now.plus(1 + self.random.below(within_ns / world.plan.pace));
        world.schedule(at, Event::Start(node));
    }

    /// Stops a node, mostly with the loss of its hot tier, and damages one of its segments.
    pub(crate) fn damage_any_segment(&mut self, world: &mut World, node: usize) {
        if self.random.below(4) == 0 {
            world.crash(node);
        } else {
            let seed = self.random.next_u64();
            world.power_off(node, seed);
        }
        let written = written_segments(world, node);
        let Some(newest) = written.len().checked_sub(1) else { return };
        let random = &mut self.random;
        let index = [newest, random.below(written.len() as u64) as usize][random.below(2) as usize];
        let (base, length) = written[index];
        let page = SEGMENT_HEADER_BYTES as u64;
        let damage = match random.below(6) {
            0 => Damage::Remove,
            1 => Damage::Empty,
            2 => Damage::Truncate(random.below(page)),
            3 => Damage::Truncate(random.below(length)),
            _ => Damage::Corrupt(page + random.below(length - page)),
        };
        damage_segment(world, node, base, damage);
    }
}

/// Whether every acknowledged entry keeps an intact copy if this node loses its own.
fn may_damage(world: &World, node: usize) -> bool {
    let founded = world.founders.count_ones() as usize == world.plan.voters().count();
    let at_risk = |node: usize| {
        world.is_blank(node)
            || world.machines[node].may_have_forgotten()
            || world.nemesis.doomed_until[node] >= world.now
    };
    let count = (0..world.plan.nodes).filter(|&node| at_risk(node)).count();
    founded
        && !world.plan.members_change
        && !world.machines[node].is_failing()
        && !at_risk(node)
        && count + 1 < world.plan.majority()
        && !has_gone_on_alone(world, node)
}

/// Whether the node is a designated primary that has continued alone, or has the only copy of its
/// generation. Such a primary counts as the only voter if it loses its peer's promotion or the
/// generation's first entry, even after the peer has returned. It then rightly refuses to start.
fn has_gone_on_alone(world: &World, node: usize) -> bool {
    let entered = |node: usize| {
        let file = world.machines[node].disk.open(NODE_STATE_NAME).ok()?;
        Some(newest_state(&file)?.leadership.generation)
    };
    let has_opened = |generation: Generation| {
        generation.counter > 1 && may_be_forced_on(NodeId(node as u16), generation)
    };
    world.plan.solo
        && (entered(node).is_some_and(has_opened)
            || (0..world.plan.nodes).any(|other| entered(other) < entered(node)))
}

impl Machine {
    /// Whether the file of the segment at `position` exists, and is too short for its header.
    pub(crate) fn has_emptied_segment(&self, position: Position) -> bool {
        let name = segment_name(position.segment_base(self.segment_bytes));
        self.disk.bytes(&name).is_some_and(|bytes| bytes.len() < SEGMENT_HEADER_BYTES)
    }
}

/// The segment files that hold entries, oldest first, with the offset at which the entries end.
fn written_segments(world: &World, node: usize) -> Vec<(Position, u64)> {
    let disk = &world.machines[node].disk;
    let written = |name: String| {
        let base = parse_segment_name(&name)?;
        let last = disk.bytes(&name)?.iter().rposition(|byte| *byte != 0)?;
        (last >= SEGMENT_HEADER_BYTES).then_some((base, last as u64 + 1))
    };
    let mut segments: Vec<_> =
        disk.list().unwrap_or_default().into_iter().filter_map(written).collect();
    segments.sort_unstable();
    segments
}

fn damage_segment(world: &mut World, node: usize, base: Position, damage: Damage) {
    let (disk, name) = (&world.machines[node].disk, segment_name(base));
    let fault = match damage {
        Damage::Remove => {
            let removed = disk.remove(&name).and_then(|()| disk.sync_directory());
            removed.expect("only a working disk is damaged");
            "segment-removed"
        }
        Damage::Empty => {
            disk.put(&name, &[]);
            "segment-emptied"
        }
        Damage::Truncate(length) => {
            disk.put(&name, &disk.bytes(&name).expect("it was listed")[..length as usize]);
            "segment-truncated"
        }
        Damage::Corrupt(offset) => {
            disk.rot(&name, offset, |bytes| bytes[0] ^= 1);
            "segment-corrupted"
        }
    };
    world.nemesis.blank |= 1 << node;
    world.coverage.hit(fault, 1);
    world.trace.line(world.now, || format!("node {node}: {name}: {damage:?}"));
}
