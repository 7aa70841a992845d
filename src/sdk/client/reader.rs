//! The polled [`Reader`] with a socket, a clock and an idle strategy.

use core::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::session::{ConnectError, ConnectOptions, key_obstacle};
use crate::config::Settings;
use crate::environment::{Host, LiveNetwork, Transport};
use crate::idle::{Deadlines, Idler};
use crate::names::MemberAddresses;
use quorate_base::types::{Nanos, NodeId};
use quorate_client::{Lag, ReadConsistency, ReadOutcome, ReadRefusal, Reader, Reading};
use quorate_io::clock::SystemClock;
use quorate_io::net::udp::UdpNetwork;
use quorate_io::wake::parking;

/// Queries single nodes over UDP without a session. Each answer reports how stale it may be.
#[derive(Debug)]
pub struct UdpReader<N = UdpNetwork> {
    /// The underlying reader, for keeping several queries in flight.
    pub reader: Reader<N>,
    members: Vec<(NodeId, SocketAddr)>,
    /// The members, if some have DNS names.
    named: Option<MemberAddresses>,
    idler: Idler,
    clock: SystemClock,
}

/// One node's answer to a query.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Read {
    /// The progress and staleness of the state that answered.
    pub lag: Lag,
    /// The service's reply.
    pub reply: Vec<u8>,
}

/// Why a query to a single node returned no answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The reader could not be created.
    #[error("{0}")]
    Connect(#[source] ConnectError),
    /// The node is not in the member list.
    #[error("node {node} is not on the member list")]
    UnknownNode {
        /// The requested node.
        node: NodeId,
    },
    /// The reader refused the query. Nothing was sent.
    #[error("{0}")]
    Refused(#[source] ReadRefusal),
    /// The node refused the query or did not answer. Includes its progress, if it reported any.
    #[error("{0}")]
    Unanswered(ReadOutcome, Option<Lag>),
}

impl UdpReader {
    /// Creates a reader with its own UDP socket.
    ///
    /// # Errors
    /// If the key file cannot be read or the socket cannot be opened.
    pub fn new(options: &ConnectOptions) -> Result<Self, ConnectError> {
        Self::new_in(&Host, options)
    }
}

impl<N: LiveNetwork> UdpReader<N> {
    /// Like [`UdpReader::new`], with a custom transport.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub fn new_in(
        transport: &impl Transport<Network = N>,
        options: &ConnectOptions,
    ) -> Result<Self, ConnectError> {
        let (parker, waker) = parking().map_err(ConnectError::Host)?;
        let network = options.network(transport, Arc::new(waker))?;
        let seed = quorate_io::random::random_u64();
        let reader = Reader::new(options.group, seed, network);
        let idler = Idler::new(options.idle, parker, Arc::new(AtomicBool::new(true)));
        Ok(Self {
            reader,
            members: options.members.clone(),
            named: None,
            idler,
            clock: SystemClock,
        })
    }

    /// Applies `transport.datagram_bytes` and the members' DNS names, which are resolved again
    /// after a node has been silent.
    pub fn configure(&mut self, settings: &Settings) {
        self.set_path(Some(settings.transport.datagram_bytes), settings.data_addresses());
    }

    pub(super) fn set_path(&mut self, datagram_bytes: Option<usize>, members: MemberAddresses) {
        if let Some(bytes) = datagram_bytes {
            self.reader.network_mut().set_datagram_bytes(bytes);
        }
        self.named = Some(members).filter(MemberAddresses::has_names);
    }

    /// Describes why a node did not answer, if the cause is known.
    #[must_use]
    pub fn diagnosis(&self) -> Option<String> {
        let obstacle = self.reader.obstacle().or_else(|| key_obstacle(self.reader.network()));
        obstacle.map(|obstacle| obstacle.to_string()).or_else(|| self.named.as_ref()?.failures())
    }

    fn resolve_again(&mut self) {
        let Some(named) = &mut self.named else { return };
        named.wait_at_most(core::time::Duration::from_secs(1));
        for (node, address) in named.located() {
            let member = self.members.iter_mut().filter(|member| member.0 == node);
            member.for_each(|member| member.1 = address);
        }
    }

    /// Queries one node and blocks until it answers or the query times out.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn ask(
        &mut self,
        node: NodeId,
        question: &[u8],
        demand: ReadConsistency,
    ) -> Result<Read, ReadError> {
        self.ask_with_payload(node, question, demand, &mut Vec::new())
    }

    /// Like [`UdpReader::ask`], and stores the payload of a rejection in `payload`.
    #[doc(hidden)]
    pub fn ask_with_payload(
        &mut self,
        node: NodeId,
        question: &[u8],
        demand: ReadConsistency,
        payload: &mut Vec<u8>,
    ) -> Result<Read, ReadError> {
        let found = self.members.iter().find(|(member, _)| *member == node);
        let Some(&(_, address)) = found else { return Err(ReadError::UnknownNode { node }) };
        let asked = self.reader.ask(self.clock.now(), address, question, demand);
        let number = asked.map_err(ReadError::Refused)?;
        let mut end = None;
        while end.is_none() {
            self.turn(|reading| {
                if reading.number == number {
                    end = Some((reading.outcome, reading.lag, reading.reply.to_vec()));
                }
            });
        }
        if matches!(end, Some((ReadOutcome::Silent, ..))) {
            self.resolve_again();
        }
        match end {
            Some((ReadOutcome::Answered, Some(lag), reply)) => Ok(Read { lag, reply }),
            Some((outcome, lag, bytes)) => {
                *payload = bytes;
                Err(ReadError::Unanswered(outcome, lag))
            }
            None => Err(ReadError::Unanswered(ReadOutcome::Silent, None)),
        }
    }

    /// Polls once. If there was no work, waits until a datagram arrives or a retransmission is due.
    pub fn turn(&mut self, handler: impl FnMut(Reading<'_>)) -> usize {
        let work = self.reader.poll(self.clock.now(), handler);
        let now = self.clock.now();
        let network = self.reader.network();
        let soft = network.next_release().unwrap_or(Nanos(u64::MAX));
        let soft = soft.min(now.plus(100 * Nanos::MILLISECOND));
        let deadlines = Deadlines { sharp: Some(self.reader.deadline()), soft: Some(soft) };
        self.idler.idle(work, deadlines, now, network.descriptors(), || network.waits());
        work
    }
}
