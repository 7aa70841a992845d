//! Keeps a client from moving to an older history than it has seen.
//!
//! The side that has lost a split brain stops once it hears the other. Until then it may answer a
//! client that has already used the newer generation.

use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use std::sync::Arc;

use quorate_base::types::{Generation, Nanos};

/// How long a client ignores another bootstrapped generation while its own one is silent. The ids
/// of those have no order, and an operator may have created the cluster anew.
const PATIENCE_NS: u64 = 5 * Nanos::SECOND;

/// The newest generation that has served a client. Clones share it, and must use the same clock.
#[derive(Clone, Debug, Default)]
pub struct SeenHistory(Arc<Seen>);

#[derive(Debug, Default)]
struct Seen {
    generation: AtomicU64,
    /// Until when another bootstrapped generation is ignored; 0 if none has answered since this one.
    ignores_until: AtomicU64,
}

impl SeenHistory {
    /// Whether the client may use an answer from a node in `generation`.
    pub(super) fn allows(&self, now: Nanos, generation: Generation) -> bool {
        let seen = Generation::from_u64(self.0.generation.load(Relaxed));
        if generation == seen {
            self.0.ignores_until.store(0, Relaxed);
            true
        } else if generation.is_first() && seen.is_first() {
            let until = now.plus(PATIENCE_NS).0;
            let earlier = self.0.ignores_until.compare_exchange(0, until, Relaxed, Relaxed);
            earlier.is_err_and(|until| now.0 >= until)
        } else {
            // A node without state is in no history.
            generation.counter == 0 || !seen.outranks(generation)
        }
    }

    /// Records that an allowed `generation` has served the client.
    pub(super) fn record(&self, generation: Generation) {
        let newer = |seen| {
            let seen = Generation::from_u64(seen);
            let is_history = generation.counter > 0 && generation != Generation::ABANDONED;
            (is_history && seen != generation && !seen.outranks(generation))
                .then_some(generation.to_u64())
        };
        if self.0.generation.fetch_update(Relaxed, Relaxed, newer).is_ok() {
            self.0.ignores_until.store(0, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn generation(counter: u32, random: u32) -> Generation {
        Generation { counter, random }
    }

    #[test]
    fn older_generation_is_never_allowed_again_in_any_clone() {
        let seen = SeenHistory::default();
        let clone = seen.clone();
        seen.record(generation(2, 5));
        seen.record(generation(1, 9));
        for now in [Nanos(0), Nanos(100 * PATIENCE_NS)] {
            let all = [(1, 9), (2, 4), (2, 5), (2, 6), (3, 0)];
            let allowed =
                all.map(|(counter, random)| clone.allows(now, generation(counter, random)));
            assert_eq!(allowed, [false, false, true, true, true]);
        }
    }

    #[test]
    fn second_bootstrap_is_allowed_only_after_the_first_has_been_silent() {
        let (seen, first, second) = (SeenHistory::default(), generation(1, 5), generation(1, 9));
        let at = |waits| Nanos(waits * PATIENCE_NS);
        seen.record(first);
        assert!(!seen.allows(at(1), second) && seen.allows(at(1), first));
        assert!(!seen.allows(at(2), second));
        assert!(seen.allows(at(3), second));
        seen.record(second);
        assert!(!seen.allows(at(3), first));
    }
}
