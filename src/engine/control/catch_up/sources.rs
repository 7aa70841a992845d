//! Chooses the source of a catch-up. The peers take turns, and a failure counts only until the round ends.

use crate::event::CatchUpFailure;
use quorate_base::types::{Nanos, NodeId};

/// A node that has just started needs this long to hear the announcement of every running peer, ns.
const LISTEN_NS: u64 = Nanos::SECOND;

/// The peers, starting with the next higher node id.
#[derive(Clone, Debug)]
pub(super) struct Sources {
    nodes: Vec<SourceState>,
    listens_since: Option<Nanos>,
}

#[derive(Clone, Debug)]
struct SourceState {
    node: NodeId,
    is_silent: bool,
    is_in_other_site: bool,
    has_had_turn: bool,
    /// The last reported failure, so that it is reported once.
    reported: Option<CatchUpFailure>,
}

impl Sources {
    pub(super) fn new(own: NodeId, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let (after, before): (Vec<_>, Vec<_>) =
            nodes.into_iter().filter(|node| *node != own).partition(|node| *node > own);
        let known = |node| SourceState {
            node,
            is_silent: false,
            is_in_other_site: false,
            has_had_turn: false,
            reported: None,
        };
        Self { nodes: after.into_iter().chain(before).map(known).collect(), listens_since: None }
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes.iter().map(|known| known.node)
    }

    pub(super) fn heard(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes.iter().filter(|known| !known.is_silent).map(|known| known.node)
    }

    pub(super) fn note_presence(&mut self, now: Nanos, is_present: impl Fn(NodeId) -> bool) {
        let has_listened = now.since(*self.listens_since.get_or_insert(now)) >= LISTEN_NS;
        for known in &mut self.nodes {
            known.is_silent = has_listened && !is_present(known.node);
        }
    }

    pub(super) fn note_sites(&mut self, is_in_other_site: impl Fn(NodeId) -> bool) {
        for known in &mut self.nodes {
            known.is_in_other_site = is_in_other_site(known.node);
        }
    }

    /// The peer whose turn it is. This node's own site comes first, because the link to another may be slow.
    /// The leader follows the other heard peers of its site, because it is the busiest.
    /// Silent peers end the round, because a firewall may block only their control port.
    pub(super) fn next(&self, leader: NodeId) -> Option<NodeId> {
        let waiting = self.nodes.iter().filter(|known| !known.has_had_turn);
        Some(
            waiting
                .min_by_key(|known| {
                    (known.is_silent, known.is_in_other_site, known.node == leader)
                })?
                .node,
        )
    }

    /// Records a successful transfer.
    pub(super) fn served(&mut self, node: NodeId) {
        self.start_round();
        for known in self.nodes.iter_mut().filter(|known| known.node == node) {
            known.reported = None;
        }
    }

    /// Ends the turn of `node`. Returns whether to pause: the round is over, or the node has failed
    /// twice in it, as the source of a snapshot can.
    pub(super) fn failed(&mut self, node: NodeId) -> bool {
        let known = self.nodes.iter_mut().find(|known| known.node == node);
        let is_repeated =
            known.is_some_and(|known| core::mem::replace(&mut known.has_had_turn, true));
        let is_over = self.nodes.iter().all(|known| known.has_had_turn);
        if is_over {
            self.start_round();
        }
        is_over || is_repeated
    }

    fn start_round(&mut self) {
        for known in &mut self.nodes {
            known.has_had_turn = false;
        }
    }

    /// Records the reason for a failure. Returns whether it differs from this node's previous one.
    pub(super) fn is_new_failure(&mut self, node: NodeId, why: CatchUpFailure) -> bool {
        let known = self.nodes.iter_mut().find(|known| known.node == node);
        known.is_some_and(|known| known.reported.replace(why) != Some(why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sources of one round in which all fail. Node 2 leads.
    fn round(sources: &mut Sources) -> [u16; 3] {
        [false, false, true].map(|pauses| {
            let node = sources.next(NodeId(2)).unwrap();
            assert_eq!(sources.failed(node), pauses);
            node.0
        })
    }

    #[test]
    fn heard_followers_come_first_then_the_leader_then_silent_peers() {
        let mut sources = Sources::new(NodeId(1), (0..4).map(NodeId));
        sources.note_presence(Nanos(0), |node| node.0 == 2);
        assert_eq!(round(&mut sources), [3, 0, 2], "the followers have had no time to speak");
        sources.note_presence(Nanos(LISTEN_NS), |node| node.0 != 3);
        assert_eq!(round(&mut sources), [0, 2, 3]);
        sources.note_presence(Nanos(LISTEN_NS), |_| true);
        assert_eq!(round(&mut sources), [3, 0, 2]);
        assert_eq!(Sources::new(NodeId(0), [NodeId(0)]).next(NodeId(2)), None);
    }

    #[test]
    fn heard_peers_of_the_own_site_come_first_even_if_one_leads() {
        let mut sources = Sources::new(NodeId(1), (0..4).map(NodeId));
        sources.note_sites(|node| node.0 == 3);
        sources.note_presence(Nanos(0), |_| true);
        assert_eq!(round(&mut sources), [0, 2, 3]);
        sources.note_presence(Nanos(LISTEN_NS), |node| node.0 != 0);
        assert_eq!(round(&mut sources), [2, 3, 0]);
    }

    #[test]
    fn failures_of_an_earlier_catch_up_do_not_change_the_order() {
        let mut sources = Sources::new(NodeId(1), (0..4).map(NodeId));
        for attempt in 0..100 {
            assert_eq!(sources.failed(NodeId(3)), attempt > 0);
        }
        sources.served(NodeId(0));
        assert_eq!(round(&mut sources), [3, 0, 2]);
    }

    #[test]
    fn same_failure_is_reported_once() {
        let mut sources = Sources::new(NodeId(1), (0..3).map(NodeId));
        assert!(sources.is_new_failure(NodeId(0), CatchUpFailure::Silent));
        assert!(!sources.is_new_failure(NodeId(0), CatchUpFailure::Silent));
        assert!(sources.is_new_failure(NodeId(2), CatchUpFailure::Silent));
        assert!(sources.is_new_failure(NodeId(0), CatchUpFailure::Refused));
    }
}
