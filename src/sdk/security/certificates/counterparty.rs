//! TLS for the counterparties of a FIX gateway.
//!
//! A gateway learns who has connected only from the Logon. The handshake therefore proves just that
//! the client has its certificate's key, and [`Expected::check`] decides whose certificate it is.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};

use super::chain::Chain;
use super::issuers::Issuers;
use super::{
    ContentError, TRUST_BYTES_MAX, ValidityError, WebCertificate, WebCertificateError, explain,
    parse_certificates, provider, root_store,
};
use quorate_base::text::{self, escape};

/// Why a certificate file of the gateway or of a counterparty cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error(transparent)]
    Certificate(#[from] WebCertificateError),
    #[error(transparent)]
    Tls(#[from] Error),
    #[error("{}: {error}", escape::path(.path))]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("{}: {error}", escape::path(.path))]
    Content { path: PathBuf, error: ContentError },
}

/// Why a client's certificate does not identify a counterparty.
#[derive(Debug, thiserror::Error)]
pub enum ClientRejection {
    #[error("none was presented")]
    Missing,
    #[error("the certificate is malformed")]
    Malformed,
    #[error(transparent)]
    Validity(#[from] ValidityError),
    #[error("it is not in the file client_certificate")]
    NotPinned,
    #[error("{}", describe(.0))]
    Chain(Error),
    #[error("its DNS names are {}; expected {expected}", escape::quoted(&.found.join(", ")))]
    Name { found: Vec<String>, expected: String },
}

/// Reads the gateway's certificate file. With `asks_clients`, a client may present a certificate.
pub fn server_config(
    path: &Path,
    allows_tls12: bool,
    asks_clients: bool,
) -> Result<Arc<ServerConfig>, SetupError> {
    let certificate = Arc::clone(&WebCertificate::read_valid(path)?.config.cert_resolver);
    let provider = Arc::new(provider());
    let clients: Arc<dyn ClientCertVerifier> = if asks_clients {
        Arc::new(KeyHolder(provider.signature_verification_algorithms))
    } else {
        WebPkiClientVerifier::no_client_auth()
    };
    let versions = [&TLS13, &TLS12];
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(if allows_tls12 { &versions[..] } else { &versions[..1] })?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(certificate);
    // Each connection proves again that it has the key.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// The client certificates that identify one counterparty.
pub enum Expected {
    /// Exactly one of these.
    Pinned(Vec<CertificateDer<'static>>),
    /// Any that these authorities have issued for this DNS name.
    Issued(Arc<dyn ClientCertVerifier>, String),
}

impl Expected {
    pub fn pinned(path: &Path) -> Result<Self, SetupError> {
        read(path, |all| {
            // The handshake would refuse such a certificate at every connection.
            match all.iter().find_map(|it| ParsedCertificate::try_from(it).err()) {
                Some(error) => Err(ContentError::Unsupported(describe(&error))),
                None => Ok(Self::Pinned(all)),
            }
        })
    }

    pub fn issued(authorities: &Path, name: &str) -> Result<Self, SetupError> {
        read(authorities, |all| {
            let (roots, provider) = (root_store(&all)?, Arc::new(provider()));
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build()?;
            Ok(Self::Issued(verifier, name.to_owned()))
        })
    }

    /// Checks the chain that a client has presented, whose first certificate is its own.
    pub fn check(&self, presented: &[CertificateDer<'static>]) -> Result<(), ClientRejection> {
        let (own, intermediates) = presented.split_first().ok_or(ClientRejection::Missing)?;
        match self {
            Self::Pinned(all) if all.contains(own) => {
                let dates = Issuers::new(&presented[..1]).ok_or(ClientRejection::Malformed)?;
                Ok(dates.check(SystemTime::now())?)
            }
            Self::Pinned(_) => Err(ClientRejection::NotPinned),
            Self::Issued(verifier, name) => {
                let chain = verifier.verify_client_cert(own, intermediates, UnixTime::now());
                chain.map_err(ClientRejection::Chain)?;
                // A wildcard must not stand for several counterparties.
                let names = Chain::new(own.clone(), Vec::new()).dns_names();
                if names.iter().any(|found| found.eq_ignore_ascii_case(name)) {
                    return Ok(());
                }
                Err(ClientRejection::Name { found: names, expected: name.clone() })
            }
        }
    }
}

fn describe(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "client_authority has not issued it, or an intermediate is missing".to_owned(),
        Error::InvalidCertificate(CertificateError::InvalidPurposeContext { .. }) => {
            "it lacks the extended key usage clientAuth".to_owned()
        }
        error => match explain(error) {
            text if text == "CaUsedAsEndEntity" => {
                "it is an authority's certificate, as a self-signed one usually is".to_owned()
            }
            text if text == "UnsupportedCertVersion" => {
                "the certificate is not X.509 version 3; ask for one with a subjectAltName"
                    .to_owned()
            }
            text => text,
        },
    }
}

pub(super) fn read<T>(
    path: &Path,
    make: impl FnOnce(Vec<CertificateDer<'static>>) -> Result<T, ContentError>,
) -> Result<T, SetupError> {
    let text = File::open(path).and_then(|file| text::read_to_string_lossy(file, TRUST_BYTES_MAX));
    let text = text.map_err(|error| SetupError::Unreadable { path: path.to_owned(), error })?;
    let all = parse_certificates(&text);
    all.and_then(|all| if all.is_empty() { Err(ContentError::NoCertificate) } else { make(all) })
        .map_err(|error| SetupError::Content { path: path.to_owned(), error })
}

/// Accepts a client without a certificate, or with any certificate whose key it has.
#[derive(Debug)]
struct KeyHolder(WebPkiSupportedAlgorithms);

impl ClientCertVerifier for KeyHolder {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
