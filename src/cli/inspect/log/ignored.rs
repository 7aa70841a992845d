//! Marks the commands that never reached the service.

use quorate_admin::terminal::complain;
use quorate_io::log_reader::{Ignored, IgnoredCommands};
use quorate_journal::segment::reader::Found;
use serde_json::Value;

use crate::log::decode::Fields;

/// The field that says why `found` had no effect. Warns if damage prevents the check.
pub fn mark(ignored: &mut IgnoredCommands, found: &Found<'_>) -> Option<(&'static str, Value)> {
    let why = ignored.check(found).unwrap_or_else(|trouble| {
        let term = found.header.term();
        complain(&format_args!("cannot check term {term} for repeated commands: {trouble}"));
        None
    });
    Some(match why? {
        Ignored::RepeatOf(entry) => ("repeat_of", entry.0.into()),
        Ignored::AfterClose(entry) => ("after_close", entry.0.into()),
        _ => ("ignored", true.into()),
    })
}

/// Puts the entry's [`mark`], if any, before its details.
pub fn marked(ignored: &mut IgnoredCommands, found: &Found<'_>, mut details: Fields) -> Fields {
    if let Some(mark) = mark(ignored, found) {
        details.insert(0, mark);
    }
    details
}
