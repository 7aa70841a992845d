//! The log record of commands that have missed their deadline. It needs feature level 8.

use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::payload::{CommandPrefix, GroupSetting};
use super::setting_key::SettingKey;
use super::{FrameHeader, Kind};
use crate::types::{ClientSequence, SessionId, Timestamp};

/// The [`GroupSetting::key`] of the record.
const SETTING_EXPIRY: u32 = SettingKey::Expiry.number();

/// The start of the record. A digest of each command follows it.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct ExpiryHead {
    /// The value is the deadline.
    setting: GroupSetting,
    first: CommandPrefix,
}

impl ExpiryHead {
    #[must_use]
    pub fn new(first: CommandPrefix, deadline: Timestamp) -> Self {
        let key = SETTING_EXPIRY.into();
        Self { setting: GroupSetting { key, reserved: 0.into(), value: deadline.0.into() }, first }
    }
}

/// Consecutive commands of one session that use up their numbers without reaching the service.
#[derive(Clone, Copy, Debug)]
pub struct Expiry<'a> {
    pub session: SessionId,
    pub first: ClientSequence,
    pub last: ClientSequence,
    /// The client holds every reply through this number.
    pub received_through: ClientSequence,
    pub deadline: Timestamp,
    digests: &'a [U32],
}

impl<'a> Expiry<'a> {
    /// Decodes the payload of a cluster setting, if it is such a record.
    #[must_use]
    pub fn read(payload: &'a [u8]) -> Option<Self> {
        let (head, rest) = ExpiryHead::ref_from_prefix(payload).ok()?;
        if head.setting.key.get() != SETTING_EXPIRY {
            return None;
        }
        let digests = <[U32]>::ref_from_bytes(rest).ok()?;
        let first = head.first.client_sequence.get();
        let further = digests.len().checked_sub(1)?;
        Some(Self {
            session: SessionId(head.first.session.get()),
            first: ClientSequence(first),
            last: ClientSequence(first.checked_add(further as u64)?),
            received_through: ClientSequence(head.first.received_through.get()),
            deadline: Timestamp(head.setting.value.get()),
            digests,
        })
    }

    /// Decodes a frame, if it is such a record.
    #[must_use]
    pub fn in_frame(header: &FrameHeader, payload: &'a [u8]) -> Option<Self> {
        if header.kind() == Some(Kind::GroupSetting) { Self::read(payload) } else { None }
    }

    /// The number and the digest of each command.
    pub fn commands(self) -> impl Iterator<Item = (ClientSequence, u32)> {
        let numbers = (self.first.0..=self.last.0).map(ClientSequence);
        numbers.zip(self.digests.iter().map(|digest| digest.get()))
    }
}
