//! How the threads on a command's path wait when the node has CPUs of its own.
//!
//! Waking a thread costs the core a system call, and the command the scheduler's delay. So a thread
//! for which a client waits polls, and one for which no client waits sleeps by the clock.

use std::thread;

use super::idle_kind;
use quorate_base::types::Nanos;
use quorate_host::config::ThreadSettings;
use quorate_host::idle::IdleKind;
use quorate_io::clock::SystemClock;

/// The longest sleep of a thread that the core does not wake, in nanoseconds.
pub(super) const NAP_NS: u64 = 5 * Nanos::MILLISECOND;

pub(crate) fn polls(settings: &ThreadSettings) -> bool {
    settings.dedicated && idle_kind(settings) == IdleKind::Spin
}

/// Polls until `has_work`, for at most `timeout_ns`. It yields, because the background threads may
/// outnumber their CPUs.
pub(crate) fn poll_for(timeout_ns: u64, mut has_work: impl FnMut() -> bool) {
    let deadline = SystemClock.now().plus(timeout_ns);
    while !has_work() && SystemClock.now() < deadline {
        thread::yield_now();
    }
}
