//! Flow control: each receiver's progress, and the send limit that follows from it.

use super::datagram::StatusBody;
use super::round_trip::RoundTrip;
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Nanos, Position, Received};

/// Which receivers limit a sender.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Pace {
    /// The slowest receiver, so that none falls behind.
    All,
    /// The N-th fastest receiver. Slower ones may fall behind and then need catch-up. 0 means no limit.
    Fastest(usize),
}

/// The flow-control fields of a receiver's status.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Report {
    /// End of its contiguous bytes.
    pub received: Received,
    /// End of its receive window, exclusive; 0 if not reported.
    pub window_end: Position,
    /// The newest send stamp that it has received; 0 if not reported.
    pub echo: Nanos,
    /// Time between receiving that stamp and reporting it, in nanoseconds.
    pub held_ns: u64,
}

impl Report {
    /// A report with only the received position, as piggybacked on every client channel datagram.
    #[must_use]
    pub fn received(received: Received) -> Self {
        Self { received, window_end: Position(0), echo: Nanos(0), held_ns: 0 }
    }
}

impl From<&StatusBody> for Report {
    fn from(body: &StatusBody) -> Self {
        Self {
            received: Received(Position(body.received.get())),
            window_end: Position(body.window_end.get()),
            echo: Nanos(body.echo.get()),
            held_ns: body.held.get(),
        }
    }
}

/// What the sender knows of one receiver.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Peer {
    /// End of its contiguous bytes: an assumption until the first report, then the highest reported.
    pub(crate) received: Position,
    /// End of its receive window: an assumption until it is reported, then the highest reported.
    pub(crate) window_end: Position,
    /// Whether a report has arrived.
    reported: bool,
    /// The newest send stamp that it has echoed.
    pub(crate) echo: Option<Nanos>,
    pub(crate) round_trip: RoundTrip,
    /// Heartbeats sent since it last made progress: the exponent of the backoff.
    pub(crate) repeats: u32,
    /// Whether it takes part in flow control.
    pub(crate) paces: bool,
}

impl Peer {
    pub(crate) fn new(start: Position, window_bytes: u64, round_trip_ns: u64) -> Self {
        Self {
            received: start,
            window_end: start.plus(window_bytes),
            reported: false,
            echo: None,
            round_trip: RoundTrip::new(round_trip_ns),
            repeats: 0,
            paces: true,
        }
    }
    /// Restarts the receiver at `start` and discards its reports. Keeps `round_trip` and `paces`.
    pub(crate) fn begin_again(&mut self, start: Position, window_bytes: u64) {
        let fresh = Self::new(start, window_bytes, 0);
        *self = Self { round_trip: self.round_trip, paces: self.paces, ..fresh };
    }
    /// Applies a report, which the caller has checked against the send position. Returns whether the
    /// received position or the window end changed.
    pub(crate) fn report(&mut self, now: Nanos, report: &Report) -> bool {
        if report.echo.0 > 0 && report.echo <= now {
            let round_trip_ns = now.since(report.echo).saturating_sub(report.held_ns);
            // A reordered or duplicate status is not a new round-trip sample.
            if self.echo.is_none_or(|newest| report.echo > newest) {
                self.echo = Some(report.echo);
                self.round_trip.sample(round_trip_ns);
            }
        }
        let before = (self.received, self.window_end);
        if !self.reported {
            // The receiver may be below the assumed start, so its first report replaces the assumption.
            self.reported = true;
            self.received = report.received.position();
            if report.window_end > Position(0) {
                self.window_end = report.window_end;
            }
        }
        self.received = self.received.max(report.received.position());
        self.window_end = self.window_end.max(report.window_end);
        let progress = before != (self.received, self.window_end);
        if progress {
            self.repeats = 0;
        }
        progress
    }
}

/// The `position` of the peer that `pace` selects; `None` if no peer limits the sender.
#[inline(always)]
pub(crate) fn paced(
    peers: &[Peer],
    pace: Pace,
    position: impl Fn(&Peer) -> Position + Clone,
) -> Option<Position> {
    if let ([only], Pace::All) = (peers, pace) {
        return only.paces.then(|| position(only));
    }
    let positions = peers.iter().filter(|peer| peer.paces).map(position);
    match pace {
        Pace::All => positions.min(),
        Pace::Fastest(0) => None,
        Pace::Fastest(needed) => nth_highest(&positions, needed).or_else(|| positions.min()),
    }
}

/// The highest position that at least `needed` of `positions` have reached. There are at most
/// [`NODES_MAX`] of them, and `needed` is at least 1.
#[inline(always)]
pub fn nth_highest(
    positions: &(impl Iterator<Item = Position> + Clone),
    needed: usize,
) -> Option<Position> {
    if needed == 1 {
        return positions.clone().max();
    }
    let (mut sorted, mut count) = ([Position(0); NODES_MAX], 0);
    for position in positions.clone() {
        sorted[count] = position;
        count += 1;
    }
    let sorted = &mut sorted[..count];
    sorted.sort_unstable_by(|a, b| b.cmp(a));
    sorted.get(needed - 1).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(received: &[u64]) -> Vec<Peer> {
        let peer = |&at: &u64| Peer { received: Position(at), ..Peer::new(Position(0), 10, 1_000) };
        received.iter().map(peer).collect()
    }

    #[test]
    fn the_pace_is_that_of_the_slowest_or_of_the_quorum() {
        let peers = peers(&[5, 40, 20, 30]);
        let at = |pace| paced(&peers, pace, |peer| peer.received);
        assert_eq!(at(Pace::All), Some(Position(5)));
        assert_eq!(at(Pace::Fastest(2)), Some(Position(30)));
        assert_eq!(at(Pace::Fastest(9)), Some(Position(5)));
        assert_eq!(at(Pace::Fastest(0)), None);
    }

    #[test]
    fn excluded_receiver_does_not_limit_the_sender() {
        let mut peers = peers(&[5, 40, 20]);
        peers[0].paces = false;
        assert_eq!(paced(&peers, Pace::All, |peer| peer.received), Some(Position(20)));
        assert_eq!(paced(&[], Pace::All, |peer| peer.received), None);
    }

    #[test]
    fn the_first_report_replaces_what_was_assumed() {
        let mut peer = Peer::new(Position(1_000), 10, 1_000);
        let report = |at| Report {
            window_end: Position(at + 500),
            ..Report::received(Received(Position(at)))
        };
        assert!(peer.report(Nanos(1), &report(300)));
        assert_eq!((peer.received, peer.window_end), (Position(300), Position(800)));
        assert!(!peer.report(Nanos(2), &report(200)));
        assert_eq!((peer.received, peer.window_end), (Position(300), Position(800)));
        let mut peer = Peer::new(Position(1_000), 10, 1_000);
        peer.report(Nanos(1), &Report::received(Received(Position(1_000))));
        assert_eq!(peer.window_end, Position(1_010), "it does not say");
    }

    #[test]
    fn a_late_status_changes_neither_position_nor_round_trip() {
        let mut peer = Peer::new(Position(0), 10, 1_000);
        let report = |received, echo| Report {
            received: Received(Position(received)),
            window_end: Position(received + 10),
            echo: Nanos(echo),
            held_ns: 500,
        };
        assert!(peer.report(Nanos(100_000), &report(7, 50_000)));
        assert_eq!(peer.round_trip.smoothed_ns(), 49_500);
        assert!(!peer.report(Nanos(900_000), &report(3, 10_000)));
        assert_eq!((peer.received, peer.echo), (Position(7), Some(Nanos(50_000))));
        assert_eq!(peer.round_trip.smoothed_ns(), 49_500);
        assert!(!peer.report(Nanos(1_000), &report(3, 900_000)), "an echo from the future is none");
        assert_eq!(peer.echo, Some(Nanos(50_000)));
    }
}
