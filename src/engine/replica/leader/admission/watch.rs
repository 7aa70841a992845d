//! Guards the log against a burst of slow commands while the controller sleeps.
//!
//! Finding every command's kind would cost a cheap service much of its rate, so the leader takes
//! *samples* of each pipeline. A sample is suspect if its kind is not quick, and a pipeline of that kind
//! could fill the window.

use super::kinds::{COLUMNS, Column, GOLDEN};
use super::pipeline::{FIRST_COMMANDS_MIN, NEW_KIND_NS};
use super::window::QUEUE_NS;
use crate::apply::batch::Step;
use quorate_base::types::{Nanos, Sequence};

/// A session may have this many commands in the log without a sample.
pub(in crate::leader) const UNSAMPLED_MAX: u64 = FIRST_COMMANDS_MIN;
/// Of its further commands, one in this many is a sample. It is prime, so that the samples meet every
/// part of a short pattern, such as pairs of an order and a report.
pub(in crate::leader) const SAMPLE_STRIDE: u64 = 31;
/// A kind is quick below this time. Such a command alone is too short to be timed.
const QUICK_NS: u64 = 25 * Nanos::MICROSECOND;

/// The place of the first sample in a run of `count` commands that is to follow `tail`. It looks random,
/// because a client may begin every run with the same kind.
pub(in crate::leader) fn first_sample(tail: Sequence, count: u64) -> u64 {
    let random = tail.0.wrapping_mul(GOLDEN) >> u32::BITS;
    (random * count.min(SAMPLE_STRIDE)) >> u32::BITS
}

#[derive(Debug)]
pub(super) struct Watch {
    /// For each kind, the entry of the last sample that passed as quick.
    passed: [Sequence; COLUMNS],
    /// The controller stays awake until this entry is applied, so that the suspect is timed.
    pub(super) awake_through: Sequence,
}

impl Default for Watch {
    fn default() -> Self {
        Self { passed: [Sequence(0); COLUMNS], awake_through: Sequence(0) }
    }
}

impl Watch {
    /// Judges the sample that is to become `entry`. Its kind has no `cost_ns` if it was never timed.
    pub(super) fn is_suspect(
        &mut self,
        column: Column,
        cost_ns: Option<u64>,
        entry: Sequence,
        depth: u64,
    ) -> bool {
        let cost_ns = cost_ns.unwrap_or(NEW_KIND_NS);
        if cost_ns < QUICK_NS {
            self.passed[usize::from(column.0)] = entry;
            return false;
        }
        cost_ns * depth >= QUEUE_NS
    }

    /// The kinds whose sample has passed as quick, and was then applied in a step that was clearly slow.
    pub(super) fn proved_wrong(&self, step: Step) -> impl Iterator<Item = Column> {
        let passed = if step.entry_ns() >= 2 * QUICK_NS { &self.passed[..] } else { &[] };
        let wrong =
            passed.iter().zip(0..).filter(move |it| (step.first..=step.last).contains(it.0));
        wrong.map(|(_, column)| Column(column))
    }
}
