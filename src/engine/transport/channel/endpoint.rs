//! One end of a client channel, on a node or a client: a receiver with its input buffer, a
//! sender, and status reporting. The caller owns the outgoing bytes, which are in the shared pool on
//! a node and in a ring on a client.
//!
//! Every datagram acknowledges the opposite direction in its header's `commit` field. A separate
//! status is needed only if nothing else is sent soon, if the window has grown by half its size, or
//! periodically to measure the round trip.

mod growth;

use core::net::SocketAddr;

use zerocopy::{FromBytes, IntoBytes};

use self::growth::Growth;
use super::buffers::{BadMessage, ChannelInput, Message, Messages};
use super::loans::Lent;
use super::pool::Pool;
use super::reply_time::ReplyTime;
use super::send::{ChannelPath, Source};
use crate::auth::channel_mac::ChannelMac;
use crate::auth::replay::ChannelWindow;
use crate::stream::datagram::{
    ChannelHeader, DatagramHeader, DatagramKind, FLAG_AEGIS, FLAG_LANE, FLAG_MTU_PROBE,
    FLAG_PROBES, FLAG_REPAIR, FLAG_UNSEALED, NakRange, STATUS_MTU_PROBED, StatusBody,
};
use crate::stream::flow::{Pace, Report};
use crate::stream::nak::Medium;
use crate::stream::network::Network;
use crate::stream::path_mtu::PathMtu;
use crate::stream::pieces::Pieces;
use crate::stream::receiver::{DataOutcome, Receiver, ReceiverOutput, ReceiverSettings};
use crate::stream::sender::{Sender, SenderSettings, Transmit};
use quorate_base::limits::{
    CHANNEL_WINDOW_BYTES_MAX, LANE_GAPS_MAX, LANE_REPAIRS_MAX, LANE_WINDOW_BYTES_DEFAULT,
};
use quorate_base::types::{Nanos, Position, Received, SessionId};

/// Interval between statuses while data arrives, in nanoseconds. Only statuses measure the
/// round trip.
const STATUS_EVERY_NS: u64 = 20 * Nanos::MILLISECOND;

/// After that interval, so many more sends pass first. A slow client would otherwise add a status to each.
const STATUS_EVERY_SENDS: u8 = 15;

/// A longer round trip is that of a distant peer, and says nothing about the next peer.
const NEARBY_NS: u64 = 10 * Nanos::MILLISECOND;

/// Settings of a [`ChannelEnd`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct EndSettings {
    /// Receive window beyond the consumed position, in bytes. The peer's is assumed to be the same.
    /// The default grows while the channel is busy.
    pub window_bytes: u64,
    /// How long an acknowledgement may wait to be piggybacked on another datagram, in nanoseconds.
    pub status_delay_ns: u64,
    /// Longest interval between heartbeats while bytes are unacknowledged, in nanoseconds.
    pub heartbeat_ns: u64,
    /// Idle time after which a keep-alive heartbeat is sent, in nanoseconds; `u64::MAX` disables it.
    pub keep_alive_ns: u64,
    /// Initial round-trip estimate, in nanoseconds.
    pub round_trip_ns: u64,
}

impl Default for EndSettings {
    /// The settings of a node: immediate acknowledgements and no keep-alives.
    fn default() -> Self {
        Self {
            window_bytes: LANE_WINDOW_BYTES_DEFAULT,
            status_delay_ns: 0,
            heartbeat_ns: 250 * Nanos::MILLISECOND,
            keep_alive_ns: u64::MAX,
            round_trip_ns: 200 * Nanos::MICROSECOND,
        }
    }
}

/// Why a datagram was dropped. The caller counts each reason.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ChannelError {
    /// It is not a channel datagram, or its kind is not valid on a channel.
    Kind,
    /// Its body is malformed, or the channel's MAC is wrong.
    Body,
    /// This node has no open channel for the session.
    UnknownSession { session: SessionId },
    /// Its epoch is not that of the session's current channel.
    StaleEpoch,
    /// Its source address is not the peer's.
    ForeignAddress,
    /// The replay window rejected it.
    Replayed,
    /// It acknowledges bytes that were never sent.
    Future,
    /// Its bytes are beyond the window, or would exceed the gap limit.
    NoRoom,
    /// The pool has no memory for its bytes.
    PoolEmpty,
}

/// The source of a channel's outgoing bytes.
pub trait Outgoing {
    /// Returns a non-empty prefix of the channel's bytes in `from..to`.
    fn bytes(&mut self, from: Position, to: Position) -> &[u8];
}

/// One end of a client channel.
#[derive(Clone, Debug)]
pub struct ChannelEnd {
    session: SessionId,
    epoch: u64,
    peer: SocketAddr,
    window_bytes: u64,
    status_delay_ns: u64,
    came: ChannelWindow,
    /// Present if the session is authenticated.
    mac: Option<ChannelMac>,
    /// Takes the place of `mac` on a channel without seals. It only proves the welcome.
    unsealed: Option<ChannelMac>,
    /// [`FLAG_AEGIS`] if the welcome has agreed on it, and otherwise 0.
    mac_flag: u8,
    receiver: Receiver,
    input: ChannelInput,
    sender: Sender,
    path: PathMtu,
    growth: Growth,
    /// When the last valid datagram arrived.
    last_received: Nanos,
    /// The peer's newest send stamp, and when it arrived.
    echo: (Nanos, Nanos),
    /// Deadline for the next acknowledgement; `u64::MAX` if none is pending.
    status_due: Nanos,
    /// When the last status was sent.
    status_sent: Nanos,
    /// The sends that remain before a periodic status.
    status_in: u8,
    /// The window end that was last advertised.
    advertised_window_end: Position,
}

impl ChannelEnd {
    /// Creates an unconnected end. `channel` identifies it to the pool.
    #[must_use]
    pub fn new(settings: &EndSettings, channel: u32, seed: u64) -> Self {
        let receiver = ReceiverSettings {
            window_bytes: settings.window_bytes,
            medium: Medium::Unicast,
            round_trip_ns: settings.round_trip_ns,
            gaps_max: LANE_GAPS_MAX,
            seed,
        };
        let sender = SenderSettings {
            receivers: 1,
            pace: Pace::All,
            window_bytes: settings.window_bytes,
            burst_bytes: settings.window_bytes.max(CHANNEL_WINDOW_BYTES_MAX),
            heartbeat_ns: settings.heartbeat_ns,
            idle_heartbeat_ns: settings.keep_alive_ns,
            round_trip_ns: settings.round_trip_ns,
            multicast: false,
            repairs_max: LANE_REPAIRS_MAX,
        };
        let nowhere = SocketAddr::from(([0, 0, 0, 0], 0));
        let mut end = Self {
            session: SessionId(0),
            epoch: 0,
            peer: nowhere,
            window_bytes: settings.window_bytes,
            status_delay_ns: settings.status_delay_ns,
            came: ChannelWindow::default(),
            mac: None,
            unsealed: None,
            mac_flag: 0,
            receiver: Receiver::new(receiver, Position(0)),
            input: ChannelInput::new(channel),
            sender: Sender::new(sender, Position(0)),
            path: PathMtu::new(usize::MAX),
            growth: Growth::new(settings.window_bytes),
            last_received: Nanos(0),
            echo: (Nanos(0), Nanos(0)),
            status_due: Nanos(u64::MAX),
            status_sent: Nanos(0),
            status_in: 0,
            advertised_window_end: Position(0),
        };
        end.begin(Nanos(0), SessionId(0), 0, nowhere);
        end
    }
    /// Starts a new channel, with both directions at position 0. The caller must have cleared the buffers.
    pub fn begin(&mut self, now: Nanos, session: SessionId, epoch: u64, peer: SocketAddr) {
        if peer != self.peer {
            self.path = PathMtu::new(usize::MAX);
            if self.sender.round_trip(0).smoothed_ns() > NEARBY_NS {
                let initial_ns = self.sender.forget_round_trips();
                self.receiver.forget_round_trip(initial_ns);
            }
        }
        if self.path.is_jumbo() {
            // The same peer may now forward the channel, on a path for smaller datagrams.
            self.path = PathMtu::new(usize::MAX);
        }
        self.path.abandon_gap();
        self.growth = Growth::new(self.window_bytes);
        self.receiver.set_window_bytes(now, self.window_bytes);
        (self.session, self.epoch, self.peer) = (session, epoch, peer);
        (self.came, self.mac) = (ChannelWindow::default(), None);
        self.unsealed = None;
        self.mac_flag = 0;
        self.receiver.restart(Position(0));
        self.receiver.set_limit(now, Position(self.window_bytes));
        self.sender.restart(Position(0), Position(0));
        self.sender.spoke(now);
        self.last_received = now;
        self.echo = (Nanos(0), now);
        self.status_due = Nanos(u64::MAX);
        (self.status_sent, self.status_in) = (now, 0);
        self.advertised_window_end = self.receiver.window_end();
    }
    /// Makes the channel that has just begun send and require this MAC.
    pub fn protect(&mut self, mac: ChannelMac) {
        self.mac = Some(mac);
    }
    /// Leaves the seals out of the channel that has just begun, because the network proves the same credential.
    #[doc(hidden)]
    pub fn unseal(&mut self) {
        self.unsealed = self.mac.take();
    }

    /// The key that proves the welcome of an authenticated channel, and the welcome's flags for its protection.
    #[doc(hidden)]
    #[must_use]
    pub fn welcome_terms(&self) -> (Option<&ChannelMac>, u8) {
        let unsealed = if self.unsealed.is_some() { FLAG_UNSEALED } else { 0 };
        (self.mac.as_ref().or(self.unsealed.as_ref()), self.mac_flag | unsealed)
    }

    /// Makes the channel that has just begun use AEGIS if `flags` have [`FLAG_AEGIS`].
    #[doc(hidden)]
    pub fn set_mac_flag(&mut self, flags: u8) {
        self.mac_flag = flags & FLAG_AEGIS;
    }
    /// The end of the messages that were taken from the channel.
    #[must_use]
    pub fn consumed(&self) -> Position {
        self.input().consumed()
    }

    #[must_use]
    pub fn mac(&self) -> Option<&ChannelMac> {
        self.mac.as_ref()
    }
    pub(super) fn mac_mut(&mut self) -> Option<&mut ChannelMac> {
        self.mac.as_mut()
    }
    /// Allows for the peer's delay of acknowledgements before anything is repeated.
    #[inline(always)]
    pub fn set_reply_time(&mut self, time: ReplyTime) {
        self.sender.ack_delay_ns = time.long_ns();
    }
    /// Sets how long an acknowledgement may wait for a datagram to carry it.
    #[inline(always)]
    pub(super) fn set_status_delay(&mut self, delay_ns: u64) {
        self.status_delay_ns = delay_ns;
    }
    /// Lets the pending acknowledgement wait for `delay_ns`, unless it is urgent.
    #[inline(always)]
    pub fn delay_status(&mut self, now: Nanos, delay_ns: u64) {
        if self.status_due > now {
            self.status_due = self.status_due.max(now.plus(delay_ns));
        }
    }
    /// Appends bytes to the input of a carried session, which gets no datagrams.
    pub(super) fn feed(
        &mut self,
        now: Nanos,
        pool: &mut Pool,
        lent: &Lent<'_>,
        bytes: &[u8],
    ) -> Result<(), ChannelError> {
        // The first piece extends the window to the end of a long message.
        bytes.chunks((self.window_bytes as usize).div_ceil(2)).try_for_each(|piece| {
            self.on_data(now, self.receiver.received().position(), 0, piece, pool, lent)
        })
    }
    #[inline(always)]
    pub(super) fn input(&self) -> &ChannelInput {
        &self.input
    }
    /// Copies the input's borrowed bytes into the pool.
    pub(super) fn recall(&mut self, pool: &mut Pool, lent: &Lent<'_>) {
        self.input.recall(pool, lent);
    }
    /// Returns the input buffer's chunks to the pool.
    pub fn clear_input(&mut self, pool: &mut Pool) {
        self.input.clear(pool);
    }

    /// Checks a datagram against the replay window and records its counter. Returns true without a
    /// check if no MAC covers the counter, or if the channel has its own MAC.
    pub fn is_new(&mut self, header: &DatagramHeader) -> bool {
        // On a channel with a MAC the window holds the counters that the MAC covers.
        self.mac.is_some() || self.came.take_datagram(header)
    }

    /// Processes a datagram of this channel. `body` is what follows the [`ChannelHeader`].
    ///
    /// # Errors
    /// Why it was dropped. After `NoRoom` or `PoolEmpty`, its acknowledgement still takes effect.
    pub fn receive(
        &mut self,
        now: Nanos,
        header: &DatagramHeader,
        kind: DatagramKind,
        body: &[u8],
        pool: &mut Pool,
        lent: &Lent<'_>,
    ) -> Result<(), ChannelError> {
        let (is_new, body) = match &self.mac {
            None => (self.came.take_datagram(header), body),
            // Only the agreed algorithm protects an identity.
            Some(_) if header.flags & FLAG_AEGIS != self.mac_flag => {
                return Err(ChannelError::Body);
            }
            Some(mac) => {
                let (counter, body) = mac.open(header, body).ok_or(ChannelError::Body)?;
                (self.came.take(counter), body)
            }
        };
        if !is_new {
            return Err(ChannelError::Replayed);
        }
        if header.commit() > self.sender.next() {
            return Err(ChannelError::Future);
        }
        let outcome = match kind {
            DatagramKind::Data => {
                self.on_data(now, header.position(), header.flags, body, pool, lent)
            }
            DatagramKind::Heartbeat => {
                self.receiver.on_tail(now, header.position());
                self.growth.is_probed |= header.flags & FLAG_MTU_PROBE != 0;
                // This may be a window probe: the last window update may have been lost.
                self.advertised_window_end = Position(0);
                self.status_due = now;
                Ok(())
            }
            DatagramKind::Nak => self.on_nak(now, header.commit(), body),
            DatagramKind::Status => {
                let (status, _) =
                    StatusBody::ref_from_prefix(body).map_err(|_| ChannelError::Body)?;
                self.path.on_status(header.commit(), Nanos(status.echo.get()));
                if status.flags.get() & STATUS_MTU_PROBED != 0 {
                    self.on_probe_answered();
                }
                self.on_report(now, &Report::from(status))
            }
            _ => return Err(ChannelError::Kind),
        };
        if matches!(outcome, Err(ChannelError::Body | ChannelError::Future)) {
            return outcome;
        }
        self.on_report(now, &Report::received(Received(header.commit())))?;
        self.last_received = now;
        self.growth.peer_flags = header.flags & FLAG_PROBES;
        if header.stamp() > self.echo.0 {
            self.echo = (header.stamp(), now);
        }
        outcome
    }

    /// The first unconsumed message, if it is complete, of a channel that has borrowed nothing.
    ///
    /// # Errors
    /// The peer sent an invalid message length.
    #[inline]
    pub fn message<'p>(&self, pool: &'p Pool) -> Result<Option<Message<'p>>, BadMessage> {
        self.input.message(pool, self.receiver.received().position())
    }
    /// Whether [`ChannelEnd::message`] would return a message or an error.
    #[must_use]
    #[inline]
    pub fn has_message(&self) -> bool {
        self.input.has_message(self.receiver.received().position())
    }
    /// Iterates over the complete messages, in order.
    #[inline(always)]
    #[must_use]
    pub fn messages<'p>(&self, pool: &'p Pool, lent: &Lent<'p>) -> Messages<'p> {
        self.input.messages(pool, lent, self.receiver.received().position())
    }
    /// Consumes several messages. `bytes` is the sum of their spans.
    pub fn consume_burst(&mut self, now: Nanos, pool: &mut Pool, lent: &Lent<'_>, bytes: u64) {
        self.input.consume_burst(pool, lent, self.receiver.received().position(), bytes);
        self.move_window(now, pool, lent);
    }

    /// Makes the bytes up to `tail` available for sending.
    #[inline]
    pub fn set_tail(&mut self, tail: Position) {
        self.sender.set_tail(tail);
    }
    /// The peer has received all bytes below this position.
    #[must_use]
    #[inline]
    pub fn acknowledged(&self) -> Position {
        self.sender.acknowledged()
    }

    /// Makes the next [`ChannelEnd::transmit`] acknowledge the received bytes.
    pub fn acknowledge_now(&mut self) {
        self.status_due = Nanos(0);
    }

    /// Makes the next [`ChannelEnd::transmit`] send a heartbeat, which the other end answers at once.
    pub fn probe(&mut self) {
        self.sender.speak_now();
    }

    /// Sends everything that is due, and returns the number of sends. `template` supplies the
    /// header's group, node, leadership and incarnation.
    pub fn transmit<N: Network>(
        &mut self,
        now: Nanos,
        network: &mut N,
        template: &DatagramHeader,
        output: &mut impl Outgoing,
    ) -> usize {
        self.transmit_from(now, network, template, output)
    }
    #[inline(always)]
    pub(super) fn transmit_from<N: Network>(
        &mut self,
        now: Nanos,
        network: &mut N,
        template: &DatagramHeader,
        output: &mut impl Source,
    ) -> usize {
        let mut header = *template;
        header.flags |= FLAG_LANE | self.growth.peer_flags | self.mac_flag;
        header.stamp = now.0.into();
        header.commit = self.receiver.received().position().0.into();
        if self.may_grow() {
            self.grow(now, network, &header);
        }
        let plain = header.flags;
        let mut calls = 0;
        let mut path = ChannelPath {
            peer: self.peer,
            datagram_bytes: self.path.datagram_bytes(),
            channel: self.channel_header(),
            mac: self.mac.as_mut(),
        };
        let mut send = |header: &DatagramHeader, bytes: Pieces<'_>, scratch: &mut [u8]| {
            network.send_on_channel(&mut path, header, bytes, scratch);
            calls += 1;
        };
        while let Some(transmit) = self.sender.poll(now) {
            let (from, to, flags) = match transmit {
                Transmit::Fresh { from, to } => (from, to, plain),
                Transmit::Repair { from, to, .. } => (from, to, plain | FLAG_REPAIR),
                Transmit::Heartbeat { tail } => {
                    (header.kind, header.flags) = (DatagramKind::Heartbeat as u8, plain);
                    header.position = tail.0.into();
                    send(&header, Pieces::one(&[]), &mut []);
                    continue;
                }
            };
            (header.kind, header.flags) = (DatagramKind::Data as u8, flags);
            let mut at = from;
            while at < to {
                header.position = at.0.into();
                output.read(at, to, |bytes, scratch| {
                    at = at.plus(bytes.len() as u64);
                    send(&header, bytes, scratch);
                });
            }
        }
        header.flags = plain;
        while let Some(ReceiverOutput::Nak(ranges)) = self.receiver.poll(now) {
            header.kind = DatagramKind::Nak as u8;
            header.position = 0.into();
            send(&header, Pieces::one(ranges.as_bytes()), &mut []);
        }
        if self.status_due == Nanos(u64::MAX) {
            return calls;
        }
        let spoke = calls > 0;
        if spoke && !self.window_update_is_due() && !self.status_is_due(now) {
            // The datagrams just sent carried the acknowledgement, so no status is needed.
            self.status_due = Nanos(u64::MAX);
        } else if spoke || now >= self.status_due {
            header.kind = DatagramKind::Status as u8;
            header.position = header.commit;
            let (status, window_end) = self.status(now);
            self.send_one(network, self.path.datagram_bytes(), &header, status.as_bytes());
            self.growth.is_probed = false;
            calls += 1;
            (self.status_sent, self.advertised_window_end) = (now, window_end);
            self.status_in = STATUS_EVERY_SENDS;
            self.status_due = Nanos(u64::MAX);
        }
        calls
    }
    /// When [`ChannelEnd::transmit`] next has work; 0 means now.
    #[must_use]
    #[inline]
    pub fn deadline(&self) -> Nanos {
        let nak = self.receiver.deadline().unwrap_or(Nanos(u64::MAX));
        self.sender.deadline().min(nak).min(self.status_due)
    }

    #[must_use]
    pub fn session(&self) -> SessionId {
        self.session
    }
    /// Distinguishes this channel from earlier ones of the same session.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.epoch
    }
    #[must_use]
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }
    /// Largest datagram that the path to the other end is known to carry; `usize::MAX` if neither
    /// a loss nor a probe has shown it.
    #[must_use]
    pub fn datagram_bytes(&self) -> usize {
        self.path.datagram_bytes()
    }
    /// When the last valid datagram arrived.
    #[must_use]
    pub fn heard(&self) -> Nanos {
        self.last_received
    }
    #[must_use]
    pub fn sender(&self) -> &Sender {
        &self.sender
    }
    #[must_use]
    pub fn receiver(&self) -> &Receiver {
        &self.receiver
    }

    #[inline(always)]
    fn on_data(
        &mut self,
        now: Nanos,
        from: Position,
        flags: u8,
        body: &[u8],
        pool: &mut Pool,
        lent: &Lent<'_>,
    ) -> Result<(), ChannelError> {
        // Acknowledge duplicates too, or the peer would retransmit them forever.
        self.status_due = self.status_due.min(now.plus(self.status_delay_ns));
        let Some(to) = from.0.checked_add(body.len() as u64).map(Position) else {
            return Err(ChannelError::Body);
        };
        let before = self.receiver.received().position();
        if to > before && to <= self.receiver.window_end() {
            let covered = self.input.cover(pool, to, from <= before);
            covered.map_err(|_| ChannelError::PoolEmpty)?;
        }
        let repair = flags & FLAG_REPAIR != 0;
        let input = &mut self.input;
        let outcome = self.receiver.on_data(now, from, to, repair, |start, end| {
            let bytes = &body[start.since(from) as usize..end.since(from) as usize];
            input.store(pool, lent, start, bytes);
        });
        match outcome {
            DataOutcome::Placed { .. } => self.move_window(now, pool, lent),
            DataOutcome::Duplicate => {}
            DataOutcome::BeyondWindow | DataOutcome::TooManyGaps => {
                return Err(ChannelError::NoRoom);
            }
        }
        Ok(())
    }

    #[inline(always)]
    fn channel_header(&self) -> ChannelHeader {
        ChannelHeader { session: self.session.0.into(), epoch: self.epoch.into() }
    }

    fn send_one(
        &mut self,
        network: &mut impl Network,
        datagram_bytes: usize,
        header: &DatagramHeader,
        body: &[u8],
    ) {
        let channel = self.channel_header();
        let mut path =
            ChannelPath { peer: self.peer, datagram_bytes, channel, mac: self.mac.as_mut() };
        network.send_on_channel(&mut path, header, Pieces::one(body), &mut []);
    }

    fn on_nak(&mut self, now: Nanos, received: Position, body: &[u8]) -> Result<(), ChannelError> {
        let ranges = <[NakRange]>::ref_from_bytes(body).map_err(|_| ChannelError::Body)?;
        if !self.sender.suppresses_first(now, 0, ranges) {
            self.path.on_nak(now, received, ranges);
        }
        self.sender.on_nak(now, 0, ranges);
        Ok(())
    }

    fn on_report(&mut self, now: Nanos, report: &Report) -> Result<(), ChannelError> {
        let before = self.sender.last_echo(0);
        if !self.sender.on_status(now, 0, report) {
            return Err(ChannelError::Future);
        }
        if self.sender.last_echo(0) != before {
            // Both directions share one path, so the receiver can use the sender's measurement.
            self.receiver.hint_round_trip(self.sender.round_trip(0).smoothed_ns());
        }
        // Acknowledged bytes are never requested again.
        self.sender.set_lowest(self.sender.acknowledged());
        Ok(())
    }

    /// Advances the window to `window_bytes` after the consumed position. It extends further if the
    /// first message is larger than that, so that the message can complete.
    fn move_window(&mut self, now: Nanos, pool: &Pool, lent: &Lent<'_>) {
        let received = self.receiver.received().position();
        let front = self.input.front_end(pool, lent, received).unwrap_or(Position(0));
        // Many channels with grown windows would exhaust the pool.
        let window_bytes =
            if pool.is_roomy() { self.growth.window_bytes } else { self.window_bytes };
        let room = self.input.consumed().plus(window_bytes);
        self.receiver.set_limit(now, room.max(front));
        if self.window_update_is_due() {
            self.status_due = self.status_due.min(now);
        }
    }
    fn window_update_is_due(&self) -> bool {
        self.receiver.window_end().since(self.advertised_window_end) >= self.window_bytes / 2
    }
    /// Counts a send, and returns whether a periodic status must follow it.
    #[inline]
    fn status_is_due(&mut self, now: Nanos) -> bool {
        if now.since(self.status_sent) < STATUS_EVERY_NS {
            return false;
        }
        self.status_in = self.status_in.saturating_sub(1);
        self.status_in == 0
    }

    fn status(&self, now: Nanos) -> (StatusBody, Position) {
        let received = self.receiver.received().position();
        let window_end = self.receiver.window_end();
        let body = StatusBody {
            received: received.0.into(),
            verified: received.0.into(),
            durable: 0.into(),
            promised: 0.into(),
            window_end: window_end.0.into(),
            echo: self.echo.0.0.into(),
            held: now.since(self.echo.1).into(),
            flags: if self.growth.is_probed { STATUS_MTU_PROBED.into() } else { 0.into() },
            reserved: 0.into(),
        };
        (body, window_end)
    }
}
