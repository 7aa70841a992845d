//! The non-blocking connections that carry catch-up traffic.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use socket2::{Domain, Protocol, Socket, Type};

use crate::security::certificates::Credentials;
use quorate_base::types::NodeId;

/// One non-blocking catch-up connection. Reads and writes return `WouldBlock` until its descriptor
/// is ready.
pub trait CatchUpStream: Read + Write + AsFd + Send {
    /// Returns whether the peer may claim to be this node. The default, for connections without
    /// authentication, is true.
    fn vouches_for(&self, _node: NodeId) -> bool {
        true
    }

    /// Returns whether the peer has authenticated as a node. The default is false.
    fn is_proven(&self) -> bool {
        false
    }
}

impl CatchUpStream for TcpStream {}

/// Accepts and opens the connections over which nodes transfer log segments and snapshots.
pub trait CatchUpNet: Send {
    /// Returns a descriptor that is readable when a connection is waiting.
    fn listener(&self) -> BorrowedFd<'_>;
    /// Accepts a connection, and returns it with the peer's address if known.
    ///
    /// # Errors
    /// `WouldBlock` if none is waiting, or the operating system's error.
    fn accept(&mut self) -> io::Result<(Box<dyn CatchUpStream>, Option<IpAddr>)>;
    /// Starts connecting to a node. A failure may show only when the connection is used.
    ///
    /// # Errors
    /// The operating system's error.
    fn connect(&mut self, node: NodeId, to: SocketAddr) -> io::Result<Box<dyn CatchUpStream>>;
    /// Replaces the certificates that this node presents. The default does nothing.
    fn renew(&mut self, _credentials: &Arc<Credentials>) {}
    /// Sets the DNS name of each member that is listed by name. By default names are not used.
    fn set_hosts(&mut self, _hosts: &[(NodeId, String)]) {}
}

/// Plain TCP.
#[derive(Debug)]
pub struct TcpCatchUp {
    listener: TcpListener,
    own: IpAddr,
}

impl TcpCatchUp {
    /// Listens at `address`. Outgoing connections use the same IP address, by which peers recognize
    /// this node.
    pub fn open(address: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener, own: address.ip() })
    }

    /// Accepts the next connection.
    pub fn take(&self) -> io::Result<(TcpStream, IpAddr)> {
        let (stream, from) = self.listener.accept()?;
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        Ok((stream, from.ip()))
    }

    pub fn dial(&self, to: SocketAddr) -> io::Result<TcpStream> {
        dial(to, Some(self.own))
    }
}

/// Starts a non-blocking connect. It binds to `from` if that has the same address family as `to`.
pub fn dial(to: SocketAddr, from: Option<IpAddr>) -> io::Result<TcpStream> {
    if to.ip().is_unspecified() {
        // The kernel would connect to this host.
        return Err(io::Error::new(
            io::ErrorKind::AddrNotAvailable,
            "the host name is not resolved",
        ));
    }
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_nonblocking(true)?;
    socket.set_tcp_nodelay(true)?;
    if let Some(from) = from.filter(|from| from.is_ipv4() == to.is_ipv4()) {
        socket.bind(&SocketAddr::new(from, 0).into())?;
    }
    match socket.connect(&to.into()) {
        Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => Err(error),
        _ => Ok(socket.into()),
    }
}

impl CatchUpNet for TcpCatchUp {
    fn listener(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }

    fn accept(&mut self) -> io::Result<(Box<dyn CatchUpStream>, Option<IpAddr>)> {
        let (stream, from) = self.take()?;
        Ok((Box::new(stream), Some(from)))
    }

    fn connect(&mut self, _: NodeId, to: SocketAddr) -> io::Result<Box<dyn CatchUpStream>> {
        Ok(Box::new(self.dial(to)?))
    }
}
