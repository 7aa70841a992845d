//! How the threads on a command's path wait when the node has CPUs of its own.
//!
//! Waking a thread costs the core a system call, and the command the scheduler's delay. So a thread
//! for which a client waits polls, and one for which no client waits sleeps by the clock.

use super::idle_kind;
use quorate_base::types::Nanos;
use quorate_sdk::config::ThreadSettings;
use quorate_sdk::idle::IdleKind;

/// The longest sleep of a thread that the core does not wake, in nanoseconds.
pub(super) const NAP_NS: u64 = 5 * Nanos::MILLISECOND;

pub(super) fn polls(settings: &ThreadSettings) -> bool {
    settings.dedicated && idle_kind(settings) == IdleKind::Spin
}
