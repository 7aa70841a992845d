//! A link of limited bandwidth, which carries the log to one node.
//!
//! The log stream and the catch-up connections each have a queue and the stated bandwidth, which stands
//! in for the share that TCP leaves to other traffic. Control datagrams are too small to count.

use super::plan::Plan;
use super::wire::Endpoint;
use crate::features::Feature;
use quorate_base::types::Nanos;

/// The bandwidths that a seed chooses from: 20, 50 and 100 Mbit/s.
const BYTES_PER_SECOND: [u64; 3] = [2_500_000, 6_250_000, 12_500_000];
/// The bandwidth of some trials: 500 kbit/s. A whole piece then takes two seconds.
const SLOW_BYTES_PER_SECOND: u64 = 62_500;
/// The time between two parts of a frame that the receiver notices.
const PART_NS: u64 = 40 * Nanos::MILLISECOND;
/// A datagram that would wait for longer is dropped.
const QUEUE_NS: u64 = 50 * Nanos::MILLISECOND;

pub(crate) struct NarrowLink {
    pub(crate) node: Option<usize>,
    bytes_per_second: u64,
    /// When each queue will be empty.
    datagrams_until: Nanos,
    frames_until: Nanos,
    requests_until: Nanos,
}

impl NarrowLink {
    pub(super) fn new(plan: &Plan) -> Self {
        let mut random = plan.random("narrow-link-choices");
        Self {
            node: plan.uses(Feature::NarrowLink).then(|| random.below(plan.nodes as u64) as usize),
            bytes_per_second: BYTES_PER_SECOND[random.below(3) as usize],
            datagrams_until: Nanos(0),
            frames_until: Nanos(0),
            requests_until: Nanos(0),
        }
    }

    pub(crate) const fn time_ns(&self, bytes: u64) -> u64 {
        bytes * Nanos::SECOND / self.bytes_per_second
    }

    pub(crate) const fn slow_down(&mut self) {
        self.bytes_per_second = SLOW_BYTES_PER_SECOND;
    }

    /// How long before its end each part of a frame arrives at `to`.
    pub(crate) fn parts_of(&self, to: usize, bytes: usize) -> impl Iterator<Item = u64> + use<> {
        let time_ns = if Some(to) == self.node { self.time_ns(bytes as u64) } else { 0 };
        (PART_NS..time_ns).step_by(PART_NS as usize)
    }

    /// Queues a datagram. Returns the added delay, or `None` if the queue is full.
    pub(crate) fn queue_datagram(
        &mut self,
        now: Nanos,
        ends: (Endpoint, Endpoint),
        bytes: usize,
    ) -> Option<u64> {
        if !matches!(ends, (Endpoint::Node(_), Endpoint::Node(to)) if Some(to) == self.node) {
            return Some(0);
        }
        if self.datagrams_until.since(now) > QUEUE_NS {
            return None;
        }
        self.datagrams_until = self.datagrams_until.max(now).plus(self.time_ns(bytes as u64));
        Some(self.datagrams_until.since(now))
    }

    /// When a catch-up frame arrives that would otherwise arrive `at`. As on TCP, the node's frames keep
    /// their order, because a needless repetition is costly here.
    pub(crate) fn queue_frame(
        &mut self,
        at: Nanos,
        (from, to): (usize, usize),
        bytes: usize,
    ) -> Nanos {
        if Some(to) == self.node {
            self.frames_until = self.frames_until.max(at).plus(self.time_ns(bytes as u64));
            self.frames_until
        } else if Some(from) == self.node {
            self.requests_until = self.requests_until.max(at);
            self.requests_until
        } else {
            at
        }
    }
}
