//! A cluster's shared keys, the key file format, and the MAC (*tag*) of a datagram.
//!
//! Traffic between nodes and traffic with clients use separate keys, so that a client cannot
//! impersonate a node. Each datagram carries the id of its key, so keys can be rotated while the
//! cluster runs. The first key of a kind signs, and all keys of that kind are accepted.
//!
//! The MAC has 64 bits, of `HighwayHash` or of AEGIS-128L. `docs/internals/decisions.md` gives the reasons.

use core::fmt::{self, Write};
use core::num::NonZeroU8;

use highway::{HighwayHash, HighwayHasher};

use super::aegis_mac::AegisKey;
use super::identity_keys::{IDENTITY_KEY_KIND, IdentityKeys};
use super::rotation::{Custody, Rotation};
use crate::stream::datagram::{DatagramHeader, DatagramKind, FLAG_LANE};

/// Size of the MAC at the end of a datagram.
pub const TAG_BYTES: usize = 8;
/// The most bytes that encryption adds to a datagram, in place of the MAC.
pub const ENCRYPTION_BYTES: usize = 52;
/// Most keys in a keyring, group and client keys together.
pub const KEYS_MAX: usize = 8;
/// Bytes of a secret.
pub const SECRET_BYTES: usize = 32;

/// Who shares a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum KeyKind {
    /// The nodes.
    Group,
    /// Nodes and clients.
    Client,
}

impl KeyKind {
    pub const ALL: [Self; 2] = [Self::Group, Self::Client];

    /// The kind of key that must authenticate this datagram.
    #[must_use]
    pub fn of(header: &DatagramHeader) -> Self {
        let with_clients = matches!(
            DatagramKind::from_u8(header.kind),
            Some(
                DatagramKind::Hello
                    | DatagramKind::Welcome
                    | DatagramKind::Redirect
                    | DatagramKind::Refuse
                    | DatagramKind::LocalQuery
                    | DatagramKind::LocalAnswer
            )
        );
        let is_client = with_clients || header.flags & FLAG_LANE != 0;
        if is_client { Self::Client } else { Self::Group }
    }

    /// The kind's name in a key file.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Group => "group",
            Self::Client => "client",
        }
    }
}

/// The line of a key file that turns encryption on.
const ENCRYPTION_LINE: [&str; 2] = ["encryption", "aes-256-gcm"];
/// The line that turns it off. It is a comment, so that earlier releases read the file.
const NO_ENCRYPTION_LINE: &str = "# encryption off";

/// Which datagrams are encrypted, instead of carrying a MAC.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Encryption {
    /// None.
    #[default]
    Off,
    /// Those between nodes, while a running group changes its mode. Plain ones are still accepted.
    /// A key file never has this mode.
    BetweenNodes,
    /// All. Plain ones are refused.
    Required,
}

impl Encryption {
    /// The name in `quorate status`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::BetweenNodes => "between_nodes",
            Self::Required => "on",
        }
    }
}

/// A MAC key.
#[derive(Clone)]
pub struct Key {
    /// Who shares it.
    pub kind: KeyKind,
    /// The key id, never 0.
    pub id: u8,
    secret: [u8; SECRET_BYTES],
    /// A hasher initialised with the secret, cloned for each MAC.
    hasher: HighwayHasher,
    aegis: AegisKey,
}

impl Key {
    /// Panics if `id` is 0, which means "no key" on the wire.
    #[must_use]
    pub fn new(kind: KeyKind, id: u8, secret: [u8; SECRET_BYTES]) -> Self {
        assert!(id != 0, "0 stands for no key");
        let (words, _) = secret.as_chunks::<8>();
        let words = core::array::from_fn(|n| u64::from_le_bytes(words[n]));
        let hasher = HighwayHasher::new(highway::Key(words));
        let aegis = AegisKey::derive(hasher.clone()).prepared();
        Self { kind, id, secret, hasher, aegis }
    }

    /// For deriving encryption keys, and for passing the key to another node.
    #[must_use]
    pub const fn secret(&self) -> [u8; SECRET_BYTES] {
        self.secret
    }

    /// The keyed `HighwayHash` of the concatenated `parts`. Unlike an AEGIS tag, it may serve to derive a value.
    #[must_use]
    pub fn highway_hash(&self, parts: &[&[u8]]) -> u64 {
        self.mac(false, parts.iter().copied())
    }

    /// The MAC of a datagram that consists of the concatenated `parts`.
    #[doc(hidden)]
    #[must_use]
    #[inline(always)]
    pub fn mac<'a>(&self, has_aegis: bool, parts: impl Iterator<Item = &'a [u8]>) -> u64 {
        if has_aegis {
            return self.aegis.tag([], parts);
        }
        let mut hasher = self.hasher.clone();
        for part in parts {
            hasher.append(part);
        }
        hasher.finalize64()
    }
}

impl fmt::Debug for Key {
    /// Omits the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.name(), self.id)
    }
}

/// All keys that are in use.
#[derive(Clone, Debug, Default)]
pub struct Keyring {
    keys: [Option<Key>; KEYS_MAX],
    identity: IdentityKeys,
    encryption: Encryption,
    /// The file says that encryption is off. Without either line, the feature level decides.
    declines_encryption: bool,
    /// On a node: every member reads the short envelope. No file records this.
    has_short_envelope: bool,
    /// On a client: the id of the credential to which its only key belongs.
    credential: Option<u64>,
    /// The client key that a rotation has added, and with which the nodes do not sign yet.
    next_client_key: Option<u8>,
    rotation: Option<Rotation>,
    custody: Custody,
}

/// Precedes a [`Custody`]. It is a comment, so that earlier releases read the file.
const CUSTODY: &str = "# quorate custody: ";
/// Precedes a [`Rotation`]. It is a comment, so that earlier releases read the file.
const ROTATION: &str = "# quorate rotate: ";
/// Precedes the id of the next client key. It is a comment, so that earlier releases read the file.
const NEXT_CLIENT_KEY: &str = "# next client key: ";

/// Why a key file is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyFault {
    /// A line that is not a kind, a number and a secret.
    Line,
    /// A number that is not 1 to 255.
    Number,
    /// A secret that is not 64 hexadecimal digits.
    Secret,
    /// Two keys of one kind with one number.
    Twice,
    /// More than [`KEYS_MAX`] keys.
    TooMany,
    /// No key of this kind.
    Missing(KeyKind),
}

impl fmt::Display for KeyFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line => f.write_str(
                "expected `group`, `client` or `identity`, a key number and a secret, or \
                 `encryption aes-256-gcm`",
            ),
            Self::Number => f.write_str("the key number must be from 1 to 255"),
            Self::Secret => write!(f, "the secret must be {} hexadecimal digits", 2 * SECRET_BYTES),
            Self::Twice => f.write_str("another key of this kind already has this number"),
            Self::TooMany => write!(f, "more than {KEYS_MAX} keys; remove the unused ones"),
            Self::Missing(kind) => write!(f, "no key of the kind `{}`", kind.name()),
        }
    }
}

impl Keyring {
    /// Parses a key file: one key per line, and `#` starts a comment.
    ///
    /// # Errors
    /// The number of the first invalid line, counted from 1, and the reason.
    pub fn parse(text: &str) -> Result<Self, (usize, KeyFault)> {
        let mut keys = Self::default();
        for (line, number) in text.lines().zip(1..) {
            if let Some(id) = line.trim().strip_prefix(NEXT_CLIENT_KEY) {
                keys.next_client_key = id.parse().ok();
            }
            if let Some(rotation) = line.trim().strip_prefix(ROTATION) {
                keys.rotation = Rotation::parse(rotation);
            }
            if let Some(custody) = line.trim().strip_prefix(CUSTODY) {
                keys.custody = Custody::parse(custody).unwrap_or_default();
            }
            keys.declines_encryption |= line.trim() == NO_ENCRYPTION_LINE;
            let line = line.split('#').next().unwrap_or_default().trim();
            if line.split_ascii_whitespace().eq(ENCRYPTION_LINE) {
                keys.encryption = Encryption::Required;
            } else if !line.is_empty() {
                let added = parse_key(line).and_then(|(kind, id, secret)| match kind {
                    Some(kind) => keys.add(Key::new(kind, id, secret)),
                    None => keys.identity.add(id, secret),
                });
                added.map_err(|fault| (number, fault))?;
            }
        }
        Ok(keys)
    }

    /// Adds a key after the others.
    ///
    /// # Errors
    /// [`KeyFault::Twice`] and [`KeyFault::TooMany`].
    pub fn add(&mut self, key: Key) -> Result<(), KeyFault> {
        if self.find(key.kind, key.id).is_some() {
            return Err(KeyFault::Twice);
        }
        let free = self.keys.iter_mut().find(|place| place.is_none());
        *free.ok_or(KeyFault::TooMany)? = Some(key);
        Ok(())
    }

    /// Makes a key the signing key of its kind. Returns false if there is no such key.
    pub fn put_first(&mut self, kind: KeyKind, id: u8) -> bool {
        let is_it = |key: &Key| key.kind == kind && key.id == id;
        let found = self.keys.iter().position(|place| place.as_ref().is_some_and(is_it));
        if let Some(place) = found {
            self.keys[..=place].rotate_right(1);
        }
        found.is_some()
    }

    /// Records that a rotation has added this client key.
    pub const fn set_next_client_key(&mut self, id: u8) {
        self.next_client_key = Some(id);
    }

    /// The unfinished rotation that `quorate rotate start` has begun.
    #[must_use]
    pub fn rotation(&self) -> Option<Rotation> {
        self.rotation.filter(|rotation| rotation.has_its_keys(self))
    }

    pub(super) const fn set_rotation(&mut self, rotation: Option<Rotation>) {
        self.rotation = rotation;
    }

    /// Which removed members may hold these keys.
    #[doc(hidden)]
    #[must_use]
    pub const fn custody(&self) -> Custody {
        self.custody
    }

    #[doc(hidden)]
    pub const fn set_custody(&mut self, custody: Custody) {
        self.custody = custody;
    }

    /// The same keys in the same order, with the free places at the end.
    pub(super) fn without_gaps(mut self) -> Self {
        self.keys.sort_by_key(Option::is_none);
        self
    }

    /// The text of a key file for clients. During a rotation it signs with the new key, and so
    /// stays valid when the old key is removed.
    #[must_use]
    pub fn client_text(&self) -> String {
        let mut keys = self.clone();
        if let Some(id) = self.next_client_key {
            keys.put_first(KeyKind::Client, id);
        }
        keys.text(&[KeyKind::Client])
    }

    /// Removes a key. Returns false if there is no such key.
    pub fn remove(&mut self, kind: KeyKind, id: u8) -> bool {
        let is_it = |key: &mut Key| key.kind == kind && key.id == id;
        self.keys.iter_mut().any(|place| place.take_if(is_it).is_some())
    }

    /// The key that signs.
    #[must_use]
    pub fn signer(&self, kind: KeyKind) -> Option<&Key> {
        self.of(kind).next()
    }

    #[must_use]
    pub fn find(&self, kind: KeyKind, id: u8) -> Option<&Key> {
        self.of(kind).find(|key| key.id == id)
    }

    /// The keys of a kind, starting with the signing key.
    pub fn of(&self, kind: KeyKind) -> impl Iterator<Item = &Key> {
        self.keys.iter().flatten().filter(move |key| key.kind == kind)
    }

    /// The keys from which client credentials are derived.
    #[must_use]
    pub const fn identity(&self) -> &IdentityKeys {
        &self.identity
    }

    /// Mutable access to the identity keys.
    pub const fn identity_mut(&mut self) -> &mut IdentityKeys {
        &mut self.identity
    }

    /// Whether datagrams are encrypted with these keys.
    #[must_use]
    pub const fn encryption(&self) -> Encryption {
        self.encryption
    }

    /// Changes [`Keyring::encryption`].
    pub const fn set_encryption(&mut self, encryption: Encryption) {
        self.encryption = encryption;
    }

    /// Sets the mode as an operator's choice, which the file keeps.
    pub const fn choose_encryption(&mut self, is_on: bool) {
        self.encryption = if is_on { Encryption::Required } else { Encryption::Off };
        self.declines_encryption = !is_on;
    }

    /// What the file says about encryption, if anything.
    #[must_use]
    pub const fn chosen_encryption(&self) -> Option<bool> {
        match self.encryption {
            Encryption::Off if self.declines_encryption => Some(false),
            Encryption::Off => None,
            Encryption::BetweenNodes | Encryption::Required => Some(true),
        }
    }

    /// Takes the operator's choice of encryption from another file.
    pub(super) const fn keep_encryption_of(&mut self, other: &Self) {
        self.encryption = other.encryption;
        self.declines_encryption = other.declines_encryption;
    }

    /// Whether a node may use AEGIS, and serve clients that have only their credential's key.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_short_envelope(&self) -> bool {
        self.has_short_envelope
    }

    #[doc(hidden)]
    pub const fn set_short_envelope(&mut self, is_enabled: bool) {
        self.has_short_envelope = is_enabled;
    }

    /// The keys of a client that has only the datagram key of the credential `id`. `issuer` is the
    /// number of the identity key from which the nodes derive it.
    #[doc(hidden)]
    #[must_use]
    pub fn of_credential(id: u64, issuer: NonZeroU8, secret: [u8; SECRET_BYTES]) -> Self {
        let mut keys =
            Self { credential: Some(id), encryption: Encryption::Required, ..Self::default() };
        keys.keys[0] = Some(Key::new(KeyKind::Client, issuer.get(), secret));
        keys
    }

    /// The id that [`Keyring::of_credential`] was given.
    #[doc(hidden)]
    #[must_use]
    pub const fn credential(&self) -> Option<u64> {
        self.credential
    }

    /// The text of a key file with the keys of these kinds. The identity keys go with the group keys.
    #[must_use]
    pub fn text(&self, kinds: &[KeyKind]) -> String {
        let keys = kinds.iter().flat_map(|&kind| self.of(kind));
        let identity = self.identity.iter().filter(|_| kinds.contains(&KeyKind::Group));
        let lines = keys
            .map(|key| (key.kind.name(), key.id, key.secret))
            .chain(identity.map(|(id, secret)| (IDENTITY_KEY_KIND, id, secret)));
        let mut text = String::new();
        for (kind, id, secret) in lines {
            let _ = writeln!(text, "{kind} {id} {}", hex::encode(secret));
        }
        let mut waiting = self.of(KeyKind::Client).skip(1);
        if let Some(key) = waiting.find(|key| Some(key.id) == self.next_client_key) {
            let _ = writeln!(text, "{NEXT_CLIENT_KEY}{}", key.id);
        }
        if let Some(rotation) = self.rotation().filter(|_| kinds.contains(&KeyKind::Group)) {
            let _ = writeln!(text, "{ROTATION}{rotation}");
        }
        if self.custody != Custody::default() && kinds.contains(&KeyKind::Group) {
            let _ = writeln!(text, "{CUSTODY}{}", self.custody);
        }
        if self.encryption == Encryption::Required {
            let _ = writeln!(text, "{}", ENCRYPTION_LINE.join(" "));
        } else if self.declines_encryption {
            let _ = writeln!(text, "{NO_ENCRYPTION_LINE}");
        }
        text
    }
}

/// Parses a line into kind, number and secret. An identity key has no [`KeyKind`].
fn parse_key(line: &str) -> Result<(Option<KeyKind>, u8, [u8; SECRET_BYTES]), KeyFault> {
    let mut words = line.split_ascii_whitespace();
    let (Some(kind), Some(id), Some(secret), None) =
        (words.next(), words.next(), words.next(), words.next())
    else {
        return Err(KeyFault::Line);
    };
    let known = KeyKind::ALL.into_iter().find(|known| known.name() == kind);
    if known.is_none() && kind != IDENTITY_KEY_KIND {
        return Err(KeyFault::Line);
    }
    let id = id.parse().ok().filter(|&id| id != 0).ok_or(KeyFault::Number)?;
    let mut bytes = [0; SECRET_BYTES];
    hex::decode_to_slice(secret, &mut bytes).map_err(|_| KeyFault::Secret)?;
    Ok((known, id, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(kind: KeyKind, id: u8) -> Key {
        Key::new(kind, id, [id; SECRET_BYTES])
    }

    #[test]
    fn a_key_file_reads_as_it_was_written_and_the_first_of_a_kind_signs() {
        let mut keys = Keyring::default();
        for (kind, id) in [(KeyKind::Group, 2), (KeyKind::Client, 1), (KeyKind::Group, 1)] {
            keys.add(key(kind, id)).unwrap();
        }
        let text = format!("# secret\n\n{}", keys.text(&KeyKind::ALL));
        let read = Keyring::parse(&text).unwrap();
        assert_eq!(read.text(&KeyKind::ALL), keys.text(&KeyKind::ALL));
        assert_eq!(read.signer(KeyKind::Group).map(|key| key.id), Some(2));
        assert_eq!(
            read.find(KeyKind::Group, 1).map(|key| key.highway_hash(&[])),
            Some(key(KeyKind::Group, 1).highway_hash(&[]))
        );
        assert!(read.find(KeyKind::Client, 2).is_none(), "the kinds are apart");
        assert!(!keys.text(&[KeyKind::Client]).contains("group"));
    }

    #[test]
    fn key_file_errors_report_line_and_reason() {
        let good = key(KeyKind::Group, 1);
        let mut keys = Keyring::default();
        keys.add(good).unwrap();
        let good = keys.text(&KeyKind::ALL);
        let secret = "0".repeat(2 * SECRET_BYTES);
        for (bad, fault) in [
            ("group 1".to_owned(), KeyFault::Line),
            (format!("node 1 {secret}"), KeyFault::Line),
            (format!("group 2 {secret} x"), KeyFault::Line),
            (format!("group 0 {secret}"), KeyFault::Number),
            (format!("group 256 {secret}"), KeyFault::Number),
            (format!("group 2 {secret}0"), KeyFault::Secret),
            (format!("group 2 +{}", &secret[1..]), KeyFault::Secret),
            (format!("group 1 {secret}"), KeyFault::Twice),
        ] {
            let found = Keyring::parse(&format!("{good}{bad}\n")).map(|_| ());
            assert_eq!(found, Err((2, fault)), "{bad}");
        }
        let many: Vec<_> = (1..=9).map(|id| format!("client {id} {secret}")).collect();
        let many = many.join("\n");
        assert_eq!(Keyring::parse(&many).map(|_| ()), Err((9, KeyFault::TooMany)));
    }

    #[test]
    fn encryption_line_reaches_the_client_file_and_a_misspelt_one_is_an_error() {
        let keys = Keyring::parse("encryption \t aes-256-gcm # since May\r\n").unwrap();
        assert_eq!(keys.encryption(), Encryption::Required);
        assert_eq!(keys.text(&[KeyKind::Client]), "encryption aes-256-gcm\n");
        assert_eq!(Keyring::parse("").unwrap().encryption(), Encryption::Off);
        for bad in ["encryption", "encryption on", "encryption aes-256-gcm off"] {
            assert_eq!(Keyring::parse(bad).map(|_| ()), Err((1, KeyFault::Line)), "{bad}");
        }
    }

    #[test]
    fn no_secret_is_printed() {
        let mut keys = Keyring::default();
        keys.add(Key::new(KeyKind::Group, 7, [0xCD; SECRET_BYTES])).unwrap();
        let printed = format!("{keys:?}");
        assert!(printed.contains("group 7"), "{printed}");
        assert!(!printed.contains("cd") && !printed.contains("205"), "{printed}");
    }

    /// Matches a `HighwayHash` test vector, so other implementations can compute the same MACs.
    #[test]
    fn tags_are_those_of_the_published_function() {
        let secret = core::array::from_fn(|n| n as u8);
        let key = Key::new(KeyKind::Group, 1, secret);
        assert_eq!(key.highway_hash(&[]), 0x907A_56DE_22C2_6E53);
        let bytes: Vec<u8> = (0..64).collect();
        let whole = key.highway_hash(&[&bytes]);
        for cut in 0..=64 {
            assert_eq!(
                key.highway_hash(&[&bytes[..cut], &bytes[cut..]]),
                whole,
                "however it is cut"
            );
        }
        assert_ne!(key.highway_hash(&[&bytes[1..]]), whole);
    }
}
