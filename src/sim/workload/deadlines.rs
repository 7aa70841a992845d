//! The deadlines of simulated commands. Each client's wall clock has an error of its own.

use crate::world::plan::Plan;
use quorate_base::mutants::Mutant;
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, Timestamp};

/// The most by which a client's wall clock is ahead or behind, ns.
const SKEW_NS_MAX: u64 = 10 * Nanos::MILLISECOND;

impl Plan {
    /// Scenarios have the seeds 1 and 2, and count on their commands being applied.
    fn has_deadlines(&self) -> bool {
        self.seed > 2
            && !self.streams
            && (self.mutant.is_some() || Prng::new(self.seed ^ 0x4445_4144).below(4) == 0)
            && self.allows(&[Mutant::ExpireResent])
    }

    /// The deadline of the commands that a client sends at the true time `wall`. The ages range from
    /// below the skew to beyond a failover.
    pub(super) fn command_deadline(&self, client: usize, wall: Timestamp) -> Option<Timestamp> {
        let mut random = Prng::new(self.seed ^ wall.0);
        if !self.has_deadlines() || random.below(3) == 0 {
            return None;
        }
        let skew_ns = Prng::new(self.seed ^ ((client as u64) << 40)).below(2 * SKEW_NS_MAX);
        let age_ns = Nanos::MILLISECOND << random.below(10);
        Some(Timestamp(wall.0 - SKEW_NS_MAX + skew_ns + age_ns))
    }
}
