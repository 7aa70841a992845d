//! Lists the calls for an operator, and appends the operator's decisions on them.
//!
//! A request that cannot be appended is dropped. The operator's program then reports an unknown
//! outcome, and repeating a decision is harmless.

use zerocopy::IntoBytes;

use crate::core::{Core, Now};
use quorate_base::frame::Kind;
use quorate_base::frame::held_calls::Decision;
use quorate_base::link::ServiceEvent;
use quorate_base::link::calls::{CallAction, CallReport, CallRequest, PAGE};
use quorate_base::types::{Nanos, Position};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::stream::network::Network;

/// A request whose entry is not applied yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deciding {
    ticket: u64,
    end: Position,
    changed: u64,
    /// For an answer: its event, and how many results had been rejected before.
    answer: Option<(u64, u64)>,
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Handles one request at a time. Returns the amount of work.
    #[cold]
    #[inline(never)]
    pub(super) fn serve_operator(&mut self, now: Now) -> usize {
        if let Some(deciding) = self.as_leader.outgoing.deciding {
            if self.applied.0 < deciding.end {
                return 0;
            }
            self.as_leader.outgoing.deciding = None;
            // The consumer knows the events as they were, so it gets all of them again.
            self.outlet().inspect(|outlet| outlet.end_round());
            self.report_calls(deciding, u64::MAX);
            return 1;
        }
        let request = self.outlet().and_then(|outlet| outlet.operator().next_request());
        let Some(CallRequest { ticket, action }) = request else { return 0 };
        let mut deciding = Deciding { ticket, end: Position(0), changed: 0, answer: None };
        let is_appended = match action {
            CallAction::Decide(mut decision, by) => {
                // The operator cannot have seen the calls that these timers will make.
                if decision == Decision::EndHold && self.has_overdue_timer(now) {
                    let last = self.state.effects().outbox.last();
                    decision = Decision::Release { first: 1, last };
                }

                deciding.changed = self.state.effects().outbox.held_under(decision);
                self.append_entry(
                    now,
                    Kind::GroupSetting,
                    &[decision.record().as_bytes(), by.bytes()],
                )
            }
            CallAction::Answer { number, length, command }
                if self.state.effects().outbox.event(number).is_some() =>
            {
                let rejected = self.state.effects().outbox.rejected_results();
                deciding.changed = 1;
                deciding.answer = Some((number, rejected.map_or(0, |(count, ..)| count)));
                self.append_result(now, number, &command[..length])
            }
            CallAction::List { after } => {
                self.report_calls(deciding, after);
                false
            }
            CallAction::Answer { .. } => {
                self.report_calls(deciding, u64::MAX);
                false
            }
        };
        deciding.end = self.log.tail().position;
        self.as_leader.outgoing.deciding = is_appended.then_some(deciding);
        1
    }

    fn has_overdue_timer(&self, now: Now) -> bool {
        let time = self.cluster_time(now);
        let first = self.state.effects().timers.first().map(|timer| timer.due);
        self.as_leader.event_room.timers_wait
            || first.is_some_and(|due| time.0.saturating_sub(due.0) > Nanos::SECOND)
    }

    fn report_calls(&self, request: Deciding, mut after: u64) {
        let Some(outlet) = self.outlet() else { return };
        let outbox = &self.state.effects().outbox;
        // Only a program that makes calls observes the hold.
        let makes_calls = outlet.expects_results();
        let calls = [(); PAGE].map(|()| {
            let (number, key, bytes) = outbox.event_after(after, self.settings.group)?;
            after = number;
            Some((ServiceEvent::new(key, bytes), makes_calls && outbox.is_held(number)))
        });
        let rejected = outbox.rejected_results().filter(|&(count, event, _)| {
            request.answer.is_some_and(|(number, before)| event == number && count > before)
        });
        outlet.operator().report(&CallReport {
            ticket: request.ticket,
            changed: request.changed,
            rejection: rejected.map(|(.., why)| why.0),
            is_holding: makes_calls && outbox.is_holding(),
            held: if makes_calls { outbox.held() } else { 0 },
            has_due_timers: self.as_leader.event_room.timers_wait,
            calls,
        });
    }
}
