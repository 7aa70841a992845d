//! Chooses the node from which a new connection reads its outbound messages.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_base::types::NodeId;

/// A search that takes this long has waited for a silent node.
const SLOW_SEARCH: Duration = Duration::from_secs(1);
/// After this long, the usual node gets another chance.
const MEMORY: Duration = Duration::from_secs(60);

/// The node that served a connection after another had kept it waiting, and when that was.
#[derive(Default)]
pub(super) struct Detour(Mutex<Option<(NodeId, Instant)>>);

impl Detour {
    /// Returns the node to try first, if one was found recently.
    pub(super) fn node(&self, now: Instant) -> Option<NodeId> {
        let last = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.filter(|&(_, at)| now.saturating_duration_since(at) < MEMORY).map(|(node, _)| node)
    }

    /// Notes that a search which started at `began` has ended at `node`.
    pub(super) fn found(&self, node: Option<NodeId>, began: Instant, now: Instant) {
        if now.saturating_duration_since(began) >= SLOW_SEARCH {
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = node.map(|node| (node, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_search_is_remembered_and_only_for_a_while() {
        let (detour, began) = (Detour::default(), Instant::now());
        detour.found(Some(NodeId(1)), began, began);
        assert_eq!(detour.node(began), None);
        let now = began + 3 * SLOW_SEARCH;
        detour.found(Some(NodeId(2)), began, now);
        assert_eq!([now, now + MEMORY].map(|at| detour.node(at)), [Some(NodeId(2)), None]);
    }
}
