//! What a starting node says about the types and the build of its service.

use crate::node::NodeError;
use crate::node::control::cluster::service_version::report_stop;
use core::hint::black_box;
use core::sync::atomic::Ordering::Relaxed;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::versions::ApplyStop;
use quorate_base::link::SharedWords;
use quorate_io::process::panic_shield;
use quorate_machine::service::Service;
use quorate_machine::service::schema::unreadable_types;
use quorate_machine::service::schema::{BuildSchema, schema_of};
use quorate_machine::session::State;
use quorate_sdk::config::Settings;

/// Why a build without overflow checks is refused or reported.
pub const UNCHECKED_OVERFLOW: &str = "the service was built without overflow checks, so its arithmetic wraps in \
    silence. Add the two lines `[profile.release]` and `overflow-checks = true` to the Cargo.toml of your workspace, \
    and build it again. A service that wraps on purpose sets `Machine::WRAPS`";

/// Whether `service` is a typed one that was built without overflow checks, and does not wrap on purpose.
pub fn wraps_in_silence(service: &impl Service) -> bool {
    let Some(probe) = schema_of(service).and_then(BuildSchema::overflow_probe) else {
        return false;
    };
    panic_shield::returns(&|| _ = black_box(probe(black_box(u8::MAX))))
}

fn incomplete_text(places: &[String]) -> Option<&'static str> {
    let text = format!(
        "the service stores types that a restart does not reproduce: {}. Change these types. If a skipped \
         field is only a cache, call `types.cache::<T>()` in `Machine::declare`",
        places.join("; ")
    );
    (!places.is_empty()).then(|| &*text.leak())
}

/// Tells the state why no new cluster may run its service, before the replay.
pub(crate) fn inspect<S: Service>(state: &mut State<S>, words: &SharedWords) {
    let wraps = wraps_in_silence(state.service());
    words.unchecked_overflow.store(wraps.into(), Relaxed);
    // A raw service around a typed one may store its state in its own way.
    let own_types = state.schema().build().filter(|_| state.service().faults_in_use().is_some());
    let incomplete = own_types.and_then(|build| incomplete_text(&build.faults().incomplete));
    state.unsafe_build = incomplete.or(wraps.then_some(UNCHECKED_OVERFLOW));
}

/// Why the build may not run the replayed state.
///
/// A new cluster stops at its first entry. A node that `founds_alone` need not wait for that; any
/// other empty node may be about to join a cluster that has always had these faults.
fn refusal<S: Service>(state: &State<S>, founds_alone: bool) -> Option<ApplyStop> {
    if founds_alone && let Some(types) = unreadable_types(state.service()) {
        return Some(ApplyStop::UnreadableTypes(types.leak()));
    }
    let why = state.unsafe_build?;
    if founds_alone || Capability::SafeBuilds.is_enabled_at(state.founding_level()) {
        return Some(ApplyStop::UnsafeBuild(why));
    }
    // Below this level, a later entry may have recorded the type.
    let is_final = Capability::SafeBuilds.is_enabled_at(state.feature_level())
        && state.service().faults_in_use().is_some();
    let build = state.schema().build().filter(|_| is_final)?;
    incomplete_text(&build.newly_incomplete(state.schema().json())).map(ApplyStop::UnsafeBuild)
}

/// Refuses or reports the faults of the service, after the replay.
pub(crate) fn report<S: Service>(
    state: &State<S>,
    settings: &Settings,
    log_is_empty: bool,
    words: &SharedWords,
    events: &mut EventSink,
) -> Result<(), NodeError> {
    let Some(build) = state.schema().build() else { return Ok(()) };
    if let Some(why) = refusal(state, log_is_empty && settings.members.len() == 1) {
        report_stop(why, events);
        return Err(NodeError::Types(why.to_string()));
    }
    if words.unchecked_overflow.load(Relaxed) != 0 {
        events.overflow_unchecked(UNCHECKED_OVERFLOW);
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
