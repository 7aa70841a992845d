//! Carries the requests that fill holes of the output store over the catch-up connections.
//!
//! An earlier release closes a connection on a frame of an unknown kind, which would interrupt a
//! catch-up. So each connection is first probed with a request that every release answers.

use std::sync::atomic::Ordering;

use super::CatchUpTransport;
use crate::control::lane::wire::LaneMessage;
use crate::control::lane::{LaneAnswer, LaneRequest, SnapshotRequest};
use crate::journal::Disk;
use crate::journal::files::LogFiles;
use crate::journal::output::History;
use crate::journal::output::fetch::HistoryFetch;
use crate::journal::output::source::HistorySource;
use crate::link::{SharedWords, SnapshotPiece};
use crate::types::{Nanos, NodeId, Position};

/// Asks for a snapshot that cannot exist. An earlier release answers with a `total` of 0.
pub(super) const PROBE: SnapshotRequest =
    SnapshotRequest { number: u64::MAX, at_most: Position(0), from: 0 };
/// The bit in the `total` of the answer to [`PROBE`] that announces output requests.
const SERVES_OUTPUT: u64 = 1;

pub(super) struct OutputTransfer {
    fetch: HistoryFetch,
    source: HistorySource,
    /// The next request, until its connection has been probed.
    waiting: Option<(NodeId, LaneMessage)>,
}

impl OutputTransfer {
    pub(super) fn answer<D: Disk>(
        &mut self,
        log: &LogFiles<'_, D>,
        words: &SharedWords,
        request: &[u8],
    ) -> Vec<u8> {
        self.source.answer(log, settled(words), request)
    }
}

/// The position up to which the log is applied and synced.
fn settled(words: &SharedWords) -> Position {
    Position(words.applied.load(Ordering::Acquire).min(words.durable.load(Ordering::Acquire)))
}

impl<D: Disk> CatchUpTransport<D> {
    /// Fills the holes of this store from the peers, and serves it to them.
    pub(crate) fn with_output(self, history: History) -> Self {
        let (fetch, source) = (HistoryFetch::new(history.clone()), HistorySource::new(history));
        Self { output: Some(OutputTransfer { fetch, source, waiting: None }), ..self }
    }

    /// Sends the next request, if one is due.
    pub(super) fn fetch_output(&mut self, now: Nanos) {
        while let Some(output) = &mut self.output {
            let log = LogFiles::new(&self.disk, self.settings.segment_bytes);
            let members = self.settings.addresses.iter().map(|(node, _)| *node);
            let peers = members.filter(|node| *node != self.settings.own);
            let request = output.fetch.poll(now, (&log, settled(self.shared.words())), peers);
            drop(log);
            let Some((to, number, body)) = request else { return };
            output.waiting = Some((to, LaneMessage::OutputRequest { number, body }));
            if let Some(token) = self.dialled(now, to)
                && self.send_output_request(now, token, to)
            {
                return;
            }
            self.output_unavailable(to);
        }
    }

    /// Sends the waiting request, or the probe. False if the peer does not serve output segments.
    fn send_output_request(&mut self, now: Nanos, token: usize, to: NodeId) -> bool {
        let nodes = self.nodes();
        let (Some(output), Some(connection)) = (&mut self.output, self.connections.get_mut(&token))
        else {
            return false;
        };
        let message = match connection.serves_output {
            None => Some(LaneMessage::Request(LaneRequest::Snapshot(PROBE))),
            Some(true) => output.waiting.take_if(|(peer, _)| *peer == to).map(|(_, sent)| sent),
            Some(false) => return false,
        };
        if let Some(message) = message {
            connection.ask(now, &message, to, &nodes);
            let _ = connection.flush(now); // the connection's next turn meets the error again
        }
        true
    }

    pub(super) fn answer_probe(&mut self, token: usize, to: NodeId) {
        let total = if self.output.is_some() { SERVES_OUTPUT } else { 0 };
        let piece = SnapshotPiece { total, ..SnapshotPiece::default() };
        let answer = LaneMessage::Answer(LaneAnswer::Part { number: PROBE.number, piece });
        let (now, nodes) = (self.clock.now(), self.nodes());
        if let Some(connection) = self.connections.get_mut(&token) {
            connection.answer(now, &answer, to, &nodes);
        }
    }

    pub(super) fn probe_answered(&mut self, token: usize, from: NodeId, piece: &SnapshotPiece) {
        if let Some(connection) = self.connections.get_mut(&token) {
            connection.serves_output = Some(piece.total & SERVES_OUTPUT != 0);
        }
        if !self.send_output_request(self.clock.now(), token, from) {
            self.output_unavailable(from);
        }
    }

    pub(super) fn output_answered(&mut self, from: NodeId, number: u64, body: &[u8]) {
        self.counts.took(body.len());
        if let Some(output) = &mut self.output {
            output.fetch.answered(&self.disk, from, number, body);
        }
    }

    pub(super) fn output_unavailable(&mut self, peer: NodeId) {
        if let Some(output) = &mut self.output {
            output.fetch.unavailable(&self.disk, peer);
        }
    }
}
