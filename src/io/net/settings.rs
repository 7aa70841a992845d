//! The settings of a UDP network, and the checks that need no socket.

use core::net::{IpAddr, SocketAddr};

use super::error::NetworkError;
use super::faults::FaultSettings;
use super::multicast::MulticastSettings;
use quorate_base::limits::{
    DATAGRAM_BYTES_DEFAULT, DATAGRAM_BYTES_MAX, DATAGRAM_BYTES_MIN, NODES_MAX, RECEIVE_BATCH_MAX,
    SOCKET_BUFFER_BYTES_DEFAULT,
};
use quorate_base::types::NodeId;

/// How the members are reached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Transport {
    /// Send a separate copy to each member.
    Unicast,
    /// One datagram to a group that all have joined.
    Multicast(MulticastSettings),
}

/// Whether to use UDP segmentation and receive offload, which pass several datagrams per system
/// call.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Gso {
    /// Use offload if the kernel supports it.
    #[default]
    Auto,
    /// Never.
    Off,
}

/// The settings of a UDP network.
#[derive(Clone, PartialEq, Debug)]
pub struct UdpSettings {
    /// This node's id, or `None` for a client.
    pub node: Option<NodeId>,
    /// The data addresses of the cluster's nodes, including this one.
    pub members: Vec<(NodeId, SocketAddr)>,
    /// The local address of the data socket. Port 0 selects any free port.
    pub bind: SocketAddr,
    /// How members are reached.
    pub transport: Transport,
    /// Largest UDP payload sent, in bytes, header included. Any size is received.
    pub datagram_bytes: usize,
    /// The number of receive buffers per socket, which limits what one poll reads.
    pub receive_batch: usize,
    /// Size asked of the host for each socket's buffers, in bytes.
    pub socket_buffer_bytes: usize,
    /// How long the kernel busy-polls the network card in a receive call, in microseconds. 0 turns
    /// that off.
    pub busy_poll_us: u32,
    /// Whether to use offload for sending and receiving.
    pub gso: Gso,
    /// The faults to inject, for tests and demonstrations.
    pub faults: Option<FaultSettings>,
}

impl UdpSettings {
    /// The default settings of a node: unicast, bound to its own data address.
    ///
    /// # Errors
    /// The node is not in the list.
    pub fn node(node: NodeId, members: Vec<(NodeId, SocketAddr)>) -> Result<Self, NetworkError> {
        let own = members.iter().find(|member| member.0 == node);
        let bind = own.ok_or(NetworkError::NotMember { node })?.1;
        Ok(Self { node: Some(node), receive_batch: 32, ..Self::client(members, bind) })
    }

    /// The default settings of a client. If the port of `bind` is 0, any free port is used.
    #[must_use]
    pub fn client(members: Vec<(NodeId, SocketAddr)>, bind: SocketAddr) -> Self {
        Self {
            node: None,
            members,
            bind,
            transport: Transport::Unicast,
            datagram_bytes: DATAGRAM_BYTES_DEFAULT,
            receive_batch: 8,
            socket_buffer_bytes: SOCKET_BUFFER_BYTES_DEFAULT,
            busy_poll_us: 0,
            gso: Gso::Auto,
            faults: None,
        }
    }

    /// Checks what can be checked without the host.
    pub(super) fn check(&self) -> Result<(), NetworkError> {
        let ranges = [
            ("datagram_bytes", self.datagram_bytes, DATAGRAM_BYTES_MIN, DATAGRAM_BYTES_MAX),
            ("receive_batch", self.receive_batch, 1, RECEIVE_BATCH_MAX),
            ("socket_buffer_bytes", self.socket_buffer_bytes, 4096, 1 << 30),
            ("busy_poll_us", self.busy_poll_us as usize, 0, 1_000_000),
        ];
        for (setting, value, lowest, highest) in ranges {
            if !(lowest..=highest).contains(&value) {
                let [value, lowest, highest] = [value, lowest, highest].map(|n| n as u64);
                return Err(NetworkError::Setting { setting, value, lowest, highest });
            }
        }
        let members = &self.members;
        if members.len() > NODES_MAX {
            return Err(NetworkError::MembersMax { members: members.len() });
        }
        for (n, &(node, address)) in members.iter().enumerate() {
            let ip = address.ip();
            if ip.is_unspecified() || ip.is_multicast() || address.port() == 0 {
                return Err(NetworkError::MemberAddress { node, address });
            }
            if address.is_ipv4() != self.bind.is_ipv4() {
                return Err(NetworkError::FamilyMixed { bind: self.bind, address });
            }
            if members[..n].iter().any(|member| member.0 == node) {
                return Err(NetworkError::MemberTwice { node });
            }
            if let Some(other) = members[..n].iter().find(|member| member.1 == address) {
                return Err(NetworkError::AddressTwice { node: other.0, other: node, address });
            }
        }
        match self.node {
            Some(node) if members.iter().all(|member| member.0 != node) => {
                Err(NetworkError::NotMember { node })
            }
            None if self.transport != Transport::Unicast => Err(NetworkError::ClientMulticast),
            _ => Ok(()),
        }
    }

    /// The bound IP address, or this node's address in the member list if it binds a wildcard.
    pub(super) fn own_address(&self) -> IpAddr {
        if !self.bind.ip().is_unspecified() {
            return self.bind.ip();
        }
        let own = self.members.iter().find(|member| Some(member.0) == self.node);
        own.map_or(self.bind.ip(), |member| member.1.ip())
    }

    /// The other members' addresses, each once: the sources that a source-specific join names.
    pub(super) fn sources(&self) -> Vec<IpAddr> {
        let others = self.members.iter().filter(|member| Some(member.0) != self.node);
        let mut sources: Vec<IpAddr> = others.map(|member| member.1.ip()).collect();
        sources.sort_unstable();
        sources.dedup();
        if sources.is_empty() {
            // A single-node cluster joins for its own address. Without any join it would receive
            // from everybody.
            sources.push(self.own_address());
        }
        sources
    }
}
