//! Applies the frozen rule of `forced_recovery/precedence.rs`, if a log lacks the history facts.

use super::{HistoryUpdate, HistoryView};
use crate::datagram::Sender;
use crate::forced_recovery::precedence::{
    Activity, Decisions, HistoryNotice, Listener, Record, Verdict,
};
use crate::history::stance::Cue;
use crate::message::{Envelope, Message, PreVoteReply};
use quorate_base::frame::members::ListedMember;
use quorate_base::generations::Holding;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Generation, NodeId};

impl HistoryUpdate<'_> {
    /// Makes this node wait, or leave its history, if the sender's history takes precedence.
    pub(super) fn yield_by_activity(&mut self, envelope: &Envelope, sender: &Sender) {
        let now = self.node.now;
        let theirs = envelope.leadership.generation;
        let mut record = self.view().record_about(theirs, envelope.from);
        let Some(notice) = sender.history.or_else(|| self.view().forged_notice(envelope)) else {
            // This answer may come before the notice, and in time for the pre-vote.
            if let Message::Opinion(PreVoteReply { hears: true, .. }) = envelope.message
                && self.arbiter.histories.activity() == Activity::Starting
                && self.arbiter.histories.other_leader(now).is_none()
                && !record.has_removed
                && !record.forced.has(envelope.from)
            {
                self.cue(&Cue::Listen { until: now.plus(self.arbiter.histories.memory_ns()) });
            }
            return;
        };
        record.has_removed |= self.view().has_removed(notice.leader);
        record.has_removed &= !self.arbiter.mutants.has(Mutant::YieldToRemoved);
        let listener = Listener {
            node: self.arbiter.own,
            leader: self.election.leader().filter(|_| self.election.hears(now)),
            log: self.view().holding(),
            activity: self.arbiter.histories.activity(),
            record,
            is_recalled: sender.notice.is_some_and(|notice| notice.overwrites),
        };
        match listener.verdict(&notice) {
            Verdict::GoOn => {}
            Verdict::Wait => self.wait_for(notice.leader, notice.log, None),
            Verdict::Leave(successor) => self.leave_for(successor),
        }
    }
}

impl HistoryView<'_> {
    /// Planted bug: a node without a leader speaks for its history.
    fn forged_notice(&self, envelope: &Envelope) -> Option<HistoryNotice> {
        let log = Holding { generation: envelope.leadership.generation, ..Holding::default() };
        let notice =
            HistoryNotice { leader: envelope.from, log, activity: Activity::Serving, record: None };
        self.arbiter.mutants.has(Mutant::YieldToLeaderless).then_some(notice)
    }

    /// What this node says about its history to `to`, which is in the generation `theirs` if that is known.
    pub(crate) fn history_notice(
        &self,
        to: NodeId,
        theirs: Option<Generation>,
    ) -> Option<HistoryNotice> {
        let leader = self.speaks_for()?;
        let blank = Record { has_removed: self.has_removed(to), ..Record::default() };
        let mut record = theirs.map_or(blank, |theirs| self.record_about(theirs, to));
        record.has_removed &= !self.arbiter.mutants.has(Mutant::YieldToRemoved);
        let activity = self.arbiter.histories.activity().max(Activity::Idle);
        Some(HistoryNotice { leader, log: self.holding(), activity, record: Some(record) })
    }

    fn record_about(&self, theirs: Generation, peer: NodeId) -> Record {
        let generation = self.election.promised().generation;
        let list = self.node.members.list();
        let decisions = Decisions {
            generation,
            ancestry: &self.arbiter.ancestry,
            list,
            configured: self.node.members.configured(),
        };
        let record = decisions.about(theirs, peer);
        if self.arbiter.mutants.has(Mutant::HighestGenerationWins) && generation.outranks(theirs) {
            Record {
                replaces: Some(theirs),
                forced: list.all().map(ListedMember::node).collect(),
                ..record
            }
        } else if self.arbiter.mutants.has(Mutant::PreferEarlierChoice) {
            Record::default()
        } else {
            record
        }
    }
}
