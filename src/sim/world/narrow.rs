//! The link to one node, with a limited bandwidth towards that node, a round trip and losses.
//!
//! Datagrams wait in a queue that drops what does not fit. Catch-up connections get the bandwidth that
//! the datagrams leave, as far as TCP can use it.

use super::plan::{MILLION, Plan};
use super::tcp::TcpSender;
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
    pub(crate) node: Option<usize>,
    shape: LinkShape,
    random: Prng,
    tcp: TcpSender,
    /// When each queue will be empty.
    datagrams_until: Nanos,
    frames_until: Nanos,
    requests_until: Nanos,
    /// When the last frame towards the node will have been sent.
    sent_until: Nanos,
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
        Self::of(plan, node, shape)
    }

    pub(crate) fn of(plan: &Plan, node: Option<usize>, shape: LinkShape) -> Self {
        Self {
            node,
            shape,
            random: plan.random("narrow-link-losses"),
            tcp: TcpSender::new(shape.round_trip_ns, shape.loss),
            datagrams_until: Nanos(0),
            frames_until: Nanos(0),
            requests_until: Nanos(0),
            sent_until: Nanos(0),
        }
    }

    /// Slows TCP down for a delay and a loss that the rest of the path causes.
    pub(crate) fn set_tcp_path(&mut self, round_trip_ns: u64, loss: u64) {
        self.tcp = TcpSender::new(round_trip_ns, loss);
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

    /// Returns the delay that the link adds to a core's datagram, or `None` if it drops the datagram.
    pub(crate) fn pass_datagram(
        &mut self,
        now: Nanos,
        ends: (Endpoint, Endpoint),
        bytes: usize,
    ) -> Option<u64> {
        let (Endpoint::Node(from), Endpoint::Node(to)) = ends else { return Some(0) };
        if self.node != Some(from) && self.node != Some(to) {
            return Some(0);
        }
        if self.random.below(MILLION) < self.shape.loss {
            return None;
        }
        let way_ns = self.shape.round_trip_ns / 2;
        if self.node == Some(from) {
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
        Some(self.datagrams_until.since(now) + way_ns)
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

    /// Queues a catch-up frame that would otherwise arrive `at`. As on TCP, the node's frames keep
    /// their order, because a needless repetition is costly here.
    pub(crate) fn queue_frame(
        &mut self,
        at: Nanos,
        (from, to): (usize, usize),
        bytes: usize,
    ) -> Passage {
        let way_ns = self.shape.round_trip_ns / 2;
        if Some(to) == self.node {
            let begin = self.sent_until.max(at);
            self.frames_until = self.frames_until.max(at).plus(self.wire_ns(bytes as u64));
            self.sent_until = self.frames_until.max(self.tcp.send(at, bytes as u64)).max(begin);
            return Passage { begin: begin.plus(way_ns), end: self.sent_until.plus(way_ns) };
        }
        if Some(from) != self.node {
            return Passage { begin: at, end: at };
        }
        self.requests_until = self.requests_until.max(at.plus(way_ns));
        Passage { begin: self.requests_until, end: self.requests_until }
    }
}
