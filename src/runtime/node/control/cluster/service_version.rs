//! The service version: the admin command that raises it, its part of the status, and its events.

use crate::node::answer::answer;
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::status;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::controls::Who;
use quorate_base::frame::versions::{ApplyStop, VersionRange};
use quorate_base::link::CoreToControl;
use quorate_base::types::Sequence;
use quorate_control::controller::Controller;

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
            events.service_upgraded(from, to, entry);
        }
        CoreToControl::ApplyStopped(why) => report_stop(why, events),
        _ => {}
    }
}

pub(crate) fn status(controller: &Controller) -> status::ServiceVersion {
    let (in_force, VersionRange { oldest, newest }) = controller.service_versions();
    answer!(status::ServiceVersion { in_force, oldest, newest })
}

pub(crate) fn report_stop(why: ApplyStop, events: &mut EventSink) {
    match why {
        ApplyStop::Version { version, entry, build } => {
            events.version_unsupported(version, entry, build, why);
        }
        ApplyStop::Mismatch { first, last, version, .. } => {
            events.replay_mismatch(version, first, last, why);
        }
        ApplyStop::Schema { entry, change } => events.schema_refused(entry, change, why),
        ApplyStop::UnreadableTypes(types) => events.types_unreadable(types, why),
        ApplyStop::UnsafeBuild(_) => events.build_refused(why),
        ApplyStop::Room { name, limit, room, entry } => {
            events.limit_exceeds_room(name, limit, room, entry, why);
        }
    }
}
