//! The errors from opening a network. Each names the address, interface or setting at fault.

use core::fmt;
use core::net::{IpAddr, SocketAddr};
use std::io;

use super::port::Holder;
use quorate_base::types::NodeId;

/// The socket that could not be opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SocketOwner {
    /// The data socket of a node.
    Data(NodeId),
    /// The multicast socket of a node.
    Multicast(NodeId),
    /// The socket of a client.
    Client,
}

impl fmt::Display for SocketOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Data(node) => write!(f, "the data socket of node {node}"),
            Self::Multicast(node) => write!(f, "the multicast socket of node {node}"),
            Self::Client => f.write_str("the socket of the client"),
        }
    }
}

/// Why a network cannot be opened.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NetworkError {
    /// Another socket has the port.
    #[error(
        "port {} is taken: cannot bind {owner} to {address}, which {} is using",
        address.port(),
        holder.as_ref().map_or("another process".to_owned(), Holder::to_string)
    )]
    PortTaken {
        /// The socket that could not be bound.
        owner: SocketOwner,
        address: SocketAddr,
        /// The process that uses the port, if it could be identified.
        holder: Option<Holder>,
    },
    /// This host does not have that address.
    #[error(
        "cannot bind {owner} to {address}: this host does not have that address (behind NAT, set node.bind)"
    )]
    AddressNotHere {
        /// The socket that could not be bound.
        owner: SocketOwner,
        address: SocketAddr,
    },
    /// The host refuses to bind for another reason.
    #[error("cannot bind {owner} to {address}: {}", host_text(*code))]
    BindRefused {
        /// The socket that could not be bound.
        owner: SocketOwner,
        address: SocketAddr,
        /// The host's error number.
        code: i32,
    },
    /// The node is not in its own member list.
    #[error("node {node} is not in its own member list")]
    NotMember { node: NodeId },
    /// More members than a group may have.
    #[error("{members} members; at most {} are possible", quorate_base::limits::NODES_MAX)]
    MembersMax { members: usize },
    /// A node is twice in the member list.
    #[error("node {node} is listed twice in the member list")]
    MemberTwice { node: NodeId },
    /// Two members have one data address.
    #[error("nodes {node} and {other} have the same data address {address}")]
    AddressTwice {
        node: NodeId,
        other: NodeId,
        /// Their address.
        address: SocketAddr,
    },
    /// A data address to which nothing can be sent.
    #[error(
        "the data address {address} of node {node} is invalid: it must be the address of one host, with a port"
    )]
    MemberAddress { node: NodeId, address: SocketAddr },
    /// An address is not of the socket's family, IPv4 or IPv6.
    #[error("{address} cannot be reached from {bind}: one is IPv4, the other IPv6")]
    FamilyMixed {
        /// The socket's local address.
        bind: SocketAddr,
        /// The address of the other family.
        address: SocketAddr,
    },
    /// Not a multicast address.
    #[error("{group} is not a multicast group: use an address in 224.0.0.0/4 or ff00::/8")]
    GroupNotMulticast { group: SocketAddr },
    /// The multicast group uses the data port, so the two sockets would conflict.
    #[error("multicast group {group} must use a different port than the data socket")]
    GroupPort { group: SocketAddr },
    /// Clients do not use multicast.
    #[error("clients cannot use multicast; only nodes can")]
    ClientMulticast,
    /// No such interface.
    #[error("there is no interface {asked}; this host has: {}", known.join("; "))]
    InterfaceUnknown {
        asked: String,
        /// The interfaces that this host has.
        known: Vec<String>,
    },
    /// No interface is configured, and the bound address does not identify one.
    #[error(
        "multicast needs an interface: none is configured, and the address {own} does not identify one"
    )]
    InterfaceUnclear {
        /// The address that is bound.
        own: IpAddr,
    },
    /// The interface is switched off.
    #[error("interface {interface} is down")]
    InterfaceDown { interface: String },
    /// The interface has no address of the group's family.
    #[error(
        "interface {interface} has no IPv{} address for multicast group {group}",
        if group.is_ipv4() { 4 } else { 6 }
    )]
    InterfaceFamily { interface: String, group: SocketAddr },
    /// The host refuses to join the group.
    #[error(
        "cannot join multicast group {group} on interface {interface}{}",
        join_failure(*r#source, *code)
    )]
    JoinRefused {
        group: SocketAddr,
        /// The sender, in a source-specific join.
        r#source: Option<IpAddr>,
        /// On this interface.
        interface: String,
        /// The host's error number.
        code: i32,
    },
    /// A setting out of its range.
    #[error("{setting} is {value}; it must be {lowest} to {highest}")]
    Setting {
        setting: &'static str,
        value: u64,
        /// Smallest allowed.
        lowest: u64,
        /// Largest allowed.
        highest: u64,
    },
    /// A fault probability is outside the range 0 to 1.
    #[error("faults.{setting} is a probability: it must be 0 to 1")]
    FaultShare { setting: &'static str },
    /// Another system call failed.
    #[error("cannot {what}: {}", host_text(*code))]
    Host {
        /// The operation that failed.
        what: &'static str,
        /// The host's error number.
        code: i32,
    },
}

fn join_failure(sender: Option<IpAddr>, code: i32) -> String {
    let sender = sender.map(|sender| format!(" for sender {sender}")).unwrap_or_default();
    let limits = " (net.ipv4.igmp_max_msf and igmp_max_memberships limit it)";
    format!("{sender}: {}{}", host_text(code), if code == libc::ENOBUFS { limits } else { "" })
}

/// Converts an error number to an error that displays the system's message.
fn host_text(code: i32) -> io::Error {
    io::Error::from_raw_os_error(code)
}
