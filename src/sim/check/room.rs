//! Checks that the engine refuses a command for lack of room only if that room was short.
//!
//! A step of a core may fill a table and empty it again. So a table counts as short if its use before
//! the step, and all that the step can have added, reach its limit.
//!
//! # Invariants
//!
//! * `wrong_answer`: no client hears of a full table that has never been short in the run.

use super::{Checked, Violation};
use crate::host::machine::SimCore;
use crate::workload::load::BATCH_COMMANDS_MAX;
use crate::world::plan::Plan;
use quorate_machine::service::Rejection;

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

pub(super) struct Room {
    used: Vec<Used>,
    timers_were_short: bool,
    events_were_short: bool,
    replies_were_short: bool,
}

impl Room {
    pub(super) fn new(plan: &Plan) -> Self {
        let pipeline_bytes = (plan.in_flight + 1) * plan.load.reply_charge_max();
        Self {
            used: vec![Used::default(); plan.nodes],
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
        let events =
            before.events + now.emitted.saturating_sub(before.emitted) + BATCH_COMMANDS_MAX;
        self.events_were_short |= events > outbox.capacity();
        let added_bytes = entries as usize * plan.load.reply_charge_max();
        self.replies_were_short |=
            before.many_replies || added_bytes > plan.load.reply_bytes_total / 4 * 3;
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
