//! The admin command `stop group`, which stops all members at the same entry.
//!
//! A leader that has crashed is as silent as one that has stopped its group. A caller who wants
//! proof therefore polls `status stopping`. The leader then stays, and so do its followers, until
//! the caller has read the result and sent `status stopped`.

use crate::node::answer::answer;
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::status;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::controls::Who;
use quorate_base::types::{Nanos, NodeId, Position, Sequence};
use quorate_control::controller::{ClusterStopRefusal, Controller};
use quorate_control::output::Stop;

/// How long the leader waits for a caller, after the last poll before the stop was complete.
const CALLER_NS: u64 = 5 * Nanos::SECOND;

#[derive(Debug, Default)]
pub(crate) struct GroupStop {
    /// Why the last group stop failed.
    failure: Option<String>,
    /// The last entry, once the stop is complete.
    end: Option<(Position, Sequence)>,
    /// The node does not exit earlier.
    awaited_until: Nanos,
}

impl GroupStop {
    pub(crate) fn request(&mut self, now: Nanos, by: Who, controller: &mut Controller) -> Answer {
        match controller.stop_cluster(now, by) {
            Ok(()) => {
                self.failure = None;
                Ok(Response::StoppingCluster)
            }
            Err(ClusterStopRefusal::NotLeader) => Err(Refusal::NotLeader),
            Err(ClusterStopRefusal::Absent(nodes)) => {
                let absent = names(&nodes);
                Err(Refusal::Declined(format!("no response from {absent}; nothing was stopped")))
            }
        }
    }

    /// The admin command `status stopping`.
    pub(crate) fn wait_for_caller(&mut self, now: Nanos) {
        if self.end.is_none() {
            self.awaited_until = now.plus(CALLER_NS);
        }
    }

    /// The admin command `status stopped`.
    pub(crate) fn release(&mut self, now: Nanos) {
        if self.end.is_some() {
            self.awaited_until = now;
        }
    }

    pub(crate) fn complete(&mut self, position: Position, entry: Sequence) {
        self.end.get_or_insert((position, entry));
    }

    /// The stop, once it is complete and no caller waits for it.
    pub(crate) fn due(&self, now: Nanos) -> Option<Stop> {
        let (position, entry) = self.end.filter(|_| now >= self.awaited_until)?;
        Some(Stop::Cluster(position, entry))
    }

    pub(crate) fn report_failure(&mut self, absent: &[NodeId], events: &mut EventSink) {
        let why = if absent.is_empty() {
            "not every node synced its log in time".to_owned()
        } else {
            format!("{} stopped responding", names(absent))
        };
        let failure = format!("the cluster was not stopped and keeps running: {why}");
        events.group_stop_failed(absent, &failure);
        self.failure = Some(failure);
    }

    pub(crate) fn status(&self, controller: &Controller) -> status::GroupStop {
        let end = self
            .end
            .map(|(at, entry)| answer!(status::GroupEnd { position: at.0, entry: entry.0 }));
        answer!(status::GroupStop {
            under_way: controller.is_stopping_cluster(),
            failure: self.failure.clone(),
            end,
            left_out: controller.not_stopped().iter().map(|node| node.0).collect(),
        })
    }
}

fn names(nodes: &[NodeId]) -> String {
    nodes.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(", ")
}
