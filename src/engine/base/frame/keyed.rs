//! The idempotency key of a command, and the record that lets keys expire. Both need feature level 11.
//!
//! A keyed command is a batch whose last item is a [`KeyItem`], so every reader of the log sees its commands.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::payload::{GroupSetting, all_batch_items};
use super::setting_key::SettingKey;
use crate::types::Timestamp;

/// Random bytes, with which no command begins by chance.
const MAGIC: [u8; 16] = *b"\xFF\xFF\xFF\xFF\xFF\xFFkey\x9C\x4E\xD1\x27\xB8\x63\xE5";
/// The size of a [`KeyItem`] with the length that precedes it.
pub const FRAMED_BYTES: usize = size_of::<u32>() + size_of::<KeyItem>();

/// The 128-bit hash of a caller's key.
pub type KeyHash = [u8; 16];
/// In a batch without commands, this key lets the session's name end once it has been unused for a key's lifetime.
pub const NAME_LEASE: KeyHash = [0; 16];

/// The last item of a keyed batch, or of the reply to its repeat.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct KeyItem {
    magic: [u8; 16],
    pub key: KeyHash,
    /// In a command, its deadline or 0. In a reply, the entry that applied the command.
    pub word: U64,
}

impl KeyItem {
    #[must_use]
    pub fn new(key: KeyHash, word: u64) -> Self {
        Self { magic: MAGIC, key, word: word.into() }
    }

    #[must_use]
    pub fn deadline(&self) -> Option<Timestamp> {
        Some(Timestamp(self.word.get())).filter(|deadline| deadline.0 > 0)
    }

    /// Splits a batch into its other items and its key, if it has one.
    #[inline]
    #[must_use]
    pub fn split(batch: &[u8]) -> Option<(&[u8], &Self)> {
        let (before, item) = Self::ref_from_suffix(batch).ok()?;
        let others = before.strip_suffix(&(size_of::<Self>() as u32).to_le_bytes())?;
        // Otherwise these bytes are only the end of a command.
        let is_item = item.magic == MAGIC && all_batch_items(others).all(|other| other.is_ok());
        is_item.then_some((others, item))
    }
}

/// The record that advances the keys' clock, and removes some of those that are older than `lifetime_ns`.
#[must_use]
pub fn expiry_record(lifetime_ns: u64) -> GroupSetting {
    let key = SettingKey::ExpireKeys.number();
    GroupSetting { key: key.into(), reserved: 0.into(), value: lifetime_ns.into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::payload::batch_items;

    fn framed(item: &[u8]) -> Vec<u8> {
        [&(item.len() as u32).to_le_bytes(), item].concat()
    }

    #[test]
    fn key_is_no_command_and_no_command_is_a_key() {
        let key = framed(KeyItem::new([7; 16], 9).as_bytes());
        let batch = [framed(b"pay"), key.clone()].concat();
        let (others, item) = KeyItem::split(&batch).unwrap();
        assert_eq!((others, item.key, item.deadline()), (&batch[..7], [7; 16], Some(Timestamp(9))));
        assert_eq!(batch_items(&batch).collect::<Vec<_>>(), [Ok(&b"pay"[..])]);

        assert!(KeyItem::split(&framed(&key)).is_none(), "a command that ends like a key");
        assert!(KeyItem::split(&framed(&[0; size_of::<KeyItem>()])).is_none());
    }
}
