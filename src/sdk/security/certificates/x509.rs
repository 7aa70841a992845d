//! Reads the fields of a certificate that `webpki` does not expose. They serve reports and checks of a node's own files, and
//! never decide whether to trust a peer.

#![expect(
    clippy::redundant_closure_for_method_calls,
    reason = "the reader's lifetimes need closures"
)]

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use yasna::parse_der;

use super::{algorithms, provider};

/// The tag of the version field, which version 1 omits.
const VERSION_TAG: u8 = 0xa0;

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
}

impl Certificate {
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        let [signed, algorithm, signature] = exactly(der)?;
        let body = fields(&signed)?;
        let start = usize::from(body.first()?.first() == Some(&VERSION_TAG));
        let [_, _, issuer, validity, subject, key, ..] = &body[start..] else { return None };
        let ([not_before, not_after], [key_algorithm, key]) = (exactly(validity)?, exactly(key)?);
        Some(Self {
            subject: subject.clone(),
            issuer: issuer.clone(),
            not_before: time(&not_before)?,
            not_after: time(&not_after)?,
            signature_algorithm: content(&algorithm)?,
            signed,
            // A bit string starts with its number of unused bits.
            signature: content(&signature)?.get(1..)?.to_vec(),
            key_algorithm: content(&key_algorithm)?,
            key: content(&key)?.get(1..)?.to_vec(),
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
            && self.rsa_bits().is_none_or(|bits| (2048..=rsa_bits_max).contains(&bits))
    }

    pub(super) fn key_name(&self) -> String {
        let bits = self.rsa_bits().map(|bits| format!(" of {bits} bits"));
        algorithms::name(&self.key_algorithm) + &bits.unwrap_or_default()
    }

    fn rsa_bits(&self) -> Option<usize> {
        let [modulus, _] = exactly(&self.key)?;
        Some(8 * content(&modulus)?.iter().skip_while(|byte| **byte == 0).count())
    }
}

/// The elements of a DER sequence.
pub(super) fn fields(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    parse_der(der, |reader| reader.collect_sequence_of(|field| field.read_der())).ok()
}

fn exactly<const N: usize>(der: &[u8]) -> Option<[Vec<u8>; N]> {
    fields(der)?.try_into().ok()
}

fn content(der: &[u8]) -> Option<Vec<u8>> {
    Some(parse_der(der, |reader| reader.read_tagged_der()).ok()?.value().to_vec())
}

/// An object identifier in dotted form.
pub(super) fn oid(der: &[u8]) -> Option<String> {
    Some(parse_der(der, |reader| reader.read_oid()).ok()?.to_string())
}

fn time(der: &[u8]) -> Option<SystemTime> {
    let short = parse_der(der, |reader| Ok(*reader.read_utctime()?.datetime()));
    let long = |_| parse_der(der, |reader| Ok(*reader.read_generalized_time()?.datetime()));
    let seconds = short.or_else(long).ok()?.unix_timestamp();
    Some(UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or(0)))
}
