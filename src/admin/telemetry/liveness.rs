//! Whether the core thread still runs, judged from the shared counters alone.

use std::sync::atomic::Ordering::Relaxed;

use quorate_base::link::SharedWords;
use quorate_base::types::Nanos;

/// An idle core cycles every 100 ms. After this long without a cycle it counts as stalled.
pub const STALL_NS: u64 = 5 * Nanos::SECOND;

/// The time since the core's last duty cycle. `None` before its first.
pub fn core_age_ns(words: &SharedWords, now: Nanos) -> Option<u64> {
    let at = words.core_clock.load(Relaxed);
    (at != 0).then(|| now.0.saturating_sub(at))
}

/// Why the core does not count as alive, if it does not.
pub fn core_problem(words: &SharedWords, now: Nanos) -> Option<String> {
    let Some(age_ns) = core_age_ns(words, now) else {
        return Some("the core thread has not started".to_owned());
    };
    let seconds = age_ns / Nanos::SECOND;
    (age_ns >= STALL_NS).then(|| format!("the core thread has not cycled for {seconds} s"))
}
