//! Moves a follower from retransmissions to a catch-up, if it stays seconds behind.
//!
//! NAKs are tuned for a fast network with few losses. They overrun a slow link, and most of what
//! arrives is then of no use. TCP adapts to that link.

use quorate_base::limits::LANE_PIECE_BYTES;
use quorate_base::types::{Nanos, Position};

/// A follower may need this long for what its leader has committed.
const LAG_NS: u64 = 3 * Nanos::SECOND;
/// With fewer NAKs in that time, the follower's own disk or service is what is slow.
const NAKS_MIN: u64 = 16;
/// The pause after a catch-up that no peer has served.
const PAUSE_NS: u64 = 60 * Nanos::SECOND;

/// The state of a follower that takes its leader's stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Streaming {
    pub(crate) tail: Position,
    pub(crate) leader_commit: Position,
    pub(crate) naks_sent: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct SlowRepair {
    /// A state whose commit position the follower has not reached yet, and its time.
    mark: Option<(Streaming, Nanos)>,
    /// The current catch-up is one that the follower can do without.
    has_left: bool,
    not_before: Nanos,
}

impl SlowRepair {
    /// Returns whether the follower should leave the stream now.
    pub(super) fn look(&mut self, now: Nanos, streaming: Option<Streaming>) -> bool {
        let mark = self.mark.take();
        let Some(last) = streaming else { return false };
        let unreached = mark.filter(|(first, _)| last.tail < first.leader_commit);
        let (first, since) = unreached.unwrap_or((last, now));
        if now.since(since) < LAG_NS {
            self.mark = Some((first, since));
            return false;
        }
        self.has_left = now >= self.not_before
            && last.naks_sent.saturating_sub(first.naks_sent) >= NAKS_MIN
            && last.leader_commit >= last.tail.plus(LANE_PIECE_BYTES);
        self.has_left
    }

    pub(super) const fn on_caught_up(&mut self) {
        self.has_left = false;
    }

    /// Every peer has failed once. Returns whether the follower should return to the stream.
    pub(super) fn gives_up(&mut self, now: Nanos) -> bool {
        if self.has_left {
            self.not_before = now.plus(PAUSE_NS);
        }
        core::mem::take(&mut self.has_left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which the follower leaves. All three arguments are rates.
    fn leaves(repair: &mut SlowRepair, received: u64, growth: u64, naks: u64) -> Vec<u64> {
        let streaming = |second| Streaming {
            tail: Position(second * received),
            leader_commit: Position((1 << 20) + second * growth),
            naks_sent: second * naks,
        };
        (0..8).filter(|it| repair.look(Nanos(it * Nanos::SECOND), Some(streaming(*it)))).collect()
    }

    #[test]
    fn follower_leaves_only_if_its_naks_keep_it_seconds_behind() {
        let fresh = SlowRepair::default;
        assert_eq!(leaves(&mut fresh(), 1000, 0, 100), [3, 7]);
        assert_eq!(leaves(&mut fresh(), 1 << 30, 1 << 30, 100), [0; 0]);
        assert_eq!(leaves(&mut fresh(), 1000, 0, 1), [0; 0]);
    }

    #[test]
    fn follower_returns_to_the_stream_only_if_it_has_left_by_choice() {
        let mut repair = SlowRepair::default();
        assert!(!repair.gives_up(Nanos(0)));
        leaves(&mut repair, 1000, 0, 100);
        assert!(repair.gives_up(Nanos(0)));
        assert_eq!(leaves(&mut repair, 1000, 0, 100), [0; 0]);
    }
}
