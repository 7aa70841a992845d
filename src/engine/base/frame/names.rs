//! The log records of an operator's decisions on session names. They need feature level 8.

use core::fmt;
use core::str::FromStr;

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::controls::Who;
use super::output::IdentityName;
use super::payload::GroupSetting;
use super::setting_key::SettingKey;
use crate::types::Timestamp;

const SETTING_KEEP_NAME: u32 = SettingKey::KeepName.number();
const SETTING_END_NAME: u32 = SettingKey::EndName.number();
const SETTING_EXPIRED_NAMES: u32 = SettingKey::ExpiredNames.number();

/// What becomes of a name's last number when its session expires.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ExpiredNames {
    #[default]
    Keep = 0,
    Forget = 1,
}

impl ExpiredNames {
    /// The name of the cluster setting.
    pub const NAME: &str = "expired_names";
    const ALL: [Self; 2] = [Self::Keep, Self::Forget];

    #[must_use]
    pub fn of_value(value: u64) -> Option<Self> {
        Self::ALL.into_iter().find(|rule| *rule as u64 == value)
    }

    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Keep => "keep",
            Self::Forget => "forget",
        }
    }
}

impl fmt::Display for ExpiredNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("expired_names takes keep or forget")]
pub struct BadExpiredNames;

impl FromStr for ExpiredNames {
    type Err = BadExpiredNames;

    fn from_str(text: &str) -> Result<Self, BadExpiredNames> {
        Self::ALL.into_iter().find(|rule| rule.as_str() == text).ok_or(BadExpiredNames)
    }
}

/// A change of the table of names. Each states its own conditions, so it may be repeated or delayed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NameChange {
    /// Moves a row to `nonce`, which its name has under the identity's current `credential`.
    Keep {
        row: u64,
        identity: IdentityName,
        credential: u64,
        nonce: u64,
    },
    /// Removes a row, unless its session is open or it was used after `used`.
    End {
        row: u64,
        used: Timestamp,
    },
    SetExpired(ExpiredNames),
}

/// A [`NameChange`] as the payload of a cluster setting. The operator's name follows.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct NameRecord {
    setting: GroupSetting,
    identity: [u8; 32],
    credential: U64,
    nonce: U64,
    used: U64,
}

impl NameChange {
    #[must_use]
    pub fn record(&self) -> NameRecord {
        let mut record = NameRecord::new_zeroed();
        let (key, value) = match *self {
            Self::Keep { row, identity, credential, nonce } => {
                record.identity = identity.to_bytes();
                record.credential.set(credential);
                record.nonce.set(nonce);
                (SETTING_KEEP_NAME, row)
            }
            Self::End { row, used } => {
                record.used.set(used.0);
                (SETTING_END_NAME, row)
            }
            Self::SetExpired(rule) => (SETTING_EXPIRED_NAMES, rule as u64),
        };
        record.setting.key.set(key);
        record.setting.value.set(value);
        record
    }

    /// Decodes the payload of a cluster setting, if it is a valid change. Also returns the operator.
    #[must_use]
    pub fn read(payload: &[u8]) -> Option<(Self, Who)> {
        let (record, who) = NameRecord::ref_from_prefix(payload).ok()?;
        let value = record.setting.value.get();
        let change = match record.setting.key.get() {
            SETTING_KEEP_NAME => Self::Keep {
                row: value,
                identity: IdentityName::from_bytes(record.identity)?,
                credential: record.credential.get(),
                nonce: record.nonce.get(),
            },
            SETTING_END_NAME => Self::End { row: value, used: Timestamp(record.used.get()) },
            SETTING_EXPIRED_NAMES => Self::SetExpired(ExpiredNames::of_value(value)?),
            _ => return None,
        };
        Some((change, Who::new(who)))
    }
}

impl fmt::Display for NameChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keep { row, identity, .. } => {
                write!(f, "keeping the session name in row {row} for {identity}")
            }
            Self::End { row, .. } => write!(f, "ending the session name in row {row}"),
            Self::SetExpired(rule) => write!(f, "setting {} to {rule}", ExpiredNames::NAME),
        }
    }
}
