//! The deadlines of simulated commands. Each client's wall clock has an error of its own.

use crate::features::Feature;
use crate::world::plan::Plan;
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, Timestamp};

/// The most by which a client's wall clock is ahead or behind, ns.
const SKEW_NS_MAX: u64 = 10 * Nanos::MILLISECOND;

impl Plan {
    /// The deadline of the commands that a client sends at the true time `wall`. The ages range from
    /// below the skew to beyond a failover.
    pub(super) fn command_deadline(&self, client: usize, wall: Timestamp) -> Option<Timestamp> {
        let mut random = Prng::new(self.seed ^ wall.0);
        if !self.uses(Feature::Deadlines) || random.below(3) == 0 {
            return None;
        }
        let skew_ns = Prng::new(self.seed ^ ((client as u64) << 40)).below(2 * SKEW_NS_MAX);
        let age_ns = Nanos::MILLISECOND << random.below(10);
        Some(Timestamp(wall.0 - SKEW_NS_MAX + skew_ns + age_ns))
    }
}
