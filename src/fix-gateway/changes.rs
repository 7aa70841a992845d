//! Applies reloaded settings to a connection that is logged on.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Result;
use super::config::Counterparty;
use super::link::Link;
use super::roster::Roster;
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_machine::fix::dialect::Dialect;
use quorate_machine::fix::input::Request;
use quorate_machine::fix::throttle::Limit;

/// The cluster knows the open periods of the coming days only.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3600);
const REMOVED: &str = "The session has been removed";
/// The cluster refuses the new requests until it has recorded this build's schema.
pub(super) const NEEDS_VERSION: &str =
    "needs the service version of this build; run `quorate set service-version`";

/// The latest settings that a connection has taken up.
pub(super) struct Changes {
    roster: Arc<Roster>,
    party: Counterparty,
    /// A connection keeps its version, but not its dictionary.
    pub(super) dialect: Dialect,
    renewed_at: Instant,
}

impl Changes {
    pub(super) fn new(link: &Link) -> Self {
        let (roster, party) = (Arc::clone(&link.roster), link.party.clone());
        Self { roster, party, dialect: link.dialect.clone(), renewed_at: Instant::now() }
    }

    pub(super) fn limit(&self) -> Option<Limit> {
        self.party.limit()
    }

    pub(super) fn cancels_orders(&self) -> bool {
        self.party.cancel_on_disconnect
    }

    pub(super) fn in_flight_max(&self) -> Option<usize> {
        self.party.in_flight_max.map(|count| count as usize)
    }

    /// Takes up the current settings. Returns a `Logout` or an `Amend` if the cluster needs one.
    pub(super) fn next(
        &mut self,
        link: &Link,
        roster: &Arc<Roster>,
        has_terms: bool,
    ) -> Result<Option<Request>> {
        let mut is_changed = false;
        if !Arc::ptr_eq(roster, &self.roster) {
            let member = roster.find(self.party.comp_id.as_bytes());
            let Some(member) = member.filter(|it| it.identity == link.credential.name()) else {
                return Ok(Some(Request::Logout(REMOVED.to_owned())));
            };
            if member.party.is_dialled() != self.party.is_dialled() {
                return Ok(Some(Request::Logout("The session changes its direction".to_owned())));
            }
            is_changed = !self.party.has_same_rules(member.party);
            self.party = member.party.clone();
            if let Some(dialect) = roster.dialects.of(member.party, self.dialect.version) {
                self.dialect = dialect.clone();
            }
            self.roster = Arc::clone(roster);
        }
        if is_changed && !has_terms {
            let text = format!("changing the rules of a live connection {NEEDS_VERSION}");
            link.event(EventCode::FIX_CHANGE_DEFERRED, text);
        }
        let is_old = self.party.has_hours() && self.renewed_at.elapsed() >= RENEWAL_INTERVAL;
        if !has_terms || !(is_changed || is_old) {
            return Ok(None);
        }
        self.renewed_at = Instant::now();
        let (policy, schedule) = self.party.rules()?;
        Ok(Some(Request::Amend(policy, schedule)))
    }
}
