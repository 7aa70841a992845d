//! Reads the fields of a certificate that `webpki` does not expose. They serve reports and checks of a node's own files, and
//! never decide whether to trust a peer.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use x509_parser::asn1_rs::ToDer;
use x509_parser::public_key::PublicKey;
use x509_parser::time::ASN1Time;
use x509_parser::x509::AlgorithmIdentifier;

use super::{algorithms, provider};

#[derive(Debug)]
pub(super) struct Certificate {
    pub(super) subject: Vec<u8>,
    pub(super) issuer: Vec<u8>,
    #[cfg_attr(not(feature = "http"), allow(dead_code))]
    pub(super) not_before: SystemTime,
    pub(super) not_after: SystemTime,
    pub(super) signature_algorithm: Vec<u8>,
    signed: Vec<u8>,
    signature: Vec<u8>,
    key_algorithm: Vec<u8>,
    key: Vec<u8>,
    rsa_bits: Option<usize>,
}

impl Certificate {
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let key = parsed.public_key();
        let rsa_bits = match key.parsed() {
            Ok(PublicKey::RSA(rsa)) => {
                Some(8 * rsa.modulus.iter().skip_while(|byte| **byte == 0).count())
            }
            _ => None,
        };
        Some(Self {
            subject: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
            not_before: time(parsed.validity().not_before),
            not_after: time(parsed.validity().not_after),
            signature_algorithm: identifier(&parsed.signature_algorithm)?,
            signed: parsed.tbs_certificate.as_ref().to_vec(),
            signature: parsed.signature_value.data.to_vec(),
            key_algorithm: identifier(&key.algorithm)?,
            key: key.subject_public_key.data.to_vec(),
            rsa_bits,
        })
    }

    pub(super) fn is_root(&self) -> bool {
        self.subject == self.issuer
    }

    /// `None` if an algorithm is unsupported.
    pub(super) fn is_signed_by(&self, issuer: &Self) -> Option<bool> {
        let all = provider().signature_verification_algorithms.all.iter();
        let mut all =
            all.filter(|one| *one.signature_alg_id() == *self.signature_algorithm).peekable();
        if all.peek().is_none() || !issuer.has_supported_key(8192) {
            return None;
        }
        Some(
            all.any(|one| one.verify_signature(&issuer.key, &self.signed, &self.signature).is_ok()),
        )
    }

    pub(super) fn has_supported_key(&self, rsa_bits_max: usize) -> bool {
        let mut all = provider().signature_verification_algorithms.all.iter();
        all.any(|one| *one.public_key_alg_id() == *self.key_algorithm)
            && self.rsa_bits.is_none_or(|bits| (2048..=rsa_bits_max).contains(&bits))
    }

    pub(super) fn key_name(&self) -> String {
        let bits = self.rsa_bits.map(|bits| format!(" of {bits} bits"));
        algorithms::name(&self.key_algorithm) + &bits.unwrap_or_default()
    }
}

/// An algorithm as `rustls` identifies it: the content of the DER sequence.
fn identifier(algorithm: &AlgorithmIdentifier<'_>) -> Option<Vec<u8>> {
    let mut content = algorithm.algorithm.to_der_vec().ok()?;
    if let Some(parameters) = &algorithm.parameters {
        content.extend(parameters.to_der_vec().ok()?);
    }
    Some(content)
}

fn time(time: ASN1Time) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(time.timestamp().try_into().unwrap_or(0))
}
