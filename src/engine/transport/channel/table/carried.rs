//! The channels of sessions that a [gateway](crate::channel::gateway) carries.
//!
//! Each such session has a channel of its own that sends no datagrams. Its requests are moved there
//! in the duty cycle in which they arrive, unless the leader takes them at once. So one that must wait
//! holds up no other session. Its answers go into the gateway's channel.

use core::net::{Ipv4Addr, SocketAddr};

use arrayvec::ArrayVec;
use zerocopy::{FromZeros, IntoBytes};

use super::{ChannelIndex, ChannelTable, NodeChannel, OpenError, Opened};
use crate::channel::buffers::{ChannelOutput, Message};
use crate::channel::claimant::Claimant;
use crate::channel::gateway::{
    ANSWER_DETACHED, ANSWER_ENVELOPE, ANSWER_HANDSHAKE, REQUEST_ENVELOPE, REQUEST_HELLO,
};
use crate::channel::lazy_buffer::Room;
use crate::channel::loans::Lent;
use crate::channel::message::{
    AnswerHeader, RequestHeader, RequestKind, message_length, message_span,
};
use crate::channel::pool::Parts;
use crate::stream::datagram::{DatagramHeader, FLAG_FENCED};
use crate::{ChannelEnd, ChannelRefusal};
use quorate_base::limits::{
    LANE_MESSAGE_ALIGNMENT, LANE_MESSAGE_BYTES_MAX, LANE_MESSAGE_HEADER_BYTES as HEADER_BYTES,
    LANE_WINDOW_BYTES_DEFAULT,
};
use quorate_base::types::{Nanos, Position, SessionId};

/// A gateway that leaves this many bytes unacknowledged loses its channel. Answers stop far below.
const HELD_BYTES_MAX: u64 = 2 * LANE_MESSAGE_BYTES_MAX as u64;

/// The pieces of a request in the network's memory. A full run has 14 in datagrams of the usual size.
type InPlace<'a> = ArrayVec<&'a [u8], 64>;

/// A gateway's channel, and the gateway's index of one of its sessions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Via {
    channel: ChannelIndex,
    serial: u64,
    slot: u16,
}

/// What a gateway has said about its next message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Envelope {
    session: SessionId,
    tag: u64,
    /// The sender's slot plus 1, or 0 if the gateway does not name it.
    owner: u16,
}

/// How a channel reaches its client.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(super) enum Route {
    Direct,
    /// It carries sessions.
    Gateway {
        envelope: Option<Envelope>,
    },
    /// Its last answer ends at `answered` in the gateway's channel.
    Carried {
        via: Via,
        answered: Position,
    },
    /// Its gateway must send a new hello. Until then, answers are dropped.
    Detached,
}

impl Route {
    #[inline(always)]
    pub(super) fn is_carried(&self) -> bool {
        matches!(self, Self::Carried { .. } | Self::Detached)
    }
}

/// What became of a request that was offered straight from a gateway's channel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Offer {
    Taken,
    /// It was taken, and the next one would not be.
    TakenLast,
    Declined,
}

/// What remains to be done with the last message that was read from a gateway's channel.
enum LastMessage {
    Handled,
    Hello(RequestHeader),
    Request(ChannelIndex, RequestHeader),
    /// Its MAC is wrong.
    Forged(ChannelIndex),
}

/// The last message that was taken from a gateway's channel.
pub enum Unpacked<'a> {
    Hello(Via, Claimant, &'a [u8]),
    /// A valid message of this session.
    Heard(SessionId),
    Nothing,
}

impl ChannelTable {
    /// Marks a channel as a gateway's. Returns false if it is carried itself.
    pub fn make_gateway(&mut self, channel: ChannelIndex) -> bool {
        let route = &mut self.channels[channel.0 as usize].route;
        if matches!(route, Route::Direct) {
            *route = Route::Gateway { envelope: None };
        }
        !route.is_carried()
    }

    #[inline(always)]
    #[must_use]
    pub fn is_gateway(&self, channel: ChannelIndex) -> bool {
        matches!(self.channels[channel.0 as usize].route, Route::Gateway { .. })
    }

    /// Whether a channel neither is a gateway's nor is carried by one.
    #[inline(always)]
    #[must_use]
    pub fn is_direct(&self, channel: ChannelIndex) -> bool {
        matches!(self.channels[channel.0 as usize].route, Route::Direct)
    }

    /// Whether an envelope has been taken from a gateway's channel, but not yet its message.
    #[must_use]
    pub fn has_open_envelope(&self, channel: ChannelIndex) -> bool {
        matches!(self.channels[channel.0 as usize].route, Route::Gateway { envelope: Some(_) })
    }

    #[inline(always)]
    #[must_use]
    pub fn is_carried(&self, channel: ChannelIndex) -> bool {
        self.channels[channel.0 as usize].route.is_carried()
    }

    /// Whether a channel is a carried one whose gateway's channel has closed or let it go.
    #[must_use]
    pub fn has_lost_gateway(&self, channel: ChannelIndex) -> bool {
        self.is_carried(channel) && self.via(channel).is_none()
    }

    /// As [`ChannelTable::open`], for a hello that came through a gateway.
    pub fn open_carried(
        &mut self,
        now: Nanos,
        session: SessionId,
        epoch: u64,
        via: Via,
    ) -> Result<Opened, OpenError> {
        if let Some(old) = self.find(session)
            && self.end(old).epoch() == epoch
            && self.via(old) != Some(via)
        {
            self.close(old);
        }
        let opened =
            self.open(now, session, epoch, SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)))?;
        if let Opened::New(channel) = opened {
            self.channels[channel.0 as usize].route = Route::Carried { via, answered: Position(0) };
        }
        Ok(opened)
    }

    /// Whether the channel that became ready last is a carried one.
    #[inline]
    #[must_use]
    pub fn last_ready_is_carried(&self) -> bool {
        self.ready.back().is_some_and(|&number| self.is_carried(ChannelIndex(number)))
    }

    /// Takes messages from a gateway's channel, up to and including the first that `offer` does
    /// not take. `offer` gets each valid request of a session that has no other request waiting.
    /// Returns `None` if no message is complete, or the first is a request of the gateway's own
    /// session.
    #[inline]
    pub fn unpack(
        &mut self,
        now: Nanos,
        gateway: ChannelIndex,
        lent: &Lent<'_>,
        mut offer: impl FnMut(ChannelIndex, &RequestHeader, Parts<'_>) -> Offer,
    ) -> Option<Unpacked<'_>> {
        let channel = &self.channels[gateway.0 as usize];
        let Route::Gateway { mut envelope } = channel.route else { return None };
        let (serial, messages) = (channel.serial, channel.end.messages(&self.input_pool, lent));
        let (mut taken, mut last) = (0, LastMessage::Handled);
        let mut in_place = InPlace::new();
        for message in messages {
            let header = message.request();
            if envelope.is_none() && !matches!(header.kind, REQUEST_ENVELOPE | REQUEST_HELLO) {
                break;
            }
            taken += message.span();
            if header.kind == REQUEST_ENVELOPE {
                envelope = Some(Envelope {
                    session: SessionId(header.client_sequence.get()),
                    tag: header.received_through.get(),
                    owner: header.reserved.get(),
                });
                continue;
            }
            let Some(Envelope { session, tag, owner }) = envelope.take() else {
                copy(&mut self.in_transit, message);
                last = LastMessage::Hello(header);
                break;
            };
            let Some(index) = self.index.find(session.0).map(ChannelIndex) else { continue };
            let NodeChannel { end, route, .. } = &mut self.channels[index.0 as usize];
            // A replaced client in another slot of the same gateway may still be sending.
            let is_carried_here = matches!(*route, Route::Carried { via, .. }
                if via.channel == gateway
                    && via.serial == serial
                    && (owner.wrapping_sub(1) == via.slot || owner == 0));
            if !is_carried_here {
                continue;
            }
            if let Some(mac) = end.mac_mut()
                && !mac.verify_message(header.as_bytes(), message.payload.clone(), tag)
            {
                last = LastMessage::Forged(index);
                break;
            }
            if !end.has_message() {
                match offer(index, &header, message.payload.clone()) {
                    Offer::Taken => continue,
                    Offer::TakenLast => break,
                    Offer::Declined => {}
                }
            }
            // Consuming the request frees its chunks, but leaves the network's memory as it is.
            if !find_in_place(message.payload.clone(), lent, &mut in_place) {
                copy(&mut self.in_transit, message);
            }
            last = LastMessage::Request(index, header);
            break;
        }
        if taken == 0 {
            self.after_consume(now, gateway);
            return None;
        }
        let channel = &mut self.channels[gateway.0 as usize];
        channel.route = Route::Gateway { envelope };
        channel.end.consume_burst(now, &mut self.input_pool, lent, taken);
        Some(match last {
            LastMessage::Handled => Unpacked::Nothing,
            LastMessage::Forged(index) => {
                self.detach(index);
                Unpacked::Nothing
            }
            LastMessage::Request(index, header) => {
                self.deliver(now, index, &header, &in_place, lent)
            }
            LastMessage::Hello(header) => {
                let via = Via { channel: gateway, serial, slot: header.gateway_slot() };
                let words = [header.client_sequence.get(), header.received_through.get()];
                let body = &self.in_transit[..header.length.get() as usize - HEADER_BYTES];
                Claimant::from_words(words)
                    .map_or(Unpacked::Nothing, |claimant| Unpacked::Hello(via, claimant, body))
            }
        })
    }

    /// Moves a request into its session's channel. Its payload is in transit, unless `in_place` has it.
    fn deliver(
        &mut self,
        now: Nanos,
        index: ChannelIndex,
        header: &RequestHeader,
        in_place: &[&[u8]],
        lent: &Lent<'_>,
    ) -> Unpacked<'static> {
        let end = &mut self.channels[index.0 as usize].end;
        let length = header.length.get() as usize;
        let copied =
            if in_place.is_empty() { &self.in_transit[..length - HEADER_BYTES] } else { &[] };
        let fill = &[0; LANE_MESSAGE_ALIGNMENT][..message_span(length as u32) as usize - length];
        let pieces =
            [header.as_bytes(), copied].into_iter().chain(in_place.iter().copied()).chain([fill]);
        let session = end.session();
        let is_needed = header.kind() != Some(RequestKind::KeepAlive);
        let fed = pieces
            .filter(|_| is_needed)
            .try_for_each(|piece| end.feed(now, &mut self.input_pool, lent, piece));
        if fed.is_err() {
            self.detach(index);
            return Unpacked::Nothing;
        }
        self.after_consume(now, index);
        Unpacked::Heard(session)
    }

    /// Whether an answer of `bytes` must wait for acknowledgements.
    #[inline]
    #[must_use]
    pub fn is_backlogged(&self, index: ChannelIndex, bytes: u64) -> bool {
        let channel = &self.channels[index.0 as usize];
        match channel.route {
            Route::Carried { via, answered } if self.is_live(via) => {
                must_wait(&self.channels[via.channel.0 as usize].output, answered)
            }
            _ => channel.output.lacks_room(bytes),
        }
    }

    /// The end that transmits a channel's answers.
    #[must_use]
    pub fn sending_end(&self, channel: ChannelIndex) -> &ChannelEnd {
        self.end(self.sending_channel(channel))
    }

    #[inline]
    pub(super) fn sending_channel(&self, channel: ChannelIndex) -> ChannelIndex {
        self.via(channel).map_or(channel, |via| via.channel)
    }

    /// Reads the fields that an answer to a carried session needs. The result means nothing.
    #[inline(always)]
    #[must_use]
    pub fn touch(&self, channel: ChannelIndex) -> u64 {
        let NodeChannel { end, route, .. } = &self.channels[channel.0 as usize];
        end.session().0 ^ u64::from(route.is_carried() ^ end.mac().is_some())
    }

    #[inline(never)]
    pub(super) fn answer_carried(
        &mut self,
        channel: ChannelIndex,
        mut header: AnswerHeader,
        parts: &[&[u8]],
        lent: &Lent<'_>,
    ) -> Result<(), ChannelRefusal> {
        let Some(via) = self.via(channel) else { return Ok(()) };
        let numbers = [channel.0 as usize, via.channel.0 as usize];
        let [carried, gateway] =
            self.channels.get_disjoint_mut(numbers).expect("no channel carries itself");
        let Route::Carried { answered, .. } = &mut carried.route else { return Ok(()) };
        if must_wait(&gateway.output, *answered) {
            return Err(ChannelRefusal::LaneFull);
        }
        let payload_bytes = parts.iter().map(|part| part.len()).sum();
        let length =
            message_length(payload_bytes).ok_or(ChannelRefusal::TooLong { payload_bytes })?;
        header.length.set(length);
        let pool = &mut self.output_pool;
        gateway.output.reserve(pool, HEADER_BYTES as u64 + message_span(length))?;
        let tag = carried.end.mac_mut().map_or(0, |mac| mac.sign_message(header.as_bytes(), parts));
        let client_sequence = carried.end.session().0.into();
        let envelope = AnswerHeader { client_sequence, ..notice(ANSWER_ENVELOPE, via, tag) };
        *answered = gateway.output.append_enveloped(pool, lent, [envelope, header], parts);
        gateway.end.set_tail(*answered);
        if !core::mem::replace(&mut gateway.dirty, true) {
            self.dirty.push_back(via.channel.0);
        }
        Ok(())
    }

    /// Passes a welcome or a refusal to a gateway.
    pub fn answer_hello(&mut self, via: Via, datagram: &DatagramHeader, parts: &[&[u8]]) {
        let mut header = notice(ANSWER_HANDSHAKE, via, datagram.stamp.get());
        header.flags = datagram.kind;
        header.client_sequence = u64::from(datagram.flags & FLAG_FENCED).into();
        header.length += parts.iter().map(|part| part.len() as u32).sum::<u32>();
        self.notify(via, header, parts);
    }

    /// Separates a carried channel from its gateway, and tells the gateway.
    pub(super) fn detach(&mut self, index: ChannelIndex) {
        let channel = &mut self.channels[index.0 as usize];
        if let Route::Carried { via, .. } = channel.route {
            channel.route = Route::Detached;
            let header = notice(ANSWER_DETACHED, via, channel.end.epoch());
            self.notify(via, header, &[]);
        }
    }

    /// A notice is never lost: without room for it, the gateway must open a new channel.
    fn notify(&mut self, via: Via, header: AnswerHeader, parts: &[&[u8]]) {
        if !self.is_live(via) {
            return;
        }
        let channel = &mut self.channels[via.channel.0 as usize];
        let span = message_span(header.length.get());
        if channel.output.held() < HELD_BYTES_MAX
            && channel.output.reserve(&mut self.output_pool, span).is_ok()
        {
            let tail = channel.output.append(&mut self.output_pool, &Lent::NONE, header, parts);
            channel.end.set_tail(tail);
            if !core::mem::replace(&mut channel.dirty, true) {
                self.dirty.push_back(via.channel.0);
            }
        } else {
            channel.serial += 1;
            self.close_after_last_word(via.channel);
        }
    }

    fn is_live(&self, via: Via) -> bool {
        self.channels[via.channel.0 as usize].serial == via.serial
    }

    /// The open gateway channel that carries `channel`.
    fn via(&self, channel: ChannelIndex) -> Option<Via> {
        let Route::Carried { via, .. } = self.channels[channel.0 as usize].route else {
            return None;
        };
        self.is_live(via).then_some(via)
    }
}

/// Whether the next answer of a session must wait, if its last one ends at `answered` in the
/// gateway's `output`. A session has at most one answer beyond the first window, so all get their turn.
#[inline(always)]
fn must_wait(output: &ChannelOutput, answered: Position) -> bool {
    output.lacks_room(0) || answered > output.acknowledged().plus(LANE_WINDOW_BYTES_DEFAULT)
}

/// Copies a request's payload to the start of `room`.
fn copy(room: &mut Room, message: Message<'_>) {
    let place = room.part(0..message.payload.len());
    message.payload.copy_to(place);
}

/// Lists the pieces of a payload, if all of them are lent. Otherwise it returns false, and lists none.
fn find_in_place<'a>(mut payload: Parts<'_>, lent: &Lent<'a>, pieces: &mut InPlace<'a>) -> bool {
    let is_lent = payload
        .all(|piece| lent.reborrow(piece).is_some_and(|piece| pieces.try_push(piece).is_ok()));
    if !is_lent {
        pieces.clear();
    }
    is_lent
}

fn notice(outcome: u8, via: Via, sequence: u64) -> AnswerHeader {
    let (length, code) = ((HEADER_BYTES as u32).into(), via.slot.into());
    AnswerHeader { length, outcome, code, sequence: sequence.into(), ..AnswerHeader::new_zeroed() }
}
