//! Encrypts datagrams with AES-256-GCM in the long envelope, which every release reads (docs/internals/formats.md).
//! Peers that have offered AEGIS get the [`short`] envelope instead.
//!
//! ```text
//! envelope (36 bytes, authenticated) | ciphertext of the whole datagram | GCM tag (16 bytes)
//! ```
//!
//! A [`Cipher`] draws a random salt when it is created and derives its keys from that salt, so no
//! two sockets share a key, whatever files they were started from. The nonce is a counter that
//! rises with every encryption. Nothing allocates or makes a system call after construction.

mod key_cache;
mod recent;
pub mod short;
pub mod suite;
#[cfg(test)]
mod tests;

use core::fmt;
use core::ops::Range;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use self::key_cache::KeyCache;
pub(super) use self::recent::Recent;
use self::suite::Suite;
use crate::random::random_u64;
use quorate_base::types::{GroupId, Nanos, NodeId};
use quorate_transport::auth::authenticator::KeyRefusal;
use quorate_transport::auth::keys::{
    ENCRYPTION_BYTES, KEYS_MAX, Key, KeyKind, Keyring, SECRET_BYTES,
};
use quorate_transport::stream::datagram::NODE_NONE;

/// First two bytes of an encrypted datagram.
pub const ENVELOPE_MAGIC: [u8; 2] = *b"Qe";
/// Version of the envelope and of the key derivation.
pub const ENVELOPE_VERSION: u8 = 1;
/// Bytes before the ciphertext.
pub const ENVELOPE_BYTES: usize = size_of::<Envelope>();
/// Bytes that encryption adds to a datagram.
pub const OVERHEAD_BYTES: usize = ENVELOPE_BYTES + GCM_TAG_BYTES;
const GCM_TAG_BYTES: usize = 16;
const _: () = assert!(OVERHEAD_BYTES == ENCRYPTION_BYTES);

/// A key encrypts 2^22 datagrams of at most 64 KiB. That is 2^34 blocks, which is below the limit
/// of 2^34.5 that TLS 1.3 sets for one AES-GCM key.
const EPOCH_BITS: u32 = 22;

/// The sender's key file turns encryption on.
const FLAG_CONFIGURED: u8 = 1;

/// The clear part of an encrypted datagram. It is the associated data of the encryption.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct Envelope {
    /// [`ENVELOPE_MAGIC`].
    pub magic: [u8; 2],
    /// [`ENVELOPE_VERSION`].
    pub version: u8,
    /// 0 for a group key, 1 for a client key.
    pub key_kind: u8,
    /// Bit 0, on the control port: the sender's key file turns encryption on. Bits 1 and 2: the [`Suite`] that it offers.
    pub flags: u8,
    /// Id of the shared key.
    pub key_id: u8,
    /// The sending node, or 65535 for a client.
    pub node: U16,
    /// Random, per socket and process start.
    pub salt: [u8; 16],
    /// The nonce. Its upper 42 bits are the epoch, which selects the key.
    pub counter: U64,
    /// Shows that a holder of the shared key chose this salt and epoch. It only spares the receiver
    /// a key derivation for a forgery; the GCM tag authenticates the datagram.
    pub check: U32,
}

/// Whether a datagram claims to be encrypted.
#[inline]
#[must_use]
pub fn is_encrypted(datagram: &[u8]) -> bool {
    datagram.starts_with(&ENVELOPE_MAGIC)
}

/// Identifies a derived key among those of one [`KeyKind`].
#[derive(Clone, Copy, PartialEq, Eq)]
struct KeyName {
    salt: [u8; 16],
    epoch: u64,
    key_id: u8,
}

/// A key of the key file.
struct SharedKey {
    secret: [u8; SECRET_BYTES],
    /// Computes [`Envelope::check`]. It has the kind and id of the shared key, and a derived secret.
    checker: Key,
}

impl SharedKey {
    fn new(key: &Key) -> Self {
        let (secret, mut derived) = (key.secret(), [0; SECRET_BYTES]);
        let root = Salt::new(HKDF_SHA256, &[]).extract(&secret);
        root.expand(&[b"quorate check 1"], HKDF_SHA256)
            .and_then(|output| output.fill(&mut derived))
            .expect("one hash is a valid output length");
        Self { secret, checker: Key::new(key.kind, key.id, derived) }
    }

    fn check(&self, name: &KeyName) -> u32 {
        self.checker.highway_hash(&[&name.salt, &name.epoch.to_le_bytes()]) as u32
    }

    #[cold]
    fn derive(&self, group: GroupId, name: &KeyName) -> LessSafeKey {
        let info: [&[u8]; 4] = [
            b"quorate datagram 1",
            &group.0.to_le_bytes(),
            &[self.checker.kind as u8, self.checker.id],
            &name.epoch.to_le_bytes(),
        ];
        let root = Salt::new(HKDF_SHA256, &name.salt).extract(&self.secret);
        let output = root.expand(&info, &AES_256_GCM).expect("one hash is a valid output length");
        LessSafeKey::new(UnboundKey::from(output))
    }
}

/// The key that a socket encrypts with now.
struct SendingKey {
    name: KeyName,
    check: u32,
    key: LessSafeKey,
}

/// What a socket is for. It sets how many senders' keys the socket caches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Port {
    /// A node's data port.
    Data(NodeId),
    /// A node's control port.
    Control(NodeId),
    /// A client's socket.
    Client,
}

/// An authentic datagram, decrypted in place.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Decrypted {
    /// The kind of key that the sender holds.
    pub kind: KeyKind,
    /// The sender's key file turns encryption on. Only control datagrams say so.
    pub configured: bool,
    /// The fastest cipher that the sender offers.
    pub offer: Suite,
    /// The sending node, or 65535 for a client.
    pub node: u16,
    /// The place of the credential whose own key a client has used. See [`short::ShortCipher::credential`].
    pub holder: Option<short::Holder>,
    /// Where the original datagram lies in the buffer.
    pub plaintext: Range<usize>,
}

/// Encrypts and decrypts the datagrams of one socket. It is not `Clone`, because a copy would
/// repeat nonces. It does not detect replays: the counters inside the datagrams do.
pub struct Cipher {
    group: GroupId,
    node: u16,
    salt: [u8; 16],
    /// The last nonce, under any key.
    counter: u64,
    flags: u8,
    /// The signing key of each kind comes before the others of that kind.
    shared: [Option<SharedKey>; KEYS_MAX],
    /// By [`KeyKind`].
    sending: [Option<SendingKey>; 2],
    /// By [`KeyKind`], so that clients cannot evict the keys of nodes.
    receiving: [KeyCache; 2],
}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cipher").field("counter", &self.counter).finish_non_exhaustive()
    }
}

impl Cipher {
    /// Creates the cipher of a socket, with a new random salt.
    #[must_use]
    pub fn new(group: GroupId, port: Port, keys: &Keyring) -> Self {
        let (node, cached_keys) = match port {
            Port::Data(node) => (node.0, [128, 2048]),
            Port::Control(node) => (node.0, [128, 0]),
            Port::Client => (NODE_NONE, [0, 32]),
        };

        let mut cipher = Self {
            group,
            node,
            salt: draw_salt().to_le_bytes(),
            counter: 0,
            flags: 0,
            shared: Default::default(),
            sending: [None, None],
            receiving: cached_keys.map(KeyCache::new),
        };
        cipher.set_keys(keys);
        cipher
    }

    /// Replaces the shared keys, and forgets every key derived from the old ones.
    #[cold]
    pub fn set_keys(&mut self, keys: &Keyring) {
        let mut keys = KeyKind::ALL.into_iter().flat_map(|kind| keys.of(kind));
        self.shared = core::array::from_fn(|_| keys.next().map(SharedKey::new));
        self.sending = [None, None];
        self.receiving.iter_mut().for_each(KeyCache::clear);
    }

    /// Sets [`Decrypted::configured`] for the receivers of later datagrams.
    pub const fn set_configured(&mut self, configured: bool) {
        self.flags = self.flags & !FLAG_CONFIGURED | if configured { FLAG_CONFIGURED } else { 0 };
    }

    /// Sets [`Decrypted::offer`] for the receivers of later datagrams.
    pub const fn set_offer(&mut self, offer: Suite) {
        self.flags = self.flags & FLAG_CONFIGURED | offer.as_offer();
    }

    /// Fills `datagram` with the encryption of the concatenated `parts`, which must be
    /// [`OVERHEAD_BYTES`] shorter. Without a key of this kind it fills in zeros.
    pub fn encrypt(&mut self, kind: KeyKind, parts: &[&[u8]], datagram: &mut [u8]) {
        self.encrypt_pieces(kind, parts.iter().copied(), datagram);
    }

    pub(super) fn encrypt_pieces<'a>(
        &mut self,
        kind: KeyKind,
        parts: impl IntoIterator<Item = &'a [u8]>,
        datagram: &mut [u8],
    ) {
        self.counter = self.counter.checked_add(1).expect("2^64 datagrams take centuries");
        let (counter, epoch) = (self.counter, self.counter >> EPOCH_BITS);
        let sending = &mut self.sending[kind as usize];
        if sending.as_ref().is_none_or(|sending| sending.name.epoch != epoch) {
            let signer = self.shared.iter().flatten().find(|key| key.checker.kind == kind);
            *sending = signer.map(|shared| {
                let name = KeyName { salt: self.salt, epoch, key_id: shared.checker.id };
                let (check, key) = (shared.check(&name), shared.derive(self.group, &name));
                SendingKey { name, check, key }
            });
        }
        let Some(sending) = sending else { return datagram.fill(0) };
        let envelope = Envelope {
            magic: ENVELOPE_MAGIC,
            version: ENVELOPE_VERSION,
            key_kind: kind as u8,
            flags: self.flags,
            key_id: sending.name.key_id,
            node: self.node.into(),
            salt: self.salt,
            counter: counter.into(),
            check: sending.check.into(),
        };
        let (clear, rest) = datagram.split_at_mut(ENVELOPE_BYTES);
        let (text, tag) = rest.split_at_mut(rest.len() - GCM_TAG_BYTES);
        clear.copy_from_slice(envelope.as_bytes());
        join(parts, text);
        let sealed = sending.key.seal_in_place_separate_tag(nonce(counter), Aad::from(clear), text);
        tag.copy_from_slice(sealed.expect("a datagram is shorter than GCM's limit").as_ref());
    }

    /// Like [`Cipher::encrypt`], into a new buffer.
    #[must_use]
    pub fn encrypted(&mut self, kind: KeyKind, plaintext: &[u8]) -> Vec<u8> {
        let mut datagram = vec![0; plaintext.len() + OVERHEAD_BYTES];
        self.encrypt(kind, &[plaintext], &mut datagram);
        datagram
    }

    /// Authenticates a datagram and decrypts it in place. `now` is called only for a new sender.
    ///
    /// # Errors
    /// Why the datagram is not authentic. The buffer's content is then unspecified.
    pub fn decrypt(
        &mut self,
        datagram: &mut [u8],
        now: impl FnOnce() -> Nanos,
    ) -> Result<Decrypted, KeyRefusal> {
        let end = datagram.len().saturating_sub(GCM_TAG_BYTES);
        let parsed = Envelope::mut_from_prefix(datagram).ok().filter(|(envelope, _)| {
            envelope.magic == ENVELOPE_MAGIC && envelope.version == ENVELOPE_VERSION
        });
        let (envelope, text) = parsed.ok_or(KeyRefusal::WrongTag)?;
        // The fault layer may deliver one buffer twice. A second pass would destroy the plaintext.
        if envelope.key_id == 0 {
            return Err(KeyRefusal::Replayed);
        }
        let kind = KeyKind::ALL.get(usize::from(envelope.key_kind));
        let (kind, counter) = (*kind.ok_or(KeyRefusal::WrongTag)?, envelope.counter.get());
        let name =
            KeyName { salt: envelope.salt, epoch: counter >> EPOCH_BITS, key_id: envelope.key_id };
        let mut open = |key: &LessSafeKey| {
            key.open_in_place(nonce(counter), Aad::from(envelope.as_bytes()), text).is_ok()
        };
        let cache = &mut self.receiving[kind as usize];
        let is_authentic = if let Some(opens) = cache.open_cached(&name, &mut open) {
            opens
        } else {
            let is_named =
                |key: &&SharedKey| (key.checker.kind, key.checker.id) == (kind, name.key_id);
            let shared = self.shared.iter().flatten().find(is_named);
            let shared = shared.ok_or(KeyRefusal::UnknownKey)?;
            shared.check(&name) == envelope.check.get()
                && cache.open_new(now(), name, || shared.derive(self.group, &name), open)
        };
        if !is_authentic {
            return Err(KeyRefusal::WrongTag);
        }
        envelope.key_id = 0;
        let configured = envelope.flags & FLAG_CONFIGURED != 0;
        let offer = Suite::offered_in(envelope.flags);
        let node = envelope.node.get();
        Ok(Decrypted {
            kind,
            configured,
            offer,
            node,
            holder: None,
            plaintext: ENVELOPE_BYTES..end,
        })
    }
}

/// Copies `parts` into `text`, which they must fill.
fn join<'a>(parts: impl IntoIterator<Item = &'a [u8]>, text: &mut [u8]) {
    let mut end = 0;
    for part in parts {
        text[end..end + part.len()].copy_from_slice(part);
        end += part.len();
    }
    assert_eq!(end, text.len(), "the parts fill the datagram");
}

fn nonce(counter: u64) -> Nonce {
    let mut bytes = [0; 12];
    bytes[..8].copy_from_slice(&counter.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

fn draw_salt() -> u128 {
    (u128::from(random_u64()) << 64) | u128::from(random_u64())
}
