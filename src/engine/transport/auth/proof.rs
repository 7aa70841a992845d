//! The handshake of an authenticated session.
//!
//! ```text
//! identity key (nodes only) -> credential secret -> proof in the hello
//!                                                -> channel key -> proof in the welcome, MAC of each datagram
//! ```
//!
//! Each arrow is a keyed hash. The hello's proof and the channel key depend on the leader's
//! single-use invitation (a challenge) and on the client's epoch, so neither side accepts a replay.

use core::fmt;

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::channel_mac::{ChannelMac, Side};
use super::identity_keys::IdentityKeys;
use super::keys::KEYS_MAX;
use crate::stream::datagram::{HelloBody, WelcomeBody};
use quorate_base::frame::identities::SessionCredential;
use quorate_base::frame::output::IdentityName;
use quorate_base::types::GroupId;

/// A keyed hash of concatenated parts. The runtime passes HMAC-SHA256. It must not allocate.
pub type KeyedHash = fn(&[u8; 32], &[&[u8]]) -> [u8; 32];

/// An identity key or the secret of a credential.
#[derive(Clone, Copy)]
pub struct Secret {
    bytes: [u8; 32],
    hash: KeyedHash,
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl Secret {
    /// Wraps random or derived bytes.
    #[must_use]
    pub const fn new(bytes: [u8; 32], hash: KeyedHash) -> Self {
        Self { bytes, hash }
    }

    /// The bytes, for a credential file.
    #[must_use]
    pub const fn expose(&self) -> [u8; 32] {
        self.bytes
    }

    /// A public number that identifies an identity key.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let hash = (self.hash)(&self.bytes, &[b"fingerprint\0"]);
        u64::from_le_bytes(core::array::from_fn(|n| hash[n]))
    }

    /// Derives the session secret of a credential from an identity key.
    #[must_use]
    pub fn session_secret(&self, group: GroupId, name: IdentityName, id: u64) -> Self {
        Self { bytes: self.derive(b"session\0", group, name, id), hash: self.hash }
    }

    /// Derives the bytes of a credential's subscription password from an identity key.
    #[must_use]
    pub fn password(&self, group: GroupId, name: IdentityName, id: u64) -> [u8; 32] {
        self.derive(b"password\0", group, name, id)
    }

    fn derive(&self, purpose: &[u8], group: GroupId, name: IdentityName, id: u64) -> [u8; 32] {
        let parts: [&[u8]; 4] =
            [purpose, &group.0.to_le_bytes(), &name.to_bytes(), &id.to_le_bytes()];
        (self.hash)(&self.bytes, &parts)
    }

    fn hello_mac(&self, hello: &HelloBody, invitation: U64) -> [u8; 16] {
        let hash = (self.hash)(&self.bytes, &[b"hello\0", hello.as_bytes(), invitation.as_bytes()]);
        core::array::from_fn(|n| hash[n])
    }

    fn channel(&self, side: Side, nonce: U64, epoch: U64, invitation: U64) -> ChannelMac {
        let parts: [&[u8]; 4] =
            [b"channel\0", nonce.as_bytes(), epoch.as_bytes(), invitation.as_bytes()];
        ChannelMac::new((self.hash)(&self.bytes, &parts), side, invitation.get())
    }
}

/// A node's identity keys, with their numbers and fingerprints.
#[derive(Clone, Copy, Debug, Default)]
pub struct Issuers([Option<(u8, u64, Secret)>; KEYS_MAX]);

impl Issuers {
    /// Computes the fingerprints.
    #[must_use]
    pub fn new(keys: &IdentityKeys, hash: KeyedHash) -> Self {
        let mut keys = keys.iter().map(|(number, bytes)| (number, Secret::new(bytes, hash)));
        Self(core::array::from_fn(|_| {
            keys.next().map(|(number, key)| (number, key.fingerprint(), key))
        }))
    }

    /// The key for new credentials.
    #[must_use]
    pub fn first(&self) -> Option<Secret> {
        self.0[0].map(|(.., key)| key)
    }

    /// The number of [`Issuers::first`] in the key file.
    #[must_use]
    pub fn first_number(&self) -> Option<u8> {
        self.0[0].map(|(number, ..)| number)
    }

    /// The number and the key with this fingerprint.
    #[must_use]
    pub fn find(&self, fingerprint: u64) -> Option<(u8, Secret)> {
        let found = self.0.iter().flatten().find(|(_, known, _)| *known == fingerprint);
        found.map(|&(number, _, key)| (number, key))
    }
}

/// Follows the [`HelloBody`] of an authenticated client, in place of its name.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct HelloProof {
    credential: SessionCredential,
    invitation: U64,
    tag: [u8; 16],
}

impl HelloProof {
    /// Decodes the bytes after a [`HelloBody`], with the name and credential id that they claim.
    /// `None`: the client is anonymous.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Option<(Self, IdentityName, u64)> {
        let (proof, _session_name) = Self::read_from_prefix(bytes).ok()?;
        let (name, id) = SessionCredential::read(proof.credential.as_bytes())?;
        Some((proof, name, id))
    }

    /// The leader's invitation that the proof answers.
    #[must_use]
    pub fn invitation(&self) -> u64 {
        self.invitation.get()
    }

    /// Returns the leader's end of the channel if the proof was made with `secret`.
    #[must_use]
    pub fn verify(&self, hello: &HelloBody, secret: &Secret) -> Option<ChannelMac> {
        let valid = equal_tags(secret.hello_mac(hello, self.invitation), self.tag);
        valid.then(|| secret.channel(Side::Leader, hello.nonce, hello.epoch, self.invitation))
    }
}

/// Compares in a time that does not depend on where the tags differ.
#[must_use]
pub fn equal_tags(first: [u8; 16], second: [u8; 16]) -> bool {
    core::hint::black_box(u128::from_le_bytes(first) ^ u128::from_le_bytes(second)) == 0
}

/// Follows the [`WelcomeBody`] for an authenticated client.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct WelcomeProof {
    /// The invitation in the hello that opened the channel. A resent hello may carry a different one.
    invitation: U64,
    tag: U64,
}

impl WelcomeProof {
    /// Proves that the leader knows the channel's key.
    #[must_use]
    pub fn new(mac: &ChannelMac, welcome: &WelcomeBody) -> Self {
        Self { invitation: mac.invitation().into(), tag: mac.welcome_mac(welcome).into() }
    }
}

/// The client's part of the handshake.
#[derive(Clone, Copy, Debug)]
pub struct Prover {
    credential: SessionCredential,
    secret: Secret,
}

impl Prover {
    /// For the credential with this name, id and session secret.
    #[must_use]
    pub fn new(name: IdentityName, id: u64, secret: Secret) -> Self {
        Self { credential: SessionCredential::new(name, id), secret }
    }

    /// The nonce of this credential's session with the name `name`.
    #[doc(hidden)]
    #[must_use]
    pub fn name_nonce(&self, name: &str) -> u64 {
        let hash = (self.secret.hash)(&self.secret.bytes, &[b"name\0", name.as_bytes()]);
        u64::from_le_bytes(core::array::from_fn(|n| hash[n]))
    }

    /// The proof for a hello.
    #[must_use]
    pub fn prove(&self, hello: &HelloBody, invitation: u64) -> HelloProof {
        let invitation = invitation.into();
        let tag = self.secret.hello_mac(hello, invitation);
        HelloProof { credential: self.credential, invitation, tag }
    }

    /// Returns the client's end of the channel if `proof`, the bytes after the welcome, is valid.
    #[must_use]
    pub fn accept(&self, welcome: &WelcomeBody, proof: &[u8]) -> Option<ChannelMac> {
        let proof = WelcomeProof::ref_from_bytes(proof).ok()?;
        let mac = self.secret.channel(Side::Client, welcome.nonce, welcome.epoch, proof.invitation);
        (mac.welcome_mac(welcome) == proof.tag.get()).then_some(mac)
    }
}
