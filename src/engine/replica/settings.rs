//! The settings that a core gets at start.

use core::net::SocketAddr;

use quorate_base::limits::NODES_MAX;
use quorate_base::link::{Identity, InitialDurability};
use quorate_base::mutants::Mutants;
use quorate_base::types::{GroupId, NodeId};
use quorate_machine::session::StateLimits;
use quorate_transport::stream::datagram::DatagramHeader;

/// Maximum peers of a core, itself included. A node that was removed from a full cluster is one extra.
pub(super) const PEERS_MAX: usize = NODES_MAX + 1;
/// See [`CoreSettings::resting_heartbeat_ns`].
const RESTING_BEATS: u64 = 6;

/// A cluster member, as the core sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Peer {
    pub node: NodeId,
    /// Its data address: the source and destination of its datagrams.
    pub address: SocketAddr,
    /// Whether it counts towards a majority.
    pub voter: bool,
}

/// Settings of a core; checked by [`CoreSettings::assert_valid`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CoreSettings {
    /// The cluster's id.
    pub group: GroupId,
    /// This node's id, incarnation and voter status.
    pub identity: Identity,
    /// All nodes, this one included, in the order of the member list.
    pub peers: Vec<Peer>,
    /// Payload bytes of a segment.
    pub segment_bytes: u64,
    /// Window of the replication stream, bytes.
    pub window_bytes: u64,
    /// Largest command, bytes.
    pub command_bytes_max: usize,
    /// The durability policy until a log entry sets one.
    pub durability: InitialDurability,
    /// Silence after which a leader sends a heartbeat, ns.
    pub heartbeat_ns: u64,
    /// A voter whose newest echo is older than this no longer counts for check-quorum, ns.
    pub leader_timeout_ns: u64,
    /// Always replicate by multicast. Followers delay NAKs briefly, so that one NAK serves all.
    pub multicast: bool,
    /// Number of entries between two state hashes.
    pub hash_interval: u64,
    /// Maximum unanswered commands per session.
    pub in_flight_max: u64,
    /// Shortest and longest session timeout that a client may request, ns.
    pub session_timeout_ns: (u64, u64),
    /// Bytes for client traffic in flight, both directions, all sessions together.
    pub lane_pool_bytes: usize,
    /// Limits on sessions and replies. They are the same on every node.
    pub limits: StateLimits,
    /// Maximum client channels that are open at once.
    pub lanes_max: usize,
    /// Seeds the stream's random delays, and the numbering of requests and invitations. It must differ
    /// between process instances.
    pub seed: u64,
    /// Planted bugs, which prove that the tests detect them.
    pub mutants: Mutants,
}

impl CoreSettings {
    /// A limit on the commands of one frame, so that the replication window holds several frames.
    pub(crate) const fn run_bytes_max(&self) -> usize {
        self.window_bytes as usize / 4
    }

    /// Index of this node among [`CoreSettings::peers`].
    ///
    /// # Panics
    /// If the node is not in `peers`. Configuration validation rules that out.
    #[must_use]
    pub fn own_index(&self) -> usize {
        self.index_of(self.identity.node).expect("a node is on its own member list")
    }

    /// Index of a node among [`CoreSettings::peers`].
    #[must_use]
    pub fn index_of(&self, node: NodeId) -> Option<usize> {
        self.peers.iter().position(|peer| peer.node == node)
    }

    /// Index of the sending node, if it is another member and sends from its own address.
    #[inline]
    pub(crate) fn sender_index(&self, header: &DatagramHeader, from: SocketAddr) -> Option<usize> {
        let node = header.node()?;
        let index = self.index_of(node)?;
        let known = self.peers[index].address == from;
        (known && node != self.identity.node).then_some(index)
    }

    /// Whether `address` is the data address of a member.
    pub(crate) fn is_member(&self, address: SocketAddr) -> bool {
        self.peers.iter().any(|peer| peer.address == address)
    }

    /// Converts a peer index to an index among the *other* nodes, which the stream sender uses.
    #[must_use]
    pub fn other_index(&self, index: usize) -> usize {
        let own = self.own_index();
        assert!(index != own, "a node is not its own receiver");
        index - usize::from(index > own)
    }

    /// The inverse of [`CoreSettings::other_index`].
    #[must_use]
    pub fn other(&self, other: usize) -> &Peer {
        &self.peers[other + usize::from(other >= self.own_index())]
    }

    /// The number of voters.
    #[must_use]
    pub fn voters(&self) -> usize {
        self.peers.iter().filter(|peer| peer.voter).count()
    }

    /// The heartbeat interval while every follower is up to date, ns.
    ///
    /// Each heartbeat wakes all nodes, so this is up to three times the normal interval. It is shortened,
    /// down to the normal interval, so that six heartbeats fit in the leader timeout.
    #[must_use]
    pub fn resting_heartbeat_ns(&self) -> u64 {
        let seldom = (self.leader_timeout_ns / RESTING_BEATS).min(3 * self.heartbeat_ns);
        seldom.max(self.heartbeat_ns)
    }

    /// Asserts the core's preconditions. Configuration validation reports them as errors much earlier.
    pub fn assert_valid(&self) {
        assert!(!self.peers.is_empty() && self.peers.len() <= NODES_MAX, "1 to {NODES_MAX} nodes");
        assert!(self.segment_bytes.is_power_of_two(), "segments are powers of two");
        assert!(self.window_bytes <= self.segment_bytes, "two segments cover two windows");
        assert!(self.heartbeat_ns > 0 && self.leader_timeout_ns > self.heartbeat_ns);
        assert!(self.hash_interval > 0 && self.in_flight_max > 0 && self.lanes_max > 0);
        let _ = self.own_index();
    }
}
