//! The service version: the admin command that raises it, its part of the status, and its events.

use serde_json::json;

use crate::control::controller::Controller;
use crate::frame::controls::Who;
use crate::frame::versions::{ApplyStop, VersionRange};
use crate::link::CoreToControl;
use crate::runtime::admin::protocol::{Answer, Refusal, Response};
use crate::runtime::admin::status;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::types::Sequence;

/// The admin command `set service-version N`. The status shows when it takes effect.
pub(crate) fn request(controller: &mut Controller, version: u32, by: Who) -> Answer {
    let decline =
        |why| Refusal::Declined(format!("cannot switch to service version {version}: {why}"));
    controller.raise_version(version, by).map_err(decline)?;
    Ok(Response::ServiceVersionAccepted(version))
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
