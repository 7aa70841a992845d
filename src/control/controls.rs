//! The group's controls as people write them: names, values, and what is refused.

use crate::frame::controls::GroupControl;
use crate::link::{Durability, Rung};

/// Longest time that the first election of a group may be told to wait, ms.
const START_WAIT_MS_MAX: u64 = 600_000;

/// `takeover` in words; the place is the value.
const TAKEOVER: [&str; 2] = ["manual", "automatic"];

/// A control does not take this value, or does not exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ControlError {
    /// No setting has this name.
    #[error("unknown setting; the settings are {}", GroupControl::ALL.map(GroupControl::name).join(", "))]
    Unknown,
    /// The value is invalid for this setting.
    #[error("{} takes {}", .0.name(), .0.takes())]
    Value(GroupControl),
}

impl GroupControl {
    /// Its name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Durability => "durability",
            Self::Takeover => "takeover",
            Self::StartWait => "start-wait",
        }
    }

    /// The one of that name.
    ///
    /// # Errors
    /// [`ControlError::Unknown`].
    pub fn of_name(name: &str) -> Result<Self, ControlError> {
        let found = Self::ALL.into_iter().find(|control| control.name() == name);
        found.ok_or(ControlError::Unknown)
    }

    /// What it takes, in words.
    #[must_use]
    pub const fn takes(self) -> &'static str {
        match self {
            Self::Durability => "memory or disk, or LEADER/FOLLOWERS such as disk/memory",
            Self::Takeover => "manual or automatic",
            Self::StartWait => "a time such as 5s or 500ms, at most 600s",
        }
    }

    /// Reads a value.
    ///
    /// # Errors
    /// [`ControlError::Value`].
    pub fn parse(self, text: &str) -> Result<u64, ControlError> {
        let value = match self {
            Self::Durability => {
                let (leader, follower) = text.split_once('/').unwrap_or((text, text));
                let rungs = Rung::of_name(leader).zip(Rung::of_name(follower));
                rungs.map(|(leader, follower)| Durability { leader, follower }.value())
            }
            Self::Takeover => TAKEOVER.iter().position(|word| *word == text).map(|n| n as u64),
            Self::StartWait => milliseconds(text).filter(|ms| *ms <= START_WAIT_MS_MAX),
        };
        value.ok_or(ControlError::Value(self))
    }

    /// Says a value as [`GroupControl::parse`] reads it; one that this program does not know as the number that it is.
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

/// Reads a time such as 5s or 500ms.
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
    fn values_are_read_as_they_are_said() {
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
    fn anything_else_is_refused_with_what_is_taken() {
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
        assert_eq!(unknown, "unknown setting; the settings are durability, takeover, start-wait");
    }
}
