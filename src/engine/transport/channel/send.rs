//! One send of a client channel, and the sources of its bytes.

use core::net::SocketAddr;

use arrayvec::ArrayVec;
use zerocopy::IntoBytes;

use super::buffers::ChannelOutput;
use super::endpoint::Outgoing;
use super::loans::Lent;
use super::pool::{Parts, Pool};
use crate::auth::channel_mac::{ChannelMac, SEALED_PREFIX_BYTES};
use crate::stream::datagram::{ChannelHeader, DatagramHeader};
use crate::stream::network::{Destination, Network, Recipients};
use crate::stream::pieces::{PIECES_MAX, Pieces};
use quorate_base::types::Position;

/// The way to the other end of a channel.
#[derive(Debug)]
pub struct ChannelPath<'a> {
    pub peer: SocketAddr,
    /// The size of the datagrams, or `usize::MAX` for the network's own.
    pub datagram_bytes: usize,
    pub channel: ChannelHeader,
    /// Present if each datagram gets the channel's own MAC.
    pub mac: Option<&'a mut ChannelMac>,
}

impl ChannelPath<'_> {
    /// [`Network::send_on_channel`] for a network that takes only contiguous bytes.
    #[inline(always)]
    pub(crate) fn send<N: Network + ?Sized>(
        &mut self,
        network: &mut N,
        header: &DatagramHeader,
        bytes: Pieces<'_>,
        scratch: &mut [u8],
    ) {
        match bytes.contiguous() {
            Some(bytes) => self.send_contiguous(network, header, bytes),
            None => self.send_joined(network, *header, bytes, scratch),
        }
    }

    #[inline(never)]
    fn send_joined<N: Network + ?Sized>(
        &mut self,
        network: &mut N,
        mut header: DatagramHeader,
        mut bytes: Pieces<'_>,
        scratch: &mut [u8],
    ) {
        // Only the last send may end with a short datagram.
        let each = network.body_bytes(size_of::<ChannelHeader>()).clamp(1, scratch.len());
        let whole = scratch.len() / each * each;
        while !bytes.is_empty() {
            let joined = bytes.split_front(whole).join(scratch);
            self.send_contiguous(network, &header, joined);
            header.position += joined.len() as u64;
        }
    }

    #[inline]
    fn send_contiguous<N: Network + ?Sized>(
        &mut self,
        network: &mut N,
        header: &DatagramHeader,
        bytes: &[u8],
    ) {
        let to = Destination::Address(self.peer);
        if self.mac.is_some() {
            self.send_sealed(network, *header, bytes);
        } else if self.datagram_bytes == usize::MAX {
            network.send(to, header, self.channel.as_bytes(), bytes);
        } else {
            let path = (Recipients::Destination(to), self.datagram_bytes);
            network.send_on_path(path, header, self.channel.as_bytes(), bytes);
        }
    }

    /// Sends one datagram at a time, because each has its own prefix.
    #[inline(never)]
    fn send_sealed<N: Network + ?Sized>(
        &mut self,
        network: &mut N,
        mut header: DatagramHeader,
        mut bytes: &[u8],
    ) {
        let Some(mac) = &mut self.mac else { return };
        let on_path = network.path_options().map_or(usize::MAX, |options| {
            ChannelMac::body_bytes(options.datagram_bytes.min(self.datagram_bytes))
        });
        let room = on_path.min(network.body_bytes(SEALED_PREFIX_BYTES)).max(1);
        loop {
            let (part, rest) = bytes.split_at(bytes.len().min(room));
            let [counter, tag] = mac.seal(&header, Pieces::one(part));
            let prefix = [self.channel.session, self.channel.epoch, counter, tag];
            network.send(Destination::Address(self.peer), &header, prefix.as_bytes(), part);
            if rest.is_empty() {
                return;
            }
            header.position += part.len() as u64;
            bytes = rest;
        }
    }
}

/// The outgoing bytes of a channel.
pub(super) trait Source {
    /// Calls `send` with a non-empty prefix of `from..to`, and with a buffer for joining its pieces.
    fn read(&mut self, from: Position, to: Position, send: impl FnOnce(Pieces<'_>, &mut [u8]));
}

impl<T: Outgoing> Source for T {
    #[inline(always)]
    fn read(&mut self, from: Position, to: Position, send: impl FnOnce(Pieces<'_>, &mut [u8])) {
        send(Pieces::one(self.bytes(from, to)), &mut []);
    }
}

/// The answers of one channel on a node.
pub(super) struct Answers<'a> {
    pub(super) output: &'a ChannelOutput,
    pub(super) pool: &'a Pool,
    pub(super) lent: &'a Lent<'a>,
    pub(super) scratch: &'a mut [u8],
}

impl Source for Answers<'_> {
    #[inline(always)]
    fn read(&mut self, from: Position, to: Position, send: impl FnOnce(Pieces<'_>, &mut [u8])) {
        let parts = self.output.parts(self.pool, self.lent, from, to);
        match parts.contiguous() {
            Some(bytes) => send(Pieces::one(bytes), &mut []),
            None => gather(parts, |pieces| send(pieces, self.scratch)),
        }
    }
}

/// It is not inlined, so that a send of one piece does not pay for the large stack frame.
#[inline(never)]
fn gather(parts: Parts<'_>, send: impl FnOnce(Pieces<'_>)) {
    let mut pieces = ArrayVec::<&[u8], PIECES_MAX>::new();
    pieces.extend(parts.take(PIECES_MAX));
    send(Pieces::new(&pieces));
}
