//! Limits how many commands of one *kind* a session may have in the log.
//!
//! A session's cheap commands vouch only for further commands that are like them. The kind of a command
//! is its first byte, which is the variant of a typed service's enum. Where that byte means something
//! else, a pipeline has few commands of each kind or all of one, and this limit changes next to nothing.
//!
//! A kind costs what the session's last command of it has cost, or else what anybody's has.

use super::slow_start::FIRST_COMMANDS_MIN;
use quorate_base::frame::run::LENGTH_BYTES;
use quorate_base::types::Nanos;

/// First bytes that differ by a multiple of this count as one kind.
const COMMAND_KINDS: u8 = 64;
/// Batches have as many kinds of their own.
const KINDS: usize = 2 * COMMAND_KINDS as usize;
/// One command raises its kind's cost by at most this factor, because the thread may not have been running.
const RISE: u16 = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct CommandKind(u8);

impl CommandKind {
    pub(super) fn of(command: &[u8]) -> Self {
        Self(command.first().map_or(0, |byte| byte % COMMAND_KINDS))
    }

    /// Batches are alike if their first commands are, and their sizes have the same power of two.
    /// `front` is the start of the batch's `length` bytes.
    pub(super) fn of_batch(front: &[u8], length: usize) -> Self {
        let first = Self::of(front.get(LENGTH_BYTES..).unwrap_or_default());
        // The odd factor gives each size its own kind, away from those of neighbouring variants.
        let size = 11 * length.max(1).ilog2() % u32::from(COMMAND_KINDS);
        Self(COMMAND_KINDS + (first.0 + size as u8) % COMMAND_KINDS)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    booked: u16,
    /// The time of the last command, or 0 until one is timed.
    cost_us: u16,
}

impl Tally {
    /// Only a few commands while their cost is unknown. Otherwise a little more than fills the window:
    /// a session that met this limit before the window was full would lose its turn.
    fn limit(self, of_all: Self, window_ns: u64) -> u64 {
        let known_us = if self.cost_us == 0 { of_all.cost_us } else { self.cost_us };
        let cost_ns = u64::from(known_us) * Nanos::MICROSECOND;
        window_ns
            .saturating_add(window_ns / 4)
            .checked_div(cost_ns)
            .map_or(0, |count| count + 1)
            .max(FIRST_COMMANDS_MIN)
    }
}

/// What the leader knows of each kind of one session's commands, or of all sessions'.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kinds([Tally; KINDS]);

impl Default for Kinds {
    fn default() -> Self {
        Self([Tally::default(); KINDS])
    }
}

impl Kinds {
    /// How many of the `next` commands may enter the log. `None` if all may.
    pub(super) fn room(
        mut self,
        next: impl Iterator<Item = CommandKind>,
        of_all: &Self,
        window_ns: u64,
    ) -> Option<u64> {
        for (count, kind) in (0..).zip(next) {
            let tally = self.0[usize::from(kind.0)];
            if u64::from(tally.booked) >= tally.limit(of_all.0[usize::from(kind.0)], window_ns) {
                return Some(count);
            }
            self.note_booked(kind);
        }
        None
    }

    pub(super) fn note_booked(&mut self, kind: CommandKind) {
        let tally = &mut self.0[usize::from(kind.0)];
        tally.booked = tally.booked.saturating_add(1);
    }

    pub(super) fn note_timed(&mut self, kind: CommandKind, ns: u64) {
        let tally = &mut self.0[usize::from(kind.0)];
        tally.booked = tally.booked.saturating_sub(1);
        let most_us =
            if tally.cost_us == 0 { u16::MAX } else { tally.cost_us.saturating_mul(RISE) };
        tally.cost_us = (ns / Nanos::MICROSECOND).clamp(1, most_us.into()) as u16;
    }

    /// Forgets what is booked. The costs stay.
    pub(super) fn clear(&mut self) {
        self.0.iter_mut().for_each(|tally| tally.booked = 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = Nanos::MILLISECOND;
    const CANCEL: CommandKind = CommandKind(1);
    const REPORT: CommandKind = CommandKind(2);

    #[test]
    fn timed_commands_vouch_only_for_their_own_kind() {
        let pipeline = || [[CANCEL; 40], [REPORT; 40]].concat().into_iter();
        let mut kinds = Kinds::default();
        let none = &Kinds::default();
        assert_eq!(kinds.room(pipeline(), none, 20 * MS), Some(4));
        kinds.note_timed(CANCEL, 0);
        assert_eq!(kinds.room(pipeline(), none, 20 * MS), Some(44));
        kinds.note_timed(REPORT, 2 * MS);
        kinds.note_booked(REPORT);
        assert_eq!(kinds.room(pipeline(), none, 20 * MS), Some(52));
        assert_eq!(kinds.room(pipeline(), none, 100 * MS), None);
    }

    #[test]
    fn other_sessions_vouch_for_a_kind_until_the_session_has_its_own_time() {
        let burst = || [CANCEL; 40].into_iter();
        let mut of_all = Kinds::default();
        of_all.note_timed(CANCEL, 0);
        let mut own = Kinds::default();
        assert_eq!(own.room(burst(), &of_all, 20 * MS), None);
        own.note_timed(CANCEL, 20 * MS);
        assert_eq!(own.room(burst(), &of_all, 20 * MS), Some(4));
    }

    #[test]
    fn one_preempted_command_does_not_make_its_kind_slow() {
        let mut kinds = Kinds::default();
        let mut room_after = |ns| {
            kinds.note_timed(CANCEL, ns);
            kinds.room([CANCEL; 200].into_iter(), &Kinds::default(), 20 * MS)
        };
        assert_eq!([0, 50 * MS].map(&mut room_after), [None, None]);
        assert_eq!([50 * MS; 7].map(room_after)[6], Some(4));
    }

    #[test]
    fn batches_differ_by_their_first_command_and_their_size() {
        let kind = |variant, length| CommandKind::of_batch(&[2, 0, 0, 0, variant, 0], length);
        assert_eq!(kind(1, 600), kind(1, 900));
        assert_ne!(kind(1, 600), kind(2, 600));
        assert_ne!(kind(1, 600), kind(1, 6));
    }

    #[test]
    fn commands_that_begin_with_a_counter_are_not_held_back() {
        let pipeline = (0..=u8::MAX).map(|id| CommandKind::of(&[id]));
        assert_eq!(Kinds::default().room(pipeline, &Kinds::default(), 10 * MS), None);
    }
}
