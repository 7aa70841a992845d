//! Checks whether calls are held, or timers wait for the queue of service events.

use super::report::Check;
use crate::admin::status::Status;

/// These are notes, because the exit code judges the set-up, and a correct one can have both.
pub(super) fn checks(status: &Status) -> impl Iterator<Item = Check> {
    let timers = status.waiting_timers().map(|detail| {
        Check::note("timers", detail, "raise events_max, or speed up the event handler")
    });
    let calls = status.held_calls().map(|detail| {
        Check::note("calls", detail, "run `quorate calls list`, and decide on each call")
    });
    timers.into_iter().chain(calls)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn waiting_timers_and_a_hold_without_calls_are_noted() {
        for (word, expected) in [
            ("timers_waiting_ms", Some("timers")),
            ("holds_calls", Some("calls")),
            ("events_waiting", None),
        ] {
            let status = serde_json::from_value(json!({"words": {word: 1}})).unwrap();
            assert!(super::checks(&status).map(|check| check.name).eq(expected), "{word}");
        }
    }
}
