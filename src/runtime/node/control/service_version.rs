//! The service version: the admin command that raises it, its part of the status, and the stop of
//! a node whose build must not go on.

use std::sync::Arc;

use serde_json::{Value, json};

use super::core_link::CoreLink;
use super::feature_level::ServiceFeatures;
use crate::control::cluster::service_version::VersionReports;
use crate::control::election::Election;
use crate::frame::controls::Who;
use crate::frame::members::{ListedMember, MemberList};
use crate::frame::versions::{ApplyStop, SERVICE_VERSION_NAME, VersionRange};
use crate::link::{ControlToCore, CoreToControl};
use crate::runtime::admin::commands::{NOT_LEADER, invalid, refused};
use crate::runtime::admin::status;
use crate::runtime::config::Settings;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::service::Service;
use crate::service::feature_gate::FeatureGate;
use crate::session::State;
use crate::text::escape;
use crate::types::{Nanos, Sequence};

#[derive(Debug)]
pub(crate) struct ServiceVersion {
    in_force: u32,
    pub(super) build: VersionRange,
    pub(super) reports: VersionReports,
    /// The core has stopped applying entries, so the node must end.
    pub(super) stopped: bool,
    /// Used once the version has been raised: older releases ignore the switch.
    gate: Arc<FeatureGate>,
    marker: ServiceFeatures,
}

/// The value in the argument of `set`, if the setting is the service version.
pub(super) fn value_in(argument: &str) -> Option<&str> {
    let (name, value) = argument.trim().split_once(' ').unwrap_or((argument.trim(), ""));
    (name == SERVICE_VERSION_NAME).then(|| value.trim())
}

impl ServiceVersion {
    pub(crate) fn new<S: Service>(state: &State<S>, settings: &Settings) -> Self {
        let (build, mut reports) = (state.service().versions().into(), VersionReports::default());
        reports.hear(settings.node.id, Some(build));
        let gate = Arc::<FeatureGate>::default();
        if state.has_upgraded() {
            gate.mark_used();
        }
        let marker = ServiceFeatures::new(Arc::clone(&gate), settings);
        Self { in_force: state.service_version(), build, reports, stopped: false, gate, marker }
    }

    /// The admin command `set service-version N`. The status shows when it takes effect.
    pub(super) fn request(
        &self,
        (value, who): (&str, &str),
        election: &Election,
        members: &MemberList,
        core: &CoreLink,
    ) -> Value {
        let Ok(version) = value.parse::<u32>() else {
            return invalid(format!("{}: expected a version number", escape::quoted(value)));
        };
        if !election.leads() {
            return refused(NOT_LEADER);
        }
        let responds = |node| (node, election.present().any(|present| present == node));
        let members = members.members().map(ListedMember::node).map(responds);
        if let Err(refusal) = self.reports.allow(self.in_force, version, members) {
            return refused(format!("cannot switch to service version {version}: {refusal}"));
        }
        core.send(ControlToCore::RaiseVersion { version, by: Who::new(who.as_bytes()) });
        json!({"control": SERVICE_VERSION_NAME, "asked": version.to_string()})
    }

    pub(super) fn on_core(&mut self, fact: &CoreToControl, events: &mut EventSink) {
        match *fact {
            // The first entry only tells with which version the group was founded.
            CoreToControl::ServiceVersion { to, entry: Sequence(1), .. } => self.in_force = to,
            CoreToControl::ServiceVersion { from, to, entry } => {
                self.in_force = to;
                self.gate.mark_used();
                let text = format!("service version {to} replaces version {from} at entry {entry}");
                let fields = json!({"from": from, "to": to, "entry": entry.0});
                events.emit(EventCode::SERVICE_UPGRADED, text, fields);
            }
            CoreToControl::ApplyStopped(why) => {
                self.stopped = true;
                report_stop(why, events);
            }
            _ => {}
        }
    }

    /// Marks the data directory once the version has been raised.
    pub(super) fn mark_directory(&mut self, now: Nanos, events: &mut EventSink) {
        self.marker.poll(now, true, events);
    }

    /// The feature level that upgrades of the service have used.
    pub(super) fn level_in_use(&self) -> u64 {
        self.marker.level_in_use()
    }

    pub(super) const fn status(&self) -> status::ServiceVersion {
        let VersionRange { oldest, newest } = self.build;
        status::ServiceVersion { in_force: self.in_force, oldest, newest }
    }
}

pub(crate) fn report_stop(why: ApplyStop, events: &mut EventSink) {
    let (code, fields) = match why {
        ApplyStop::Version { version, entry, build } => (
            EventCode::SERVICE_VERSION_UNSUPPORTED,
            json!({"version": version, "entry": entry.0, "oldest": build.oldest, "newest": build.newest}),
        ),
        ApplyStop::Mismatch { first, last, version, .. } => (
            EventCode::REPLAY_MISMATCH,
            json!({"version": version, "first": first.0, "last": last.0}),
        ),
    };
    events.emit(code, why.to_string(), fields);
}
