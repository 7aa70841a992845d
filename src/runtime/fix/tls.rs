//! The TLS settings of a gateway, and the client certificates of its counterparties.

use std::sync::Arc;

use rustls::ServerConfig;

use super::config::{Counterparty, GatewayConfig};
use super::socket::Socket;
use quorate_host::security::certificates::counterparty::{self, Expected};
use quorate_machine::fix::file::GatewayError;

/// Returns `None` if the gateway does not use TLS.
pub(super) fn read_certificate(
    config: &GatewayConfig,
) -> Result<Option<Arc<ServerConfig>>, String> {
    let asks_clients = config.counterparties.iter().any(needs_certificate);
    let read = |path| counterparty::server_config(path, config.allow_tls12, asks_clients);
    config.certificate.as_deref().map(read).transpose()
}

/// Finds the settings that would have no effect, or would refuse every Logon.
pub(super) fn check(config: &GatewayConfig) -> Result<(), GatewayError> {
    const NO_TLS: &str = "the gateway has no certificate, so it does not use TLS";
    if config.allow_tls12 && config.certificate.is_none() {
        return Err(GatewayError::new("allow_tls12", NO_TLS));
    }
    for party in &config.counterparties {
        let wrong = |why| GatewayError::new(format!("counterparty {}", party.comp_id), why);
        if expected(party).map_err(wrong)?.is_some() && config.certificate.is_none() {
            return Err(wrong(format!("a client certificate is required, but {NO_TLS}")));
        }
    }
    Ok(())
}

/// Requires the certificate of this counterparty, if it must have one. The file is read each time.
pub(super) fn authenticate(party: &Counterparty, socket: &Socket) -> Result<(), String> {
    let checked = expected(party)?.map_or(Ok(()), |it| it.check(&socket.client_certificates()));
    checked.map_err(|why| format!("wrong client certificate for {}: {why}", party.comp_id))
}

fn needs_certificate(party: &Counterparty) -> bool {
    party.client_certificate.is_some() || party.client_authority.is_some()
}

fn expected(party: &Counterparty) -> Result<Option<Expected>, String> {
    match (&party.client_certificate, &party.client_authority, &party.client_name) {
        (None, None, None) => Ok(None),
        (Some(file), None, None) => Expected::pinned(file).map(Some),
        (None, Some(file), Some(name)) if !name.is_empty() => {
            Expected::issued(file, name).map(Some)
        }
        _ => Err("set either client_certificate, or client_authority and client_name".to_owned()),
    }
}
