//! The service version as a fact of the log: the entry that raises it, and the reasons for which a
//! build must not apply a log any further.

use core::fmt;
use core::ops::RangeInclusive;

use zerocopy::FromBytes;

use super::capacity::how_to_make_room;
use super::payload::{GroupSetting, TermStart};
use super::setting_key::SettingKey;
use super::{FrameHeader, Kind};
use crate::types::Sequence;

/// The [`GroupSetting::key`] of the entry that raises the service version to its value.
pub const SETTING_SERVICE_VERSION: u32 = SettingKey::ServiceVersion.number();
/// The name of that setting in `quorate set`.
pub const SERVICE_VERSION_NAME: &str = "service-version";

/// The fixed part of the entry that raises the service version. The operator's name follows it.
#[must_use]
pub fn switch_entry(version: u32) -> GroupSetting {
    let value = u64::from(version).into();
    GroupSetting { key: SETTING_SERVICE_VERSION.into(), reserved: 0.into(), value }
}

/// The service versions that a build can run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VersionRange {
    /// The lowest one.
    pub oldest: u32,
    /// The highest one.
    pub newest: u32,
}

impl VersionRange {
    /// Whether the build can run `version`.
    #[must_use]
    pub const fn contains(self, version: u32) -> bool {
        self.oldest <= version && version <= self.newest
    }
}

impl From<RangeInclusive<u32>> for VersionRange {
    fn from(range: RangeInclusive<u32>) -> Self {
        Self { oldest: *range.start(), newest: *range.end() }
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.oldest == self.newest {
            write!(f, "only version {}", self.newest)
        } else {
            write!(f, "versions {} to {}", self.oldest, self.newest)
        }
    }
}

/// Why this build must not apply the log any further.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ApplyStop {
    /// The build cannot run the version in force.
    #[error(
        "service version {version} is in force at entry {entry}, but this build runs {build}; \
         start a build whose `Service::versions` includes {version}"
    )]
    Version {
        /// The version in force.
        version: u32,
        /// The entry that sets it, or the last entry of the snapshot that has it.
        entry: Sequence,
        /// What the build can run.
        build: VersionRange,
    },
    /// Applying entries again gave another result than the recorded one.
    #[error(
        "replaying entries {first} to {last} gave {} than this node recorded when it first \
         applied them. The rules of service version {version} have probably changed without a new \
         version, or the service is not deterministic; start the previous build, and put new rules \
         behind a higher `Service::version`",
        if *replies_only { "other replies" } else { "another state" }
    )]
    Mismatch {
        /// The first entry after the last check that passed.
        first: Sequence,
        /// The entry at which the hashes differ.
        last: Sequence,
        /// The version in force there.
        version: u32,
        /// The state hash is as recorded.
        replies_only: bool,
    },
    /// The build's types differ from those that wrote the data.
    #[error(
        "this build cannot read the service's data as of entry {entry}: {change}. Start a build \
         with the recorded types, which `quorate log schema` prints"
    )]
    Schema {
        /// The entry at which the difference showed.
        entry: Sequence,
        /// The type and its change.
        change: &'static str,
    },
    /// A new cluster would store data that it cannot read.
    #[error("the service has types that it could not read back: {0}")]
    UnreadableTypes(&'static str),
    /// The build would give wrong results in silence. The text says why, and what to change.
    #[error("{0}")]
    UnsafeBuild(&'static str),
    /// The log has raised a limit beyond this node's room.
    #[error(
        "the limit {name} is {limit} at entry {entry}, but this node has room for only {room}; {}",
        how_to_make_room(.name, *.limit)
    )]
    Room {
        /// The name of the limit.
        name: &'static str,
        /// Its value in the log.
        limit: u64,
        /// The highest value for which this node has memory.
        room: u64,
        /// The entry that raises it, or the last entry of the snapshot that has it.
        entry: Sequence,
    },
}

/// The service version that an entry puts in force, unless a higher one already is.
#[must_use]
pub fn version_in(header: &FrameHeader, payload: &[u8]) -> Option<u32> {
    match header.kind()? {
        Kind::TermStart => Some(TermStart::ref_from_prefix(payload).ok()?.0.service_version.get()),
        Kind::GroupSetting => {
            let (setting, _) = GroupSetting::ref_from_prefix(payload).ok()?;
            let version = u32::try_from(setting.value.get()).ok();
            version.filter(|_| setting.key.get() == SETTING_SERVICE_VERSION)
        }
        _ => None,
    }
}
