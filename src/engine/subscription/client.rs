//! A subscriber's state: which node to connect to, and which message comes next.

use core::ops::Range;

use super::entry;
use super::history::{Claim, Start};
use super::notice::{
    COMMITTED_NOTICE, MEMBERS_NOTICE, Notice, READ_NOTICE, Reason, Refusal, fingerprint_notice,
    parse_fingerprint,
};
use super::position::StreamPosition;
use super::server::HEARTBEAT_NS;
use super::soup::{NOT_AUTHORIZED, PAYLOAD_BYTES_MAX, Packet};
use quorate_base::frame::lineage::Fingerprint;
use quorate_base::frame::output::StreamName;
use quorate_base::limits::FRAME_BYTES_MAX;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::text::escape;
use quorate_base::types::{Generation, Nanos, NodeId};

/// A node that sends nothing for this long is abandoned.
pub const SILENCE_NS: u64 = 3 * HEARTBEAT_NS;
/// The pause after every node has failed once.
const RETRY_NS: u64 = 100 * Nanos::MILLISECOND;
const BUFFER_BYTES: usize = 256 * 1024;
/// The largest message: a log entry, its position and its fingerprint.
const MESSAGE_BYTES_MAX: usize = FRAME_BYTES_MAX + 8 + Fingerprint::BYTES;

/// Why a subscriber cannot continue. After an error, the next call tries again.
///
/// For a subscriber of [`StreamName::ALL`], the numbers are overall numbers, as in its positions.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SubscribeError {
    /// At least half of the nodes answered, and none has the message or is restoring it.
    #[error("message {wanted} is no longer kept; the oldest available is {oldest}")]
    #[non_exhaustive]
    TooOld {
        /// The number that the subscriber needs next.
        wanted: u64,
        /// The lowest number that any of those nodes stores.
        oldest: u64,
    },
    /// The cluster has lost messages that the subscriber may have read. Undo the messages after
    /// `last`, and subscribe again from `last + 1` in `generation`.
    #[error(
        "cannot resume at {wanted}: a power loss, a restore or a forced recovery cut the history \
         after {last}, and generation {generation} may use the later numbers for other messages"
    )]
    #[non_exhaustive]
    Cut {
        /// The number that the subscriber needs next.
        wanted: u64,
        /// The last message that is known to be in both histories.
        last: u64,
        /// The node's generation.
        generation: Generation,
    },
    /// The credential is wrong or revoked, or does not allow reading the stream.
    #[error("access denied: {0}")]
    Denied(String),
    /// No node accepted the subscription within the timeout. The text has each node's reason.
    #[error("no node serves the subscription: {0}")]
    Unavailable(String),
    /// The configuration, a key file or the stream's name is unusable.
    #[error("{0}")]
    Invalid(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Disconnected { retry_at: Nanos },
    LoggingIn,
    Streaming,
}

/// Follows one stream across nodes. The caller owns the socket, and closes it whenever
/// [`Follower::is_connected`] is false. For [`StreamName::ALL`], each message is an [`entry`].
pub struct Follower {
    stream: StreamName,
    /// After the first login this is always [`Start::At`].
    start: Start,
    claim: Claim,
    /// Covers the messages before `start`.
    fingerprint: Fingerprint,
    /// The current connection's answer to it.
    offered_fingerprint: Option<Fingerprint>,
    /// Each node with its refusal since the last successful login.
    nodes: Vec<(NodeId, Option<Refusal>)>,
    current: usize,
    /// The last unprocessed list of members, which is empty if there is none. `None` does not ask for lists.
    members: Option<String>,
    phase: Phase,
    timeout_ns: u64,
    /// When the search for a node began, and its failed attempts.
    search: Option<(Nanos, usize)>,
    /// The current node has sent a message or a heartbeat.
    served: bool,
    heard_at: Nanos,
    heartbeat_at: Nanos,
    /// From the current connection's [`Notice::Accepted`].
    offered: Option<(Generation, u64)>,
    /// The node was not current at the login, so the stream may have more than it offered.
    offer_is_stale: bool,
    last_at_login: Option<u64>,
    /// The first message that the program has not committed, if it reports that.
    uncommitted: Option<u64>,
    input: Box<[u8]>,
    unread: Range<usize>,
    /// The current message in `input`, or in `parts` if it has several.
    message: Range<usize>,
    parts: Vec<u8>,
    parts_complete: bool,
    output: Vec<u8>,
    mutants: Mutants,
}

impl Follower {
    /// Tries the `nodes` in order, of which there must be at least one.
    #[must_use]
    pub fn new(stream: StreamName, start: Start, nodes: &[NodeId], timeout_ns: u64) -> Self {
        assert!(!nodes.is_empty());
        Self {
            stream,
            start: if start == Start::At(0) { Start::New } else { start },
            claim: Claim::Unstated,
            fingerprint: Fingerprint::default(),
            offered_fingerprint: None,
            nodes: nodes.iter().map(|&node| (node, None)).collect(),
            current: 0,
            members: None,
            phase: Phase::Disconnected { retry_at: Nanos(0) },
            timeout_ns,
            search: None,
            served: false,
            heard_at: Nanos(0),
            heartbeat_at: Nanos(0),
            offered: None,
            offer_is_stale: false,
            last_at_login: None,
            uncommitted: None,
            input: vec![0; BUFFER_BYTES].into(),
            unread: 0..0,
            message: 0..0,
            parts: Vec::new(),
            parts_complete: false,
            output: Vec::new(),
            mutants: Mutants::NONE,
        }
    }

    /// Takes a rule out, to prove that this is noticed.
    pub fn plant(&mut self, mutants: Mutants) {
        self.mutants = mutants;
    }

    pub fn set_claim(&mut self, claim: Claim) {
        self.claim = claim;
    }

    /// Starts after `position`. No connection may be open.
    pub fn resume(&mut self, position: &StreamPosition) {
        (self.stream, self.start) = (position.stream, Start::At(position.number + 1));
        (self.claim, self.fingerprint) =
            (Claim::Generation(position.generation), position.fingerprint);
    }

    /// The position after the last message, once a login was accepted.
    #[inline]
    #[must_use]
    pub fn position(&self) -> StreamPosition {
        StreamPosition {
            stream: self.stream,
            number: self.next_number().saturating_sub(1),
            generation: self.generation().unwrap_or_default(),
            fingerprint: self.fingerprint,
        }
    }

    /// Makes `node` the first one to try, if it is known and no connection is open.
    pub fn prefer(&mut self, node: NodeId) {
        let index = self.nodes.iter().position(|&(id, _)| id == node);
        self.current = index.filter(|_| !self.is_connected()).unwrap_or(self.current);
    }

    /// The node that has accepted the subscription.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        (self.phase == Phase::Streaming).then(|| self.nodes[self.current].0)
    }

    #[must_use]
    pub fn generation(&self) -> Option<Generation> {
        if let Claim::Generation(generation) = self.claim { Some(generation) } else { None }
    }

    /// The number of the next message; 0 until that is known.
    #[inline]
    #[must_use]
    pub fn next_number(&self) -> u64 {
        if let Start::At(number) = self.start { number } else { 0 }
    }

    /// Whether every message that existed at the first login to a current node has been delivered.
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        self.last_at_login.is_some_and(|last| self.next_number() > last)
    }

    #[inline]
    #[must_use]
    pub fn is_connected(&self) -> bool {
        !matches!(self.phase, Phase::Disconnected { .. })
    }

    /// When to call again if the socket stays quiet.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        let silent_at = self.heard_at.plus(SILENCE_NS);
        match self.phase {
            Phase::Disconnected { retry_at } => retry_at,
            Phase::LoggingIn => silent_at,
            Phase::Streaming => silent_at.min(self.heartbeat_at),
        }
    }

    /// If an attempt is due, queues a login and returns the node to connect to.
    pub fn connect(&mut self, user: &[u8], password: &[u8], now: Nanos) -> Option<NodeId> {
        if self.is_connected() || now < self.deadline() {
            return None;
        }
        self.search.get_or_insert((now, 0));
        (self.phase, self.heard_at) = (Phase::LoggingIn, now);
        let from_oldest = self.start == Start::Oldest;
        let notice = Notice::Subscribe { stream: self.stream, claim: self.claim, from_oldest };
        Packet::Debug(notice.to_string().as_bytes()).append(&mut self.output);
        Packet::Debug(fingerprint_notice(self.fingerprint).as_bytes()).append(&mut self.output);
        if self.members.is_some() {
            Packet::Debug(MEMBERS_NOTICE.as_bytes()).append(&mut self.output);
        }
        self.report_commit();
        let next = self.next_number();
        Packet::Login { user, password, session: &[], next }.append(&mut self.output);
        Some(self.nodes[self.current].0)
    }

    /// Queues a heartbeat if one is due, and returns the bytes to write to the socket.
    pub fn pending(&mut self, now: Nanos) -> &[u8] {
        if self.phase == Phase::Streaming && now >= self.heartbeat_at {
            self.heartbeat_at = now.plus(HEARTBEAT_NS / 2);
            if self.output.is_empty() {
                self.report_progress();
                Packet::ClientHeartbeat.append(&mut self.output);
            }
        }
        &self.output
    }

    /// Notes that the program has committed the messages through `number`.
    pub fn commit(&mut self, number: u64) {
        self.uncommitted = Some(number.saturating_add(1));
    }

    /// Queues the notices of what was read and committed. A subscriber also sends them when it ends, because a socket
    /// that is closed with an unread heartbeat is reset, and the node takes that for a crash.
    pub fn report_progress(&mut self) {
        self.report_commit();
        if self.phase == Phase::Streaming {
            let read = format!("{READ_NOTICE}{}", self.next_number());
            Packet::Debug(read.as_bytes()).append(&mut self.output);
        }
    }

    /// Queues the notice of what the program has committed, if it reports that.
    fn report_commit(&mut self) {
        if let Some(next) = self.uncommitted {
            Packet::Debug(format!("{COMMITTED_NOTICE}{next}").as_bytes()).append(&mut self.output);
        }
    }

    pub fn wrote(&mut self, count: usize) {
        self.output.drain(..count);
    }

    /// The buffer to read into after [`Follower::advance`] has returned false.
    pub fn space(&mut self) -> &mut [u8] {
        self.input.copy_within(self.unread.clone(), 0);
        self.unread = 0..self.unread.len();
        &mut self.input[self.unread.end..]
    }

    pub fn received(&mut self, count: usize, now: Nanos) {
        self.unread.end += count;
        self.heard_at = now;
    }

    /// Reports that the socket has nothing to read.
    ///
    /// # Errors
    /// As for [`Follower::failed`], if the node has been silent for too long.
    pub fn idle(&mut self, now: Nanos) -> Result<(), SubscribeError> {
        if now.since(self.heard_at) < SILENCE_NS {
            return Ok(());
        }
        let text = format!("no answer for {} s", SILENCE_NS / Nanos::SECOND);
        self.failed(Refusal::unavailable(text), now)
    }

    /// Processes received packets up to the next message. Returns whether there is one.
    ///
    /// # Errors
    /// As for [`Follower::failed`].
    #[inline]
    pub fn advance(&mut self) -> Result<bool, SubscribeError> {
        if core::mem::take(&mut self.parts_complete) {
            self.parts.clear();
        }
        let refusal = loop {
            let bytes = &self.input[self.unread.clone()];
            let (packet, length) = match Packet::read(bytes, PAYLOAD_BYTES_MAX) {
                Ok(Some(read)) => read,
                Ok(None) => return Ok(false),
                Err(error) => break Refusal::unavailable(error.to_string()),
            };
            self.unread.start += length;
            match (packet, self.phase) {
                (Packet::Sequenced(part) | Packet::Unsequenced(part), _)
                    if self.parts.len() + part.len() > MESSAGE_BYTES_MAX
                        && (!self.reads_all()
                            || self.parts.len() + part.len() > entry::BYTES_MAX) =>
                {
                    break Refusal::unavailable("the node sent an oversized message");
                }
                (Packet::Sequenced(part), Phase::Streaming) => {
                    self.message = self.unread.start - part.len()..self.unread.start;
                    if !self.parts.is_empty() {
                        self.parts.extend_from_slice(part);
                        (self.message, self.parts_complete) = (0..self.parts.len(), true);
                    }
                    let Some(fingerprint) = self.take_fingerprint() else {
                        break Refusal::unavailable(
                            "the node sent a message without a fingerprint",
                        );
                    };
                    let mut last = self.next_number();
                    if self.reads_all() {
                        let Some(end) = entry::check(self.message().1, last) else {
                            break Refusal::unavailable("the node sent an invalid entry");
                        };
                        last = end;
                    }
                    (self.start, self.fingerprint) =
                        (Start::At(last.saturating_add(1)), fingerprint);
                    self.served = true;
                    return Ok(true);
                }
                (Packet::Unsequenced(part), Phase::Streaming) => self.parts.extend_from_slice(part),
                (Packet::ServerHeartbeat, _) => self.served = true,
                (Packet::Debug(text), _) => match Notice::parse(text) {
                    Some(Notice::Accepted { generation, last }) => {
                        self.offered = Some((generation, last));
                    }
                    Some(Notice::Refused(refusal)) => break refusal,
                    Some(Notice::NoLeader) if self.phase == Phase::LoggingIn => {
                        self.offer_is_stale = true;
                    }
                    Some(Notice::NoLeader) if self.nodes.len() > 1 => {
                        break Refusal::unavailable("the node has no leader");
                    }
                    None if self.phase == Phase::LoggingIn => {
                        self.offered_fingerprint =
                            parse_fingerprint(text).or(self.offered_fingerprint);
                    }
                    None if text.starts_with(MEMBERS_NOTICE.as_bytes()) => {
                        let list = String::from_utf8_lossy(&text[MEMBERS_NOTICE.len()..]);
                        self.members = Some(list.into_owned());
                    }
                    _ => {}
                },
                (Packet::Accepted { next, .. }, Phase::LoggingIn) => {
                    if !self.accept(next) {
                        break Refusal::unavailable(format!("the node offered message {next}"));
                    }
                }
                (Packet::Rejected(NOT_AUTHORIZED), _) => {
                    break Refusal::new(Reason::Denied, "the login was rejected");
                }
                _ => break Refusal::unavailable("the node sent an unexpected packet"),
            }
        };
        self.failed(refusal, self.heard_at).map(|()| false)
    }

    /// Removes the fingerprint from the start of the current message. `None` if it is missing.
    #[inline]
    fn take_fingerprint(&mut self) -> Option<Fingerprint> {
        let &bytes = self.message().1.first_chunk()?;
        self.message.start += Fingerprint::BYTES;
        Some(Fingerprint::from_bytes(bytes))
    }

    #[inline]
    #[must_use]
    pub fn reads_all(&self) -> bool {
        self.stream == StreamName::ALL
    }

    fn accept(&mut self, next: u64) -> bool {
        let expected = next > 0 && [0, next].contains(&self.next_number());
        let offer = self.offered.zip(self.offered_fingerprint).filter(|_| expected);
        let Some(((generation, last), fingerprint)) = offer else { return false };
        (self.start, self.claim) = (Start::At(next), Claim::Generation(generation));
        self.fingerprint = fingerprint;
        if !self.offer_is_stale {
            self.last_at_login.get_or_insert(last);
        }
        (self.phase, self.heartbeat_at) = (Phase::Streaming, self.heard_at);
        true
    }

    /// The number and bytes of the message that [`Follower::advance`] found.
    #[inline]
    #[must_use]
    pub fn message(&self) -> (u64, &[u8]) {
        let bytes = if self.parts_complete { &self.parts[..] } else { &self.input[..] };
        (self.next_number() - 1, &bytes[self.message.clone()])
    }

    /// Abandons the current connection and selects the next node.
    ///
    /// # Errors
    /// The refusals so far show that no node will serve the subscription, or the timeout has passed.
    #[cold]
    pub fn failed(&mut self, refusal: Refusal, now: Nanos) -> Result<(), SubscribeError> {
        // An accepted login alone is no success: the node may fail again at once.
        if core::mem::take(&mut self.served) {
            self.end_search();
        }
        let (began, attempts) = self.search.get_or_insert((now, 0));
        *attempts += 1;
        let (timed_out, attempts) = (now.since(*began) >= self.timeout_ns, *attempts);
        let (wanted, reason) = (self.next_number(), refusal.reason);
        self.nodes[self.current].1 = Some(refusal);
        self.current = (self.current + 1) % self.nodes.len();
        let round_ended = attempts.is_multiple_of(self.nodes.len());
        let error = match reason {
            Reason::Cut { last, generation } => {
                Some(SubscribeError::Cut { wanted, last, generation })
            }
            _ if round_ended => self.verdict(attempts / self.nodes.len(), timed_out),
            _ => None,
        };
        let pause = if round_ended || error.is_some() { RETRY_NS } else { 0 };
        self.disconnect(now.plus(pause));
        let Some(error) = error else { return Ok(()) };
        self.end_search();
        Err(error)
    }

    /// Abandons the current connection without blaming its node.
    pub fn disconnect(&mut self, retry_at: Nanos) {
        self.phase = Phase::Disconnected { retry_at };
        (self.unread, self.offered, self.offer_is_stale) = (0..0, None, false);
        (self.message, self.offered_fingerprint) = (0..0, None);
        if !self.mutants.has(Mutant::KeepMessageParts) {
            self.parts.clear();
        }
        self.output.clear();
    }

    fn end_search(&mut self) {
        self.search = None;
        for (_, refusal) in &mut self.nodes {
            *refusal = None;
        }
    }

    /// The error to report after `rounds` attempts at every node, if any.
    fn verdict(&self, rounds: usize, timed_out: bool) -> Option<SubscribeError> {
        let refusals = || self.nodes.iter().filter_map(|(node, why)| Some((node, why.as_ref()?)));
        let kept = || {
            refusals().filter_map(|(_, refusal)| match refusal.reason {
                Reason::TooOld { oldest } => Some(oldest),
                _ => None,
            })
        };
        // A node that is down may have the history, so it gets until the timeout.
        if let Some(oldest) = kept().min()
            && 2 * kept().count() >= self.nodes.len()
            && !refusals().any(|(_, refusal)| refusal.is_restoring())
        {
            let error = SubscribeError::TooOld { wanted: self.next_number(), oldest };
            return (timed_out || kept().count() == self.nodes.len()).then_some(error);
        }
        // A credential that was just issued reaches followers a moment later.
        if let Some((_, denied)) = refusals().find(|(_, refusal)| refusal.reason == Reason::Denied)
            && (rounds > 2 || timed_out)
        {
            return Some(SubscribeError::Denied(escape::text(&denied.text).into_owned()));
        }
        timed_out.then(|| {
            let reasons =
                refusals().map(|(node, why)| format!("node {node}: {}", escape::text(&why.text)));
            SubscribeError::Unavailable(reasons.collect::<Vec<_>>().join("; "))
        })
    }
}

impl Follower {
    pub fn ask_for_members(&mut self) {
        self.members = Some(String::new());
    }

    /// The output addresses that a node has sent since the last call.
    pub fn take_members(&mut self) -> Option<String> {
        self.members.as_mut().filter(|list| !list.is_empty()).map(core::mem::take)
    }

    /// Replaces the nodes, of which there must be at least one. No connection may be open.
    pub fn set_nodes(&mut self, nodes: &[NodeId]) {
        if self.nodes.iter().map(|(node, _)| node).ne(nodes) {
            let next = self.nodes[self.current].0;
            self.nodes = nodes.iter().map(|&node| (node, None)).collect();
            self.current = nodes.iter().position(|&node| node == next).unwrap_or(0);
            self.search = self.search.map(|(began, _)| (began, 0));
        }
    }

    /// The newest message at the first login to a current node.
    #[must_use]
    pub fn last_at_login(&self) -> Option<u64> {
        self.last_at_login
    }
}
