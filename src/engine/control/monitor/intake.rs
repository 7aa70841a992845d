//! Applies the lowest of the members' backlog limits on the leader, and repeats a follower's own
//! limit to it. `backlog.rs` computes the limits.

use core::sync::atomic::Ordering::Relaxed;

use crate::monitor::backlog::IntakeLimits;
use crate::output::{Outputs, Report};
use quorate_base::link::SharedWords;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Nanos, NodeId};

/// How often a follower repeats its limit to the leader, ns.
const REPEAT_NS: u64 = 40 * Nanos::MILLISECOND;
/// Slowing is reported as over after this long without a pause, ns.
const CALM_NS: u64 = 5 * Nanos::SECOND;

#[derive(Debug)]
pub struct IntakeLimiter {
    own: NodeId,
    /// This node's limit, in bytes a second.
    wanted: Option<u64>,
    limits: IntakeLimits,
    repeat_at: Nanos,
    /// The counter `intake_pauses` at the last tick.
    pauses: u64,
    /// The member for which the core last paused, and when.
    slowed: Option<(NodeId, Nanos)>,
    mutants: Mutants,
}

impl IntakeLimiter {
    pub(crate) fn new(own: NodeId, mutants: Mutants) -> Self {
        let (limits, repeat_at) = (IntakeLimits::default(), Nanos(0));
        Self { own, wanted: None, limits, repeat_at, pauses: 0, slowed: None, mutants }
    }

    /// The member for which this node has recently held commands back.
    pub fn slowed_by(&self) -> Option<NodeId> {
        self.slowed.map(|(node, _)| node)
    }

    pub(crate) const fn set_own(&mut self, limit: Option<u64>) {
        self.wanted = limit;
    }

    pub(crate) fn receive(&mut self, now: Nanos, node: NodeId, bytes_per_second: u64) {
        if !self.mutants.has(Mutant::IgnoreBacklog) {
            self.limits.hear(now, node, bytes_per_second);
        }
    }

    /// Sets the core's limit and reports changes. Returns a limit to send to the leader now.
    pub(crate) fn tick(
        &mut self,
        now: Nanos,
        leads: bool,
        words: &SharedWords,
        outputs: &mut Outputs,
    ) -> Option<u64> {
        if let Some(limit) = self.wanted {
            self.limits.hear(now, self.own, limit);
        }
        let valid_at = if self.mutants.has(Mutant::KeepBacklogLimit) { Nanos(0) } else { now };
        let lowest = self.limits.lowest(valid_at).filter(|_| leads);
        words.intake_limit.store(lowest.map_or(0, |(limit, _)| limit), Relaxed);
        let pauses = words.intake_pauses.load(Relaxed);
        let has_paused = core::mem::replace(&mut self.pauses, pauses) != pauses;
        if let Some((bytes_per_second, node)) = lowest.filter(|_| has_paused) {
            if self.slowed.replace((node, now)).is_none() {
                outputs.report(Report::IntakeSlowed { node, bytes_per_second });
            }
        } else if self.slowed.take_if(|(_, at)| now.since(*at) >= CALM_NS).is_some() {
            outputs.report(Report::IntakeRestored);
        }
        let due = self.wanted.filter(|_| !leads && now >= self.repeat_at)?;
        self.repeat_at = now.plus(REPEAT_NS);
        Some(due)
    }
}
