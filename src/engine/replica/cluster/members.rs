//! The core's part in membership changes: tracks the member list in force, and appends new lists.
//!
//! This follows Raft's single-server changes (Raft thesis §4.1). Control decides on the new list and
//! the leader's core appends it. When the list changes, all per-peer state moves to the new indexes.
//!
//! # Invariants
//!
//! * The newest list in the log is in force, committed or not, until it is truncated. If the log has
//!   no list, the configured one is in force.
//! * A leader appends a list only after its term start and the previous list are committed, and only
//!   if that previous list is the one on which control based the change.
//! * A node is always among its own peers: after its removal, as a non-voter.

use core::mem;
use core::net::SocketAddr;

use crate::core::{Core, Now, Work};
use crate::leader::quorum::{Progress, majority};
use crate::settings::{CoreSettings, PEERS_MAX, Peer};
use quorate_base::frame::Kind;
use quorate_base::frame::history::{Plan, Scope};
use quorate_base::frame::members::{MemberList, MemberRole};
use quorate_base::limits::NODES_MAX;
use quorate_base::link::{CoreToControl, ListInForce, ListRequest, MemberProgress};
use quorate_base::types::{NodeId, Position};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::HotLog;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_transport::Pace;
use quorate_transport::stream::datagram::{DatagramHeader, DatagramKind};
use quorate_transport::stream::network::Network;

/// The member list in force, and what the core needs to replace it without allocating.
#[derive(Debug)]
pub(crate) struct Listed {
    /// The members in the configuration file.
    configured: Vec<Peer>,
    now: ListInForce,
    /// The list in force has been sent to control.
    reported: bool,
    /// The peers of the previous list, used to move per-peer state.
    before: Vec<Peer>,
    /// By node id: addresses that override the listed ones.
    located: [Option<SocketAddr>; NODES_MAX],
}

/// The peers of `list`, in list order.
fn peers(list: &MemberList) -> impl Iterator<Item = Peer> + '_ {
    list.members().map(|member| Peer {
        node: member.node(),
        address: member.data.into(),
        voter: member.role() == Some(MemberRole::Voter),
    })
}

/// The newest member list in `log`, or else the one in `state`, which has applied up to `applied`.
#[must_use]
pub fn in_force<M: SegmentMemory, S: Service>(
    log: &HotLog<M>,
    state: &State<S>,
    applied: Position,
) -> ListInForce {
    let (sequence, list) = *state.members();
    let given = ListInForce { sequence, end: Position(0), list };
    let lists = log.frames(applied, log.tail().position);
    let lists = lists.filter(|(_, header, _)| header.kind() == Some(Kind::Membership));
    lists.last().map_or(given, |(at, header, payload)| ListInForce {
        sequence: header.sequence(),
        end: at.plus(header.span()),
        list: MemberList::read(payload),
    })
}

/// Reorders per-peer state: slot `n` gets the old slot `from[n]`, or `fresh` for a new peer.
pub(crate) fn moved<T: Copy>(kept: &mut [T; PEERS_MAX], from: &[Option<usize>], fresh: T) {
    let before = mem::replace(kept, [fresh; PEERS_MAX]);
    for (slot, from) in kept.iter_mut().zip(from) {
        *slot = from.map_or(fresh, |index| before[index]);
    }
}

impl Listed {
    /// Starts with the configured members. `Core::find_list` then consults the log.
    pub(crate) fn new(settings: &mut CoreSettings) -> Self {
        // Reserve the maximum, so that a change of the list allocates nothing.
        let room = |peers: &[Peer]| {
            let mut all = Vec::with_capacity(PEERS_MAX);
            all.extend_from_slice(peers);
            all
        };
        settings.peers = room(&settings.peers);
        let configured = settings.peers.clone();
        let located = [None; NODES_MAX];
        Self { configured, now: ListInForce::default(), reported: true, before: room(&[]), located }
    }

    /// Gives each of `peers` its override, or else its listed address.
    fn set_addresses(&self, peers: &mut [Peer]) {
        for peer in peers {
            let located = self.located.get(usize::from(peer.node.0)).copied().flatten();
            let logged = self.now.list.find(peer.node).map(|member| member.data.into());
            let configured = self.configured.iter().find(|known| known.node == peer.node);
            let configured = configured.filter(|_| self.now.list.is_empty());
            let listed = logged.or(configured.map(|known| known.address));
            peer.address = located.or(listed).unwrap_or(peer.address);
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// The member list in force on this node.
    #[must_use]
    pub fn list(&self) -> &ListInForce {
        &self.cluster.listed.now
    }

    /// Searches the log for the list in force. Called at start and after a truncation.
    pub(crate) fn find_list(&mut self) {
        let found = in_force(&self.log, &self.state, self.applied.0);
        self.log.take_list();
        self.relist(&found);
    }

    /// Adopts a list that has joined the log, and sends it to control. Returns whether the newest list
    /// has been sent. Until then the core handles no `ControlToCore` request.
    pub(crate) fn check_member_list(&mut self) -> bool {
        if let Some(at) = self.log.take_list()
            && let Some((at, header, payload)) =
                self.log.frames(at, self.log.tail().position).next()
        {
            let list = MemberList::read(payload);
            let end = at.plus(header.span());
            self.relist(&ListInForce { sequence: header.sequence(), end, list });
        }
        if !self.cluster.listed.reported
            && self.link.to_lists.try_send(self.cluster.listed.now).is_ok()
        {
            self.cluster.listed.reported = true;
            self.notifier.wake_control = true;
        }
        self.cluster.listed.reported
    }

    /// Puts `found` in force.
    fn relist(&mut self, found: &ListInForce) {
        if found.sequence == self.cluster.listed.now.sequence {
            self.cluster.listed.now.end = found.end;
            return;
        }
        (self.cluster.listed.now, self.cluster.listed.reported) = (*found, false);
        let own = self.settings.own_index();
        mem::swap(&mut self.settings.peers, &mut self.cluster.listed.before);
        let (now, before) = (&mut self.settings.peers, &self.cluster.listed.before);
        now.clear();
        if found.list.is_empty() {
            now.extend_from_slice(&self.cluster.listed.configured);
        } else {
            now.extend(peers(&found.list));
        }
        if now.iter().all(|peer| peer.node != before[own].node) {
            // This node has been removed, but the core still needs an index for itself.
            now.push(Peer { voter: false, ..before[own] });
        }
        let mut from = [None; PEERS_MAX];
        for (from, peer) in from.iter_mut().zip(now.iter()) {
            *from = before.iter().position(|known| known.node == peer.node);
        }
        let peers = now.len();
        self.cluster.listed.set_addresses(&mut self.settings.peers);
        self.move_peers(own, &from[..peers]);
    }

    /// Overrides the listed address of a member, or ends the override.
    pub(crate) fn locate(&mut self, node: NodeId, address: Option<SocketAddr>) {
        let Some(located) = self.cluster.listed.located.get_mut(usize::from(node.0)) else {
            return;
        };
        *located = address;
        self.cluster.listed.set_addresses(&mut self.settings.peers);
        let peers = self.settings.peers.iter();
        self.network.set_members(&mut peers.map(|peer| (peer.node, peer.address)));
    }

    /// Moves all per-peer state. Peer `n` had index `from[n]`, and this node had index `own_before`.
    fn move_peers(&mut self, own_before: usize, from: &[Option<usize>]) {
        let peers = self.settings.peers.iter();
        self.network.set_members(&mut peers.map(|peer| (peer.node, peer.address)));
        self.serving.locals.relist(from);
        self.relist_receivers(own_before, from);
        self.relist_leading(from);
        self.relist_paths();
    }

    /// Adds the current leader as a non-voting peer if it is missing from this node's outdated list.
    ///
    /// Until the newer list arrives, the leader's address is the source of this datagram. The datagram
    /// itself is dropped.
    pub(crate) fn meet_leader(
        &mut self,
        kind: DatagramKind,
        header: &DatagramHeader,
        address: SocketAddr,
    ) {
        let place = self.settings.peers.len();
        let follows = matches!(self.work, Work::Follower(_)) && header.leadership() == self.fence;
        let Some(node) = self.leader().filter(|_| follows && kind.is_of_leader()) else { return };
        if header.node() != Some(node)
            || self.settings.index_of(node).is_some()
            || place == PEERS_MAX
        {
            return;
        }
        self.settings.peers.push(Peer { node, address, voter: false });
        let mut from = [None; PEERS_MAX];
        for (place, from) in from[..place].iter_mut().enumerate() {
            *from = Some(place);
        }
        self.move_peers(self.settings.own_index(), &from[..=place]);
    }

    /// Whether [`Core::check_member_list`] has nothing to do.
    #[inline(always)]
    pub(crate) fn list_is_reported(&self) -> bool {
        self.cluster.listed.reported && !self.log.has_new_list()
    }

    /// Updates the stream sender, whose receivers are the other peers in list order.
    fn relist_receivers(&mut self, own_before: usize, from: &[Option<usize>]) {
        let own = self.settings.own_index();
        let others = from.iter().enumerate().filter(|(peer, _)| *peer != own);
        let receivers =
            others.map(|(_, from)| from.map(|peer| peer - usize::from(peer > own_before)));
        self.as_leader.sender.relist(receivers);
        for other in 0..self.settings.peers.len() - 1 {
            self.as_leader.sender.set_paces(other, self.settings.other(other).voter);
        }
        self.as_leader.sender.set_pace(pace(&self.settings));
    }

    fn relist_leading(&mut self, from: &[Option<usize>]) {
        let own = self.settings.identity.node;
        let Work::Leader(leading) = &mut self.work else { return };
        moved(&mut leading.others, from, Progress::default());
        leading.voters = self.settings.voters();
        for (other, peer) in leading.others.iter_mut().zip(&self.settings.peers) {
            other.voter = peer.voter && peer.node != own;
        }
        moved(&mut leading.rejoins, from, None);
        moved(&mut leading.wanted, from, false);
        let transfer_target = leading.transfer_target.take();
        leading.transfer_target =
            transfer_target.and_then(|to| from.iter().position(|from| *from == Some(to)));
    }

    /// Appends a new member list for control. If that is not possible now, nothing changes, and the
    /// requester tries again.
    pub(crate) fn append_member_list(&mut self, order: &ListRequest, now: Now) {
        let ready = match &self.work {
            Work::Leader(leading) => {
                leading.opened && leading.accepts(now.at) && leading.transfer_target.is_none()
            }
            _ => false,
        };
        let ListInForce { sequence, end, .. } = self.cluster.listed.now;
        if ready && order.after == sequence && end <= self.commit.0 {
            let plan = order.gives_up.zip(self.state.history().summary());
            let plan = plan.map(|(seen, own)| Plan::new(Scope::Recovery, &own, &seen).record());
            let parts = [order.list.payload(), plan.as_slice().as_flattened()];
            self.append_entry(now, Kind::Membership, &parts);
            self.check_member_list();
        }
    }

    /// Reports the progress of `node` to control, before a membership change. `to_vote` marks an
    /// observer that is about to be promoted.
    pub(crate) fn report_member_progress(&mut self, node: NodeId, to_vote: bool) {
        let peer = self.settings.index_of(node);
        let Work::Leader(leading) = &mut self.work else { return };
        if !leading.opened || leading.over {
            return; // control asks again
        }
        let progress = peer.map_or_else(Progress::default, |peer| leading.others[peer]);
        if let Some(peer) = peer {
            leading.wanted[peer] |= to_vote;
        }
        let heard = progress.verified > Position(0);
        let known = MemberProgress {
            node,
            term_opened: leading.term_opened,
            commit: self.commit,
            provisional: progress.provisional || progress.stateless || !heard,
            promised: progress.promised,
        };
        self.notify_control(CoreToControl::Weighed(known));
    }
}

/// The stream is paced by the fastest followers that form a majority with the leader.
pub(crate) fn pace(settings: &CoreSettings) -> Pace {
    let others = settings.peers.len() - 1;
    Pace::Fastest((majority(settings.voters()) - 1).min(others))
}
