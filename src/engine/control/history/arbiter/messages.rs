//! Takes what election messages and statements say about the histories of their senders.

use core::net::SocketAddr;

use super::HistoryUpdate;
use crate::datagram::Sender;
use crate::forced_recovery::precedence::Activity;
use crate::history::meetings::Sign;
use crate::history::stance::Cue;
use crate::history::statement::Statement;
use crate::message::{Envelope, Message, PreVoteReply};
use quorate_base::types::NodeId;

impl HistoryUpdate<'_> {
    /// Takes any election message, and meets its sender if that has another history. `is_genuine`: it
    /// comes from the sender's address. `is_compatible`: the sender has this node's `[group]` settings.
    pub(crate) fn on_message(
        &mut self,
        from: SocketAddr,
        envelope: &Envelope,
        sender: &Sender,
        is_genuine: bool,
        is_compatible: bool,
    ) {
        let now = self.node.now;
        let own = self.election.promised().generation;
        let theirs = envelope.leadership.generation;
        let has_diverged = sender.notice.is_some_and(|notice| notice.diverged);
        if is_genuine {
            self.arbiter.histories.hear(now, own, envelope, has_diverged, sender.history);
        }
        let is_other = theirs != own || self.view().has_log_of_other_generation();
        if own.counter == 0 || theirs.counter == 0 || !(is_other || has_diverged) {
            return;
        }
        let hears = matches!(envelope.message, Message::Opinion(PreVoteReply { hears: true, .. }));
        let sign = is_genuine.then(|| Sign {
            is_compatible,
            has_leader: theirs != own && (hears || sender.history.is_some()),
            lacks_facts: sender.history.map(|_| !sender.may_have_facts),
        });
        self.arbiter.meetings.meet(now, (envelope.from, from), sign);
        self.await_verdicts();
    }

    pub(crate) fn on_statement(
        &mut self,
        (node, from): (NodeId, SocketAddr),
        is_listed: bool,
        statement: &Statement,
    ) {
        if statement.log.generation != self.view().log_generation() {
            self.arbiter.meetings.hear_rival(self.node.now, (node, from), statement);
        } else if is_listed {
            self.arbiter.meetings.hear_member(self.node.now, node, statement);
        }
        if is_listed && statement.contests {
            self.arbiter.histories.forget_leader(node);
        }
    }

    /// Takes an election message whose sender has this node's `[group]` settings.
    pub(crate) fn yield_to_peer(&mut self, envelope: &Envelope, sender: &Sender) {
        let own = self.election.promised();
        let theirs = envelope.leadership.generation;
        if theirs == own.generation {
            self.cue(&Cue::Member(envelope.from));
            return self.adopt_activity(envelope, sender);
        }
        // A node without state has no history, and follows whichever leader announces itself.
        if theirs.counter == 0 || own.generation.counter == 0 {
            return;
        }
        if self.arbiter.meetings.lacks_facts(envelope.from) {
            self.yield_by_activity(envelope, sender);
        }
    }

    /// A history stays active through a rolling restart, because its members tell each other.
    fn adopt_activity(&mut self, envelope: &Envelope, sender: &Sender) {
        let now = self.node.now;
        let serves = match envelope.message {
            Message::Announce(_) => {
                self.election.hears(now) && sender.notice.is_some_and(|it| !it.idle)
            }
            _ => sender.history.is_some_and(|it| it.activity == Activity::Serving),
        };
        if serves && !self.election.is_outlived() {
            self.arbiter.histories.raise_activity(Activity::Serving);
        }
    }

    /// Whether the election must not see a message, because it could undo a restore to a point.
    pub(crate) fn protects_restore(&mut self, envelope: &Envelope, sender: &Sender) -> bool {
        let now = self.node.now;
        if self.view().undone_by(envelope.leadership.generation).is_none() {
            return false;
        }
        if let Some(notice) = sender.history {
            self.arbiter.histories.hear_other_leader(now, notice);
        }
        matches!(envelope.message, Message::Lead { .. } | Message::VoteRequest { .. })
    }
}
