//! Names the algorithms of certificates, for errors. An identifier is the content of a DER `AlgorithmIdentifier`.

pub(super) const SUPPORTED: &str = "use ECDSA on P-256 or P-384 with SHA-256 or SHA-384, Ed25519, or RSA of 2048 to 4096 bits with SHA-2";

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
    let sequence = yasna::construct_der(|writer| {
        writer.write_sequence(|fields| fields.next().write_der(identifier));
    });
    let fields = super::x509::fields(&sequence).unwrap_or_default();
    let Some(oid) = fields.iter().rev().find_map(|field| super::x509::oid(field)) else {
        return "an unknown algorithm".to_owned();
    };
    let known = NAMES.iter().find(|(known, _)| *known == oid);
    known.map_or_else(|| format!("OID {oid:.64}"), |(_, name)| (*name).to_owned())
}
