//! The election's settings, member list and per-peer state.

use super::{Election, Mutants};
use crate::message::VoterStatus;
use crate::monitor::disk::DiskState;
use crate::monitor::lag::Lag;
use crate::monitor::state_hashes::StateHashes;
use quorate_base::limits::NODES_MAX;
use quorate_base::link::Durability;
use quorate_base::types::{Incarnation, Leadership, Nanos, NodeId, Position};

/// A member of the cluster, as the election sees it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Member {
    /// The member's id.
    pub node: NodeId,
    /// True for a voter, false for an observer.
    pub voter: bool,
    /// Breaks ties between equal logs; higher wins. A member with priority 0 never leads.
    pub priority: u8,
}

impl Member {
    /// Whether the member may become leader.
    #[must_use]
    pub const fn is_electable(&self) -> bool {
        self.voter && self.priority > 0
    }
}

/// The configuration and recovered hard state with which an election state machine starts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::struct_excessive_bools)] // independent flags
pub struct ElectionSettings {
    /// This node.
    pub node: NodeId,
    /// All nodes in list order. [`Election::set_members`] changes it.
    pub members: Vec<Member>,
    /// The stored current term.
    pub promised: Leadership,
    /// The stored vote in that term.
    pub vote: Option<NodeId>,
    /// This node's voter status.
    pub standing: VoterStatus,
    /// This node won the bootstrap election in `promised`.
    pub won_founding: bool,
    /// Whether the node may create a cluster from empty logs.
    pub founding: super::Founding,
    /// This node has changed generation and is not admitted yet, so its member list may not name the real voters.
    pub left: bool,
    /// The durable node state allows acknowledgements from memory.
    pub may_ack_memory: bool,
    /// A counter that rises whenever this node may have lost acknowledged state.
    pub incarnation: Incarnation,
    /// The durability policy.
    pub durability: Durability,
    /// Whether a leader transfers leadership to a follower of higher priority.
    pub takeover: bool,
    /// Silence after which a leader is presumed dead, ns.
    pub leader_timeout_ns: u64,
    /// How long the first election after a cluster start waits for all voters, ns.
    pub start_wait_ns: u64,
    /// The second part of the generation, in case this node bootstraps the cluster.
    pub generation_random: u32,
    /// A random id of this process instance, never 0.
    pub instance: u64,
    /// Seed of the small random delays.
    pub seed: u64,
    /// Planted bugs, which test the checkers.
    pub mutants: Mutants,
}

impl ElectionSettings {
    /// A node's index in the member list.
    #[must_use]
    pub fn index_of(&self, node: NodeId) -> Option<usize> {
        self.members.iter().position(|member| member.node == node)
    }

    /// An empty state hash comparison for the current voters.
    pub(super) fn hashes(&self) -> StateHashes {
        let voters = self.members.iter().filter(|member| member.voter);
        StateHashes::new(self.node, voters.map(|member| member.node))
    }

    /// The number of voters.
    #[must_use]
    pub fn voters(&self) -> usize {
        self.members.iter().filter(|member| member.voter).count()
    }

    /// The size of a majority of the voters.
    #[must_use]
    pub fn quorum(&self) -> usize {
        self.voters() / 2 + 1
    }
}

/// What this node knows about a peer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct PeerState {
    pub(super) heard: Option<Nanos>,
    pub(super) present: bool,
    /// The disk state that the peer last reported.
    pub(super) disk: DiskState,
    /// How far the peer is behind, while this node leads.
    pub(super) lag: Lag,
    /// A transfer to the peer has timed out in this leadership.
    pub(super) missed_transfer: bool,
    pub(super) intruder_reported: bool,
    /// The peer's last announced process instance; 0 if unknown.
    pub(super) instance: u64,
    pub(super) following: Option<Leadership>,
    /// The current term that the peer last reported.
    pub(super) promised: Leadership,
    /// The peer's incarnation at bootstrap, if this node won that election.
    pub(super) founder: Option<Incarnation>,
    /// The newest leadership in which the peer has reserved its vote.
    pub(super) reserved: Leadership,
    /// A readmission to resend until the peer reports that it is clean.
    pub(super) readmit: Option<(Incarnation, Position)>,
}

impl Election {
    /// Replaces the member list, with immediate effect.
    ///
    /// # Panics
    /// When this node is not on it, or there are more than [`NODES_MAX`] others.
    pub fn set_members(&mut self, now: Nanos, members: &[Member]) {
        assert!(members.len() <= NODES_MAX + 1, "{NODES_MAX} nodes, and one that has left");
        let known = |member: &Member| {
            let before = self.settings.index_of(member.node);
            before.map_or_else(PeerState::default, |index| self.known[index])
        };
        let known = members.iter().map(known).collect();
        self.known = known;
        self.settings.members = members.to_vec();
        self.own = self.settings.index_of(self.settings.node).expect("it is on its own list");
        self.hashes = self.settings.hashes();
        self.on_members_changed(now);
    }
}
