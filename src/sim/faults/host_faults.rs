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
use crate::world::plan::Plan;
use crate::world::{Event, World};
use quorate_base::limits::{SEGMENT_BYTES_MIN, SEGMENT_HEADER_BYTES};
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, Position};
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

impl World {
    /// Schedules the next host fault.
    pub(crate) fn draw_host_fault(&mut self) {
        // Scripted runs have no random faults.
        if !self.plan.host_faults || self.plan.fault_gap_ns > self.plan.chaos_ns {
            return;
        }
        let at = self
            .now
            .plus(1 + self.faults.host.random.below(2 * self.plan.chaos_ns / FAULTS_PER_WORLD));
        if at.0 < self.plan.chaos_ns {
            self.schedule(at, Event::HostFault);
        }
    }

    pub(crate) fn strike_host(&mut self) {
        let drawn = self.faults.host.random.below(self.plan.nodes as u64) as usize;
        let node = self.leader().filter(|_| self.faults.host.random.below(2) == 0).unwrap_or(drawn);
        match self.faults.host.random.below(4) {
            0 => self.step_clock_a_year(),
            1 => self.damage_without_leader(node),
            _ if self.may_damage(node) => {
                self.damage_any_segment(node);
                self.start_later(node, DOWN_NS);
            }
            _ => {}
        }
    }

    /// The bad clock steps a year ahead or behind, or back to the right time.
    fn step_clock_a_year(&mut self) {
        if self.faults.host.clock_error_ns != 0 {
            return self.correct_clock();
        }
        let (name, by_ns) = [("clock-year-ahead", YEAR_NS), ("clock-year-behind", -YEAR_NS)]
            [self.faults.host.random.below(2) as usize];
        let node = self.plan.node_with_bad_clock();
        self.machines[node].clock.step_wall(by_ns);
        self.faults.host.clock_error_ns = by_ns;
        self.faults.host.has_misled |= self.plan.voters().count() < 2;
        self.coverage.hit(name, 1);
        self.trace.line(self.now, || format!("node {node}: {name}"));
    }

    pub(crate) fn correct_clock(&mut self) {
        let error_ns = core::mem::take(&mut self.faults.host.clock_error_ns);
        self.machines[self.plan.node_with_bad_clock()].clock.step_wall(-error_ns);
    }

    /// One wrong clock must not move cluster time, unless its node is or becomes the only voter.
    pub(crate) fn check_cluster_time(&self, node: usize) -> Result<(), Violation> {
        let (plan, Some(process)) = (&self.plan, &self.machines[node].process) else {
            return Ok(());
        };
        if !plan.host_faults || plan.members_change || plan.solo || self.faults.host.has_misled {
            return Ok(());
        }
        let (time, real) = (process.core.state().time(), Clock::new(0, 0).wall(self.now));
        if time.0 < real.0 + DAY_NS {
            return Ok(());
        }
        let text = format!("on node {node} it is {}, and the real time is {}", time.0, real.0);
        Err(Violation::new("cluster_time", text))
    }

    /// Takes all nodes down, and damages as many as the fault budget allows. The others return one by
    /// one, so a repair often has to finish before an election is possible.
    fn damage_without_leader(&mut self, first: usize) {
        if !self.may_damage(first) {
            return;
        }
        self.coverage.hit("damage-without-leader", 1);
        let nodes = self.plan.nodes;
        for node in (0..nodes).map(|offset| (first + offset) % nodes) {
            if self.may_damage(node) {
                self.damage_any_segment(node);
                self.start_later(node, DOWN_NS / 8);
            } else {
                self.crash(node);
                self.start_later(node, DOWN_NS);
            }
        }
    }

    fn start_later(&mut self, node: usize, within_ns: u64) {
        let at = self.now.plus(1 + self.faults.host.random.below(within_ns / self.plan.pace));
        self.schedule(at, Event::Start(node));
    }

    /// Whether every acknowledged entry keeps an intact copy if this node loses its own.
    fn may_damage(&self, node: usize) -> bool {
        let founded = self.founders.count_ones() as usize == self.plan.voters().count();
        let at_risk = |node: usize| {
            self.is_blank(node)
                || self.machines[node].may_have_forgotten()
                || self.nemesis.doomed_until[node] >= self.now
        };
        let count = (0..self.plan.nodes).filter(|&node| at_risk(node)).count();
        founded
            && !self.plan.members_change
            && !self.machines[node].is_failing()
            && !at_risk(node)
            && count + 1 < self.plan.majority()
            && !self.has_gone_on_alone(node)
    }

    /// Whether the node is a designated primary with the only copy of its generation.
    fn has_gone_on_alone(&self, node: usize) -> bool {
        let entered = |node: usize| {
            let file = self.machines[node].disk.open(NODE_STATE_NAME).ok()?;
            Some(newest_state(&file)?.leadership.generation)
        };
        self.plan.solo && (0..self.plan.nodes).any(|other| entered(other) < entered(node))
    }

    /// Stops a node, mostly with the loss of its hot tier, and damages one of its segments.
    pub(crate) fn damage_any_segment(&mut self, node: usize) {
        if self.faults.host.random.below(4) == 0 {
            self.crash(node);
        } else {
            let seed = self.faults.host.random.next_u64();
            self.power_off(node, seed);
        }
        let written = self.written_segments(node);
        let Some(newest) = written.len().checked_sub(1) else { return };
        let random = &mut self.faults.host.random;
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
        self.damage_segment(node, base, damage);
    }

    /// The segment files that hold entries, oldest first, with the offset at which the entries end.
    fn written_segments(&self, node: usize) -> Vec<(Position, u64)> {
        let disk = &self.machines[node].disk;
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

    fn damage_segment(&mut self, node: usize, base: Position, damage: Damage) {
        let (disk, name) = (&self.machines[node].disk, segment_name(base));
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
        self.nemesis.blank |= 1 << node;
        self.coverage.hit(fault, 1);
        self.trace.line(self.now, || format!("node {node}: {name}: {damage:?}"));
    }
}
