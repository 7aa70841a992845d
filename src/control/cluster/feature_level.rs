//! Decides when the cluster switches to this release's feature level.

use crate::control::election::Election;
use crate::frame::members::{ListedMember, MemberList};
use crate::frame::output::OUTPUT_LEVEL;
use crate::limits::NODES_MAX;
use crate::link::ControlToCore;
use crate::types::{Nanos, NodeId};

/// The pause between a leader's requests for the switch, ns.
const RETRY_NS: u64 = 50 * Nanos::MILLISECOND;

/// The feature level in each node's latest announcement.
#[derive(Clone, Debug, Default)]
pub(crate) struct LevelSwitch {
    reports: [Option<u64>; NODES_MAX],
    retry_at: Nanos,
}

impl LevelSwitch {
    pub(crate) fn hear(&mut self, node: NodeId, level: u64) {
        if let Some(report) = self.reports.get_mut(usize::from(node.0)) {
            *report = Some(level);
        }
    }

    /// What the core must know before it leads, in case the log is empty.
    ///
    /// A member that has not started does not delay a new cluster's level, because the messages of
    /// the first commands would be lost. If it starts with an older release, it is excluded.
    pub(crate) fn bootstrap_request(&self, members: &MemberList) -> ControlToCore {
        let nodes = members.members().map(ListedMember::node);
        ControlToCore::FoundingLevel(self.founding_level(nodes))
    }

    /// The request for the core to append the switch, if it is due.
    pub(crate) fn poll(
        &mut self,
        now: Nanos,
        in_force: u64,
        election: &Election,
        members: &MemberList,
    ) -> Option<ControlToCore> {
        if in_force >= OUTPUT_LEVEL || !election.leads() || now < self.retry_at {
            return None;
        }
        self.retry_at = now.plus(RETRY_NS);
        let responds = |node| (node, election.present().any(|present| present == node));
        self.all_support(members.members().map(ListedMember::node).map(responds))
            .then_some(ControlToCore::RaiseLevel(OUTPUT_LEVEL))
    }

    fn founding_level(&self, mut members: impl Iterator<Item = NodeId>) -> u64 {
        if members.any(|node| self.supports(node) == Some(false)) { 0 } else { OUTPUT_LEVEL }
    }

    /// The report of a member that is down does not count: it may return with an older release.
    fn all_support(&self, mut members: impl Iterator<Item = (NodeId, bool)>) -> bool {
        members.all(|(node, responds)| responds && self.supports(node) == Some(true))
    }

    fn supports(&self, node: NodeId) -> Option<bool> {
        self.reports.get(usize::from(node.0))?.map(|level| level >= OUTPUT_LEVEL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switch_needs_every_member_and_a_new_cluster_needs_no_objection() {
        let (mut switch, other) = (LevelSwitch::default(), NodeId(1));
        let decide = |switch: &LevelSwitch, responds| {
            let members = [(NodeId(0), true), (other, responds)].into_iter();
            let founding = switch.founding_level(members.clone().map(|(node, _)| node));
            (founding, switch.all_support(members))
        };
        switch.hear(NodeId(0), OUTPUT_LEVEL);
        assert_eq!(decide(&switch, true), (OUTPUT_LEVEL, false));
        switch.hear(other, OUTPUT_LEVEL - 1);
        assert_eq!(decide(&switch, true), (0, false));
        switch.hear(other, OUTPUT_LEVEL);
        assert_eq!(decide(&switch, true), (OUTPUT_LEVEL, true));
        assert_eq!(decide(&switch, false), (OUTPUT_LEVEL, false));
    }
}
