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

use crate::check::Violation;
use crate::features::Feature;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::frame::capacity::{LimitId, PerLimit};
use quorate_base::frame::controls::Who;
use quorate_base::limits::SESSION_IN_FLIGHT_MAX;
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, Sequence};

/// The limits that rise.
const RISING: [LimitId; 4] =
    [LimitId::SESSIONS, LimitId::IN_FLIGHT, LimitId::REPLY_BYTES, LimitId::SESSION_REPLY_BYTES];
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
}

impl Plan {
    /// The same plan with limits that rise.
    #[doc(hidden)]
    #[must_use]
    pub fn with_rising_limits(self) -> Self {
        self.and(Feature::Limits)
    }

    /// The initial value of one of [`RISING`], and the room that the operator adds for it.
    fn range_of(&self, id: LimitId) -> (u64, u64) {
        let sessions = self.state_limits().sessions;
        let (initial, room) = match id {
            LimitId::SESSIONS => (sessions.sessions_max, 2 * sessions.sessions_max),
            LimitId::IN_FLIGHT => (sessions.in_flight_max, SESSION_IN_FLIGHT_MAX),
            LimitId::REPLY_BYTES => (sessions.reply_bytes_total, 2 * sessions.reply_bytes_total),
            _ => (sessions.session_reply_bytes, 2 * sessions.session_reply_bytes),
        };
        (initial as u64, room as u64)
    }

    /// The configured room of a node to which the operator has added room.
    pub(crate) fn room(&self, name: &str) -> Option<u64> {
        RISING.into_iter().find(|id| id.name() == name).map(|id| self.range_of(id).1)
    }

    /// When `node` gets more room: in the first third of the faults.
    fn room_at(&self, node: usize) -> Nanos {
        let mut random = Prng::new(self.seed ^ 0x524F_4F4D ^ (node as u64) << 40);
        Nanos(self.chaos_ns / 12 + random.below(self.chaos_ns / 4 + 1))
    }
}

impl World {
    fn needs_room(&self, node: usize) -> bool {
        let is_due = self.plan.raises_limits && self.now >= self.plan.room_at(node);
        is_due && !self.machines[node].has_room
    }

    /// Chooses the room with which `node` starts now.
    pub(crate) fn choose_room(&mut self, node: usize) {
        if self.needs_room(node) {
            self.machines[node].has_room = true;
            self.coverage.hit("room-added", 1);
        }
        let is_raised = !self.rising_limits.raised.is_empty();
        self.coverage.hit("started-with-raised-limit", is_raised.into());
    }

    /// Checks the limits of `node`, and performs the operator's next step on it.
    pub(crate) fn raise_limits(&mut self, node: usize) -> Result<(), Violation> {
        if !self.plan.raises_limits {
            return Ok(());
        }
        self.check_limits(node)?;
        if self.now.0 < self.plan.chaos_ns {
            if self.needs_room(node) {
                self.stop(node);
            } else if self.now >= self.rising_limits.ask_at {
                self.ask_for_higher_limit(node);
            }
        }
        Ok(())
    }

    fn ask_for_higher_limit(&mut self, node: usize) {
        let id = RISING[self.rising_limits.turn % RISING.len()];
        let (initial, room) = self.plan.range_of(id);
        // A node that may be added at any time cannot report, so the operator gives it room first.
        if self.plan.members_change && self.machines.iter().any(|machine| !machine.has_room) {
            return;
        }
        let controller = &mut self.process(node).controller;
        let Some(&limit) = controller.limits().get(id) else { return };
        if !controller.election().leads() {
            return;
        }
        let value = room.min(limit.in_force + (room - initial).div_ceil(STEPS));
        let is_accepted = controller.raise_limit(&limit, value, Who::default()).is_ok();
        let operator = &mut self.rising_limits;
        operator.ask_at = self.now.plus(self.plan.chaos_ns / (2 * STEPS * RISING.len() as u64));
        operator.turn += 1;
        if is_accepted {
            let asked = &mut operator.asked[id.index()];
            let was_lost = limit.in_force < value && *asked >= value;
            *asked = value.max(*asked);
            self.coverage.hit("limit-asked-again", was_lost.into());
        } else {
            self.coverage.hit("limit-refused", 1);
        }
    }

    /// Records that `node` has raised a limit at `entry`.
    pub(crate) fn limit_raised(&mut self, node: usize, id: LimitId, to: u64, entry: Sequence) {
        let worker = self.process(node).worker.as_ref();
        let is_busy = worker.is_some_and(|worker| worker.snapshotter.is_at_work());
        self.coverage.hit("limit-raised-during-snapshot", is_busy.into());
        self.coverage.hit("limit-raised", 1);
        if !self.rising_limits.raised.contains(&(id, to, entry)) {
            self.rising_limits.raised.push((id, to, entry));
        }
    }

    fn check_limits(&self, node: usize) -> Result<(), Violation> {
        let process = self.machines[node].process.as_ref();
        let Some(process) = process.filter(|_| !self.has_foreign_disk(node)) else { return Ok(()) };
        let (state, operator) = (process.core.state(), &self.rising_limits);
        let (applied, table) = (state.sequence(), state.sessions().limits());
        // What the table enforces, rather than what the state says of it.
        let enforced = [
            table.sessions_max,
            table.in_flight_max,
            table.reply_bytes_total,
            table.session_reply_bytes,
        ];
        for (id, limit) in RISING.into_iter().zip(enforced.map(|limit| limit as u64)) {
            let highest = operator.asked[id.index()].max(self.plan.range_of(id).0);
            let mut raises = operator.raised.iter().filter(|raise| raise.0 == id);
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
