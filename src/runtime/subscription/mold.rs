//! Publishes one public stream over MoldUDP64, and answers retransmission requests.

use core::fmt::Display;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use mio::net::UdpSocket;
use mio::{Interest, Registry, Token};
use socket2::SockRef;

use super::state::Counters;
use quorate_base::types::Nanos;
use quorate_io::net::interface;
use quorate_journal::output::OutputReader;
use quorate_sdk::config::TransportSettings;
use quorate_sdk::config::subscription::MoldSettings;
use quorate_subscription::currency::Currency;
use quorate_subscription::feed::Feed;
use quorate_subscription::mold::{Datagram, HEADER_BYTES, RequestFilter};
use quorate_subscription::pacing::RequestQueue;

/// The most requests read in one turn.
const REQUESTS_PER_TURN: usize = 16;

pub(super) struct Publisher {
    socket: UdpSocket,
    destination: SocketAddr,
    requests: RequestQueue,
    feed: Feed,
    /// At most one batch that the socket has not taken yet.
    queue: VecDeque<Datagram>,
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
            requests: RequestQueue::new(RequestFilter::new(
                settings.networks.clone(),
                settings.requests_per_second,
            )),
            feed: Feed::new(settings.stream, output, transport.datagram_bytes),
            queue: VecDeque::new(),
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
            match self.feed.fill(output, &mut self.queue, currency.stale().is_none(), now) {
                Ok(()) => progressed = true,
                Err(error) => fail(counters, error),
            }
        }
        if let Some(end) = self.feed.end_of_session(now) {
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
            self.feed.note_sent(now);
            progressed = true;
        }
        for _ in 0..REQUESTS_PER_TURN {
            if self.readable {
                self.read_request(counters);
            }
            self.answer_request(output, counters, now);
        }
        let behind = self.feed.is_behind(output);
        self.readable || progressed && behind && self.queue.is_empty()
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
        match self.feed.answer(&request, output) {
            Ok(Some(answer)) if self.socket.send_to(&answer, from).is_ok() => {
                self.requests.filter.charge(self.feed.surcharge(&answer));
                counters.mold_requests += 1;
            }
            _ => counters.mold_requests_ignored += 1,
        }
    }
}

fn fail(counters: &mut Counters, error: impl Display) {
    counters.mold_failures += 1;
    counters.last_mold_failure = error.to_string();
}
