//! How a client's memory file reaches its node.
//!
//! ```text
//! client                                            node
//!   | listens on a random abstract Unix socket       |
//!   |--- UDP, with a MAC: socket name and secret --->|   proves the client's key and address
//!   |<-- Unix socket: the secret --------------------|   proves that this is the node
//!   |--- Unix socket: the memory file -------------->|
//! ```
//!
//! The rings of a client that has only its credential's key carry no MAC. Its handshake is therefore *mutual*: the node presents
//! half of the secret, and the client the other half, which an impostor who has taken the socket's name lacks.
//!
//! The connection then stays open and silent, so that each side learns when the other has died. There is no well-known name
//! for an impostor to take, and abstract names are private to a network namespace.

use core::mem::MaybeUninit;
use core::net::{IpAddr, SocketAddr};
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Read};
use std::net::UdpSocket;
use std::os::fd::AsFd;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use socket2::{Domain, SockAddr, Socket, Type};
use zerocopy::little_endian::{U16, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes};

use crate::net::labelled::label_of;
use crate::random::random_u64;
use quorate_transport::stream::datagram::{ChannelHeader, DatagramHeader, DatagramKind, FLAG_LANE};

/// Identifies an offer, and the version of the handshake and of the rings.
const MAGIC: [u8; 6] = *b"Qring1";
const MUTUAL_MAGIC: [u8; 6] = *b"Qring2";
/// Connections to a client's socket that are examined at a time.
pub(super) const CALLERS_MAX: usize = 8;

/// The body of a channel heartbeat that offers shared memory. A node without this feature ignores it.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Offer {
    magic: [u8; 6],
    /// The client's UDP port. A proxy or NAT in between changes the source port, and must not be bypassed.
    port: U16,
    name: U64,
    secret: [U64; 2],
}

impl core::fmt::Debug for Offer {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Offer").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Offer {
    pub(super) fn new(port: u16, is_mutual: bool) -> Self {
        let [name, secret @ ..] = [(); 3].map(|()| U64::new(random_u64()));
        Self {
            magic: if is_mutual { MUTUAL_MAGIC } else { MAGIC },
            port: port.into(),
            name,
            secret,
        }
    }

    /// Reads the offer in a datagram without its MAC, if it has one.
    pub(crate) fn parse(datagram: &[u8]) -> Option<Self> {
        let (header, body) = DatagramHeader::ref_from_prefix(datagram).ok()?;
        let offer = Self::read_from_bytes(body.get(size_of::<ChannelHeader>()..)?).ok()?;
        let is_heartbeat =
            (header.kind, header.flags) == (DatagramKind::Heartbeat as u8, FLAG_LANE);
        (is_heartbeat && [MAGIC, MUTUAL_MAGIC].contains(&offer.magic)).then_some(offer)
    }

    /// Whether it came straight from the client, and has the handshake that its key needs.
    pub(super) fn is_from(&self, source: SocketAddr) -> bool {
        self.port.get() == source.port() && self.is_mutual() == label_of(source).is_some()
    }

    fn is_mutual(&self) -> bool {
        self.magic == MUTUAL_MAGIC
    }

    /// What the node presents.
    fn node_secret(&self) -> [U64; 2] {
        if self.is_mutual() { [self.secret[0], U64::ZERO] } else { self.secret }
    }

    /// What the client sends with its file.
    fn client_secret(&self) -> &[u8] {
        if self.is_mutual() { self.secret[1].as_bytes() } else { &[0] }
    }

    fn socket(&self) -> io::Result<(Socket, SockAddr)> {
        let socket = Socket::new(Domain::UNIX, Type::SEQPACKET.nonblocking(), None)?;
        Ok((socket, SockAddr::unix(format!("\0quorate-client-{:016x}", self.name.get()))?))
    }

    /// Opens the client's socket.
    pub(super) fn listen(&self) -> io::Result<Socket> {
        let (socket, address) = self.socket()?;
        socket.bind(&address)?;
        socket.listen(i32::try_from(CALLERS_MAX).expect("a small number"))?;
        Ok(socket)
    }

    /// Connects the node to the client, and presents the secret.
    pub(super) fn connect(&self) -> io::Result<Socket> {
        let (socket, address) = self.socket()?;
        socket.connect(&address)?;
        socket.send_with_flags(self.node_secret().as_bytes(), libc::MSG_NOSIGNAL)?;
        Ok(socket)
    }

    /// Whether a caller has presented the secret. `None` if it has sent nothing yet.
    pub(super) fn is_answered_by(&self, mut caller: &Socket) -> Option<bool> {
        let mut secret = [U64::ZERO; 2];
        match caller.read(secret.as_mut_bytes()) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => None,
            result => Some(result.is_ok() && secret == self.node_secret()),
        }
    }

    #[cfg(test)]
    pub(super) fn with_wrong_secret(self) -> Self {
        Self { secret: [self.secret[1], self.secret[0]], ..self }
    }
}

/// Whether an address belongs to this host and network namespace.
pub(super) fn is_local(ip: IpAddr) -> bool {
    ip.is_loopback() || UdpSocket::bind((ip, 0)).is_ok()
}

/// Whether the peer has closed the connection, or has sent data, which the protocol forbids.
pub(super) fn has_ended(connection: &Socket) -> bool {
    let result = connection.recv_with_flags(&mut [MaybeUninit::uninit()], libc::MSG_DONTWAIT);
    !result.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

pub(super) fn send_file(connection: &Socket, offer: &Offer, file: &File) -> io::Result<()> {
    let descriptors = [file.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    sendmsg(connection, &[IoSlice::new(offer.client_secret())], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

pub(super) fn receive_file(connection: &Socket, offer: &Offer) -> io::Result<File> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
    let mut secret = U64::ZERO;
    recvmsg(connection, &mut [IoSliceMut::new(secret.as_mut_bytes())], &mut control, flags)?;
    if offer.is_mutual() && secret != offer.secret[1] {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    // Any further descriptor is closed with `control`.
    let descriptor = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    Ok(descriptor.ok_or(io::ErrorKind::InvalidData)?.into())
}
