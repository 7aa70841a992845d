//! The log record with an operator's decision on held calls. It needs feature level 7.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::controls::Who;
use super::payload::GroupSetting;
use super::setting_key::SettingKey;

const SETTING_RELEASE: u32 = SettingKey::ReleaseCalls.number();
const SETTING_DROP: u32 = SettingKey::DropCalls.number();
const SETTING_END_HOLD: u32 = SettingKey::EndHold.number();

/// What happens to held calls. `first` and `last` are event numbers, and both are included.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    Release {
        first: u64,
        last: u64,
    },
    /// Finishes the events without a call and without an outcome.
    Drop {
        first: u64,
        last: u64,
    },
    /// Releases all calls, and holds no later one.
    EndHold,
}

/// The fixed part of the entry. The operator's name follows it.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct DecisionRecord {
    /// The value is the first event number.
    setting: GroupSetting,
    last: U64,
}

impl Decision {
    /// The numbers of the events that it covers.
    #[must_use]
    pub const fn numbers(self) -> core::ops::RangeInclusive<u64> {
        match self {
            Self::Release { first, last } | Self::Drop { first, last } => first..=last,
            Self::EndHold => 1..=u64::MAX,
        }
    }

    #[must_use]
    pub fn record(self) -> DecisionRecord {
        let key = match self {
            Self::Release { .. } => SETTING_RELEASE,
            Self::Drop { .. } => SETTING_DROP,
            Self::EndHold => SETTING_END_HOLD,
        };
        let (first, last) = self.numbers().into_inner();
        let setting = GroupSetting { key: key.into(), reserved: 0.into(), value: first.into() };
        DecisionRecord { setting, last: last.into() }
    }

    /// Decodes the payload of a cluster setting, if it is such a record.
    #[must_use]
    pub fn read(payload: &[u8]) -> Option<(Self, Who)> {
        let (record, who) = DecisionRecord::ref_from_prefix(payload).ok()?;
        let first = record.setting.value.get();
        let last = record.last.get();
        let decision = match record.setting.key.get() {
            SETTING_RELEASE => Self::Release { first, last },
            SETTING_DROP => Self::Drop { first, last },
            SETTING_END_HOLD => Self::EndHold,
            _ => return None,
        };
        Some((decision, Who::new(who)))
    }
}

impl core::fmt::Display for Decision {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Release { first, last } => write!(f, "release {first}-{last}"),
            Self::Drop { first, last } => write!(f, "drop {first}-{last}"),
            Self::EndHold => f.write_str("release --all"),
        }
    }
}
