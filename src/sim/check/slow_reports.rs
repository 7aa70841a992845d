//! Runs the leader's search for slow entries, as the core and control threads do, and checks its reports.
//!
//! # Invariants
//!
//! * `slow_report`: a process reports an entry of a term at most once, and the entries in their order.
//! * `slow_report`: the times of the causes add up to the time until the entries were applied.
//! * `slow_report`: a report blames a command or a query only if one has taken time on that node.

use super::{Checked, Violation};
use crate::faults::slow_commands;
use crate::world::World;
use quorate_base::types::Nanos;
use quorate_replica::waits::{Cause, LastCycle, Opening, SlowBatch, Waits};

#[derive(Default)]
pub(crate) struct SlowReports {
    opening: Opening,
    cycle: LastCycle,
    waits: Waits,
    /// The term and the last entry of the last report.
    reported: (u64, u64),
    has_slow_command: bool,
    has_slow_query: bool,
}

impl SlowReports {
    /// What is wrong with the next report, if anything.
    fn flaw(&mut self, batch: &SlowBatch) -> Option<&'static str> {
        let before = core::mem::replace(&mut self.reported, (batch.term, batch.last));
        let blames = |cause: Cause| batch.waits_ns[cause as usize] > 0 || batch.cause() == cause;
        if batch.first > batch.last || (batch.term == before.0 && batch.first <= before.1) {
            Some("is out of order")
        } else if ![SlowBatch::UNREACHED, batch.measured_ns()].contains(&batch.applied_ns) {
            Some("does not add up")
        } else if blames(Cause::Command) && !self.has_slow_command {
            Some("blames a command")
        } else if blames(Cause::Query) && !self.has_slow_query {
            Some("blames a query")
        } else {
            None
        }
    }
}

impl World {
    /// Call it before a duty cycle of the core, which begins at `local`.
    pub(crate) fn begin_reported_cycle(&mut self, node: usize, local: Nanos) -> Checked {
        let process = self.machines[node].process.as_mut().expect("it runs");
        let Some(reports) = &mut process.slow_reports else { return Ok(()) };
        // The end of the faults wakes a core that is inside a slow command.
        reports.cycle.ended = reports.cycle.ended.min(local);
        let mut batches = Vec::new();
        if reports.opening.is_due(local) {
            process.core.end_window(&mut reports.opening, &reports.cycle, local, |window| {
                reports.waits.digest(&[window], 0, &mut |batch| batches.push(batch));
            });
        }
        let applied_before = process.core.state().sequence().0;
        reports.cycle = LastCycle { began: local, applied_before, ..LastCycle::default() };
        for batch in batches {
            self.coverage.hit("slow-batch", 1);
            if let Some(flaw) = reports.flaw(&batch) {
                let text = format!("a report of node {node} {flaw}: {batch:?}");
                return Err(Violation::new("slow_report", text));
            }
        }
        Ok(())
    }

    pub(crate) fn end_reported_cycle(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let process = machine.process.as_mut().expect("it runs");
        let Some(reports) = &mut process.slow_reports else { return };
        let cycle = &mut reports.cycle;
        cycle.ended = machine.clock.local(self.now.plus(slow_commands::spent_ns()));
        cycle.ran_ns = cycle.ended.since(cycle.began);
        cycle.slowest = process.core.take_slowest_step();
        cycle.slowest_query_ns = slow_commands::query_ns();
        reports.has_slow_command |= slow_commands::spent_ns() > cycle.slowest_query_ns;
        reports.has_slow_query |= cycle.slowest_query_ns > 0;
    }
}
