//! Holds a counterparty to its schedule by cluster time, so that no gateway's clock or delay matters.

use serde::{Deserialize, Serialize};

use super::turn::Turn;
use super::{Application, BusinessReject, Party};
use crate::fix::input::Policy;
use crate::fix::record::Instruction;
use crate::fix::schedule::{Period, Schedule};
use crate::fix::terms::Terms;
use crate::fix::value::{Buffer, to_buffer};
use crate::fix::{Message, tag};
use crate::types::Timestamp;

pub(super) const CLOSED: &str = "The session is closed";
const STALE: &str = "The message was first sent before the session opened";

/// Unlike the terms, this stays after the Logon of an older gateway, which is then bound by it too.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Hours {
    schedule: Schedule,
    /// The period of the last accepted Logon. Its connection cannot continue into a later one.
    period: Period,
    /// When that Logon was accepted or its schedule was amended.
    since: Timestamp,
}

impl<A: Application> Turn<'_, '_, A> {
    fn hours(&mut self) -> Option<&Hours> {
        self.service.sessions().hours.get(&self.name)
    }

    /// Returns why a Logon cannot be accepted at this time.
    pub(super) fn refusal_by_schedule(&mut self, terms: Option<&Terms>) -> Option<Buffer> {
        let now = self.cx.time;
        let schedule = match terms {
            Some(terms) => &terms.schedule,
            None => &self.hours()?.schedule,
        };
        let opens_at = schedule.period_at(now).err()?;
        Some(to_buffer((CLOSED, opens_at.map(|time| (" until ", (time, " UTC"))))))
    }

    /// Makes a reset due if it was configured, and its time has passed, since the last Logon.
    pub(super) fn catch_up_on_resets(&mut self, party: &mut Party, terms: Option<&Terms>) {
        let now = self.cx.time;
        let (Some(terms), Some(hours)) = (terms, self.hours()) else { return };
        if hours.schedule.reset_rule != terms.schedule.reset_rule && party.received > 0 {
            let since = hours.since.max(party.unconfirmed_reset.unwrap_or(hours.since));
            let passed = terms.policy.resets.into_iter().flatten().rfind(|&due| due <= now);
            party.reset_at = passed.filter(|&due| due > since).or(party.reset_at);
        }
    }

    /// Starts the period of an accepted Logon.
    pub(super) fn start_period(&mut self, terms: Option<&Terms>) {
        let new = terms.map(|terms| terms.schedule.clone());
        if let Some(schedule) = new.or_else(|| self.hours().map(|hours| hours.schedule.clone())) {
            self.keep(schedule, None);
        }
    }

    fn keep(&mut self, schedule: Schedule, opened_at: Option<Timestamp>) {
        let since = self.cx.time;
        let ended = Period { opens_at: since, closes_at: since };
        let mut period = schedule.period_at(since).unwrap_or(ended);
        period.opens_at = opened_at.unwrap_or(period.opens_at);
        self.service.sessions().hours.insert(self.name, Hours { schedule, period, since });
    }

    /// Applies changed settings to the current connection.
    pub(super) fn amend(&mut self, policy: &Policy, schedule: &Schedule) {
        let (now, opened_at) = (self.cx.time, self.hours().map(|hours| hours.period.opens_at));
        self.service.sessions().terms.update(&self.name, |terms| {
            (terms.policy, terms.schedule) = (*policy, schedule.clone());
        });
        self.keep(schedule.clone(), opened_at);
        self.update(|party| {
            party.reset_at = policy.resets.into_iter().flatten().find(|&due| due > now);
            if let Some(connection) = &mut party.connection {
                connection.cancels_orders = policy.cancel_on_disconnect;
                connection.resets_on_logon = policy.reset_on_logon;
            }
        });
        if self.is_closed() {
            return self.log_out(CLOSED);
        }
        let reset_at = self.next_due();
        self.instruct(Instruction::Open { reset_at });
    }

    /// Returns when the gateway must send `CheckSchedule`: at the next reset or closing time.
    pub(super) fn next_due(&mut self) -> Option<Timestamp> {
        let closes_at = self.hours().map(|hours| hours.period.closes_at);
        let closes_at = closes_at.filter(|&time| time != Period::ALWAYS.closes_at);
        closes_at.into_iter().chain(self.party().reset_at).min()
    }

    /// Whether the period of the current connection has ended.
    pub(super) fn is_closed(&mut self) -> bool {
        let now = self.cx.time;
        self.hours().is_some_and(|hours| hours.period.closes_at <= now)
    }

    /// Returns the text of the Logout at a reset.
    pub(super) fn reset_text(&mut self) -> &'static str {
        if self.hours().is_some_and(|hours| hours.schedule.resets_weekly) {
            "Weekly reset of sequence numbers"
        } else {
            "Daily reset of sequence numbers"
        }
    }

    /// Refuses an application message outside the period. That includes one that an engine has kept
    /// while the session was closed, and resends after its next Logon.
    pub(super) fn check_hours(&mut self, message: Message<'_>) -> Result<(), BusinessReject> {
        let Some(period) = self.hours().map(|hours| hours.period) else { return Ok(()) };
        if period.closes_at <= self.cx.time {
            Err(BusinessReject::new(4, CLOSED))
        } else if period.opens_at > Period::ALWAYS.opens_at
            && message.time(tag::ORIG_SENDING_TIME).is_some_and(|sent| sent < period.opens_at)
        {
            Err(BusinessReject::new(4, STALE))
        } else {
            Ok(())
        }
    }
}
