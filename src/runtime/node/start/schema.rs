//! What a starting node says about the types of its service.

use crate::node::NodeError;
use crate::node::control::cluster::service_version::report_stop;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::versions::ApplyStop;
use quorate_machine::service::Service;
use quorate_machine::service::schema::unreadable_types;
use quorate_machine::session::State;
use quorate_sdk::config::Settings;

/// Reports the faults of the service's types, after the replay.
///
/// Unreadable types stop a new cluster at its first entry. A node that is alone need not wait for
/// that; any other empty node may be about to join a cluster that has always had these types.
pub(crate) fn report<S: Service>(
    state: &State<S>,
    settings: &Settings,
    log_is_empty: bool,
    events: &mut EventSink,
) -> Result<(), NodeError> {
    let Some(build) = state.schema().build() else { return Ok(()) };
    if log_is_empty
        && settings.members.len() == 1
        && let Some(types) = unreadable_types(state.service())
    {
        let why = ApplyStop::UnreadableTypes(types.leak());
        report_stop(why, events);
        return Err(NodeError::Types(why.to_string()));
    }
    let faults = build.faults();
    let missing = state.schema().difference().map(str::to_owned).into_iter().collect();
    for (what, places) in [
        ("types that can be written but not read", faults.unreadable),
        ("types that a restart does not reproduce", faults.incomplete),
        ("this build stops if data uses what it lacks", missing),
    ] {
        if !places.is_empty() {
            events.schema_risk(&places, what);
        }
    }
    if !faults.unchecked.is_empty() {
        events.schema_partial(&faults.unchecked);
    }
    Ok(())
}
