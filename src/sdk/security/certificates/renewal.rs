//! Renews the certificate of a running node, and replaces its authority, without moving a private key.
//!
//! The last authority in a node's file is its newest. A node takes certificates only from that one, and
//! forgets the others only when it has such a certificate. A step of a second operator therefore
//! cannot remove an authority that a member needs. `rollout` orders the steps across the cluster.

use rcgen::{KeyPair, PKCS_ECDSA_P384_SHA384, SignatureAlgorithm};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::chain::Chain;
use super::{BEGIN, Credentials, END, parse_certificates};

/// The algorithm of the keys that nodes generate. A request carries only the point, so both sides must agree.
pub static KEY_ALGORITHM: &SignatureAlgorithm = &PKCS_ECDSA_P384_SHA384;
/// The most authorities in a file to which another is added.
const AUTHORITIES_MAX: usize = 16;

/// Why a node refuses to change its certificate file.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    #[error("the certificate is not valid base64")]
    NotBase64,
    #[error("the certificate file already has {AUTHORITIES_MAX} authorities")]
    TooManyAuthorities,
    #[error("the authority is not the node's newest, or has not issued its certificate")]
    NotNewestAuthority,
}

/// What a node's certificate file holds. Each number is the `fingerprint` of a certificate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Holdings {
    pub certificate: u64,
    pub authorities: Vec<u64>,
    /// The last authority has issued the node's certificate.
    pub is_from_newest: bool,
}

pub(super) fn fingerprint(der: &[u8]) -> u64 {
    u64::from_be_bytes(digest(&SHA256, der).as_ref().first_chunk().copied().unwrap_or_default())
}

impl Credentials {
    #[must_use]
    pub fn holdings(&self) -> Holdings {
        let all = parse_certificates(&self.pem).unwrap_or_default();
        let authorities = all.get(1..).unwrap_or_default();
        let newest = authorities.last().cloned().into_iter().collect();
        let direct = Chain::new(self.chain.leaf.clone(), newest);
        Holdings {
            certificate: fingerprint(&self.chain.leaf),
            authorities: authorities.iter().map(|der| fingerprint(der)).collect(),
            is_from_newest: direct.check_issued(self.issuers.leaf().not_after).is_ok(),
        }
    }
}

/// A certificate from an admin request, where it is one word of base64. Returns its PEM text and its
/// fingerprint.
pub(super) fn from_base64(word: &str) -> Result<(String, u64), RenewalError> {
    let lines: Vec<_> = word.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
    let pem = format!("{BEGIN}\n{}\n{END}\n", lines.join("\n"));
    let is_base64 = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte));
    match parse_certificates(&pem).as_deref() {
        Ok([der]) if is_base64 => Ok((pem, fingerprint(der))),
        _ => Err(RenewalError::NotBase64),
    }
}

/// The certificates of a file, each from its first line to its last.
fn sections(file: &str) -> Vec<&str> {
    let section = |(at, _): (usize, &str)| Some(&file[at..at + file[at..].find(END)? + END.len()]);
    file.match_indices(BEGIN).filter_map(section).collect()
}

/// The file of a node that also trusts `authority`.
pub fn with_authority(file: &str, own: &Holdings, authority: &str) -> Result<String, RenewalError> {
    let (pem, added) = from_base64(authority)?;
    if own.authorities.contains(&added) {
        Ok(file.to_owned())
    } else if own.authorities.len() >= AUTHORITIES_MAX {
        Err(RenewalError::TooManyAuthorities)
    } else {
        Ok(format!("{}\n{pem}", file.trim_end()))
    }
}

/// The file of a node with a new key and its certificate. The caller checks that the result is usable,
/// and that [`Holdings::is_from_newest`].
pub fn with_certificate(
    file: &str,
    key: &KeyPair,
    certificate: &str,
) -> Result<String, RenewalError> {
    let authorities: Vec<_> = sections(file).into_iter().skip(1).collect();
    Ok(format!(
        "{}{}{}\n",
        from_base64(certificate)?.0,
        key.serialize_pem(),
        authorities.join("\n")
    ))
}

/// The file of a node that trusts only the authority `kept`.
pub fn with_only(file: &str, own: &Holdings, kept: u64) -> Result<String, RenewalError> {
    if own.authorities.last() != Some(&kept) || !own.is_from_newest {
        return Err(RenewalError::NotNewestAuthority);
    }
    let all = sections(file);
    let older = all.get(1..all.len().saturating_sub(1)).unwrap_or_default();
    Ok(older.iter().fold(file.to_owned(), |text, section| text.replacen(section, "", 1)))
}
