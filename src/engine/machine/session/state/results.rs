//! Applies the entries that finish service events: acknowledgements, and the results of calls.

use zerocopy::FromBytes;

use super::{Outcome, State};
use crate::service::{Rejection, Reply, Service};
use quorate_base::frame::Kind;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::payload::{EventCursor, TermStart, call_result};
use quorate_base::generations;
use quorate_base::mutants::Mutant;
use quorate_base::types::{ClientSequence, NodeId, SessionId};

impl<S: Service> State<S> {
    pub(super) fn finish_events(&mut self, payload: &[u8], skip: bool) -> Outcome {
        let Ok((cursor, _)) = EventCursor::ref_from_prefix(payload) else {
            return Outcome::Malformed;
        };
        self.effects.get_mut().outbox.delivered(cursor.through.get());
        if let Some((number, command)) = call_result(payload)
            && Capability::Calls.is_enabled_at(self.feature_level)
        {
            self.apply_result(number, command, skip);
        }
        Outcome::None
    }

    /// Only the first result for an event reaches the service. If the command meets a limit that can
    /// pass, the event stays unfinished and the leader offers the result again.
    fn apply_result(&mut self, number: u64, command: &[u8], skip: bool) {
        let effects = self.effects.get_mut();
        // Only an operator answers a held call, and must be able to correct a wrong answer.
        let is_held = effects.outbox.is_held(number);
        // The event leaves first, so that the command can emit another one into a full queue.
        let Some(event) = effects.outbox.finish(number).filter(|_| !skip) else { return };
        effects.begin();
        let context = self.context(SessionId(0), ClientSequence(0));
        let context = context.with(&self.effects).publishing(&self.output);
        self.service.begin();
        let result = self.service.apply(&context, command, &mut Reply::new(&mut self.scratch));
        let effects = self.effects.get_mut();
        let Err(why) = result else {
            self.service.keep();
            return effects.keep();
        };
        self.service.roll_back();
        effects.roll_back();
        effects.keep();
        self.output.get_mut().roll_back();
        effects.outbox.count_rejected(number, why);
        if is_held || self.schema.is_refusal(why) && can_pass(why) {
            effects.outbox.reopen(&event);
        }
        if self.schema.lacks(Kind::Command, command, self.version, why) {
            self.stopped = self.schema.blame_command(self.sequence);
        }
    }

    /// Holds the calls, and tells the FIX sessions, if committed entries may be missing before the term
    /// that has just begun.
    pub(super) fn react_to_loss(&mut self, start: &TermStart, has_uncertain_tail: bool) {
        // A designated primary has every committed entry. Any other new generation may not.
        let leader = NodeId(start.leader.get());
        let succession = self.output.get_mut().lineage().last_succession();
        let may_have_lost = has_uncertain_tail
            || succession.is_some_and(|it| !generations::is_automatic(leader, it.to));
        if may_have_lost
            && Capability::HeldCalls.is_enabled_at(self.feature_level)
            && !self.mutants.has(Mutant::CallAfterLoss)
        {
            self.effects.get_mut().outbox.start_hold();
        }
        if may_have_lost && let Some(acceptor) = self.service.as_fix_acceptor() {
            acceptor.note_lost_entries();
        }
    }

    /// Gives later events the keys of the current term. Call it when the term or the level changes.
    pub(super) fn update_event_origin(&mut self) {
        if Capability::Calls.is_enabled_at(self.feature_level) {
            self.effects.get_mut().outbox.set_origin(self.output.get_mut().lineage().term_id());
        }
    }
}

/// Whether the engine may later take a command that it has refused for this reason. Below
/// [`Rejection::ENGINE`], the cause is a service version that is not in use yet.
fn can_pass(why: Rejection) -> bool {
    why.0 < Rejection::ENGINE
        || [Rejection::TIMERS_FULL, Rejection::EVENTS_FULL, Rejection::STREAMS_FULL].contains(&why)
}
