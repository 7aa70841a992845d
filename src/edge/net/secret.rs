//! The Ed25519 secret that authenticates a location's edge. The secret stays in a file on the edge;
//! the log stores only the public key.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use quorate_handoff::ClientHello;
use quorate_io::random::random_u64;
use quorate_sdk::security::key_file::read_secret;

/// Generates a location secret and writes it to a new file with mode 0600. Returns its Ed25519
/// public key in hexadecimal, for the location's `verifier` field.
///
/// # Errors
/// The file cannot be written, or already exists.
pub fn draw_location_secret(path: &Path) -> io::Result<String> {
    let secret = LocationSecret::draw()?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let written = writeln!(file, "{}", hex::encode(secret.seed())).and_then(|()| file.sync_all());
    written.inspect_err(|_| {
        let _ = fs::remove_file(path); // a partly written secret is useless
    })?;
    Ok(hex::encode(secret.public()))
}

#[doc(hidden)]
pub fn check_location_secret(path: &Path) -> io::Result<()> {
    LocationSecret::read(path).map(drop).map_err(io::Error::other)
}

/// Selects the prefix of the signed text, so that a signature is valid for one purpose only.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SignaturePurpose {
    /// Proves that the peer of a connection is the location's edge.
    Edge,
    /// Proves that the peer of a connection is a particular client.
    Client,
    /// Makes a client's bearer token, with which nobody can open a connection.
    Panel,
    /// Certifies a client's credentials.
    Voucher,
}

impl SignaturePurpose {
    fn with(self, text: &[u8]) -> Vec<u8> {
        let purpose: &[u8] = match self {
            Self::Edge => b"quorate edge 1 ",
            Self::Client => b"quorate client 1 ",
            Self::Panel => b"quorate panel 1 ",
            Self::Voucher => b"quorate voucher 1 ",
        };
        [purpose, text].concat()
    }

    /// Verifies a signature of `text` against a public key.
    pub(crate) fn is_by(self, key: &[u8; 32], text: &[u8], signature: &[u8; 64]) -> bool {
        let verifier = UnparsedPublicKey::new(&ED25519, key);
        *key != [0; 32] && verifier.verify(&self.with(text), signature).is_ok()
    }
}

/// Whether a client's credential is signed with the location's `key` and has not expired, and its
/// proof is its own signature of `text`.
pub(super) fn is_valid_client(
    hello: &ClientHello,
    key: &[u8; 32],
    purpose: SignaturePurpose,
    text: &[u8],
) -> bool {
    hello.until_s > std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
        && SignaturePurpose::Voucher.is_by(key, &hello.vouched(), &hello.voucher)
        && purpose.is_by(&hello.key, text, &hello.proof)
}

/// The Ed25519 private key of a location's edge or of one of its clients.
pub(crate) struct LocationSecret {
    seed: [u8; 32],
    pair: Ed25519KeyPair,
}

impl LocationSecret {
    /// Reads the file that [`draw_location_secret`] wrote. Errors never quote its content.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let text = read_secret(path).map_err(|error| error.to_string())?;
        let secret = bytes(text.trim()).and_then(Self::new);
        secret.ok_or_else(|| format!("{}: not a location secret file", path.display()))
    }

    pub(crate) fn new(seed: [u8; 32]) -> Option<Self> {
        Some(Self { seed, pair: Ed25519KeyPair::from_seed_unchecked(&seed).ok()? })
    }

    /// Generates a random secret.
    pub(crate) fn draw() -> io::Result<Self> {
        Self::new(random_bytes()?).ok_or_else(|| io::Error::other("invalid Ed25519 seed"))
    }

    pub(crate) const fn seed(&self) -> &[u8; 32] {
        &self.seed
    }

    /// The public key.
    pub(crate) fn public(&self) -> [u8; 32] {
        let mut key = [0; 32];
        key.copy_from_slice(self.pair.public_key().as_ref());
        key
    }

    pub(crate) fn sign(&self, what: SignaturePurpose, text: &[u8]) -> [u8; 64] {
        let mut signature = [0; 64];
        signature.copy_from_slice(self.pair.sign(&what.with(text)).as_ref());
        signature
    }
}

pub(crate) fn bytes(digits: &str) -> Option<[u8; 32]> {
    hex::decode(digits).ok()?.try_into().ok()
}

/// Random bytes from the operating system.
pub(crate) fn random_bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::getrandom(&mut bytes)?;
    Ok(bytes)
}

/// A random non-zero ID for a command or task.
pub fn random_id() -> u64 {
    random_u64() | 1
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use quorate_io::disk::test_directory::TestDirectory;

    #[test]
    fn a_secret_stays_in_its_file_and_the_verifier_checks_what_it_signs() {
        let folder = TestDirectory::new("location-secret");
        let path = folder.path().join("london.secret");
        let verifier = draw_location_secret(&path).expect("a new file");
        let secret = fs::read_to_string(&path).expect("it is there");
        let mode = fs::metadata(&path).expect("it is there").permissions().mode();
        assert_eq!((secret.trim().len(), verifier.len(), mode & 0o777), (64, 64, 0o600));
        assert_ne!(secret.trim(), verifier);
        let key = bytes(&verifier).expect("a key");
        let read = LocationSecret::read(&path).expect("a secret");
        let proof = read.sign(SignaturePurpose::Edge, &[1; 32]);
        assert!(SignaturePurpose::Edge.is_by(&key, &[1; 32], &proof));
        assert!(
            !SignaturePurpose::Edge.is_by(&key, &[2; 32], &proof),
            "e29: of another connection"
        );
        assert!(!SignaturePurpose::Voucher.is_by(&key, &[1; 32], &proof), "for something else");
        assert!(
            !SignaturePurpose::Edge.is_by(&[0; 32], &[1; 32], &proof),
            "a location without a secret"
        );
        let again = draw_location_secret(&path).expect_err("a secret is never replaced");
        assert_eq!(again.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(&path).expect("it is there"), secret);
    }
}
