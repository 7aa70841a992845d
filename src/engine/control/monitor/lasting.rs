//! Decides when a fault has lasted long enough to be reported, and when to report it again.

use quorate_base::types::Nanos;

const REPEAT_NS: u64 = 60 * Nanos::SECOND;

#[derive(Debug)]
pub struct Lasting {
    after_ns: u64,
    gap_ns: u64,
    /// When the fault was last seen, and when the next report is due.
    seen: Option<(Nanos, Nanos)>,
}

impl Lasting {
    /// The fault is reported if it is still seen after `after_ns`. It ends after `gap_ns` unseen.
    #[must_use]
    pub fn new(after_ns: u64, gap_ns: u64) -> Self {
        Self { after_ns, gap_ns, seen: None }
    }

    /// Returns whether to report the fault now.
    pub fn observe(&mut self, now: Nanos, is_faulty: bool) -> bool {
        if !is_faulty {
            self.seen.take_if(|(last, _)| now.since(*last) >= self.gap_ns);
            return false;
        }
        let due = self.seen.map_or(now.plus(self.after_ns), |(_, due)| due);
        self.seen = Some((now, if now >= due { now.plus(REPEAT_NS) } else { due }));
        now >= due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brief_faults_are_ignored_and_lasting_ones_repeat_each_minute() {
        let mut fault = Lasting::new(2 * Nanos::SECOND, 5 * Nanos::SECOND);
        let is_faulty = |at: u64| at == 1 || at == 10 || (at >= 21 && at.is_multiple_of(3));
        let reports =
            (0..100).filter(|at| fault.observe(Nanos(at * Nanos::SECOND), is_faulty(*at)));
        assert_eq!(reports.collect::<Vec<_>>(), [24, 84]);
    }
}
