//! Names of output streams and client identities, and the log record that enables output streams.

use core::fmt;
use core::hash::{Hash, Hasher};
use core::str::FromStr;

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

#[doc(hidden)]
pub use super::levels::OUTPUT_LEVEL;
use super::payload::GroupSetting;
use super::setting_key::SettingKey;
use crate::limits::{IDENTITY_NAME_BYTES_MAX, PUBLIC_STREAM_NAME_BYTES_MAX};
use crate::types::Generation;

/// The [`GroupSetting::key`] of a [`LevelRecord`].
pub const SETTING_FEATURE_LEVEL: u32 = SettingKey::FeatureLevel.number();
/// The size of a stored name, which is padded with zeros.
pub const NAME_BYTES: usize = 32;

const _: () = assert!(IDENTITY_NAME_BYTES_MAX < NAME_BYTES, "`@` precedes the owner's name");

/// The entry that raises the feature level of an existing cluster. A new cluster has its level in
/// the first [`TermStart`](super::payload::TermStart) instead.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct LevelRecord {
    /// [`SETTING_FEATURE_LEVEL`] and the level.
    pub setting: GroupSetting,
    /// The current generation, which older state images do not record.
    pub generation: U64,
}

impl LevelRecord {
    /// The record that raises the level to `level` in `generation`.
    #[must_use]
    pub fn new(level: u64, generation: Generation) -> Self {
        let key = SETTING_FEATURE_LEVEL.into();
        let setting = GroupSetting { key, reserved: 0.into(), value: level.into() };
        Self { setting, generation: generation.to_u64().into() }
    }
}

/// Why a text is not a valid name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// It is not the name of a public stream.
    #[error(
        "a public stream's name has 1 to {PUBLIC_STREAM_NAME_BYTES_MAX} characters from a-z, 0-9, \
         `_` and `-`, and starts with a letter; a private stream is `@` and an identity's name"
    )]
    Stream,
    /// It is not the name of an identity.
    #[error(
        "an identity's name has 1 to {IDENTITY_NAME_BYTES_MAX} characters from a-z, 0-9, `.`, `_` \
         and `-`, and starts with a letter or digit"
    )]
    Identity,
}

/// The name of a client identity: 1 to 31 characters from `a-z`, `0-9`, `.`, `_` and `-`, starting
/// with a letter or digit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdentityName([u8; NAME_BYTES]);

/// Most names are short, and their padding tells none apart.
impl Hash for IdentityName {
    #[inline]
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for word in self.0.as_chunks().0 {
            hasher.write_u64(u64::from_le_bytes(*word));
            if word[7] == 0 {
                break;
            }
        }
    }
}

impl IdentityName {
    /// Validates a name.
    ///
    /// # Errors
    /// [`NameError::Identity`].
    #[inline]
    pub const fn parse(text: &[u8]) -> Result<Self, NameError> {
        match padded(text, IDENTITY_NAME_BYTES_MAX, true) {
            Some(bytes) if bytes[0].is_ascii_alphanumeric() => Ok(Self(bytes)),
            _ => Err(NameError::Identity),
        }
    }
}

/// The name of an output stream.
///
/// A public stream's name has 1 to 8 characters from `a-z`, `0-9`, `_` and `-`, and starts with a
/// letter. Each client identity has one private stream, written `@` and the identity's name.
///
/// ```
/// use quorate::service::StreamName;
///
/// const TRADES: StreamName = StreamName::public("trades");
/// assert_eq!("trades".parse(), Ok(TRADES));
/// assert_eq!(StreamName::private("alice".parse()?).as_str(), "@alice");
/// # Ok::<(), quorate::service::NameError>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamName([u8; NAME_BYTES]);

impl StreamName {
    /// The committed log. Clients can subscribe to it, but services cannot publish to it.
    pub const LOG: Self = Self::public("log");

    /// Every stream that a subscriber may read, except the log, in the order of the log. It is
    /// written `*`. Services cannot publish to it, and [`StreamName::parse`] does not accept it.
    pub const ALL: Self = {
        let mut bytes = [0; NAME_BYTES];
        bytes[0] = b'*';
        Self(bytes)
    };

    /// Names a public stream. Use [`StreamName::parse`] for a name that comes from outside.
    ///
    /// # Panics
    /// If the name is invalid. In a `const` item that is a compile error.
    #[must_use]
    pub const fn public(name: &str) -> Self {
        match Self::parse(name.as_bytes()) {
            Ok(stream) if !stream.is_private() => stream,
            _ => panic!("invalid name of a public stream"),
        }
    }

    /// Names the private stream of an identity.
    #[must_use]
    pub const fn private(owner: IdentityName) -> Self {
        let mut bytes = [b'@'; NAME_BYTES];
        bytes.split_at_mut(1).1.copy_from_slice(owner.0.split_at(NAME_BYTES - 1).0);
        Self(bytes)
    }

    /// Validates a name such as `trades` or `@alice`.
    ///
    /// # Errors
    /// The rule that the name breaks.
    pub const fn parse(text: &[u8]) -> Result<Self, NameError> {
        if let [b'@', owner @ ..] = text {
            return match IdentityName::parse(owner) {
                Ok(owner) => Ok(Self::private(owner)),
                Err(error) => Err(error),
            };
        }
        match padded(text, PUBLIC_STREAM_NAME_BYTES_MAX, false) {
            Some(bytes) if bytes[0].is_ascii_lowercase() => Ok(Self(bytes)),
            _ => Err(NameError::Stream),
        }
    }

    /// As [`StreamName::parse`], but also accepts `*`, which only a subscriber may name.
    ///
    /// # Errors
    /// The rule that the name breaks.
    pub const fn parse_subscribed(text: &[u8]) -> Result<Self, NameError> {
        if let b"*" = text { Ok(Self::ALL) } else { Self::parse(text) }
    }

    /// Returns whether the stream belongs to an identity.
    #[must_use]
    pub const fn is_private(&self) -> bool {
        self.0[0] == b'@'
    }

    /// Returns the identity that owns a private stream, or `None` for a public stream.
    #[must_use]
    pub fn owner(&self) -> Option<IdentityName> {
        let mut owner = [0; NAME_BYTES];
        owner[..NAME_BYTES - 1].copy_from_slice(&self.0[1..]);
        self.is_private().then_some(IdentityName(owner))
    }
}

macro_rules! name_conversions {
    ($name:ident) => {
        impl $name {
            /// Returns the name as text.
            #[inline]
            #[must_use]
            pub fn as_str(&self) -> &str {
                core::str::from_utf8(unpadded(&self.0)).expect("names are ASCII")
            }

            /// Returns the bytes of the text.
            #[doc(hidden)]
            #[inline]
            #[must_use]
            pub fn as_bytes(&self) -> &[u8] {
                unpadded(&self.0)
            }

            /// Returns the name padded with zeros, for a snapshot or a message.
            #[must_use]
            pub const fn to_bytes(self) -> [u8; NAME_BYTES] {
                self.0
            }

            /// The inverse of [`Self::to_bytes`]. Returns `None` if the bytes are not a name.
            #[inline]
            #[must_use]
            pub fn from_bytes(bytes: [u8; NAME_BYTES]) -> Option<Self> {
                Self::parse(unpadded(&bytes)).ok()
            }
        }

        impl FromStr for $name {
            type Err = NameError;

            fn from_str(text: &str) -> Result<Self, NameError> {
                Self::parse(text.as_bytes())
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self.as_str(), f)
            }
        }
    };
}

name_conversions!(IdentityName);
name_conversions!(StreamName);

/// Pads `text` with zeros, if it has at most `length_max` valid characters.
#[inline]
const fn padded(text: &[u8], length_max: usize, allow_dots: bool) -> Option<[u8; NAME_BYTES]> {
    if text.len() > length_max {
        return None;
    }
    let (mut bytes, mut at) = ([0; NAME_BYTES], 0);
    while at < text.len() {
        bytes[at] = match text[at] {
            byte @ (b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-') => byte,
            b'.' if allow_dots => b'.',
            _ => return None,
        };
        at += 1;
    }
    Some(bytes)
}

/// The bytes before the padding.
#[inline]
fn unpadded(bytes: &[u8; NAME_BYTES]) -> &[u8] {
    let (halves, _) = bytes.as_chunks();
    let [front, back] = [halves[0], halves[1]].map(u128::from_le_bytes);
    let padding = back.leading_zeros() + if back == 0 { front.leading_zeros() } else { 0 };
    &bytes[..NAME_BYTES - padding as usize / 8]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_names_round_trip() {
        let longest = format!("@{}", "x".repeat(IDENTITY_NAME_BYTES_MAX));
        for text in ["a", "commands", "l2-x_y", "@7", "@desk.fx-1", &longest] {
            let name: StreamName = text.parse().unwrap();
            assert_eq!(name.to_string(), text);
            assert_eq!(StreamName::from_bytes(name.to_bytes()), Some(name));
            let owner = name.owner();
            assert_eq!(owner.as_ref().map(IdentityName::as_str), text.strip_prefix('@'));
        }
    }

    #[test]
    fn invalid_names_are_refused() {
        for text in ["", "Trades", "9a", "a.b", "a b", "ninechars", "a\0", "é"] {
            assert_eq!(text.parse::<StreamName>(), Err(NameError::Stream), "{text:?}");
        }
        let too_long = format!("@{}", "x".repeat(IDENTITY_NAME_BYTES_MAX + 1));
        for text in ["@", "@@a", "@Alice", "@.a", &too_long] {
            assert_eq!(text.parse::<StreamName>(), Err(NameError::Identity), "{text:?}");
        }
        let mut bytes = StreamName::LOG.to_bytes();
        bytes[9] = b'x';
        assert_eq!(StreamName::from_bytes(bytes), None);
    }
}
