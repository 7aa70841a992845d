//! The link to one node or site, with a limited bandwidth in that direction, a round trip and losses.
//!
//! Datagrams wait in a queue that drops what does not fit. Catch-up connections get the bandwidth that
//! the datagrams leave, as far as TCP can use it. Each has a window of its own. Where the windows of several add up
//! to more than the link carries, the excess queues and delays the datagrams, and what overflows raises their loss.

use core::ops::Range;
use std::collections::BTreeMap;

use super::plan::{MILLION, Plan};
use super::tcp::{SEGMENT_BYTES, TcpSender};
use super::wire::Endpoint;
use crate::features::Feature;
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;

/// The bandwidths that a seed chooses from: 20, 50 and 100 Mbit/s.
const BYTES_PER_SECOND: [u64; 3] = [2_500_000, 6_250_000, 12_500_000];
/// The bandwidth of some trials: 500 kbit/s. A whole piece then takes two seconds.
const SLOW_BYTES_PER_SECOND: u64 = 62_500;
/// The time between two parts of a frame that the receiver notices.
const PART_NS: u64 = 40 * Nanos::MILLISECOND;
/// The headers of Ethernet, IP and UDP.
const HEADER_BYTES: u64 = 42;
/// The round trips in which TCP and TLS open a further connection.
const HANDSHAKE_TRIPS: u64 = 2;
/// The requester closes a further connection that has been idle for this long.
const IDLE_NS: u64 = 5 * Nanos::SECOND;

/// The properties of a link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkShape {
    pub(crate) bytes_per_second: u64,
    /// It is added to the network's own delays.
    pub(crate) round_trip_ns: u64,
    /// In each direction, in parts per million.
    pub(crate) loss: u64,
    /// A datagram that would wait for longer is dropped.
    pub(crate) queue_ns: u64,
}

pub(crate) struct NarrowLink {
    /// The nodes behind the link.
    pub(crate) far: Range<usize>,
    /// The bytes of all catch-up frames that have crossed towards them.
    pub(crate) crossed_bytes: u64,
    shape: LinkShape,
    random: Prng,
    /// The sender with which each connection starts.
    tcp: TcpSender,
    /// By the near node, the far node and the connection's index.
    connections: BTreeMap<(usize, usize, usize), Connection>,
    /// When each queue will be empty.
    datagrams_until: Nanos,
    frames_until: Nanos,
    /// When the last datagram towards the far nodes leaves the queue.
    left_at: Nanos,
}

struct Connection {
    tcp: TcpSender,
    /// When its last frame towards the far node will have been sent, and the last one from there arrives.
    sent_until: Nanos,
    requests_until: Nanos,
    /// The bytes that it has under way until `sent_until`.
    flying_bytes: u64,
}

/// When a catch-up frame begins to arrive, and when it is complete.
pub(crate) struct Passage {
    begin: Nanos,
    pub(crate) end: Nanos,
}

impl Passage {
    /// The times at which the receiver notices that a part has come.
    pub(crate) fn parts(&self) -> impl Iterator<Item = Nanos> + use<> {
        (self.begin.0 + PART_NS..self.end.0).step_by(PART_NS as usize).map(Nanos)
    }
}

impl NarrowLink {
    pub(super) fn new(plan: &Plan) -> Self {
        let mut random = plan.random("narrow-link-choices");
        let node = plan.uses(Feature::NarrowLink).then(|| random.below(plan.nodes as u64) as usize);
        let shape = LinkShape {
            bytes_per_second: BYTES_PER_SECOND[random.below(3) as usize],
            round_trip_ns: 0,
            loss: 0,
            queue_ns: 50 * Nanos::MILLISECOND,
        };
        Self::of(plan, node.map_or(0..0, |node| node..node + 1), shape)
    }

    pub(crate) fn of(plan: &Plan, far: Range<usize>, shape: LinkShape) -> Self {
        Self {
            far,
            crossed_bytes: 0,
            connections: BTreeMap::new(),
            shape,
            random: plan.random("narrow-link-losses"),
            tcp: TcpSender::new(shape.round_trip_ns, shape.loss),
            datagrams_until: Nanos(0),
            frames_until: Nanos(0),
            left_at: Nanos(0),
        }
    }

    /// Slows TCP down for a delay and a loss that the rest of the path causes.
    pub(crate) fn set_tcp_path(&mut self, round_trip_ns: u64, loss: u64) {
        self.tcp = TcpSender::new(round_trip_ns, loss);
        for connection in self.connections.values_mut() {
            connection.tcp = self.tcp.clone();
        }
    }

    /// The time in which a catch-up copies `bytes`.
    pub(crate) fn time_ns(&self, bytes: u64) -> u64 {
        self.wire_ns(bytes).max(self.tcp.steady_ns(bytes))
    }

    const fn wire_ns(&self, bytes: u64) -> u64 {
        bytes * Nanos::SECOND / self.shape.bytes_per_second
    }

    pub(crate) const fn slow_down(&mut self) {
        self.shape.bytes_per_second = SLOW_BYTES_PER_SECOND;
    }

    /// The delay, and the loss in parts per million, that the busy connections cause, if there are `least` or more.
    fn congestion(&self, now: Nanos, least: u64) -> (u64, u64) {
        let busy =
            self.connections.values().filter(|it| it.sent_until > now && it.flying_bytes > 0);
        let count = busy.clone().count() as u64;
        if count < least {
            return (0, 0);
        }
        let LinkShape { bytes_per_second, queue_ns, .. } = self.shape;
        let round_trip_ns = self.tcp.round_trip_ns;
        let flying_ns = self.wire_ns(busy.map(|it| it.flying_bytes).sum());
        let excess_ns = flying_ns.saturating_sub(round_trip_ns);
        if excess_ns <= queue_ns {
            return (excess_ns, 0);
        }
        let held_bytes = (round_trip_ns + queue_ns) / 1000 * bytes_per_second / MILLION;
        (queue_ns, TcpSender::loss_at((held_bytes / count).max(2 * SEGMENT_BYTES)))
    }

    /// Returns the delay that the link adds to a core's datagram, or `None` if it drops the datagram.
    pub(crate) fn pass_datagram(
        &mut self,
        now: Nanos,
        ends: (Endpoint, Endpoint),
        bytes: usize,
    ) -> Option<u64> {
        let (Endpoint::Node(from), Endpoint::Node(to)) = ends else { return Some(0) };
        let is_outward = self.far.contains(&to);
        if self.far.contains(&from) == is_outward {
            return Some(0);
        }
        let (queued_ns, loss) = if is_outward { self.congestion(now, 2) } else { (0, 0) };
        if self.random.below(MILLION) < self.shape.loss.max(loss) {
            return None;
        }
        let way_ns = self.shape.round_trip_ns / 2;
        if !is_outward {
            return Some(way_ns);
        }
        if self.datagrams_until.since(now) > self.shape.queue_ns {
            return None;
        }
        let wire_ns = self.wire_ns(bytes as u64 + HEADER_BYTES);
        self.datagrams_until = self.datagrams_until.max(now).plus(wire_ns);
        if self.frames_until > now {
            self.frames_until = self.frames_until.plus(wire_ns);
        }
        self.left_at = self.left_at.max(self.datagrams_until).max(now.plus(queued_ns));
        Some(self.left_at.since(now) + way_ns)
    }

    /// Like [`NarrowLink::pass_datagram`], between control threads. The seeds' links let these pass,
    /// because their heartbeats are too frequent for a slow link.
    pub(crate) fn pass_control(
        &mut self,
        now: Nanos,
        ends: (Endpoint, Endpoint),
        bytes: usize,
    ) -> Option<u64> {
        if self.shape.round_trip_ns == 0 { Some(0) } else { self.pass_datagram(now, ends, bytes) }
    }

    /// Queues a catch-up frame that would otherwise arrive `at`. As on TCP, a connection's frames keep
    /// their order, because a needless repetition is costly here.
    pub(crate) fn queue_frame(
        &mut self,
        at: Nanos,
        (from, to): (usize, usize),
        index: usize,
        bytes: usize,
    ) -> Passage {
        let is_outward = self.far.contains(&to);
        if self.far.contains(&from) == is_outward {
            return Passage { begin: at, end: at };
        }
        let bytes = bytes as u64;
        let way_ns = self.shape.round_trip_ns / 2;
        let (queued_ns, _) = self.congestion(at, 1);
        let wire_ns = self.wire_ns(bytes);
        let key = if is_outward { (from, to, index) } else { (to, from, index) };
        let connection = self.connections.entry(key).or_insert_with(|| Connection {
            tcp: self.tcp.clone(),
            sent_until: Nanos(0),
            requests_until: Nanos(0),
            flying_bytes: 0,
        });
        if !is_outward {
            let used_at = connection.sent_until.max(connection.requests_until);
            let is_new = index > 0 && (used_at == Nanos(0) || at.since(used_at) > IDLE_NS);
            let opening_ns = u64::from(is_new) * HANDSHAKE_TRIPS * self.shape.round_trip_ns;
            let end = connection.requests_until.max(at.plus(opening_ns + way_ns));
            connection.requests_until = end;
            return Passage { begin: end, end };
        }
        self.crossed_bytes += bytes;
        let begin = connection.sent_until.max(at);
        self.frames_until = self.frames_until.max(at).plus(wire_ns);
        // A single segment waits only for the queue, and not for the whole pieces of other connections.
        let is_small = bytes < SEGMENT_BYTES;
        let passed = if is_small { at.plus(queued_ns + wire_ns) } else { self.frames_until };
        let earlier_bytes = if begin > at { connection.flying_bytes } else { 0 };
        connection.sent_until = passed.max(connection.tcp.send(at, bytes)).max(begin);
        connection.flying_bytes =
            (earlier_bytes + if is_small { 0 } else { bytes }).min(connection.tcp.window_bytes());
        Passage { begin: begin.plus(way_ns), end: connection.sent_until.plus(way_ns) }
    }
}
