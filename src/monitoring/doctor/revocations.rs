//! Checks whether each location can still revoke clients.

use std::time::Duration;

use super::report::Check;
use quorate_base::limits::LOCATION_REVOKED_MAX;
use quorate_edge::api::admin::{LocationCaller, LocationError};
use quorate_edge::api::fields::FREE_REVOCATIONS;
use quorate_edge::api::views::{Clients, LocationList, view};
use quorate_sdk::config::Settings;

const NAME: &str = "revoked clients";
const NEARLY_FULL: usize = 20;

/// Returns only notes, because a full list stops no client or module.
pub(super) fn checks(settings: &Settings) -> Vec<Check> {
    if settings.edge.listen.is_none() {
        return Vec::new();
    }
    let node = LocationCaller::new(&settings.node.admin_socket, Duration::ZERO);
    notes(&node).unwrap_or_else(|error| vec![Check::unknown(NAME, error.to_string())])
}

fn notes(node: &LocationCaller) -> Result<Vec<Check>, LocationError> {
    let mut notes = Vec::new();
    for location in view::<LocationList>(&node.locations("")?).locations {
        let id = location.id;
        let count = node.lookup::<Clients>("clients", &id)?.map_or(0, |it| it.fields.revoked.len());
        if count >= NEARLY_FULL {
            let text = format!("location {id:?} has {count} of at most {LOCATION_REVOKED_MAX}");
            notes.push(Check::note(NAME, text, FREE_REVOCATIONS));
        }
    }
    Ok(notes)
}
