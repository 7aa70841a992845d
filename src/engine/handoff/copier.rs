//! Paces an edge's copy of the cluster's log. It requests one piece at a time, and keeps pieces small
//! enough that control messages on the same connection are not delayed for long.

use quorate_base::types::Nanos;

/// The minimum and maximum size of a piece.
pub(super) const COPY_PIECE_BYTES: (usize, usize) = (4 * 1024, 60 * 1024);
/// The piece size doubles if a piece takes less than the first time, and halves if it takes longer
/// than the second. Both count from the shortest reply time, because distance delays no other message.
const PIECE_NS: (u64, u64) = (50 * Nanos::MILLISECOND, 200 * Nanos::MILLISECOND);
/// A piece that takes this long in all never doubles. On a very slow link, even the shortest reply time
/// is mostly transmission.
const SLOW_NS: u64 = 700 * Nanos::MILLISECOND;
/// How long the shortest reply time is valid, since the route may change.
const MEASURED_NS: u64 = 60 * Nanos::SECOND;
/// The polling interval of an edge that has caught up.
const IDLE_NS: u64 = Nanos::SECOND;
/// The resend timeout. The leader drops a request if it has no room for the reply.
const AGAIN_NS: u64 = 5 * Nanos::SECOND;

/// Decides when to request the next piece of the log, and its size.
#[derive(Clone, Debug)]
pub struct Copier {
    bytes_per_second: u64,
    piece_bytes: usize,
    /// The shortest reply time since `measured_from`.
    shortest_ns: u64,
    measured_from: Nanos,
    asked: Option<Nanos>,
    next_at: Nanos,
}

impl Copier {
    /// A copier that is limited to `bytes_per_second`.
    #[must_use]
    pub fn new(bytes_per_second: u64) -> Self {
        let (least, _) = COPY_PIECE_BYTES;
        let bytes_per_second = bytes_per_second.max(1);
        Self {
            bytes_per_second,
            piece_bytes: least,
            shortest_ns: u64::MAX,
            measured_from: Nanos(0),
            asked: None,
            next_at: Nanos(0),
        }
    }

    /// Handles a new connection. A request sent on the old one will not be answered.
    pub fn connected(&mut self, now: Nanos) {
        self.asked = None;
        self.next_at = now.max(self.next_at);
        self.measure_anew(now);
    }

    /// Starts from the smallest piece. The transmission of a larger one would count as distance.
    const fn measure_anew(&mut self, now: Nanos) {
        self.piece_bytes = COPY_PIECE_BYTES.0;
        self.shortest_ns = u64::MAX;
        self.measured_from = now;
    }

    /// The number of bytes to request now, if a request is due.
    pub fn ask(&mut self, now: Nanos) -> Option<usize> {
        if self.deadline() > now {
            return None;
        }
        if now.since(self.measured_from) >= MEASURED_NS {
            self.measure_anew(now);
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
        self.shortest_ns = self.shortest_ns.min(took);
        let delay = took - self.shortest_ns;
        if delay > long {
            self.piece_bytes = (self.piece_bytes / 2).max(least);
        } else if delay < short && took < SLOW_NS && bytes >= self.piece_bytes {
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

    const FAST: u64 = 100_000_000;

    struct Transfer {
        copier: Copier,
        now: Nanos,
    }

    struct Minute {
        kib_per_second: u64,
        /// The longest time for which one piece has held up a heartbeat.
        blocked_ms: u64,
    }

    impl Transfer {
        fn new(limit: u64) -> Self {
            Self { copier: Copier::new(limit), now: Nanos(0) }
        }

        /// Copies for a minute over a connection of `link` bytes per second.
        fn run(&mut self, link: u64, round_trip_ms: u64) -> Minute {
            let end = self.now.plus(60 * Nanos::SECOND);
            let mut bytes = 0;
            let mut blocked_ms = 0;
            while self.now < end {
                let piece = self.copier.ask(self.now).unwrap();
                let sending = piece as u64 * Nanos::SECOND / link;
                let arrival = self.now.plus(round_trip_ms * MS + sending);
                self.copier.came(arrival, piece, false);
                bytes += piece as u64;
                blocked_ms = blocked_ms.max(sending / MS);
                self.now = arrival.max(self.copier.deadline());
            }
            Minute { kib_per_second: bytes / 1024 / 60, blocked_ms }
        }
    }

    #[test]
    fn distance_does_not_shrink_the_pieces_even_when_the_route_grows() {
        let mut transfer = Transfer::new(u64::MAX);
        for (round_trip_ms, least) in [(1, 20_000), (70, 800), (300, 190), (600, 90)] {
            transfer.run(FAST, round_trip_ms);
            let rate = transfer.run(FAST, round_trip_ms).kib_per_second;
            assert!(rate >= least, "{rate} KiB/s at {round_trip_ms} ms");
        }
    }

    #[test]
    fn pieces_on_a_slow_link_stay_small() {
        for (link, most_ms) in [(4_000, 1_024), (16_000, 512), (50_000, 200)] {
            let mut transfer = Transfer::new(u64::MAX);
            for _ in 0..10 {
                let blocked_ms = transfer.run(link, 70).blocked_ms;
                assert!(blocked_ms <= most_ms, "{blocked_ms} ms at {link} bytes a second");
            }
        }
    }

    #[test]
    fn piece_that_silenced_a_connection_is_not_requested_on_the_next() {
        let mut copier = Copier::new(u64::MAX);
        for _ in 0..5 {
            let piece = copier.ask(Nanos(0)).unwrap();
            copier.came(Nanos(0), piece, false);
        }
        assert_eq!(copier.ask(Nanos(0)), Some(COPY_PIECE_BYTES.1));
        copier.connected(Nanos(MS));
        assert_eq!(copier.ask(Nanos(MS)), Some(COPY_PIECE_BYTES.0));
    }

    #[test]
    fn copy_respects_the_rate_limit() {
        let rate = Transfer::new(1_024_000).run(FAST, 1).kib_per_second;
        assert!((900..=1_010).contains(&rate), "{rate}");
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
