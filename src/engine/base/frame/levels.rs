//! The cluster feature levels: what each adds, and the log entries that switch to them.
//!
//! Code asks `Capability` whether a feature is available. A numbered constant is for code about a
//! level as a whole, such as its marker file or the version of its state image. `cargo rules` lists that code.
//! `control::cluster::feature_level` decides when a cluster switches.

use zerocopy::FromBytes;

#[doc(hidden)]
pub use super::capability::Capability;
use super::output::SETTING_FEATURE_LEVEL;
use super::payload::{GroupSetting, TermStart};
use super::{FrameHeader, Kind};

/// Output streams. This is the first level to which a log entry switches.
pub const OUTPUT_LEVEL: u64 = Capability::OutputStreams.level();

/// All log records and messages that release 0.1.1 lacks.
pub const LEVEL_4: u64 = 4;

/// All log records and messages that release 0.1.2 lacks.
pub const LEVEL_5: u64 = 5;

/// All log records and messages that release 0.1.3 lacks.
pub const LEVEL_6: u64 = 6;

/// All log records and messages that release 0.1.4 lacks.
pub const LEVEL_7: u64 = 7;

/// All log records and messages that release 0.1.5 lacks.
pub const LEVEL_8: u64 = 8;

/// All rules that release 0.1.6 lacks.
pub const LEVEL_9: u64 = 9;

/// All rules that release 0.1.7 lacks.
pub const LEVEL_10: u64 = 10;

/// All rules that release 0.1.8 lacks. A new cluster starts at this level.
pub const LEVEL_11: u64 = 11;

/// The lowest level at which a node leads. The first entry of a term raises an older log to it, so
/// only the replay of stored entries meets a lower one.
pub const LOWEST_LED_LEVEL: u64 = LEVEL_9;
/// The highest level that this build understands.
pub const NEWEST_LEVEL: u64 = LEVEL_11;

/// The file that makes releases below [`LEVEL_5`] refuse a data directory or a backup.
pub const LEVEL_5_MARKER: &str = "needs-newer-quorate-feature-level-5";
/// The same for [`LEVEL_6`].
pub const LEVEL_6_MARKER: &str = "needs-newer-quorate-feature-level-6";
/// The same for [`LEVEL_7`].
pub const LEVEL_7_MARKER: &str = "needs-newer-quorate-feature-level-7";
/// The same for [`LEVEL_8`].
pub const LEVEL_8_MARKER: &str = "needs-newer-quorate-feature-level-8";
/// The same for [`LEVEL_9`].
pub const LEVEL_9_MARKER: &str = "needs-newer-quorate-feature-level-9";
/// The same for [`LEVEL_10`].
pub const LEVEL_10_MARKER: &str = "needs-newer-quorate-feature-level-10";
/// The same for [`LEVEL_11`].
pub const LEVEL_11_MARKER: &str = "needs-newer-quorate-feature-level-11";
/// Begins the name of every file that keeps older releases out, also of those that later releases add.
pub const MARKER_PREFIX: &str = "needs-newer-quorate-";
/// The markers that a backup can have, with their levels.
pub const BACKUP_MARKERS: [(u64, &str); 7] = [
    (LEVEL_5, LEVEL_5_MARKER),
    (LEVEL_6, LEVEL_6_MARKER),
    (LEVEL_7, LEVEL_7_MARKER),
    (LEVEL_8, LEVEL_8_MARKER),
    (LEVEL_9, LEVEL_9_MARKER),
    (LEVEL_10, LEVEL_10_MARKER),
    (LEVEL_11, LEVEL_11_MARKER),
];

/// The level of a backup's marker with this name.
#[must_use]
pub fn level_of_backup_marker(name: &str) -> Option<u64> {
    BACKUP_MARKERS.iter().find(|(_, marker)| *marker == name).map(|(level, _)| *level)
}

/// The first bytes of a state image. Its version follows, as a little-endian `u32`.
pub const IMAGE_MAGIC: [u8; 4] = *b"QSTA";
/// The version of the state image at [`LEVEL_5`].
pub const IMAGE_VERSION_AT_LEVEL_5: u32 = 9;
/// The version of the state image at [`LEVEL_6`].
pub const IMAGE_VERSION_AT_LEVEL_6: u32 = 11;
/// The version of the state image at [`LEVEL_7`].
pub const IMAGE_VERSION_AT_LEVEL_7: u32 = 12;
/// The version of the state image at [`LEVEL_8`].
pub const IMAGE_VERSION_AT_LEVEL_8: u32 = 13;
/// The version of the state image at [`LEVEL_9`].
pub const IMAGE_VERSION_AT_LEVEL_9: u32 = 14;
/// The version of the state image at [`LEVEL_10`].
pub const IMAGE_VERSION_AT_LEVEL_10: u32 = 15;
/// The version of the state image at [`LEVEL_11`].
pub const IMAGE_VERSION_AT_LEVEL_11: u32 = 16;

/// The level of the state image that begins with these bytes, or 0 if that is below [`LEVEL_5`].
#[must_use]
pub fn finalized_level_of_image(start: &[u8]) -> u64 {
    let version = start.strip_prefix(&IMAGE_MAGIC).and_then(<[u8]>::first_chunk::<4>);
    match version.map_or(0, |version| u32::from_le_bytes(*version)) {
        IMAGE_VERSION_AT_LEVEL_11.. => LEVEL_11,
        IMAGE_VERSION_AT_LEVEL_10 => LEVEL_10,
        IMAGE_VERSION_AT_LEVEL_9 => LEVEL_9,
        IMAGE_VERSION_AT_LEVEL_8 => LEVEL_8,
        IMAGE_VERSION_AT_LEVEL_7 => LEVEL_7,
        IMAGE_VERSION_AT_LEVEL_6 => LEVEL_6,
        IMAGE_VERSION_AT_LEVEL_5.. => LEVEL_5,
        _ => 0,
    }
}

/// The feature level that an entry puts in force, unless a higher one already is.
#[must_use]
pub fn level_in(header: &FrameHeader, payload: &[u8]) -> Option<u64> {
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
#[must_use]
pub const fn switched_level(level: u64) -> u64 {
    match level {
        ..OUTPUT_LEVEL => 0,
        OUTPUT_LEVEL => OUTPUT_LEVEL,
        LEVEL_4 => LEVEL_4,
        LEVEL_5 => LEVEL_5,
        LEVEL_6 => LEVEL_6,
        LEVEL_7 => LEVEL_7,
        LEVEL_8 => LEVEL_8,
        LEVEL_9 => LEVEL_9,
        LEVEL_10 => LEVEL_10,
        LEVEL_11.. => LEVEL_11,
    }
}
