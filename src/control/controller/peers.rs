//! Admission: which datagrams reach the state machines, and where replies go.
//!
//! An election message counts only if it passes all of these checks, in this order:
//!
//! 1. Its sender has this node's `[group]` settings, and sends from its listed address. An
//!    unlisted node may only poll, request a vote or announce that it leads.
//! 2. The sender's release supports the feature level that the log uses.
//! 3. The sender reports no more skipped entries than this node knows.
//!
//! A message that passes the first check can already show that this node must leave its history.

use core::net::SocketAddr;

use super::Controller;
use crate::datagram::{Datagram, Release, Sender};
use crate::election::{CoreStatus, Input};
use crate::forced_recovery::online::{Notice, Order, Reaction};
use crate::forced_recovery::overwrite::Situation;
use crate::message::{Envelope, Message};
use crate::output::{Output, Record, Report};
use quorate_base::frame::levels::OUTPUT_LEVEL;
use quorate_base::frame::members::MemberList;
use quorate_base::types::{Nanos, NodeId};

/// Least time between two notices of one kind to nodes that are not members, ns.
const NOTICE_NS: u64 = 100 * Nanos::MILLISECOND;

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
    removal_notice_at: Nanos,
    outsider_notice_at: Nanos,
}

impl Addresses {
    pub(super) const fn new(members: &MemberList) -> Self {
        Self {
            members: *members,
            unlisted: None,
            removed: false,
            removal_notice_at: Nanos(0),
            outsider_notice_at: Nanos(0),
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
        match *datagram {
            Datagram::Election(envelope, sender) => {
                return self.admit(now, from, envelope, &sender);
            }
            Datagram::Skip(node, message) => {
                self.skips.receive(node, is_listed, message, &mut self.outputs);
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
            Datagram::IntakeLimit(..)
            | Datagram::Progress(..)
            | Datagram::Room(..)
            | Datagram::Stall(..) => return Admission::Rejected,
        }
        Admission::Consumed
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
        let is_genuine = self.addresses.accepts(&envelope, from);
        if is_genuine {
            self.levels.record_instance(now, node, &envelope.message);
            self.limits.record_instance(node, &envelope.message);
            self.compare_histories(now, &envelope, sender);
        }
        if let Some(release) = sender.release.filter(|_| is_genuine) {
            self.levels.record(node, release.feature_level, release.finalizing);
            self.version_reports.hear(node, release.service_versions);
        }
        if let Err(refused) = self.validator.admit(&envelope, &sender.constants, is_genuine) {
            self.notify_if_removed(now, node, from);
            if is_genuine {
                self.election.handle(now, Input::Refused(node));
            }
            if let Some(event) = refused.event {
                self.outputs.report(Report::Event(event));
            }
            return Admission::Rejected;
        }
        self.yield_to_peer(now, &envelope, sender);
        if !self.levels.admit(node, &mut self.outputs) {
            self.election.handle(now, Input::Refused(node));
            return Admission::Rejected;
        }
        if !self.skips.admit(now, node, sender.skipped) {
            return Admission::Consumed;
        }
        // A survivor of another history must not finalize a cluster that was restored from a backup.
        if let Some(release) = sender.release
            && envelope.leadership.generation == self.election.promised().generation
        {
            self.levels.follow_finalizing(release);
        }
        self.recovery.receive(&envelope);
        if let Some(notice) = sender.notice {
            self.on_notice(now, &envelope, notice);
        }
        self.on_removal_notice(&envelope);
        self.election.handle(now, Input::Message(envelope));
        Admission::Admitted
    }

    /// Precedes the other checks, because two histories may differ in their settings and releases too.
    fn compare_histories(&mut self, now: Nanos, envelope: &Envelope, sender: &Sender) {
        let leadership = self.election.promised();
        let diverged = sender.notice.is_some_and(|notice| notice.diverged);
        self.histories.hear(now, leadership.generation, envelope, diverged, sender.history.end);
        // A leader announces itself only to its members, so it must answer the others.
        if self.election.leads()
            && self.addresses.listed(envelope.from).is_none()
            && self.histories.encountered(now, envelope.from).is_some()
            && now >= self.addresses.outsider_notice_at
        {
            self.addresses.outsider_notice_at = now.plus(NOTICE_NS);
            let message = Message::Lead { founder: None, covers: false };
            self.send_envelope(envelope.from, Envelope { from: self.own, leadership, message });
        }
    }

    /// A removed node may never have received the list that removes it.
    fn notify_if_removed(&mut self, now: Nanos, node: NodeId, at: SocketAddr) {
        if self.has_removed(node) && now >= self.addresses.removal_notice_at {
            self.addresses.removal_notice_at = now.plus(NOTICE_NS);
            let message = Message::Gone { list: self.members.sequence() };
            let envelope =
                Envelope { from: self.own, leadership: self.election.promised(), message };
            self.outputs.push(Output::Send(at, self.datagram(node, envelope)));
        }
    }

    /// Believes a notice from this node's generation that refers to a newer list than its own.
    fn on_removal_notice(&mut self, envelope: &Envelope) {
        if let Message::Gone { list } = envelope.message
            && envelope.leadership.generation == self.election.promised().generation
            && list > self.members.sequence()
            && !core::mem::replace(&mut self.addresses.removed, true)
        {
            self.outputs.report(Report::Removed { by: envelope.from });
        }
    }

    fn on_notice(&mut self, now: Nanos, envelope: &Envelope, notice: Notice) {
        if self.overwrite.record_eligibility(envelope.from, notice) {
            self.update_electorate(now);
        }
        let situation = Situation {
            now,
            list: self.members.list(),
            election: &self.election,
            view: &self.view,
            log: CoreStatus::of(self.shared.words()).recency.last.generation,
            has_order: self.order.is_some(),
        };
        let (leader, generation) = (envelope.from, envelope.leadership.generation);
        match self.overwrite.react(envelope, notice, &situation) {
            None => {}
            Some(Reaction::Discard(conflict)) => {
                self.restart_for(Order::Discard { leader, conflict, by: None });
            }
            Some(Reaction::Overwrite) if self.levels.in_use() < OUTPUT_LEVEL => {
                let why = "the cluster has not reached feature level 3";
                self.outputs.report(Report::OverwriteIgnored(why));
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
        self.send(to, &self.datagram(to, envelope));
    }

    fn datagram(&self, to: NodeId, envelope: Envelope) -> Datagram {
        let release = Release {
            feature_level: self.levels.supported(),
            service_versions: Some(self.service_versions),
            finalizing: self.levels.has_finalizing_marker(self.own),
        };
        let sender = Sender {
            constants: *self.validator.constants(),
            skipped: self.skips.count(),
            history: self.history_notice(to),
            release: Some(release),
            notice: Some(Notice {
                diverged: self.histories.has_diverged(),
                ..self.overwrite.notice(self.members.list(), to)
            }),
        };
        Datagram::Election(envelope, sender)
    }
}
