//! The datagrams of MoldUDP64 1.00, and the rules for answering retransmission requests.

use core::net::IpAddr;

use ipnetwork::IpNetwork;

use super::history::{Claim, History, session_name, split_session};
use super::soup::SESSION_BYTES;
use quorate_base::types::{Generation, Nanos};

/// The size of a header, and of a request.
pub const HEADER_BYTES: usize = 20;
/// The count that marks the end of a session.
pub const END_OF_SESSION: u16 = u16::MAX;

/// The start of every datagram. A retransmission request is a header alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Header {
    /// The session's name.
    pub session: [u8; SESSION_BYTES],
    /// The first message, or the next one if the datagram has none.
    pub number: u64,
    /// The number of messages that follow or are requested, or [`END_OF_SESSION`].
    pub count: u16,
}

impl Header {
    /// Returns the header and the bytes after it.
    #[must_use]
    pub fn read(datagram: &[u8]) -> Option<(Self, &[u8])> {
        let (&session, rest) = datagram.split_first_chunk()?;
        let (&number, rest) = rest.split_first_chunk()?;
        let (&count, rest) = rest.split_first_chunk()?;
        let (number, count) = (u64::from_be_bytes(number), u16::from_be_bytes(count));
        Some((Self { session, number, count }, rest))
    }

    /// Encodes the header.
    #[must_use]
    pub fn to_bytes(self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..10].copy_from_slice(&self.session);
        bytes[10..18].copy_from_slice(&self.number.to_be_bytes());
        bytes[18..].copy_from_slice(&self.count.to_be_bytes());
        bytes
    }
}

/// Splits the bytes after a header into messages. Returns `None` if a length is wrong.
#[must_use]
pub fn messages(mut body: &[u8]) -> Option<Vec<&[u8]>> {
    let mut messages = Vec::new();
    while !body.is_empty() {
        let (&length, rest) = body.split_first_chunk()?;
        let (message, rest) = rest.split_at_checked(u16::from_be_bytes(length).into())?;
        messages.push(message);
        body = rest;
    }
    Some(messages)
}

/// A data datagram that is being filled. Without messages it is a heartbeat.
#[derive(Debug)]
pub struct Datagram {
    header: Header,
    bytes: Vec<u8>,
}

impl Datagram {
    #[must_use]
    pub fn new(session: [u8; SESSION_BYTES], number: u64) -> Self {
        let header = Header { session, number, count: 0 };
        Self { header, bytes: header.to_bytes().into() }
    }

    /// Adds a message of less than 64 KiB, unless the datagram would exceed `bytes_max`. The first
    /// message is always added, because the protocol cannot split one.
    pub fn push(&mut self, message: &[u8], bytes_max: usize) -> bool {
        if self.header.count > 0 && self.bytes.len() + 2 + message.len() > bytes_max {
            return false;
        }
        let length = u16::try_from(message.len()).expect("the caller limits the message");
        self.bytes.extend_from_slice(&length.to_be_bytes());
        self.bytes.extend_from_slice(message);
        self.header.count += 1;
        self.bytes[..HEADER_BYTES].copy_from_slice(&self.header.to_bytes());
        true
    }

    #[must_use]
    pub fn header(&self) -> Header {
        self.header
    }

    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// The response to a retransmission request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// Send as many of these messages as fit in one datagram.
    Messages(Header),
    /// Send only this header: a heartbeat with the oldest number that is kept, or the end of a
    /// session that a forced recovery cut.
    Notice(Header),
}

/// Decides how to answer a request. Returns `None` if it must be ignored.
#[must_use]
pub fn answer(request: &[u8], history: &History) -> Option<Answer> {
    answer_within(request, history, |claim| history.last_valid(claim))
}

/// As [`answer`]. `last_valid` returns the last number of the requested session, if it is known.
pub fn answer_within(
    request: &[u8],
    history: &History,
    last_valid: impl FnOnce(Claim) -> Option<u64>,
) -> Option<Answer> {
    let (header, []) = Header::read(request)? else { return None };
    let (name, claim) = split_session(header.session.trim_ascii());
    if name != history.stream.as_str().as_bytes() || header.number == 0 || header.count == 0 {
        return None;
    }
    let last = last_valid(claim)?;
    if header.number > last {
        return Some(Answer::Notice(Header { number: last + 1, count: END_OF_SESSION, ..header }));
    }
    if header.number < history.oldest {
        return Some(Answer::Notice(Header { number: history.oldest, count: 0, ..header }));
    }
    let available = last.min(history.next - 1).checked_sub(header.number)? + 1;
    let count = header.count.min(available.try_into().unwrap_or(u16::MAX));
    Some(Answer::Messages(Header { count, ..header }))
}

/// The header that ends the session of `old`, given the history of a later generation.
#[must_use]
pub fn end_of_session(old: Generation, history: &History) -> Header {
    let last = history.last_valid(Claim::Generation(old)).unwrap_or(0);
    let session = session_name(history.stream, old);
    Header { session, number: last.saturating_add(1), count: END_OF_SESSION }
}

/// Admits requests from listed networks at a limited rate, with a burst of a tenth of a second.
#[derive(Debug)]
pub struct RequestFilter {
    networks: Vec<IpNetwork>,
    interval_ns: u64,
    /// When all requests admitted so far would have been due.
    due: Nanos,
}

impl RequestFilter {
    const BURST_NS: u64 = 100 * Nanos::MILLISECOND;

    #[must_use]
    pub fn new(networks: Vec<IpNetwork>, per_second: u64) -> Self {
        Self { networks, interval_ns: Nanos::SECOND / per_second.max(1), due: Nanos(0) }
    }

    pub fn admit(&mut self, from: IpAddr, now: Nanos) -> bool {
        let admitted = self.is_listed(from) && now >= self.admits_at();
        if admitted {
            self.due = self.due.max(now).plus(self.interval_ns);
        }
        admitted
    }

    pub(super) fn is_listed(&self, from: IpAddr) -> bool {
        self.networks.iter().any(|network| network.contains(from.to_canonical()))
    }

    /// When the rate allows the next request.
    pub(super) fn admits_at(&self) -> Nanos {
        Nanos((self.due.0 + 1).saturating_sub(Self::BURST_NS))
    }

    /// Counts an answer that exceeds one datagram as `extra` more requests.
    pub fn charge(&mut self, extra: u64) {
        self.due = self.due.plus(extra * self.interval_ns);
    }
}
