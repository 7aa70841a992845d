//! The speed of a TCP sender that takes each loss for congestion, as Reno and CUBIC do.

use super::plan::MILLION;
use quorate_base::types::Nanos;

pub(super) const SEGMENT_BYTES: u64 = 1448;
/// RFC 6928.
const INITIAL_WINDOW_BYTES: u64 = 10 * SEGMENT_BYTES;
/// The largest send buffer of Linux by default.
const WINDOW_BYTES_MAX: u64 = 4 << 20;
/// A sender that has been idle for a retransmission timeout starts slowly again.
const RESTART_NS: u64 = 200 * Nanos::MILLISECOND;

#[derive(Clone)]
pub(super) struct TcpSender {
    pub(super) round_trip_ns: u64,
    /// The mean window that the losses allow.
    steady_bytes: u64,
    window_bytes: u64,
    /// When it will have sent all queued bytes.
    busy_until: Nanos,
}

impl TcpSender {
    /// `loss` is in parts per million.
    pub(super) fn new(round_trip_ns: u64, loss: u64) -> Self {
        // 1.22 · MSS / √loss, from Mathis, Semke, Mahdavi and Ott (1997).
        let steady_bytes = (1220 * SEGMENT_BYTES * 1000).checked_div((loss * MILLION).isqrt());
        let steady_bytes = steady_bytes.unwrap_or(WINDOW_BYTES_MAX).min(WINDOW_BYTES_MAX);
        Self { round_trip_ns, steady_bytes, window_bytes: 0, busy_until: Nanos(0) }
    }

    /// The time for `bytes` of a long transfer.
    pub(super) const fn steady_ns(&self, bytes: u64) -> u64 {
        bytes * self.round_trip_ns / self.steady_bytes
    }

    /// The bytes that it keeps under way while it has enough to send.
    pub(super) const fn window_bytes(&self) -> u64 {
        self.window_bytes
    }

    /// The loss at which a sender settles on this window, in parts per million.
    pub(super) const fn loss_at(window_bytes: u64) -> u64 {
        (1220 * SEGMENT_BYTES / window_bytes).pow(2)
    }

    /// Queues bytes. Returns when the window allows the last of them.
    pub(super) fn send(&mut self, now: Nanos, bytes: u64) -> Nanos {
        if self.window_bytes == 0 || now.since(self.busy_until) > RESTART_NS + self.round_trip_ns {
            self.window_bytes = INITIAL_WINDOW_BYTES.min(self.steady_bytes);
        }
        self.busy_until = self.busy_until.max(now);
        let mut left = bytes;
        while left > 0 {
            let sent = left.min(self.window_bytes);
            self.busy_until = self.busy_until.plus(sent * self.round_trip_ns / self.window_bytes);
            self.window_bytes = (self.window_bytes + sent).min(self.steady_bytes);
            left -= sent;
        }
        self.busy_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_of_80_ms_and_half_a_percent_of_loss_carry_312_kb_a_second() {
        let end = TcpSender::new(80 * Nanos::MILLISECOND, 5000).send(Nanos(0), 31_200_000);
        assert_eq!((end.0 + Nanos::SECOND / 2) / Nanos::SECOND, 100);
    }
}
