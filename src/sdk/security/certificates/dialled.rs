//! TLS towards a counterparty that a FIX gateway dials.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::version::{TLS12, TLS13};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use super::counterparty::{SetupError, read};
use super::issuers::Issuers;
use super::{
    CertificateFileError, ContentError, WebCertificateError, parse_certificates, private_key,
    provider, root_store, without_resumption,
};
use crate::security::key_file::read_secret;

/// Where Debian, Red Hat, SUSE and Alpine keep the host's authorities.
const HOST_AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Reads the files of one counterparty. Without `authorities`, it trusts those of the host. `own` has a
/// client certificate chain and its key.
pub fn client_config(
    authorities: Option<&Path>,
    own: Option<&Path>,
    allows_tls12: bool,
) -> Result<Arc<ClientConfig>, SetupError> {
    let of_host = || HOST_AUTHORITIES.map(Path::new).into_iter().find(|path| path.exists());
    let path = authorities.or_else(of_host).unwrap_or(Path::new(HOST_AUTHORITIES[0]));
    let (provider, versions) = (Arc::new(provider()), [&TLS13, &TLS12]);
    let verifier = read(path, |all| {
        let roots = root_store(&all)?;
        let chains = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider));
        let pinned = if authorities.is_some() { all } else { Vec::new() };
        Ok(Trusted { pinned, chains: chains.build()? })
    })?;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(if allows_tls12 { &versions[..] } else { &versions[..1] })?
        .dangerous() // rustls's name for any custom verifier
        .with_custom_certificate_verifier(Arc::new(verifier));
    let Some(path) = own else { return Ok(without_resumption(builder.with_no_client_auth())) };
    let text = read_secret(path).map_err(CertificateFileError::File);
    let text = text.map_err(WebCertificateError::File)?;
    let config = parse_certificates(&text).and_then(|chain| {
        let issuers = Issuers::new(&chain).ok_or(ContentError::Malformed)?;
        let key = private_key(&text, &issuers)?;
        let config = builder.with_client_auth_cert(chain, key).map_err(ContentError::WrongKey)?;
        Ok((config, issuers.check(SystemTime::now())))
    });
    let (config, validity) =
        config.map_err(|error| SetupError::Content { path: path.into(), error })?;
    validity.map_err(|error| WebCertificateError::Invalid { path: path.into(), error })?;
    Ok(without_resumption(config))
}

/// Accepts a chain for the server's name, or a certificate that is itself in the file. Venues often
/// hand out a self-signed one.
#[derive(Debug)]
struct Trusted {
    pinned: Vec<CertificateDer<'static>>,
    chains: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for Trusted {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(pinned) = self.pinned.iter().find(|&it| it == own) else {
            return self.chains.verify_server_cert(own, intermediates, name, ocsp, now);
        };
        let dates =
            Issuers::new(core::slice::from_ref(pinned)).ok_or(CertificateError::BadEncoding)?;
        dates.check(SystemTime::now()).map_err(|_| CertificateError::Expired)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
