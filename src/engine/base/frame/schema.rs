//! The log entries that record the schema of a typed service, from feature level 4.
//!
//! The schema is JSON, in parts that fit the smallest replication window. Each part is a
//! [`GroupSetting`] whose value is `total length << 32 | offset`, followed by the bytes.

use zerocopy::FromBytes;

use super::payload::GroupSetting;
use super::setting_key::SettingKey;
use crate::limits::SCHEMA_BYTES_MAX;

/// The [`GroupSetting::key`] of a part.
pub const SETTING_SCHEMA: u32 = SettingKey::Schema.number();
const PART_BYTES_MAX: usize = 1536;

/// One part of a schema.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SchemaPart<'a> {
    pub total: usize,
    pub offset: usize,
    pub bytes: &'a [u8],
}

impl<'a> SchemaPart<'a> {
    /// The part of `schema` that starts at `offset`, or `None` at its end.
    #[must_use]
    pub fn of(schema: &'a [u8], offset: usize) -> Option<Self> {
        let bytes = schema.get(offset..)?.chunks(PART_BYTES_MAX).next()?;
        Some(Self { total: schema.len(), offset, bytes })
    }

    /// The fixed part of its entry.
    #[must_use]
    pub fn setting(&self) -> GroupSetting {
        let value = ((self.total as u64) << 32 | self.offset as u64).into();
        GroupSetting { key: SETTING_SCHEMA.into(), reserved: 0.into(), value }
    }

    /// Reads the payload of a group-setting entry. Returns `None` unless it is a valid part.
    #[must_use]
    pub fn read(payload: &'a [u8]) -> Option<Self> {
        let (setting, bytes) = GroupSetting::ref_from_prefix(payload).ok()?;
        let value = setting.value.get();
        let (total, offset) = ((value >> 32) as usize, value as u32 as usize);
        let fits = !bytes.is_empty() && offset + bytes.len() <= total && total <= SCHEMA_BYTES_MAX;
        (setting.key.get() == SETTING_SCHEMA && fits).then_some(Self { total, offset, bytes })
    }

    /// Adds this part to the earlier ones, and returns whether the schema is complete. A first
    /// part replaces what an earlier leader left unfinished.
    pub fn add_to(&self, parts: &mut Vec<u8>) -> bool {
        if self.offset != parts.len() {
            parts.clear();
        }
        if self.offset == parts.len() {
            parts.extend_from_slice(self.bytes);
        }
        parts.len() == self.total
    }
}
