//! The leader's judgement of whether an edge has the code to run its location.

use super::report::{CheckoutState, Commit, EdgeReport};
use quorate_base::types::Nanos;

/// How long an operator's `restore` waits for the edge to get the recorded commit.
pub const RESTORE_WAIT_NS: u64 = 20 * Nanos::SECOND;

/// What the leader has learnt from the edge of one location.
#[derive(Debug, Default)]
pub(super) struct Readiness {
    /// The edge's release and the feature level allow reports.
    pub(super) is_invited: bool,
    pub(super) report: Option<EdgeReport>,
    /// Since when every report has had modules without code.
    stalled_since: Option<Nanos>,
}

impl Readiness {
    /// Keeps the time of a stall, or a link that often breaks would put the takeover off indefinitely.
    pub(super) fn disconnected(&mut self) {
        self.is_invited = false;
        self.report = None;
    }

    pub(super) fn hear(&mut self, now: Nanos, report: EdgeReport) {
        self.stalled_since = (report.without_code > 0).then_some(self.stalled_since.unwrap_or(now));
        self.report = Some(report);
    }

    /// Whether the edge has the recorded commit, needs none, or cannot report.
    pub(super) fn is_ready(&self, recorded: &Commit) -> bool {
        let has_it = |report: &EdgeReport| {
            report.checkout.commit == *recorded && report.checkout.state != CheckoutState::Missing
        };
        !self.is_invited || recorded.is_empty() || self.report.as_ref().is_some_and(has_it)
    }

    /// Whether modules have lacked their code throughout the last `timeout_ns`.
    pub(super) fn is_stalled(&self, now: Nanos, timeout_ns: u64) -> bool {
        self.report.is_some()
            && self.stalled_since.is_some_and(|since| now.since(since) >= timeout_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_outlasts_a_connection_if_the_next_report_confirms_it() {
        let report = |without_code| EdgeReport { without_code, ..EdgeReport::default() };
        let mut readiness = Readiness::default();
        readiness.hear(Nanos(0), report(1));
        assert!(!readiness.is_stalled(Nanos(9), 10));
        readiness.disconnected();
        assert!(!readiness.is_stalled(Nanos(10), 10));
        readiness.hear(Nanos(10), report(1));
        assert!(readiness.is_stalled(Nanos(10), 10));
        readiness.hear(Nanos(11), report(0));
        assert!(!readiness.is_stalled(Nanos(99), 10));
    }
}
