//! Limits what one connection has in flight, because the cluster applies it before any later order
//! of another counterparty.

use std::collections::VecDeque;

use crate::types::Nanos;

/// Enough for full batches at the round trip of a local network.
const COMMANDS_MIN: usize = 64;
/// A longer round trip gets one command for each such time, which allows 100,000 per second.
const COMMAND_NS: u64 = 10 * Nanos::MICROSECOND;
/// The bytes that may be in flight, for each command that may be.
const COMMAND_BYTES: usize = 1024;

#[derive(Default)]
pub(crate) struct Window {
    /// The size of each unanswered command.
    sizes: VecDeque<usize>,
    bytes: usize,
    /// When the oldest unanswered command was sent, if no other was in flight then.
    probed_at: Option<Nanos>,
    /// The shortest round trip. A queue in the cluster cannot raise it, and so not the limit either.
    round_trip_ns: Option<u64>,
}

impl Window {
    pub(crate) fn has_room(&self) -> bool {
        let commands = COMMANDS_MIN.max((self.round_trip_ns.unwrap_or(0) / COMMAND_NS) as usize);
        self.sizes.len() < commands && self.bytes < commands * COMMAND_BYTES
    }

    pub(crate) fn sent(&mut self, bytes: usize, now: impl FnOnce() -> Nanos) {
        if self.sizes.is_empty() {
            self.probed_at = Some(now());
        }
        self.sizes.push_back(bytes);
        self.bytes += bytes;
    }

    /// Takes the answers to the oldest `count` commands.
    pub(crate) fn answered(&mut self, count: usize, now: impl FnOnce() -> Nanos) {
        if let Some(sent_at) = self.probed_at.take_if(|_| count > 0) {
            let measured = now().since(sent_at);
            self.round_trip_ns = Some(self.round_trip_ns.map_or(measured, |ns| ns.min(measured)));
        }
        self.bytes -= self.sizes.drain(..count.min(self.sizes.len())).sum::<usize>();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills the window, and answers everything after the round trip. Returns how many fitted.
    fn round(window: &mut Window, bytes: usize, round_trip_us: u64) -> usize {
        let mut count = 0;
        while window.has_room() {
            window.sent(bytes, || Nanos(0));
            count += 1;
        }
        window.answered(0, || Nanos(1));
        window.answered(count, || Nanos(round_trip_us * Nanos::MICROSECOND));
        count
    }

    #[test]
    fn window_follows_the_shortest_round_trip_and_not_a_queue() {
        let mut window = Window::default();
        let counts = [2000, 50_000, 100, 50_000, 100].map(|us| round(&mut window, 300, us));
        assert_eq!(counts, [64, 200, 200, 64, 64]);
    }

    #[test]
    fn fewer_large_messages_fit() {
        let mut window = Window::default();
        assert_eq!([30_000, 100_000, 300].map(|bytes| round(&mut window, bytes, 100)), [3, 1, 64]);
    }
}
