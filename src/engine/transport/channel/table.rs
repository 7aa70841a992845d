//! All client channels of a node. A duty cycle visits only the channels that had an event
//! or whose deadline has passed.
//!
//! ```text
//! datagram -> receive     -> ready list -> messages / consume   (commands to the log)
//! reply    -> answer      -> dirty list -> transmit             (datagrams to the clients)
//!                            deadlines  /
//! ```

mod blockers;
mod carried;

use core::net::SocketAddr;
use core::ops::Range;
use std::collections::VecDeque;

use zerocopy::FromBytes;

use self::carried::Route;
pub use self::carried::{Offer, Unpacked, Via};
use super::buffers::{ChannelOutput, ChannelRefusal, Messages};
use super::deadlines::Deadlines;
use super::endpoint::{ChannelEnd, ChannelError, EndSettings};
use super::index::SessionIndex;
use super::lazy_buffer::Room;
use super::loans::Lent;
use super::message::{AnswerHeader, RequestHeader};
use super::pool::{Parts, Pool};
use super::reply_time::ReplyTime;
use super::send::Answers;
use crate::auth::channel_mac::ChannelMac;
use crate::stream::datagram::{ChannelHeader, DatagramHeader, DatagramKind, FLAG_LANE};
use crate::stream::network::Network;
use quorate_base::limits::{
    LANE_CHUNK_BYTES_DEFAULT, LANE_MESSAGE_BYTES_MAX, LANE_POOL_BYTES_DEFAULT,
    LANE_WINDOW_BYTES_DEFAULT, SESSIONS_MAX,
};
use quorate_base::types::{Nanos, SessionId};

/// Size of the buffer that joins the pieces of a send, for a network that cannot gather them.
const SCRATCH_BYTES: usize = 60 * 1024;

/// Settings of [`ChannelTable`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ChannelTableSettings {
    /// Most open channels. Each session has at most one.
    pub lanes: usize,
    /// Memory that all channels share, in bytes. Input and output each get half, so that neither
    /// direction waits for the other to free memory.
    pub pool_bytes: usize,
    /// The pool's allocation unit, in bytes; a power of two.
    pub chunk_bytes: usize,
    /// Limit on a channel's unacknowledged answers, in bytes. A single larger answer may exceed it.
    pub buffer_bytes: u64,
    pub end: EndSettings,
    /// Seeds the channels' random generators. It should differ between nodes.
    pub seed: u64,
}

impl Default for ChannelTableSettings {
    fn default() -> Self {
        Self {
            lanes: SESSIONS_MAX,
            pool_bytes: LANE_POOL_BYTES_DEFAULT,
            chunk_bytes: LANE_CHUNK_BYTES_DEFAULT,
            buffer_bytes: 4 * LANE_WINDOW_BYTES_DEFAULT,
            end: EndSettings::default(),
            seed: 0,
        }
    }
}

/// A handle to a channel, valid until the channel is closed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ChannelIndex(pub u32);

/// Why a channel was not opened.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum OpenError {
    /// All channels are in use.
    Full,
    /// The session already has a newer channel: the hello was delayed.
    OlderEpoch,
}

/// The result of opening a channel.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Opened {
    /// A new channel was opened.
    New(ChannelIndex),
    /// The same channel was already open: the hello is a duplicate.
    Same(ChannelIndex),
}

impl Opened {
    #[must_use]
    pub fn lane(self) -> ChannelIndex {
        let (Self::New(channel) | Self::Same(channel)) = self;
        channel
    }
}

/// The node's side of one channel.
#[derive(Clone, Debug)]
struct NodeChannel {
    end: ChannelEnd,
    output: ChannelOutput,
    state: ChannelState,
    route: Route,
    /// Counts the channels that this element has held.
    serial: u64,
    /// Whether it is in the ready list.
    ready: bool,
    /// Whether it is in the dirty list.
    dirty: bool,
}

/// The lifecycle state of a channel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ChannelState {
    Closed,
    Open,
    /// Closes after the next transmission.
    Closing,
}

/// The table of a node's client channels, with their shared memory pools.
#[derive(Clone, Debug)]
pub struct ChannelTable {
    channels: Box<[NodeChannel]>,
    input_pool: Pool,
    output_pool: Pool,
    index: SessionIndex,
    /// The result of the last [`ChannelTable::find_again`].
    recent: ChannelIndex,
    free: Vec<u32>,
    ready: VecDeque<u32>,
    dirty: VecDeque<u32>,
    deadlines: Deadlines,
    scratch: Box<[u8]>,
    /// The message that is moving from a gateway's channel to its session's.
    in_transit: Room,
    reply_time: ReplyTime,
    /// The shortest delay of an acknowledgement, ns.
    status_delay_ns: u64,
}

impl ChannelTable {
    /// Allocates all memory up front. No channel is open.
    #[must_use]
    pub fn new(settings: &ChannelTableSettings) -> Self {
        assert!(settings.lanes > 0 && settings.lanes < u32::MAX as usize);
        let channel = |channel: u32| NodeChannel {
            end: ChannelEnd::new(&settings.end, channel, settings.seed ^ u64::from(channel)),
            output: ChannelOutput::new(channel, settings.buffer_bytes),
            state: ChannelState::Closed,
            route: Route::Direct,
            serial: 0,
            ready: false,
            dirty: false,
        };
        let count = settings.lanes as u32;
        Self {
            channels: (0..count).map(channel).collect(),
            input_pool: Pool::new(settings.pool_bytes / 2, settings.chunk_bytes),
            output_pool: Pool::new(settings.pool_bytes / 2, settings.chunk_bytes),
            index: SessionIndex::new(settings.lanes),
            recent: ChannelIndex(0),
            free: (0..count).rev().collect(),
            ready: VecDeque::with_capacity(settings.lanes),
            dirty: VecDeque::with_capacity(settings.lanes),
            deadlines: Deadlines::new(settings.lanes),
            scratch: vec![0; SCRATCH_BYTES].into_boxed_slice(),
            in_transit: Room::new(LANE_MESSAGE_BYTES_MAX),
            reply_time: ReplyTime::default(),
            status_delay_ns: settings.end.status_delay_ns,
        }
    }

    /// Opens channel `epoch` of `session` for an accepted hello, replacing any older one. Both
    /// directions start at position 0.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn open(
        &mut self,
        now: Nanos,
        session: SessionId,
        epoch: u64,
        peer: SocketAddr,
    ) -> Result<Opened, OpenError> {
        if let Some(channel) = self.find(session) {
            let end = &self.slot(channel).end;
            if end.epoch() == epoch && end.peer() == peer {
                return Ok(Opened::Same(channel));
            }
            if end.epoch() > epoch {
                return Err(OpenError::OlderEpoch);
            }
            self.close(channel);
        }
        let number = self.free.pop().ok_or(OpenError::Full)?;
        let channel = &mut self.channels[number as usize];
        channel.state = ChannelState::Open;
        channel.end.begin(now, session, epoch, peer);
        self.index.insert(session.0, number);
        self.deadlines.by(number, channel.end.deadline());
        Ok(Opened::New(ChannelIndex(number)))
    }
    /// Makes a channel that has just been opened send and require this MAC.
    pub fn protect(&mut self, channel: ChannelIndex, mac: ChannelMac) {
        self.channels[channel.0 as usize].end.protect(mac);
    }
    /// See [`ChannelEnd::unseal`].
    #[doc(hidden)]
    pub fn unseal(&mut self, channel: ChannelIndex) {
        self.channels[channel.0 as usize].end.unseal();
    }

    /// See [`ChannelEnd::set_mac_flag`].
    #[doc(hidden)]
    pub fn set_mac_flag(&mut self, channel: ChannelIndex, flags: u8) {
        self.channels[channel.0 as usize].end.set_mac_flag(flags);
    }
    /// Closes a channel and frees its buffers.
    pub fn close(&mut self, channel: ChannelIndex) {
        self.detach(channel);
        let slot = &mut self.channels[channel.0 as usize];
        assert!(slot.state != ChannelState::Closed, "a lane is closed once");
        (slot.state, slot.route) = (ChannelState::Closed, Route::Direct);
        slot.serial += 1;
        slot.end.clear_input(&mut self.input_pool);
        slot.output.clear(&mut self.output_pool);
        self.index.remove(slot.end.session().0);
        self.deadlines.remove(channel.0);
        if core::mem::take(&mut slot.ready) {
            self.ready.retain(|&other| other != channel.0);
        }
        if core::mem::take(&mut slot.dirty) {
            self.dirty.retain(|&other| other != channel.0);
        }
        self.free.push(channel.0);
    }
    /// Closes a channel after the next [`ChannelTable::transmit_due`], which acknowledges the client's close
    /// request. If that acknowledgement is lost, the client's retry is refused as an unknown session.
    pub fn close_after_last_word(&mut self, channel: ChannelIndex) {
        let slot = &mut self.channels[channel.0 as usize];
        assert!(slot.state != ChannelState::Closed, "a lane is closed once");
        slot.state = ChannelState::Closing;
        slot.end.acknowledge_now();
        if !slot.dirty {
            slot.dirty = true;
            self.dirty.push_back(channel.0);
        }
    }
    /// Closes all channels, for example when this node stops being the leader.
    pub fn close_all(&mut self) {
        self.ready.clear();
        self.dirty.clear();
        for number in 0..self.channels.len() as u32 {
            let slot = &mut self.channels[number as usize];
            (slot.ready, slot.dirty, slot.route) = (false, false, Route::Direct);
            if slot.state != ChannelState::Closed {
                self.close(ChannelIndex(number));
            }
        }
    }
    /// The channel of a session.
    #[must_use]
    #[inline]
    pub fn find(&self, session: SessionId) -> Option<ChannelIndex> {
        self.index.find(session.0).map(ChannelIndex)
    }
    /// As [`ChannelTable::find`], but tries the channel of the previous call first.
    #[inline(always)]
    pub fn find_again(&mut self, session: SessionId) -> Option<ChannelIndex> {
        let recent = &self.channels[self.recent.0 as usize];
        if recent.state == ChannelState::Closed || recent.end.session() != session {
            self.recent = self.find(session)?;
        }
        Some(self.recent)
    }
    /// All open channels.
    pub fn open_lanes(&self) -> impl Iterator<Item = ChannelIndex> + '_ {
        let numbers = (0..).zip(&self.channels);
        numbers
            .filter(|(_, channel)| channel.state != ChannelState::Closed)
            .map(|(number, _)| ChannelIndex(number))
    }
    /// The first open channel whose index is at least `from`, except those that a gateway carries.
    #[must_use]
    pub fn open_from(&self, from: ChannelIndex) -> Option<ChannelIndex> {
        let mut numbers = (from.0..).zip(&self.channels[from.0 as usize..]);
        numbers
            .find(|(_, channel)| {
                channel.state != ChannelState::Closed && !channel.route.is_carried()
            })
            .map(|(number, _)| ChannelIndex(number))
    }
    #[must_use]
    pub fn open_count(&self) -> usize {
        self.channels.len() - self.free.len()
    }

    /// Processes a datagram that has [`FLAG_LANE`] set. `body` includes the [`ChannelHeader`].
    ///
    /// # Errors
    /// Why it was dropped. The caller should answer [`ChannelError::UnknownSession`], so that the client
    /// sends a new hello.
    pub fn receive(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        header: &DatagramHeader,
        kind: DatagramKind,
        body: &[u8],
        lent: &Lent<'_>,
    ) -> Result<ChannelIndex, ChannelError> {
        if header.flags & FLAG_LANE == 0 {
            return Err(ChannelError::Kind);
        }
        let (prefix, body) =
            ChannelHeader::ref_from_prefix(body).map_err(|_| ChannelError::Body)?;
        let session = SessionId(prefix.session.get());
        let channel = self.find_again(session).ok_or(ChannelError::UnknownSession { session })?;
        let slot = &mut self.channels[channel.0 as usize];
        if slot.end.epoch() != prefix.epoch.get() {
            return Err(ChannelError::StaleEpoch);
        }
        if slot.end.peer() != from || slot.route.is_carried() {
            return Err(ChannelError::ForeignAddress);
        }
        slot.end.set_reply_time(self.reply_time);
        slot.end.set_status_delay(self.status_delay_ns.max(self.reply_time.long_ns()));
        let outcome = slot.end.receive(now, header, kind, body, &mut self.input_pool, lent);
        slot.output.acknowledge(&mut self.output_pool, slot.end.acknowledged());
        if slot.end.has_message() && !slot.ready {
            slot.ready = true;
            self.ready.push_back(channel.0);
        }
        self.reschedule(now, channel);
        outcome.map(|()| channel)
    }

    /// Whether a channel refers to received bytes in the network's memory.
    #[inline(always)]
    #[must_use]
    pub fn borrows_input(&self) -> bool {
        !self.input_pool.loans.is_empty()
    }
    /// Copies those bytes into the pool, so that the network may overwrite them.
    pub fn recall_input(&mut self, lent: &Lent<'_>) {
        let mut searched = 0;
        while let Some(channel) =
            self.input_pool.loans.next_borrower(&(0..usize::MAX), &mut searched)
        {
            self.channels[channel as usize].end.recall(&mut self.input_pool, lent);
        }
    }
    /// Copies the borrowed replies that start within `offsets` into the pool, so that they may be overwritten.
    pub fn recall_output(&mut self, lent: &Lent<'_>, offsets: &Range<usize>) {
        let mut searched = 0;
        while let Some(channel) = self.output_pool.loans.next_borrower(offsets, &mut searched) {
            self.channels[channel as usize].output.recall(&mut self.output_pool, lent);
        }
    }

    /// Records the time from a command's append to its reply.
    #[inline(always)]
    pub fn reply_took(&mut self, took_ns: u64) {
        self.reply_time.sample(took_ns);
    }

    /// Pops the next channel with a complete message, round-robin. [`ChannelTable::consume_front`] queues it
    /// again if it has another message, and so does [`ChannelTable::put_back`].
    #[inline]
    pub fn next_ready(&mut self) -> Option<ChannelIndex> {
        let number = self.ready.pop_front()?;
        self.channels[number as usize].ready = false;
        Some(ChannelIndex(number))
    }
    /// Number of channels in the ready list.
    #[must_use]
    pub fn ready_count(&self) -> usize {
        self.ready.len()
    }
    /// Returns a channel to the front of the ready list, because its message cannot be handled yet.
    pub fn put_back(&mut self, channel: ChannelIndex) {
        let slot = &mut self.channels[channel.0 as usize];
        if slot.state != ChannelState::Closed && !slot.ready {
            slot.ready = true;
            self.ready.push_front(channel.0);
        }
    }
    /// The header of the channel's first message, if that is complete.
    #[inline(always)]
    #[must_use]
    pub fn front_request(&self, channel: ChannelIndex, lent: &Lent<'_>) -> Option<RequestHeader> {
        self.messages(channel, lent).peek()
    }
    /// The payload of that message, whose header is `request`.
    #[inline(always)]
    #[must_use]
    pub fn front_payload<'p>(
        &'p self,
        channel: ChannelIndex,
        lent: &Lent<'p>,
        request: &RequestHeader,
    ) -> Parts<'p> {
        self.slot(channel).end.input().front_payload(&self.input_pool, lent, request.length.get())
    }
    /// Whether the channel's first message has an invalid length. The caller should close the session.
    #[must_use]
    pub fn is_malformed(&self, channel: ChannelIndex) -> bool {
        self.slot(channel).end.input().is_malformed()
    }
    /// Consumes the channel's first message, which must be complete.
    pub fn consume_front(&mut self, now: Nanos, channel: ChannelIndex, lent: &Lent<'_>) {
        let bytes = self.channels[channel.0 as usize].end.input().front_span();
        self.consume_burst(now, channel, lent, bytes);
    }
    /// Iterates over the channel's complete messages, in order.
    #[inline(always)]
    #[must_use]
    pub fn messages<'p>(&'p self, channel: ChannelIndex, lent: &Lent<'p>) -> Messages<'p> {
        self.slot(channel).end.messages(&self.input_pool, lent)
    }
    /// Consumes several messages of a channel. `bytes` is the sum of their spans.
    pub fn consume_burst(
        &mut self,
        now: Nanos,
        channel: ChannelIndex,
        lent: &Lent<'_>,
        bytes: u64,
    ) {
        self.channels[channel.0 as usize].end.consume_burst(now, &mut self.input_pool, lent, bytes);
        self.after_consume(now, channel);
    }
    #[inline]
    fn after_consume(&mut self, now: Nanos, channel: ChannelIndex) {
        let slot = &mut self.channels[channel.0 as usize];
        if slot.end.has_message() && !slot.ready {
            slot.ready = true;
            self.ready.push_back(channel.0);
        }
        if !slot.route.is_carried() {
            self.reschedule(now, channel);
        }
    }

    /// Queues an answer whose payload is the concatenated `parts`.
    ///
    /// # Errors
    /// [`ChannelRefusal`]: nothing was written. A retry may succeed once acknowledgements free memory.
    #[inline(always)]
    pub fn answer(
        &mut self,
        channel: ChannelIndex,
        header: AnswerHeader,
        parts: &[&[u8]],
    ) -> Result<(), ChannelRefusal> {
        self.answer_in_place(channel, header, parts, &Lent::NONE)
    }
    /// As [`ChannelTable::answer`], but long parts that are `lent` are sent from where they are.
    #[inline(always)]
    pub fn answer_in_place(
        &mut self,
        channel: ChannelIndex,
        header: AnswerHeader,
        parts: &[&[u8]],
        lent: &Lent<'_>,
    ) -> Result<(), ChannelRefusal> {
        let slot = &mut self.channels[channel.0 as usize];
        if slot.route.is_carried() {
            return self.answer_carried(channel, header, parts, lent);
        }
        let tail = slot.output.push(&mut self.output_pool, lent, header, parts)?;
        slot.end.set_tail(tail);
        if !slot.dirty {
            slot.dirty = true;
            self.dirty.push_back(channel.0);
        }
        Ok(())
    }

    /// Sends what is due on at most `lanes_max` channels, and returns how many it served. `template`
    /// supplies the header's group, node, leadership and incarnation.
    /// `sent` is called right after each channel is served.
    pub fn transmit_due<N: Network>(
        &mut self,
        now: Nanos,
        network: &mut N,
        template: &DatagramHeader,
        lent: &Lent<'_>,
        lanes_max: usize,
        mut sent: impl FnMut(&ChannelEnd),
    ) -> usize {
        let room = lanes_max.saturating_sub(self.dirty.len());
        for _ in 0..room {
            let Some(number) = self.deadlines.pop(now) else { break };
            self.reschedule(now, ChannelIndex(number));
        }
        let mut done = 0;
        while done < lanes_max {
            let Some(number) = self.dirty.pop_front() else { break };
            let NodeChannel { end, output, dirty, state, route, .. } =
                &mut self.channels[number as usize];
            *dirty = false;
            if route.is_carried() {
                if *state == ChannelState::Closing {
                    self.close(ChannelIndex(number));
                }
                continue;
            }
            let mut answers =
                Answers { output, pool: &self.output_pool, lent, scratch: &mut self.scratch };
            end.transmit_from(now, network, template, &mut answers);
            sent(end);
            done += 1;
            if *state == ChannelState::Closing {
                self.close(ChannelIndex(number));
            } else {
                self.deadlines.by(number, end.deadline());
            }
        }
        done
    }
    /// When [`ChannelTable::transmit_due`] next has work; 0 means now, and `None` not before another event.
    #[must_use]
    #[inline]
    pub fn deadline(&self) -> Option<Nanos> {
        if self.dirty.is_empty() { self.deadlines.earliest() } else { Some(Nanos(0)) }
    }

    /// This node's end of an open channel.
    #[must_use]
    pub fn end(&self, channel: ChannelIndex) -> &ChannelEnd {
        &self.slot(channel).end
    }
    /// The input pool and the output pool.
    #[must_use]
    pub fn pools(&self) -> [&Pool; 2] {
        [&self.input_pool, &self.output_pool]
    }

    fn slot(&self, channel: ChannelIndex) -> &NodeChannel {
        let slot = &self.channels[channel.0 as usize];
        assert!(slot.state != ChannelState::Closed, "the lane is open");
        slot
    }

    /// Reschedules a channel after an event: into the dirty list if it is due, otherwise on a timer.
    fn reschedule(&mut self, now: Nanos, channel: ChannelIndex) {
        let slot = &mut self.channels[channel.0 as usize];
        let due = slot.end.deadline();
        if due > now {
            self.deadlines.by(channel.0, due);
        } else if !slot.dirty {
            slot.dirty = true;
            self.dirty.push_back(channel.0);
        }
    }
}
