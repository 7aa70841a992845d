//! Queries to single nodes, without a session. Each answer reports how stale it may be.
//!
//! A query is one datagram, resent until the answer arrives. It writes nothing to the log, and
//! needs no leader if a stale answer is acceptable. Like the [`Client`](super::Client), the reader
//! is polled.

use core::fmt;
use core::net::SocketAddr;

use zerocopy::{FromBytes, IntoBytes};

use super::Obstacle;
use super::history::SeenHistory;
use quorate_base::limits::{LOCAL_QUESTION_BYTES_MAX, LOCAL_REPLY_BYTES_MAX, NODES_MAX};
use quorate_base::types::{GroupId, Leadership, Nanos, NodeId, Position, Sequence, Term};
use quorate_machine::service::Rejection;
use quorate_transport::channel::local_read::{
    ANY_AGE_NS, LocalAnswerBody, LocalOutcome, LocalQueryBody,
};
use quorate_transport::stream::datagram::{DatagramHeader, DatagramKind, RefuseBody, parse};
use quorate_transport::stream::network::{Destination, Network};
use quorate_transport::stream::round_trip;

/// The maximum number of queries that one reader has in flight.
pub const READS_MAX: usize = 8;
/// A question is sent again after this, doubling, ns.
const AGAIN_MIN_NS: u64 = 20 * Nanos::MILLISECOND;
/// Longest time between two of them, ns.
const AGAIN_MAX_NS: u64 = 200 * Nanos::MILLISECOND;
/// A silent node is given up this long after [`ReadConsistency::wait_ns`] has passed, or after two round trips
/// if that is longer.
const SILENCE_NS: u64 = 500 * Nanos::MILLISECOND;
/// The same for a node that has not answered yet, and so may be far away.
const FIRST_SILENCE_NS: u64 = Nanos::SECOND;
/// Separate parts of a reply that are kept track of; what would be one more is dropped, and comes with the next answer.
const PARTS_MAX: usize = 64;

/// The consistency that a query to a single node requires.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ReadConsistency {
    /// The maximum staleness in nanoseconds: the answer reflects every command that was
    /// acknowledged at least this long before the query reached the node. 0 gives a linearizable
    /// read. The default, `u64::MAX`, accepts any state.
    pub within_ns: u64,
    /// The answer must reflect this log entry, for example to read your own write. The default, 0,
    /// accepts any state.
    pub at_least: Sequence,
    /// How long the node may wait to meet the other two requirements, in nanoseconds.
    pub wait_ns: u64,
}

impl Default for ReadConsistency {
    fn default() -> Self {
        Self { within_ns: ANY_AGE_NS, at_least: Sequence(0), wait_ns: 0 }
    }
}

/// The progress and staleness of the state that answered a query.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Lag {
    /// The node that answered.
    pub node: Option<NodeId>,
    /// The generation and term that the node follows.
    pub leadership: Leadership,
    /// The term of the last applied entry.
    pub term: Term,
    /// The end position of the last applied entry.
    pub applied: Position,
    /// The sequence number of the last applied entry.
    pub sequence: Sequence,
    /// The commit position that the node knows.
    pub commit: Position,
    /// An upper bound of the staleness in nanoseconds, confirmed by a leader with a quorum. `None`
    /// if the node has no such bound.
    pub lag_ns: Option<u64>,
    /// Nanoseconds since the node last heard from the leader; 0 on the leader. This shows
    /// connectivity, not freshness.
    pub heard_ns: Option<u64>,
    /// When the node answered, on its own monotonic clock.
    pub given_at: Nanos,
}

/// The result of a query to a single node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ReadOutcome {
    /// The query was answered with the required consistency.
    Answered,
    /// The service or the engine rejected the query.
    Rejected {
        /// A code chosen by the service, or an engine code (0xFF00 and above).
        code: u16,
    },
    /// The node cannot confirm [`ReadConsistency::within_ns`], because it has no contact with a leader that
    /// has a quorum.
    TooStale,
    /// The node has not applied [`ReadConsistency::at_least`].
    Behind,
    /// The node is stopping or has halted.
    Stopping,
    /// Too many queries are waiting at the node.
    BackPressured,
    /// The query exceeds the node's size limit.
    TooLong,
    /// The node did not answer.
    Silent,
}

impl fmt::Display for ReadOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Answered => write!(f, "answered"),
            Self::Rejected { code } => f.write_str(&Rejection(*code).explain(&[])),
            Self::TooStale => {
                write!(f, "the node cannot confirm that its state is fresh enough (TOO_STALE)")
            }
            Self::Behind => write!(f, "the node has not applied the requested entry (BEHIND)"),
            Self::Stopping => write!(f, "the node has stopped (STOPPING)"),
            Self::BackPressured => {
                write!(f, "too many queries are waiting at the node (BACK_PRESSURE)")
            }
            Self::TooLong => write!(f, "the query exceeds the node's size limit (TOO_LONG)"),
            Self::Silent => write!(f, "the node did not answer"),
        }
    }
}

/// The response to a query, as passed to the handler of [`Reader::poll`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reading<'a> {
    /// The number that [`Reader::ask`] returned.
    pub number: u64,
    /// The result.
    pub outcome: ReadOutcome,
    /// The node's progress, also with a refusal. `None` if the node did not answer.
    pub lag: Option<Lag>,
    /// The service's reply.
    pub reply: &'a [u8],
}

/// Why the reader did not accept a query. Nothing was sent.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum ReadRefusal {
    /// [`READS_MAX`] queries are in flight.
    #[error("{READS_MAX} queries are already in flight")]
    BackPressured,
    /// The query exceeds one datagram or the node's size limit.
    #[error("the query has {bytes} bytes; the limit is {bytes_max}")]
    TooLong {
        /// The query's size in bytes.
        bytes: usize,
        /// The limit in bytes.
        bytes_max: usize,
    },
}

/// What happened so far.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct ReaderCounters {
    /// Datagrams of questions sent.
    pub sent: u64,
    /// Datagrams that were for no question that waits, or not understood.
    pub dropped: u64,
}

/// A polled client that queries single nodes without a session. It allocates only when created.
#[derive(Debug)]
pub struct Reader<N> {
    network: N,
    group: GroupId,
    nonce: u64,
    number: u64,
    asked: Vec<Asked>,
    /// What questions need that wait no longer.
    spare: Vec<Parts>,
    /// The shortest time in which each node has answered since it was last silent.
    round_trips: Vec<(SocketAddr, u64)>,
    counters: ReaderCounters,
    obstacle: Option<Obstacle>,
    seen: SeenHistory,
}

/// A question that waits.
#[derive(Debug)]
struct Asked {
    number: u64,
    node: SocketAddr,
    demand: ReadConsistency,
    /// End of what the node may wait.
    until: Nanos,
    sent_at: Nanos,
    /// When the node counts as silent.
    silent_at: Nanos,
    again_at: Nanos,
    again_ns: u64,
    parts: Parts,
}

impl<N: Network> Reader<N> {
    /// Creates a reader. `seed` must differ between readers that use the same address.
    #[must_use]
    pub fn new(group: GroupId, seed: u64, network: N) -> Self {
        Self {
            network,
            group,
            nonce: seed,
            number: 0,
            asked: Vec::with_capacity(READS_MAX),
            spare: (0..READS_MAX).map(|_| Parts::new()).collect(),
            round_trips: Vec::with_capacity(NODES_MAX),
            counters: ReaderCounters::default(),
            obstacle: None,
            seen: SeenHistory::default(),
        }
    }
    /// Shares what other clients have seen.
    #[doc(hidden)]
    pub fn set_seen_history(&mut self, seen: SeenHistory) {
        self.seen = seen;
    }
    /// The network, to change its settings.
    pub fn network_mut(&mut self) -> &mut N {
        &mut self.network
    }
    /// Queues a query to the node at address `node`, and returns its number. [`Reader::poll`]
    /// delivers the result.
    ///
    /// # Errors
    /// A [`ReadRefusal`]; nothing was queued.
    pub fn ask(
        &mut self,
        now: Nanos,
        node: SocketAddr,
        question: &[u8],
        demand: ReadConsistency,
    ) -> Result<u64, ReadRefusal> {
        let room = self.network.body_bytes(size_of::<LocalQueryBody>());
        let (bytes, bytes_max) = (question.len(), room.min(LOCAL_QUESTION_BYTES_MAX));
        if bytes > bytes_max {
            return Err(ReadRefusal::TooLong { bytes, bytes_max });
        }
        let mut parts = self.spare.pop().ok_or(ReadRefusal::BackPressured)?;
        parts.begin(question);
        self.number += 1;
        let until = Nanos(now.0.saturating_add(demand.wait_ns));
        let round_trip_ns = self.round_trips.iter().find(|it| it.0 == node).map(|it| it.1);
        let silence_ns = round_trip_ns.map_or(FIRST_SILENCE_NS, |ns| SILENCE_NS.max(2 * ns));
        let number = self.number;
        self.asked.push(Asked {
            number,
            node,
            demand,
            until,
            sent_at: now,
            silent_at: Nanos(until.0.saturating_add(silence_ns)),
            again_at: now,
            again_ns: round_trip_ns.unwrap_or(0).clamp(AGAIN_MIN_NS, AGAIN_MAX_NS),
            parts,
        });
        self.send_due(now);
        Ok(number)
    }
    /// Receives datagrams, passes each result to `handler`, and transmits what is due. Returns the
    /// amount of work done; 0 means idle.
    pub fn poll(&mut self, now: Nanos, mut handler: impl FnMut(Reading<'_>)) -> usize {
        let mut work = 0;
        loop {
            let count = self.network.poll();
            for index in 0..count {
                self.on_datagram(now, index, &mut handler);
            }
            work += count;
            if count == 0 {
                break;
            }
        }
        while let Some(at) = self.asked.iter().position(|asked| now >= asked.silent_at) {
            let Asked { number, node, parts, .. } = self.asked.remove(at);
            self.round_trips.retain(|(known, _)| *known != node);
            self.spare.push(parts);
            handler(Reading { number, outcome: ReadOutcome::Silent, lag: None, reply: &[] });
            work += 1;
        }
        work + self.send_due(now)
    }
    /// Returns the time of the next retransmission. Poll by then, or when a datagram arrives.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        let due = |asked: &Asked| asked.again_at.min(asked.silent_at);
        self.asked.iter().map(due).min().unwrap_or(Nanos(u64::MAX))
    }
    /// Returns the number of queries in flight.
    #[must_use]
    pub fn unanswered(&self) -> usize {
        self.asked.len()
    }
    /// Returns the reader's counters.
    #[must_use]
    pub fn counters(&self) -> &ReaderCounters {
        &self.counters
    }
    /// Returns the network.
    #[must_use]
    pub fn network(&self) -> &N {
        &self.network
    }
    /// Why a node has refused this reader since the last answer, if one has.
    #[must_use]
    pub fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle
    }

    fn send_due(&mut self, now: Nanos) -> usize {
        let mut sent = 0;
        for asked in self.asked.iter_mut().filter(|asked| now >= asked.again_at) {
            asked.again_at = now.plus(asked.again_ns);
            asked.again_ns = (2 * asked.again_ns).min(AGAIN_MAX_NS);
            let body = LocalQueryBody {
                nonce: self.nonce.into(),
                number: asked.number.into(),
                within: asked.demand.within_ns.into(),
                at_least: asked.demand.at_least.0.into(),
                wait: asked.until.since(now).into(),
            };
            let kind = DatagramKind::LocalQuery;
            let mut header = DatagramHeader::new(kind, self.group, None, Leadership::default());
            header.stamp = now.0.into();
            let to = Destination::Address(asked.node);
            self.network.send(to, &header, body.as_bytes(), asked.parts.question());
            sent += 1;
        }
        self.counters.sent += sent as u64;
        sent
    }

    fn on_datagram(&mut self, now: Nanos, index: usize, handler: &mut impl FnMut(Reading<'_>)) {
        let (from, bytes) = self.network.datagram(index);
        let found = part_of(bytes, self.group).filter(|part| part.body.nonce.get() == self.nonce);
        let found = found.and_then(|part| {
            let ours = |asked: &Asked| asked.number == part.body.number.get() && asked.node == from;
            Some((self.asked.iter().position(ours)?, part))
        });
        let Some((at, part)) = found else {
            if let Ok((_, DatagramKind::Refuse, body)) = parse(bytes, self.group)
                && let Ok((refusal, _)) = RefuseBody::ref_from_prefix(body)
            {
                self.obstacle = Obstacle::of(refusal);
            }
            self.counters.dropped += 1;
            return;
        };
        self.obstacle = None;
        if !self.asked[at].parts.take(&part) {
            return;
        }
        let Asked { number, sent_at, parts, .. } = self.asked.remove(at);
        let (outcome, lag) = (outcome(&part), lag(&part));
        let (outcome, reply) = if is_of_older_history(&self.seen, now, outcome, &lag) {
            self.obstacle = Some(Obstacle::OlderHistory);
            (ReadOutcome::Rejected { code: Rejection::DIVERGED.0 }, &[][..])
        } else {
            (outcome, parts.reply())
        };
        handler(Reading { number, outcome, lag: Some(lag), reply });
        self.spare.push(parts);
        self.measure(from, now.since(sent_at).min(round_trip::LONGEST_NS));
    }

    fn measure(&mut self, node: SocketAddr, took_ns: u64) {
        if let Some((_, shortest_ns)) = self.round_trips.iter_mut().find(|it| it.0 == node) {
            *shortest_ns = took_ns.min(*shortest_ns);
        } else if self.round_trips.len() < NODES_MAX {
            self.round_trips.push((node, took_ns));
        }
    }
}

/// Whether a reply comes from the state of an older history than `seen`. If not, records its history.
fn is_of_older_history(seen: &SeenHistory, now: Nanos, outcome: ReadOutcome, lag: &Lag) -> bool {
    let has_reply = match outcome {
        ReadOutcome::Rejected { code } => code != Rejection::DIVERGED.0,
        other => other == ReadOutcome::Answered,
    };
    // The initial state belongs to every history.
    if !has_reply || lag.sequence == Sequence(0) {
        return false;
    }
    let is_allowed = seen.allows(now, lag.leadership.generation);
    if is_allowed {
        seen.record(lag.leadership.generation);
    }
    !is_allowed
}

/// One datagram of an answer.
struct Part<'a> {
    header: &'a DatagramHeader,
    body: &'a LocalAnswerBody,
    outcome: LocalOutcome,
    bytes: &'a [u8],
}

/// The datagram, if it can be one.
fn part_of(bytes: &[u8], group: GroupId) -> Option<Part<'_>> {
    let (header, kind, rest) = parse(bytes, group).ok()?;
    if kind != DatagramKind::LocalAnswer {
        return None;
    }
    let (body, bytes) = LocalAnswerBody::ref_from_prefix(rest).ok()?;
    let end = header.position().0.checked_add(bytes.len() as u64)?;
    let length = body.length.get();
    let fits = end <= u64::from(length) && length as usize <= LOCAL_REPLY_BYTES_MAX;
    let outcome = LocalOutcome::from_u8(body.outcome)?;
    fits.then_some(Part { header, body, outcome, bytes })
}

fn outcome(part: &Part<'_>) -> ReadOutcome {
    match part.outcome {
        LocalOutcome::Answered => ReadOutcome::Answered,
        LocalOutcome::Rejected => ReadOutcome::Rejected { code: part.body.code.get() },
        LocalOutcome::TooStale => ReadOutcome::TooStale,
        LocalOutcome::Behind => ReadOutcome::Behind,
        LocalOutcome::Stopping => ReadOutcome::Stopping,
        LocalOutcome::BackPressure => ReadOutcome::BackPressured,
        LocalOutcome::TooLong => ReadOutcome::TooLong,
    }
}

fn lag(part: &Part<'_>) -> Lag {
    let known = |age_ns: u64| (age_ns != ANY_AGE_NS).then_some(age_ns);
    Lag {
        node: part.header.node(),
        leadership: part.header.leadership(),
        term: Term(part.body.term.get()),
        applied: Position(part.body.applied.get()),
        sequence: Sequence(part.body.sequence.get()),
        commit: part.header.commit(),
        lag_ns: known(part.body.lag.get()),
        heard_ns: known(part.body.heard.get()),
        given_at: part.header.stamp(),
    }
}

/// A question, and what has come of its answer.
#[derive(Debug)]
struct Parts {
    question: Box<[u8]>,
    question_bytes: usize,
    reply: Box<[u8]>,
    length: usize,
    /// Which answer they are of: a node that was asked twice may answer twice, from two states.
    stamp: Option<Nanos>,
    /// What of it is here, in order and apart.
    here: Vec<(usize, usize)>,
}

impl Parts {
    fn new() -> Self {
        Self {
            question: vec![0; LOCAL_QUESTION_BYTES_MAX].into_boxed_slice(),
            question_bytes: 0,
            reply: vec![0; LOCAL_REPLY_BYTES_MAX].into_boxed_slice(),
            length: 0,
            stamp: None,
            here: Vec::with_capacity(PARTS_MAX + 1),
        }
    }
    fn begin(&mut self, question: &[u8]) {
        self.question[..question.len()].copy_from_slice(question);
        self.question_bytes = question.len();
        self.stamp = None;
        self.here.clear();
    }
    fn question(&self) -> &[u8] {
        &self.question[..self.question_bytes]
    }
    fn reply(&self) -> &[u8] {
        &self.reply[..self.length]
    }
    /// Takes a part in; whether the answer is whole.
    fn take(&mut self, part: &Part<'_>) -> bool {
        let stamp = part.header.stamp();
        if self.stamp.is_some_and(|known| stamp < known) {
            return false; // of an answer before the one that is coming in
        }
        if self.stamp != Some(stamp) {
            (self.stamp, self.length) = (Some(stamp), part.body.length.get() as usize);
            self.here.clear();
        }
        let from = part.header.position().0 as usize;
        let to = from + part.bytes.len();
        if to > self.length {
            return false; // two answers that claim to be one
        }
        self.reply[from..to].copy_from_slice(part.bytes);
        self.note(from, to);
        self.length == 0 || self.here.first() == Some(&(0, self.length))
    }
    fn note(&mut self, from: usize, to: usize) {
        let at = self.here.partition_point(|range| range.1 < from);
        let end = self.here.partition_point(|range| range.0 <= to);
        let mut joined = (from, to);
        for range in &self.here[at..end] {
            joined = (joined.0.min(range.0), joined.1.max(range.1));
        }
        if at < end || self.here.len() < PARTS_MAX {
            self.here.splice(at..end, [joined]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::VecDeque;

    const GROUP: GroupId = GroupId(9);
    const STAMP: u64 = 70;
    /// Where the body of a datagram begins.
    const BODY: usize = size_of::<DatagramHeader>();

    /// What was sent, and what comes.
    #[derive(Default)]
    struct Wire {
        sent: Vec<Vec<u8>>,
        inbox: VecDeque<Vec<u8>>,
        batch: Vec<Vec<u8>>,
        from: u16,
    }

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    impl Network for Wire {
        fn poll(&mut self) -> usize {
            self.batch = self.inbox.drain(..).collect();
            self.batch.len()
        }
        fn datagram(&self, index: usize) -> (SocketAddr, &[u8]) {
            (at(self.from), &self.batch[index])
        }
        fn send(&mut self, _: Destination, header: &DatagramHeader, prefix: &[u8], bytes: &[u8]) {
            self.sent.push([header.as_bytes(), prefix, bytes].concat());
        }
        fn body_bytes(&self, prefix: usize) -> usize {
            1344 - prefix
        }
    }

    fn reader() -> Reader<Wire> {
        Reader::new(GROUP, 5, Wire { from: 1, ..Wire::default() })
    }

    /// A part of an answer to question `number`.
    fn part(number: u64, stamp: u64, whole: &[u8], range: core::ops::Range<usize>) -> Vec<u8> {
        let kind = DatagramKind::LocalAnswer;
        let mut header = DatagramHeader::new(kind, GROUP, Some(NodeId(2)), Leadership::default());
        (header.position, header.stamp) = ((range.start as u64).into(), stamp.into());
        let body = LocalAnswerBody {
            nonce: 5.into(),
            number: number.into(),
            outcome: LocalOutcome::Answered as u8,
            reserved: 0,
            code: 0.into(),
            length: (whole.len() as u32).into(),
            term: 3.into(),
            reserved_term: 0.into(),
            applied: 64.into(),
            sequence: 2.into(),
            lag: 11.into(),
            heard: ANY_AGE_NS.into(),
        };
        [header.as_bytes(), body.as_bytes(), &whole[range]].concat()
    }

    fn take(reader: &mut Reader<Wire>, now: u64) -> Vec<(u64, ReadOutcome, Option<Lag>, Vec<u8>)> {
        let mut ends = Vec::new();
        reader.poll(Nanos(now), |end| {
            ends.push((end.number, end.outcome, end.lag, end.reply.to_vec()));
        });
        ends
    }

    #[test]
    fn an_answer_says_where_the_node_is_and_how_old_it_may_be() {
        let mut reader = reader();
        let number =
            reader.ask(Nanos(1), at(1), b"what", ReadConsistency::default()).expect("room");
        reader.network.inbox.push_back(part(number, STAMP, b"that", 0..4));
        let ends = take(&mut reader, 2);
        let lag = ends[0].2.expect("it says");
        assert_eq!((ends[0].1, &ends[0].3[..]), (ReadOutcome::Answered, &b"that"[..]));
        assert_eq!((lag.node, lag.sequence, lag.term), (Some(NodeId(2)), Sequence(2), Term(3)));
        assert_eq!((lag.lag_ns, lag.heard_ns, lag.given_at), (Some(11), None, Nanos(STAMP)));
        reader.network.inbox.push_back(part(number, STAMP, b"that", 0..4));
        assert!(take(&mut reader, 3).is_empty(), "each question ends once");
        assert_eq!((reader.unanswered(), reader.deadline()), (0, Nanos(u64::MAX)));
    }

    #[test]
    fn what_others_say_is_not_heard() {
        let mut reader = reader();
        let number =
            reader.ask(Nanos(1), at(1), b"what", ReadConsistency::default()).expect("room");
        let good = part(number, STAMP, b"that", 0..4);
        let changed = |change: &dyn Fn(&mut Vec<u8>)| {
            let mut bytes = good.clone();
            change(&mut bytes);
            bytes
        };
        for bad in [
            part(number + 1, STAMP, b"that", 0..4),
            changed(&|bytes| bytes[BODY] ^= 1), // another reader's
            changed(&|bytes| bytes[BODY + 16] = 0), // no outcome
            changed(&|bytes| bytes[BODY + 22] = 0xFF), // longer than any may be
            changed(&|bytes| bytes[32..40].fill(0xFF)), // beyond everything
            changed(&|bytes| bytes.truncate(BODY + 63)), // no whole body
            changed(&|bytes| bytes[8] ^= 1),    // of another group
        ] {
            reader.network.inbox.push_back(bad);
        }
        reader.network.inbox.push_back(good.clone());
        reader.network.from = 7;
        assert!(take(&mut reader, 2).is_empty(), "from elsewhere");
        assert_eq!(reader.counters().dropped, 8);
        reader.network.from = 1;
        reader.network.inbox.push_back(good);
        assert_eq!(take(&mut reader, 3).len(), 1);
    }

    #[test]
    fn a_question_is_sent_again_with_what_is_left_of_its_time_and_then_given_up() {
        let mut reader = reader();
        let demand = ReadConsistency { wait_ns: Nanos::SECOND, ..ReadConsistency::default() };
        let number = reader.ask(Nanos(0), at(1), b"what", demand).expect("room");
        let mut ends = Vec::new();
        let mut now = Nanos(0);
        while ends.is_empty() {
            now = reader.deadline();
            ends = take(&mut reader, now.0);
        }
        assert_eq!((ends[0].0, ends[0].1), (number, ReadOutcome::Silent));
        assert_eq!(now, Nanos(Nanos::SECOND + FIRST_SILENCE_NS));
        let waits: Vec<u64> = reader
            .network
            .sent
            .iter()
            .map(|bytes| {
                let body = &bytes[size_of::<DatagramHeader>()..];
                LocalQueryBody::read_from_prefix(body).expect("whole").0.wait.get()
            })
            .collect();
        assert!(waits.len() > 5 && waits.is_sorted_by(|a, b| a >= b), "{waits:?}");
        assert_eq!((waits[0], waits.last()), (Nanos::SECOND, Some(&0)));
    }

    #[test]
    fn so_many_questions_at_once_and_none_that_is_too_long() {
        let mut reader = reader();
        let long = vec![0; LOCAL_QUESTION_BYTES_MAX + 1];
        let refused = reader.ask(Nanos(0), at(1), &long, ReadConsistency::default());
        let (bytes, bytes_max) = (long.len(), LOCAL_QUESTION_BYTES_MAX);
        assert_eq!(refused, Err(ReadRefusal::TooLong { bytes, bytes_max }));
        for number in 1..=READS_MAX as u64 {
            let asked = reader.ask(Nanos(0), at(1), &long[1..], ReadConsistency::default());
            assert_eq!(asked, Ok(number));
        }
        let refused = reader.ask(Nanos(0), at(1), b"", ReadConsistency::default());
        assert_eq!(refused, Err(ReadRefusal::BackPressured));
        reader.network.inbox.push_back(part(3, STAMP, b"", 0..0));
        assert_eq!(take(&mut reader, 1).len(), 1);
        assert!(reader.ask(Nanos(1), at(1), b"", ReadConsistency::default()).is_ok());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        #[test]
        fn parts_of_one_answer_make_it_whole_in_any_order_and_those_of_two_do_not_mix(
            length in 1_usize..5000,
            size in 50_usize..1280,
            order in prop::collection::vec((any::<u16>(), any::<bool>()), 1..400),
        ) {
            let mut reader = reader();
            let number = reader.ask(Nanos(1), at(1), b"", ReadConsistency::default()).expect("room");
            let (old, new) = (vec![1; length], vec![2; length]);
            let starts: Vec<usize> = (0..length).step_by(size).collect();
            let mut order: Vec<_> = order.iter().map(|(at, late)| {
                (starts[*at as usize % starts.len()], *late)
            }).collect();
            // In the end all of the later one comes.
            order.extend(starts.iter().rev().map(|at| (*at, true)));
            let mut ends = Vec::new();
            for (at, late) in order {
                let (whole, stamp) = if late { (&new, STAMP + 1) } else { (&old, STAMP) };
                let bytes = part(number, stamp, whole, at..length.min(at + size));
                reader.network.inbox.push_back(bytes);
                ends.extend(take(&mut reader, 2));
            }
            prop_assert_eq!(ends.len(), 1);
            prop_assert!(ends[0].3 == old || ends[0].3 == new, "{:?}", ends);
        }
    }
}
