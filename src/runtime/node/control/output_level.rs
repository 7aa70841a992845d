//! Switches the cluster to feature level 3, and marks the data directory once the log has it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde_json::json;

use super::address_book::OUTPUT_MARKER;
use super::feature_level::ServiceFeatures;
use crate::control::cluster::feature_level::LevelSwitch;
use crate::control::message::FEATURE_LEVEL;
use crate::frame::output::OUTPUT_LEVEL;
use crate::link::SharedWords;
use crate::runtime::config::Settings;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::service::feature_gate::FeatureGate;
use crate::types::Nanos;

#[derive(Debug)]
pub(crate) struct OutputLevel {
    pub(super) switch: LevelSwitch,
    in_force: u64,
    gate: Arc<FeatureGate>,
    marker: ServiceFeatures,
}

impl OutputLevel {
    pub(crate) fn new(settings: &Settings) -> Self {
        let (mut switch, gate) = (LevelSwitch::default(), Arc::default());
        switch.hear(settings.node.id, FEATURE_LEVEL);
        let level = (OUTPUT_LEVEL, OUTPUT_MARKER);
        let marker = ServiceFeatures::of_level(Arc::clone(&gate), level, settings);
        Self { switch, in_force: 0, gate, marker }
    }

    /// The level that the applied entries record: 0 or [`OUTPUT_LEVEL`].
    pub(crate) const fn in_force(&self) -> u64 {
        self.in_force
    }

    /// The level below which a member is excluded.
    pub(super) fn level_in_use(&self) -> u64 {
        self.marker.level_in_use()
    }

    /// Whether the log has reached this level, even if the entry is not applied yet after a start.
    pub(super) fn is_reached(&self) -> bool {
        self.level_in_use() >= OUTPUT_LEVEL
    }

    /// Reports the switch and writes the marker, once the core has applied the switch.
    pub(super) fn follow(&mut self, now: Nanos, words: &SharedWords, events: &mut EventSink) {
        self.in_force = words.feature_level.load(Ordering::Relaxed);
        if self.in_force >= OUTPUT_LEVEL && self.level_in_use() < OUTPUT_LEVEL {
            self.gate.mark_used();
            let text = format!(
                "feature level {} is in force: output streams are enabled, and older releases \
                 cannot join",
                self.in_force
            );
            events.emit(EventCode::FEATURE_LEVEL_RAISED, text, json!({"level": self.in_force}));
        }
        self.marker.poll(now, true, events);
    }
}
