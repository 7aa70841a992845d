//! The versions of FIX that a session can use.

use core::fmt;

use serde::{Deserialize, Serialize};

/// The version of a counterparty's application messages. Later versions compare as greater.
///
/// FIX 5.0 and its service packs use the session protocol FIXT 1.1. The gateway file and
/// [`Display`](fmt::Display) use the names `FIX.4.2`, `FIX.4.4`, `FIX.5.0`, `FIX.5.0SP1` and
/// `FIX.5.0SP2`.
// Logs store the variants' positions, so new variants may only be appended.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[non_exhaustive]
pub enum Version {
    /// FIX 4.2.
    #[serde(rename = "FIX.4.2")]
    Fix42,
    /// FIX 4.4.
    #[default]
    #[serde(rename = "FIX.4.4")]
    Fix44,
    /// FIX 5.0 over FIXT 1.1.
    #[serde(rename = "FIX.5.0")]
    Fix50,
    /// FIX 5.0 Service Pack 1 over FIXT 1.1.
    #[serde(rename = "FIX.5.0SP1")]
    Fix50Sp1,
    /// FIX 5.0 Service Pack 2 over FIXT 1.1.
    #[serde(rename = "FIX.5.0SP2")]
    Fix50Sp2,
}

impl Version {
    #[doc(hidden)]
    pub const ALL: [Self; 5] =
        [Self::Fix42, Self::Fix44, Self::Fix50, Self::Fix50Sp1, Self::Fix50Sp2];

    /// Returns the value of `BeginString` (8).
    #[must_use]
    pub const fn begin_string(self) -> &'static str {
        match self {
            Self::Fix42 => "FIX.4.2",
            Self::Fix44 => "FIX.4.4",
            Self::Fix50 | Self::Fix50Sp1 | Self::Fix50Sp2 => "FIXT.1.1",
        }
    }

    /// Returns the value of `DefaultApplVerID` (1137), which only FIXT 1.1 has.
    #[must_use]
    pub const fn application_id(self) -> Option<&'static str> {
        match self {
            Self::Fix42 | Self::Fix44 => None,
            Self::Fix50 => Some("7"),
            Self::Fix50Sp1 => Some("8"),
            Self::Fix50Sp2 => Some("9"),
        }
    }

    /// Returns this `SessionRejectReason` if the version has it. The field is optional.
    pub(super) fn session_reject_reason(self, reason: u32) -> Option<u32> {
        (self != Self::Fix42 || reason <= 11).then_some(reason)
    }

    /// Replaces a `BusinessRejectReason` that FIX 4.2 lacks with "Other". The field is required.
    pub(super) fn business_reject_reason(self, reason: u32) -> u32 {
        if self == Self::Fix42 && (6..100).contains(&reason) { 0 } else { reason }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Fix42 => "FIX.4.2",
            Self::Fix44 => "FIX.4.4",
            Self::Fix50 => "FIX.5.0",
            Self::Fix50Sp1 => "FIX.5.0SP1",
            Self::Fix50Sp2 => "FIX.5.0SP2",
        })
    }
}
