//! One catch-up connection: splits a non-blocking byte stream into frames, with bounded buffers.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::os::fd::{AsRawFd, RawFd};

use super::stats::Refused;
use quorate_base::limits::{LANE_ORDER_BYTES_MAX, LANE_PIECES_MAX};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::catch_up::pace::Pace;
use quorate_control::catch_up::wire::{
    CatchUpError, CatchUpMessage, CatchUpNodes, LANE_BODY_BYTES_MAX, LANE_HEADER_BYTES,
    LANE_REQUEST_BYTES_MAX, ReadingEnd, decode, encode,
};
use quorate_control::catch_up::{RETRANSMISSION_NS, RangeRequest, SnapshotRequest};
use quorate_sdk::environment::catch_up::CatchUpStream;
use quorate_sdk::environment::tls::{TlsFault, is_tls};

/// A node that connects must send its first frame within this many nanoseconds.
const FIRST_WORD_NS: u64 = 3 * Nanos::SECOND;
/// An idle connection is closed after this many nanoseconds.
const IDLE_NS: u64 = 30 * Nanos::SECOND;
/// A further connection of a transfer is closed after this many nanoseconds without a byte.
const FURTHER_IDLE_NS: u64 = 5 * Nanos::SECOND;
/// The longest stall while connecting or sending, until a frame has come, in nanoseconds.
const WRITE_NS: u64 = 2 * Nanos::SECOND;
/// The first request must get a response, even an empty one, within this many nanoseconds.
const ANSWER_NS: u64 = 3 * Nanos::SECOND;
/// The time between two reports that a frame is still arriving, in nanoseconds.
const ARRIVING_NS: u64 = 20 * Nanos::MILLISECOND;
/// No more data is read from files while this many bytes are unsent.
const OUTPUT_BYTES_MAX: usize = 256 * 1024;
/// The most queued requests: a peer's full pipeline, and one retransmission of it.
const RANGES_MAX: usize = 2 * LANE_PIECES_MAX;
/// The most socket reads in one turn, so that one connection cannot starve the others.
const READS_MAX: usize = 16;

/// A peer's request for stored data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Wanted {
    /// A range of the log.
    Range(RangeRequest),
    /// A part of a snapshot.
    Snapshot(SnapshotRequest),
    /// A part of an output segment.
    Output { number: u64, request: Vec<u8> },
}

/// Why a connection ends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    /// The peer closed the connection, or an I/O error occurred.
    Gone,
    /// This node closed the connection, for this reason.
    Refused(Refused),
    /// TLS authentication failed.
    Unproven(TlsFault),
}

impl From<io::Error> for Ending {
    fn from(error: io::Error) -> Self {
        error.downcast().map_or(Self::Gone, Self::Unproven)
    }
}

#[allow(clippy::struct_excessive_bools)] // independent flags
pub(crate) struct Connection {
    stream: Box<dyn CatchUpStream>,
    end: ReadingEnd,
    node: Option<NodeId>,
    /// Its place among this node's connections to the peer. All but 0 carry only pieces of a transfer.
    index: usize,
    /// The control thread's answers to the peer go on this accepted connection.
    is_main: bool,
    /// The source address of an accepted connection, if it is known.
    from: Option<IpAddr>,
    input: Vec<u8>,
    /// The number of received bytes in `input`.
    filled: usize,
    output: Vec<u8>,
    /// The number of bytes of `output` that have been sent.
    sent: usize,
    ranges: VecDeque<Wanted>,
    /// The stream may have unread bytes.
    more: bool,
    heard: Nanos,
    /// The time up to which the control thread knows that bytes arrive.
    reported: Nanos,
    /// A valid frame has come, so the path works, and a silence may be a pause of TCP.
    has_worked: bool,
    /// When bytes were last sent, or were queued on an empty buffer.
    moved: Nanos,
    /// When the oldest unanswered request was sent.
    asked: Option<Nanos>,
    /// The next request is waiting for the rate limit.
    paced: bool,
}

impl Connection {
    /// Wraps a connection that another node has opened.
    pub(crate) fn accepted(
        now: Nanos,
        stream: Box<dyn CatchUpStream>,
        from: Option<IpAddr>,
    ) -> Self {
        Self { from, ..Self::new(now, stream, ReadingEnd::Source, None) }
    }

    /// Wraps a connection that this node is opening.
    pub(crate) fn dialled(now: Nanos, stream: Box<dyn CatchUpStream>, to: NodeId) -> Self {
        Self::new(now, stream, ReadingEnd::Asker, Some(to))
    }

    /// Makes it the connection with this place among those to its peer.
    pub(crate) fn at_index(self, index: usize) -> Self {
        Self { index, ..self }
    }

    fn new(
        now: Nanos,
        stream: Box<dyn CatchUpStream>,
        end: ReadingEnd,
        node: Option<NodeId>,
    ) -> Self {
        // The input buffer holds the longest frame that is valid in this direction.
        let body = match end {
            ReadingEnd::Source => (LANE_REQUEST_BYTES_MAX * RANGES_MAX).max(LANE_ORDER_BYTES_MAX),
            ReadingEnd::Asker => LANE_BODY_BYTES_MAX,
        };
        Self {
            stream,
            end,
            node,
            index: 0,
            is_main: false,
            from: None,
            input: vec![0; LANE_HEADER_BYTES + body],
            filled: 0,
            output: Vec::new(),
            sent: 0,
            ranges: VecDeque::new(),
            more: true,
            heard: now,
            reported: now,
            has_worked: false,
            moved: now,
            asked: None,
            paced: false,
        }
    }

    pub(crate) fn descriptor(&self) -> RawFd {
        self.stream.as_fd().as_raw_fd()
    }
    /// Whether this node sends the requests on this connection, or serves them.
    pub(crate) fn end(&self) -> ReadingEnd {
        self.end
    }
    /// The peer's node ID, once it is known.
    pub(crate) fn node(&self) -> Option<NodeId> {
        self.node
    }
    pub(crate) fn index(&self) -> usize {
        self.index
    }
    /// Whether `node` has opened this connection.
    pub(crate) fn serves(&self, node: NodeId) -> bool {
        self.end == ReadingEnd::Source && self.node == Some(node)
    }
    /// Whether a valid frame has come.
    pub(crate) fn has_worked(&self) -> bool {
        self.has_worked
    }
    pub(crate) fn is_main(&self) -> bool {
        self.is_main
    }
    pub(crate) fn make_main(&mut self) {
        self.is_main = true;
    }
    /// When it last had something to send, or sent it.
    pub(crate) fn moved(&self) -> Nanos {
        self.moved
    }
    /// The source address of an accepted connection, if it is known.
    pub(crate) fn source(&self) -> Option<IpAddr> {
        self.from
    }
    /// Describes the peer for messages.
    pub(crate) fn who(&self) -> String {
        match (self.node, self.from) {
            (Some(node), _) => format!("node {node}"),
            (None, Some(from)) => format!("a node at {from}"),
            (None, None) => "a node".to_owned(),
        }
    }
    /// Whether the peer may claim to be `node`.
    pub(crate) fn vouches_for(&self, node: NodeId) -> bool {
        self.stream.vouches_for(node)
    }
    /// Whether the peer has authenticated with a certificate.
    pub(crate) fn is_proven(&self) -> bool {
        self.stream.is_proven()
    }
    pub(crate) fn is_of(&mut self, node: NodeId) {
        self.node = Some(node);
    }

    /// When the connection needs its next turn, even without a socket event.
    pub(crate) fn deadline(&self, now: Nanos, pace: &Pace<NodeId>) -> Nanos {
        let never = Nanos(u64::MAX);
        let next = if self.more { now } else { never };
        let paced = if self.paced { pace.next_at(now) } else { never };
        next.min(paced).min(self.ends_at())
    }

    fn ends_at(&self) -> Nanos {
        let never = Nanos(u64::MAX);
        let patience = |first_ns| if self.has_worked { RETRANSMISSION_NS } else { first_ns };
        let write =
            if self.output.is_empty() { never } else { self.moved.plus(patience(WRITE_NS)) };
        let answer =
            self.asked.map_or(never, |asked| asked.max(self.heard).plus(patience(ANSWER_NS)));
        let idle = if self.index == 0 { IDLE_NS } else { FURTHER_IDLE_NS };
        let silent = if self.node.is_none() { FIRST_WORD_NS } else { idle };
        write.min(answer).min(self.heard.max(self.moved).plus(silent))
    }

    /// Reads from the stream, and returns the complete frames with their senders.
    pub(crate) fn take(
        &mut self,
        now: Nanos,
        nodes: &CatchUpNodes,
    ) -> Result<Vec<(NodeId, CatchUpMessage)>, Ending> {
        if now >= self.ends_at() {
            let is_spare = self.index > 0 && self.has_worked;
            return Err(if is_spare { Ending::Gone } else { Ending::Refused(Refused::TimedOut) });
        }
        let mut messages = Vec::new();
        self.more = true;
        for _ in 0..READS_MAX {
            match self.stream.read(&mut self.input[self.filled..]) {
                // A peer may answer and then close. The next call sees the end again.
                Ok(0) if !messages.is_empty() => break,
                Ok(0) if is_tls(&self.input[..self.filled]) => {
                    return Err(Ending::Unproven(TlsFault::WithTls));
                }
                Ok(0) => return Err(Ending::Gone),
                Ok(count) => {
                    self.filled += count;
                    self.heard = now;
                    self.cut(nodes, &mut messages)?;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // A connection that is still being made has nothing to read either.
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::NotConnected) =>
                {
                    self.more = false;
                    break;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(messages)
    }

    /// The peer, if it is time to report that its answers are still arriving.
    pub(crate) fn take_arriving(&mut self) -> Option<NodeId> {
        let is_due =
            self.end == ReadingEnd::Asker && self.heard.since(self.reported) >= ARRIVING_NS;
        if is_due {
            self.reported = self.heard;
        }
        self.node.filter(|_| is_due)
    }

    /// Decodes the complete frames in the input buffer, and keeps the remainder.
    fn cut(
        &mut self,
        nodes: &CatchUpNodes,
        messages: &mut Vec<(NodeId, CatchUpMessage)>,
    ) -> Result<(), Ending> {
        let mut start = 0;
        while let Some(frame) = decode(&self.input[start..self.filled], self.end, nodes)
            .map_err(|error| self.garbled(error))?
        {
            start += frame.bytes;
            self.asked = None;
            self.has_worked = true;
            messages.push((frame.from, frame.message));
        }
        self.input.copy_within(start..self.filled, 0);
        self.filled -= start;
        Ok(())
    }

    fn garbled(&self, error: CatchUpError) -> Ending {
        if is_tls(&self.input[..self.filled]) {
            return Ending::Unproven(TlsFault::WithTls);
        }
        Ending::Refused(error.into())
    }

    /// Queues a request of the peer. Fails if too many are queued.
    pub(crate) fn queue(&mut self, range: Wanted) -> Result<(), Ending> {
        if self.ranges.len() == RANGES_MAX {
            return Err(Ending::Refused(Refused::TooMany));
        }
        self.ranges.push_back(range);
        Ok(())
    }

    /// The next request to serve and its sender, if the output buffer has room.
    pub(crate) fn next_range(&mut self) -> Option<(NodeId, Wanted)> {
        self.paced = false;
        let room = self.output.len() - self.sent < OUTPUT_BYTES_MAX;
        let node = self.node.filter(|_| room)?;
        Some((node, self.ranges.pop_front()?))
    }

    /// Puts a request back until the rate limit allows it.
    pub(crate) fn put_off(&mut self, range: Wanted) {
        self.ranges.push_front(range);
        self.paced = true;
    }

    /// Queues a request to the peer, and starts the response timeout.
    pub(crate) fn ask(
        &mut self,
        now: Nanos,
        message: &CatchUpMessage,
        to: NodeId,
        nodes: &CatchUpNodes,
    ) {
        self.asked.get_or_insert(now);
        self.answer(now, message, to, nodes);
    }

    /// Queues a frame for sending.
    pub(crate) fn answer(
        &mut self,
        now: Nanos,
        message: &CatchUpMessage,
        to: NodeId,
        nodes: &CatchUpNodes,
    ) {
        if self.output.is_empty() {
            self.moved = now;
        }
        encode(&mut self.output, message, to, nodes);
    }

    /// Sends queued bytes until the stream would block.
    pub(crate) fn flush(&mut self, now: Nanos) -> Result<(), Ending> {
        while self.sent < self.output.len() {
            match self.stream.write(&self.output[self.sent..]) {
                Ok(count) => {
                    self.sent += count;
                    self.moved = now;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::NotConnected) =>
                {
                    self.output.drain(..self.sent);
                    self.sent = 0;
                    return Ok(());
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.output.clear();
        self.sent = 0;
        Ok(())
    }
}
