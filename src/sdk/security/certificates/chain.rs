//! A node's own certificate chain: which intermediates it sends, and whether peers will accept it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, Error, KeyUsage, anchor_from_trusted_cert};

use super::provider;

/// The explanation for a certificate of an unknown issuer.
pub(super) const UNKNOWN_ISSUER: &str = "not issued by a trusted authority: the certificate belongs to another cluster, the authority was replaced, or an intermediate certificate is missing";

/// A failed verification of a certificate chain.
#[derive(Debug, thiserror::Error)]
#[error("{}", describe(.error, .subject, .lacking))]
pub struct ChainError {
    #[source]
    error: Error,
    subject: &'static str,
    lacking: &'static str,
}

/// A node's certificate and the authorities in its file.
#[derive(Debug)]
pub(super) struct Chain {
    pub(super) leaf: CertificateDer<'static>,
    authorities: Vec<CertificateDer<'static>>,
}

impl Chain {
    pub(super) const fn new(
        leaf: CertificateDer<'static>,
        authorities: Vec<CertificateDer<'static>>,
    ) -> Self {
        Self { leaf, authorities }
    }

    /// What the node sends in a handshake: its certificate, then the intermediates above it.
    pub(super) fn sent(&self) -> Vec<CertificateDer<'static>> {
        let mut sent = vec![self.leaf.clone()];
        let mut next = 0;
        while let Some(certificate) = sent.get(next).cloned() {
            for issuer in self.issuers(&certificate) {
                if !is_root(issuer) && !sent.contains(issuer) {
                    sent.push(issuer.clone());
                }
            }
            next += 1;
        }
        sent
    }

    /// The authorities in the file whose subject is the issuer of `certificate`.
    fn issuers(
        &self,
        certificate: &CertificateDer<'_>,
    ) -> impl Iterator<Item = &CertificateDer<'static>> + use<'_> {
        let issuer = EndEntityCert::try_from(certificate).ok().map(|own| own.issuer().to_vec());
        self.authorities.iter().filter(move |authority| {
            let anchor = anchor_from_trusted_cert(authority);
            anchor.is_ok_and(|anchor| Some(anchor.subject.as_ref()) == issuer.as_deref())
        })
    }

    /// Checks that TLS can parse the certificate.
    #[cfg(feature = "http")]
    pub(super) fn check_form(&self) -> Result<(), ChainError> {
        let parsed = EndEntityCert::try_from(&self.leaf).map(drop);
        parsed.map_err(|error| ChainError {
            error,
            subject: "the certificate",
            lacking: SERVER_USE,
        })
    }

    #[cfg(feature = "http")]
    pub(super) fn excludes_servers(&self, now: SystemTime) -> bool {
        let verified = self.verify(&[], since_epoch(now), KeyUsage::server_auth());
        matches!(verified, Err(Error::RequiredEkuNotFoundContext(_)))
    }

    #[cfg(feature = "http")]
    pub(super) fn dns_names(&self) -> Vec<String> {
        let leaf = EndEntityCert::try_from(&self.leaf);
        leaf.map(|leaf| leaf.valid_dns_names().map(str::to_owned).collect()).unwrap_or_default()
    }

    #[cfg(feature = "http")]
    pub(super) fn covers(&self, name: &rustls::pki_types::ServerName<'_>) -> bool {
        EndEntityCert::try_from(&self.leaf)
            .is_ok_and(|leaf| leaf.verify_is_valid_for_subject_name(name).is_ok())
    }

    /// Checks what a node needs to start: an authority in the file issued the certificate, for
    /// servers. `at` is any time at which the certificate is valid.
    pub(super) fn check_issued(&self, at: SystemTime) -> Result<(), ChainError> {
        let anchors = anchors(self.authorities.iter());
        let verified = self.verify(&anchors, since_epoch(at), KeyUsage::server_auth());
        verified.map_err(|error| ChainError {
            error,
            subject: "the certificate",
            lacking: SERVER_USE,
        })
    }

    /// Checks that a peer that trusts only the root accepts the chain at `now`, in both roles.
    pub(super) fn check_usable(&self, now: SystemTime) -> Result<(), ChainError> {
        let is_top = |authority: &&CertificateDer<'static>| {
            is_root(authority) || self.issuers(authority).next().is_none()
        };
        let (now, tops) = (since_epoch(now), anchors(self.authorities.iter().filter(is_top)));
        for (usage, lacking) in
            [(KeyUsage::server_auth(), SERVER_USE), (KeyUsage::client_auth(), CLIENT_USE)]
        {
            // Without anchors, the search for an issuer is the first step that a good leaf fails.
            match self.verify_path(&[], &[], now, usage) {
                Ok(()) | Err(Error::UnknownIssuer) => {}
                Err(error) => {
                    return Err(ChainError { error, subject: "the certificate", lacking });
                }
            }
            let verified = self.verify(&tops, now, usage);
            verified.map_err(|error| ChainError {
                error,
                subject: "an intermediate certificate",
                lacking,
            })?;
        }
        Ok(())
    }

    fn verify(&self, tops: &[TrustAnchor<'_>], at: Duration, usage: KeyUsage) -> Result<(), Error> {
        self.verify_path(tops, &self.sent()[1..], at, usage)
    }

    fn verify_path(
        &self,
        anchors: &[TrustAnchor<'_>],
        intermediates: &[CertificateDer<'_>],
        at: Duration,
        usage: KeyUsage,
    ) -> Result<(), Error> {
        let algorithms = provider().signature_verification_algorithms.all;
        let (leaf, at) = (EndEntityCert::try_from(&self.leaf)?, UnixTime::since_unix_epoch(at));
        leaf.verify_for_usage(algorithms, anchors, intermediates, at, usage, None, None).map(drop)
    }
}

const SERVER_USE: &str = "is not for servers, so other nodes cannot connect to this node";
const CLIENT_USE: &str = "is for servers only, so this node cannot connect to others to catch up";

/// Explains a failed verification. `lacking` says what a missing key usage means.
fn describe(error: &Error, subject: &str, lacking: &str) -> String {
    match error {
        Error::CertExpired { not_after, .. } => {
            let at = date(system_time(*not_after));
            format!("{subject} expired at {at}; replace it and run `quorate key reload`")
        }
        Error::CertNotValidYet { time, not_before } => {
            let [now, from] = [time, not_before].map(|at| date(system_time(*at)));
            format!(
                "{subject} is not valid before {from}, and this host's clock says {now}; correct the clock or wait"
            )
        }
        Error::RequiredEkuNotFoundContext(_) => format!(
            "{subject} {lacking}; ask for one with the extended key usages serverAuth and clientAuth"
        ),
        Error::UnknownIssuer | Error::InvalidSignatureForPublicKey => UNKNOWN_ISSUER.to_owned(),
        Error::CaUsedAsEndEntity => {
            "the first certificate in the file is an authority's; put the node's own first"
                .to_owned()
        }
        Error::UnsupportedCertVersion => {
            format!("{subject} is not X.509 version 3; ask for one with a subjectAltName")
        }
        Error::InvalidCertValidity => format!("{subject} expired before it became valid"),
        error => format!("{subject} is invalid: {error}"),
    }
}

/// Whether an authority issued its own certificate. Only roots may be X.509 version 1.
fn is_root(authority: &CertificateDer<'_>) -> bool {
    let parsed = EndEntityCert::try_from(authority).ok();
    parsed.is_none_or(|parsed| parsed.subject() == parsed.issuer())
}

fn anchors<'a>(all: impl Iterator<Item = &'a CertificateDer<'static>>) -> Vec<TrustAnchor<'a>> {
    all.filter_map(|authority| anchor_from_trusted_cert(authority).ok()).collect()
}

fn since_epoch(at: SystemTime) -> Duration {
    at.duration_since(UNIX_EPOCH).unwrap_or_default()
}

pub(super) fn system_time(at: UnixTime) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(at.as_secs())
}

/// A time in RFC 3339 form.
#[must_use]
pub fn date(at: SystemTime) -> String {
    Timestamp::try_from(at).unwrap_or(Timestamp::MAX).to_string()
}
