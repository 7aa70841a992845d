//! Opens a service's [`FeatureGate`] once every member supports its level, and marks the data
//! directory once the log uses that level.

use std::path::PathBuf;
use std::sync::Arc;

use super::address_book::{SERVICE_MARKER, write_marker};
use crate::runtime::config::Settings;
use crate::runtime::telemetry::event_sink::EventSink;
use crate::service::feature_gate::FeatureGate;
use crate::types::Nanos;

/// Pause before a failed marker is written again.
const RETRY_NS: u64 = 10 * Nanos::SECOND;

#[derive(Debug)]
pub(crate) struct ServiceFeatures {
    gate: Arc<FeatureGate>,
    data_dir: PathBuf,
    marked: bool,
    retry_at: Nanos,
}

impl ServiceFeatures {
    pub(crate) fn new(gate: Arc<FeatureGate>, settings: &Settings) -> Self {
        let data_dir = settings.node.data_dir.clone();
        let marked = data_dir.join(SERVICE_MARKER).exists();
        Self { gate, data_dir, marked, retry_at: Nanos(0) }
    }

    /// `supported`: every member has reported [`FeatureGate::LEVEL`].
    pub(crate) fn poll(&mut self, now: Nanos, supported: bool, events: &mut EventSink) {
        self.gate.set_open(supported || self.marked);
        if self.marked || !self.gate.is_used() || now < self.retry_at {
            return;
        }
        match write_marker(&self.data_dir, SERVICE_MARKER) {
            Ok(()) => self.marked = true,
            Err(error) => {
                self.retry_at = now.plus(RETRY_NS);
                events.host_refused(format!("cannot create {SERVICE_MARKER}: {error}"));
            }
        }
    }
}
