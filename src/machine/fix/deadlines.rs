//! Decides when a gateway asks for evidence of delivery, and when it stops waiting for a Logout.

use quorate_base::types::Nanos;

/// From an application message to the TestRequest that asks whether it arrived.
const CONFIRMATION_DELAY_NS: u64 = 5 * Nanos::SECOND;
/// From the first Logout of either side to the end of the connection.
const LOGOUT_TIMEOUT_NS: u64 = 5 * Nanos::SECOND;

#[derive(Default)]
pub struct Deadlines {
    unasked_since: Option<Nanos>,
    ending_since: Option<Nanos>,
}

impl Deadlines {
    /// `has_sent` says whether there is anything new to confirm since the previous call.
    #[doc(hidden)]
    pub fn is_confirmation_due(&mut self, has_sent: bool, now: Nanos) -> bool {
        self.unasked_since = self.unasked_since.or(has_sent.then_some(now));
        self.unasked_since.take_if(|since| now.since(*since) >= CONFIRMATION_DELAY_NS).is_some()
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
    fn steady_reports_are_confirmed_every_five_seconds_and_silence_is_not() {
        let mut deadlines = Deadlines::default();
        let due = (0..30).filter(|&second| {
            deadlines.is_confirmation_due(second < 10, Nanos(second * Nanos::SECOND))
        });
        assert_eq!(due.collect::<Vec<_>>(), [5, 11]);
    }
}
