//! The service version: the admin command that raises it, its part of the status, and its events.

use serde_json::{Value, json};

use crate::control::controller::Controller;
use crate::frame::controls::Who;
use crate::frame::versions::{ApplyStop, SERVICE_VERSION_NAME, VersionRange};
use crate::link::CoreToControl;
use crate::runtime::admin::commands::{NOT_LEADER, invalid, refused};
use crate::runtime::admin::status;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::text::escape;
use crate::types::Sequence;

/// The value in the argument of `set`, if the setting is the service version.
pub(crate) fn value_in(argument: &str) -> Option<&str> {
    let (name, value) = argument.trim().split_once(' ').unwrap_or((argument.trim(), ""));
    (name == SERVICE_VERSION_NAME).then(|| value.trim())
}

/// The admin command `set service-version N`. The status shows when it takes effect.
pub(crate) fn request(controller: &mut Controller, value: &str, who: &str) -> Value {
    let Ok(version) = value.parse::<u32>() else {
        return invalid(format!("{}: expected a version number", escape::quoted(value)));
    };
    if !controller.election().leads() {
        return refused(NOT_LEADER);
    }
    match controller.raise_version(version, Who::new(who.as_bytes())) {
        Ok(()) => json!({"control": SERVICE_VERSION_NAME, "asked": version.to_string()}),
        Err(refusal) => refused(format!("cannot switch to service version {version}: {refusal}")),
    }
}

pub(crate) fn report(notification: &CoreToControl, events: &mut EventSink) {
    match *notification {
        // The first entry only says with which version the cluster was bootstrapped.
        CoreToControl::ServiceVersion { from, to, entry } if entry > Sequence(1) => {
            let text = format!("service version {to} replaces version {from} at entry {entry}");
            let fields = json!({"from": from, "to": to, "entry": entry.0});
            events.emit(EventCode::SERVICE_UPGRADED, text, fields);
        }
        CoreToControl::ApplyStopped(why) => report_stop(why, events),
        _ => {}
    }
}

pub(crate) const fn status(controller: &Controller) -> status::ServiceVersion {
    let (in_force, VersionRange { oldest, newest }) = controller.service_versions();
    status::ServiceVersion { in_force, oldest, newest }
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
        ApplyStop::Schema { entry, change } => {
            (EventCode::SCHEMA_REFUSED, json!({"entry": entry.0, "change": change}))
        }
        ApplyStop::UnreadableTypes(types) => (EventCode::SCHEMA_REFUSED, json!({"types": types})),
    };
    events.emit(code, why.to_string(), fields);
}
