//! When a MoldUDP64 publisher answers requests and repeats the end of a session.

use core::net::SocketAddr;
use std::collections::VecDeque;

use super::mold::{HEADER_BYTES, Header, RequestFilter};
use super::server::HEARTBEAT_NS;
use quorate_base::types::Nanos;

/// Requests that may wait for the rate limit: in all, and from one receiver.
const WAITING_MAX: usize = 256;
const WAITING_PER_RECEIVER_MAX: usize = 8;
/// How often the end of a session is sent.
const END_REPEATS: u32 = 5;

type Request = (SocketAddr, [u8; HEADER_BYTES]);

/// Delays requests above the rate limit. Dropping one would cost its receiver a whole timeout.
#[derive(Debug)]
pub struct RequestQueue {
    pub filter: RequestFilter,
    waiting: VecDeque<Request>,
}

impl RequestQueue {
    #[must_use]
    pub fn new(filter: RequestFilter) -> Self {
        Self { filter, waiting: VecDeque::new() }
    }

    /// Returns false if the datagram is ignored.
    pub fn push(&mut self, from: SocketAddr, datagram: &[u8]) -> bool {
        let Ok(request) = datagram.try_into() else { return false };
        let own = || self.waiting.iter().filter(|(receiver, _)| *receiver == from);
        let queued = self.filter.is_listed(from.ip())
            && self.waiting.len() < WAITING_MAX
            && own().count() < WAITING_PER_RECEIVER_MAX
            && own().all(|&(_, earlier)| earlier != request);
        if queued {
            self.waiting.push_back((from, request));
        }
        queued
    }

    /// The oldest request, if the rate allows an answer now.
    pub fn pop(&mut self, now: Nanos) -> Option<Request> {
        let (from, _) = self.waiting.front()?;
        if self.filter.admit(from.ip(), now) { self.waiting.pop_front() } else { None }
    }

    /// When [`RequestQueue::pop`] will return a request.
    #[must_use]
    pub fn deadline(&self) -> Option<Nanos> {
        self.waiting.front().map(|_| self.filter.admits_at())
    }
}

/// The end of a session, which is repeated like a heartbeat because any datagram may be lost.
#[derive(Debug)]
pub struct SessionEnd {
    header: Header,
    left: u32,
    due: Nanos,
}

impl SessionEnd {
    #[must_use]
    pub fn new(header: Header) -> Self {
        Self { header, left: END_REPEATS, due: Nanos(0) }
    }

    /// The datagram to send, if one is due.
    pub fn poll(&mut self, now: Nanos) -> Option<Header> {
        (self.left > 0 && now >= self.due).then(|| {
            (self.left, self.due) = (self.left - 1, now.plus(HEARTBEAT_NS));
            self.header
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mold::END_OF_SESSION;

    fn queue() -> RequestQueue {
        RequestQueue::new(RequestFilter::new(vec!["10.1.0.0/16".parse().unwrap()], 1000))
    }

    fn receiver(port: u16) -> SocketAddr {
        ([10, 1, 0, 1], port).into()
    }

    #[test]
    fn receiver_with_one_request_at_a_time_gets_the_configured_rate() {
        let (mut queue, start) = (queue(), Nanos(Nanos::SECOND));
        let mut now = start;
        for _ in 0..2100 {
            assert!(queue.push(receiver(1), &[0; HEADER_BYTES]));
            now = now.max(queue.deadline().unwrap());
            assert!(queue.pop(now).is_some());
        }
        assert_eq!(now.since(start) / Nanos::MILLISECOND, 1999);
    }

    #[test]
    fn one_receiver_cannot_fill_the_queue() {
        let mut queue = queue();
        let queued = (0..=255).filter(|&byte| queue.push(receiver(1), &[byte; HEADER_BYTES]));
        assert_eq!(queued.count(), WAITING_PER_RECEIVER_MAX);
        assert!(queue.push(receiver(2), &[0; HEADER_BYTES]));
        assert!(!queue.push(receiver(2), &[0; HEADER_BYTES]), "a repeat is answered once");
        assert!(!queue.push(receiver(3), &[0; HEADER_BYTES + 1]));
        assert!(!queue.push(([10, 2, 0, 1], 1).into(), &[0; HEADER_BYTES]));
        (3..1000).for_each(|port| _ = queue.push(receiver(port), &[0; HEADER_BYTES]));
        assert_eq!(queue.waiting.len(), WAITING_MAX);
    }

    #[test]
    fn end_of_session_is_repeated_each_second_for_a_while() {
        let header = Header { session: *b"trades::1a", number: 41, count: END_OF_SESSION };
        let mut end = SessionEnd::new(header);
        let sent = (0..100).filter(|tenth| end.poll(Nanos(tenth * Nanos::SECOND / 10)).is_some());
        assert_eq!(sent.collect::<Vec<_>>(), [0, 10, 20, 30, 40]);
    }
}
