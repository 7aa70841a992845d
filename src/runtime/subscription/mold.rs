//! Publishes one public stream over MoldUDP64, and answers retransmission requests.

use core::fmt::Display;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use mio::net::UdpSocket;
use mio::{Interest, Registry, Token};
use socket2::SockRef;

use super::state::Counters;
use quorate_base::types::{Generation, Nanos};
use quorate_io::net::interface;
use quorate_journal::output::{Cursor, OutputReader, ReadError};
use quorate_sdk::config::TransportSettings;
use quorate_sdk::config::subscription::MoldSettings;
use quorate_subscription::currency::Currency;
use quorate_subscription::history::NOT_STARTED;
use quorate_subscription::login::stream_view;
use quorate_subscription::mold::{
    self, Answer, Datagram, END_OF_SESSION, HEADER_BYTES, Header, RequestFilter,
};
use quorate_subscription::pacing::{RequestQueue, SessionEnd};
use quorate_subscription::server::HEARTBEAT_NS;
use quorate_subscription::sessions;

/// The most bytes published, and the most requests read, in one turn.
const BATCH_BYTES: usize = 32 * 1024;
const REQUESTS_PER_TURN: usize = 16;

pub(super) struct Publisher {
    socket: UdpSocket,
    destination: SocketAddr,
    datagram_bytes: usize,
    requests: RequestQueue,
    cursor: Cursor,
    generation: Generation,
    /// At most one batch that the socket has not taken yet.
    queue: VecDeque<Datagram>,
    heartbeat_at: Nanos,
    /// The previous session, if it ended while this node ran.
    ended: Option<SessionEnd>,
    readable: bool,
}

impl Publisher {
    /// Publishing starts with the stream's next message.
    pub(super) fn open(
        settings: &MoldSettings,
        transport: &TransportSettings,
        output: &OutputReader,
        registry: &Registry,
        token: Token,
    ) -> io::Result<Self> {
        let destination = settings.destination;
        let any: IpAddr = if destination.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        let mut socket = UdpSocket::bind(settings.listen.unwrap_or(SocketAddr::new(any, 0)))?;
        let options = SockRef::from(&socket);
        match transport.interface {
            _ if !destination.ip().is_multicast() => {}
            IpAddr::V4(own) => {
                options.set_multicast_if_v4(&own)?;
                options.set_multicast_ttl_v4(transport.ttl.into())?;
            }
            own @ IpAddr::V6(_) => {
                let found = interface::resolve(None, own).map_err(io::Error::other)?;
                options.set_multicast_if_v6(found.index)?;
                options.set_multicast_hops_v6(transport.ttl.into())?;
            }
        }
        registry.register(&mut socket, token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self {
            socket,
            destination,
            datagram_bytes: transport.datagram_bytes,
            requests: RequestQueue::new(RequestFilter::new(
                settings.networks.clone(),
                settings.requests_per_second,
            )),
            cursor: Cursor::new(settings.stream, output.next(settings.stream)),
            generation: output.generation(),
            queue: VecDeque::new(),
            heartbeat_at: Nanos(0),
            ended: None,
            readable: true,
        })
    }

    pub(super) fn wake(&mut self) {
        self.readable = true;
    }

    /// When a waiting request can be answered.
    pub(super) fn deadline(&self) -> Option<Nanos> {
        self.requests.deadline()
    }

    /// Does a bounded amount of work. Returns whether more is waiting.
    pub(super) fn turn(
        &mut self,
        output: &mut OutputReader,
        counters: &mut Counters,
        currency: &Currency,
        now: Nanos,
    ) -> bool {
        if currency.has_diverged() {
            return false;
        }
        let mut progressed = false;
        if self.queue.is_empty() {
            match self.fill(output, currency.stale().is_none(), now) {
                Ok(()) => progressed = true,
                Err(error) => fail(counters, error),
            }
        }
        if let Some(end) = self.ended.as_mut().and_then(|ended| ended.poll(now)) {
            match self.socket.send_to(&end.to_bytes(), self.destination) {
                Ok(_) => counters.mold_datagrams += 1,
                Err(error) => fail(counters, error),
            }
        }
        while let Some(datagram) = self.queue.front() {
            match self.socket.send_to(datagram.bytes(), self.destination) {
                Ok(_) => counters.mold_datagrams += 1,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => fail(counters, error),
            }
            self.queue.pop_front();
            (self.heartbeat_at, progressed) = (now.plus(HEARTBEAT_NS), true);
        }
        for _ in 0..REQUESTS_PER_TURN {
            if self.readable {
                self.read_request(counters);
            }
            self.answer_request(output, counters, now);
        }
        let behind = self.cursor.next_number() < output.next(self.cursor.stream());
        self.readable || progressed && behind && self.queue.is_empty()
    }

    fn fill(&mut self, output: &mut OutputReader, is_current: bool, now: Nanos) -> io::Result<()> {
        if self.generation == NOT_STARTED {
            self.generation = output.generation();
            if self.generation == NOT_STARTED {
                return Ok(());
            }
        }
        let (stream, first) = (self.cursor.stream(), self.cursor.next_number());
        let session = sessions::name(stream, self.generation, &output.lineage().0);
        let (queue, bytes_max) = (&mut self.queue, self.datagram_bytes);
        let read = output.read(&mut self.cursor, BATCH_BYTES, |number, message| {
            if !queue.back_mut().is_some_and(|last| last.push(message, bytes_max)) {
                let mut datagram = Datagram::new(session, number);
                datagram.push(message, bytes_max);
                queue.push_back(datagram);
            }
        });
        if output.generation() != self.generation {
            self.queue.clear();
            self.cursor = Cursor::new(stream, first);
            let view = stream_view(output, stream, 0)?;
            let last = view.last_in(self.generation, &mut |at| output.stamp_from(stream, at))?;
            let end = Header { session, number: last.saturating_add(1), count: END_OF_SESSION };
            (self.generation, self.ended) = (view.history.generation, Some(SessionEnd::new(end)));
            return Ok(());
        }
        match read {
            // Receivers see the gap, and can request it from another node.
            Err(ReadError::TooOld { oldest }) => self.cursor = Cursor::new(stream, oldest),
            Err(ReadError::Io(error)) => return Err(error),
            Ok(0) if is_current && now >= self.heartbeat_at => {
                self.queue.push_back(Datagram::new(session, first));
            }
            Ok(_) => {}
        }
        Ok(())
    }

    fn read_request(&mut self, counters: &mut Counters) {
        // One more byte shows that a datagram is too long for a request.
        let mut request = [0; HEADER_BYTES + 1];
        let Ok((length, from)) = self.socket.recv_from(&mut request) else {
            self.readable = false;
            return;
        };
        counters.mold_requests_ignored += u64::from(!self.requests.push(from, &request[..length]));
    }

    fn answer_request(&mut self, output: &mut OutputReader, counters: &mut Counters, now: Nanos) {
        let Some((from, request)) = self.requests.pop(now) else { return };
        match self.answer(&request, output).map(|answer| self.socket.send_to(&answer, from)) {
            Some(Ok(bytes)) => {
                self.requests.filter.charge(((bytes - 1) / self.datagram_bytes) as u64);
                counters.mold_requests += 1;
            }
            _ => counters.mold_requests_ignored += 1,
        }
    }

    fn answer(&self, request: &[u8], output: &mut OutputReader) -> Option<Vec<u8>> {
        let stream = self.cursor.stream();
        let view = stream_view(output, stream, 0).ok()?;
        let stamps = &mut |number| output.stamp_from(stream, number);
        let last_valid = |claim| view.last_requestable(view.generation_of(claim)?, stamps).ok();
        let wanted = match mold::answer_within(request, &view.history, last_valid)? {
            Answer::Notice(header) => return Some(header.to_bytes().into()),
            Answer::Messages(header) => header,
        };
        let (mut datagram, mut full) = (Datagram::new(wanted.session, wanted.number), false);
        let mut cursor = Cursor::new(stream, wanted.number);
        let read = output.read(&mut cursor, self.datagram_bytes, |_, message| {
            full = full
                || datagram.header().count == wanted.count
                || !datagram.push(message, self.datagram_bytes);
        });
        match read {
            Ok(1..) => Some(datagram.bytes().into()),
            Err(ReadError::TooOld { oldest }) => {
                Some(Header { number: oldest, count: 0, ..wanted }.to_bytes().into())
            }
            _ => None,
        }
    }
}

fn fail(counters: &mut Counters, error: impl Display) {
    counters.mold_failures += 1;
    counters.last_mold_failure = error.to_string();
}
