//! Fills holes from the peers. The caller carries the requests and answers.
//!
//! A round asks each peer in turn for each hole, newest messages first, so that it ends once
//! retention deletes what arrives. One request is in flight, and one block is buffered.
//!
//! # Invariants
//!
//! * Only messages of entries up to the anchor are stored. The source has confirmed the anchor, so
//!   they are of this node's history.

use core::ops::Range;
use std::io;

use zerocopy::{FromBytes, IntoBytes};

use super::OutputEvent;
use super::fill::Fill;
use super::format::{FormatError, block_length};
use super::holes::History;
use super::scan::Scan;
use super::source::{ABSENT, Anchor, Answer, PIECE, Request};
use crate::Disk;
use crate::segment::file::seal_base;
use crate::segment::files::LogFiles;
use crate::segment::reader::FrameWalker;
use quorate_base::types::{Nanos, NodeId, Position};

/// The pause after a round that left holes: the first, and the longest, ns.
const PAUSE_NS: (u64, u64) = (250 * Nanos::MILLISECOND, 16 * Nanos::SECOND);
/// A request without an answer is given up after this, ns.
const ANSWER_NS: u64 = 10 * Nanos::SECOND;

/// The state machine that fetches missing messages.
#[derive(Debug)]
pub struct HistoryFetch {
    history: History,
    round: Option<Round>,
    /// The anchor of the last round, if the next one uses it again. A peer that lags a little would
    /// never have a fresh one.
    spare_anchor: Option<Anchor>,
    /// The holes that the last round left.
    left: Vec<Range<u64>>,
    next_round: Nanos,
    pause_ns: u64,
    /// The number of the last request.
    number: u64,
    failing: bool,
}

#[derive(Debug)]
struct Round {
    anchor: Anchor,
    /// The holes when it began.
    holes: Vec<Range<u64>>,
    /// The peers that are left. The last is being asked.
    peers: Vec<NodeId>,
    /// That peer has been asked for the totals from here on.
    below: u64,
    copy: Option<SegmentCopy>,
    /// When the request in flight is given up.
    deadline: Option<Nanos>,
    /// Every peer so far has sent all that it has.
    conclusive: bool,
    /// The highest total that a peer's retention has passed.
    purged: u64,
}

/// The copy of one segment of a peer, as far as it overlaps a hole.
#[derive(Debug, Default)]
struct SegmentCopy {
    hole: Range<u64>,
    segment: u64,
    /// The total at which the segment starts.
    start: u64,
    scan: Scan,
    /// Bytes after the last whole block.
    buffer: Vec<u8>,
    fill: Option<Fill>,
    /// The next block is corrupt, which the last request reports to the peer.
    corrupt: bool,
}

enum Progress {
    More,
    /// The peer has nothing more of the hole in this segment.
    Done,
    /// A later round may get further.
    Later,
}

impl HistoryFetch {
    #[must_use]
    pub fn new(history: History) -> Self {
        Self {
            history,
            round: None,
            spare_anchor: None,
            left: Vec::new(),
            next_round: Nanos(0),
            pause_ns: PAUSE_NS.0,
            number: 0,
            failing: false,
        }
    }

    /// The next request, with its receiver and number. `peers` are all other members, and the log is
    /// applied and synced up to `settled`.
    pub fn poll<D: Disk>(
        &mut self,
        now: Nanos,
        log: &LogFiles<'_, D>,
        settled: Position,
        peers: impl Iterator<Item = NodeId>,
    ) -> Option<(NodeId, u64, Vec<u8>)> {
        if self.round.is_none() {
            self.round = self.begin(now, log, settled, peers);
        }
        if let Some(deadline) = self.round.as_ref()?.deadline {
            if now < deadline {
                return None;
            }
            self.skip_peer(log.disk);
        }
        let round = self.round.as_mut()?;
        while let Some(&peer) = round.peers.last() {
            if round.copy.is_none() {
                let catalog = self.history.0.lock();
                let hole = catalog.holes.for_peers().rfind(|hole| hole.start < round.below);
                let hole = hole.map(|hole| hole.start..hole.end.min(round.below));
                round.copy = hole.map(|hole| SegmentCopy { hole, ..SegmentCopy::default() });
            }
            if let Some(copy) = &round.copy {
                (self.number, round.deadline) = (self.number + 1, Some(now.plus(ANSWER_NS)));
                return Some((peer, self.number, copy.request(round.anchor)));
            }
            round.peers.pop();
            round.below = u64::MAX;
        }
        self.end(now);
        None
    }

    /// A part of an answer has come from `peer`, so its link is only slow.
    pub fn arriving(&mut self, now: Nanos, peer: NodeId) {
        if let Some(round) = self.round.as_mut().filter(|round| round.peers.last() == Some(&peer)) {
            round.deadline = round.deadline.map(|_| now.plus(ANSWER_NS));
        }
    }

    fn holes(&self) -> Vec<Range<u64>> {
        self.history.0.lock().holes.for_peers().collect()
    }

    fn begin<D: Disk>(
        &mut self,
        now: Nanos,
        log: &LogFiles<'_, D>,
        settled: Position,
        peers: impl Iterator<Item = NodeId>,
    ) -> Option<Round> {
        let holes = self.holes();
        if holes != self.left {
            (self.next_round, self.pause_ns) = (now, PAUSE_NS.0);
            self.left.clone_from(&holes);
        }
        if holes.is_empty() || now < self.next_round || !self.history.has_space(log.disk) {
            return None;
        }
        self.next_round = now.plus(self.pause_ns);
        let anchor = if let Some(anchor) = self.spare_anchor.take() {
            anchor
        } else {
            *self.spare_anchor.insert(self.last_entry(log, settled)?)
        };
        let (peers, below) = (peers.collect(), u64::MAX);
        let (copy, deadline) = (None, None);
        Some(Round { anchor, holes, peers, below, copy, deadline, conclusive: true, purged: 0 })
    }

    /// The last entry that ends at or before `limit`.
    fn last_entry<D: Disk>(&self, log: &LogFiles<'_, D>, limit: Position) -> Option<Anchor> {
        let group = self.history.0.settings.group;
        let header = |base| log.before_segment(group, base).ok().flatten();
        let before = header(limit.segment_base(log.segment_bytes))
            .or_else(|| header(seal_base(limit, Position(0), log.segment_bytes)))?;
        let mut walker = FrameWalker::new(log, log.segment_bytes, before);
        let _ = walker.seek(limit, |_, _| false); // the entries before any damage will do
        let last = walker.before();
        (last.position > Position(0)).then_some((last.position, last.chain))
    }

    fn end(&mut self, now: Nanos) {
        let Some(round) = self.round.take() else { return };
        let store = &self.history.0;
        let mut catalog = store.lock();
        // A hole that appeared during the round has not been asked for.
        let was_asked = |hole: &Range<u64>| {
            round.holes.iter().any(|asked| asked.start <= hole.start && hole.end <= asked.end)
        };
        let holes = &mut catalog.holes;
        let all_asked = holes.for_peers().all(|hole| was_asked(&hole));
        if round.conclusive && all_asked && !holes.rebuild_fails {
            let passed = holes.for_peers().rfind(|hole| hole.start < round.purged);
            holes.purged = passed.map_or(holes.purged, |hole| hole.end.min(round.purged));
            store.find_holes(&mut catalog);
            let lost: Vec<_> = catalog.holes.for_peers().collect();
            let count = |all: &[Range<u64>]| all.iter().map(|of| of.end - of.start).sum::<u64>();
            if count(&lost) > count(&catalog.holes.lost) {
                store.report(OutputEvent::Lost { messages: count(&lost) });
            }
            catalog.holes.lost = lost;
        }
        self.left = if all_asked { catalog.holes.for_peers().collect() } else { Vec::new() };
        self.next_round = now.plus(self.pause_ns);
        self.pause_ns = (2 * self.pause_ns).min(PAUSE_NS.1);
    }

    /// Handles the answer to the request with this number.
    pub fn answered(&mut self, disk: &impl Disk, from: NodeId, number: u64, bytes: &[u8]) {
        let Some(round) = self.round.as_mut().filter(|round| round.awaits(from)) else { return };
        let Some(copy) = round.copy.as_mut().filter(|_| number == self.number) else { return };
        round.deadline = None;
        let progress = match Answer::read_from_prefix(bytes) {
            Ok((answer, piece)) if answer.result == PIECE && !copy.corrupt => {
                (copy.segment, copy.start) = (answer.segment.get(), answer.total.get());
                copy.take(disk, &self.history, round.anchor, piece)
            }
            Ok((answer, _)) if answer.result == ABSENT => {
                round.purged = round.purged.max(answer.total.get());
                Ok(Progress::Done)
            }
            _ => Ok(Progress::Later),
        };
        match progress {
            Ok(Progress::More) => {}
            Ok(Progress::Done) => self.end_copy(disk, Ok(())),
            Ok(Progress::Later) => {
                round.conclusive = false;
                self.end_copy(disk, Ok(()));
            }
            Err(error) => self.end_copy(disk, Err(error)),
        }
    }

    /// The peer cannot be reached, or its release does not serve output segments.
    pub fn unavailable(&mut self, disk: &impl Disk, peer: NodeId) {
        if self.round.as_ref().is_some_and(|round| round.awaits(peer)) {
            self.skip_peer(disk);
        }
    }

    fn skip_peer(&mut self, disk: &impl Disk) {
        self.end_copy(disk, Ok(()));
        if let Some(round) = &mut self.round {
            (round.below, round.deadline, round.conclusive) = (0, None, false);
        }
    }

    /// Keeps the blocks that have arrived, unless writing them has failed.
    fn end_copy(&mut self, disk: &impl Disk, written: io::Result<()>) {
        let Some(round) = &mut self.round else { return };
        let (Some(copy), Some(peer)) = (round.copy.take(), round.peers.last()) else { return };
        round.below = copy.start.clamp(copy.hole.start, copy.hole.end - 1);
        let Some(mut fill) = copy.fill else { return };
        let result = written.and_then(|()| fill.publish(disk, &format!("node {peer}")));
        fill.discard(disk);
        let failed_before = core::mem::replace(&mut self.failing, result.is_err());
        if let Err(error) = result {
            (round.peers, round.conclusive) = (Vec::new(), false);
            if !failed_before {
                self.history.0.report(OutputEvent::Failed { action: "fill", error });
            }
        }
    }
}

impl Round {
    fn awaits(&self, peer: NodeId) -> bool {
        self.deadline.is_some() && self.peers.last() == Some(&peer)
    }
}

impl SegmentCopy {
    fn request(&self, (position, chain): Anchor) -> Vec<u8> {
        let request = Request {
            from: self.hole.start.into(),
            to: if self.corrupt { self.hole.start } else { self.hole.end }.into(),
            segment: self.segment.into(),
            offset: (self.scan.bytes() + self.buffer.len() as u64).into(),
            anchor: position.0.into(),
            chain: chain.0.into(),
        };
        request.as_bytes().to_vec()
    }

    fn report_corruption(&mut self) -> Progress {
        self.corrupt = true;
        self.buffer.clear();
        Progress::More
    }

    /// Checks the blocks that `piece` completes, and stores those that overlap the hole.
    fn take(
        &mut self,
        disk: &impl Disk,
        history: &History,
        anchor: Anchor,
        piece: &[u8],
    ) -> io::Result<Progress> {
        if piece.is_empty() && !self.buffer.is_empty() {
            return Ok(self.report_corruption());
        }
        if piece.is_empty() || self.scan.bytes() > u32::MAX.into() {
            return Ok(Progress::Done);
        }
        self.buffer.extend_from_slice(piece);
        let (group, mut rest) = (Some(history.0.settings.group), &self.buffer[..]);
        loop {
            let block = match block_length(rest) {
                Ok(length) if length <= rest.len() => rest.split_off(..length).expect("it fits"),
                Ok(_) | Err(FormatError::Truncated) => break,
                Err(_) => return Ok(self.report_corruption()),
            };
            let (mark, named) = (self.scan.mark(), self.scan.names.len());
            let Ok(runs) = self.scan.add(block, group, self.segment) else {
                return Ok(self.report_corruption());
            };
            let new_names = &self.scan.names[named..];
            if self.scan.mark().position > anchor.0 || !knows(history, named, new_names) {
                return Ok(Progress::Later);
            }
            let reached = self.scan.total();
            if self.fill.is_none() && reached > self.hole.start && !runs.is_empty() {
                let mut next: Vec<_> = self.scan.spans.iter().map(|span| span.next).collect();
                for run in runs.iter().rev() {
                    next[run.stream as usize] = run.first;
                }
                let streams = self.scan.names[..named].iter().copied().zip(next);
                self.fill = Some(Fill::new(history, streams, mark));
            }
            if let Some(fill) = &mut self.fill {
                for &name in new_names {
                    fill.new_stream(name);
                }
                for run in &runs {
                    fill.run(run);
                }
                fill.end_entry(disk, self.scan.mark())?;
            }
            if reached >= self.hole.end {
                return Ok(Progress::Done);
            }
        }
        let used = self.buffer.len() - rest.len();
        self.buffer.drain(..used);
        Ok(Progress::More)
    }
}

/// Whether this node has the same streams from the index `first` on.
fn knows(
    history: &History,
    first: usize,
    names: &[quorate_base::frame::output::StreamName],
) -> bool {
    let catalog = history.0.lock();
    let own = catalog.streams.get(first..first + names.len());
    own.is_some_and(|own| own.iter().map(|stream| &stream.name).eq(names))
}
