//! Turns a command's maximum age into its deadline.

use std::time::Duration;

use quorate_base::types::{Nanos, Timestamp};
use quorate_io::clock::wall_time;

/// Returns the deadline of a command that is made now, by this host's wall clock. It is rounded up to
/// a whole millisecond, so that the commands of a busy client can share runs.
#[must_use]
pub fn deadline_after(max_age: Duration) -> Timestamp {
    rounded_up(wall_time() + max_age)
}

fn rounded_up(time: Timestamp) -> Timestamp {
    Timestamp(time.0.checked_next_multiple_of(Nanos::MILLISECOND).unwrap_or(u64::MAX))
}

/// When the commands of a client's handle expire.
#[derive(Clone, Copy, Debug)]
pub(super) enum Expires {
    After(Duration),
    At(Timestamp),
}

impl Expires {
    /// The deadline of a command that is made now.
    pub(super) fn deadline(self) -> Timestamp {
        match self {
            Self::After(max_age) => deadline_after(max_age),
            Self::At(time) => rounded_up(time),
        }
    }
}
