//! Decides whether a message reaches the election, and tells the other state machines what it shows.
//!
//! A message passes three stages. Each stage takes the result of the one before it, so none can be
//! skipped: `hear` returns [`Heard`], `check` turns that into [`Checked`], and `deliver` needs that.
//! Each step trusts the sender only as far as the steps before it have checked the sender.
//!
//! `hear` comes before every check, because two histories may differ in their settings and releases too.
//!
//! 1. It records the sender's process instance, if the message is from the sender's address.
//! 2. It compares the sender's history with this node's.
//! 3. It records the sender's release, which the check of the feature level reads.
//!
//! `check` ends at the first step that stops the message.
//!
//! 1. The sender must have this node's `[group]` settings, and send from its listed address. An unlisted
//!    node may only poll, request a vote, announce that it leads, or speak for another history.
//! 2. This node yields to the sender's history, or shows the sender its own. A sender that fails a
//!    later step can still show that this node must leave its history.
//! 3. The message must not be able to undo a restore to a point. The election must not hear of such a
//!    message, and the next step would tell it of a refused sender.
//! 4. The sender's release must support the feature level that the log uses.
//! 5. A sender that knows skipped entries forbids a bootstrap. The next step may stop exactly that message.
//! 6. The sender must report no more skipped entries than this node knows. This step also records
//!    whether the counts agree, so it must see the votes that the next step stops.
//! 7. For votes and vote requests, the sender must have found that this node's volume was not set back.
//!
//! `deliver` tells the upgrade, the recovery, the catch-up and the overwrite, and notes a removal. The
//! election is last, so that it acts on what they have learned.

use core::net::SocketAddr;
use core::sync::atomic::Ordering::Relaxed;

use super::Controller;
use crate::datagram::Sender;
use crate::election::{CoreStatus, Founding, Input};
use crate::forced_recovery::online::{Notice, Order, Reaction};
use crate::forced_recovery::overwrite::Situation;
use crate::membership::changes::Changes;
use crate::message::{Envelope, Message};
use crate::output::{Output, Record, Report};
use quorate_base::types::{Commit, Generation, Leadership, Nanos, NodeId, Sequence};

/// What became of a datagram.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission {
    /// The election has received it.
    Admitted,
    /// It was valid, but is not for the election, or not yet.
    Consumed,
    /// Its sender is not accepted as a member.
    Rejected,
}

/// A message whose sender's instance, history and release are recorded. It has passed no check.
#[derive(Clone, Copy)]
pub(super) struct Heard<'a> {
    now: Nanos,
    from: SocketAddr,
    envelope: Envelope,
    sender: &'a Sender,
    /// It comes from an address at which its sender is believed.
    is_genuine: bool,
    /// Its sender was in this node's generation when it was heard.
    is_own_generation: bool,
}

/// A message that has passed every check.
pub(super) struct Checked<'a>(Heard<'a>);

/// What this node knows of its own membership.
struct Membership<'a> {
    node: NodeId,
    promised: Leadership,
    members: &'a Changes,
    commit: Commit,
    applied: Sequence,
}

impl Membership<'_> {
    /// Whether this is a notice of removal from this node's generation that refers to a newer list than its own.
    fn is_ended_by(&self, envelope: &Envelope) -> bool {
        let Message::Gone { list } = envelope.message else { return false };
        // A later term may have dropped an uncommitted list, whose sequence then says nothing. An
        // observer's list may be the one that adds it again, which the sender has yet to receive.
        let may_be_dropped = envelope.leadership.term > self.promised.term
            && !self.members.is_committed(self.commit)
            && self.members.list().votes(self.node);
        let known = if may_be_dropped { self.applied } else { self.members.sequence() };
        envelope.leadership.generation == self.promised.generation && list > known
    }
}

/// The generation of the sender, if it has one that differs from `own`.
pub(super) fn other_generation(envelope: &Envelope, own: Generation) -> Option<Generation> {
    Some(envelope.leadership.generation).filter(|theirs| *theirs != own && theirs.counter > 0)
}

impl Controller {
    /// Records what a message says about its sender, even if a check then refuses it.
    pub(super) fn hear<'a>(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        envelope: Envelope,
        sender: &'a Sender,
    ) -> Heard<'a> {
        let node = envelope.from;
        // Anyone can claim a node id, so only a datagram from its address says anything about the node.
        let is_genuine = self.addresses.accepts(&envelope, from)
            || (self.addresses.listed(node).is_none()
                && sender.history.is_some()
                && other_generation(&envelope, self.election.promised().generation).is_some());
        if is_genuine {
            // A late confirmation of an earlier term does not say which process follows now.
            // After a failed transfer, a leader has promised a later term than the one that it leads.
            let is_late = matches!(envelope.message, Message::Following { .. })
                && Some(envelope.leadership) != self.election.role();
            if !is_late {
                self.levels.record_instance(now, node, &envelope.message);
            }
            self.limits.record_instance(node, &envelope.message);
        }

        let is_compatible = self.validator.constants().difference(&sender.constants).is_none();
        self.update_history().on_message(from, &envelope, sender, is_genuine, is_compatible);

        // A survivor of another history must not finalize a cluster that was restored from a backup.
        let is_own_generation =
            envelope.leadership.generation == self.election.promised().generation;
        if let Some(release) = sender.release.filter(|_| is_genuine) {
            self.levels.record(
                node,
                release.feature_level,
                release.finalizing && is_own_generation,
            );
            self.version_reports.hear(node, release.service_versions);
        }
        Heard { now, from, envelope, sender, is_genuine, is_own_generation }
    }

    /// The error says what became of a message that the election must not see.
    pub(super) fn check<'a>(&mut self, heard: Heard<'a>) -> Result<Checked<'a>, Admission> {
        let Heard { now, from, ref envelope, sender, is_genuine, .. } = heard;
        let node = envelope.from;
        if let Err(refused) = self.validator.admit(envelope, &sender.constants, is_genuine) {
            self.answer_outsider(now, envelope, from, self.history().has_removed(node));
            if is_genuine {
                self.election.handle(now, Input::Refused(node));
            }
            if let Some(event) = refused.event {
                self.outputs.report(Report::Event(event));
            }
            return Err(Admission::Rejected);
        }

        self.update_history().yield_to_peer(envelope, sender);
        self.answer_outsider(now, envelope, from, false);
        if self.update_history().protects_restore(envelope, sender) {
            return Err(Admission::Consumed);
        }

        if !self.levels.admit(node, &mut self.outputs) {
            self.election.handle(now, Input::Refused(node));
            return Err(Admission::Rejected);
        }

        if sender.skipped > 0 {
            // A cluster exists, then, and a node without state must not create a second one. That
            // holds whether the skipped entries arrive before this message or after it.
            self.election.raise_founding(Founding::Forbidden);
        }
        if !self.skips.admit(now, node, sender.skipped) {
            return Err(Admission::Consumed);
        }

        let is_listed = self.addresses.listed(node).is_some();
        if is_listed && !self.rollbacks.admits(node, &envelope.message) {
            return Err(Admission::Consumed);
        }
        Ok(Checked(heard))
    }

    /// Gives a message to the state machines that act on it, and last to the election.
    pub(super) fn deliver(&mut self, checked: &Checked<'_>) -> Admission {
        let Checked(Heard { now, envelope, sender, is_own_generation, .. }) = *checked;
        if let Some(release) = sender.release.filter(|_| is_own_generation) {
            self.levels.follow_finalizing(release);
        }
        self.recovery.receive(&envelope);
        if let Message::Announce(announce) = envelope.message {
            self.catch_up.note_synced(envelope.from, announce.holds);
        }
        if let Some(notice) = sender.notice {
            self.on_notice(now, &envelope, notice);
        }
        let own = Membership {
            node: self.own,
            promised: self.election.promised(),
            members: &self.members,
            commit: self.commit(),
            applied: Sequence(self.shared.words().applied_sequence.load(Relaxed)),
        };
        if own.is_ended_by(&envelope) && self.addresses.note_removal() {
            self.outputs.report(Report::Removed { by: envelope.from });
        }
        self.election.handle(now, Input::Message(envelope));
        Admission::Admitted
    }

    fn on_notice(&mut self, now: Nanos, envelope: &Envelope, notice: Notice) {
        if notice.founds {
            self.election.raise_founding(Founding::AskedByPeer);
        }
        if self.overwrite.record_eligibility(envelope.from, notice) {
            self.update_electorate(now);
        }
        let leader = envelope.from;
        let generation = envelope.leadership.generation;
        let leads = matches!(envelope.message, Message::Lead { .. });
        let history = self.history();
        let situation = Situation {
            calls: history.is_opposed_by(leader, leads),
            may_discard: history.may_discard_for(leader, generation),
            now,
            list: self.members.list(),
            election: &self.election,
            view: &self.view,
            log: CoreStatus::of(self.shared.words()).recency.last.generation,
            has_order: self.order.is_some(),
        };
        match self.overwrite.react(envelope, notice, &situation) {
            None => {}
            Some(Reaction::Discard(conflict)) => {
                self.restart_for(Order::Discard { leader, conflict, by: None });
            }
            // The use is durable before the log changes, so that no crash can repeat the overwrite.
            Some(Reaction::Overwrite) => {
                self.outputs.push(Output::Store(Record::OverwriteUsed { leader, generation }));
            }
        }
    }
}
