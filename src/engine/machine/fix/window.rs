//! Limits the messages of one connection that can be ahead of another counterparty's order.
//!
//! All sessions share two kinds of queue: the log until a node has applied it, and that node's output
//! until it is stored. The leader's reply shows only that a command has left the first one there. So
//! a command stays in the window until the gateway has also read its stream up to that command.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_base::types::{Nanos, Sequence, SessionId};

/// The window of a connection that shares its gateway with other active ones.
const SHARED: usize = 16;
/// The window of a connection that has been the only active one for `ALONE_AFTER_NS`.
const ALONE: usize = 128;
const ALONE_AFTER_NS: u64 = Nanos::SECOND;
/// The largest window that can be configured.
pub const IN_FLIGHT_MAX: u32 = 256;
/// The bytes that may be in flight, for each command that may be.
const COMMAND_BYTES: usize = 1024;

/// Which connection of a gateway has sent the latest application messages, and since when.
///
/// The two values are not updated together. A race only gives one message the wrong window.
#[derive(Default)]
pub struct Activity {
    session: AtomicU64,
    since_ns: AtomicU64,
}

impl Activity {
    /// Notes an application message.
    #[doc(hidden)]
    pub fn note(&self, session: SessionId, now: Nanos) {
        if self.session.load(Relaxed) != session.0 {
            self.since_ns.store(now.0, Relaxed);
            self.session.store(session.0, Relaxed);
        }
    }

    /// Returns the default size of the connection's window.
    #[doc(hidden)]
    pub fn window(&self, session: SessionId, now: Nanos) -> usize {
        let is_alone = self.session.load(Relaxed) == session.0
            && now.since(Nanos(self.since_ns.load(Relaxed))) >= ALONE_AFTER_NS;
        if is_alone { ALONE } else { SHARED }
    }
}

struct Command {
    bytes: usize,
    /// Its log entry, once it is answered.
    entry: Sequence,
}

pub struct Window {
    /// How many commands may be in flight.
    #[doc(hidden)]
    pub size: usize,
    commands: VecDeque<Command>,
    bytes: usize,
    /// This many of the oldest commands are answered.
    answered: usize,
    /// This many of the oldest commands end with a mark.
    marked: usize,
}

impl Default for Window {
    fn default() -> Self {
        Self { size: SHARED, commands: VecDeque::new(), bytes: 0, answered: 0, marked: 0 }
    }
}

impl Window {
    #[doc(hidden)]
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.commands.len() < self.size && self.bytes < self.size * COMMAND_BYTES
    }

    /// Whether a mark must be sent. That command always publishes a record, and without it a window
    /// full of commands that publish nothing would never open.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_mark(&self) -> bool {
        !self.has_room() && self.marked == 0
    }

    /// Whether the oldest command is answered, so that only its output is missing.
    #[doc(hidden)]
    #[must_use]
    pub fn awaits_output(&self) -> bool {
        self.answered > 0
    }

    #[doc(hidden)]
    pub fn sent(&mut self, bytes: usize, is_mark: bool) {
        self.commands.push_back(Command { bytes, entry: Sequence(0) });
        self.bytes += bytes;
        if is_mark {
            self.marked = self.commands.len();
        }
    }

    /// Takes the answer to the oldest unanswered command.
    #[doc(hidden)]
    pub fn answer(&mut self, entry: Sequence) {
        if let Some(command) = self.commands.get_mut(self.answered) {
            command.entry = entry;
            self.answered += 1;
        }
    }

    /// Removes the answered commands up to the log entry whose output has been read.
    #[doc(hidden)]
    pub fn release_through(&mut self, entry: Sequence) {
        let answered = self.commands.iter().take(self.answered);
        let count = answered.take_while(|command| command.entry <= entry).count();
        self.bytes -= self.commands.drain(..count).map(|command| command.bytes).sum::<usize>();
        self.answered -= count;
        self.marked = self.marked.saturating_sub(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::prng::Prng;

    const FLOODER: SessionId = SessionId(1);
    const QUIET: SessionId = SessionId(2);

    #[derive(Clone, Copy, PartialEq)]
    enum Entry {
        Flood { has_output: bool },
        Mark,
        Quiet,
    }

    /// Floods a log whose output is stored more slowly than the leader answers, beside a session with
    /// one order at a time. Returns the most messages of the flood that were ahead of such an order,
    /// and how many got through.
    fn flood(seed: u64, has_output: bool, waits_for_output: bool) -> (usize, usize) {
        let (mut random, activity) = (Prng::new(seed), Activity::default());
        let (mut window, mut log) = (Window::default(), Vec::new());
        // The numbers of entries that are answered and stored, and the flooder's last record.
        let (mut answered, mut stored, mut read, mut most_ahead) = (0, 0, 0, 0);
        let count = |entries: &[Entry]| {
            entries.iter().filter(|entry| matches!(entry, Entry::Flood { .. })).count()
        };
        for step in 0..2000 {
            let now = Nanos(step * Nanos::MILLISECOND);
            match random.below(8) {
                0 if !log[stored..].contains(&Entry::Quiet) => {
                    activity.note(QUIET, now);
                    most_ahead = most_ahead.max(count(&log[stored..]));
                    log.push(Entry::Quiet);
                }
                1 if stored < answered => {
                    if matches!(log[stored], Entry::Mark | Entry::Flood { has_output: true }) {
                        read = stored as u64 + 1;
                    }
                    stored += 1;
                }
                2.. if answered < log.len() => {
                    if log[answered] != Entry::Quiet {
                        window.answer(Sequence(answered as u64 + 1));
                    }
                    answered += 1;
                }
                _ => {}
            }
            window.release_through(Sequence(if waits_for_output { read } else { u64::MAX }));
            activity.note(FLOODER, now);
            window.size = activity.window(FLOODER, now);
            while window.has_room() {
                window.sent(200, false);
                log.push(Entry::Flood { has_output });
            }
            if waits_for_output && window.needs_mark() {
                window.sent(3, true);
                log.push(Entry::Mark);
            }
        }
        (most_ahead, count(&log[..stored]))
    }

    #[test]
    fn at_most_one_window_of_a_flood_is_ahead_of_another_sessions_order() {
        for (seed, has_output) in (0..10).zip([true, false].into_iter().cycle()) {
            let (ahead, passed) = flood(seed, has_output, true);
            assert!(ahead <= SHARED && passed > 5 * SHARED, "seed {seed}: {ahead}, {passed}");
        }
    }

    #[test]
    fn replies_alone_would_let_the_output_of_a_flood_pile_up() {
        assert!(flood(0, true, false).0 > 4 * SHARED);
    }

    #[test]
    fn window_is_large_only_after_a_second_without_other_senders() {
        let (activity, at) = (Activity::default(), |ms| Nanos(ms * Nanos::MILLISECOND));
        let steps = [(FLOODER, 5000), (FLOODER, 5999), (FLOODER, 6000), (QUIET, 6001)];
        let later = [(FLOODER, 6002), (FLOODER, 7001), (FLOODER, 7002)];
        let sizes = steps.into_iter().chain(later).map(|(sender, ms)| {
            activity.note(sender, at(ms));
            activity.window(FLOODER, at(ms))
        });
        assert_eq!(sizes.collect::<Vec<_>>(), [16, 16, 128, 16, 16, 16, 128]);
    }

    #[test]
    fn fewer_large_messages_fit() {
        let counts = [6000, 30_000, 300].map(|bytes| {
            let mut window = Window::default();
            while window.has_room() {
                window.sent(bytes, false);
            }
            window.commands.len()
        });
        assert_eq!(counts, [3, 1, 16]);
    }
}
