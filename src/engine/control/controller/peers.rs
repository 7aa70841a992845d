//! The peers: their addresses, which state machine gets each datagram, and what this node sends them.
//! `admission.rs` checks the election's messages.

use core::net::{IpAddr, SocketAddr};

use super::Controller;
use super::admission::{Admission, other_generation};
use crate::cluster::skips::Reached;
use crate::datagram::{Datagram, Release, Sender};
use crate::election::Founding;
use crate::forced_recovery::online::Notice;
use crate::forced_recovery::precedence::Activity;
use crate::message::{Envelope, Message};
use crate::output::Output;
use core::sync::atomic::Ordering::Acquire;
use quorate_base::frame::members::MemberList;
use quorate_base::generations::Superseded;
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Generation, Nanos, NodeId, Sequence};

/// Least time between two answers to a node that is removed or in another history, ns.
const NOTICE_NS: u64 = 100 * Nanos::MILLISECOND;
/// Time between two notices from the leader of a forced generation to the removed members, ns.
const REMINDER_NS: u64 = 250 * Nanos::MILLISECOND;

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

    pub(super) fn listed(&self, node: NodeId) -> Option<SocketAddr> {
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
    pub(super) fn accepts(&mut self, envelope: &Envelope, from: SocketAddr) -> bool {
        let listed = self.listed(envelope.from);
        if listed.is_none() && envelope.message.is_of_candidate() {
            self.unlisted = Some((envelope.from, from));
            return true;
        }
        listed == Some(from)
    }

    /// Records a peer's notice that this node was removed. Returns whether it is the first.
    pub(super) const fn note_removal(&mut self) -> bool {
        !core::mem::replace(&mut self.removed, true)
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
                let heard = self.hear(now, from, envelope, &sender);
                return match self.check(heard) {
                    Ok(checked) => self.deliver(&checked),
                    Err(outcome) => outcome,
                };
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

    /// Shows this history's record to a node of another one, wherever that sends from. A node that
    /// `is_removed` always gets an answer, because it may never have received the list that removes it.
    pub(super) fn answer_outsider(
        &mut self,
        now: Nanos,
        envelope: &Envelope,
        at: SocketAddr,
        is_removed: bool,
    ) {
        let node = envelope.from;
        let theirs = other_generation(envelope, self.election.promised().generation)
            .filter(|_| self.history().speaks_for().is_some());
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
