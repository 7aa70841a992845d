//! What both directions of an authenticated connection know.

use core::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use super::Result;
use super::attempt::Attempt;
use super::config::Counterparty;
use super::report::Counters;
use super::roster::{Account, Member, Roster};
use super::shared::Shared;
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_base::types::{Nanos, Sequence, Timestamp};
use quorate_machine::fix::dialect::Dialect;
use quorate_machine::fix::input::Purge;
use quorate_machine::fix::record::Route;
use quorate_sdk::security::credential::Credential;

const CONNECTIONS_PER_COUNTERPARTY_MAX: u64 = 16;

pub(super) struct Link {
    pub(super) shared: Arc<Shared>,
    /// The settings at the Logon. `Shared::roster` has the current ones.
    pub(super) roster: Arc<Roster>,
    pub(super) party: Counterparty,
    pub(super) dialect: Dialect,
    pub(super) account: Arc<Account>,
    pub(super) credential: Credential,
    pub(super) state: State,
    /// Set if the gateway dials the counterparty.
    pub(super) attempt: Option<Box<Attempt>>,
    pub(super) peer: String,
}

#[derive(Default)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub(super) struct State {
    /// The cluster has accepted the Logon.
    pub(super) is_accepted: bool,
    /// The next reset or closing.
    pub(super) due_at: Option<Timestamp>,
    /// Another connection has kept the Logon out, so it must be sent again at this time.
    pub(super) retry_logon_at: Option<Nanos>,
    /// The cluster takes `Start` and the other requests of the delivery rules.
    pub(super) has_delivery_rules: bool,
    /// When to send `CheckSchedule` once.
    pub(super) wake_at: Option<Nanos>,
    /// The resends that the cluster must finish.
    pub(super) purges: Vec<Purge>,
    /// A message or a resend has been transmitted, whose arrival the counterparty should confirm.
    pub(super) has_sent: bool,
    /// One side has sent its Logout.
    pub(super) is_ending: bool,
    /// The text of a Logout that the outbound direction needs.
    pub(super) logout: Option<String>,
    /// The first reason for ending the connection.
    pub(super) reason: Option<String>,
    /// The last stream record that was passed to the socket since the Logon was accepted.
    pub(super) transmitted: u64,
    /// The log entry of the last stream record that was read.
    pub(super) read_entry: Sequence,
    /// The stream is not being read, because the socket is full or a resend is under way.
    pub(super) is_output_stalled: bool,
    pub(super) written_at: Nanos,
}

impl State {
    /// Notes a reason for ending the connection. The first one is reported.
    pub(super) fn record(&mut self, reason: impl Display) {
        self.reason.get_or_insert_with(|| reason.to_string());
    }
}

impl Link {
    /// Fails if the counterparty has too many connections.
    pub(super) fn new(
        shared: &Arc<Shared>,
        roster: &Arc<Roster>,
        member: Member<'_>,
        dialect: &Dialect,
        credential: Credential,
        peer: impl Display,
    ) -> Result<Self> {
        let link = Self {
            shared: Arc::clone(shared),
            roster: Arc::clone(roster),
            party: member.party.clone(),
            dialect: dialect.clone(),
            account: Arc::clone(member.account),
            credential,
            state: State::default(),
            attempt: None,
            peer: peer.to_string(),
        };
        if link.counters().connections.increment() > CONNECTIONS_PER_COUNTERPARTY_MAX {
            return Err(format!("{} has too many connections", link.party.comp_id).into());
        }
        Ok(link)
    }

    pub(super) fn counters(&self) -> &Counters {
        &self.account.counters
    }

    /// How long the cluster may fail to serve.
    pub(super) fn timeout(&self) -> Duration {
        self.roster.config.client.timeout
    }

    pub(super) fn route(&self) -> Route<'_> {
        let (sender, target) = self.party.comp_ids(&self.roster.config);
        Route { version: self.dialect.version, sender, target }
    }

    /// Returns `None` unless the gateway dials the counterparty.
    pub(super) fn with_attempt<T>(
        &mut self,
        call: impl FnOnce(&mut Attempt, &mut Self) -> T,
    ) -> Option<T> {
        let mut attempt = self.attempt.take()?;
        let result = call(&mut attempt, self);
        self.attempt = Some(attempt);
        Some(result)
    }

    /// Notes that both sides have sent their Logon.
    pub(super) fn accept(&mut self, text: impl Display) {
        self.state.is_accepted = true;
        self.counters().logons.increment();
        self.counters().logged_on.increment();
        self.event(EventCode::FIX_LOGGED_ON, text);
    }

    pub(super) fn report_end(&self) {
        let reason = self.state.reason.as_deref().unwrap_or("closed");
        if self.state.is_accepted {
            self.counters().logged_on.decrement();
            self.event(EventCode::FIX_DISCONNECTED, reason);
        } else if self.attempt.is_none() {
            self.shared.report.refused.increment();
            self.event(EventCode::FIX_REFUSED, reason);
        }
        if let Some(attempt) = &self.attempt {
            attempt.end(reason);
        }
    }

    pub(super) fn event(&self, code: EventCode, text: impl Display) {
        self.shared.report.event(code, self, text);
    }
}

impl Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.party.comp_id, self.peer)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.counters().connections.decrement();
    }
}
