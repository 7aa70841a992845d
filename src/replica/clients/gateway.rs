//! The leader's part in [gateways](crate::stream::channel::gateway). Past the handshake, a carried session is
//! served like any other.

use core::net::SocketAddr;

use zerocopy::FromZeros;

use crate::journal::SegmentMemory;
use crate::replica::core::{Core, HelloBytes, Now};
use crate::service::Service;
use crate::stream::channel::table::{ChannelIndex, Unpacked, Via};
use crate::stream::transport::datagram::DatagramHeader;
use crate::stream::transport::network::{Destination, Network};

/// Where a hello came from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::replica) enum Origin {
    Address(SocketAddr),
    Gateway(Via),
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Empties a gateway's channel. The channel's window bounds the work.
    #[inline(never)]
    pub(in crate::replica) fn serve_gateway(&mut self, now: Now, channel: ChannelIndex) {
        while let Some(unpacked) = self.clients.channels.unpack(now.at, channel) {
            match unpacked {
                Unpacked::Hello(via, claimant, bytes) => {
                    // The channel rejects replays, so only a credential's proof needs an invitation.
                    let (from, hello) = (Origin::Gateway(via), HelloBytes::copy(claimant, bytes));
                    if self.is_of_now(now, from, &DatagramHeader::new_zeroed(), &hello) {
                        self.on_hello(now, from, &hello);
                    }
                }
                Unpacked::Heard(session) => self.state.sessions_mut().hear(session, now.at),
                Unpacked::Nothing => {}
            }
        }
    }

    /// Sends a welcome or a refusal.
    pub(super) fn answer_hello(
        &mut self,
        to: Origin,
        header: &DatagramHeader,
        body: &[u8],
        proof: &[u8],
    ) {
        match to {
            Origin::Address(to) if proof.is_empty() => {
                self.send(Destination::Address(to), header, body);
            }
            Origin::Address(to) => self.network.send(Destination::Address(to), header, body, proof),
            Origin::Gateway(via) => self.clients.channels.answer_hello(via, header, &[body, proof]),
        }
    }
}
