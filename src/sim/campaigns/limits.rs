//! Limits rise amid the faults. Each node restarts with more room at a time of its own, and leaders
//! raise the limits in small steps, so that some steps meet elections and snapshots.
//!
//! The restart times come from a separate random generator.
//!
//! # Invariants
//!
//! * `limits`: no node stops for lack of room.
//! * `limits`: a node's limit is the initial one or one that the operator has asked for, and it
//!   rises at the same entry on every node, also after a restart or a snapshot transfer.
//! * `limits`: a leader's welcome states the limits in force, and its control thread learns of them.

use std::collections::BTreeMap;

use crate::check::Violation;
use crate::features::Feature;
use crate::host::machine::COMMAND_BYTES_MAX;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::frame::capacity::{LimitId, PerLimit};
use quorate_base::frame::controls::Who;
use quorate_base::limits::{PIPELINE_MAX, SESSION_IN_FLIGHT_MAX};
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, Sequence};

/// The limits that rise. The last one does so only in runs with long commands.
const RISING: [LimitId; 5] = [
    LimitId::SESSIONS,
    LimitId::IN_FLIGHT,
    LimitId::REPLY_BYTES,
    LimitId::SESSION_REPLY_BYTES,
    LimitId::COMMAND_BYTES,
];
/// The most cycles in a row in which a control thread may lack a limit that its core has applied.
const UNAWARE_CYCLES_MAX: u64 = 50;
/// The number of steps in which each limit reaches the room.
const STEPS: u64 = 8;

/// The states that a campaign with rising limits must reach.
#[doc(hidden)]
pub const LIMIT_STATES: &[&str] = &[
    "room-added",
    "limit-refused",
    "limit-raised",
    "limit-raised-during-snapshot",
    "limit-asked-again",
    "started-with-raised-limit",
];

/// What the operator and the checker remember.
#[derive(Debug, Default)]
pub(crate) struct RisingLimits {
    /// The highest value of each limit that a leader has accepted.
    asked: PerLimit,
    /// Each value that a limit has reached, and its entry.
    raised: Vec<(LimitId, u64, Sequence)>,
    ask_at: Nanos,
    turn: usize,
    /// By node.
    seen: BTreeMap<usize, Seen>,
}

/// What a node's process had in force at the last cycle of its control thread.
#[derive(Debug, Default)]
struct Seen {
    life: u64,
    command_bytes: u64,
    in_flight: u64,
    unaware_cycles: u64,
}

impl Plan {
    /// The same plan with limits that rise.
    #[doc(hidden)]
    #[must_use]
    pub fn with_rising_limits(self) -> Self {
        self.and(Feature::Limits)
    }

    fn rising(&self) -> &'static [LimitId] {
        if self.uses(Feature::LongCommands) { &RISING } else { &RISING[..RISING.len() - 1] }
    }

    /// The initial value of one of [`RISING`], and the room that the operator adds for it.
    fn range_of(&self, id: LimitId) -> (u64, u64) {
        let sessions = self.state_limits().sessions;
        let (initial, room) = match id {
            LimitId::SESSIONS => (sessions.sessions_max, 2 * sessions.sessions_max),
            LimitId::IN_FLIGHT => (sessions.in_flight_max, SESSION_IN_FLIGHT_MAX),
            LimitId::REPLY_BYTES => (sessions.reply_bytes_total, 2 * sessions.reply_bytes_total),
            LimitId::COMMAND_BYTES => (COMMAND_BYTES_MAX, COMMAND_BYTES_MAX * 5 / 4),
            _ => (sessions.session_reply_bytes, 2 * sessions.session_reply_bytes),
        };
        (initial as u64, room as u64)
    }

    /// The configured room of a node to which the operator has added room.
    pub(crate) fn room(&self, name: &str) -> Option<u64> {
        self.rising().iter().find(|id| id.name() == name).map(|id| self.range_of(*id).1)
    }

    /// When `node` gets more room: in the first third of the faults.
    fn room_at(&self, node: usize) -> Nanos {
        let mut random = Prng::new(self.seed ^ 0x524F_4F4D ^ (node as u64) << 40);
        Nanos(self.chaos_ns / 12 + random.below(self.chaos_ns / 4 + 1))
    }
}

impl RisingLimits {
    /// Chooses the room with which `node` starts now.
    pub(crate) fn choose_room(&mut self, world: &mut World, node: usize) {
        if needs_room(world, node) {
            world.machines[node].has_room = true;
            world.coverage.hit("room-added", 1);
        }
        let is_raised = !self.raised.is_empty();
        world.coverage.hit("started-with-raised-limit", is_raised.into());
    }

    /// Checks the limits of `node`, and performs the operator's next step on it.
    pub(crate) fn raise_limits(&mut self, world: &mut World, node: usize) -> Result<(), Violation> {
        if !world.plan.raises_limits {
            return Ok(());
        }
        self.check_limits(world, node)?;
        self.check_announced(world, node)?;
        if world.now.0 < world.plan.chaos_ns {
            if needs_room(world, node) {
                world.stop(node);
            } else if world.now >= self.ask_at {
                self.ask_for_higher_limit(world, node);
            }
        }
        Ok(())
    }

    fn ask_for_higher_limit(&mut self, world: &mut World, node: usize) {
        let rising = world.plan.rising();
        let id = rising[self.turn % rising.len()];
        let (initial, room) = world.plan.range_of(id);
        // A node that may be added at any time cannot report, so the operator gives it room first.
        if world.plan.members_change && world.machines.iter().any(|machine| !machine.has_room) {
            return;
        }
        let controller = &mut world.process(node).controller;
        let Some(&limit) = controller.limits().get(id) else { return };
        if !controller.election().leads() {
            return;
        }
        let value = room.min(limit.in_force + (room - initial).div_ceil(STEPS));
        let is_accepted = controller.raise_limit(&limit, value, Who::default()).is_ok();

        self.ask_at = world.now.plus(world.plan.chaos_ns / (2 * STEPS * rising.len() as u64));
        self.turn += 1;
        if is_accepted {
            let asked = &mut self.asked[id.index()];
            let was_lost = limit.in_force < value && *asked >= value;
            *asked = value.max(*asked);
            world.coverage.hit("limit-asked-again", was_lost.into());
        } else {
            world.coverage.hit("limit-refused", 1);
        }
    }

    /// Records that `node` has raised a limit at `entry`.
    pub(crate) fn limit_raised(
        &mut self,
        world: &mut World,
        node: usize,
        id: LimitId,
        to: u64,
        entry: Sequence,
    ) {
        let worker = world.process(node).worker.as_ref();
        let is_busy = worker.is_some_and(|worker| worker.snapshotter.is_at_work());
        world.coverage.hit("limit-raised-during-snapshot", is_busy.into());
        world.coverage.hit("limit-raised", 1);
        if !self.raised.contains(&(id, to, entry)) {
            self.raised.push((id, to, entry));
        }
        // Clients whose commands came close to the first limit now go up to the new one.
        let longest = &mut world.plan.command_bytes_max;
        if id == LimitId::COMMAND_BYTES && *longest > COMMAND_BYTES_MAX * 3 / 4 {
            *longest = (to as usize).max(*longest);
        }
    }

    /// Compares what `node` tells its clients and its operator with its state.
    fn check_announced(&mut self, world: &World, node: usize) -> Result<(), Violation> {
        let machine = &world.machines[node];
        let Some(process) = &machine.process else { return Ok(()) };
        let in_force = |id| process.core.state().capacity(id).map_or(0, |it| it.limit);
        let fail = |what| Err(Violation::new("limits", format!("node {node} {what}")));
        let seen = self.seen.entry(node).or_default();
        if seen.life != machine.life {
            *seen = Seen { life: machine.life, ..Seen::default() };
        }
        let command_bytes = in_force(LimitId::COMMAND_BYTES);
        let in_flight = in_force(LimitId::IN_FLIGHT);
        // The welcome was sent at some time since the last cycle.
        if let Some(welcome) = machine.port.borrow_mut().hellos.welcome.take() {
            let is_deep = in_flight == SESSION_IN_FLIGHT_MAX as u64;
            let depth = if is_deep { PIPELINE_MAX as u64 } else { in_flight };
            if !(seen.command_bytes..=command_bytes)
                .contains(&welcome.command_bytes_max.get().into())
                || !(seen.in_flight..=depth).contains(&welcome.in_flight_max.get().into())
            {
                return fail(format!(
                    "allows {in_flight} commands of {command_bytes} bytes, but sends {welcome:?}"
                ));
            }
        }
        seen.command_bytes = command_bytes;
        seen.in_flight = in_flight;
        let limits = process.controller.limits();
        let is_unknown =
            |id: &LimitId| limits.get(*id).is_some_and(|it| it.in_force != in_force(*id));
        let unknown = RISING.into_iter().find(is_unknown);
        seen.unaware_cycles = unknown.map_or(0, |_| seen.unaware_cycles + 1);
        match unknown.filter(|_| seen.unaware_cycles > UNAWARE_CYCLES_MAX) {
            Some(id) => fail(format!("does not report that {} is {}", id.name(), in_force(id))),
            None => Ok(()),
        }
    }

    fn check_limits(&self, world: &World, node: usize) -> Result<(), Violation> {
        let process = world.machines[node].process.as_ref();
        let Some(process) = process.filter(|_| !world.has_foreign_disk(node)) else {
            return Ok(());
        };
        let state = process.core.state();
        let (applied, table) = (state.sequence(), state.sessions().limits());
        // What the table enforces, rather than what the state says of it.
        let enforced = [
            table.sessions_max,
            table.in_flight_max,
            table.reply_bytes_total,
            table.session_reply_bytes,
            state.capacity(LimitId::COMMAND_BYTES).map_or(0, |it| it.limit as usize),
        ];
        for (id, limit) in RISING.into_iter().zip(enforced.map(|limit| limit as u64)) {
            let highest = self.asked[id.index()].max(world.plan.range_of(id).0);
            let mut raises = self.raised.iter().filter(|raise| raise.0 == id);
            let why = match raises.find(|(_, to, entry)| (applied >= *entry) != (limit >= *to)) {
                Some((_, to, entry)) => format!("it rose to {to} at entry {entry}"),
                None if limit > highest => format!("the operator has asked for only {highest}"),
                None => continue,
            };
            let name = id.name();
            let text = format!("node {node} has {name} {limit} at entry {applied}, but {why}");
            return Err(Violation::new("limits", text));
        }
        Ok(())
    }
}

fn needs_room(world: &World, node: usize) -> bool {
    let is_due = world.plan.raises_limits && world.now >= world.plan.room_at(node);
    is_due && !world.machines[node].has_room
}

#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod tests {
    use super::*;
    use crate::features::Overrides;
    use crate::world::coverage::Coverage;
    use crate::world::run;
    use quorate_base::mutants::Mutant;

    /// Busy runs that take snapshots and delete old log.
    fn plans() -> impl Iterator<Item = Plan> {
        (0..).map(|seed| Overrides::only(&[Feature::Retention, Feature::Limits]).plan(seed))
    }

    #[test]
    fn limits_rise_at_one_entry_during_elections_and_snapshots() {
        let mut coverage = Coverage::default();
        for plan in plans().take(16) {
            let outcome = run(&plan, false);
            assert_eq!(outcome.violation, None, "seed {}", plan.seed);
            coverage.add(&outcome.coverage);
        }
        for state in LIMIT_STATES.iter().chain(&["snapshot-taken", "snapshot-installed"]) {
            assert!(coverage.of(state) > 0, "{state}");
        }
    }

    #[test]
    fn planted_limit_bugs_are_noticed() {
        for mutant in [Mutant::RaiseWithoutRoom, Mutant::RoomAsLimit] {
            let noticed = (0..200).find_map(|seed| {
                let search = Overrides::with(&[Feature::Short]).nodes(3).searching(mutant);
                run(&search.plan(seed), false).violation
            });
            let (_, violation) = noticed.unwrap_or_else(|| panic!("{mutant:?} is not noticed"));
            assert_eq!(violation.checker, "limits", "{mutant:?}: {violation:?}");
        }
    }
}
