//! The metrics that need no answer from the control thread.

use super::bridge::Sample;
use super::exposition::{Page, seconds};
use quorate_admin::status::Role;
use quorate_admin::telemetry::counters;
use quorate_admin::vitals::{Phase, Reading};
use quorate_base::link::{Layout, SharedWords};
use quorate_control::monitor::disk::DiskState;

const PHASES: [(&str, Phase); 7] = [
    ("resolving", Phase::Resolving),
    ("recovering", Phase::Recovering),
    ("restoring", Phase::Restoring),
    ("replaying", Phase::Replaying),
    ("running", Phase::Running),
    ("restarting", Phase::Restarting),
    ("stopping", Phase::Stopping),
];

pub(super) fn render(vitals: &Reading) -> String {
    let mut page = Page::default();
    page.metric("phase", "1 for the node's current phase.")
        .by("phase", PHASES.map(|(name, phase)| (name, u8::from(vitals.phase == phase))));
    page.metric("replay_done_bytes", "Log that a starting node has replayed.")
        .optional(vitals.replay.map(|(done, _)| done));
    page.metric("replay_goal_bytes", "Log that a starting node must replay.")
        .optional(vitals.replay.map(|(_, goal)| goal));
    page.metric("control_cycle_age_seconds", "Time since the control thread's last duty cycle.")
        .optional(vitals.control_age_ns.map(seconds));
    page.into_text()
}

/// A stuck control thread's last sample, with the current counters. `None` if the node does not run.
pub(super) fn updated(last: &Sample, vitals: &Reading) -> Option<Sample> {
    let values = vitals.shared.as_ref()?.words().values();
    let mut sample = last.clone();
    let status = &mut sample.status;
    let layout = Layout::parse(&SharedWords::layout()).unwrap_or_default();
    status.counters = counters::describe(&layout, &values);
    status.positions.tail = status.counter("verified");
    status.positions.durable = status.counter("durable");
    status.positions.commit = status.counter("commit");
    status.positions.applied = status.counter("applied");
    (status.term, status.sequence) = (status.counter("term"), status.counter("applied_sequence"));
    status.health = Some(vitals.health.clone());
    if vitals.disk_stalled {
        DiskState::Stalled.name().clone_into(&mut status.disk.state);
    }
    // The node cannot follow elections now, so it must not claim a role or know its peers.
    (status.role, status.quorum) = (Role::None, false);
    status.sites.clear();
    sample.members.members.clear();
    Some(sample)
}
