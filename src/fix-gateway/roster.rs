//! The settings that a gateway uses now. A reload replaces them as a whole.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::config::{Counterparty, GatewayConfig};
use super::dialects::Dialects;
use super::report::Counters;
use super::tls;
use quorate_machine::fix::file::GatewayError;
use quorate_machine::fix::throttle::Throttle;
use quorate_machine::service::IdentityName;
use quorate_sdk::security::credential::Credential;

/// Settings that have passed their checks. A connection keeps the roster of its Logon.
pub(super) struct Roster {
    pub(super) config: GatewayConfig,
    pub(super) dialects: Dialects,
    /// In the order of the configured counterparties.
    accounts: Vec<(IdentityName, String, Arc<Account>)>,
}

/// What a gateway remembers of a counterparty across connections and reloads.
#[derive(Default)]
pub(super) struct Account {
    pub(super) counters: Counters,
    pub(super) throttle: Mutex<Throttle>,
    refusal: Mutex<String>,
}

impl Account {
    /// Why the last Logon to a dialled counterparty has failed. It is empty if that was accepted.
    pub(super) fn refusal(&self) -> MutexGuard<'_, String> {
        self.refusal.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One counterparty of a roster.
#[derive(Clone, Copy)]
pub(super) struct Member<'a> {
    pub(super) party: &'a Counterparty,
    /// The name in its credential when the roster was made.
    pub(super) identity: IdentityName,
    /// What stands for both its names where strangers can read them.
    pub(super) alias: &'a str,
    pub(super) account: &'a Arc<Account>,
}

impl Roster {
    /// Checks the settings. A counterparty of `previous` keeps its account.
    pub(super) fn new(
        config: GatewayConfig,
        previous: Option<&Self>,
    ) -> Result<Self, GatewayError> {
        config.check()?;
        tls::check(&config)?;
        let dialects = Dialects::new(&config)?;
        let known = previous.into_iter().flat_map(Self::members);
        let known: BTreeMap<_, _> = known.map(|it| (&it.party.comp_id, it.account)).collect();
        let mut accounts = Vec::new();
        for party in &config.counterparties {
            let wrong = |error| GatewayError::new(format!("counterparty {}", party.comp_id), error);
            let credential = Credential::load(&party.credential).map_err(wrong)?;
            let account = known.get(&party.comp_id).map(|&account| Arc::clone(account));
            accounts.push((credential.name(), credential.alias(), account.unwrap_or_default()));
        }
        Ok(Self { config, dialects, accounts })
    }

    pub(super) fn members(&self) -> impl Iterator<Item = Member<'_>> {
        let pairs = self.config.counterparties.iter().zip(&self.accounts);
        pairs.map(|(party, (identity, alias, account))| Member {
            party,
            identity: *identity,
            alias,
            account,
        })
    }

    pub(super) fn find(&self, comp_id: &[u8]) -> Option<Member<'_>> {
        self.members().find(|member| member.party.comp_id.as_bytes() == comp_id)
    }
}
