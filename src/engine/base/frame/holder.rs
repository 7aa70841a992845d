//! The log record that gives a session to another client. It needs feature level 5.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::payload::GroupSetting;
use super::setting_key::SettingKey;
use crate::types::SessionId;

/// The [`GroupSetting::key`] of a [`HolderRecord`].
const SETTING_HOLDER: u32 = SettingKey::Takeover.number();

/// The client that has taken a session over. Only its commands may follow in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holder {
    /// The client's id, which is never 0.
    pub client: u64,
    /// The channel epoch with which it took the session.
    pub epoch: u64,
}

/// The payload of a [`Kind::GroupSetting`](super::Kind::GroupSetting) entry that records a takeover.
/// No command of an earlier client of the session follows it.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct HolderRecord {
    /// The value is the session id. Bit 0 of `reserved` resets the order, and bit 1 marks a name.
    setting: GroupSetting,
    client: U64,
    epoch: U64,
}

impl HolderRecord {
    #[must_use]
    pub fn new(session: SessionId, holder: Holder) -> Self {
        let (key, value) = (SETTING_HOLDER.into(), session.0.into());
        Self {
            setting: GroupSetting { key, reserved: 0.into(), value },
            client: holder.client.into(),
            epoch: holder.epoch.into(),
        }
    }

    /// Sets what [`HolderRecord::resets_order`] returns.
    #[doc(hidden)]
    #[must_use]
    pub fn with_order_reset(self, resets: bool) -> Self {
        self.with_bit(0, resets)
    }

    /// Sets what [`HolderRecord::is_named`] returns.
    #[doc(hidden)]
    #[must_use]
    pub fn with_name(self, is_named: bool) -> Self {
        self.with_bit(1, is_named)
    }

    fn with_bit(mut self, bit: u32, is_set: bool) -> Self {
        self.setting.reserved =
            (self.setting.reserved.get() & !(1 << bit) | u32::from(is_set) << bit).into();
        self
    }

    /// Whether the client has opened the session by its name, from feature level 7.
    #[doc(hidden)]
    #[must_use]
    pub fn is_named(&self) -> bool {
        self.setting.reserved.get() & 2 != 0
    }

    /// Whether a new client starts without the strict order of the last one, from feature level 6.
    #[doc(hidden)]
    #[must_use]
    pub fn resets_order(&self) -> bool {
        self.setting.reserved.get() & 1 != 0
    }

    /// Decodes the payload of a cluster setting, if it records a takeover.
    #[must_use]
    pub fn read(payload: &[u8]) -> Option<Self> {
        let (record, _) = Self::read_from_prefix(payload).ok()?;
        (record.setting.key.get() == SETTING_HOLDER && record.client() != 0).then_some(record)
    }

    /// The session that was taken over.
    #[must_use]
    pub fn session(&self) -> SessionId {
        SessionId(self.setting.value.get())
    }

    /// A number that tells the session's new client from its earlier ones.
    #[must_use]
    pub fn client(&self) -> u64 {
        self.client.get()
    }

    #[must_use]
    pub fn holder(&self) -> Holder {
        Holder { client: self.client(), epoch: self.epoch.get() }
    }
}
