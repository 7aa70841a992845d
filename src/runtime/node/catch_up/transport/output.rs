//! Carries the requests that fill holes of the output store over the catch-up connections.

use std::sync::atomic::Ordering;

use super::CatchUpTransport;
use quorate_base::link::SharedWords;
use quorate_base::types::{Nanos, NodeId, Position};
use quorate_control::catch_up::wire::CatchUpMessage;
use quorate_journal::Disk;
use quorate_journal::output::History;
use quorate_journal::output::fetch::HistoryFetch;
use quorate_journal::output::source::HistorySource;
use quorate_journal::segment::files::LogFiles;

pub(super) struct OutputTransfer {
    fetch: HistoryFetch,
    source: HistorySource,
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
        Self { output: Some(OutputTransfer { fetch, source }), ..self }
    }

    /// Sends the next request, if one is due.
    pub(super) fn fetch_output(&mut self, now: Nanos) {
        while let Some(output) = &mut self.output {
            let log = LogFiles::new(&self.disk, self.settings.segment_bytes);
            let members = self.settings.addresses.iter().map(|(node, _)| *node);
            let peers = members.filter(|node| *node != self.settings.own);
            let request = output.fetch.poll(now, &log, settled(self.shared.words()), peers);
            drop(log);
            let Some((to, number, body)) = request else { return };
            let nodes = self.nodes();
            if let Some(token) = self.dialled(now, to, 0)
                && let Some(connection) = self.connections.get_mut(&token)
            {
                connection.ask(now, &CatchUpMessage::OutputRequest { number, body }, to, &nodes);
                let _ = connection.flush(now); // the connection's next turn meets the error again
                return;
            }
            self.output_unavailable(to);
        }
    }

    pub(super) fn output_answered(&mut self, from: NodeId, number: u64, body: &[u8]) {
        self.counts.took(body.len());
        if let Some(output) = &mut self.output {
            output.fetch.answered(&self.disk, from, number, body);
        }
    }

    pub(super) fn output_arriving(&mut self, now: Nanos, peer: NodeId) {
        if let Some(output) = &mut self.output {
            output.fetch.arriving(now, peer);
        }
    }

    pub(super) fn output_unavailable(&mut self, peer: NodeId) {
        if let Some(output) = &mut self.output {
            output.fetch.unavailable(&self.disk, peer);
        }
    }
}
