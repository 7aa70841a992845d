//! The TLS settings of a gateway, and the client certificates of its counterparties.

use std::sync::Arc;

use rustls::ServerConfig;

use super::config::{Counterparty, GatewayConfig};
use super::socket::Socket;
use quorate_machine::fix::file::GatewayError;
use quorate_sdk::security::certificates::counterparty::{
    self, ClientRejection, Expected, SetupError,
};

const NO_TLS: &str = "the gateway has no certificate, so it does not use TLS";

/// Why a counterparty's client certificate cannot be checked, or fails the check.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClientCertificateError {
    #[error("set either client_certificate, or client_authority and client_name")]
    Settings,
    #[error("a client certificate is required, but {NO_TLS}")]
    NoTls,
    #[error(transparent)]
    File(#[from] SetupError),
    #[error("wrong client certificate for {comp_id}: {error}")]
    Rejected { comp_id: String, error: ClientRejection },
}

/// Returns `None` if the gateway does not use TLS.
pub(super) fn read_certificate(
    config: &GatewayConfig,
) -> Result<Option<Arc<ServerConfig>>, SetupError> {
    let asks_clients = config.counterparties.iter().any(needs_certificate);
    let read = |path| counterparty::server_config(path, config.allow_tls12, asks_clients);
    config.certificate.as_deref().map(read).transpose()
}

/// Finds the settings that would have no effect, or would refuse every Logon.
pub(super) fn check(config: &GatewayConfig) -> Result<(), GatewayError> {
    let dials_tls = config.counterparties.iter().any(|party| party.tls);
    if config.allow_tls12 && config.certificate.is_none() && !dials_tls {
        return Err(GatewayError::new("allow_tls12", NO_TLS));
    }
    for party in &config.counterparties {
        let wrong = |why| GatewayError::new(format!("counterparty {}", party.comp_id), why);
        if expected(party).map_err(wrong)?.is_some() && config.certificate.is_none() {
            return Err(wrong(ClientCertificateError::NoTls));
        }
    }
    Ok(())
}

/// Requires the certificate of this counterparty, if it must have one. The file is read each time.
pub(super) fn authenticate(
    party: &Counterparty,
    socket: &Socket,
) -> Result<(), ClientCertificateError> {
    let checked = expected(party)?.map_or(Ok(()), |it| it.check(socket.client_certificates()));
    checked
        .map_err(|error| ClientCertificateError::Rejected { comp_id: party.comp_id.clone(), error })
}

fn needs_certificate(party: &Counterparty) -> bool {
    party.client_certificate.is_some() || party.client_authority.is_some()
}

fn expected(party: &Counterparty) -> Result<Option<Expected>, ClientCertificateError> {
    match (&party.client_certificate, &party.client_authority, &party.client_name) {
        (None, None, None) => Ok(None),
        (Some(file), None, None) => Ok(Some(Expected::pinned(file)?)),
        (None, Some(file), Some(name)) if !name.is_empty() => {
            Ok(Some(Expected::issued(file, name)?))
        }
        _ => Err(ClientCertificateError::Settings),
    }
}
