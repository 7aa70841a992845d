//! Keeps a client from moving to an older history than it has seen.
//!
//! The side that has lost a split brain stops once it hears the other. Until then it may answer a
//! client that has already used the newer generation.

use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use std::sync::Arc;

use quorate_base::types::{Generation, Nanos};

/// How long a client ignores a generation that no operator has chosen, while its own one is silent.
/// An operator may have restored the cluster, or created it anew.
const PATIENCE_NS: u64 = 5 * Nanos::SECOND;

/// The newest generation that has served a client. Clones share it, and must use the same clock.
#[derive(Clone, Debug, Default)]
pub struct SeenHistory(Arc<Seen>);

#[derive(Debug, Default)]
struct Seen {
    generation: AtomicU64,
    /// Until when such a generation is ignored; 0 if none has answered since this one.
    ignores_until: AtomicU64,
}

impl SeenHistory {
    /// Whether the client may use an answer from a node in `generation`.
    pub(super) fn allows(&self, now: Nanos, generation: Generation) -> bool {
        let seen = Generation::from_u64(self.0.generation.load(Relaxed));
        if generation == seen {
            self.0.ignores_until.store(0, Relaxed);
        } else if generation == seen.abandoned() && seen.is_forced() {
            // The generation that has served this client may have stopped in favour of a lower one.
            let _ = self.0.generation.compare_exchange(seen.to_u64(), 0, Relaxed, Relaxed);
        }
        // A node without state is in no history, and one that has abandoned its own serves nothing.
        if generation == seen || seen.counter == 0 || !is_history(generation) {
            true
        } else if seen.is_forced() && seen.outranks(generation) {
            false
        } else if generation.is_forced() && generation.outranks(seen) {
            true
        } else {
            let until = now.plus(PATIENCE_NS).0;
            let earlier = self.0.ignores_until.compare_exchange(0, until, Relaxed, Relaxed);
            earlier.is_err_and(|until| now.0 >= until)
        }
    }

    /// Records that an allowed `generation` has served the client.
    pub(super) fn record(&self, generation: Generation) {
        let next = |seen| {
            let seen = Generation::from_u64(seen);
            let is_replaced = seen.is_forced() && seen.outranks(generation);
            (is_history(generation) && seen != generation && !is_replaced)
                .then_some(generation.to_u64())
        };
        if self.0.generation.fetch_update(Relaxed, Relaxed, next).is_ok() {
            self.0.ignores_until.store(0, Relaxed);
        }
    }
}

fn is_history(generation: Generation) -> bool {
    generation.counter > 0 && !generation.is_abandoned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::generations;
    use quorate_base::types::Timestamp;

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
    fn client_of_a_generation_that_was_given_up_accepts_a_lower_one() {
        let (seen, lower, own) = (SeenHistory::default(), generation(1, 9), generation(2, 5));
        seen.record(own);
        assert!(seen.allows(Nanos(0), lower.abandoned()) && !seen.allows(Nanos(0), lower));
        assert!(seen.allows(Nanos(0), own.abandoned()) && seen.allows(Nanos(0), lower));
    }

    #[test]
    fn bootstrap_or_restore_is_allowed_only_after_the_known_history_has_been_silent() {
        let restored = generation(2, generations::restored(Timestamp(0), 0));
        assert_patient(generation(1, 5), generation(1, 9));
        assert_patient(generation(1, 5), restored);
    }

    fn assert_patient(first: Generation, second: Generation) {
        let seen = SeenHistory::default();
        let at = |waits| Nanos(waits * PATIENCE_NS);
        seen.record(first);
        assert!(!seen.allows(at(1), second) && seen.allows(at(1), first));
        assert!(!seen.allows(at(2), second));
        assert!(seen.allows(at(3), second));
        seen.record(second);
        assert!(!seen.allows(at(3), first) && seen.allows(at(4), first));
    }
}
