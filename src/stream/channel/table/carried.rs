//! The channels of sessions that a [gateway](crate::stream::channel::gateway) carries.
//!
//! Each such session has a channel of its own that sends no datagrams. Its requests are moved there
//! on arrival, so one that must wait holds up no other session. Its answers go into the gateway's channel.

use core::net::{Ipv4Addr, SocketAddr};

use zerocopy::{FromZeros, IntoBytes};

use super::{ChannelIndex, ChannelTable, OpenError, Opened};
use crate::limits::{
    LANE_MESSAGE_BYTES_MAX, LANE_MESSAGE_HEADER_BYTES as HEADER_BYTES, LANE_WINDOW_BYTES_DEFAULT,
};
use crate::stream::channel::claimant::Claimant;
use crate::stream::channel::gateway::{
    ANSWER_DETACHED, ANSWER_ENVELOPE, ANSWER_HANDSHAKE, REQUEST_ENVELOPE, REQUEST_HELLO,
};
use crate::stream::channel::message::{AnswerHeader, RequestKind, message_length, message_span};
use crate::stream::transport::datagram::{DatagramHeader, FLAG_FENCED};
use crate::stream::{ChannelEnd, ChannelRefusal};
use crate::types::{Nanos, Position, SessionId};

/// A gateway that leaves this many bytes unacknowledged loses its channel. Answers stop far below.
const HELD_BYTES_MAX: u64 = 2 * LANE_MESSAGE_BYTES_MAX as u64;

/// A gateway's channel, and the gateway's index of one of its sessions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Via {
    channel: ChannelIndex,
    serial: u64,
    slot: u16,
}

/// How a channel reaches its client.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(super) enum Route {
    Direct,
    /// It carries sessions. `envelope` has the session and the MAC of the next message.
    Gateway {
        envelope: Option<(SessionId, u64)>,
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

/// A message that was taken from a gateway's channel.
pub(crate) enum Unpacked<'a> {
    Hello(Via, Claimant, &'a [u8]),
    /// A valid message of this session.
    Heard(SessionId),
    Nothing,
}

impl ChannelTable {
    /// Marks a channel as a gateway's. Returns false if it is carried itself.
    pub(crate) fn make_gateway(&mut self, channel: ChannelIndex) -> bool {
        let route = &mut self.channels[channel.0 as usize].route;
        if matches!(route, Route::Direct) {
            *route = Route::Gateway { envelope: None };
        }
        !route.is_carried()
    }

    #[inline(always)]
    pub(crate) fn is_gateway(&self, channel: ChannelIndex) -> bool {
        matches!(self.channels[channel.0 as usize].route, Route::Gateway { .. })
    }

    pub(crate) fn is_carried(&self, channel: ChannelIndex) -> bool {
        self.channels[channel.0 as usize].route.is_carried()
    }

    /// As [`ChannelTable::open`], for a hello that came through a gateway.
    pub(crate) fn open_carried(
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

    /// Takes the next message from a gateway's channel. `None` if none is complete, or it is a
    /// request of the gateway's own session.
    pub(crate) fn unpack(&mut self, now: Nanos, gateway: ChannelIndex) -> Option<Unpacked<'_>> {
        let channel = &mut self.channels[gateway.0 as usize];
        let Route::Gateway { envelope } = &mut channel.route else { return None };
        let (mut taken, mut found) = (0, None);
        for message in channel.end.messages(&self.input_pool).take(2) {
            let header = message.request();
            if header.kind == REQUEST_ENVELOPE {
                *envelope =
                    Some((SessionId(header.client_sequence.get()), header.received_through.get()));
                taken += message.span();
                continue;
            }
            if envelope.is_some() || header.kind == REQUEST_HELLO {
                taken += message.span();
                let bytes = self.in_transit.part(0..message.span() as usize);
                bytes[..HEADER_BYTES].copy_from_slice(header.as_bytes());
                message.payload.copy_to(&mut bytes[HEADER_BYTES..]);
                found = Some((header, envelope.take()));
            }
            break;
        }
        if taken == 0 {
            self.attend(now, gateway);
            return None;
        }
        channel.end.consume_burst(now, &mut self.input_pool, taken);
        let Some((header, envelope)) = found else { return Some(Unpacked::Nothing) };
        let payload = HEADER_BYTES..header.length.get() as usize;
        let Some((session, tag)) = envelope else {
            let via = Via { channel: gateway, serial: channel.serial, slot: header.reserved.get() };
            let words = [header.client_sequence.get(), header.received_through.get()];
            return Some(Unpacked::Hello(
                via,
                Claimant::from_words(words),
                &self.in_transit[payload],
            ));
        };
        let is_carried_here =
            |index: &ChannelIndex| self.via(*index).is_some_and(|via| via.channel == gateway);
        let Some(index) = self.find(session).filter(is_carried_here) else {
            return Some(Unpacked::Nothing);
        };
        let end = &mut self.channels[index.0 as usize].end;
        let bytes = &self.in_transit[..message_span(header.length.get()) as usize];
        let accepted = end
            .mac_mut()
            .is_none_or(|mac| mac.verify_message(header.as_bytes(), &bytes[payload], tag))
            && (header.kind() == Some(RequestKind::KeepAlive)
                || end.feed(now, &mut self.input_pool, bytes).is_ok());
        if !accepted {
            self.detach(index);
            return Some(Unpacked::Nothing);
        }
        self.after_consume(now, index);
        Some(Unpacked::Heard(session))
    }

    /// Whether an answer of `bytes` must wait for acknowledgements.
    #[inline]
    pub(crate) fn is_backlogged(&self, index: ChannelIndex, bytes: u64) -> bool {
        let channel = &self.channels[index.0 as usize];
        match channel.route {
            Route::Carried { via, answered } if self.is_live(via) => {
                // A session has at most one answer beyond the first window, so all get their turn.
                let output = &self.channels[via.channel.0 as usize].output;
                output.lacks_room(0)
                    || answered > output.acknowledged().plus(LANE_WINDOW_BYTES_DEFAULT)
            }
            _ => channel.output.lacks_room(bytes),
        }
    }

    /// The end that transmits a channel's answers.
    pub(crate) fn sending_end(&self, channel: ChannelIndex) -> &ChannelEnd {
        self.end(self.via(channel).map_or(channel, |via| via.channel))
    }

    #[inline(never)]
    pub(super) fn answer_carried(
        &mut self,
        channel: ChannelIndex,
        mut header: AnswerHeader,
        parts: &[&[u8]],
    ) -> Result<(), ChannelRefusal> {
        let Some(via) = self.via(channel) else { return Ok(()) };
        if self.is_backlogged(channel, 0) {
            return Err(ChannelRefusal::LaneFull);
        }
        let payload_bytes = parts.iter().map(|part| part.len()).sum();
        let length =
            message_length(payload_bytes).ok_or(ChannelRefusal::TooLong { payload_bytes })?;
        header.length.set(length);
        let output = &mut self.channels[via.channel.0 as usize].output;
        output.reserve(&mut self.output_pool, HEADER_BYTES as u64 + message_span(length))?;
        let end = &mut self.channels[channel.0 as usize].end;
        let tag = end.mac_mut().map_or(0, |mac| mac.sign_message(header.as_bytes(), parts));
        let client_sequence = end.session().0.into();
        self.append(
            via,
            AnswerHeader { client_sequence, ..notice(ANSWER_ENVELOPE, via, tag) },
            &[],
        );
        let answered = self.append(via, header, parts);
        self.channels[channel.0 as usize].route = Route::Carried { via, answered };
        Ok(())
    }

    /// Passes a welcome or a refusal to a gateway.
    pub(crate) fn answer_hello(&mut self, via: Via, datagram: &DatagramHeader, parts: &[&[u8]]) {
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
            self.append(via, header, parts);
        } else {
            channel.serial += 1;
            self.close_after_last_word(via.channel);
        }
    }

    #[inline(always)]
    fn append(&mut self, via: Via, header: AnswerHeader, parts: &[&[u8]]) -> Position {
        let channel = &mut self.channels[via.channel.0 as usize];
        let tail = channel.output.append(&mut self.output_pool, header, parts);
        channel.end.set_tail(tail);
        if !core::mem::replace(&mut channel.dirty, true) {
            self.dirty.push_back(via.channel.0);
        }
        tail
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

fn notice(outcome: u8, via: Via, sequence: u64) -> AnswerHeader {
    let (length, code) = ((HEADER_BYTES as u32).into(), via.slot.into());
    AnswerHeader { length, outcome, code, sequence: sequence.into(), ..AnswerHeader::new_zeroed() }
}
