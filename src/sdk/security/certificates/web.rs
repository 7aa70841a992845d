//! The file `http.certificate`: a chain and a key for browsers and scrapers, whose authorities the node does not know.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::ServerConfig;
use rustls::pki_types::ServerName;
use rustls::version::TLS13;

use super::chain::Chain;
use super::issuers::{Expiry, Issuers, ValidityError};
use super::{CertificateFileError, ContentError, parse_certificates, private_key, provider};
use crate::security::key_file::read_secret;

/// Why a file has no certificate that clients accept now.
#[derive(Debug, thiserror::Error)]
pub enum WebCertificateError {
    #[error(transparent)]
    File(#[from] CertificateFileError),
    #[error("certificate {}: {error}", .path.display())]
    Invalid { path: PathBuf, error: ValidityError },
}

pub struct WebCertificate {
    pub config: Arc<ServerConfig>,
    pub expiry: Expiry,
    issuers: Issuers,
    leaf: Chain,
}

impl WebCertificate {
    /// Also reads a certificate that clients reject, so that it cannot keep a node from starting.
    pub fn read(path: &Path) -> Result<Self, CertificateFileError> {
        let text = read_secret(path).map_err(CertificateFileError::File)?;
        Self::parse(&text).map_err(|why| CertificateFileError::Content {
            path: path.into(),
            what: why.to_string(),
        })
    }

    /// Reads a certificate that is valid now.
    pub fn read_valid(path: &Path) -> Result<Self, WebCertificateError> {
        let read = Self::read(path)?;
        let checked = read.check(SystemTime::now());
        checked
            .map(|()| read)
            .map_err(|error| WebCertificateError::Invalid { path: path.to_owned(), error })
    }

    fn parse(text: &str) -> Result<Self, ContentError> {
        let all = parse_certificates(text)?;
        let issuers = Issuers::new(&all).ok_or(ContentError::Malformed)?;
        let leaf = Chain::new(all[0].clone(), Vec::new());
        leaf.check_form()?;
        let key = private_key(text, &issuers)?;
        let config = ServerConfig::builder_with_provider(Arc::new(provider()))
            .with_protocol_versions(&[&TLS13])
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(all, key));
        let config = Arc::new(config.map_err(ContentError::WrongKey)?);
        Ok(Self { config, expiry: issuers.expiry(), issuers, leaf })
    }

    /// Fails with the reason for which clients reject the chain at `now`.
    pub fn check(&self, now: SystemTime) -> Result<(), ValidityError> {
        self.issuers.check(now)?;
        if self.leaf.excludes_servers(now) {
            return Err(ValidityError::NotForServers);
        }
        Ok(())
    }

    /// Whether the certificate is for this DNS name or IP address.
    #[must_use]
    pub fn covers(&self, host: &str) -> bool {
        ServerName::try_from(host).is_ok_and(|name| self.leaf.covers(&name))
    }

    #[must_use]
    pub fn dns_names(&self) -> Vec<String> {
        self.leaf.dns_names()
    }
}
