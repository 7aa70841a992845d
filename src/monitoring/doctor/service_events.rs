//! Checks whether calls, timers or sessions have to wait.

use super::report::Check;
use quorate_admin::status::Status;

/// These are notes, because the exit code judges the set-up, and a correct one can have each of them.
pub(super) fn checks(status: &Status) -> impl Iterator<Item = Check> {
    let timers = status.waiting_timers().map(|detail| {
        Check::note("timers", detail, "raise events_max, or speed up the event handler")
    });
    let calls = status.held_calls().map(|detail| {
        Check::note("calls", detail, "run `quorate calls list`, and decide on each call")
    });
    let overload = (status.counter("overloaded") != 0).then(|| {
        let detail = "the leader is offered more commands than its service applies".to_owned();
        Check::note("overload", detail, "send less, or make the commands cheaper")
    });
    timers.into_iter().chain(calls).chain(overload)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn waiting_timers_an_overload_and_a_hold_without_calls_are_noted() {
        for (word, expected) in [
            ("timers_waiting_ms", Some("timers")),
            ("holds_calls", Some("calls")),
            ("overloaded", Some("overload")),
            ("events_waiting", None),
        ] {
            let status = serde_json::from_value(json!({"words": {word: 1}})).unwrap();
            assert!(super::checks(&status).map(|check| check.name).eq(expected), "{word}");
        }
    }
}
