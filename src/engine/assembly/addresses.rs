//! Decides where the members are reached: at the addresses of the member list, at those of their DNS
//! names, or at the configured ones after `quorate readdress`.
//!
//! The caller looks the names up, keeps the marker file of `readdress`, and passes changes on to the core.

use core::net::SocketAddr;
use core::sync::atomic::{AtomicU64, Ordering};

use quorate_base::frame::members::{MemberAddress, MemberList};
use quorate_base::limits::NODES_MAX;
use quorate_base::link::{ControlLink, ControlToCore, CoreRole, SharedWords};
use quorate_base::types::{Commit, Nanos, NodeId, Position};
use quorate_control::controller::{Admission, Controller};
use quorate_control::datagram::Datagram;
use quorate_control::membership::changes::Changes;

/// A named member that sends from another address for this long is reported, in nanoseconds.
const MISPLACED_NS: u64 = 10 * Nanos::SECOND;
/// A named member that is silent at its address for this long may have moved, in nanoseconds.
const SILENT_NS: u64 = Nanos::SECOND;

/// What the control thread has seen of one node id.
#[derive(Clone, Copy, Debug, Default)]
struct Contact {
    is_named: bool,
    heard: Option<Nanos>,
    /// Since when it sends from an address that its name does not resolve to.
    misplaced: Option<Nanos>,
    /// Its sending from another IP address than the listed one has been reported.
    is_source_reported: bool,
    /// The override that the core has.
    core_address: Option<SocketAddr>,
}

/// The members' current addresses.
#[derive(Debug)]
pub struct Addresses {
    /// The configuration's addresses override the logged ones.
    is_readdressing: bool,
    /// See [`Addresses::follow_readdress`].
    has_requested_lists: bool,
    located: MemberList,
    contacts: [Contact; NODES_MAX],
}

/// What has become of a control datagram.
#[derive(Clone, Copy, Debug)]
pub struct Receipt {
    pub admission: Admission,
    /// It was rejected, and no pending lookup explains that.
    pub is_from_stranger: bool,
    /// To report: the sender's name has long resolved to this other address.
    pub resolved_elsewhere: Option<SocketAddr>,
    /// To report: the stranger has the id of a silent member that is listed at this other address.
    pub listed_elsewhere: Option<SocketAddr>,
}

/// What the caller must do for a `quorate readdress`.
#[derive(Debug)]
pub enum ReaddressStep {
    Send(ControlToCore),
    /// Remove the marker and update the addresses. The list has those that were in use until now.
    End(Box<MemberList>),
}

/// `list` with every address passed through `resolve`, which fills in the IP of a resolved name.
pub fn locate(list: &MemberList, resolve: impl Fn(NodeId, SocketAddr) -> SocketAddr) -> MemberList {
    list.map(|member| {
        let at = |address: MemberAddress| resolve(member.node(), address.into());
        member.at(at(member.data), at(member.control), at(member.catch_up))
    })
}

impl Contact {
    fn is_silent(&self, now: Nanos) -> bool {
        self.heard.is_none_or(|heard| now.since(heard) >= SILENT_NS)
    }
}

impl Addresses {
    /// Call [`Addresses::update`] before the first datagram.
    pub fn new(configured: &MemberList, is_readdressing: bool, changes: &mut Changes) -> Self {
        if is_readdressing {
            changes.set_readdressed(Some(configured));
        }
        Self {
            is_readdressing,
            has_requested_lists: false,
            located: *configured,
            contacts: [Contact::default(); NODES_MAX],
        }
    }

    /// The member list with every known address filled in.
    #[must_use]
    pub const fn located(&self) -> &MemberList {
        &self.located
    }

    /// The address of a member's control socket. Its IP is unspecified while unresolved.
    #[must_use]
    pub fn control_address(&self, node: NodeId) -> Option<SocketAddr> {
        let member = self.located.members().find(|member| member.node() == node);
        member.map(|member| member.control.into())
    }

    /// When a control message of the member last arrived.
    #[must_use]
    pub fn heard(&self, node: NodeId) -> Option<Nanos> {
        self.contacts.get(usize::from(node.0))?.heard
    }

    /// Recomputes all addresses, with `resolve` as for [`locate`]. Returns the messages that bring the
    /// core up to date.
    pub fn update(
        &mut self,
        changes: &Changes,
        resolve: impl Fn(NodeId, SocketAddr) -> SocketAddr,
    ) -> Vec<ControlToCore> {
        let list = changes.addressed();
        self.located = locate(&list, resolve);
        let mut orders = Vec::new();
        for (node, contact) in (0..).map(NodeId).zip(&mut self.contacts) {
            contact.is_named = list.hosts().any(|(named, _)| named == node);
            let data = |list: &MemberList| list.find(node).map(|member| member.data.into());
            // While readdressing, the core may adopt an older list before this thread sees it.
            let differs = self.is_readdressing || data(&self.located) != data(changes.list());
            let address = data(&self.located).filter(|_| differs);
            if core::mem::replace(&mut contact.core_address, address) != address {
                orders.push(ControlToCore::Locate { node, address });
            }
        }
        orders
    }

    /// Passes an authenticated datagram to the controller. A message of the election is ignored if DNS
    /// does not place its named sender at `from`, or not yet.
    pub fn receive(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        datagram: &Datagram,
        controller: &mut Controller,
    ) -> Receipt {
        let expected = self.control_address(datagram.sender());
        let elsewhere = expected.filter(|expected| *expected != from);
        // An id beyond the table is no member's, so it has no address and nothing to remember.
        let mut unlisted = Contact::default();
        let contact = self.contacts.get_mut(usize::from(datagram.sender().0));
        let contact = contact.unwrap_or(&mut unlisted);
        let is_election = matches!(datagram, Datagram::Election(..));
        if is_election && expected == Some(from) {
            contact.heard = Some(now);
            contact.misplaced = None;
            contact.is_source_reported = false;
        }
        let is_misplaced = is_election && contact.is_named && elsewhere.is_some();
        let is_overdue =
            is_misplaced && now.since(*contact.misplaced.get_or_insert(now)) >= MISPLACED_NS;
        if is_overdue {
            contact.misplaced = Some(Nanos(u64::MAX));
        }
        let admission = if is_misplaced {
            Admission::Rejected
        } else {
            controller.receive(now, from, datagram)
        };
        // Beside a member that is heard at its address, the sender is another process, which is not excused.
        let awaits_name = contact.is_named && elsewhere.is_some() && contact.is_silent(now);
        let is_from_stranger = admission == Admission::Rejected && !awaits_name;
        let listed_elsewhere = elsewhere.filter(|listed| {
            is_from_stranger
                && listed.ip() != from.ip()
                && contact.is_silent(now)
                && !contact.is_source_reported
        });
        contact.is_source_reported |= listed_elsewhere.is_some();
        let resolved_elsewhere = elsewhere.filter(|_| is_overdue);
        Receipt { admission, is_from_stranger, resolved_elsewhere, listed_elsewhere }
    }

    /// Has the configured addresses logged, and ends their override once a committed list has them.
    ///
    /// Before that, this thread must have seen every member list of earlier terms. The log holds them all
    /// once it reaches into the current term. The core passes a new list on before it reads its next
    /// message. So once it has read a message that was sent after that point, it has passed on every list.
    pub fn follow_readdress(
        &mut self,
        controller: &mut Controller,
        words: &SharedWords,
        link: &ControlLink,
    ) -> Option<ReaddressStep> {
        if !self.is_readdressing {
            return None;
        }
        if !self.has_requested_lists {
            self.has_requested_lists = reaches_current_term(words);
            let own = controller.members().own();
            return self.has_requested_lists.then(|| ReaddressStep::Send(self.repeat_order(own)));
        }
        if !(link.to_core.is_empty() && link.from_lists.is_empty()) {
            return None;
        }
        let leader = controller.view().leader();
        let changes = controller.members_mut();
        changes.log_addresses();
        let commit = Commit(Position(words.commit.load(Ordering::Acquire)));
        if !changes.is_readdressed(commit, leader) {
            return None;
        }
        self.is_readdressing = false;
        let in_use = Box::new(changes.addressed());
        changes.set_readdressed(None);
        Some(ReaddressStep::End(in_use))
    }

    /// A message that repeats what the core already knows about `node`.
    fn repeat_order(&self, node: NodeId) -> ControlToCore {
        let address = self.contacts.get(usize::from(node.0)).and_then(|known| known.core_address);
        ControlToCore::Locate { node, address }
    }
}

fn reaches_current_term(words: &SharedWords) -> bool {
    let load = |word: &AtomicU64| word.load(Ordering::Acquire);
    words.role() != CoreRole::Idle
        && load(&words.last_generation) == load(&words.generation)
        && load(&words.last_term) == load(&words.term)
}
