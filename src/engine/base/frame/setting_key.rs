//! The records that share [`Kind::GroupSetting`](super::Kind::GroupSetting).
//!
//! Log readers match on the kind, so a new record gets a key here instead of a kind of its own.
//! `docs/internals/formats.md` has the layouts.

use super::capacity::LimitId;
use super::controls::GroupControl;

macro_rules! setting_keys {
    ($($(#[$comment:meta])* $name:ident = $number:literal,)*) => {
        /// What an entry records, by its [`GroupSetting::key`](super::payload::GroupSetting::key).
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum SettingKey {
            /// Changes a dynamic cluster setting. The keys count from 1.
            Control(GroupControl),
            /// Raises a limit.
            RaiseLimit(LimitId),
            $($(#[$comment])* $name,)*
        }

        impl SettingKey {
            /// Returns `None` for a key of a later release.
            #[must_use]
            pub fn of(number: u32) -> Option<Self> {
                match number {
                    $($number => Some(Self::$name),)*
                    _ => GroupControl::of_key(number)
                        .map(Self::Control)
                        .or_else(|| LimitId::of_key(number).map(Self::RaiseLimit)),
                }
            }

            /// The key as the log stores it.
            #[must_use]
            pub const fn number(self) -> u32 {
                match self {
                    Self::Control(control) => control.key(),
                    Self::RaiseLimit(limit) => limit.key(),
                    $(Self::$name => $number,)*
                }
            }
        }
    };
}

setting_keys! {
    /// The cluster stops after this entry.
    StopCluster = 0x100,
    /// Raises the service version.
    ServiceVersion = 0x101,
    /// Skips an earlier entry on which the service has panicked.
    Skip = 0x102,
    /// Applies such an entry after all.
    Resume = 0x103,
    /// Raises the feature level.
    FeatureLevel = 0x104,

    /// Issues a credential.
    Issue = 0x110,
    /// Revokes a credential.
    Revoke = 0x111,
    /// Lets an identity read a private stream.
    Grant = 0x112,
    /// Withdraws that grant.
    Withdraw = 0x113,

    /// A part of a typed service's schema.
    Schema = 0x150,

    /// A client has taken a session over.
    Takeover = 0x160,
    /// Makes the order of a session's commands strict.
    StrictOrder = 0x161,
    /// Commands have missed their deadline.
    Expiry = 0x162,

    /// An operator's command for a FIX session.
    FixOperation = 0x180,

    /// Releases held calls.
    ReleaseCalls = 0x190,
    /// Drops held calls.
    DropCalls = 0x191,
    /// Releases all held calls, and ends the hold.
    EndHold = 0x192,

    /// Moves a session name to another credential.
    KeepName = 0x1A0,
    /// Removes a session name.
    EndName = 0x1A1,
    /// Sets `expired_names`.
    ExpiredNames = 0x1A2,

    /// Lets idempotency keys expire. The value is their lifetime, ns.
    ExpireKeys = 0x1B0,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_record_hides_a_control_or_a_limit() {
        for number in 0..0x200 {
            let key = SettingKey::of(number);
            assert!(key.is_none_or(|key| key.number() == number), "{number:#x}");
            if let Some(control) = GroupControl::of_key(number) {
                assert_eq!(key, Some(SettingKey::Control(control)));
            }
            if let Some(limit) = LimitId::of_key(number) {
                assert_eq!(key, Some(SettingKey::RaiseLimit(limit)));
            }
        }
    }
}
