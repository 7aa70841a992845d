//! The production queue of retransmission requests, beside what the manual says of it.

use core::net::{IpAddr, SocketAddr};
use std::collections::VecDeque;

use super::super::{Checked, MS};
use crate::check::Violation;
use quorate_base::types::Nanos;
use quorate_subscription::mold::{HEADER_BYTES, RequestFilter};
use quorate_subscription::pacing::RequestQueue;

/// The documented limits on waiting requests: in all, and from one receiver.
const WAITING_MAX: usize = 256;
const WAITING_PER_RECEIVER_MAX: usize = 8;
/// How far answers may run ahead of the rate, ns.
const BURST_NS: u64 = 100 * MS;

type Request = (SocketAddr, [u8; HEADER_BYTES]);

pub(super) struct Requests {
    queue: RequestQueue,
    waiting: VecDeque<Request>,
    interval_ns: u64,
    /// When the answers so far would end at exactly the configured rate.
    busy_until: Nanos,
}

fn failure(text: String) -> Violation {
    Violation::new("mold_requests", text)
}

impl Requests {
    pub(super) fn new(per_second: u64) -> Self {
        let listed = vec!["10.1.0.0/16".parse().expect("a network")];
        Self {
            queue: RequestQueue::new(RequestFilter::new(listed, per_second)),
            waiting: VecDeque::new(),
            interval_ns: Nanos::SECOND / per_second,
            busy_until: Nanos(0),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting.len() == WAITING_MAX
    }

    pub(super) fn push(&mut self, from: SocketAddr, datagram: &[u8]) -> Checked {
        let is_listed = matches!(from.ip(), IpAddr::V4(ip) if ip.octets().starts_with(&[10, 1]));
        let own = self.waiting.iter().filter(|(receiver, _)| *receiver == from).count();
        let has_room = !self.is_full() && own < WAITING_PER_RECEIVER_MAX;
        let request = datagram.try_into().ok().map(|bytes| (from, bytes));
        let due = request.filter(|it| is_listed && has_room && !self.waiting.contains(it));
        let is_queued = self.queue.push(from, datagram);
        if is_queued != due.is_some() {
            let all = self.waiting.len();
            return Err(failure(format!(
                "{all} requests wait, {own} of them from {from}; {datagram:?} is queued: {is_queued}"
            )));
        }
        self.waiting.extend(due);
        Ok(())
    }

    pub(super) fn pop(&mut self, now: Nanos) -> Result<Option<Request>, Violation> {
        let deadline = self.queue.deadline();
        let popped = self.queue.pop(now);
        let is_right = if popped.is_some() {
            popped == self.waiting.pop_front() && self.busy_until <= now.plus(BURST_NS)
        } else {
            self.waiting.is_empty() || self.busy_until > now
        };
        if !is_right || popped.is_some() != deadline.is_some_and(|at| at <= now) {
            return Err(failure(format!(
                "at {now:?} the queue gives {popped:?}; it was due at {deadline:?}, the rate is used \
                 until {:?}, and {} others wait",
                self.busy_until,
                self.waiting.len()
            )));
        }
        if popped.is_some() {
            self.busy_until = self.busy_until.max(now).plus(self.interval_ns);
        }
        Ok(popped)
    }

    /// Counts a long answer as `extra` more requests.
    pub(super) fn charge(&mut self, extra: u64) {
        self.queue.filter.charge(extra);
        self.busy_until = self.busy_until.plus(extra * self.interval_ns);
    }
}
