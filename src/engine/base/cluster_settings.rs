//! The names of the cluster settings, and the parsing and formatting of their values.

use crate::frame::controls::GroupControl;
use crate::link::{Durability, DurabilityLevel};

/// The largest value of `start-wait`, ms.
const START_WAIT_MS_MAX: u64 = 600_000;

/// The names of the `takeover` values, indexed by value.
const TAKEOVER: [&str; 2] = ["manual", "automatic"];

/// An unknown setting or an invalid value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ControlError {
    /// No setting has this name.
    #[error("unknown setting; the settings are {}, expired_names", GroupControl::ALL.map(GroupControl::name).join(", "))]
    Unknown,
    /// The value is invalid for this setting.
    #[error("{} takes {}", .0.name(), .0.takes())]
    Value(GroupControl),
}

impl GroupControl {
    /// The setting's name, as in `quorate set`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Durability => "durability",
            Self::Takeover => "takeover",
            Self::StartWait => "start-wait",
        }
    }

    /// Looks up a setting by name.
    ///
    /// # Errors
    /// [`ControlError::Unknown`].
    pub fn of_name(name: &str) -> Result<Self, ControlError> {
        let found = Self::ALL.into_iter().find(|control| control.name() == name);
        found.ok_or(ControlError::Unknown)
    }

    /// Describes the valid values, for error messages.
    #[must_use]
    pub const fn takes(self) -> &'static str {
        match self {
            Self::Durability => "memory or disk, or LEADER/FOLLOWERS such as disk/memory",
            Self::Takeover => "manual or automatic",
            Self::StartWait => "a time such as 5s or 500ms, at most 600s",
        }
    }

    /// Parses a value of this setting.
    ///
    /// # Errors
    /// [`ControlError::Value`].
    pub fn parse(self, text: &str) -> Result<u64, ControlError> {
        let value = match self {
            Self::Durability => {
                let (leader, follower) = text.split_once('/').unwrap_or((text, text));
                let levels =
                    DurabilityLevel::of_name(leader).zip(DurabilityLevel::of_name(follower));
                levels.map(|(leader, follower)| Durability { leader, follower }.value())
            }
            Self::Takeover => TAKEOVER.iter().position(|word| *word == text).map(|n| n as u64),
            Self::StartWait => milliseconds(text).filter(|ms| *ms <= START_WAIT_MS_MAX),
        };
        value.ok_or(ControlError::Value(self))
    }

    /// Formats a value so that [`GroupControl::parse`] accepts it. An unknown value is shown as a number.
    #[must_use]
    pub fn text(self, value: u64) -> String {
        match self {
            Self::Durability => match Durability::of_value(value) {
                Some(of) => format!("{}/{}", of.leader.name(), of.follower.name()),
                None => value.to_string(),
            },
            Self::Takeover => {
                let word = usize::try_from(value).ok().and_then(|value| TAKEOVER.get(value));
                word.map_or_else(|| value.to_string(), |word| (*word).to_owned())
            }
            Self::StartWait if value.is_multiple_of(1000) => format!("{}s", value / 1000),
            Self::StartWait => format!("{value}ms"),
        }
    }
}

/// Parses a duration such as 5s or 500ms into milliseconds.
#[must_use]
pub fn milliseconds(text: &str) -> Option<u64> {
    let digits = text.find(|c: char| !c.is_ascii_digit())?;
    let number: u64 = text[..digits].parse().ok()?;
    match text[digits..].trim_start() {
        "s" => number.checked_mul(1000),
        "ms" => Some(number),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip_through_text() {
        for (control, texts) in [
            (GroupControl::Durability, &["memory/memory", "disk/memory", "memory/disk"][..]),
            (GroupControl::Takeover, &["manual", "automatic"]),
            (GroupControl::StartWait, &["0s", "5s", "1500ms", "600s"]),
        ] {
            assert_eq!(GroupControl::of_name(control.name()), Ok(control));
            for text in texts {
                let value = control.parse(text).expect(text);
                assert_eq!(&control.text(value), text);
            }
        }
        assert_eq!(GroupControl::Durability.parse("disk"), Ok(0x0101));
        assert_eq!(GroupControl::StartWait.parse("2 s"), Ok(2000));
    }

    #[test]
    fn invalid_value_error_lists_the_valid_ones() {
        for (control, texts) in [
            (GroupControl::Durability, &["", "tape", "disk/", "disk/memory/disk"][..]),
            (GroupControl::Takeover, &["", "yes", "Manual"]),
            (
                GroupControl::StartWait,
                &["", "5", "s", "-1s", "601s", "99999999999999999999s", "5m"],
            ),
        ] {
            for text in texts {
                let refused = control.parse(text).expect_err(text);
                assert!(refused.to_string().contains(control.takes()), "{refused}");
            }
        }
        let unknown = GroupControl::of_name("speed").expect_err("none of ours").to_string();
        assert_eq!(
            unknown,
            "unknown setting; the settings are durability, takeover, start-wait, expired_names"
        );
    }
}
