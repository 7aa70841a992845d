//! Modules of systems that have no location. No edge competes for them, so the leader runs them for
//! as long as it leads.
//!
//! The supervisor treats them as one more location, with an empty ID and no guards.

use super::state::LocationHandler;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::locations::{Body, Kept, RecordKind};
use quorate_base::limits::LOCATION_RECORDS_MAX;
use quorate_base::types::Nanos;
use quorate_handoff::{Claim, Epoch, Token};
use quorate_machine::session::Locations;

/// Their slot in the supervisor, which is beyond every slot of the record table.
pub(super) const PLACE: usize = LOCATION_RECORDS_MAX;

/// The systems that have no location.
pub(super) fn systems(known: &Locations) -> impl Iterator<Item = &Kept> + '_ {
    known.all().filter(|kept| {
        kept.record.kind() == Some(RecordKind::System) && kept.record.owner().is_none()
    })
}

/// Whether any of those systems has a module with a driver.
pub(super) fn exist(known: &Locations) -> bool {
    let systems: Vec<_> = systems(known).map(|kept| kept.record.head().id).collect();
    known.all().any(|kept| match kept.record.body() {
        Some(Body::Module(module)) => !module.driver.is_empty() && systems.contains(&module.system),
        _ => false,
    })
}

impl LocationHandler {
    /// Starts or stops the modules if the leadership has changed, the first module has been created
    /// or the last one removed.
    pub(super) fn drive_unassigned(&mut self, now: Nanos, events: &mut EventSink) {
        // There is no assignment, so the leadership alone orders the tokens.
        let token = |incarnation| Token { epoch: Epoch(0), claim: Claim::Granted, incarnation };
        let wanted = self.masters.incarnation().filter(|_| self.has_unassigned).map(token);
        if core::mem::replace(&mut self.unassigned_token, wanted) != wanted {
            self.drive_or_warn(now, PLACE, wanted, events);
        }
    }
}
