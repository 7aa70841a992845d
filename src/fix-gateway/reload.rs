//! Replaces the settings of a running gateway.

use core::fmt::Display;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError};

use super::config::GatewayConfig;
use super::roster::Roster;
use super::shared::Shared;
use super::tls::read_certificate;
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_machine::fix::file::GatewayError;

/// How many counterparties an event names as added, changed or removed.
const NAMES_MAX: usize = 20;

/// Changes the settings of a running [`Gateway`](super::Gateway), from any thread.
#[derive(Clone)]
pub struct GatewayHandle(pub(super) Arc<Shared>);

impl GatewayHandle {
    /// Replaces all settings. A counterparty that is missing from `config` is logged out, and the
    /// others stay connected. The manual's page `docs/reference/fix-file.md` says when each setting
    /// takes effect.
    ///
    /// # Errors
    /// A setting, credential or certificate is invalid, or `comp_id` or `metrics` differs. Nothing
    /// changes then. The gateway also reports the error as an event and in its metrics.
    pub fn reload(&self, config: GatewayConfig) -> Result<(), GatewayError> {
        self.replace(config).inspect_err(|error| self.report_failure(error))
    }

    pub(super) fn replace(&self, config: GatewayConfig) -> Result<(), GatewayError> {
        let Shared { roster, reloading, report, .. } = &*self.0;
        // Connections must not wait for the files that the checks read, so this is another lock.
        let _alone = reloading.lock().unwrap_or_else(PoisonError::into_inner);
        let old = self.0.roster();
        for (key, differs) in [
            ("comp_id", config.comp_id != old.config.comp_id),
            ("metrics", config.metrics != old.config.metrics),
        ] {
            if differs {
                return Err(GatewayError::new(key, "a change needs a restart of the gateway"));
            }
        }
        config.check_port(self.0.port)?;
        let new = Roster::new(config, Some(&old))?;
        read_certificate(&new.config).map_err(|why| GatewayError::new("TLS", why))?;
        report.doubts(&new.config);
        let changes = changes(&old, &new);
        *roster.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(new);
        report.reloads.increment();
        report.has_reload_failed.store(false, Relaxed);
        report.event(EventCode::FIX_RELOADED, "the settings are reloaded", changes);
        Ok(())
    }

    pub(super) fn report_failure(&self, why: impl Display) {
        let report = &self.0.report;
        report.has_reload_failed.store(true, Relaxed);
        report.event(EventCode::FIX_RELOAD_FAILED, "the previous settings stay in use", why);
    }
}

fn changes(old: &Roster, new: &Roster) -> String {
    let (mut added, mut changed) = (Vec::new(), Vec::new());
    for member in new.members() {
        match old.find(member.party.comp_id.as_bytes()) {
            None => added.push(member.party.comp_id.as_str()),
            Some(before) if before.party == member.party && before.identity == member.identity => {}
            Some(_) => changed.push(member.party.comp_id.as_str()),
        }
    }
    let before = old.members().map(|member| member.party.comp_id.as_str());
    let removed = before.filter(|id| new.find(id.as_bytes()).is_none()).collect();
    let list = |ids: Vec<&str>| match ids.len() {
        0 => "none".to_owned(),
        1..=NAMES_MAX => ids.join(", "),
        count => format!("{} and {} more", ids[..NAMES_MAX].join(", "), count - NAMES_MAX),
    };
    format!("added {}; changed {}; removed {}", list(added), list(changed), list(removed))
}
