//! NAK timing: when a receiver requests missing bytes, and when it takes a retransmission for lost.

use super::gaps::Gap;
use super::round_trip::RoundTrip;
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, Position};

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

/// NAKs for one gap that are sent a round trip apart. After these, the interval doubles each time.
const STEADY_RETRIES: u32 = 4;
/// Most doublings of the interval.
const DOUBLINGS_MAX: u32 = 6;
/// Longest interval between NAKs for one gap, in nanoseconds, unless the round trip is longer.
const RETRY_MAX_NS: u64 = 100 * Nanos::MILLISECOND;

/// The last retransmission that arrived. The sender answers NAKs in order, and their ranges by position.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Progress {
    /// Its place in that order.
    place: (Nanos, Position),
    arrived_at: Nanos,
    /// How long the next one may take after it.
    patience_ns: u64,
}

/// A retransmission of bytes that were requested several times. If it comes again, then it has answered
/// an early NAK, and the later one was needless.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Doubt {
    position: Position,
    /// The least time that it has taken in that case.
    took_ns: u64,
    until: Nanos,
}

/// Decides when a gap is due for a NAK.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct NakPace {
    medium: Medium,
    round_trip: RoundTrip,
    random: Prng,
    /// When the first NAK for newly detected gaps is due.
    first_due: Nanos,
    /// When the initial round-trip estimate was last raised.
    guessed_at: Nanos,
    progress: Option<Progress>,
    doubt: Option<Doubt>,
}

impl NakPace {
    pub(crate) fn new(medium: Medium, round_trip_ns: u64, seed: u64) -> Self {
        Self {
            medium,
            round_trip: RoundTrip::new(round_trip_ns),
            random: Prng::new(seed),
            first_due: Nanos(0),
            guessed_at: Nanos(0),
            progress: None,
            doubt: None,
        }
    }
    pub(crate) fn fold(&mut self) {
        self.first_due = Nanos(0);
        self.guessed_at = Nanos(0);
        self.restart();
    }
    /// Forgets the positions of the stream.
    pub(crate) fn restart(&mut self) {
        self.progress = None;
        self.doubt = None;
    }
    /// Records that the bytes of `gap` from `position` on were retransmitted. Returns the time that they
    /// took, if it is certain.
    ///
    /// By Karn's rule it is not after several NAKs, because the retransmission may answer any of them.
    /// Before the first sample, that suggests that the initial estimate is too short. Later only a second
    /// copy does, so that loss is not mistaken for latency.
    pub(crate) fn repaired(&mut self, now: Nanos, position: Position, gap: &Gap) -> Option<u64> {
        let asked_at = gap.awaited_since.unwrap_or(gap.first_asked);
        let retry_ns = self.round_trip.retry_ns();
        // The answers to one NAK leave together, so their spacing shows the link's speed.
        let before = self.progress.filter(|before| before.place.0 == asked_at);
        let spacing_ns = before.map_or(retry_ns, |before| now.since(before.arrived_at));
        let patience_ns = (3 * spacing_ns).clamp(retry_ns / 8, retry_ns / 2);
        self.progress =
            Some(Progress { place: (asked_at, position), arrived_at: now, patience_ns });
        let took_ns = now.since(gap.first_asked);
        if gap.asked == 1 {
            self.answered_after(took_ns);
            return Some(took_ns);
        }
        if !self.round_trip.is_measured() {
            self.guess_longer(now, took_ns);
        }
        if self.doubt.is_none_or(|doubt| now > doubt.until) {
            let until = now.plus(2 * took_ns);
            // The first NAKs may have been lost, so only the one before the last counts.
            let took_ns = took_ns.min(now.since(asked_at) + retry_ns);
            self.doubt = Some(Doubt { position, took_ns, until });
        }
        None
    }
    /// Records a retransmission that brought nothing new.
    pub(crate) fn repaired_again(&mut self, now: Nanos, from: Position, to: Position) {
        // With multicast it may answer another receiver, and then delays nothing that this one awaits.
        if let (Some(progress), Medium::Unicast) = (&mut self.progress, self.medium) {
            progress.arrived_at = now;
        }
        if let Some(doubt) = self.doubt.take_if(|doubt| (from..to).contains(&doubt.position)) {
            self.answered_after(doubt.took_ns);
        }
    }
    /// When `gap` is due. It is not lost while the retransmissions ahead of it keep arriving.
    pub(crate) fn due(&self, gap: &Gap) -> Nanos {
        let Some((asked_at, progress)) = gap.awaited_since.zip(self.progress) else {
            return gap.due;
        };
        if (asked_at, gap.from) < progress.place {
            return gap.due;
        }
        gap.due.max(progress.arrived_at.plus(progress.patience_ns))
    }
    pub(crate) fn round_trip(&self) -> &RoundTrip {
        &self.round_trip
    }
    /// Records the time from a NAK to its retransmission. On multicast, the retransmission may answer
    /// another receiver's earlier or later NAK, so samples after the first are clamped.
    fn answered_after(&mut self, nanoseconds: u64) {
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
    fn guess_longer(&mut self, now: Nanos, at_most_ns: u64) {
        if now.since(self.guessed_at) >= 2 * self.round_trip.smoothed_ns() {
            self.guessed_at = now;
            self.round_trip.raise(at_most_ns.min(RETRY_MAX_NS));
        }
    }
    pub(crate) fn round_trip_mut(&mut self) -> &mut RoundTrip {
        &mut self.round_trip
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unicast_asks_at_once_and_again_after_about_a_round_trip() {
        let mut pace = NakPace::new(Medium::Unicast, 100_000, 1);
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
                NakPace::new(medium, 100_000, seed).first(Nanos(0)).0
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
        let mut pace = NakPace::new(medium, 100_000, 3);
        let due = pace.first(Nanos(1_000));
        assert!(due > Nanos(1_000));
        assert_eq!(pace.first(Nanos(due.0 - 1)), due);
        assert!(pace.first(due) >= due);
    }
}
