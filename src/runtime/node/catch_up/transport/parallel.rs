//! Several connections between two nodes: carries out what [`super::ParallelFetch`] decides, and limits a peer's.

use super::{CatchUpTransport, NAMED_MAX};
use crate::node::catch_up::stats::Refused;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::catch_up::parallel::ParallelOutput;
use quorate_control::catch_up::wire::CatchUpMessage;
use quorate_control::catch_up::{CatchUpInput, CatchUpRequest};
use quorate_journal::Disk;

impl<D: Disk> CatchUpTransport<D> {
    pub(super) fn drive_parallel(&mut self, now: Nanos) {
        while let Some(output) = self.parallel.poll() {
            match output {
                ParallelOutput::Send(to, index, request) => self.ask(now, to, index, request),
                ParallelOutput::Answer(from, answer) => self.take_answer(from, answer),
                ParallelOutput::Tell(input) => self.tell(input),
            }
        }
    }

    /// Sends a request on the connection with this index.
    pub(super) fn ask(&mut self, now: Nanos, to: NodeId, index: usize, request: CatchUpRequest) {
        let nodes = self.nodes();
        let token = self.dialled(now, to, index);
        let Some(connection) = token.and_then(|token| self.connections.get_mut(&token)) else {
            return self.broken(now, to, index);
        };
        connection.ask(now, &CatchUpMessage::Request(request), to, &nodes);
        // Its turn may be over. The next one meets an error again.
        if connection.has_worked() {
            let _ = connection.flush(now);
        }
    }

    /// The requests on this connection are lost.
    pub(super) fn broken(&mut self, now: Nanos, node: NodeId, index: usize) {
        self.parallel.broken(now, node, index);
        if index == 0 {
            self.tell(CatchUpInput::Broken(node));
        }
    }

    /// At the limit, closes the stalest of the other connections that `node` has opened.
    pub(super) fn limit_connections(&mut self, node: NodeId, newest: usize) {
        let others = self.connections.iter().filter(|(key, it)| **key != newest && it.serves(node));
        if others.clone().count() >= NAMED_MAX
            && let Some((&stalest, _)) = others.min_by_key(|(_, it)| it.moved())
        {
            self.connections.remove(&stalest);
            self.counts.refuse(Refused::TooMany);
        }
    }

    /// A node sends questions and commands on one connection only, so an earlier one that had them is dead.
    pub(super) fn make_main(&mut self, node: NodeId, token: usize) {
        self.connections.retain(|key, it| *key == token || !(it.serves(node) && it.is_main()));
        if let Some(connection) = self.connections.get_mut(&token) {
            connection.make_main();
        }
    }
}
