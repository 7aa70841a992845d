//! Serves the log and snapshots to other members, within the production rate limit.

use std::collections::VecDeque;

use super::catch_up::CatchUpMessage;
use super::machine::Part;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::types::NodeId;
use quorate_control::catch_up::outage::Outage;
use quorate_control::catch_up::pace::Pace;
use quorate_control::catch_up::{RangeRequest, SnapshotRequest, Source};

/// A request that is served from the disk.
#[derive(Clone, Copy)]
pub(crate) enum Wanted {
    Range(RangeRequest),
    Snapshot(SnapshotRequest),
}

pub(crate) struct Serving {
    pace: Pace<NodeId>,
    outage: Outage,
    queued: VecDeque<(NodeId, usize, Wanted)>,
}

impl Serving {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            pace: Pace::for_members(plan.catch_up_bytes_per_second),
            outage: Outage::default(),
            queued: VecDeque::new(),
        }
    }

    pub(crate) fn queue(&mut self, peer: NodeId, index: usize, wanted: Wanted) {
        self.queued.push_back((peer, index, wanted));
    }
}

impl World {
    /// Answers the queued requests that the rate limit allows, and wakes the node for the others.
    pub(super) fn serve_queued(&mut self, node: usize) {
        let now = self.now;
        let process = self.process(node);
        let source = Source::of(process.shared.words());
        process.serving.pace.log_ends_at(now, source.committed.0);
        process.serving.outage.observe(now, process.shared.words());
        while let Some(&(peer, index, wanted)) = self.process(node).serving.queued.front() {
            let serving = &mut self.process(node).serving;
            let is_limited = match wanted {
                Wanted::Range(range) => serving.outage.limits(now, Some(range.purpose)),
                Wanted::Snapshot(_) => serving.outage.limits(now, None),
            };
            let at = serving.pace.next_at(now);
            if is_limited && at > now {
                return self.wake(node, Part::Control, at);
            }
            serving.queued.pop_front();
            let answer = match wanted {
                Wanted::Range(range) => self.serve(node, source, &range),
                Wanted::Snapshot(request) => self.serve_snapshot(node, &request),
            };
            let bytes = answer.payload_bytes();
            if is_limited {
                self.process(node).serving.pace.spend(now, peer, bytes as u64);
            }
            super::catch_up::send_on_connection(
                self,
                node,
                peer,
                index,
                &CatchUpMessage::Answer(answer),
            );
        }
    }
}
