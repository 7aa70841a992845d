//! Which certificates of a file the first one depends on, and when that chain expires.
//!
//! A file may also hold unrelated authorities, and old and new versions of one. A chain lasts as long as its best path.

use std::time::SystemTime;

use rustls::pki_types::CertificateDer;

use super::algorithms::{self, SUPPORTED};
use super::x509::Certificate;
use super::{EXPIRY_WARNING, date};

/// Why a peer rejects a well-formed chain. `subject` is as in `Expiry::subject`.
#[cfg(feature = "http")]
#[derive(Debug, thiserror::Error)]
pub enum ValidityError {
    #[error("{subject} expired at {}", date(*.at))]
    Expired { subject: &'static str, at: SystemTime },
    #[error("{subject} is not valid before {}", date(*.at))]
    NotYetValid { subject: &'static str, at: SystemTime },
    #[error("none of the file's other certificates has issued the first one")]
    NoIssuer,
    #[error("the certificate lacks the extended key usage serverAuth")]
    NotForServers,
}

/// The first expiry in a chain.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    pub at: SystemTime,
    /// Which certificate expires, as the subject of a sentence.
    pub subject: &'static str,
}

impl Expiry {
    /// A sentence about an expiry that is past or near.
    pub fn warning(self, now: SystemTime) -> Option<String> {
        let verb = if self.at <= now { "expired" } else { "expires" };
        (self.at <= now + EXPIRY_WARNING)
            .then(|| format!("{} {verb} at {}", self.subject, date(self.at)))
    }
}

#[derive(Debug)]
pub(super) struct Issuers {
    /// The leaf is first.
    all: Vec<Certificate>,
    /// For each certificate, those that have signed it, or may have with an unsupported algorithm.
    signers: Vec<Vec<usize>>,
}

impl Issuers {
    /// `None` if the first certificate is missing or malformed.
    pub(super) fn new(file: &[CertificateDer<'_>]) -> Option<Self> {
        let mut all = vec![Certificate::parse(file.first()?)?];
        all.extend(file[1..].iter().filter_map(|der| Certificate::parse(der)));
        let signers = all.iter().map(|own| {
            let has_signed = |index: &usize| {
                let other = &all[*index];
                !own.is_root()
                    && own.issuer == other.subject
                    && own.is_signed_by(other) != Some(false)
            };
            (1..all.len()).filter(has_signed).collect()
        });
        Some(Self { signers: signers.collect(), all })
    }

    pub(super) fn leaf(&self) -> &Certificate {
        &self.all[0]
    }

    pub(super) fn expiry(&self) -> Expiry {
        let index = self.weakest(|index| self.all[index].not_after);
        Expiry { at: self.all[index].not_after, subject: self.subject(index) }
    }

    /// Checks the dates along the chain, and that any further certificates include the leaf's issuer.
    #[cfg(feature = "http")]
    pub(super) fn check(&self, now: SystemTime) -> Result<(), ValidityError> {
        let index =
            self.weakest(|at| (self.all[at].not_before..self.all[at].not_after).contains(&now));
        let (certificate, subject) = (&self.all[index], self.subject(index));
        if certificate.not_after <= now {
            Err(ValidityError::Expired { subject, at: certificate.not_after })
        } else if now < certificate.not_before {
            Err(ValidityError::NotYetValid { subject, at: certificate.not_before })
        } else if self.all.len() > 1 && self.signers[0].is_empty() && !self.leaf().is_root() {
            Err(ValidityError::NoIssuer)
        } else {
            Ok(())
        }
    }

    /// Names a signature of the chain that cannot be verified.
    pub(super) fn unsupported(&self) -> Option<String> {
        let unverifiable = |index: usize| {
            let mut signers = self.signers[index].iter().map(|signer| &self.all[*signer]);
            let first = signers.clone().next()?;
            signers.all(|signer| self.all[index].is_signed_by(signer).is_none()).then_some(first)
        };
        let index = self.weakest(|index| unverifiable(index).is_none());
        let (subject, key) = (self.subject(index), unverifiable(index)?.key_name());
        let signature = algorithms::name(&self.all[index].signature_algorithm);
        Some(format!(
            "{subject} is signed with an unsupported algorithm ({signature}, by a key of type \
             {key}); {SUPPORTED}"
        ))
    }

    /// The certificate with the lowest score, on the path where that score is highest.
    fn weakest<T: Ord + Copy>(&self, score: impl Fn(usize) -> T) -> usize {
        let mut weakest: Vec<_> = (0..self.all.len()).map(|index| (score(index), index)).collect();
        // No path is longer than the file.
        for _ in 0..self.all.len() {
            for (index, signers) in self.signers.iter().enumerate() {
                if let Some(above) = signers.iter().map(|signer| weakest[*signer]).max() {
                    weakest[index] = weakest[index].min(above);
                }
            }
        }
        weakest[0].1
    }

    fn subject(&self, index: usize) -> &'static str {
        match index {
            0 => "the certificate",
            _ if self.all[index].is_root() => "the root certificate",
            _ => "an intermediate certificate",
        }
    }
}
