//! All client channels (*lanes*) of a node. A duty cycle visits only the channels that had an event
//! or whose deadline has passed.
//!
//! ```text
//! datagram -> on_datagram -> ready list -> message / consume    (commands to the log)
//! reply    -> answer      -> dirty list -> transmit             (datagrams to the clients)
//!                            deadlines  /
//! ```

mod carried;

use core::net::SocketAddr;
use std::collections::VecDeque;

use zerocopy::FromBytes;

use self::carried::Route;
pub(crate) use self::carried::{Unpacked, Via};
use super::buffers::{BadMessage, LaneOut, LaneRefusal, Message, Messages};
use super::deadlines::Deadlines;
use super::endpoint::{EndSettings, LaneEnd, LaneError, Outgoing};
use super::index::SessionIndex;
use super::lazy_buffer::Room;
use super::message::AnswerHeader;
use super::pool::Pool;
use super::reply_time::ReplyTime;
use crate::limits::{
    LANE_CHUNK_BYTES_DEFAULT, LANE_MESSAGE_BYTES_MAX, LANE_POOL_BYTES_DEFAULT,
    LANE_WINDOW_BYTES_DEFAULT, SESSIONS_MAX,
};
use crate::stream::auth::channel_mac::ChannelMac;
use crate::stream::transport::datagram::{DatagramHeader, DatagramKind, FLAG_LANE, LaneHeader};
use crate::stream::transport::network::Network;
use crate::types::{Nanos, Position, SessionId};

/// Size of the buffer that joins non-contiguous chunks for sending.
const SCRATCH_BYTES: usize = 60 * 1024;

/// Settings of [`NodeLanes`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LanesSettings {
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

impl Default for LanesSettings {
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
pub struct LaneIndex(pub u32);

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
    New(LaneIndex),
    /// The same channel was already open: the hello is a duplicate.
    Same(LaneIndex),
}

impl Opened {
    #[must_use]
    pub fn lane(self) -> LaneIndex {
        let (Self::New(lane) | Self::Same(lane)) = self;
        lane
    }
}

/// The node's side of one lane.
#[derive(Clone, Debug)]
struct NodeChannel {
    end: LaneEnd,
    output: LaneOut,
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
pub struct NodeLanes {
    lanes: Box<[NodeChannel]>,
    input_pool: Pool,
    output_pool: Pool,
    index: SessionIndex,
    /// The result of the last [`NodeLanes::find_again`].
    recent: LaneIndex,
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

impl NodeLanes {
    /// Allocates all memory up front. No channel is open.
    #[must_use]
    pub fn new(settings: &LanesSettings) -> Self {
        assert!(settings.lanes > 0 && settings.lanes < u32::MAX as usize);
        let lane = |lane: u32| NodeChannel {
            end: LaneEnd::new(&settings.end, lane, settings.seed ^ u64::from(lane)),
            output: LaneOut::new(lane, settings.buffer_bytes),
            state: ChannelState::Closed,
            route: Route::Direct,
            serial: 0,
            ready: false,
            dirty: false,
        };
        let count = settings.lanes as u32;
        Self {
            lanes: (0..count).map(lane).collect(),
            input_pool: Pool::new(settings.pool_bytes / 2, settings.chunk_bytes),
            output_pool: Pool::new(settings.pool_bytes / 2, settings.chunk_bytes),
            index: SessionIndex::new(settings.lanes),
            recent: LaneIndex(0),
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
        if let Some(lane) = self.find(session) {
            let end = &self.lane(lane).end;
            if end.epoch() == epoch && end.peer() == peer {
                return Ok(Opened::Same(lane));
            }
            if end.epoch() > epoch {
                return Err(OpenError::OlderEpoch);
            }
            self.close(lane);
        }
        let number = self.free.pop().ok_or(OpenError::Full)?;
        let lane = &mut self.lanes[number as usize];
        lane.state = ChannelState::Open;
        lane.end.begin(now, session, epoch, peer);
        self.index.insert(session.0, number);
        self.deadlines.by(number, lane.end.deadline());
        Ok(Opened::New(LaneIndex(number)))
    }
    /// Makes a lane that has just been opened send and require this MAC.
    pub(crate) fn protect(&mut self, lane: LaneIndex, mac: ChannelMac) {
        self.lanes[lane.0 as usize].end.protect(mac);
    }
    /// Closes a channel and frees its buffers.
    pub fn close(&mut self, lane: LaneIndex) {
        self.detach(lane);
        let slot = &mut self.lanes[lane.0 as usize];
        assert!(slot.state != ChannelState::Closed, "a lane is closed once");
        (slot.state, slot.route) = (ChannelState::Closed, Route::Direct);
        slot.serial += 1;
        slot.end.clear_input(&mut self.input_pool);
        slot.output.clear(&mut self.output_pool);
        self.index.remove(slot.end.session().0);
        self.deadlines.remove(lane.0);
        if core::mem::take(&mut slot.ready) {
            self.ready.retain(|&other| other != lane.0);
        }
        if core::mem::take(&mut slot.dirty) {
            self.dirty.retain(|&other| other != lane.0);
        }
        self.free.push(lane.0);
    }
    /// Closes a channel after the next [`NodeLanes::transmit`], which acknowledges the client's close
    /// request. If that acknowledgement is lost, the client's retry is refused as an unknown session.
    pub fn close_after_last_word(&mut self, lane: LaneIndex) {
        let slot = &mut self.lanes[lane.0 as usize];
        assert!(slot.state != ChannelState::Closed, "a lane is closed once");
        slot.state = ChannelState::Closing;
        slot.end.acknowledge_now();
        if !slot.dirty {
            slot.dirty = true;
            self.dirty.push_back(lane.0);
        }
    }
    /// Closes all channels, for example when this node stops being the leader.
    pub fn close_all(&mut self) {
        self.ready.clear();
        self.dirty.clear();
        for number in 0..self.lanes.len() as u32 {
            let slot = &mut self.lanes[number as usize];
            (slot.ready, slot.dirty, slot.route) = (false, false, Route::Direct);
            if slot.state != ChannelState::Closed {
                self.close(LaneIndex(number));
            }
        }
    }
    /// The lane of a session.
    #[must_use]
    pub fn find(&self, session: SessionId) -> Option<LaneIndex> {
        self.index.find(session.0).map(LaneIndex)
    }
    /// As [`NodeLanes::find`], but tries the lane of the previous call first.
    #[inline(always)]
    pub(crate) fn find_again(&mut self, session: SessionId) -> Option<LaneIndex> {
        let recent = &self.lanes[self.recent.0 as usize];
        if recent.state == ChannelState::Closed || recent.end.session() != session {
            self.recent = self.find(session)?;
        }
        Some(self.recent)
    }
    /// All open lanes.
    pub fn open_lanes(&self) -> impl Iterator<Item = LaneIndex> + '_ {
        let numbers = (0..).zip(&self.lanes);
        numbers
            .filter(|(_, lane)| lane.state != ChannelState::Closed)
            .map(|(number, _)| LaneIndex(number))
    }
    /// The first open channel whose index is at least `from`, except those that a gateway carries.
    #[must_use]
    pub fn open_from(&self, from: LaneIndex) -> Option<LaneIndex> {
        let mut numbers = (from.0..).zip(&self.lanes[from.0 as usize..]);
        numbers
            .find(|(_, lane)| lane.state != ChannelState::Closed && !lane.route.is_carried())
            .map(|(number, _)| LaneIndex(number))
    }
    #[must_use]
    pub fn open_count(&self) -> usize {
        self.lanes.len() - self.free.len()
    }

    /// Processes a datagram that has [`FLAG_LANE`] set. `body` includes the [`LaneHeader`].
    ///
    /// # Errors
    /// Why it was dropped. The caller should answer [`LaneError::UnknownSession`], so that the client
    /// sends a new hello.
    pub fn on_datagram(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        header: &DatagramHeader,
        kind: DatagramKind,
        body: &[u8],
    ) -> Result<LaneIndex, LaneError> {
        if header.flags & FLAG_LANE == 0 {
            return Err(LaneError::Kind);
        }
        let (prefix, body) = LaneHeader::ref_from_prefix(body).map_err(|_| LaneError::Body)?;
        let session = SessionId(prefix.session.get());
        let lane = self.find_again(session).ok_or(LaneError::UnknownSession { session })?;
        let slot = &mut self.lanes[lane.0 as usize];
        if slot.end.epoch() != prefix.epoch.get() {
            return Err(LaneError::StaleEpoch);
        }
        if slot.end.peer() != from || slot.route.is_carried() {
            return Err(LaneError::ForeignAddress);
        }
        slot.end.set_reply_time(self.reply_time);
        slot.end.set_status_delay(self.status_delay_ns.max(self.reply_time.long_ns()));
        let outcome = slot.end.on_datagram(now, header, kind, body, &mut self.input_pool);
        slot.output.acknowledge(&mut self.output_pool, slot.end.acknowledged());
        if slot.end.has_message() && !slot.ready {
            slot.ready = true;
            self.ready.push_back(lane.0);
        }
        self.attend(now, lane);
        outcome.map(|()| lane)
    }

    /// Records the time from a command's append to its reply.
    #[inline(always)]
    pub(crate) fn reply_took(&mut self, took_ns: u64) {
        self.reply_time.sample(took_ns);
    }

    /// Pops the next channel with a complete message, round-robin. [`NodeLanes::consume`] queues it
    /// again if it has another message, and so does [`NodeLanes::put_back`].
    #[inline]
    pub fn next_ready(&mut self) -> Option<LaneIndex> {
        let number = self.ready.pop_front()?;
        self.lanes[number as usize].ready = false;
        Some(LaneIndex(number))
    }
    /// Number of channels in the ready list.
    #[must_use]
    pub fn ready_count(&self) -> usize {
        self.ready.len()
    }
    /// Returns a channel to the front of the ready list, because its message cannot be handled yet.
    pub fn put_back(&mut self, lane: LaneIndex) {
        let slot = &mut self.lanes[lane.0 as usize];
        if slot.state != ChannelState::Closed && !slot.ready {
            slot.ready = true;
            self.ready.push_front(lane.0);
        }
    }
    /// The channel's first unconsumed message, if it is complete.
    ///
    /// # Errors
    /// The client has violated the protocol. The caller should close its session.
    pub fn message(&self, lane: LaneIndex) -> Result<Option<Message<'_>>, BadMessage> {
        self.lane(lane).end.message(&self.input_pool)
    }
    /// Consumes the channel's first message.
    pub fn consume(&mut self, now: Nanos, lane: LaneIndex) {
        self.lanes[lane.0 as usize].end.consume(now, &mut self.input_pool);
        self.after_consume(now, lane);
    }
    /// Iterates over the channel's complete messages, in order.
    #[inline(always)]
    pub(crate) fn messages(&self, lane: LaneIndex) -> Messages<'_> {
        self.lane(lane).end.messages(&self.input_pool)
    }
    /// Consumes several messages of a channel. `bytes` is the sum of their spans.
    pub(crate) fn consume_burst(&mut self, now: Nanos, lane: LaneIndex, bytes: u64) {
        self.lanes[lane.0 as usize].end.consume_burst(now, &mut self.input_pool, bytes);
        self.after_consume(now, lane);
    }
    #[inline]
    fn after_consume(&mut self, now: Nanos, lane: LaneIndex) {
        let slot = &mut self.lanes[lane.0 as usize];
        if slot.end.has_message() && !slot.ready {
            slot.ready = true;
            self.ready.push_back(lane.0);
        }
        if !slot.route.is_carried() {
            self.attend(now, lane);
        }
    }

    /// Queues an answer whose payload is the concatenated `parts`.
    ///
    /// # Errors
    /// [`LaneRefusal`]: nothing was written. A retry may succeed once acknowledgements free memory.
    #[inline(always)]
    pub fn answer(
        &mut self,
        lane: LaneIndex,
        header: AnswerHeader,
        parts: &[&[u8]],
    ) -> Result<(), LaneRefusal> {
        let slot = &mut self.lanes[lane.0 as usize];
        if slot.route.is_carried() {
            return self.answer_carried(lane, header, parts);
        }
        let tail = slot.output.write(&mut self.output_pool, header, parts)?;
        slot.end.set_tail(tail);
        if !slot.dirty {
            slot.dirty = true;
            self.dirty.push_back(lane.0);
        }
        Ok(())
    }

    /// Sends what is due on at most `lanes_max` channels, and returns how many it served. `template`
    /// supplies the header's group, node, leadership and incarnation.
    pub fn transmit<N: Network>(
        &mut self,
        now: Nanos,
        network: &mut N,
        template: &DatagramHeader,
        lanes_max: usize,
    ) -> usize {
        self.transmit_telling(now, network, template, lanes_max, |_| ())
    }

    /// As [`NodeLanes::transmit`], and calls `sent` right after serving each channel.
    pub fn transmit_telling<N: Network>(
        &mut self,
        now: Nanos,
        network: &mut N,
        template: &DatagramHeader,
        lanes_max: usize,
        mut sent: impl FnMut(&LaneEnd),
    ) -> usize {
        let room = lanes_max.saturating_sub(self.dirty.len());
        for _ in 0..room {
            let Some(number) = self.deadlines.pop(now) else { break };
            self.attend(now, LaneIndex(number));
        }
        let body_bytes = network.body_bytes(size_of::<LaneHeader>()).max(1);
        let whole = (SCRATCH_BYTES / body_bytes).max(1) * body_bytes;
        let mut done = 0;
        while done < lanes_max {
            let Some(number) = self.dirty.pop_front() else { break };
            let NodeChannel { end, output, dirty, state, route, .. } =
                &mut self.lanes[number as usize];
            *dirty = false;
            if route.is_carried() {
                if *state == ChannelState::Closing {
                    self.close(LaneIndex(number));
                }
                continue;
            }
            let scratch = &mut self.scratch[..whole.min(SCRATCH_BYTES)];
            let mut bytes = PoolBytes { output, pool: &self.output_pool, scratch };
            end.transmit(now, network, template, &mut bytes);
            sent(end);
            done += 1;
            if *state == ChannelState::Closing {
                self.close(LaneIndex(number));
            } else {
                self.deadlines.by(number, end.deadline());
            }
        }
        done
    }
    /// When [`NodeLanes::transmit`] next has work; 0 means now, and `None` not before another event.
    #[must_use]
    #[inline]
    pub fn deadline(&self) -> Option<Nanos> {
        if self.dirty.is_empty() { self.deadlines.earliest() } else { Some(Nanos(0)) }
    }

    /// This node's end of an open channel.
    #[must_use]
    pub fn end(&self, lane: LaneIndex) -> &LaneEnd {
        &self.lane(lane).end
    }
    /// The input pool and the output pool.
    #[must_use]
    pub fn pools(&self) -> [&Pool; 2] {
        [&self.input_pool, &self.output_pool]
    }

    fn lane(&self, lane: LaneIndex) -> &NodeChannel {
        let slot = &self.lanes[lane.0 as usize];
        assert!(slot.state != ChannelState::Closed, "the lane is open");
        slot
    }

    /// Reschedules a channel after an event: into the dirty list if it is due, otherwise on a timer.
    fn attend(&mut self, now: Nanos, lane: LaneIndex) {
        let slot = &mut self.lanes[lane.0 as usize];
        let due = slot.end.deadline();
        if due > now {
            self.deadlines.by(lane.0, due);
        } else if !slot.dirty {
            slot.dirty = true;
            self.dirty.push_back(lane.0);
        }
    }
}

/// The bytes of one lane in the pool.
struct PoolBytes<'a> {
    output: &'a mut LaneOut,
    pool: &'a Pool,
    scratch: &'a mut [u8],
}

impl Outgoing for PoolBytes<'_> {
    fn bytes(&mut self, from: Position, to: Position) -> &[u8] {
        self.output.chunk(self.pool, from, to, self.scratch)
    }
}
