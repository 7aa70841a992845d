//! NAK timing and congestion control: when a receiver requests missing bytes, and how many at once.

use super::round_trip::RoundTrip;
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;

/// How the sender's datagrams are delivered, which determines how soon a receiver sends a NAK.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Medium {
    /// To this receiver only. It sends a NAK immediately.
    Unicast,
    /// To several receivers, which tend to lose the same datagrams. Each delays its NAK by a short
    /// random time, so that one retransmission makes the other NAKs unnecessary.
    Multicast {
        /// Number of receivers in the multicast group.
        receivers: u16,
    },
}

/// Initial limit on requested bytes that have not arrived.
const ASK_BYTES_INITIAL: u64 = 256 * 1024;
/// Floor of that limit. It always allows 64 datagrams of the default size.
const ASK_BYTES_MIN: u64 = 96 * 1024;
/// NAKs for one gap that are sent a round trip apart. After these, the interval doubles each time.
const STEADY_RETRIES: u32 = 4;
/// Most doublings of the interval.
const DOUBLINGS_MAX: u32 = 6;
/// Longest interval between NAKs for one gap, in nanoseconds, unless the round trip is longer.
const RETRY_MAX_NS: u64 = 100 * Nanos::MILLISECOND;

const _: () = assert!(
    ASK_BYTES_MIN
        >= (quorate_base::limits::NAK_RANGES_MAX * quorate_base::limits::DATAGRAM_BYTES_DEFAULT)
            as u64,
    "one NAK full of lost datagrams is asked for at once"
);

/// Decides when a gap is due for a NAK, and limits the requested bytes in flight. The limit doubles
/// per round trip while retransmissions arrive, and halves when they are lost. This keeps a receiver
/// that is far behind from overflowing its own socket buffer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct NakPace {
    medium: Medium,
    round_trip: RoundTrip,
    random: Prng,
    ask_bytes: u64,
    ask_bytes_max: u64,
    halved_at: Nanos,
    /// When the first NAK for newly detected gaps is due.
    first_due: Nanos,
    /// When the initial round-trip estimate was last raised.
    guessed_at: Nanos,
}

impl NakPace {
    pub(crate) fn new(medium: Medium, round_trip_ns: u64, window_bytes: u64, seed: u64) -> Self {
        Self {
            medium,
            round_trip: RoundTrip::new(round_trip_ns),
            random: Prng::new(seed),
            ask_bytes: ASK_BYTES_INITIAL.min(window_bytes),
            ask_bytes_max: window_bytes,
            halved_at: Nanos(0),
            first_due: Nanos(0),
            guessed_at: Nanos(0),
        }
    }
    pub(crate) fn fold(&mut self) {
        (self.halved_at, self.first_due, self.guessed_at) = (Nanos(0), Nanos(0), Nanos(0));
    }
    pub(crate) fn round_trip(&self) -> &RoundTrip {
        &self.round_trip
    }
    /// Records the time from a NAK to its retransmission. On multicast, the retransmission may answer
    /// another receiver's earlier or later NAK, so samples after the first are clamped.
    pub(crate) fn answered_after(&mut self, nanoseconds: u64) {
        let smoothed = self.round_trip.smoothed_ns();
        let doubtful =
            matches!(self.medium, Medium::Multicast { .. }) && self.round_trip.is_measured();
        self.round_trip.sample(if doubtful {
            nanoseconds.clamp(smoothed / 2, smoothed / 4 * 5)
        } else {
            nanoseconds
        });
    }
    /// Raises the initial round-trip estimate, because retransmissions are too late or too often lost
    /// to give a sample. Acts once per two estimated round trips, and stays within `RETRY_MAX_NS`.
    pub(crate) fn guess_longer(&mut self, now: Nanos, at_most_ns: u64) {
        if now.since(self.guessed_at) >= 2 * self.round_trip.smoothed_ns() {
            self.guessed_at = now;
            self.round_trip.raise(at_most_ns.min(RETRY_MAX_NS));
        }
    }
    pub(crate) fn round_trip_mut(&mut self) -> &mut RoundTrip {
        &mut self.round_trip
    }
    /// The current limit on requested bytes in flight.
    pub(crate) fn ask_bytes(&self) -> u64 {
        self.ask_bytes
    }
    /// When to send the first NAK for a gap detected now. Gaps detected during the delay share that NAK.
    pub(crate) fn first(&mut self, now: Nanos) -> Nanos {
        let Medium::Multicast { receivers } = self.medium else { return now };
        if self.first_due <= now {
            // On average 1.5 receivers send early. The others wait over half a round trip, long enough
            // to overhear that NAK. All delays are below one round trip, so that a loss at a single
            // receiver is also repaired quickly.
            let round_trip = self.round_trip.smoothed_ns();
            let early = self.random.below(2 * u64::from(receivers.max(1))) < 3;
            let delay = if early {
                self.random.below(round_trip / 8)
            } else {
                round_trip / 8 * 5 + self.random.below(round_trip / 4)
            };
            self.first_due = now.plus(delay);
        }
        self.first_due
    }
    /// A random extra retry delay. It is drawn once per NAK, so that the NAK's ranges are retried together.
    pub(crate) fn retry_jitter_ns(&mut self) -> u64 {
        match self.medium {
            Medium::Unicast => 0,
            Medium::Multicast { .. } => self.random.below(self.round_trip.retry_ns() / 4),
        }
    }
    /// When to retry a gap that has now been requested `asked` times.
    pub(crate) fn again(&self, now: Nanos, asked: u32, jitter_ns: u64) -> Nanos {
        let retry = self.round_trip.retry_ns();
        let doublings = asked.saturating_sub(STEADY_RETRIES).min(DOUBLINGS_MAX);
        let wait = (retry << doublings).min(RETRY_MAX_NS.max(retry));
        now.plus(wait + jitter_ns)
    }
    /// Raises the limit after `bytes` of retransmissions have arrived.
    pub(crate) fn repaired(&mut self, bytes: u64) {
        self.ask_bytes = (self.ask_bytes + bytes).min(self.ask_bytes_max);
    }
    /// Halves the limit after a retransmission timed out, at most once per round trip.
    pub(crate) fn repair_lost(&mut self, now: Nanos) {
        if now.since(self.halved_at) >= self.round_trip.smoothed_ns() {
            self.halved_at = now;
            self.ask_bytes = (self.ask_bytes / 2).max(ASK_BYTES_MIN.min(self.ask_bytes_max));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unicast_asks_at_once_and_again_after_about_a_round_trip() {
        let mut pace = NakPace::new(Medium::Unicast, 100_000, 1 << 22, 1);
        for _ in 0..64 {
            pace.round_trip_mut().sample(100_000);
        }
        let now = Nanos(5_000);
        assert_eq!(pace.first(now), now);
        let again = pace.again(now, 1, 0).since(now);
        assert!((100_000..115_000).contains(&again), "{again}");
        assert!(pace.again(now, 30, 0).since(now) <= RETRY_MAX_NS, "the wait is bounded");
        assert!(pace.again(now, 30, 0).since(now) > 10 * again, "and grows before it is");
    }

    #[test]
    fn multicast_waits_a_part_of_the_round_trip_that_differs_by_seed() {
        let delays: Vec<u64> = (0..50)
            .map(|seed| {
                let medium = Medium::Multicast { receivers: 4 };
                NakPace::new(medium, 100_000, 1 << 22, seed).first(Nanos(0)).0
            })
            .collect();
        assert!(delays.iter().all(|&delay| delay < 100_000), "{delays:?}");
        let early = delays.iter().filter(|&&delay| delay < 12_500).count();
        assert!((12..28).contains(&early), "{early}: three of eight, on average");
        let between = delays.iter().filter(|&&delay| (12_500..62_500).contains(&delay)).count();
        assert_eq!(between, 0, "an early question is heard before the others ask");
    }

    #[test]
    fn gaps_seen_while_one_waits_are_asked_for_with_it() {
        let medium = Medium::Multicast { receivers: 2 };
        let mut pace = NakPace::new(medium, 100_000, 1 << 22, 3);
        let due = pace.first(Nanos(1_000));
        assert!(due > Nanos(1_000));
        assert_eq!(pace.first(Nanos(due.0 - 1)), due);
        assert!(pace.first(due) >= due);
    }

    #[test]
    fn the_amount_asked_for_halves_once_per_round_trip_and_doubles_with_repairs() {
        let mut pace = NakPace::new(Medium::Unicast, 100_000, 4 << 20, 1);
        let before = pace.ask_bytes();
        pace.repair_lost(Nanos(1_000_000));
        pace.repair_lost(Nanos(1_000_001));
        assert_eq!(pace.ask_bytes(), before / 2);
        for _ in 0..20 {
            pace.repaired(pace.ask_bytes());
        }
        assert_eq!(pace.ask_bytes(), 4 << 20);
        for round in 2..40 {
            pace.repair_lost(Nanos(round * 1_000_000));
        }
        assert_eq!(pace.ask_bytes(), ASK_BYTES_MIN);
    }
}
