//! The table `[defaults]` of a gateway file: a schedule, holidays and a throttle for all counterparties.

use serde::Deserialize;

use super::Result;
use super::config::Counterparty;
use super::timetable::Timetable;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Defaults {
    time_zone: Option<String>,
    daily_reset: Option<String>,
    weekly_reset: Option<String>,
    open: Option<Vec<String>>,
    #[serde(default)]
    closed: Vec<String>,
    throttle_rate: Option<u32>,
    throttle_burst: Option<u32>,
    in_flight_max: Option<u32>,
}

impl Defaults {
    /// Finds the mistakes that would otherwise be blamed on the first counterparty.
    pub(super) fn check(&self) -> Result {
        let mut party = Counterparty::default();
        self.apply(&mut party);
        Timetable::of(&party)?;
        Ok(party.check_limits()?)
    }

    pub(super) fn apply(&self, party: &mut Counterparty) {
        party.time_zone = party.time_zone.take().or_else(|| self.time_zone.clone());
        party.open = party.open.take().or_else(|| self.open.clone());
        // A counterparty's own break must not cancel the holidays.
        party.closed.extend_from_slice(&self.closed);
        if party.daily_reset.is_none() && party.weekly_reset.is_none() {
            party.daily_reset.clone_from(&self.daily_reset);
            party.weekly_reset.clone_from(&self.weekly_reset);
        }
        // The limit for customers says nothing about that of a venue.
        if party.throttle_rate.is_none() && !party.is_dialled() {
            party.throttle_rate = self.throttle_rate;
            party.throttle_burst = party.throttle_burst.or(self.throttle_burst);
        }
        party.in_flight_max = party.in_flight_max.or(self.in_flight_max);
    }
}
