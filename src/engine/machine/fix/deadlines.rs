//! Decides when a gateway asks for evidence of delivery, and when it stops waiting for a Logout.

use quorate_base::types::Nanos;

/// A TestRequest asks whether messages have arrived when no more have followed for this long,
const CONFIRMATION_PAUSE_NS: u64 = 500 * Nanos::MILLISECOND;
/// and at the latest this long after the first.
const CONFIRMATION_DELAY_NS_MAX: u64 = 2 * Nanos::SECOND;
/// From the first Logout of either side to the end of the connection.
const LOGOUT_TIMEOUT_NS: u64 = 5 * Nanos::SECOND;

#[derive(Default)]
pub struct Deadlines {
    /// The times of the first and the last message since the previous request.
    unasked: Option<(Nanos, Nanos)>,
    ending_since: Option<Nanos>,
}

impl Deadlines {
    /// `has_sent` says whether there is anything new to confirm since the previous call.
    #[doc(hidden)]
    pub fn is_confirmation_due(&mut self, has_sent: bool, now: Nanos) -> bool {
        if has_sent {
            self.unasked = Some((self.unasked.map_or(now, |(first, _)| first), now));
        }
        let is_due = |&mut (first, last): &mut (Nanos, Nanos)| {
            now.since(last) >= CONFIRMATION_PAUSE_NS
                || now.since(first) >= CONFIRMATION_DELAY_NS_MAX
        };
        self.unasked.take_if(is_due).is_some()
    }

    /// The first call starts the wait.
    #[doc(hidden)]
    pub fn is_logout_overdue(&mut self, now: Nanos) -> bool {
        now.since(*self.ending_since.get_or_insert(now)) >= LOGOUT_TIMEOUT_NS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_reports_are_confirmed_every_two_seconds_and_the_last_one_soon() {
        let mut deadlines = Deadlines::default();
        let due = (0..100).filter(|&tenth| {
            deadlines.is_confirmation_due(tenth <= 45, Nanos(tenth * Nanos::SECOND / 10))
        });
        assert_eq!(due.collect::<Vec<_>>(), [20, 41, 50]);
    }
}
