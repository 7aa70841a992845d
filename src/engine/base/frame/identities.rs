//! The log records of client identities. They hold no secret.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::output::IdentityName;
use super::payload::GroupSetting;
use super::setting_key::SettingKey;

/// The [`GroupSetting::key`]s of the four changes.
const SETTING_ISSUE: u32 = SettingKey::Issue.number();
const SETTING_REVOKE: u32 = SettingKey::Revoke.number();
const SETTING_GRANT: u32 = SettingKey::Grant.number();
const SETTING_WITHDRAW: u32 = SettingKey::Withdraw.number();

/// A change of the identity table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Change {
    pub name: IdentityName,
    /// The random id of its credential; never 0. A change that names another id has no effect.
    pub id: u64,
    /// The change to this identity.
    pub action: Action,
}

/// The kinds of [`Change`]. An owner of `None` stands for all private streams.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Adds the credential.
    Issue {
        /// The fingerprint of the identity key from which its secrets are derived.
        key: u64,
        /// The id of the identity's current credential, or 0 if it has none.
        replaces: u64,
    },
    /// Removes the credential and its grants.
    Revoke,
    /// Lets the identity read this owner's private stream.
    Grant(Option<IdentityName>),
    /// Removes that grant.
    Withdraw(Option<IdentityName>),
}

/// A [`Change`] as the payload of a group setting. The operator's name follows.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct ChangeRecord {
    /// The value is the credential's id. Bit 0 of `reserved` holds the names.
    setting: GroupSetting,
    name: [u8; 32],
    owner: [u8; 32],
    key: U64,
    replaces: U64,
}

impl ChangeRecord {
    /// Sets whether the session names of the credential that the change ends are suspended. That
    /// needs feature level 8.
    #[doc(hidden)]
    #[must_use]
    pub fn with_held_names(mut self, holds: bool) -> Self {
        self.setting.reserved.set(holds.into());
        self
    }

    /// Whether the payload of a change was made [with held names](Self::with_held_names).
    #[doc(hidden)]
    #[must_use]
    pub fn holds_names(payload: &[u8]) -> bool {
        Self::ref_from_prefix(payload).is_ok_and(|(record, _)| record.setting.reserved.get() == 1)
    }
}

impl Change {
    /// Encodes the change.
    #[must_use]
    pub fn record(&self) -> ChangeRecord {
        let (setting, owner, key, replaces) = match self.action {
            Action::Issue { key, replaces } => (SETTING_ISSUE, None, key, replaces),
            Action::Revoke => (SETTING_REVOKE, None, 0, 0),
            Action::Grant(owner) => (SETTING_GRANT, owner, 0, 0),
            Action::Withdraw(owner) => (SETTING_WITHDRAW, owner, 0, 0),
        };
        ChangeRecord {
            setting: GroupSetting {
                key: setting.into(),
                reserved: 0.into(),
                value: self.id.into(),
            },
            name: self.name.to_bytes(),
            owner: owner_bytes(owner),
            key: key.into(),
            replaces: replaces.into(),
        }
    }

    /// Decodes the payload of a group setting, if it is a valid change. Also returns the operator's
    /// name.
    #[must_use]
    pub fn read(payload: &[u8]) -> Option<(Self, &[u8])> {
        let (record, who) = ChangeRecord::ref_from_prefix(payload).ok()?;
        let owner = IdentityName::from_bytes(record.owner);
        let action = match record.setting.key.get() {
            SETTING_ISSUE => {
                Action::Issue { key: record.key.get(), replaces: record.replaces.get() }
            }
            SETTING_REVOKE => Action::Revoke,
            SETTING_GRANT => Action::Grant(owner),
            SETTING_WITHDRAW => Action::Withdraw(owner),
            _ => return None,
        };
        let name = IdentityName::from_bytes(record.name)?;
        let change = Self { name, id: record.setting.value.get(), action };
        // Otherwise an invalid owner would be read as a grant of all streams.
        let expected = change.record().with_held_names(ChangeRecord::holds_names(payload));
        let canonical = expected.as_bytes() == record.as_bytes();
        (canonical && change.id != 0).then_some((change, who))
    }
}

/// The stored form of a grant's owner: zeros for all owners.
pub fn owner_bytes(owner: Option<IdentityName>) -> [u8; 32] {
    owner.map_or([0; 32], IdentityName::to_bytes)
}

/// The credential of an authenticated session. It takes the place of the client's name in a hello
/// and in a session-open entry. It is longer than any name, so an anonymous client cannot log one.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct SessionCredential {
    name: [u8; 32],
    zeros: [u8; 32],
    id: U64,
}

impl SessionCredential {
    /// Encodes a name and the id of its credential.
    #[must_use]
    pub fn new(name: IdentityName, id: u64) -> Self {
        Self { name: name.to_bytes(), zeros: [0; 32], id: id.into() }
    }

    /// Decodes the bytes after the fixed part of a session-open entry. `None`: the session is
    /// anonymous.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Option<(IdentityName, u64)> {
        let found = Self::ref_from_bytes(bytes).ok().filter(|found| found.zeros == [0; 32])?;
        Some((IdentityName::from_bytes(found.name)?, found.id.get()))
    }
}
/// What the id of a credential shares with the ids of its renewals.
#[must_use]
pub const fn lineage_of(id: u64) -> u64 {
    id >> 32
}

/// An id that renews the credential `id`. It differs from that.
#[must_use]
pub fn renewed_id(id: u64, random: u32) -> u64 {
    id ^ u64::from(random.max(1))
}
