//! A node that has discarded entries reports them to the leader.
//!
//! # Invariants
//!
//! * `discard_report`: a node forgets such a report only after another has shown it to the operator.

use crate::check::Violation;
use crate::world::World;
use quorate_base::generations::Discarded;
use quorate_base::types::NodeId;
use quorate_control::output::Report;

#[derive(Default)]
pub(crate) struct Discards {
    shown: Vec<(NodeId, Discarded)>,
}

impl Discards {
    pub(crate) fn see_discard_report(&mut self, world: &mut World, report: &Report) {
        if let Report::MemberDiscarded { node, discarded } = *report {
            world.coverage.hit("discard-reported", 1);
            self.shown.push((node, discarded));
        }
    }

    pub(crate) fn forget_discard(
        &mut self,
        world: &mut World,
        node: usize,
    ) -> Result<(), Violation> {
        let Some(discarded) = world.machines[node].files.0.store_unreported(None) else {
            return Ok(());
        };
        if self.shown.contains(&(NodeId(node as u16), discarded)) {
            return Ok(());
        }
        Err(Violation::new("discard_report", format!("node {node} forgets {discarded:?}")))
    }
}
