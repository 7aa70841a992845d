//! Encrypts datagrams in the short envelope, under a shared key or the key of one credential.
//!
//! ```text
//! envelope (24 bytes) | credential id (8 bytes, only under its key) | ciphertext | tag (16 bytes)
//! ```
//!
//! The nonce is the sum of a random 128-bit salt, which a socket draws and never stores, and a counter
//! that rises with every encryption. A restart, a copied directory or a retransmission therefore repeats none.
//! Nothing allocates or makes a system call after construction.

#[cfg(test)]
mod tests;

use core::fmt;

use zerocopy::little_endian::{U16, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::suite::{Suite, SuiteKeys, TAG_BYTES, credential_secret};
use super::{Decrypted, ENVELOPE_MAGIC, OVERHEAD_BYTES, Recent, draw_salt, join};
use quorate_base::types::{GroupId, NodeId};
use quorate_transport::auth::authenticator::KeyRefusal;
use quorate_transport::auth::identity_keys::IdentityKeys;
use quorate_transport::auth::keys::{KEYS_MAX, KeyKind, Keyring};
use quorate_transport::stream::datagram::NODE_NONE;

const VERSION: u8 = 2;
/// [`Envelope::key_kind`] for the key of a credential.
const OF_CREDENTIAL: u8 = 2;
/// Where the cipher is in [`Envelope::flags`].
const SUITE_SHIFT: u8 = 3;
/// A node knows the keys of 2^14 credentials at a time.
pub(in crate::net) const PLACE_BITS: u32 = 14;
/// The bits of a [`Holder`]. Those above the place tell its successive occupants apart.
pub(in crate::net) const HOLDER_BITS: u32 = 28;

/// The clear part of a datagram. It is the associated data of the encryption, together with a credential's id.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Envelope {
    magic: [u8; 2],
    version: u8,
    /// A [`KeyKind`], or [`OF_CREDENTIAL`].
    key_kind: u8,
    /// Bits 1 and 2: the cipher that the sender offers. Bits 3 and 4: the cipher of this datagram.
    flags: u8,
    /// The id of the shared key, or of the identity key from which the credential's key is derived.
    key_id: u8,
    node: U16,
    nonce: [u8; 16],
}

/// Whether a datagram claims to have the short envelope.
#[inline]
#[must_use]
pub fn is_short(datagram: &[u8]) -> bool {
    datagram.starts_with(&[ENVELOPE_MAGIC[0], ENVELOPE_MAGIC[1], VERSION])
}

/// Names a credential whose key a [`ShortCipher`] knows. It becomes invalid when the cipher forgets that key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holder(pub(in crate::net) u32);

/// The key for a datagram.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum KeyChoice {
    /// The signing key of this kind.
    Shared(KeyKind),
    Own(Holder),
}

impl KeyChoice {
    /// The bytes that encryption adds.
    #[must_use]
    pub const fn overhead_bytes(self) -> usize {
        let id_bytes = if matches!(self, Self::Own(_)) { size_of::<U64>() } else { 0 };
        size_of::<Envelope>() + id_bytes + TAG_BYTES
    }
}

const _: () = assert!(KeyChoice::Own(Holder(0)).overhead_bytes() < OVERHEAD_BYTES);

#[derive(Clone, Copy)]
struct SharedKey {
    kind: KeyKind,
    id: u8,
    keys: SuiteKeys,
}

#[derive(Clone, Copy)]
struct OwnKey {
    credential: u64,
    issuer: u8,
    /// The upper bits of its [`Holder`].
    serial: u32,
    keys: SuiteKeys,
}

/// Encrypts and decrypts the datagrams of one socket. It is not `Clone`, because a copy would repeat nonces.
pub struct ShortCipher {
    group: GroupId,
    node: u16,
    offer: Suite,
    /// The last nonce, under any key.
    nonce: u128,
    /// The signing key of each kind comes before the others of that kind.
    shared: [Option<SharedKey>; KEYS_MAX],
    /// On a node: the keys from which those of credentials are derived.
    issuers: IdentityKeys,
    holders: Recent<OwnKey>,
    serial: u32,
    /// On a client that has only its credential's key.
    own: Option<Holder>,
}

impl fmt::Debug for ShortCipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShortCipher").field("offer", &self.offer).finish_non_exhaustive()
    }
}

impl ShortCipher {
    /// Creates the cipher of a node's or a client's socket, with a new random salt.
    #[must_use]
    pub fn new(group: GroupId, node: Option<NodeId>, keys: &Keyring) -> Self {
        Suite::prepare();
        let mut cipher = Self {
            group,
            node: node.map_or(NODE_NONE, |node| node.0),
            offer: Suite::default(),
            nonce: draw_salt(),
            shared: [None; KEYS_MAX],
            issuers: IdentityKeys::default(),
            holders: Recent::new(if node.is_some() { 1 << PLACE_BITS } else { 1 }),
            serial: 0,
            own: None,
        };
        cipher.set_keys(keys);
        cipher
    }

    /// Replaces the keys. A [`Holder`] stays valid as long as its identity key does.
    #[cold]
    pub fn set_keys(&mut self, keys: &Keyring) {
        let mut shared =
            KeyKind::ALL.into_iter().flat_map(|kind| keys.of(kind)).map(|key| SharedKey {
                kind: key.kind,
                id: key.id,
                keys: SuiteKeys::derive(&key.secret(), self.group),
            });
        self.shared = core::array::from_fn(|_| shared.next());
        let issuers =
            if keys.has_short_envelope() { *keys.identity() } else { IdentityKeys::default() };
        let before = core::mem::replace(&mut self.issuers, issuers);
        self.holders.retain(|own| {
            issuers.get(own.issuer).is_some_and(|key| Some(key) == before.get(own.issuer))
        });
        self.own = keys.credential().and_then(|credential| {
            let SharedKey { id, keys, .. } = self.shared[0].take()?;
            Some(self.remember(credential, id, keys))
        });
    }

    /// Sets [`Decrypted::offer`] for the receivers of later datagrams.
    pub const fn set_offer(&mut self, offer: Suite) {
        self.offer = offer;
    }

    /// The credential of a client that has no shared key.
    #[must_use]
    pub const fn own(&self) -> Option<Holder> {
        self.own
    }

    /// The id of a holder's credential.
    #[must_use]
    pub fn credential(&self, holder: Holder) -> Option<u64> {
        self.key_of(holder).map(|own| own.credential)
    }

    fn key_of(&self, holder: Holder) -> Option<&OwnKey> {
        let place = holder.0 as usize % (1 << PLACE_BITS);
        self.holders.get(place).filter(|own| own.serial == holder.0 >> PLACE_BITS)
    }

    fn remember(&mut self, credential: u64, issuer: u8, keys: SuiteKeys) -> Holder {
        self.serial = (self.serial + 1) % (1 << (HOLDER_BITS - PLACE_BITS));
        let place = self
            .holders
            .insert(credential, OwnKey { credential, issuer, serial: self.serial, keys });
        Holder(self.serial << PLACE_BITS | place as u32)
    }

    /// Fills `datagram` with the encryption of the concatenated `parts`, which must be
    /// [`KeyChoice::overhead_bytes`] shorter. Without that key it fills in zeros.
    pub fn encrypt<'a>(
        &mut self,
        key: KeyChoice,
        fastest: Suite,
        parts: impl IntoIterator<Item = &'a [u8]>,
        datagram: &mut [u8],
    ) {
        self.nonce = self.nonce.wrapping_add(1);
        let found = match key {
            KeyChoice::Shared(kind) => {
                let signer = self.shared.iter().flatten().find(|key| key.kind == kind);
                signer.map(|key| (kind as u8, key.id, None, &key.keys))
            }
            KeyChoice::Own(holder) => self
                .key_of(holder)
                .map(|own| (OF_CREDENTIAL, own.issuer, Some(own.credential), &own.keys)),
        };
        let Some((key_kind, key_id, credential, keys)) = found else { return datagram.fill(0) };
        let (clear, rest) = datagram.split_at_mut(key.overhead_bytes() - TAG_BYTES);
        let (text, tag) = rest.split_at_mut(rest.len() - TAG_BYTES);
        let suite = fastest.for_length(text.len());
        let envelope = Envelope {
            magic: ENVELOPE_MAGIC,
            version: VERSION,
            key_kind,
            flags: self.offer.as_offer() | (suite as u8) << SUITE_SHIFT,
            key_id,
            node: self.node.into(),
            nonce: self.nonce.to_le_bytes(),
        };
        let (front, id) = clear.split_at_mut(size_of::<Envelope>());
        front.copy_from_slice(envelope.as_bytes());
        if let Some(credential) = credential {
            id.copy_from_slice(&credential.to_le_bytes());
        }
        join(parts, text);
        tag.copy_from_slice(&keys.encrypt(suite, &envelope.nonce, clear, text));
    }

    /// Like [`ShortCipher::encrypt`], into a new buffer.
    #[must_use]
    pub fn encrypted(&mut self, key: KeyChoice, fastest: Suite, plaintext: &[u8]) -> Vec<u8> {
        let mut datagram = vec![0; plaintext.len() + key.overhead_bytes()];
        self.encrypt(key, fastest, [plaintext], &mut datagram);
        datagram
    }

    /// Authenticates a datagram and decrypts it in place.
    ///
    /// # Errors
    /// Why the datagram is not authentic. The buffer's content is then unspecified.
    pub fn decrypt(&mut self, datagram: &mut [u8]) -> Result<Decrypted, KeyRefusal> {
        let parsed = Envelope::read_from_prefix(datagram).ok().filter(|_| is_short(datagram));
        let (envelope, rest) = parsed.ok_or(KeyRefusal::WrongTag)?;
        // The fault layer may deliver one buffer twice. A second pass would destroy the plaintext.
        if envelope.key_id == 0 {
            return Err(KeyRefusal::Replayed);
        }
        let id = U64::read_from_prefix(rest).ok().filter(|_| envelope.key_kind == OF_CREDENTIAL);
        let credential = id.map(|(id, _)| id.get());
        let start = size_of::<Envelope>() + credential.map_or(0, |_| size_of::<U64>());
        let (clear, rest) = datagram.split_at_mut(start);
        let (text, tag) = rest.split_last_chunk_mut().ok_or(KeyRefusal::WrongTag)?;
        let plaintext = start..start + text.len();
        let suite = Suite::from_bits(envelope.flags >> SUITE_SHIFT);
        let mut open = |keys: &SuiteKeys| {
            keys.decrypt(suite, &envelope.nonce, clear, text, tag)
                .then_some(())
                .ok_or(KeyRefusal::WrongTag)
        };
        let (kind, holder) = if let Some(credential) = credential {
            (KeyKind::Client, Some(self.open_own(&envelope, credential, open)?))
        } else {
            let is_named =
                |key: &&SharedKey| (key.kind as u8, key.id) == (envelope.key_kind, envelope.key_id);
            let key = self.shared.iter().flatten().find(is_named).ok_or(KeyRefusal::UnknownKey)?;
            open(&key.keys)?;
            (key.kind, None)
        };
        clear[core::mem::offset_of!(Envelope, key_id)] = 0;
        let offer = Suite::offered_in(envelope.flags);
        Ok(Decrypted {
            kind,
            configured: false,
            offer,
            node: envelope.node.get(),
            holder,
            plaintext,
        })
    }

    /// A key is remembered only once it has opened a datagram, so that forgeries evict none.
    fn open_own(
        &mut self,
        envelope: &Envelope,
        credential: u64,
        open: impl FnOnce(&SuiteKeys) -> Result<(), KeyRefusal>,
    ) -> Result<Holder, KeyRefusal> {
        // Both directions have one key, so a datagram could be sent back to its sender.
        if (envelope.node.get() == NODE_NONE) == (self.node == NODE_NONE) {
            return Err(KeyRefusal::WrongTag);
        }
        let is_named = |own: &OwnKey| (own.credential, own.issuer) == (credential, envelope.key_id);
        if let Some(place) = self.holders.find(credential, is_named)
            && let Some(own) = self.holders.touch(place)
        {
            return open(&own.keys).map(|()| Holder(own.serial << PLACE_BITS | place as u32));
        }
        let issuer = self.issuers.get(envelope.key_id).ok_or(KeyRefusal::UnknownKey)?;
        let keys =
            SuiteKeys::derive(&credential_secret(&issuer, self.group, credential), self.group);
        open(&keys).map(|()| self.remember(credential, envelope.key_id, keys))
    }
}
