//! Detects a path that silently drops large datagrams (an MTU black hole), and picks a smaller
//! size for it. A probe finds out when a larger size works.
//!
//! The evidence is a run of repairs of the same bytes that do not arrive, although a small datagram
//! sent after them does. A dead or cut-off receiver gives no such evidence.

use super::datagram::NakRange;
use super::network::PathOptions;
use quorate_base::limits::{DATAGRAM_BYTES_DEFAULT, DATAGRAM_BYTES_MAX, LANE_GAPS_MAX};
use quorate_base::types::{Nanos, Position};

/// UDP payload that fits the minimum MTU of IPv6, and so nearly every tunnel.
pub const DATAGRAM_BYTES_SAFE: usize = 1200;
/// The UDP payloads to try, smallest first. One fits the jumbo frames of switches and clouds, whose smallest MTU
/// is 8,500 bytes, and the other fits loopback.
pub const JUMBO_SIZES: [usize; 2] = [8448, 65_472];
/// How long to wait after a probe that got no answer, in nanoseconds.
pub const PROBE_INTERVAL_NS: u64 = Nanos::SECOND;
/// The body of a probe.
pub static PADDING: [u8; DATAGRAM_BYTES_MAX] = [0; DATAGRAM_BYTES_MAX];
/// Sizes to fall back to, largest first. The last one fits the minimum of IPv4.
const STEPS: [usize; 3] = [DATAGRAM_BYTES_DEFAULT, DATAGRAM_BYTES_SAFE, 512];
/// Most bytes that header, channel header, channel MAC and encryption add to the bytes of a stream.
const OVERHEAD_BYTES: usize = 148;
/// The most ranges in a NAK datagram. A receiver does not learn the size of its path, so they fit the smallest.
pub const NAK_DATAGRAM_RANGES: usize = (STEPS[2] - OVERHEAD_BYTES) / size_of::<NakRange>();
const _: () = assert!(LANE_GAPS_MAX <= NAK_DATAGRAM_RANGES);
/// Lost repairs of one position that rule out random loss. A loss of 10 % takes this many for one
/// gap in ten billion.
const NAKS_MIN: u32 = 10;
/// How long the position must have been stuck, in nanoseconds.
const STUCK_NS: u64 = 20 * Nanos::MILLISECOND;

/// The value of `transport.datagram_bytes` with which no datagram exceeds `bytes`. The default would
/// not do, because it allows [`JUMBO_SIZES`].
#[must_use]
pub const fn setting_for(bytes: usize) -> usize {
    if bytes == DATAGRAM_BYTES_DEFAULT { 1400 } else { bytes }
}

/// The first gap of the receiver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Gap {
    from: Position,
    bytes: usize,
    /// If a datagram of this send time arrives and the gap remains, the repairs were lost.
    judged_from: Nanos,
    naks: u32,
}

/// The datagram size for one path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PathMtu {
    datagram_bytes: usize,
    gap: Option<Gap>,
    /// The repairs that were lost for abandoned gaps. They count for the next gap.
    earlier_naks: u8,
    /// The size of the last probe, or 0.
    probed_bytes: u16,
    /// Jumbo datagrams were lost although their probe had arrived. Each new attempt would stall the path.
    has_lost_jumbo: bool,
}

impl PathMtu {
    #[must_use]
    pub const fn new(datagram_bytes: usize) -> Self {
        Self { datagram_bytes, gap: None, earlier_naks: 0, probed_bytes: 0, has_lost_jumbo: false }
    }

    /// Returns the size of a probe to send, if the path might carry more than it does.
    pub fn probe(&mut self, options: PathOptions) -> Option<usize> {
        // A channel starts without a size of its own, and then uses the network's.
        let size = if self.datagram_bytes == usize::MAX {
            options.datagram_bytes
        } else {
            self.datagram_bytes
        };
        let bytes = if size < options.datagram_bytes {
            Some(options.datagram_bytes)
        } else if options.has_jumbo && !self.has_lost_jumbo {
            JUMBO_SIZES.into_iter().find(|jumbo| *jumbo > size)
        } else {
            None
        };
        self.probed_bytes = bytes.unwrap_or(0) as u16;
        bytes
    }

    /// The receiver has got a probe.
    pub fn on_probed(&mut self) {
        if self.probed_bytes > 0 {
            self.datagram_bytes = core::mem::take(&mut self.probed_bytes).into();
        }
        self.gap = None;
    }

    /// Whether a probe has raised the size above the network's own.
    #[must_use]
    pub fn is_jumbo(&self) -> bool {
        JUMBO_SIZES.contains(&self.datagram_bytes)
    }

    /// Largest datagram to send on this path.
    #[must_use]
    pub const fn datagram_bytes(&self) -> usize {
        self.datagram_bytes
    }

    /// Forgets the evidence, because positions start over. The size stays.
    pub const fn restart(&mut self) {
        self.gap = None;
    }

    /// The gap gets no more repairs: a new channel replaces a stuck one, or a member's bytes have left
    /// the leader's memory. On a long path that happens before enough repairs are lost, so their count
    /// must outlast the gap.
    pub fn abandon_gap(&mut self) {
        if let Some(gap) = self.gap.take() {
            // The last one may only have been in flight.
            self.earlier_naks = (gap.naks.min(NAKS_MIN) - 1) as u8;
        }
    }

    /// The receiver, which has everything below `received`, asks for `ranges`. Each call counts as
    /// one repair, so leave out a request that the sender suppresses.
    pub fn on_nak(&mut self, now: Nanos, received: Position, ranges: &[NakRange]) {
        let Some(first) = ranges.iter().find(|range| range.from.get() == received.0) else {
            return;
        };
        let bytes = first.to.get().saturating_sub(received.0) as usize;
        let known = self.gap.filter(|gap| gap.from == received);
        let earlier = core::mem::take(&mut self.earlier_naks).into();
        let naks = known.map_or(earlier, |gap| gap.naks).saturating_add(1);
        let judged_from = match known {
            None => now.plus(STUCK_NS),
            // On a long path, all of these repairs may be in flight at once.
            Some(gap) if naks <= NAKS_MIN => gap.judged_from.max(now.plus(1)),
            Some(gap) => gap.judged_from,
        };
        self.gap = Some(Gap { from: received, bytes, judged_from, naks });
    }

    /// The receiver reports its position and echoes a send time. Returns whether the size shrank.
    #[inline]
    pub fn on_status(&mut self, received: Position, echo: Nanos) -> bool {
        let Some(gap) = self.gap else { return false };
        if received > gap.from {
            self.gap = None;
        }
        if received != gap.from || gap.naks < NAKS_MIN || echo < gap.judged_from {
            return false;
        }
        let lost_bytes = self.datagram_bytes.min(gap.bytes.saturating_add(OVERHEAD_BYTES));
        // An answer does not name its probe, so a late one may have confirmed the largest size on a path of jumbo frames.
        let jumbo = (self.datagram_bytes == JUMBO_SIZES[1]).then_some(JUMBO_SIZES[0]);
        let Some(smaller) = jumbo.into_iter().chain(STEPS).find(|step| *step < lost_bytes) else {
            return false;
        };
        let has_lost_jumbo = self.has_lost_jumbo || self.is_jumbo();
        *self = Self { has_lost_jumbo, ..Self::new(smaller) };
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: Position = Position(4096);

    fn asked(datagram_bytes: usize, gap_bytes: u64, naks: u32) -> PathMtu {
        let mut path = PathMtu::new(datagram_bytes);
        let gap = NakRange { from: AT.0.into(), to: (AT.0 + gap_bytes).into() };
        for _ in 0..naks {
            path.on_nak(Nanos(0), AT, &[gap]);
        }
        path
    }

    #[test]
    fn lost_repairs_beside_delivered_heartbeats_lower_the_size_step_by_step() {
        for (before, after) in
            [(65_472, 8448), (8448, 1408), (8972, 1408), (1408, 1200), (1200, 512), (512, 512)]
        {
            let mut path = asked(before, 10_000, NAKS_MIN);
            assert_eq!(path.on_status(AT, Nanos(STUCK_NS)), before != after);
            assert!(!path.on_status(AT, Nanos(9 * STUCK_NS)), "each step needs new evidence");
            assert_eq!(path.datagram_bytes(), after);
        }
    }

    #[test]
    fn probes_raise_the_size_in_steps_but_never_back_to_a_jumbo_size_that_was_lost() {
        let plain = PathOptions::new(1408, false);
        let sizes = |mut path: PathMtu, options| {
            let mut next = || path.probe(options).inspect(|_| path.on_probed());
            [next(), next(), next()]
        };
        let jumbo = plain.with_jumbo(true);
        assert_eq!(sizes(PathMtu::new(512), plain), [Some(1408), None, None]);
        assert_eq!(sizes(PathMtu::new(512), jumbo), [1408, 8448, 65_472].map(Some));
        assert_eq!(sizes(PathMtu::new(usize::MAX), jumbo), [Some(8448), Some(65_472), None]);
        let mut path = asked(JUMBO_SIZES[1], 10_000, NAKS_MIN);
        assert!(path.on_status(AT, Nanos(STUCK_NS)));
        path.on_probed();
        assert_eq!((path.datagram_bytes(), sizes(path, jumbo)), (8448, [None; 3]));
    }

    #[test]
    fn repairs_that_may_be_in_flight_do_not_count_as_lost() {
        let mut path = asked(1408, 1336, NAKS_MIN - 1);
        let last = Nanos(5 * STUCK_NS);
        let gap = NakRange { from: AT.0.into(), to: (AT.0 + 1336).into() };
        path.on_nak(last, AT, &[gap]);
        assert!(!path.on_status(AT, last));
        path.on_nak(last.plus(STUCK_NS), AT, &[gap]);
        assert!(path.on_status(AT, last.plus(1)), "later requests do not put the decision off");
    }

    #[test]
    fn other_kinds_of_loss_leave_the_size_alone() {
        let late = Nanos(STUCK_NS);
        assert!(!asked(1408, 1336, NAKS_MIN - 1).on_status(AT, late), "random loss");
        assert!(!asked(1408, 1336, 99).on_status(AT, Nanos(0)), "heartbeats are lost too");
        assert!(!asked(1408, 64, 99).on_status(AT, late), "the lost datagram was small");
        assert!(!asked(1408, 1336, 99).on_status(AT.plus(8), late), "the repair arrived");
    }
}
