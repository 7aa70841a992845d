//! Decides how many connections a transfer uses.
//!
//! Random loss limits each TCP connection by itself, so a further one adds its rate. On a full link, it would only
//! lengthen the queue in which the live stream waits too. The number therefore grows until requests for no bytes
//! come back late, or until each connection carries only a few segments in a round trip.
//!
//! A busy host delays those requests too. But a full link stays full with fewer connections, so the delay counts
//! only while the transfer keeps most of its rate.

use quorate_base::limits::{CATCH_UP_CONNECTIONS_MAX, LANE_PIECE_BYTES};
use quorate_base::types::Nanos;

/// Below this round trip, one connection is quick despite losses, ns.
pub(super) const NEAR_NS: u64 = 5 * Nanos::MILLISECOND;
/// An echo that takes this much longer than the quickest one has queued, ns.
const QUEUED_NS: u64 = 20 * Nanos::MILLISECOND;
/// The link is full once this many echoes in a row have queued. A single one may have been retransmitted.
const QUEUED_ECHOES: u32 = 3;
const SEGMENT_BYTES: u64 = 1448;
/// A connection that carries less in a round trip suffers from congestion.
const CROWDED_BYTES: u64 = 3 * SEGMENT_BYTES;
/// One that carries this much leaves room for another.
const ROOMY_BYTES: u64 = 4 * SEGMENT_BYTES;
/// The most connections that one piece adds, until the link is full for the first time.
const FIRST_STEP_MAX: u64 = 3;
/// For this long after such a step, another is likely, ns.
const GROWING_NS: u64 = Nanos::SECOND;

#[derive(Clone, Debug)]
pub(super) struct Width {
    connections: usize,
    has_been_full: bool,
    changed_at: Nanos,
    /// The quickest echo since the last one that had the link to itself, ns.
    round_trip_ns: Option<u64>,
    queued_echoes: u32,
    rate: Rate,
}

/// Compares the present rate of all connections with that of more of them.
#[derive(Clone, Debug, Default)]
struct Rate {
    since: Nanos,
    pieces: u64,
    /// The best time between two pieces, ns, and the connections that achieved it.
    best: (u64, usize),
    /// Fewer connections have lost over a quarter of that rate.
    has_suffered: bool,
}

impl Rate {
    fn on_piece(&mut self, now: Nanos, connections: usize) {
        self.pieces += 1;
        if self.pieces < 2 * connections as u64 + 2 {
            return;
        }
        let gap_ns = now.since(self.since) / core::mem::take(&mut self.pieces);
        self.since = now;
        if gap_ns < self.best.0 || connections >= self.best.1 {
            self.best = (gap_ns, connections);
        }
        self.has_suffered = gap_ns - gap_ns / 4 > self.best.0;
    }
}

impl Width {
    pub(super) fn new(now: Nanos) -> Self {
        Self {
            connections: 1,
            has_been_full: false,
            changed_at: now,
            round_trip_ns: None,
            queued_echoes: 0,
            rate: Rate { since: now, ..Rate::default() },
        }
    }

    pub(super) fn connections(&self) -> usize {
        if self.is_near() { 1 } else { self.connections }
    }

    /// The connections to keep open. While their number grows quickly, the next ones shake hands in advance.
    pub(super) fn opened(&self, now: Nanos) -> usize {
        let is_distant = self.round_trip_ns.is_some() && !self.is_near();
        let is_growing =
            is_distant && !self.has_been_full && now.since(self.changed_at) < GROWING_NS;
        let factor = if is_growing { 1 + FIRST_STEP_MAX as usize } else { 1 };
        (factor * self.connections()).min(CATCH_UP_CONNECTIONS_MAX)
    }

    pub(super) fn is_near(&self) -> bool {
        self.round_trip_ns.is_some_and(|it| it < NEAR_NS)
    }

    /// Whether the delay has left one connection. The route may have become longer, which only an idle link shows.
    pub(super) const fn needs_pause(&self) -> bool {
        self.connections == 1 && self.queued_echoes > 0
    }

    /// A request for no bytes on an idle connection was answered after `took_ns`. `was_alone` if all were idle.
    pub(super) fn on_echo(&mut self, now: Nanos, took_ns: u64, was_alone: bool) {
        let known_ns = self.round_trip_ns.filter(|_| !(was_alone && self.needs_pause()));
        let quickest_ns = known_ns.map_or(took_ns, |it| it.min(took_ns));
        self.round_trip_ns = Some(quickest_ns);
        let has_queued = took_ns - quickest_ns > QUEUED_NS && !self.rate.has_suffered;
        self.queued_echoes = if has_queued { self.queued_echoes.saturating_add(1) } else { 0 };
        if self.queued_echoes >= QUEUED_ECHOES {
            self.has_been_full = true;
            self.narrow(now, 2 * took_ns);
        }
    }

    /// One connection has carried a whole piece in `took_ns`.
    pub(super) fn on_piece(&mut self, now: Nanos, took_ns: u64) {
        self.rate.on_piece(now, self.connections);
        let Some(round_trip_ns) = self.round_trip_ns else { return };
        let window_bytes = LANE_PIECE_BYTES.saturating_mul(round_trip_ns) / took_ns.max(1);
        if window_bytes < CROWDED_BYTES {
            return self.narrow(now, round_trip_ns);
        }
        if window_bytes < ROOMY_BYTES || self.queued_echoes > 0 {
            return;
        }
        if !self.has_been_full {
            let step = (window_bytes / CROWDED_BYTES - 1).clamp(1, FIRST_STEP_MAX);
            self.set(now, self.connections + step as usize);
        } else if now.since(self.changed_at) >= took_ns {
            self.set(now, self.connections + 1);
        }
    }

    /// A further connection has failed. A firewall may limit their number.
    pub(super) fn on_failure(&mut self, now: Nanos) {
        self.has_been_full = true;
        self.set(now, self.connections - 1);
    }

    fn narrow(&mut self, now: Nanos, pause_ns: u64) {
        if now.since(self.changed_at) >= pause_ns {
            self.set(now, self.connections - 1);
        }
    }

    fn set(&mut self, now: Nanos, connections: usize) {
        let connections = connections.clamp(1, CATCH_UP_CONNECTIONS_MAX);
        if core::mem::replace(&mut self.connections, connections) != connections {
            self.changed_at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = Nanos::MILLISECOND;

    /// The most connections during the second minute on a link with a round trip of 80 ms. The link carries
    /// `link_bytes` in a round trip and queues `queue_bytes`, and its losses allow each connection `window_bytes`.
    fn settled(link_bytes: u64, queue_bytes: u64, window_bytes: u64) -> usize {
        let mut width = Width::new(Nanos(0));
        let mut now = Nanos(0);
        let mut most = 0;
        width.on_echo(now, 80 * MS, true);
        while now < Nanos(120 * Nanos::SECOND) {
            let count = width.connections() as u64;
            let flying = (count * window_bytes).min(link_bytes + queue_bytes);
            let others = if count > 1 { flying } else { 0 };
            let piece_ns = LANE_PIECE_BYTES * count * 80 * MS / flying.min(link_bytes);
            now = now.plus(piece_ns / count);
            width.on_echo(now, 80 * MS * others.max(link_bytes) / link_bytes, count == 1);
            width.on_piece(now, piece_ns);
            if now > Nanos(60 * Nanos::SECOND) {
                most = most.max(width.connections());
            }
        }
        most
    }

    #[test]
    fn lossy_link_with_room_gets_all_connections() {
        assert_eq!(settled(1_000_000, 1_000_000, 12_000), CATCH_UP_CONNECTIONS_MAX);
    }

    #[test]
    fn full_link_gets_no_more_than_fill_it() {
        assert!((4..=8).contains(&settled(100_000, 300_000, 25_000)), "with a queue");
        assert!(settled(20_000, 0, 25_000) <= 4, "without one");
        assert_eq!(settled(5_000, 5_000, 25_000), 1);
    }

    #[test]
    fn delay_of_a_busy_host_leaves_most_connections() {
        let mut width = Width::new(Nanos(0));
        let mut now = Nanos(0);
        for piece in 0..5000 {
            width.on_echo(now, if piece < 200 { 80 * MS } else { 150 * MS }, false);
            now = now.plus(400 * MS / width.connections() as u64);
            width.on_piece(now, 400 * MS);
            assert!(piece < 200 || width.connections() >= CATCH_UP_CONNECTIONS_MAX / 2, "{piece}");
        }
    }

    #[test]
    fn longer_route_is_no_queue() {
        let mut width = Width::new(Nanos(0));
        width.on_echo(Nanos(0), 40 * MS, true);
        for now in (1..200).map(|step| Nanos(step * 500 * MS)) {
            width.on_echo(now, 80 * MS, width.needs_pause());
            width.on_piece(now, 400 * MS);
        }
        assert_eq!(width.connections(), CATCH_UP_CONNECTIONS_MAX);
    }

    #[test]
    fn near_source_gets_one_connection() {
        let mut width = Width::new(Nanos(0));
        width.on_echo(Nanos(MS), MS, true);
        width.on_piece(Nanos(2 * MS), MS);
        assert_eq!(width.connections(), 1);
    }
}
