//! A counterparty's schedule as the session layer gets it: in UTC, for the coming days.

use serde::{Deserialize, Serialize};

use quorate_base::types::Timestamp;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Schedule {
    /// The open periods in their order, or `None` if the session never closes. It is closed after
    /// the last one, so a gateway renews the list during a long connection.
    #[doc(hidden)]
    pub periods: Option<Vec<Period>>,
    /// The setting behind the policy's reset times. It is only compared with the previous one.
    #[doc(hidden)]
    pub reset_rule: String,
    pub resets_weekly: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Period {
    #[doc(hidden)]
    pub opens_at: Timestamp,
    /// The first instant that is not in the period.
    #[doc(hidden)]
    pub closes_at: Timestamp,
}

impl Period {
    pub(crate) const ALWAYS: Self = Self { opens_at: Timestamp(0), closes_at: Timestamp(u64::MAX) };
}

impl Schedule {
    /// Returns the period that contains `now`. Fails with the next opening time, if that is known.
    #[doc(hidden)]
    pub fn period_at(&self, now: Timestamp) -> Result<Period, Option<Timestamp>> {
        let Some(periods) = &self.periods else { return Ok(Period::ALWAYS) };
        match periods.iter().find(|period| now < period.closes_at) {
            Some(period) if period.opens_at <= now => Ok(*period),
            later => Err(later.map(|period| period.opens_at)),
        }
    }
}
