//! Paces an edge's copy of the cluster's log. It requests one piece at a time, and keeps pieces small
//! enough that control messages on the same connection are not delayed for long.

use quorate_base::types::Nanos;

/// The minimum and maximum size of a piece.
pub(super) const COPY_PIECE_BYTES: (usize, usize) = (4 * 1024, 60 * 1024);
/// The piece size doubles if a piece takes less than the first time, and halves if it takes longer
/// than the second.
const PIECE_NS: (u64, u64) = (50 * Nanos::MILLISECOND, 200 * Nanos::MILLISECOND);
/// The polling interval of an edge that has caught up.
const IDLE_NS: u64 = Nanos::SECOND;
/// The resend timeout. The leader drops a request if it has no room for the reply.
const AGAIN_NS: u64 = 5 * Nanos::SECOND;

/// Decides when to request the next piece of the log, and its size.
#[derive(Clone, Debug)]
pub struct Copier {
    bytes_per_second: u64,
    piece_bytes: usize,
    asked: Option<Nanos>,
    next_at: Nanos,
}

impl Copier {
    /// A copier that is limited to `bytes_per_second`.
    #[must_use]
    pub fn new(bytes_per_second: u64) -> Self {
        let (least, _) = COPY_PIECE_BYTES;
        let bytes_per_second = bytes_per_second.max(1);
        Self { bytes_per_second, piece_bytes: least, asked: None, next_at: Nanos(0) }
    }

    /// Handles a new connection. A request sent on the old one will not be answered.
    pub fn connected(&mut self, now: Nanos) {
        (self.asked, self.next_at) = (None, now.max(self.next_at));
    }

    /// The number of bytes to request now, if a request is due.
    pub fn ask(&mut self, now: Nanos) -> Option<usize> {
        if self.deadline() > now {
            return None;
        }
        self.asked = Some(now);
        Some(self.piece_bytes)
    }

    /// Handles a received piece. `is_last` means that the leader has no more for now.
    pub fn came(&mut self, now: Nanos, bytes: usize, is_last: bool) {
        let Some(asked) = self.asked.take() else { return };
        let (least, most) = COPY_PIECE_BYTES;
        let (short, long) = PIECE_NS;
        let took = now.since(asked);
        if took > long {
            self.piece_bytes = (self.piece_bytes / 2).max(least);
        } else if took < short && bytes >= self.piece_bytes {
            self.piece_bytes = (self.piece_bytes * 2).min(most);
        }
        let paid = bytes as u64 * Nanos::SECOND / self.bytes_per_second;
        self.next_at = asked.plus(paid.max(if is_last { IDLE_NS } else { 0 }));
    }

    /// When the next request is due.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        self.asked.map_or(self.next_at, |asked| asked.plus(AGAIN_NS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = Nanos::MILLISECOND;

    /// Copies for ten seconds over a connection of `link` bytes per second with a delay of `way_ns`.
    /// Returns the bytes received and the duration of the last piece.
    fn copied(link: u64, way_ns: u64, limit: u64) -> (u64, u64) {
        let mut copier = Copier::new(limit);
        let (mut now, mut bytes, mut took) = (Nanos(0), 0, 0);
        while now < Nanos(10 * Nanos::SECOND) {
            if let Some(piece) = copier.ask(now) {
                took = way_ns + piece as u64 * Nanos::SECOND / link;
                now = now.plus(took);
                copier.came(now, piece, false);
                bytes += piece as u64;
            }
            now = now.max(copier.deadline());
        }
        (bytes, took)
    }

    #[test]
    fn a_slow_link_has_small_pieces_and_a_fast_one_is_used() {
        let (_, took) = copied(50_000, 20 * MS, u64::MAX);
        assert!(took <= 400 * MS, "a word waits for {took} ns");
        let (bytes, _) = copied(100_000_000, MS, u64::MAX);
        assert!(bytes > 200_000_000, "{bytes}");
    }

    #[test]
    fn copy_respects_the_rate_limit() {
        let (bytes, _) = copied(100_000_000, MS, 1_000_000);
        assert!((9_000_000..=10_100_000).contains(&bytes), "{bytes}");
    }

    #[test]
    fn unanswered_request_is_resent_and_an_idle_edge_polls_each_second() {
        let mut copier = Copier::new(u64::MAX);
        assert!(copier.ask(Nanos(0)).is_some() && copier.ask(Nanos(MS)).is_none());
        assert!(copier.ask(Nanos(AGAIN_NS)).is_some());
        copier.came(Nanos(AGAIN_NS + MS), 0, true);
        assert_eq!(copier.deadline(), Nanos(AGAIN_NS + IDLE_NS));
        copier.ask(copier.deadline());
        copier.connected(Nanos(AGAIN_NS + IDLE_NS + MS));
        assert!(copier.ask(Nanos(AGAIN_NS + IDLE_NS + MS)).is_some());
    }
}
