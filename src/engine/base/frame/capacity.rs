//! The limits that a log entry can raise, and that entry. It needs feature level 5, or 6 for timers,
//! 8 for names and events, and 11 for idempotency keys.
//!
//! A *limit* is replicated: it decides which commands and sessions are refused. A node's *room* is
//! local: it is how much memory the node has allocated. A limit can rise as far as every member's room.

use super::levels::Capability;
use super::payload::GroupSetting;
use super::setting_key::SettingKey;
use crate::limits::{
    COMMAND_BYTES_MAX, EVENT_ROOM_MAX, KEY_ROOM_MAX, NAME_ROOM_MAX, REPLY_SPACE_BYTES_MAX,
    SESSION_IN_FLIGHT_MAX, SESSIONS_MAX, TIMER_ROOM_MAX,
};

/// The index of the service's first limit.
const FIRST_OF_SERVICE: usize = 5;
/// The number of limits that a service can have.
pub const SERVICE_LIMITS_MAX: usize = 8;

/// By [`LimitId::index`].
pub const LIMIT_NAMES: [&str; LimitId::COUNT] = [
    "sessions_max",
    "session_in_flight_max",
    "reply_bytes_total",
    "session_reply_bytes",
    "command_bytes_max",
    "service_limit_0",
    "service_limit_1",
    "service_limit_2",
    "service_limit_3",
    "service_limit_4",
    "service_limit_5",
    "service_limit_6",
    "service_limit_7",
    "timers_max",
    "names_max",
    "events_max",
    "idempotency_keys_max",
];

/// The name in `[capacity]` of a limit that may be shown under its [alias](LimitId::alias).
#[must_use]
pub fn without_alias(name: &str) -> &str {
    LimitId::all().find(|id| id.alias() == Some(name)).map_or(name, |id| LIMIT_NAMES[id.index()])
}

/// A value for each limit, by [`LimitId::index`].
pub type PerLimit = [u64; LimitId::COUNT];

/// Identifies a limit of the engine or of the service.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LimitId(u8);

impl LimitId {
    pub const SESSIONS: Self = Self(0);
    pub const IN_FLIGHT: Self = Self(1);
    pub const REPLY_BYTES: Self = Self(2);
    pub const SESSION_REPLY_BYTES: Self = Self(3);
    pub const COMMAND_BYTES: Self = Self(4);
    pub const TIMERS: Self = Self(Self::COUNT_AT_LEVEL_5 as u8);
    pub const NAMES: Self = Self(Self::COUNT_AT_LEVEL_6 as u8);
    pub const EVENTS: Self = Self(Self::NAMES.0 + 1);
    pub const KEYS: Self = Self(Self::EVENTS.0 + 1);
    /// The limits of feature level 5 come first: five of the engine, and those of the service.
    pub const COUNT_AT_LEVEL_5: usize = FIRST_OF_SERVICE + SERVICE_LIMITS_MAX;
    pub const COUNT_AT_LEVEL_6: usize = Self::COUNT_AT_LEVEL_5 + 1;
    pub const COUNT: usize = Self::COUNT_AT_LEVEL_6 + 3;

    pub fn all() -> impl Iterator<Item = Self> {
        (0..Self::COUNT as u8).map(Self)
    }

    /// The limit that an entry with this [`GroupSetting::key`] raises to its value.
    #[must_use]
    pub fn of_key(key: u32) -> Option<Self> {
        Self::all().find(|id| id.key() == key)
    }

    /// The [`GroupSetting::key`] of the entry that raises it. Other records follow the first sixteen.
    pub(super) const fn key(self) -> u32 {
        match self {
            Self::KEYS => 0x1B1,
            _ => 0x170 + self.0 as u32,
        }
    }

    /// The name of an engine's limit. The log has only the number of a service's limit.
    #[must_use]
    pub const fn name(self) -> &'static str {
        LIMIT_NAMES[self.index()]
    }

    /// What the limit is called if the service has one of the same name, as older releases allowed.
    #[must_use]
    pub const fn alias(self) -> Option<&'static str> {
        match self {
            Self::NAMES => Some("engine.names_max"),
            Self::EVENTS => Some("engine.events_max"),
            _ => None,
        }
    }

    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// The argument of `Service::capacity`, if this is a limit of the service.
    #[must_use]
    pub const fn of_service(self) -> Option<usize> {
        match self.index() {
            index @ FIRST_OF_SERVICE..Self::COUNT_AT_LEVEL_5 => Some(index - FIRST_OF_SERVICE),
            _ => None,
        }
    }

    /// The feature level from which an entry raises this limit.
    #[must_use]
    pub const fn level(self) -> u64 {
        match self {
            Self::NAMES => Capability::OwnedNames.level(),
            Self::EVENTS => Capability::LargeEventQueue.level(),
            Self::KEYS => Capability::IdempotencyKeys.level(),
            Self::TIMERS => Capability::RaisedTimerLimit.level(),
            _ => Capability::RaisedLimits.level(),
        }
    }

    /// The highest value that an entry or a snapshot may have.
    #[must_use]
    pub const fn maximum(self) -> u64 {
        match self {
            Self::SESSIONS => SESSIONS_MAX as u64,
            Self::IN_FLIGHT => SESSION_IN_FLIGHT_MAX as u64,
            Self::REPLY_BYTES | Self::SESSION_REPLY_BYTES => REPLY_SPACE_BYTES_MAX as u64,
            Self::COMMAND_BYTES => COMMAND_BYTES_MAX as u64,
            Self::TIMERS => TIMER_ROOM_MAX as u64,
            Self::NAMES => NAME_ROOM_MAX as u64,
            Self::EVENTS => EVENT_ROOM_MAX as u64,
            Self::KEYS => KEY_ROOM_MAX as u64,
            _ => u64::MAX,
        }
    }

    /// The fixed part of the entry that raises this limit. The operator's name follows it.
    #[must_use]
    pub fn entry(self, value: u64) -> GroupSetting {
        let key = SettingKey::RaiseLimit(self).number();
        GroupSetting { key: key.into(), reserved: 0.into(), value: value.into() }
    }
}

/// Says how an operator gives a node room for `value` of the limit `name`.
#[must_use]
pub fn how_to_make_room(name: &str, value: u64) -> String {
    let name = without_alias(name);
    let is_of_engine = LimitId::all().any(|id| id.of_service().is_none() && id.name() == name);
    if is_of_engine || name.starts_with("book.") {
        format!("restart it with capacity.{name} = {value} or more")
    } else {
        format!("restart it with a service that has room for {value}")
    }
}
