//! The cluster feature levels that a leader switches to with a log entry.

use super::output::OUTPUT_LEVEL;

/// The cluster feature level of the log records and messages that release 0.1.1 lacks.
pub const LEVEL_4: u64 = 4;

/// The cluster feature level of the log records and messages that release 0.1.2 lacks.
///
/// A new cluster starts at this level. An upgraded cluster reaches it when an operator finalizes
/// the upgrade.
pub const LEVEL_5: u64 = 5;

/// The highest level up to `level` that the log can switch to, or 0. Levels 1 and 2 have no switch.
pub(crate) const fn switched_level(level: u64) -> u64 {
    match level {
        ..OUTPUT_LEVEL => 0,
        OUTPUT_LEVEL => OUTPUT_LEVEL,
        LEVEL_4 => LEVEL_4,
        LEVEL_5.. => LEVEL_5,
    }
}
