//! Opens multicast sockets and joins groups.
//!
//! * A socket receives the groups that *any* socket on the host has joined, unless
//!   `IP_MULTICAST_ALL` is off. The receiver also binds the group's address, so that it gets no
//!   other datagrams.
//! * Sender and receiver both select the interface by its index, so the routing table has no
//!   effect.
//! * `SO_REUSEADDR` lets several nodes on one host join, and each gets every datagram.
//!   `SO_REUSEPORT` would divide the datagrams among them.
//! * Datagrams are sent from the data socket, so their source is the sender's data address.
//!   Source-specific joins name those addresses.
#![allow(unsafe_code)]

use core::mem::zeroed;
use core::net::{IpAddr, SocketAddr};
use std::io::{self, Read};
use std::time::Duration;

use socket2::{Domain, Protocol, SockAddr, Socket, Type};

use super::error::{NetworkError, SocketOwner};
use super::interface::{Interface, InterfaceChoice};
use super::{interface, socket_option};
use crate::clock::SystemClock;
use quorate_base::types::NodeId;

/// Multicast settings of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MulticastSettings {
    /// Group and port; the same on all nodes.
    pub group: SocketAddr,
    /// Join for each member's address only, so that no other sender is heard.
    pub source_specific: bool,
    /// The interface to use. The default is the one with the bound address.
    pub interface: Option<InterfaceChoice>,
    /// Routers that a datagram may cross, plus one; 0 stays on the host.
    pub ttl: u8,
}

impl MulticastSettings {
    /// Settings that accept any source, use the interface of the node's own address, and have a TTL
    /// of 1.
    #[must_use]
    pub fn new(group: SocketAddr) -> Self {
        Self { group, source_specific: false, interface: None, ttl: 1 }
    }
}

/// Checks the settings against the host's interfaces. `own` is the address that the data socket
/// binds, or the node's advertised address if it binds a wildcard.
pub(super) fn check(
    settings: &MulticastSettings,
    bind: SocketAddr,
    own: IpAddr,
) -> Result<Interface, NetworkError> {
    let group = settings.group;
    if !group.ip().is_multicast() || group.port() == 0 {
        return Err(NetworkError::GroupNotMulticast { group });
    }
    if group.is_ipv4() != bind.is_ipv4() {
        return Err(NetworkError::FamilyMixed { bind, address: group });
    }
    if group.port() == bind.port() && bind.ip().is_unspecified() {
        return Err(NetworkError::GroupPort { group });
    }
    let interface = interface::resolve(settings.interface.as_ref(), own)?;
    if interface.address_like(group.ip()).is_none() {
        return Err(NetworkError::InterfaceFamily { interface: interface.name, group });
    }
    Ok(interface)
}

/// Restricts a socket for `address` to its address family and to the groups it joins itself.
pub(super) fn hear_only_own_groups(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    let restricted = if address.is_ipv4() {
        socket.set_multicast_all_v4(false)
    } else {
        socket.set_only_v6(true)?;
        socket.set_multicast_all_v6(false)
    };
    match restricted {
        // Linux before 4.20 lacks the option for IPv6, and qemu-user lacks it for both families.
        // Foreign datagrams are then dropped when parsed.
        Err(error) if error.raw_os_error() == Some(libc::ENOPROTOOPT) => Ok(()),
        result => result,
    }
}

/// Makes the data socket send multicast out of `interface`.
pub(super) fn prepare_sender(
    socket: &Socket,
    settings: &MulticastSettings,
    interface: &Interface,
) -> Result<(), NetworkError> {
    let failed = |error| host("set up the data socket for multicast", &error);
    if settings.group.is_ipv4() {
        // SAFETY: a plain C structure of integers, for which zeros are a value.
        let mut by_index: libc::ip_mreqn = unsafe { zeroed() };
        by_index.imr_ifindex = interface.index.cast_signed();
        socket_option::set(socket, libc::IPPROTO_IP, libc::IP_MULTICAST_IF, &by_index)
            .map_err(failed)?;
        socket.set_multicast_ttl_v4(u32::from(settings.ttl)).map_err(failed)?;
        socket.set_multicast_loop_v4(true).map_err(failed)
    } else {
        socket.set_multicast_if_v6(interface.index).map_err(failed)?;
        socket.set_multicast_hops_v6(u32::from(settings.ttl)).map_err(failed)?;
        socket.set_multicast_loop_v6(true).map_err(failed)
    }
}

/// The address to which datagrams for the group go.
pub(super) fn target(group: SocketAddr, interface: &Interface) -> SockAddr {
    match group {
        SocketAddr::V6(mut v6) if v6.scope_id() == 0 => {
            v6.set_scope_id(interface.index);
            SockAddr::from(v6)
        }
        _ => SockAddr::from(group),
    }
}

/// Opens the socket that receives the group. A source-specific join accepts only `sources`.
pub(super) fn open_receiver(
    settings: &MulticastSettings,
    interface: &Interface,
    sources: &[IpAddr],
    owner: SocketOwner,
) -> Result<Socket, NetworkError> {
    let group = settings.group;
    let failed = |error| host("open the multicast socket", &error);
    let socket = Socket::new(Domain::for_address(group), Type::DGRAM, Some(Protocol::UDP))
        .map_err(failed)?;
    socket.set_nonblocking(true).map_err(failed)?;
    socket.set_reuse_address(true).map_err(failed)?;
    hear_only_own_groups(&socket, group).map_err(failed)?;
    super::udp::bind(&socket, &target(group, interface), group, owner)?;
    if settings.source_specific {
        for &source in sources {
            join(&socket, group, Some(source), interface)?;
        }
    } else {
        join(&socket, group, None, interface)?;
    }
    Ok(socket)
}

/// Tests whether multicast works on this host's interface. It sends a datagram to the group from
/// the IP address of `bind`, and blocks for up to `timeout` until that loops back. This does not
/// show whether the network between the hosts carries multicast.
///
/// # Errors
/// The settings are invalid, or a socket cannot be opened. A failed send returns `Ok(false)`.
pub fn probe(
    settings: &MulticastSettings,
    node: NodeId,
    bind: SocketAddr,
    timeout: Duration,
) -> Result<bool, NetworkError> {
    let failed = |error| host("probe multicast", &error);
    let owner = SocketOwner::Multicast(node);
    let interface = check(settings, bind, bind.ip())?;
    let receiver = open_receiver(settings, &interface, &[bind.ip()], owner)?;
    let sender =
        Socket::new(Domain::for_address(bind), Type::DGRAM, Some(Protocol::UDP)).map_err(failed)?;
    let any_port = SocketAddr::new(bind.ip(), 0);
    super::udp::bind(&sender, &any_port.into(), any_port, owner)?;
    prepare_sender(&sender, settings, &interface)?;
    let start = SystemClock.now();
    let token = format!("quorate probe {} {start}", std::process::id());
    if sender.send_to(token.as_bytes(), &target(settings.group, &interface)).is_err() {
        return Ok(false);
    }
    receiver.set_nonblocking(false).map_err(failed)?;
    receiver.set_read_timeout(Some(Duration::from_millis(1))).map_err(failed)?;
    let mut buffer = [0; 64];
    while u128::from(SystemClock.now().since(start)) < timeout.as_nanos() {
        // Ignore other traffic to the group.
        if (&receiver).read(&mut buffer).is_ok_and(|n| buffer[..n] == *token.as_bytes()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A group on an interface, as a socket joins it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Joined {
    group: SocketAddr,
    interface: u32,
}

impl Joined {
    pub(super) fn new(group: SocketAddr, interface: &Interface) -> Self {
        Self { group, interface: interface.index }
    }

    /// The socket option level. The join options themselves are the same for IPv4 and IPv6.
    fn level(self) -> i32 {
        if self.group.is_ipv4() { libc::IPPROTO_IP } else { libc::IPPROTO_IPV6 }
    }

    /// Joins the group for the sender `source`.
    pub(super) fn hear(self, socket: &Socket, source: IpAddr) -> io::Result<()> {
        let request = libc::group_source_req {
            gsr_interface: self.interface,
            gsr_group: storage(self.group),
            gsr_source: storage(SocketAddr::new(source, 0)),
        };
        socket_option::set(socket, self.level(), libc::MCAST_JOIN_SOURCE_GROUP, &request)
    }

    /// Joins the group for all senders.
    fn hear_all(self, socket: &Socket) -> io::Result<()> {
        let request =
            libc::group_req { gr_interface: self.interface, gr_group: storage(self.group) };
        socket_option::set(socket, self.level(), libc::MCAST_JOIN_GROUP, &request)
    }
}

fn join(
    socket: &Socket,
    group: SocketAddr,
    source: Option<IpAddr>,
    interface: &Interface,
) -> Result<(), NetworkError> {
    let joined = Joined::new(group, interface);
    let heard =
        source.map_or_else(|| joined.hear_all(socket), |source| joined.hear(socket, source));
    heard.map_err(|error| NetworkError::JoinRefused {
        group,
        source,
        interface: interface.name.clone(),
        code: error.raw_os_error().unwrap_or(0),
    })
}

fn storage(address: SocketAddr) -> libc::sockaddr_storage {
    // SAFETY: a plain C structure of integers, for which zeros are a value.
    let mut storage: libc::sockaddr_storage = unsafe { zeroed() };
    let address = SockAddr::from(address);
    // SAFETY: the address is that long, and `sockaddr_storage` has room for every kind of address.
    unsafe {
        core::ptr::copy_nonoverlapping(
            address.as_ptr().cast::<u8>(),
            (&raw mut storage).cast::<u8>(),
            address.len() as usize,
        );
    }
    storage
}

fn host(what: &'static str, error: &io::Error) -> NetworkError {
    NetworkError::Host { what, code: error.raw_os_error().unwrap_or(0) }
}
