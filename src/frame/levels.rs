//! The cluster feature levels that a leader switches to with a log entry.

use zerocopy::FromBytes;

use super::output::{OUTPUT_LEVEL, SETTING_FEATURE_LEVEL};
use super::payload::{GroupSetting, TermStart};
use super::{FrameHeader, Kind};

/// The cluster feature level of the log records and messages that release 0.1.1 lacks.
pub const LEVEL_4: u64 = 4;

/// The cluster feature level of the log records and messages that release 0.1.2 lacks.
///
/// A new cluster starts at this level. An upgraded cluster reaches it when an operator finalizes
/// the upgrade.
pub const LEVEL_5: u64 = 5;

/// The file that makes releases below [`LEVEL_5`] refuse a data directory or a backup.
pub(crate) const LEVEL_5_MARKER: &str = "needs-newer-quorate-feature-level-5";

/// The first bytes of a state image. Its version follows, as a little-endian `u32`.
pub(crate) const IMAGE_MAGIC: [u8; 4] = *b"QSTA";
/// The version of the state image at [`LEVEL_5`].
pub(crate) const IMAGE_VERSION_AT_LEVEL_5: u32 = 9;

/// Whether the state image that begins with these bytes is at [`LEVEL_5`] or above.
pub(crate) fn image_needs_level_5(start: &[u8]) -> bool {
    let version = start.strip_prefix(&IMAGE_MAGIC).and_then(<[u8]>::first_chunk::<4>);
    version.is_some_and(|version| u32::from_le_bytes(*version) >= IMAGE_VERSION_AT_LEVEL_5)
}

/// The feature level that an entry puts in force, unless a higher one already is.
pub(crate) fn level_in(header: &FrameHeader, payload: &[u8]) -> Option<u64> {
    match header.kind()? {
        Kind::TermStart => Some(TermStart::ref_from_prefix(payload).ok()?.0.reserved.get().into()),
        Kind::GroupSetting => {
            let (setting, _) = GroupSetting::ref_from_prefix(payload).ok()?;
            (setting.key.get() == SETTING_FEATURE_LEVEL).then_some(setting.value.get())
        }
        _ => None,
    }
}

/// The highest level up to `level` that the log can switch to, or 0. Levels 1 and 2 have no switch.
pub(crate) const fn switched_level(level: u64) -> u64 {
    match level {
        ..OUTPUT_LEVEL => 0,
        OUTPUT_LEVEL => OUTPUT_LEVEL,
        LEVEL_4 => LEVEL_4,
        LEVEL_5.. => LEVEL_5,
    }
}
