//! The controls of a whole group, whose values are entries of its log: which there are, and who set them.

use core::fmt;

use zerocopy::little_endian::{U32, U64};

use super::payload::GroupSetting;
use crate::limits::WHO_BYTES_MAX;
use crate::types::{Sequence, Timestamp};

/// A control whose value all nodes share. Its number is the key in its entries.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u32)]
pub enum GroupControl {
    /// How far an entry must have come before it counts: leader's rung | followers' rung << 8; 0 memory, 1 disk.
    Durability = 1,
    /// Whether a node of higher priority takes the lead over once it has caught up: 0 manual, 1 automatic.
    Takeover = 2,
    /// How long the first election of a group that starts waits for all voters, ms.
    StartWait = 3,
}

impl GroupControl {
    /// All of them, in the order of their keys.
    pub const ALL: [Self; Self::COUNT] = [Self::Durability, Self::Takeover, Self::StartWait];
    /// How many there are.
    pub const COUNT: usize = 3;

    /// The one with this key.
    #[must_use]
    pub fn of_key(key: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|control| control.key() == key)
    }

    #[must_use]
    pub const fn key(self) -> u32 {
        self as u32
    }

    /// Its place in [`GroupControl::ALL`].
    #[must_use]
    pub const fn index(self) -> usize {
        self as usize - 1
    }

    /// What holds as long as no entry says otherwise. Durability is what the group was founded with: the configuration has it.
    #[must_use]
    pub const fn unset(self) -> u64 {
        match self {
            Self::Durability | Self::Takeover => 0,
            Self::StartWait => 5_000,
        }
    }

    /// The fixed part of the entry that gives it this value; the name of who wants it follows.
    #[must_use]
    pub fn entry(self, value: u64) -> GroupSetting {
        GroupSetting { key: U32::new(self.key()), reserved: U32::new(0), value: U64::new(value) }
    }
}

/// A person's name, as the host knows it; empty: nobody asked for it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Who([u8; WHO_BYTES_MAX]);

impl Who {
    /// From text, or from an entry; what is longer is cut.
    #[must_use]
    pub fn new(name: &[u8]) -> Self {
        let mut who = Self::default();
        let length = name.len().min(WHO_BYTES_MAX);
        who.0[..length].copy_from_slice(&name[..length]);
        who
    }

    /// As in an entry: no zeros behind it.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        let length = self.0.iter().position(|byte| *byte == 0).unwrap_or(WHO_BYTES_MAX);
        &self.0[..length]
    }

    /// All of it, as words of a state's image.
    #[must_use]
    pub fn words(&self) -> [u64; WHO_BYTES_MAX / 8] {
        core::array::from_fn(|n| {
            u64::from_le_bytes(core::array::from_fn(|byte| self.0[8 * n + byte]))
        })
    }

    /// What [`Who::words`] gave.
    #[must_use]
    pub fn of_words(words: [u64; WHO_BYTES_MAX / 8]) -> Self {
        Self(core::array::from_fn(|byte| words[byte / 8].to_le_bytes()[byte % 8]))
    }
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for chunk in self.bytes().utf8_chunks() {
            write!(f, "{}", chunk.valid())?;
            if !chunk.invalid().is_empty() {
                write!(f, "{}", char::REPLACEMENT_CHARACTER)?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", format_args!("{self}"))
    }
}

/// A value that an entry gave a control.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct InForce {
    /// See [`GroupControl`].
    pub value: u64,
    /// Who wanted it.
    pub by: Who,
    pub sequence: Sequence,
    /// When, in cluster time.
    pub time: Timestamp,
}

impl InForce {
    /// Whether somebody has asked for the value.
    #[must_use]
    pub fn is_chosen(&self) -> bool {
        !self.by.bytes().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_places_belong_together() {
        for (index, control) in GroupControl::ALL.into_iter().enumerate() {
            assert_eq!(control.index(), index);
            assert_eq!(GroupControl::of_key(control.key()), Some(control));
        }
        assert_eq!((GroupControl::of_key(0), GroupControl::of_key(99)), (None, None));
    }

    #[test]
    fn a_name_survives_entry_and_image_and_is_never_too_long() {
        for name in ["", "alice", "Zoë", &"x".repeat(WHO_BYTES_MAX)] {
            let who = Who::new(name.as_bytes());
            assert_eq!(who.to_string(), name);
            assert_eq!(Who::new(who.bytes()), who);
            assert_eq!(Who::of_words(who.words()), who);
        }
        assert_eq!(Who::new(&[b'y'; 99]).bytes().len(), WHO_BYTES_MAX);
        assert_eq!(Who::new(b"a\xFFb").to_string(), "a\u{FFFD}b");
    }
}
