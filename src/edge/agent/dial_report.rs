//! Explains why a round of connection attempts did not reach the leader.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use quorate_base::types::NodeId;

/// The outcomes of the current round, and the last explanation that was printed.
#[derive(Debug, Default)]
pub(super) struct DialReport {
    outcomes: BTreeMap<NodeId, (SocketAddr, String)>,
    /// A node has answered in this round that it is not the leader.
    found_follower: bool,
    printed: Option<String>,
}

impl DialReport {
    /// Starts a round in which these nodes are dialled.
    pub(super) fn begin(&mut self, nodes: &[(NodeId, SocketAddr)]) {
        let silent = nodes.iter().map(|(node, at)| (*node, (*at, "no answer".to_owned())));
        (self.outcomes, self.found_follower) = (silent.collect(), false);
    }

    pub(super) fn failed(&mut self, node: NodeId, cause: String) {
        if let Some((_, outcome)) = self.outcomes.get_mut(&node) {
            *outcome = cause;
        }
    }

    pub(super) fn not_leader(&mut self, node: NodeId) {
        self.found_follower |= self.outcomes.contains_key(&node);
        self.failed(node, "not the leader".into());
    }

    /// The round needs no explanation: it succeeded, or its failure has a message of its own.
    pub(super) fn dismiss(&mut self) {
        *self = Self::default();
    }

    /// Returns the explanation of a failed round, unless the previous round had the same one.
    pub(super) fn end(&mut self) -> Option<String> {
        let outcomes = core::mem::take(&mut self.outcomes);
        if outcomes.is_empty() {
            return None;
        }
        let summary = if self.found_follower {
            "cannot reach a leader of the cluster"
        } else {
            "cannot reach the cluster"
        };
        let nodes: Vec<_> = outcomes
            .iter()
            .map(|(node, (at, outcome))| format!("node {node} at {at}: {outcome}"))
            .collect();
        let text = format!("{summary} ({}); retrying", nodes.join("; "));
        (self.printed.replace(text.clone()).as_ref() != Some(&text)).then_some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_explained_once_until_it_changes_or_ends() {
        let nodes = [0, 1].map(|node| (NodeId(node), SocketAddr::from(([10, 0, 0, 1], 70 + node))));
        let mut report = DialReport::default();
        let round = |report: &mut DialReport, follower: bool| {
            report.begin(&nodes);
            report.failed(NodeId(0), "connection refused".into());
            if follower {
                report.not_leader(NodeId(1));
            }
            report.end()
        };
        let down = "cannot reach the cluster (node 0 at 10.0.0.1:70: connection refused; \
                    node 1 at 10.0.0.1:71: no answer); retrying";
        assert_eq!(round(&mut report, false).as_deref(), Some(down));
        assert_eq!(round(&mut report, false), None);
        report.begin(&nodes);
        report.dismiss();
        assert_eq!(report.end(), None);
        assert_eq!(round(&mut report, false).as_deref(), Some(down));
        let electing = round(&mut report, true).expect("another cause");
        assert!(electing.starts_with("cannot reach a leader"), "{electing}");
    }
}
