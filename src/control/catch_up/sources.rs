//! Chooses the source of a catch-up, and the back-off after failures.

use crate::event::CatchUpFailure;
use quorate_base::types::{Nanos, NodeId};

/// The next source is tried after this, ns.
const NEXT_NS: u64 = 10 * Nanos::MILLISECOND;
/// The first wait after all sources have failed, ns. It doubles with each round.
const AROUND_NS: u64 = 100 * Nanos::MILLISECOND;
/// Longest wait, ns.
const AROUND_MAX_NS: u64 = 5 * Nanos::SECOND;

/// The peers in the order in which they are tried, starting with the next higher node id.
#[derive(Clone, Debug)]
pub(super) struct Sources {
    nodes: Vec<SourceState>,
    failures_in_row: u32,
}

#[derive(Clone, Debug)]
struct SourceState {
    node: NodeId,
    failures: u32,
    /// The last reported failure, so that it is reported once.
    reported: Option<CatchUpFailure>,
}

impl Sources {
    pub(super) fn new(own: NodeId, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let (after, before): (Vec<_>, Vec<_>) =
            nodes.into_iter().filter(|node| *node != own).partition(|node| *node > own);
        let known = |node| SourceState { node, failures: 0, reported: None };
        Self { nodes: after.into_iter().chain(before).map(known).collect(), failures_in_row: 0 }
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes.iter().map(|known| known.node)
    }

    /// The source with the fewest failures. The leader loses ties, because it is the busiest.
    pub(super) fn next(&self, leader: NodeId) -> Option<NodeId> {
        let best = self.nodes.iter().min_by_key(|known| (known.failures, known.node == leader))?;
        Some(best.node)
    }

    /// Records a successful transfer.
    pub(super) fn served(&mut self, node: NodeId) {
        self.failures_in_row = 0;
        for known in self.nodes.iter_mut().filter(|known| known.node == node) {
            (known.failures, known.reported) = (0, None);
        }
    }

    /// Records a failure. Returns the wait before the next attempt, ns.
    pub(super) fn failed(&mut self, node: NodeId) -> u64 {
        let others = self.nodes.len().max(1) as u32;
        self.failures_in_row = self.failures_in_row.saturating_add(1);
        for known in self.nodes.iter_mut().filter(|known| known.node == node) {
            known.failures = known.failures.saturating_add(1);
        }
        match (self.failures_in_row / others).checked_sub(1) {
            None => NEXT_NS,
            Some(around) => (AROUND_NS << around.min(10)).min(AROUND_MAX_NS),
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

    #[test]
    fn sources_rank_by_failures_then_followers_first() {
        let mut sources = Sources::new(NodeId(1), (0..4).map(NodeId));
        let leader = NodeId(2);
        assert_eq!(sources.next(leader), Some(NodeId(3)));
        assert_eq!(sources.failed(NodeId(3)), NEXT_NS);
        assert_eq!(sources.next(leader), Some(NodeId(0)));
        sources.failed(NodeId(0));
        assert_eq!(sources.next(leader), Some(leader));
        assert_eq!(sources.failed(leader), AROUND_NS, "all of them: it waits");
        assert_eq!(sources.next(leader), Some(NodeId(3)));
        for _ in 0..100 {
            assert!(sources.failed(NodeId(3)) <= AROUND_MAX_NS);
        }
        sources.served(NodeId(3));
        assert_eq!(sources.failed(NodeId(0)), NEXT_NS);
        assert_eq!(sources.next(leader), Some(NodeId(3)));
        assert_eq!(Sources::new(NodeId(0), [NodeId(0)]).next(leader), None, "nobody else");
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
