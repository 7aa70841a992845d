//! Fails a test whose nodes report an error event that it has not declared.

use std::cell::RefCell;
use std::fs;
use std::path::Path;

use quorate::events::{EventCode, Severity};
use serde_json::Value;

/// A busy host can cause these in any test.
const ALWAYS_POSSIBLE: &[EventCode] = &[
    // The host stalls, or the test ends the followers first.
    EventCode::QUORUM_LOST,
    // After any change of leader, a node may truncate entries that it had acknowledged.
    EventCode::TAIL_DISCARDED,
    // The load fills the small segments faster than the disk prepares them.
    EventCode::SEGMENT_ALLOCATION_FAILED,
];

thread_local! {
    /// Each test has its own thread.
    static DECLARED: RefCell<Vec<EventCode>> = const { RefCell::new(Vec::new()) };
}

/// An error event, and the line that reported it.
pub(crate) struct Reported {
    code: EventCode,
    line: String,
}

/// Allows the error events with these names of [`EventCode`] in the calling test. It does not require them.
macro_rules! allow_errors {
    ($($name:ident),+ $(,)?) => {
        $crate::group::error_events::allow(&[$(::quorate::events::EventCode::$name),+])
    };
}
pub(crate) use allow_errors;

/// Allows what nodes report around a forced recovery, a take-over or a restore. Which of these events
/// appear depends on the order in which the nodes meet.
pub(crate) fn allow_forked_histories() {
    allow_errors!(
        GENERATION_CONFLICT,
        HISTORY_SUPERSEDED,
        LOGS_INCOMPLETE,
        RESTORE_UNDONE,
        RIVAL_HISTORY,
        SPLIT_BRAIN
    );
}

pub(crate) fn allow(codes: &[EventCode]) {
    DECLARED.with_borrow_mut(|declared| declared.extend(codes));
}

/// What the calling test has allowed, for a thread that it starts.
pub(crate) fn allowed() -> Vec<EventCode> {
    DECLARED.with_borrow(Vec::clone)
}

/// The error events in all event files below `folder`. Links and pipes are not read.
pub(crate) fn stored_below(folder: &Path) -> Vec<Reported> {
    let mut errors = Vec::new();
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let Ok(kind) = entry.file_type() else { continue };
        let name = entry.file_name();
        if kind.is_dir() {
            errors.extend(stored_below(&entry.path()));
        } else if kind.is_file() && (name == "events.jsonl" || name == "events.1.jsonl") {
            errors.extend(errors_in(&entry.path(), stored_error));
        }
    }
    errors
}

/// The error events in a node's stderr. A line there has no severity, so its code's usual one counts.
pub(crate) fn printed_in(file: &Path) -> Vec<Reported> {
    errors_in(file, |line| {
        let code = parse_code(line.split(' ').nth(3)?)?;
        (code.info()?.severity == Severity::Error).then_some(code)
    })
}

fn stored_error(line: &str) -> Option<EventCode> {
    let event: Value = serde_json::from_str(line).ok()?;
    parse_code(event["code"].as_str()?).filter(|_| event["severity"] == Severity::Error.name())
}

fn parse_code(text: &str) -> Option<EventCode> {
    text.strip_prefix("Q-")?.parse().ok().map(EventCode::new)
}

fn errors_in(file: &Path, error: fn(&str) -> Option<EventCode>) -> Vec<Reported> {
    let bytes = fs::read(file).unwrap_or_default();
    let reported = |line: &str| Some(Reported { code: error(line)?, line: line.to_owned() });
    String::from_utf8_lossy(&bytes).lines().filter_map(reported).collect()
}

/// The errors that the calling test has not allowed, one a line.
pub(crate) fn unexpected(errors: impl IntoIterator<Item = Reported>) -> Vec<String> {
    let mut allowed = allowed();
    allowed.extend(ALWAYS_POSSIBLE);
    let describe = |error: Reported| {
        format!("{}: {}", error.code.info().map_or("unknown", |info| info.name), error.line)
    };
    errors.into_iter().filter(|error| !allowed.contains(&error.code)).map(describe).collect()
}

/// Fails the test if there are `errors`, unless it is failing already.
pub(crate) fn fail_on(errors: &[String]) {
    assert!(
        errors.is_empty() || std::thread::panicking(),
        "error events that the test does not allow:\n{}",
        errors.join("\n")
    );
}
