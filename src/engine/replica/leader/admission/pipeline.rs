//! Limits how many commands one session may have in the log, in all and of each kind.
//!
//! A command's cost is known only once it is applied, and a session's cheap past says little about its
//! next burst. As in TCP's slow start, the limit therefore grows with the commands that the session
//! has lately had in the log *together*, as they are timed. Those vouch only for their own kinds.

use super::Wait;
use super::kinds::{COLUMNS, Column};
use quorate_base::types::Nanos;

/// The least limit, for a session and for a kind.
pub(super) const FIRST_COMMANDS_MIN: u64 = 4;
/// At the service's mean cost, a session's first commands may fill one part in this many of the window.
const FIRST_PART: u64 = 8;
/// Each timed command of a pipeline, except for the first, makes room for this many.
const HEADROOM: u64 = 2;
/// It makes room for this many while the limit may grow, so that a burst takes few commits.
const GROWTH: u64 = 12;
/// A session starts again once it has used less than half of its depth for this long.
const MEMORY_NS: u64 = Nanos::SECOND;
/// A kind that was never timed counts as at least this. A new kind that takes less has proved cheap.
pub(super) const NEW_KIND_NS: u64 = Nanos::MILLISECOND;

/// What holds for all sessions in one duty cycle.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    now: Nanos,
    /// The most work that may be in the log.
    pub(super) window_ns: u64,
    /// The cost of an entry whose sender was never timed.
    pub(super) mean_ns: u64,
    /// The limit of a session that starts. It is higher where a further commit would cost much time.
    first_commands: u64,
}

impl Limits {
    pub(super) const NONE: Self =
        Self { now: Nanos(0), window_ns: u64::MAX, mean_ns: 0, first_commands: u64::MAX };

    pub(super) fn new(now: Nanos, window_ns: u64, mean_ns: u64) -> Self {
        let first_commands = (window_ns / FIRST_PART / mean_ns.max(1)).max(FIRST_COMMANDS_MIN);
        Self { now, window_ns, mean_ns, first_commands }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct SlowStart {
    /// The most commands that the session has had in the log at once.
    depth: u64,
    /// The commands that were timed, up to `depth`.
    timed: u64,
    /// The limit that those have earned.
    earned: u64,
    /// The kinds that this session was the first to send, and that have all proved cheap.
    new_kinds: u32,
    used_at: Nanos,
}

/// A session's booked commands.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pipeline {
    pub(super) booked: u64,
    kinds: [u16; COLUMNS],
    start: SlowStart,
}

impl Default for Pipeline {
    fn default() -> Self {
        Self { booked: 0, kinds: [0; COLUMNS], start: SlowStart::default() }
    }
}

impl Pipeline {
    /// How many of the `next` commands may enter the log. `cost_ns` knows the kinds that were timed.
    pub(super) fn room(
        &self,
        next: impl Iterator<Item = Column>,
        cost_ns: impl Fn(Column) -> Option<u64>,
        limits: Limits,
    ) -> Result<u64, Wait> {
        let room = self.start_room(limits);
        if room == 0 {
            return Err(Wait::SlowStart);
        }
        // A burst of many cheap kinds would otherwise take one commit for each kind.
        let trusted = FIRST_COMMANDS_MIN.saturating_pow(self.start(limits).new_kinds);
        let untimed_max = trusted.min(limits.window_ns / NEW_KIND_NS);
        // A session that met its kind's limit before the window was full would lose its turn.
        let kind_window_ns = limits.window_ns.saturating_add(limits.window_ns / 4);
        let mut kinds = self.kinds;
        let fitting = next.take(room as usize).take_while(|column| {
            let limit = cost_ns(*column).map_or(untimed_max, |ns| kind_window_ns / ns + 1);
            let booked = &mut kinds[usize::from(column.0)];
            *booked = booked.saturating_add(1);
            u64::from(*booked) <= limit.max(FIRST_COMMANDS_MIN)
        });
        Some(fitting.count() as u64).filter(|count| *count > 0).ok_or(Wait::KindFull)
    }

    /// How many more commands the slow start allows in the log.
    pub(super) fn start_room(&self, limits: Limits) -> u64 {
        limits.first_commands.max(self.start(limits).earned).saturating_sub(self.booked)
    }

    fn start(&self, limits: Limits) -> SlowStart {
        let is_stale = limits.now.since(self.start.used_at) > MEMORY_NS;
        if is_stale { SlowStart::default() } else { self.start }
    }

    pub(super) fn note_booked(&mut self, columns: impl Iterator<Item = Column>, limits: Limits) {
        for column in columns {
            let booked = &mut self.kinds[usize::from(column.0)];
            *booked = booked.saturating_add(1);
            self.booked += 1;
        }
        self.start = self.start(limits);
        // Earlier commands do not vouch for a deeper pipeline, because `timed` has stopped at `depth`.
        self.start.depth = self.start.depth.max(self.booked);
        self.note_use(limits);
    }

    /// Takes timed commands out. The limit `may_grow` if they cost what was expected, and more wait.
    pub(super) fn note_timed(
        &mut self,
        columns: impl Iterator<Item = Column>,
        may_grow: bool,
        limits: Limits,
    ) {
        self.note_use(limits);
        for column in columns {
            let booked = &mut self.kinds[usize::from(column.0)];
            *booked = booked.saturating_sub(1);
            self.booked -= 1;
            self.start.timed = (self.start.timed + 1).min(self.start.depth);
        }
        let factor = if may_grow { GROWTH } else { HEADROOM };
        self.start.earned = self.start.timed.saturating_sub(1) * factor;
    }

    /// Notes that commands of `entry_ns` each were the first of `count` kinds. Any slow command
    /// ends the trust in the session's new kinds.
    pub(super) fn note_new_kinds(&mut self, count: u32, entry_ns: u64) {
        let is_cheap = entry_ns < NEW_KIND_NS;
        self.start.new_kinds = if is_cheap { self.start.new_kinds + count } else { 0 };
    }

    /// Forgets what is booked.
    pub(super) fn clear(&mut self) {
        *self = Self { start: self.start, ..Self::default() };
    }

    fn note_use(&mut self, limits: Limits) {
        if 2 * self.booked >= self.start.depth {
            self.start.used_at = limits.now;
        }
    }
}
