//! A follower relays datagrams between its leader and clients that cannot reach the leader.
//!
//! It changes nothing except the flags of a hello. Sessions, ordering and
//! retransmission stay between the client and the leader, which sees the client at this node's
//! address. The follower keeps only the return route.
//!
//! # Invariants
//!
//! * Forwarding is one hop: a datagram from another member is never forwarded to the leader.
//! * A member's datagram reaches a client only if it is from the current leader and leadership.
//! * The routes are dropped when the role ends.

use core::net::SocketAddr;

use zerocopy::FromBytes;

use super::channel_refusal::ChannelRefusal;
use super::gateway::Origin;
use super::holders::was_replaced;
use crate::core::{Core, HelloBytes, Now, Work};
use crate::counters::Counters;
use quorate_base::types::GroupId;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::channel::claimant::ClaimKind;
use quorate_transport::channel::routes::Routes;
use quorate_transport::stream::datagram::{
    ChannelHeader, DatagramHeader, DatagramKind, FLAG_FORWARD, FLAG_MTU_PROBE, FLAG_OFFERS_AEGIS,
    FLAG_OWN_KEY, HelloBody, REFUSE_LOW_EPOCH, REFUSE_REPLACED, RefuseBody, RefuseReason,
    WelcomeBody, parse,
};
use quorate_transport::stream::network::{Destination, Network};

/// Maximum clients that one node forwards for. Further clients are redirected to the leader.
pub(crate) const ROUTES_MAX: usize = 1024;
/// Maximum size of a datagram's body, bytes.
const BODY_BYTES_MAX: usize = 64 * 1024;

/// The return routes, and the datagram that is being forwarded.
#[derive(Debug)]
pub(crate) struct Forwarding {
    routes: Routes,
    /// The body of that datagram, copied out of the receive ring.
    body: Box<[u8]>,
    length: usize,
}

impl Forwarding {
    pub(crate) fn new() -> Self {
        Self {
            routes: Routes::new(ROUTES_MAX),
            body: vec![0; BODY_BYTES_MAX].into_boxed_slice(),
            length: 0,
        }
    }

    /// Copies a datagram's body out of the receive ring.
    pub(crate) fn take(&mut self, body: &[u8]) {
        self.length = body.len().min(BODY_BYTES_MAX);
        self.body[..self.length].copy_from_slice(&body[..self.length]);
    }

    /// Drops all routes when the role ends.
    pub(crate) fn clear(&mut self) {
        if self.routes.count() > 0 {
            self.routes.clear();
        }
    }

    fn bytes(&self) -> &[u8] {
        &self.body[..self.length]
    }

    /// Relays the answer to a forwarded hello, if it is from the live `leader`. It is datagram `index`
    /// of the current batch.
    pub(crate) fn relay_answer(
        &mut self,
        index: usize,
        leader: Option<SocketAddr>,
        group: GroupId,
        network: &mut impl Network,
        counters: &mut Counters,
    ) {
        let (from, bytes) = network.datagram(index);
        let Ok((header, kind, body)) = parse(bytes, group) else { return };
        let header = *header;
        self.take(body);

        let client = if kind == DatagramKind::Welcome {
            WelcomeBody::read_from_prefix(body).ok().and_then(|(welcome, _)| {
                self.routes.on_welcome(
                    welcome.nonce.get(),
                    welcome.session.get(),
                    welcome.epoch.get(),
                )
            })
        } else {
            let refused = RefuseBody::read_from_prefix(body).ok();
            refused.and_then(|(refuse, _)| self.routes.asker(refuse.nonce.get()))
        };
        match client {
            Some(client) if leader == Some(from) => {
                counters.forwarded += 1;
                let to = Destination::Address(client);
                network.send(to, &header, &[], self.bytes());
            }
            _ => counters.dropped_garbage += 1,
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Forwards a client's hello if it asks for that and forwarding is possible, or else handles it here.
    pub(crate) fn receive_hello(
        &mut self,
        now: Now,
        from: SocketAddr,
        header: &DatagramHeader,
        hello: &HelloBytes,
    ) {
        let asks = header.flags & FLAG_FORWARD != 0;
        let passed_on = asks && self.forward_hello(now, from, header, hello);
        let from = Origin::Address(from);
        if !passed_on && self.is_of_now(now, from, header, hello) {
            self.on_hello(now, from, hello);
        }
    }

    /// Forwards a hello to the leader. Returns false if it cannot.
    fn forward_hello(
        &mut self,
        now: Now,
        from: SocketAddr,
        header: &DatagramHeader,
        hello: &HelloBytes,
    ) -> bool {
        let Ok((body, _)) = HelloBody::read_from_prefix(hello.bytes()) else { return false };
        let Some(leader) = self.work.live_leader_address(now.at, &self.settings) else {
            return false;
        };
        let (nonce, epoch) = (body.nonce.get(), body.epoch.get());
        if let Some(routed) = self.serving.forwarding.routes.epoch(nonce)
            && epoch < routed
        {
            // The route of another client of the session makes this hello look delayed, so the
            // leader will never see it.
            if hello.claimant.standing == ClaimKind::Claims {
                self.refuse_claim(now, Origin::Address(from), nonce, REFUSE_LOW_EPOCH, 0, routed);
                return true;
            }
            if was_replaced(self.state.sessions(), &body, hello.claimant) {
                self.refuse_claim(
                    now,
                    Origin::Address(from),
                    nonce,
                    REFUSE_REPLACED,
                    0,
                    hello.claimant.id,
                );
                return true;
            }
        }
        if self.settings.is_member(from)
            || !self.serving.forwarding.routes.on_hello(now.at, from, nonce, epoch)
        {
            return false;
        }
        let mut header = *header;
        header.flags &= !FLAG_FORWARD;
        if hello.has_own_key {
            header.flags |= FLAG_OWN_KEY;
        }
        // This node will verify and sign each datagram of the channel.
        if !self.network.offers_aegis() {
            header.flags &= !FLAG_OFFERS_AEGIS;
        }
        self.counters.forwarded += 1;
        self.send(Destination::Address(leader), &header, hello.bytes());
        true
    }

    /// Forwards a client-channel datagram that reached a follower, or redirects or refuses its client.
    /// The caller has copied the body with `Forwarding::take`.
    pub(crate) fn pass_on(&mut self, now: Now, from: SocketAddr, header: &DatagramHeader) {
        // The size that a probe finds would hold for only one of the two hops.
        if !matches!(self.work, Work::Follower(_)) || header.flags & FLAG_MTU_PROBE != 0 {
            return;
        }
        let Ok((channel, _)) = ChannelHeader::read_from_prefix(self.serving.forwarding.bytes())
        else {
            self.counters.dropped_garbage += 1;
            return;
        };
        let leader = self.work.live_leader_address(now.at, &self.settings);
        let to = if self.settings.is_member(from) {
            let ours = leader == Some(from) && header.leadership() == self.fence;
            let Some(client) = self.serving.forwarding.routes.client(&channel).filter(|_| ours)
            else {
                self.counters.dropped_stale += 1;
                return;
            };
            client
        } else if !self.serving.forwarding.routes.on_client(now.at, from, &channel) {
            return self.redirect(now, from, Some(channel));
        } else if let Some(leader) = leader {
            leader
        } else {
            // As for a hello: this node knows no live leader.
            let refusal =
                ChannelRefusal::new(self.header(DatagramKind::Refuse, now), RefuseReason::NoQuorum);
            return refusal.send(from, channel, &mut self.network, &mut self.counters);
        };
        if !self.serving.forwarding.routes.is_new(&channel, header) {
            self.counters.replayed += 1;
            return;
        }
        self.counters.forwarded += 1;
        // If this node's datagrams are smaller than the sender's, each part needs the channel header.
        let (prefix, rest) = self.serving.forwarding.bytes().split_at(size_of::<ChannelHeader>());
        self.network.send(Destination::Address(to), header, prefix, rest);
    }
}
