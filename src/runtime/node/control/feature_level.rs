//! Opens a service's [`FeatureGate`] once every member supports its level, and marks the data
//! directory once the log uses that level. Keeps out members whose release is below a level in use.

use std::path::PathBuf;
use std::sync::Arc;

use serde_json::json;

use super::address_book::{SERVICE_MARKER, write_marker};
use crate::limits::NODES_MAX;
use crate::runtime::config::Settings;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::service::feature_gate::FeatureGate;
use crate::types::{Nanos, NodeId};

/// Pause before a failed marker is written again.
const RETRY_NS: u64 = 10 * Nanos::SECOND;

#[derive(Debug)]
pub(crate) struct ServiceFeatures {
    gate: Arc<FeatureGate>,
    level: u64,
    marker: &'static str,
    data_dir: PathBuf,
    marked: bool,
    retry_at: Nanos,
}

impl ServiceFeatures {
    pub(crate) fn new(gate: Arc<FeatureGate>, settings: &Settings) -> Self {
        Self::of_level(gate, (FeatureGate::LEVEL, SERVICE_MARKER), settings)
    }

    /// For a gate that stands for another level, with another marker file.
    pub(super) fn of_level(
        gate: Arc<FeatureGate>,
        (level, marker): (u64, &'static str),
        settings: &Settings,
    ) -> Self {
        let data_dir = settings.node.data_dir.clone();
        let exists = data_dir.join(marker).exists();
        Self { gate, level, marker, data_dir, marked: exists, retry_at: Nanos(0) }
    }

    /// The level once the log uses it, otherwise 0.
    pub(super) fn level_in_use(&self) -> u64 {
        if self.marked || self.gate.is_used() { self.level } else { 0 }
    }

    /// `supported`: every member has reported the level.
    pub(crate) fn poll(&mut self, now: Nanos, supported: bool, events: &mut EventSink) {
        self.gate.set_open(supported || self.marked);
        if self.marked || !self.gate.is_used() || now < self.retry_at {
            return;
        }
        match write_marker(&self.data_dir, self.marker) {
            Ok(()) => self.marked = true,
            Err(error) => {
                self.retry_at = now.plus(RETRY_NS);
                events.host_refused(format!("cannot create {}: {error}", self.marker));
            }
        }
    }
}

/// Finds the members whose release would misapply the log. A marker file cannot stop such a release
/// in an empty data directory, so no control message is accepted from it or sent to it.
#[derive(Debug, Default)]
pub(super) struct PeerLevels {
    announced: [Option<u64>; NODES_MAX],
    excluded: [bool; NODES_MAX],
}

impl PeerLevels {
    /// Judges a member's message, which has a level if it is an announcement. Returns the member's
    /// level if this message excludes it.
    fn hear(&mut self, node: NodeId, level: Option<u64>, in_use: u64) -> Option<u64> {
        let announced = self.announced.get_mut(usize::from(node.0))?;
        *announced = level.or(*announced);
        let too_low = announced.filter(|level| *level < in_use);
        let before = core::mem::replace(&mut self.excluded[usize::from(node.0)], too_low.is_some());
        too_low.filter(|_| !before)
    }

    /// Returns whether a member's message may be used. Reports each exclusion once.
    pub(super) fn admit(
        &mut self,
        (node, level): (NodeId, Option<u64>),
        in_use: u64,
        events: &mut EventSink,
    ) -> bool {
        if let Some(level) = self.hear(node, level, in_use) {
            let text = format!(
                "ignoring node {node}: its release supports feature level {level}, but the log \
                 uses level {in_use}. Stop it, empty its data directory, and start it with this \
                 release"
            );
            let fields = json!({"peer": node.0, "feature_level": level, "in_use": in_use});
            events.emit(EventCode::PEER_REJECTED, text, fields);
        }
        !self.excludes(node)
    }

    pub(super) fn excludes(&self, node: NodeId) -> bool {
        self.excluded.get(usize::from(node.0)) == Some(&true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_below_the_level_in_use_is_excluded_until_it_is_upgraded() {
        for in_use in [1, 2] {
            let (mut levels, node, old) = (PeerLevels::default(), NodeId(2), in_use - 1);
            assert_eq!(levels.hear(node, Some(old), old), None);
            assert!(!levels.excludes(node), "the level is not in use yet");
            assert_eq!(levels.hear(node, None, in_use), Some(old));
            assert_eq!(levels.hear(node, Some(old), in_use), None, "reported once");
            assert!(levels.excludes(node) && !levels.excludes(NodeId(1)));
            assert_eq!(levels.hear(node, Some(in_use), in_use), None);
            assert!(!levels.excludes(node));
        }
    }
}
