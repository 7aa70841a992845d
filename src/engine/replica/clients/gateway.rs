//! The leader's part in [gateways](quorate_transport::channel::gateway). Past the handshake, a carried session is
//! served like any other.

use core::net::SocketAddr;

use zerocopy::FromZeros;

use super::Clients;
use crate::core::{Core, HelloBytes, Now};
use crate::leader::gate::Gate;
use quorate_base::frame::run::mixed::Mixer;
use quorate_base::types::ClientSequence;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::channel::deadline::REQUEST_DEADLINE;
use quorate_transport::channel::message::RequestKind;
use quorate_transport::channel::table::{ChannelIndex, Offer, Unpacked, Via};
use quorate_transport::stream::datagram::DatagramHeader;
use quorate_transport::stream::network::{Destination, Network};

/// The most gateways that wait for their turn in one duty cycle. Further ones are emptied at once.
pub(super) const GATEWAYS_WAITING_MAX: usize = 64;

/// Where a hello came from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    Address(SocketAddr),
    Gateway(Via),
}

impl Clients {
    /// Sends a welcome or a refusal.
    pub(super) fn answer_hello(
        &mut self,
        to: Origin,
        header: &DatagramHeader,
        body: &[u8],
        proof: &[u8],
        network: &mut impl Network,
    ) {
        match to {
            Origin::Address(to) if proof.is_empty() => {
                network.send(Destination::Address(to), header, &[], body);
            }
            Origin::Address(to) => network.send(Destination::Address(to), header, body, proof),
            Origin::Gateway(via) => self.channels.answer_hello(via, header, &[body, proof]),
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Notes that a gateway's channel has received a datagram. It is emptied later in this duty
    /// cycle, so that the commands of several datagrams can share a frame.
    #[inline(never)]
    pub(super) fn note_gateway(&mut self, now: Now, channel: ChannelIndex) {
        if self.clients.gateways.contains(&channel) {
            return;
        }
        if self.clients.gateways.len() < GATEWAYS_WAITING_MAX {
            self.clients.gateways.push(channel);
        } else {
            self.serve_gateway(now, channel, false);
        }
    }

    /// Empties the channels of the gateways that have not had their turn in this duty cycle. Their
    /// hellos and keep-alives must not wait while the leader takes no commands.
    #[inline(never)]
    pub(super) fn empty_gateways(&mut self, now: Now) {
        while let Some(channel) = self.clients.gateways.pop() {
            self.serve_gateway(now, channel, false);
        }
    }

    /// Empties a gateway's channel. The channel's window bounds the work.
    ///
    /// Each request moves to its session's channel. With `may_append`, a command goes straight to
    /// the log instead, unless it would overtake requests that have moved. Returns how many did.
    #[inline(never)]
    pub(crate) fn serve_gateway(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        may_append: bool,
    ) -> usize {
        let mut appended = 0;
        loop {
            let is_first = may_append && !self.clients.channels.last_ready_is_carried();
            let allowance = if is_first { self.mixing_allowance(now) } else { None };
            let Clients { channels, ingress, .. } = &mut self.clients;
            let room = if allowance.is_some() { self.log.unwritten() } else { &mut [] };
            let mut mixer = Mixer::new(room, self.settings.run_bytes_max());
            let lent = self.network.lent();
            let state = &mut self.state;
            let admission = &mut self.as_leader.admission;
            let unpacked = channels.unpack(now.at, channel, &lent, |index, request, payload| {
                let ingress = &mut ingress[index.0 as usize];
                if request.kind == RequestKind::KeepAlive as u8 {
                    ingress.confirmed = ClientSequence(request.received_through.get());
                } else if request.kind == REQUEST_DEADLINE {
                    ingress.note_deadline(request);
                    return Offer::Taken;
                }
                let Some(allowance) = &allowance else { return Offer::Declined };
                let applied = state.sessions_mut().hear_command(ingress.session, now.at);
                let gate = Gate { admission, service: state.service(), channel: index };
                allowance.offer(&mut mixer, applied, ingress, request, payload, gate)
            });
            let hello = match unpacked {
                None => return appended,
                Some(Unpacked::Hello(via, claimant, bytes)) => {
                    let has_own_key = ingress[channel.0 as usize].has_own_key;
                    let hello = HelloBytes::copy(claimant, bytes).of_sender(has_own_key);
                    Some((Origin::Gateway(via), hello))
                }
                Some(Unpacked::Heard(session)) => {
                    state.sessions_mut().hear(session, now.at);
                    None
                }
                Some(Unpacked::Nothing) => None,
            };
            if let Some((further, bytes)) = mixer.finish() {
                appended += self.append_mixed(now, further, bytes);
            }
            // The channel rejects replays, so only a credential's proof needs an invitation.
            if let Some((from, hello)) = &hello
                && self.is_of_now(now, *from, &DatagramHeader::new_zeroed(), hello)
            {
                self.on_hello(now, *from, hello);
            }
        }
    }
}
