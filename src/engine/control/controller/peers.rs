//! Admission: which datagrams reach the state machines, and where replies go.
//!
//! An election message counts only if it passes all of these checks, in this order:
//!
//! 1. Its sender has this node's `[group]` settings, and sends from its listed address. An
//!    unlisted node may only poll, request a vote, announce that it leads, or speak for another history.
//! 2. The sender's release supports the feature level that the log uses.
//! 3. The sender reports no more skipped entries than this node knows.
//! 4. For votes and vote requests, the sender has found that this node's volume was not set back.
//!
//! A message that passes the first check can already show that this node must leave its history.

use core::net::{IpAddr, SocketAddr};
use core::sync::atomic::Ordering::Relaxed;

use super::Controller;
use crate::cluster::skips::Reached;
use crate::datagram::{Datagram, Release, Sender};
use crate::election::{CoreStatus, Founding, Input};
use crate::forced_recovery::online::{Notice, Order, Reaction};
use crate::forced_recovery::overwrite::Situation;
use crate::forced_recovery::precedence::Activity;
use crate::message::{Envelope, Message};
use crate::output::{Output, Record, Report};
use core::sync::atomic::Ordering::Acquire;
use quorate_base::frame::members::MemberList;
use quorate_base::generations::Superseded;
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Generation, Nanos, NodeId, Sequence};

/// Least time between two answers to a node that is removed or in another history, ns.
const NOTICE_NS: u64 = 100 * Nanos::MILLISECOND;
/// Time between two notices from the leader of a forced generation to the removed members, ns.
const REMINDER_NS: u64 = 250 * Nanos::MILLISECOND;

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

/// The control addresses of the peers.
#[derive(Debug)]
pub(super) struct Addresses {
    members: MemberList,
    /// A candidate or leader that is only on a newer list than this node's.
    unlisted: Option<(NodeId, SocketAddr)>,
    /// A peer has reported that this node was removed.
    removed: bool,
    /// By node id.
    notice_at: [Nanos; NODES_MAX],
    reminder_at: Nanos,
}

impl Addresses {
    pub(super) const fn new(members: &MemberList) -> Self {
        Self {
            members: *members,
            unlisted: None,
            removed: false,
            notice_at: [Nanos(0); NODES_MAX],
            reminder_at: Nanos(0),
        }
    }

    pub(super) const fn adopt(&mut self, members: &MemberList) {
        // The log overrides a peer's notice.
        (self.members, self.removed) = (*members, false);
    }

    pub(super) const fn locate(&mut self, members: &MemberList) {
        self.members = *members;
    }

    fn listed(&self, node: NodeId) -> Option<SocketAddr> {
        let member = self.members.members().find(|member| member.node() == node);
        member.map(|member| member.control.into())
    }

    /// `None` if the node is unknown or its name is unresolved.
    fn of(&self, node: NodeId) -> Option<SocketAddr> {
        let unlisted = self.unlisted.filter(|(unlisted, _)| *unlisted == node).map(|(_, at)| at);
        self.listed(node).or(unlisted).filter(|address| !address.ip().is_unspecified())
    }

    /// Whether a message comes from its sender's listed address. An unlisted candidate or leader is
    /// accepted too, because it may have a newer list (Raft thesis §4.1).
    fn accepts(&mut self, envelope: &Envelope, from: SocketAddr) -> bool {
        let listed = self.listed(envelope.from);
        if listed.is_none() && envelope.message.is_of_candidate() {
            self.unlisted = Some((envelope.from, from));
            return true;
        }
        listed == Some(from)
    }
}

impl Controller {
    /// Handles an authenticated datagram from the address `from`.
    pub fn receive(&mut self, now: Nanos, from: SocketAddr, datagram: &Datagram) -> Admission {
        self.now = now;
        let is_listed = self.addresses.listed(datagram.sender()) == Some(from);
        if self.has_stopped && !matches!(datagram, Datagram::Mark(..)) {
            return Admission::Consumed;
        }
        match *datagram {
            Datagram::Election(envelope, sender) => {
                return self.admit(now, from, envelope, &sender);
            }
            Datagram::Skip(node, message) => {
                let applied = Sequence(self.shared.words().applied_sequence.load(Acquire));
                let own = Reached { generation: self.election.promised().generation, applied };
                if let Some(answer) =
                    self.skips.receive(node, is_listed, message, own, &mut self.outputs)
                {
                    self.send(node, &Datagram::Skip(self.own, answer));
                }
            }
            Datagram::IntakeLimit(node, limit) if is_listed => {
                self.intake.receive(now, node, limit);
            }
            Datagram::Progress(node, report) if is_listed => self.on_progress(now, node, report),
            Datagram::Room(node, ref report) if is_listed => self.limits.receive(node, report),
            Datagram::Stall(node, notice) if is_listed => {
                let led = self.election.role().filter(|_| self.election.is_led_by(node));
                for request in self.stalls.receive(now, (node, led), notice) {
                    self.outputs.push(Output::ToCore(request));
                }
            }
            Datagram::Discard(node, report) if is_listed => {
                if let Some(receipt) = self.discards.receive(node, report, &mut self.outputs) {
                    self.send(node, &Datagram::Discard(self.own, receipt));
                }
            }
            Datagram::History(node, ref statement) => {
                self.update_history().on_statement((node, from), is_listed, statement);
            }
            Datagram::Mark(node, ref report) => {
                let own = super::own_progress(&self.election, &self.levels, self.shared.words());
                let answer = if is_listed {
                    self.rollbacks.receive(now, node, report, own, &mut self.outputs)
                } else {
                    self.rollbacks.answer_stranger(report)
                };
                if let Some(answer) = answer {
                    self.outputs.push(Output::Send(from, Datagram::Mark(self.own, answer)));
                }
            }
            Datagram::Discard(..)
            | Datagram::IntakeLimit(..)
            | Datagram::Progress(..)
            | Datagram::Room(..)
            | Datagram::Stall(..) => return Admission::Rejected,
        }
        Admission::Consumed
    }

    /// Follows a leader that speaks from its configured address while the log has another. It must see
    /// each authenticated message before [`Controller::receive`] does. `resolve` gives the last known
    /// address of a DNS name. Returns whether the addresses in use have changed.
    pub fn follow_sender(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        envelope: &Envelope,
        resolve: impl FnOnce(&str) -> Option<IpAddr>,
    ) -> bool {
        if self.addresses.listed(envelope.from).is_none_or(|listed| listed == from) {
            return false;
        }
        let promised = self.election.promised();
        let is_new_leader = matches!(envelope.message, Message::Lead { .. })
            && envelope.leadership.generation == promised.generation
            && envelope.leadership.term >= promised.term
            && !self.election.hears(now);
        self.members.see_member_at(envelope.from, from, is_new_leader, resolve)
    }

    /// Whether this node knows that it is no longer a member.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        let mut members = self.members.list().members();
        self.addresses.removed || members.all(|member| member.node() != self.own)
    }

    fn admit(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        envelope: Envelope,
        sender: &Sender,
    ) -> Admission {
        let node = envelope.from;
        // Anyone can claim a node id, so only a datagram from its address says anything about the node.
        let is_genuine = self.addresses.accepts(&envelope, from)
            || (self.addresses.listed(node).is_none()
                && sender.history.is_some()
                && self.other_generation(&envelope).is_some());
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
        // Before the other checks, because two histories may differ in their settings and releases too.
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
        if let Err(refused) = self.validator.admit(&envelope, &sender.constants, is_genuine) {
            self.answer_outsider(now, &envelope, from, self.history().has_removed(node));
            if is_genuine {
                self.election.handle(now, Input::Refused(node));
            }
            if let Some(event) = refused.event {
                self.outputs.report(Report::Event(event));
            }
            return Admission::Rejected;
        }
        self.update_history().yield_to_peer(&envelope, sender);
        self.answer_outsider(now, &envelope, from, false);
        if self.update_history().protects_restore(&envelope, sender) {
            return Admission::Consumed;
        }
        if !self.levels.admit(node, &mut self.outputs) {
            self.election.handle(now, Input::Refused(node));
            return Admission::Rejected;
        }
        if sender.skipped > 0 {
            // A cluster exists, then, and a node without state must not create a second one. That
            // holds whether the skipped entries arrive before this message or after it.
            self.election.raise_founding(Founding::Forbidden);
        }
        let is_unlisted = self.addresses.listed(node).is_none();
        if !self.skips.admit(now, node, sender.skipped)
            || !(is_unlisted || self.rollbacks.admits(node, &envelope.message))
        {
            return Admission::Consumed;
        }
        if let Some(release) = sender.release.filter(|_| is_own_generation) {
            self.levels.follow_finalizing(release);
        }
        self.recovery.receive(&envelope);
        if let Message::Announce(announce) = envelope.message {
            self.catch_up.note_synced(node, announce.holds);
        }
        if let Some(notice) = sender.notice {
            self.on_notice(now, &envelope, notice);
        }
        self.on_removal_notice(&envelope);
        self.election.handle(now, Input::Message(envelope));
        Admission::Admitted
    }

    fn other_generation(&self, envelope: &Envelope) -> Option<Generation> {
        let own = self.election.promised().generation;
        Some(envelope.leadership.generation).filter(|theirs| *theirs != own && theirs.counter > 0)
    }

    /// Shows this history's record to a node of another one, wherever that sends from. A node that
    /// `is_removed` always gets an answer, because it may never have received the list that removes it.
    fn answer_outsider(
        &mut self,
        now: Nanos,
        envelope: &Envelope,
        at: SocketAddr,
        is_removed: bool,
    ) {
        let node = envelope.from;
        let theirs =
            self.other_generation(envelope).filter(|_| self.history().speaks_for().is_some());
        let Some(due) = self.addresses.notice_at.get_mut(usize::from(node.0)) else { return };
        if now < *due || (theirs.is_none() && !is_removed) {
            return;
        }
        *due = now.plus(NOTICE_NS);
        self.send_gone(node, at, theirs);
        // Releases before 0.1.5 listen only to a leader, which announces itself only to its members.
        if theirs.is_some() && self.election.leads() && self.addresses.listed(node).is_none() {
            let message = Message::Lead { founder: None, covers: false };
            self.send_envelope(
                node,
                Envelope { from: self.own, leadership: self.election.promised(), message },
            );
        }
    }

    /// Lost hosts that boot again know none of the members that have replaced them, so the leader
    /// must speak first.
    pub(super) fn remind_removed(&mut self, now: Nanos) {
        let is_forced = self.election.promised().generation.is_forced();
        if !is_forced || !self.election.leads() || now < self.addresses.reminder_at {
            return;
        }
        self.addresses.reminder_at = now.plus(REMINDER_NS);
        let list = *self.members.list();
        for member in list.all() {
            let at = SocketAddr::from(member.control);
            let is_reused = self.addresses.members.members().any(|it| it.control == member.control);
            if self.history().has_removed(member.node()) && !is_reused && !at.ip().is_unspecified()
            {
                let theirs = self.history().generation_of_removed(member.node());
                self.send_gone(member.node(), at, theirs);
            }
        }
    }

    fn send_gone(&mut self, node: NodeId, at: SocketAddr, theirs: Option<Generation>) {
        // A later leader can drop an uncommitted removal. The receiver would never find out, because
        // its own list would not change.
        let is_removed =
            self.history().has_removed(node) && self.members.is_committed(self.commit());
        let list = if is_removed { self.members.sequence() } else { Sequence(0) };
        let message = Message::Gone { list };
        let envelope = Envelope { from: self.own, leadership: self.election.promised(), message };
        self.outputs.push(Output::Send(at, self.datagram(node, envelope, theirs)));
    }

    /// Believes a notice from this node's generation that refers to a newer list than its own.
    fn on_removal_notice(&mut self, envelope: &Envelope) {
        let Message::Gone { list } = envelope.message else { return };
        let promised = self.election.promised();
        // A later term may have dropped an uncommitted list, whose sequence then says nothing. An
        // observer's list may be the one that adds it again, which the sender has yet to receive.
        let may_be_dropped = envelope.leadership.term > promised.term
            && !self.members.is_committed(self.commit())
            && self.members.list().votes(self.own);
        let applied = Sequence(self.shared.words().applied_sequence.load(Relaxed));
        let known = if may_be_dropped { applied } else { self.members.sequence() };
        if envelope.leadership.generation == promised.generation
            && list > known
            && !core::mem::replace(&mut self.addresses.removed, true)
        {
            self.outputs.report(Report::Removed { by: envelope.from });
        }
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

    pub(super) fn send(&mut self, to: NodeId, datagram: &Datagram) {
        if let Some(address) = self.addresses.of(to) {
            self.outputs.push(Output::Send(address, *datagram));
        }
    }

    pub(super) fn send_envelope(&mut self, to: NodeId, envelope: Envelope) {
        let theirs = self.histories().encountered(self.now, to).map(|it| it.generation);
        let datagram = self.datagram(to, envelope, theirs);
        // A leadership can end before its announcement is sent. Without a notice, the receiver would
        // take this node for an old release.
        if self.history().speaks_for().is_some()
            || !matches!(envelope.message, Message::Lead { .. })
        {
            self.send(to, &datagram);
        }
    }

    /// `theirs` is the generation of the receiver, if that is known to be another.
    fn datagram(&self, to: NodeId, envelope: Envelope, theirs: Option<Generation>) -> Datagram {
        let history = self.history();
        // This node's marker may be from the history that it is about to give up. A cluster that was
        // restored to a point before the finalization must first make it discard that history.
        let is_marker_foreign = history.has_log_of_other_generation();
        let release = Release {
            feature_level: self.levels.supported(),
            service_versions: Some(self.service_versions),
            finalizing: self.levels.has_finalizing_marker(self.own) && !is_marker_foreign,
        };
        let sender = Sender {
            constants: *self.validator.constants(),
            skipped: self.skips.count(),
            history: history.history_notice(to, theirs),
            may_have_facts: history.may_have_facts(envelope.leadership.generation),
            release: Some(release),
            notice: Some(Notice {
                diverged: self.histories().has_diverged()
                    || matches!(history.superseded(), Some(Superseded::Restored { .. })),
                idle: self.histories().activity() < Activity::Serving,
                founds: self.election.founding() == Founding::Asked,
                ..self.overwrite.notice(self.members.list(), to)
            }),
        };
        Datagram::Election(envelope, sender)
    }
}
