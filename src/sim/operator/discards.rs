//! A node that has discarded entries reports them to the leader.
//!
//! # Invariants
//!
//! * `discard_report`: a node forgets such a report only after another has shown it to the operator.

use crate::check::Violation;
use crate::world::World;
use quorate_base::types::NodeId;
use quorate_control::output::Report;

impl World {
    pub(crate) fn see_discard_report(&mut self, report: &Report) {
        if let Report::MemberDiscarded { node, discarded } = *report {
            self.coverage.hit("discard-reported", 1);
            self.operator.shown_discards.push((node, discarded));
        }
    }

    pub(crate) fn forget_discard(&mut self, node: usize) -> Result<(), Violation> {
        let Some(discarded) = self.machines[node].files.0.unreported.take() else { return Ok(()) };
        if self.operator.shown_discards.contains(&(NodeId(node as u16), discarded)) {
            return Ok(());
        }
        Err(Violation::new("discard_report", format!("node {node} forgets {discarded:?}")))
    }
}
