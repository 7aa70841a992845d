//! Names the algorithms of certificates, for errors. An identifier is the content of a DER `AlgorithmIdentifier`.

use x509_parser::asn1_rs::{Any, FromDer, Oid, Tag};

/// A peer chooses the identifier, and printing it takes quadratic time.
const OID_BYTES_MAX: usize = 32;

pub(super) const SUPPORTED: &str = "use ECDSA on P-256 or P-384 with SHA-256 or SHA-384, Ed25519, or RSA of 2048 to 4096 bits with SHA-2";

/// In the words of [`SUPPORTED`]. The library's registry has other names, and lacks most of the unsupported curves.
const NAMES: &[(&str, &str)] = &[
    ("1.2.840.10040.4.1", "DSA"),
    ("1.2.840.10045.2.1", "ECDSA with explicit curve parameters"),
    ("1.2.840.10045.3.1.7", "P-256"),
    ("1.2.840.10045.4.1", "ECDSA with SHA-1"),
    ("1.2.840.10045.4.3.1", "ECDSA with SHA-224"),
    ("1.2.840.10045.4.3.2", "ECDSA with SHA-256"),
    ("1.2.840.10045.4.3.3", "ECDSA with SHA-384"),
    ("1.2.840.10045.4.3.4", "ECDSA with SHA-512"),
    ("1.2.840.113549.1.1.1", "RSA"),
    ("1.2.840.113549.1.1.4", "RSA with MD5"),
    ("1.2.840.113549.1.1.5", "RSA with SHA-1"),
    ("1.2.840.113549.1.1.10", "RSA-PSS"),
    ("1.2.840.113549.1.1.11", "RSA with SHA-256"),
    ("1.2.840.113549.1.1.12", "RSA with SHA-384"),
    ("1.2.840.113549.1.1.13", "RSA with SHA-512"),
    ("1.2.840.113549.1.1.14", "RSA with SHA-224"),
    ("1.3.36.3.3.2.8.1.1.7", "brainpoolP256r1"),
    ("1.3.36.3.3.2.8.1.1.11", "brainpoolP384r1"),
    ("1.3.36.3.3.2.8.1.1.13", "brainpoolP512r1"),
    ("1.3.101.112", "Ed25519"),
    ("1.3.101.113", "Ed448"),
    ("1.3.132.0.10", "secp256k1"),
    ("1.3.132.0.33", "P-224"),
    ("1.3.132.0.34", "P-384"),
    ("1.3.132.0.35", "P-521"),
];

/// The algorithm's name, or that of its curve.
pub(super) fn name(identifier: &[u8]) -> String {
    let fields = core::iter::successors(Any::from_der(identifier).ok(), |(rest, _)| {
        Any::from_der(rest).ok()
    });
    let oids =
        fields.filter(|(_, field)| field.tag() == Tag::Oid && field.data.len() <= OID_BYTES_MAX);
    let Some((_, last)) = oids.last() else { return "an unknown algorithm".to_owned() };
    let oid = Oid::new(last.data.into()).to_id_string();
    let known = NAMES.iter().find(|(known, _)| *known == oid);
    known.map_or_else(|| format!("OID {oid:.64}"), |(_, name)| (*name).to_owned())
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::alg_id;

    use super::*;

    #[test]
    fn algorithm_is_named_by_its_curve_and_by_no_other_parameter() {
        assert_eq!(name(&alg_id::ECDSA_P521), "P-521");
        assert_eq!(name(&alg_id::RSA_PKCS1_SHA256), "RSA with SHA-256");
        assert_eq!(name(&alg_id::RSA_PSS_SHA256), "RSA-PSS");
        assert_eq!(name(b"\x06\x02\x2A\x03"), "OID 1.2.3");
        let long = [&[0x06, 100][..], &[0xFF; 100]].concat();
        for malformed in [&b""[..], b"\x06\x09\x2A", b"\x05\0", &long] {
            assert_eq!(name(malformed), "an unknown algorithm");
        }
    }
}
