//! One catch-up connection: splits a non-blocking byte stream into frames, with bounded buffers.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::os::fd::{AsRawFd, RawFd};

use super::stats::Refused;
use crate::control::catch_up::wire::{
    CatchUpError, CatchUpMessage, CatchUpNodes, LANE_BODY_BYTES_MAX, LANE_HEADER_BYTES,
    LANE_REQUEST_BYTES_MAX, ReadingEnd, decode, encode,
};
use crate::control::catch_up::{RangeRequest, SnapshotRequest};
use crate::io::process::background;
use crate::limits::{LANE_ORDER_BYTES_MAX, LANE_PIECES_MAX};
use crate::runtime::catch_up_rate::Pace;
use crate::runtime::environment::catch_up::CatchUpStream;
use crate::runtime::environment::tls::{TlsFault, is_tls};
use crate::types::{Nanos, NodeId};

/// A node that dialled says something within this, ns.
const FIRST_WORD_NS: u64 = 3 * Nanos::SECOND;
/// A connection on which nobody asks anything ends after this, ns.
const IDLE_NS: u64 = 30 * Nanos::SECOND;
/// A connection is made, and its bytes go out, with no longer pause than this, ns.
const WRITE_NS: u64 = 2 * Nanos::SECOND;
/// What was asked is answered, if with nothing, within this, ns.
const ANSWER_NS: u64 = 3 * Nanos::SECOND;
/// Bytes that wait to go out before no more are read from files.
const OUTPUT_BYTES_MAX: usize = 256 * 1024;
/// Ranges that wait to be read, at most: all that is asked for ahead, and once more if that was held for lost.
const RANGES_MAX: usize = 2 * LANE_PIECES_MAX;
/// Reads of one turn, at most: the others have their turn too.
const READS_MAX: usize = 16;

/// Bytes that the other side wants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Wanted {
    /// Of the log.
    Range(RangeRequest),
    /// Of a snapshot.
    Snapshot(SnapshotRequest),
    /// Of an output segment.
    Output { number: u64, request: Vec<u8> },
}

/// Why a connection ends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    /// The other side left, or the host says so.
    Gone,
    /// This side does not listen any longer.
    Refused(Refused),
    /// One side has certificates that the other does not believe, or does not have.
    Unproven(TlsFault),
}

impl From<io::Error> for Ending {
    fn from(error: io::Error) -> Self {
        error.downcast().map_or(Self::Gone, Self::Unproven)
    }
}

pub(crate) struct Connection {
    stream: Box<dyn CatchUpStream>,
    end: ReadingEnd,
    node: Option<NodeId>,
    /// Whence it was dialled, if that can be told.
    from: Option<IpAddr>,
    input: Vec<u8>,
    /// Bytes of it that came.
    filled: usize,
    output: Vec<u8>,
    /// Bytes of it that went out.
    sent: usize,
    ranges: VecDeque<Wanted>,
    /// The stream may have more for this side.
    more: bool,
    heard: Nanos,
    /// When bytes last went out, or there were none to go.
    moved: Nanos,
    /// What was asked since this and is not answered.
    asked: Option<Nanos>,
    /// The next bytes to be read from files wait for the pace.
    paced: bool,
}

impl Connection {
    /// One that another node dialled.
    pub(crate) fn accepted(
        now: Nanos,
        stream: Box<dyn CatchUpStream>,
        from: Option<IpAddr>,
    ) -> Self {
        Self { from, ..Self::new(now, stream, ReadingEnd::Source, None) }
    }

    /// One that this node dials.
    pub(crate) fn dialled(now: Nanos, stream: Box<dyn CatchUpStream>, to: NodeId) -> Self {
        Self::new(now, stream, ReadingEnd::Asker, Some(to))
    }

    fn new(
        now: Nanos,
        stream: Box<dyn CatchUpStream>,
        end: ReadingEnd,
        node: Option<NodeId>,
    ) -> Self {
        // Room for the longest frame that may come this way: more is never kept.
        let body = match end {
            ReadingEnd::Source => (LANE_REQUEST_BYTES_MAX * RANGES_MAX).max(LANE_ORDER_BYTES_MAX),
            ReadingEnd::Asker => LANE_BODY_BYTES_MAX,
        };
        Self {
            stream,
            end,
            node,
            from: None,
            input: vec![0; LANE_HEADER_BYTES + body],
            filled: 0,
            output: Vec::new(),
            sent: 0,
            ranges: VecDeque::new(),
            more: true,
            heard: now,
            moved: now,
            asked: None,
            paced: false,
        }
    }

    pub(crate) fn descriptor(&self) -> RawFd {
        self.stream.as_fd().as_raw_fd()
    }
    /// Which end of it this node is.
    pub(crate) fn end(&self) -> ReadingEnd {
        self.end
    }
    /// The node at the other end, once it has said so.
    pub(crate) fn node(&self) -> Option<NodeId> {
        self.node
    }
    /// Who is at the other end, for people.
    pub(crate) fn who(&self) -> String {
        match (self.node, self.from) {
            (Some(node), _) => format!("node {node}"),
            (None, Some(from)) => format!("a node at {from}"),
            (None, None) => "a node".to_owned(),
        }
    }
    /// Whether the other side may say that it is this node.
    pub(crate) fn vouches_for(&self, node: NodeId) -> bool {
        self.stream.vouches_for(node)
    }
    /// Whether the other side has proven who it is.
    pub(crate) fn is_proven(&self) -> bool {
        self.stream.is_proven()
    }
    pub(crate) fn is_of(&mut self, node: NodeId) {
        self.node = Some(node);
    }

    /// When it has something to do even if nothing happens.
    pub(crate) fn deadline(&self, now: Nanos, pace: &Pace<NodeId>) -> Nanos {
        let never = Nanos(u64::MAX);
        let next = if self.more { now } else { never };
        let paced = if self.paced { pace.next_at(now) } else { never };
        next.min(paced).min(self.ends_at())
    }

    fn ends_at(&self) -> Nanos {
        let never = Nanos(u64::MAX);
        let write = if self.output.is_empty() { never } else { self.moved.plus(WRITE_NS) };
        let answer = self.asked.map_or(never, |asked| asked.max(self.heard).plus(ANSWER_NS));
        let silent = if self.node.is_none() { FIRST_WORD_NS } else { IDLE_NS };
        write.min(answer).min(self.heard.max(self.moved).plus(silent))
    }

    /// What has come, frame by frame.
    pub(crate) fn take(
        &mut self,
        now: Nanos,
        nodes: &CatchUpNodes,
    ) -> Result<Vec<(NodeId, CatchUpMessage)>, Ending> {
        if now >= self.ends_at() {
            return Err(Ending::Refused(Refused::TimedOut));
        }
        let mut messages = Vec::new();
        self.more = true;
        for _ in 0..READS_MAX {
            let piece = background::piece(self.input.len() - self.filled);
            match self.stream.read(&mut self.input[self.filled..][..piece]) {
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

    /// Cuts whole frames from what came, and keeps the rest.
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

    /// A range that the other side wants.
    pub(crate) fn queue(&mut self, range: Wanted) -> Result<(), Ending> {
        if self.ranges.len() == RANGES_MAX {
            return Err(Ending::Refused(Refused::TooMany));
        }
        self.ranges.push_back(range);
        Ok(())
    }

    /// The next range to be read, if there is room for its bytes, and for whom.
    pub(crate) fn next_range(&mut self) -> Option<(NodeId, Wanted)> {
        self.paced = false;
        let room = self.output.len() - self.sent < OUTPUT_BYTES_MAX;
        let node = self.node.filter(|_| room)?;
        Some((node, self.ranges.pop_front()?))
    }

    /// It is not its time yet.
    pub(crate) fn put_off(&mut self, range: Wanted) {
        self.ranges.push_front(range);
        self.paced = true;
    }

    /// Asks the other side.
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

    /// Puts a frame into the queue.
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

    /// Sends what waits, as far as the other side takes it.
    pub(crate) fn flush(&mut self, now: Nanos) -> Result<(), Ending> {
        while self.sent < self.output.len() {
            let piece = background::piece(self.output.len() - self.sent);
            match self.stream.write(&self.output[self.sent..][..piece]) {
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
