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
use crate::leader::{LeaderPart, Leading};
use crate::settings::{CoreSettings, PEERS_MAX, Peer};
use quorate_base::frame::Kind;
use quorate_base::frame::history::{Plan, Scope};
use quorate_base::frame::members::{MemberList, MemberRole};
use quorate_base::limits::NODES_MAX;
use quorate_base::link::{ListInForce, ListRequest, MemberProgress};
use quorate_base::types::{Commit, NodeId, Position};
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

/// The indexes that the peers had before a change of the list.
struct Moves {
    own_before: usize,
    /// By new index. A new peer has `None`.
    from: [Option<usize>; PEERS_MAX],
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

    /// Whether [`Core::check_member_list`] has nothing to do.
    #[inline(always)]
    pub(crate) fn is_reported(&self, log: &HotLog<impl SegmentMemory>) -> bool {
        self.reported && !log.has_new_list()
    }

    /// Overrides the listed address of a member, or ends the override.
    pub(crate) fn locate(
        &mut self,
        node: NodeId,
        address: Option<SocketAddr>,
        peers: &mut [Peer],
        network: &mut impl Network,
    ) {
        let Some(located) = self.located.get_mut(usize::from(node.0)) else {
            return;
        };
        *located = address;
        self.set_addresses(peers);
        network.set_members(&mut peers.iter().map(|peer| (peer.node, peer.address)));
    }

    /// Puts `found` in force. Returns how the peers have moved, unless it is in force already.
    fn adopt(&mut self, found: &ListInForce, settings: &mut CoreSettings) -> Option<Moves> {
        if found.sequence == self.now.sequence {
            self.now.end = found.end;
            return None;
        }
        self.now = *found;
        self.reported = false;
        let own = settings.own_index();
        mem::swap(&mut settings.peers, &mut self.before);
        let now = &mut settings.peers;
        let before = &self.before;
        now.clear();
        if found.list.is_empty() {
            now.extend_from_slice(&self.configured);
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

        self.set_addresses(&mut settings.peers);
        Some(Moves { own_before: own, from })
    }
}

impl LeaderPart {
    /// Updates the stream sender, whose receivers are the other peers in list order.
    fn relist(&mut self, own_before: usize, from: &[Option<usize>], settings: &CoreSettings) {
        let own = settings.own_index();
        let others = from.iter().enumerate().filter(|(peer, _)| *peer != own);
        let receivers =
            others.map(|(_, from)| from.map(|peer| peer - usize::from(peer > own_before)));
        self.sender.relist(receivers);
        for other in 0..settings.peers.len() - 1 {
            self.sender.set_paces(other, settings.other(other).voter);
        }
        self.sender.set_pace(pace(settings));
    }
}

impl Leading {
    fn relist(&mut self, from: &[Option<usize>], settings: &CoreSettings) {
        let own = settings.identity.node;
        moved(&mut self.others, from, Progress::default());
        self.voters = settings.voters();
        for (other, peer) in self.others.iter_mut().zip(&settings.peers) {
            other.voter = peer.voter && peer.node != own;
        }
        moved(&mut self.rejoins, from, None);
        moved(&mut self.wanted, from, false);
        let transfer_target = self.transfer_target.take();
        self.transfer_target =
            transfer_target.and_then(|to| from.iter().position(|from| *from == Some(to)));
    }

    /// The progress of `node`, which control asks for before a membership change. `to_vote` marks an
    /// observer that is about to be promoted.
    pub(crate) fn member_progress(
        &mut self,
        node: NodeId,
        to_vote: bool,
        commit: Commit,
        settings: &CoreSettings,
    ) -> Option<MemberProgress> {
        let peer = settings.index_of(node);
        if !self.opened || self.over {
            return None; // control asks again
        }
        let progress = peer.map_or_else(Progress::default, |peer| self.others[peer]);
        if let Some(peer) = peer {
            self.wanted[peer] |= to_vote;
        }
        let heard = progress.verified > Position(0);
        Some(MemberProgress {
            node,
            term_opened: self.term_opened,
            commit,
            provisional: progress.provisional || progress.stateless || !heard,
            promised: progress.promised,
        })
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
        if let Some(Moves { own_before, from }) =
            self.cluster.listed.adopt(found, &mut self.settings)
        {
            self.move_peers(own_before, &from[..self.settings.peers.len()]);
        }
    }

    /// Moves all per-peer state. Peer `n` had index `from[n]`, and this node had index `own_before`.
    fn move_peers(&mut self, own_before: usize, from: &[Option<usize>]) {
        let peers = self.settings.peers.iter();
        self.network.set_members(&mut peers.map(|peer| (peer.node, peer.address)));
        self.serving.locals.askers.relist(from);
        self.as_leader.relist(own_before, from, &self.settings);
        if let Work::Leader(leading) = &mut self.work {
            leading.relist(from, &self.settings);
        }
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
        let leader = self.work.leader(self.settings.identity.node);
        let Some(node) = leader.filter(|_| follows && kind.is_of_leader()) else {
            return;
        };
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
}

/// The stream is paced by the fastest followers that form a majority with the leader.
pub(crate) fn pace(settings: &CoreSettings) -> Pace {
    let others = settings.peers.len() - 1;
    Pace::Fastest((majority(settings.voters()) - 1).min(others))
}
