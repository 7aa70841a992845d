//! Byte streams over UDP with Quorate's datagram sizes, MACs and segmentation offload.

use std::io::{ErrorKind, IoSlice};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use highway::{HighwayHash, HighwayHasher, Key};
use quorate::cli::failure::Failure;
use quorate::io::net::udp::{UdpNetwork, UdpSettings};
use quorate::limits::{DATAGRAM_BYTES_DEFAULT, DATAGRAM_HEADER_BYTES};
use socket2::{MsgHdr, SockAddr, SockRef};
use zerocopy::{Immutable, IntoBytes};

use super::{failed, set_word, word};

const TAG_BYTES: usize = 8;
const BODY_BYTES: usize = DATAGRAM_BYTES_DEFAULT - DATAGRAM_HEADER_BYTES - TAG_BYTES;
/// The largest UDP payload, which limits one offloaded send or receive.
const RUN_BYTES: usize = 65_487;
const RUN_DATAGRAMS: usize = RUN_BYTES / DATAGRAM_BYTES_DEFAULT;
/// Receive calls in one poll, at most.
const RECEIVES_MAX: usize = 16;
const SOCKET_BUFFER_BYTES: usize = 16 << 20;

/// The `UDP_SEGMENT` control message.
#[derive(IntoBytes, Immutable)]
#[repr(C)]
struct Segment {
    length: u64,
    level: i32,
    kind: i32,
    bytes: u16,
    padding: [u8; 6],
}

static SEGMENT: Segment = Segment {
    length: 18,
    level: libc::SOL_UDP,
    kind: libc::UDP_SEGMENT,
    bytes: DATAGRAM_BYTES_DEFAULT as u16,
    padding: [0; 6],
};

/// The used fields of a datagram's header.
#[derive(Clone, Copy, Default)]
pub(super) struct Header {
    /// The sender: sessions are numbered first, then followers.
    pub(super) peer: usize,
    /// The stream position of the body. In an acknowledgement, the verified position.
    pub(super) position: u64,
    pub(super) commit: u64,
}

/// One socket.
pub(super) struct Link {
    socket: UdpSocket,
    pub(super) address: SocketAddr,
    key: HighwayHasher,
    received: Vec<u8>,
    headers: Vec<([u8; DATAGRAM_HEADER_BYTES], [u8; TAG_BYTES])>,
}

impl Link {
    /// Opens a socket on loopback whose receive buffer holds `window_bytes`.
    pub(super) fn open(window_bytes: usize) -> Result<Self, Failure> {
        // The library only configures the socket, which takes `unsafe` code: GRO and buffer sizes.
        let client = UdpSettings::client(Vec::new(), (Ipv4Addr::LOCALHOST, 0).into());
        let settings =
            UdpSettings { receive_batch: 1, socket_buffer_bytes: SOCKET_BUFFER_BYTES, ..client };
        let network = UdpNetwork::open(&settings).map_err(|error| failed(error.to_string()))?;
        if !network.offloads() {
            return Err(failed("this kernel has no UDP segmentation offload"));
        }
        let take = || {
            let descriptor = network.descriptors().next().ok_or(ErrorKind::NotFound)?;
            let socket = UdpSocket::from(descriptor.try_clone_to_owned()?);
            // The kernel reports twice the size that was set.
            Ok((socket.local_addr()?, SockRef::from(&socket).recv_buffer_size()? / 2, socket))
        };
        let (address, granted, socket) = take().map_err(Failure::host("setting up a socket"))?;
        if granted < window_bytes {
            let what = format!("net.core.rmem_max is {granted}; raise it to {window_bytes}");
            return Err(failed(what));
        }
        Ok(Self {
            socket,
            address,
            key: HighwayHasher::new(Key([1, 2, 3, 4])),
            received: vec![0; 1 << 16],
            headers: vec![([0; DATAGRAM_HEADER_BYTES], [0; TAG_BYTES]); RUN_DATAGRAMS],
        })
    }

    /// Sends `bytes` to each address. The MACs are computed once.
    pub(super) fn send(
        &mut self,
        to: &[SockAddr],
        mut header: Header,
        bytes: &[u8],
    ) -> Result<(), Failure> {
        for run in bytes.chunks(RUN_DATAGRAMS * BODY_BYTES) {
            let mut slices = [IoSlice::new(&[]); 3 * RUN_DATAGRAMS];
            let mut used = 0;
            for (body, (head, tag)) in run.chunks(BODY_BYTES).zip(&mut self.headers) {
                set_word(head, 0, header.peer as u64);
                set_word(head, 1, header.position);
                set_word(head, 2, header.commit);
                header.position += body.len() as u64;
                let mut hasher = self.key.clone();
                hasher.append(head);
                hasher.append(body);
                *tag = hasher.finalize64().to_le_bytes();
                slices[used..used + 3].copy_from_slice(&[&*head, body, &*tag].map(IoSlice::new));
                used += 3;
            }
            let control = if run.len() > BODY_BYTES { SEGMENT.as_bytes() } else { &[] };
            for to in to {
                let message =
                    MsgHdr::new().with_addr(to).with_buffers(&slices[..used]).with_control(control);
                let sent = SockRef::from(&self.socket).sendmsg(&message, 0);
                sent.map_err(Failure::host("sending datagrams"))?;
            }
        }
        Ok(())
    }

    /// Verifies the waiting datagrams and passes them to `handle`. Returns whether there were any.
    pub(super) fn receive(
        &mut self,
        mut handle: impl FnMut(Header, &[u8]) -> Result<(), Failure>,
    ) -> Result<bool, Failure> {
        for call in 0..RECEIVES_MAX {
            let length = match self.socket.recv(&mut self.received) {
                Ok(length) => length,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(call > 0),
                Err(error) => return Err(Failure::during("receiving datagrams", error)),
            };
            // Loopback delivers a run whole, and only its last datagram can be short.
            for datagram in self.received[..length].chunks(DATAGRAM_BYTES_DEFAULT) {
                let signed = datagram.split_last_chunk().filter(|(signed, tag)| {
                    signed.len() >= DATAGRAM_HEADER_BYTES
                        && self.key.clone().hash64(signed) == u64::from_le_bytes(**tag)
                });
                let Some((signed, _)) = signed else { continue };
                let (head, body) = signed.split_at(DATAGRAM_HEADER_BYTES);
                let peer = word(head, 0) as usize;
                handle(Header { peer, position: word(head, 1), commit: word(head, 2) }, body)?;
            }
        }
        Ok(true)
    }
}
