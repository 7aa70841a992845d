//! The released forms of the methods that take [lent](super::loans) memory. They lend nothing, so
//! they suit only a buffer to which nothing has been lent. A node never calls them.

use core::net::SocketAddr;

use super::buffers::{BadMessage, ChannelInput, ChannelOutput, ChannelRefusal, Message};
use super::endpoint::{ChannelEnd, ChannelError};
use super::loans::Lent;
use super::message::AnswerHeader;
use super::pool::Pool;
use super::table::{ChannelIndex, ChannelTable};
use crate::stream::datagram::{DatagramHeader, DatagramKind};
use crate::stream::network::Network;
use quorate_base::types::{Nanos, Position};

#[doc(hidden)]
impl ChannelInput {
    pub fn place(&mut self, pool: &mut Pool, at: Position, bytes: &[u8]) {
        self.store(pool, &Lent::NONE, at, bytes);
    }
    pub fn look(&mut self, pool: &Pool, received: Position) -> Option<Position> {
        self.front_end(pool, &Lent::NONE, received)
    }
    pub fn consume(&mut self, pool: &mut Pool, received: Position) {
        self.consume_burst(pool, &Lent::NONE, received, self.front_span());
    }
}

#[doc(hidden)]
impl ChannelOutput {
    pub fn write(
        &mut self,
        pool: &mut Pool,
        header: AnswerHeader,
        parts: &[&[u8]],
    ) -> Result<Position, ChannelRefusal> {
        self.push(pool, &Lent::NONE, header, parts)
    }
    /// A prefix of `from..to`: in place if possible, otherwise copied into `scratch`, as much as fits.
    pub fn chunk<'a>(
        &mut self,
        pool: &'a Pool,
        from: Position,
        to: Position,
        scratch: &'a mut [u8],
    ) -> &'a [u8] {
        let front = self.parts(pool, &Lent::NONE, from, to).front();
        let length = scratch.len().min(to.since(from) as usize);
        if front.len() >= length {
            return front;
        }
        self.parts(pool, &Lent::NONE, from, from.plus(length as u64)).copy_to(scratch);
        &scratch[..length]
    }
}

#[doc(hidden)]
impl ChannelEnd {
    pub fn on_datagram(
        &mut self,
        now: Nanos,
        header: &DatagramHeader,
        kind: DatagramKind,
        body: &[u8],
        pool: &mut Pool,
    ) -> Result<(), ChannelError> {
        self.receive(now, header, kind, body, pool, &Lent::NONE)
    }
    pub fn consume(&mut self, now: Nanos, pool: &mut Pool) {
        self.consume_burst(now, pool, &Lent::NONE, self.input().front_span());
    }
}

#[doc(hidden)]
impl ChannelTable {
    pub fn on_datagram(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        header: &DatagramHeader,
        kind: DatagramKind,
        body: &[u8],
    ) -> Result<ChannelIndex, ChannelError> {
        self.receive(now, from, header, kind, body, &Lent::NONE)
    }
    pub fn message(&self, channel: ChannelIndex) -> Result<Option<Message<'_>>, BadMessage> {
        self.end(channel).message(self.pools()[0])
    }
    pub fn consume(&mut self, now: Nanos, channel: ChannelIndex) {
        self.consume_front(now, channel, &Lent::NONE);
    }
    pub fn transmit<N: Network>(
        &mut self,
        now: Nanos,
        network: &mut N,
        template: &DatagramHeader,
        lanes_max: usize,
    ) -> usize {
        self.transmit_telling(now, network, template, lanes_max, |_| ())
    }
    pub fn transmit_telling<N: Network>(
        &mut self,
        now: Nanos,
        network: &mut N,
        template: &DatagramHeader,
        lanes_max: usize,
        sent: impl FnMut(&ChannelEnd),
    ) -> usize {
        self.transmit_due(now, network, template, &Lent::NONE, lanes_max, sent)
    }
}
