//! Ends a new build that hangs at its start, so that its unit starts the last one that served.
//!
//! The old build sets an alarm before it executes the new one, because that may hang before any of
//! our code runs. The new build postpones the alarm while its recovery advances, and then cancels it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{fs, io, thread};

use quorate_io::process::set_alarm;
use quorate_replica::apply::current_entry;

const PATIENCE_MIN: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a start may show no progress. A service may compute for long when it restores a snapshot,
/// but it has done that in the replay of its check too.
pub(super) fn patience(replay_time: Duration) -> Duration {
    PATIENCE_MIN + 2 * replay_time
}

/// Runs `start` under the alarm, if the previous build has set one.
pub(crate) fn during<T>(start: impl FnOnce() -> T) -> io::Result<T> {
    let left = set_alarm(Duration::ZERO);
    if left.is_zero() {
        return Ok(start());
    }
    let postpone = || {
        set_alarm(left.max(PATIENCE_MIN));
    };
    postpone();
    let started = watch_progress(start, postpone);
    set_alarm(Duration::ZERO);
    started
}

/// Runs `work`. Another thread calls `advanced` whenever this one has read, written or begun another entry.
fn watch_progress<T>(work: impl FnOnce() -> T, advanced: impl Fn() + Send) -> io::Result<T> {
    let counters = fs::canonicalize("/proc/thread-self/io").unwrap_or_default();
    let (running, ended) = mpsc::channel::<()>();
    let watch = move |entry: &AtomicU64| {
        let progress = || (entry.load(Ordering::Relaxed), fs::read(&counters).ok());
        let mut before = progress();
        while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let now = progress();
            if now != before {
                advanced();
            }
            before = now;
        }
    };
    current_entry::with_sequence(|entry| {
        thread::scope(|scope| {
            let _running = running;
            thread::Builder::new().spawn_scoped(scope, move || watch(entry))?;
            Ok(work())
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether any progress is reported while `step` is repeated.
    fn advances(rounds: u64, step: impl Fn(u64)) -> bool {
        let (report, reports) = mpsc::channel();
        let round = |round| {
            step(round);
            reports.recv_timeout(POLL_INTERVAL).is_ok()
        };
        watch_progress(|| (0..rounds).any(round), || report.send(()).unwrap()).unwrap()
    }

    #[test]
    fn only_a_start_that_advances_gets_more_time() {
        let apply = |entry| current_entry::with_sequence(|it| it.store(entry, Ordering::Relaxed));
        assert!(advances(600, apply));
        assert!(advances(600, |_| drop(fs::read("/proc/self/stat"))));
        assert!(!advances(4, |_| {}));
    }

    #[test]
    fn alarm_runs_during_the_start_and_ends_with_it() {
        let hour = Duration::from_secs(3600);
        set_alarm(hour);
        assert!(during(|| set_alarm(hour)).unwrap() > PATIENCE_MIN);
        assert_eq!(set_alarm(Duration::ZERO), Duration::ZERO);
    }
}
