//! The admin command `stop group`, which stops all members at the same entry.

use serde_json::{Value, json};

use crate::control::controller::{ClusterStopRefusal, Controller};
use crate::frame::controls::Who;
use crate::runtime::admin::commands::{NOT_LEADER, refused};
use crate::runtime::admin::status;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::types::{Nanos, NodeId};

#[derive(Debug, Default)]
pub(crate) struct GroupStop {
    /// Why the last group stop failed.
    failure: Option<String>,
}

impl GroupStop {
    pub(super) fn request(&mut self, now: Nanos, who: &str, controller: &mut Controller) -> Value {
        match controller.stop_cluster(now, Who::new(who.as_bytes())) {
            Ok(()) => {
                self.failure = None;
                json!({"stopping": "group"})
            }
            Err(ClusterStopRefusal::NotLeader) => refused(NOT_LEADER),
            Err(ClusterStopRefusal::Absent(nodes)) => {
                refused(format!("no response from {}; nothing was stopped", names(&nodes)))
            }
        }
    }

    pub(super) fn report_failure(&mut self, absent: &[NodeId], events: &mut EventSink) {
        let why = if absent.is_empty() {
            "not every node synced its log in time".to_owned()
        } else {
            format!("{} stopped responding", names(absent))
        };
        let failure = format!("the group was not stopped and keeps running: {why}");
        let peers: Vec<_> = absent.iter().map(|node| node.0).collect();
        events.emit(EventCode::GROUP_STOP_FAILED, &failure, json!({"peers": peers}));
        self.failure = Some(failure);
    }

    pub(super) fn status(&self, controller: &Controller) -> status::GroupStop {
        let under_way = controller.is_stopping_cluster();
        status::GroupStop { under_way, failure: self.failure.clone() }
    }
}

fn names(nodes: &[NodeId]) -> String {
    nodes.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(", ")
}
