//! Notices a catch-up that cannot finish, because the log grows faster than this node receives it.

use quorate_base::types::{Nanos, Position};

/// The time over which the rates are compared. It spans several pieces even on a slow link.
const WINDOW_NS: u64 = 30 * Nanos::SECOND;
/// Time between two reports, ns.
const REPORT_NS: u64 = 60 * Nanos::SECOND;

/// Two rates, in bytes per second.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rates {
    pub received: u64,
    pub growth: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) at: Nanos,
    pub(crate) leader_commit: Position,
    pub(crate) gained_bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct RateWatch {
    first: Option<Sample>,
    report_at: Nanos,
}

impl RateWatch {
    /// `sample` is `None` while the node is not behind. Returns the rates if a warning is due.
    pub(crate) fn look(&mut self, sample: Option<Sample>) -> Option<Rates> {
        // A node that has not heard the leader's commit position would take all of it for growth.
        let Some(last) = sample.filter(|it| it.leader_commit > Position(0)) else {
            self.first = None;
            return None;
        };
        let first = *self.first.get_or_insert(last);
        let passed_ns = last.at.since(first.at);
        if passed_ns < WINDOW_NS {
            return None;
        }
        self.first = Some(last);
        let seconds = passed_ns / Nanos::SECOND;
        let received = (last.gained_bytes - first.gained_bytes) / seconds;
        let growth = last.leader_commit.0.saturating_sub(first.leader_commit.0) / seconds;
        // A transfer that gets nothing has failed, and is reported with its cause.
        (received > 0 && received <= growth && last.at >= self.report_at).then(|| {
            self.report_at = last.at.plus(REPORT_NS);
            Rates { received, growth }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(received: u64, growth: u64) -> Vec<Rates> {
        let mut watch = RateWatch::default();
        let sample = |second| Sample {
            at: Nanos(second * Nanos::SECOND),
            leader_commit: Position(second * growth),
            gained_bytes: second * received,
        };
        (0..100).filter_map(|second| watch.look(Some(sample(second)))).collect()
    }

    #[test]
    fn warning_has_both_rates_and_comes_only_if_the_log_grows_faster() {
        assert_eq!(warnings(500, 800), [Rates { received: 500, growth: 800 }; 2]);
        assert_eq!(warnings(801, 800), []);
        assert_eq!(warnings(0, 800), []);
    }
}
