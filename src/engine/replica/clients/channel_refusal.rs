//! Tells clients that this node does not serve their channels. A client answers with a new hello.

use core::net::SocketAddr;

use zerocopy::IntoBytes;
use zerocopy::little_endian::{U32, U64};

use super::Clients;
use crate::counters::Counters;
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::datagram::{
    ChannelHeader, DatagramHeader, FLAG_LANE, RefuseBody, RefuseReason,
};
use quorate_transport::stream::network::{Destination, Network};

/// A refusal that can be sent to any number of channels.
pub(super) struct ChannelRefusal {
    header: DatagramHeader,
    reason: RefuseReason,
}

impl ChannelRefusal {
    /// `header` is this node's header of the kind `Refuse`.
    pub(super) fn new(mut header: DatagramHeader, reason: RefuseReason) -> Self {
        header.flags |= FLAG_LANE;
        Self { header, reason }
    }

    pub(super) fn send(
        &self,
        to: SocketAddr,
        channel: ChannelHeader,
        network: &mut impl Network,
        counters: &mut Counters,
    ) {
        counters.refused(self.reason);
        let reason = U32::new(self.reason as u32);
        let body = RefuseBody { nonce: U64::new(0), reason, reserved: U32::new(0) };
        network.send(Destination::Address(to), &self.header, channel.as_bytes(), body.as_bytes());
    }
}

impl Clients {
    fn refuse_channel(
        &self,
        channel: ChannelIndex,
        refusal: &ChannelRefusal,
        network: &mut impl Network,
        counters: &mut Counters,
    ) {
        let end = self.channels.end(channel);
        let session = U64::new(end.session().0);
        let epoch = U64::new(end.epoch());
        refusal.send(end.peer(), ChannelHeader { session, epoch }, network, counters);
    }

    /// Refuses up to `max` open channels from `next` on, and moves `next` past them. Returns their number.
    pub(super) fn refuse_channels(
        &self,
        next: &mut ChannelIndex,
        max: usize,
        refusal: &ChannelRefusal,
        network: &mut impl Network,
        counters: &mut Counters,
    ) -> usize {
        let mut refused = 0;
        while refused < max
            && let Some(channel) = self.channels.open_from(*next)
        {
            *next = ChannelIndex(channel.0 + 1);
            refused += 1;
            self.refuse_channel(channel, refusal, network, counters);
        }
        refused
    }

    /// Closes a channel, but not its session.
    #[cold]
    pub(super) fn disconnect(
        &mut self,
        channel: ChannelIndex,
        refusal: &ChannelRefusal,
        network: &mut impl Network,
        counters: &mut Counters,
    ) {
        if !self.channels.is_carried(channel) {
            self.refuse_channel(channel, refusal, network, counters);
        }
        self.channels.close(channel);
    }
}
