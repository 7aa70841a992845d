//! Blocking UDP sockets on ephemeral ports, for diagnostics.

use core::net::{IpAddr, SocketAddr};
use std::io;
use std::net::UdpSocket;

use socket2::Socket;

use super::error::SocketOwner;
use super::multicast::{self, MulticastSettings};
use super::socket_option;
use quorate_base::types::NodeId;

/// A socket connected to `to`. It never fragments and ignores the cached path MTU, so a datagram
/// arrives only if the path carries it whole. ICMP errors surface on its next call.
pub fn connected(from: IpAddr, to: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((from, 0))?;
    let (level, name, value) = if from.is_ipv4() {
        (libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_PROBE)
    } else {
        (libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER, libc::IPV6_PMTUDISC_PROBE)
    };
    socket_option::set(&socket, level, name, &value)?;
    if from.is_ipv6() {
        socket_option::set(&socket, level, libc::IPV6_DONTFRAG, &1_i32)?;
    }
    socket.connect(to)?;
    Ok(socket)
}

/// Whether an error says that a datagram exceeds the MTU of the interface or the path.
#[must_use]
pub fn is_too_large(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EMSGSIZE)
}

/// A socket that sends to the multicast group as a node at `from` does, and the address to send to.
pub fn multicast_sender(
    settings: &MulticastSettings,
    from: IpAddr,
) -> io::Result<(UdpSocket, SocketAddr)> {
    let bind = SocketAddr::new(from, 0);
    let interface = multicast::check(settings, bind, from).map_err(io::Error::other)?;
    let socket = Socket::from(UdpSocket::bind(bind)?);
    multicast::prepare_sender(&socket, settings, &interface).map_err(io::Error::other)?;
    let target = multicast::target(settings.group, &interface).as_socket();
    Ok((socket.into(), target.unwrap_or(settings.group)))
}

/// A socket that receives what `source` sends to the group, as `node` at `own` does. A node on this
/// host still gets its own copy of every datagram.
pub fn multicast_receiver(
    settings: &MulticastSettings,
    node: NodeId,
    own: IpAddr,
    source: IpAddr,
) -> io::Result<UdpSocket> {
    let interface = multicast::check(settings, SocketAddr::new(own, 0), own);
    let socket = interface.and_then(|interface| {
        multicast::open_receiver(settings, &interface, &[source], SocketOwner::Multicast(node))
    });
    let socket = socket.map_err(io::Error::other)?;
    socket.set_nonblocking(false)?;
    Ok(socket.into())
}
