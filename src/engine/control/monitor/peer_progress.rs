//! Tracks how far each peer has synced its log, so that retention keeps the entries that it still needs.
//!
//! The position travels in announcements and plays no part in elections.

use crate::message::{Envelope, Message};
use quorate_base::types::{Durable, NodeId, Position};

/// The synced log position of each peer.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PeerProgress {
    nodes: Vec<(NodeId, Option<Position>)>,
}

impl PeerProgress {
    /// Tracks all `nodes` except `own`. No position is known yet.
    #[must_use]
    pub fn new(own: NodeId, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let others = nodes.into_iter().filter(|node| *node != own);
        Self { nodes: others.map(|node| (node, None)).collect() }
    }

    /// Replaces the set of nodes, and keeps the positions of those that remain.
    pub fn set_nodes(&mut self, own: NodeId, nodes: impl IntoIterator<Item = NodeId>) {
        let before = core::mem::replace(self, Self::new(own, nodes));
        for (node, known) in &mut self.nodes {
            *known = before.iter().find(|(other, _)| other == node).and_then(|(_, known)| known);
        }
    }

    /// Adds this node's synced position to an outgoing announcement. Other messages are unchanged.
    #[must_use]
    pub fn fill_in(mut envelope: Envelope, durable: Durable) -> Envelope {
        if let Message::Announce(announce) = &mut envelope.message {
            announce.holds = durable.position();
        }
        envelope
    }

    /// Records the position in a peer's announcement. It can decrease, for example after the loss of a disk.
    pub fn hear(&mut self, envelope: &Envelope) {
        if let Message::Announce(announce) = envelope.message
            && let Some((_, known)) = self.nodes.iter_mut().find(|(node, _)| *node == envelope.from)
        {
            *known = Some(announce.holds);
        }
    }

    /// Each peer and its position; `None` if it has not reported since this process started.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, Option<Position>)> + '_ {
        self.nodes.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Announce, VoterStatus};
    use crate::monitor::disk::DiskState;
    use quorate_base::types::Leadership;

    #[test]
    fn announcement_carries_the_synced_position() {
        let mut peer_progress = PeerProgress::new(NodeId(1), (0..3).map(NodeId));
        let announce = Announce {
            standing: VoterStatus::Clean,
            instance: 1,
            holds: Position(0),
            disk: DiskState::Good,
        };
        let say = |from, message| Envelope { from, leadership: Leadership::default(), message };
        let sent = say(NodeId(2), Message::Announce(announce));
        peer_progress.hear(&PeerProgress::fill_in(sent, Durable(Position(4096))));
        peer_progress.hear(&say(NodeId(0), Message::Stand));
        peer_progress
            .hear(&PeerProgress::fill_in(say(NodeId(9), Message::Stand), Durable(Position(1))));
        let known: Vec<_> = peer_progress.iter().collect();
        assert_eq!(known, [(NodeId(0), None), (NodeId(2), Some(Position(4096)))]);
        peer_progress.hear(&PeerProgress::fill_in(sent, Durable(Position(32))));
        assert_eq!(peer_progress.iter().nth(1), Some((NodeId(2), Some(Position(32)))));
    }
}
