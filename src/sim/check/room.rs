//! Checks that the engine refuses a command for lack of room only if that room was short.
//!
//! A step of a core may fill a table and empty it again. So a table counts as short if its use before
//! the step, and all that the step can have added, reach its limit.
//!
//! # Invariants
//!
//! * `wrong_answer`: no client hears of a full table that has never been short in the run.
//! * `events`: where all commands emit equally many events, a leader that has seen one lets the others
//!   wait for room in the queue. It appends no second command that it would have to refuse.

use super::commands::may_release_replies;
use super::{Checked, Violation};
use crate::host::machine::SimCore;
use crate::workload::load::BATCH_COMMANDS_MAX;
use crate::world::plan::Plan;
use quorate_base::frame::run;
use quorate_base::types::{Leadership, Sequence};
use quorate_machine::service::Rejection;
use quorate_replica::{Observation, RoleState};

/// A node's tables after its last step.
#[derive(Clone, Copy, Default)]
struct Used {
    entries: u64,
    timers: u64,
    events: u64,
    emitted: u64,
    /// Over a quarter of the reply space is in use.
    many_replies: bool,
}

/// A leader after its last step.
#[derive(Clone, Copy)]
struct Leader {
    leadership: Leadership,
    tail: Sequence,
    waiting_events: u64,
    /// The number of applied commands when it was first seen.
    inherited: usize,
    /// The handler has asked it for an event. Nobody waits for a handler that the program may not have.
    has_handler: bool,
    /// Its last step had both a handler and an applied command, from which it predicts the next.
    can_predict: bool,
}

pub(super) struct Room {
    used: Vec<Used>,
    leaders: Vec<Option<Leader>>,
    timers_were_short: bool,
    events_were_short: bool,
    replies_were_short: bool,
}

impl Room {
    pub(super) fn new(plan: &Plan) -> Self {
        let pipeline_bytes = (plan.in_flight + 1) * plan.load.reply_charge_max();
        Self {
            used: vec![Used::default(); plan.nodes],
            leaders: vec![None; plan.nodes],
            timers_were_short: false,
            events_were_short: false,
            replies_were_short: pipeline_bytes > plan.load.session_reply_bytes,
        }
    }

    pub(super) fn look(&mut self, plan: &Plan, node: usize, core: &SimCore) {
        let state = core.state();
        let outbox = &state.effects().outbox;
        let now = Used {
            entries: state.sequence().0,
            timers: state.service().pending_timers(),
            events: outbox.waiting(),
            emitted: outbox.last(),
            many_replies: state.sessions().is_short_of_reply_space(),
        };
        let before = core::mem::replace(&mut self.used[node], now);
        let entries = now.entries.saturating_sub(before.entries);
        if entries == 0 {
            return;
        }
        // A batch that is refused has added to a table, and has been rolled back.
        let timers = before.timers + entries * BATCH_COMMANDS_MAX;
        self.timers_were_short |= timers > plan.load.timers_max as u64;
        let rolled_back = BATCH_COMMANDS_MAX * plan.load.event_burst.max(1);
        let events = before.events + now.emitted.saturating_sub(before.emitted) + rolled_back;
        self.events_were_short |= events > outbox.capacity();
        let added_bytes = entries as usize * plan.load.reply_charge_max();
        self.replies_were_short |=
            before.many_replies || added_bytes > plan.load.reply_bytes_total / 4 * 3;
    }

    /// If a leader has appended a command in its last step, checks that all commands in flight fit.
    pub(super) fn check_admission(
        &mut self,
        plan: &Plan,
        node: usize,
        core: &SimCore,
        handler_asks: bool,
    ) -> Checked {
        if plan.load.event_burst == 0 {
            return Ok(());
        }
        let seen = core.observe();
        let before = self.leaders[node].take().filter(|it| it.leadership == seen.fence);
        if !matches!(seen.doing, RoleState::Leads { .. }) {
            return Ok(());
        }
        let state = core.state();
        let outbox = &state.effects().outbox;
        let commands = state.service().entries().len();
        let inherited = before.map_or(commands, |it| it.inherited);
        let had_handler = before.is_some_and(|it| it.has_handler);
        self.leaders[node] = Some(Leader {
            leadership: seen.fence,
            tail: seen.tail.sequence,
            waiting_events: outbox.waiting(),
            inherited,
            has_handler: had_handler || handler_asks,
            can_predict: had_handler && commands > inherited,
        });
        let Some(before) = before.filter(|it| it.can_predict && it.tail < seen.tail.sequence)
        else {
            return Ok(());
        };
        let in_flight = commands_in_flight(core, &seen);
        let count = in_flight.len() as u64;
        let is_new = in_flight.last().is_some_and(|entry| *entry > before.tail);
        // The leader may have decided before or after it applied the entries of this step.
        let free = outbox.capacity() - outbox.waiting().min(before.waiting_events);
        if !is_new || count == 1 || count * plan.load.event_burst <= free {
            return Ok(());
        }
        let text =
            format!("node {node} has {count} commands in flight, and room for {free} events");
        Err(Violation::new("events", text))
    }

    pub(super) fn refused(&self, number: u64, why: Rejection) -> Checked {
        let was_short = match why {
            Rejection::TIMERS_FULL => self.timers_were_short,
            Rejection::EVENTS_FULL => self.events_were_short,
            _ => self.replies_were_short,
        };
        if was_short {
            return Ok(());
        }
        let text = format!("command {number:x} was refused with {why:?}, although there was room");
        Err(Violation::new("wrong_answer", text))
    }
}

/// The entries of the clients' commands that a leader has appended, and not yet applied.
fn commands_in_flight(core: &SimCore, seen: &Observation) -> Vec<Sequence> {
    let mut entries = Vec::new();
    let frames = core.log().frames(seen.applied.0, seen.tail.position);
    for (_, header, payload) in frames.filter(|(_, header, _)| header.term() == seen.fence.term) {
        for (index, (_, command)) in (0..).zip(run::commands(&header, payload)) {
            let entry = Sequence(header.first_sequence().0 + index);
            if entry > core.state().sequence() && !may_release_replies(&header, command) {
                entries.push(entry);
            }
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_is_wrong_unless_its_own_table_was_short() {
        let mut room = Room::new(&Plan::fixed(1, 3));
        room.events_were_short = true;
        assert_eq!(room.refused(7, Rejection::EVENTS_FULL), Ok(()));
        for why in [Rejection::TIMERS_FULL, Rejection::REPLY_SPACE] {
            assert_eq!(room.refused(7, why).unwrap_err().checker, "wrong_answer");
        }
    }
}
