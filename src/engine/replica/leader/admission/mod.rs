//! Decides which commands enter the log of a slow service, and which wait in their channels.
//!
//! A command in the log can no longer be overtaken, so the log holds only a *window* of work. Each
//! entry is *booked* to its session from when it is appended until it is applied and timed.
//!
//! [`Admission`] knows no channel's contents and no log. Its `on_` methods take events, and
//! [`Admission::allow`] returns a number of commands, or the first of these reasons to [`Wait`]:
//!
//! | Reason | The command waits until | Rule |
//! |---|---|---|
//! | `OthersFirst` | its session has used the least time of all that wait | `shares.rs` |
//! | `WindowFull` | the booked entries cost less than the window | `window.rs`, `costs.rs` |
//! | `SlowStart` | more commands of its session are timed | `pipeline.rs` |
//! | `KindFull` | fewer commands of its session and kind are booked | `pipeline.rs`, `kinds.rs` |
//!
//! A session that waits goes on in a *turn*. That begins when the window has room, and may overfill it.
//! Hellos, timers, results and the queries of other sessions need no turn. While memory for requests is
//! short, no command waits. `requests.rs` lists the checks that come before these.
//!
//! While the service is cheap, the controller sleeps: nothing is booked and nothing waits. It wakes when
//! the service's mean cost rises, or when a sample of a pipeline has a kind that may be slow (`watch.rs`).

mod costs;
mod kinds;
mod pipeline;
mod shares;
#[cfg(test)]
mod tests;
mod watch;
mod window;

use std::collections::VecDeque;

use self::costs::Costs;
pub(super) use self::kinds::CommandKind;
use self::kinds::{Column, Columns};
use self::pipeline::Limits;
use self::shares::{Payer, Shares};
use self::watch::Watch;
pub(super) use self::watch::{SAMPLE_STRIDE, UNSAMPLED_MAX, first_sample};
pub(super) use self::window::LogView;
use self::window::{CHEAP_NS, QUEUE_NS, Window};
use crate::apply::batch::Step;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Nanos, Sequence, SessionId};
use quorate_transport::channel::table::ChannelIndex;

/// The work that a session may append in one turn.
const TURN_NS: u64 = Nanos::MILLISECOND;
/// The most entries that are booked at once. Further ones count at the service's mean.
const BOOKED_MAX: usize = 1 << 17;
/// The most commands that one call of [`Admission::allow`] allows.
const ALLOWED_MAX: usize = 4096;

/// Why a command stays in its channel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wait {
    OthersFirst,
    WindowFull,
    SlowStart,
    KindFull,
}

#[derive(Debug)]
pub(crate) struct Admission {
    /// Unless this is set, nothing waits and nothing is limited. The hot path reads no other field.
    is_active: bool,
    window: Window,
    limits: Limits,
    shares: Shares,
    columns: Columns,
    watch: Watch,
    /// The costs of all sessions' commands together.
    anybody: Costs,
    /// The unapplied entries through `booked_through`. An entry that is free has no payer.
    booked: VecDeque<(Option<Payer>, Column)>,
    booked_through: Sequence,
    /// The commands that [`Self::allow`] has allowed last.
    allowed: Vec<Column>,
    /// The session that has its turn. A mixed run that it begins may take other sessions' commands too.
    in_turn: Option<SessionId>,
    mutants: Mutants,
}

impl Admission {
    pub(super) fn new(channels: usize, mutants: Mutants) -> Self {
        Self {
            is_active: false,
            window: Window::default(),
            limits: Limits::NONE,
            shares: Shares::new(channels),
            columns: Columns::default(),
            watch: Watch::default(),
            anybody: Costs::default(),
            booked: VecDeque::with_capacity(BOOKED_MAX),
            booked_through: Sequence(0),
            allowed: Vec::with_capacity(ALLOWED_MAX),
            in_turn: None,
            mutants,
        }
    }

    #[inline(always)]
    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// How many of a channel's `next` commands may follow `tail`. With `must_drain`, each call
    /// allows a turn's worth where they would all wait.
    pub(super) fn allow(
        &mut self,
        channel: ChannelIndex,
        tail: Sequence,
        next: impl Iterator<Item = CommandKind>,
        must_drain: bool,
    ) -> Result<u64, Wait> {
        self.book_engine_entries(tail);
        let payer = self.shares.payer(Some(channel), self.limits.mean_ns);
        let open_ns = self.open_ns(tail);
        let account = self.shares.account(payer);
        let turn = (TURN_NS / account.costs.entry_ns()).max(1);
        let fitting = match account.costs.weight_ns() {
            _ if self.in_turn == Some(account.session) => Ok(turn),
            0 => open_ns.map(|_| u64::MAX),
            weight_ns => open_ns.map(|ns| ns.div_ceil(weight_ns)),
        };
        self.allowed.clear();
        let columns = next.take(ALLOWED_MAX).map(|kind| self.columns.find(kind));
        let mut columns = columns.inspect(|column| self.allowed.push(*column));
        let cost_ns = |column| {
            let anybodys_ns = self.anybody.kind_ns(column)?;
            account.costs.kind_ns(column).or(Some(anybodys_ns))
        };
        let count = fitting.and_then(|fitting| {
            account.pipeline.room(columns.by_ref().take(fitting as usize), cost_ns, self.limits)
        });
        if count.is_err() && must_drain {
            columns.take(turn as usize).for_each(drop);
            return Ok(turn.min(self.allowed.len() as u64));
        }
        count
    }

    /// How many commands may follow `tail` without a turn, whoever sends them.
    #[inline(always)]
    pub(super) fn open_commands(&self, tail: Sequence) -> u64 {
        if !self.is_active {
            return u64::MAX;
        }
        self.open_ns(tail).map_or(0, |ns| ns.div_ceil(self.limits.mean_ns.max(CHEAP_NS)))
    }

    /// Takes a sample while the controller sleeps: the command that is to follow the entry `before`, in
    /// a pipeline of `depth` commands. Returns whether the controller must [wake](Self::wake) first.
    pub(super) fn must_wake(&mut self, kind: CommandKind, before: Sequence, depth: u64) -> bool {
        let column = self.columns.find(kind);
        self.watch.is_suspect(column, self.anybody.kind_ns(column), before.next(), depth)
    }

    /// Wakes the controller, at least until the next `count` entries are timed.
    pub(super) fn wake(&mut self, now: Nanos, log: LogView, count: u64) {
        // The entries that the log has already are cheap.
        self.booked_through = log.last;
        self.watch.awake_through = Sequence(log.last.0 + count);
        self.on_cycle(now, log);
    }

    /// The part of the window that is open to commands without a turn.
    #[cold]
    #[inline(never)]
    fn open_ns(&self, tail: Sequence) -> Result<u64, Wait> {
        match self.limits.window_ns.saturating_sub(self.work_ns(tail)) {
            _ if self.shares.is_turn_awaited() => Err(Wait::OthersFirst),
            0 => Err(Wait::WindowFull),
            open_ns => Ok(open_ns),
        }
    }

    /// The work in a log that ends with `tail`.
    fn work_ns(&self, tail: Sequence) -> u64 {
        let unbooked = tail.0.saturating_sub(self.booked_through.0);
        let mean_ns = if self.limits.mean_ns >= CHEAP_NS { self.limits.mean_ns } else { 0 };
        unbooked
            .saturating_mul(mean_ns)
            .saturating_add(self.shares.booked_ns(self.window.commit_ns()))
    }

    /// Begins the turn of the waiting session with the least usage, if the window has room.
    pub(super) fn begin_turn(&mut self, tail: Sequence) -> Option<SessionId> {
        let has_room = self.work_ns(tail) < self.limits.window_ns;
        self.in_turn = if has_room { self.shares.pop() } else { None };
        self.in_turn
    }

    pub(super) fn end_turn(&mut self) {
        self.in_turn = None;
    }

    /// Up to `count` of the waiting sessions. Each call goes on where the last one has stopped.
    pub(super) fn visit_waiting(&mut self, count: usize) -> impl Iterator<Item = SessionId> {
        self.shares.visit_waiting(count)
    }

    /// Forgets what waits and what is booked. The window's mean stays, because a follower measures it too.
    pub(super) fn reset(&mut self) {
        self.shares.clear(self.booked.drain(..).filter_map(|(payer, _)| payer));
        self.booked_through = Sequence(0);
        self.anybody.forget_mean();
        self.limits = Limits::NONE;
        self.watch.awake_through = Sequence(0);
        self.window.stop_timing();
    }

    /// Moves the window. Call it at the start of each duty cycle while the controller is active.
    pub(super) fn on_cycle(&mut self, now: Nanos, log: LogView) {
        // The entries of quick batches have not been timed.
        self.settle(log.applied, 0);
        // The records of many new sessions lower the mean, and say nothing about their commands.
        let mean_ns = self.window.mean_ns(log.applied).max(self.anybody.entry_ns().min(QUEUE_NS));
        self.limits = Limits::new(now, self.window.size_ns(now, log), mean_ns);
        self.book_engine_entries(log.last);
        let work_ns = self.work_ns(log.last);
        if !log.has_commands {
            // Timers and results can keep the window full, and must not starve the sessions.
            self.limits.window_ns += work_ns;
        }
        self.shares.forgive_if_none_waits();
        // Many cheap commands lower the mean, and must not let the slow ones beside them in.
        self.is_active = mean_ns >= CHEAP_NS
            || work_ns > 0
            || self.shares.has_waiting()
            || log.applied < self.watch.awake_through;
        if !self.is_active {
            self.reset();
        }
    }

    pub(crate) fn on_channel_opened(&mut self, channel: ChannelIndex, session: SessionId) {
        self.shares.open(channel, session, self.limits);
    }

    /// Queues a channel's session for a turn. Returns false if it waits already.
    pub(super) fn on_waiting(&mut self, channel: ChannelIndex, why: Wait) -> bool {
        self.shares.join(channel, why == Wait::KindFull, self.limits)
    }

    /// Books the first `count` of the commands that were allowed last. They end the log at `tail`.
    #[cold]
    #[inline(never)]
    pub(super) fn on_appended(&mut self, channel: ChannelIndex, count: u64, tail: Sequence) {
        let payer = self.shares.payer(Some(channel), self.limits.mean_ns);
        if self.make_way(Sequence(tail.0 - count), count) {
            let columns = &self.allowed[..count as usize];
            self.booked.extend(columns.iter().map(|column| (Some(payer), *column)));
            self.shares.book(payer, columns.iter().copied(), self.limits);
        }
    }

    /// Notes a record of expired commands that follows the entry `before`. It costs the service nothing.
    pub(super) fn on_expiry_appended(&mut self, before: Sequence) {
        if self.is_active && self.make_way(before, 1) {
            self.booked.push_back((None, Column::default()));
        }
    }

    pub(crate) fn on_expiry_applied(&mut self) {
        self.window.leave_out_entry();
    }

    /// Takes the time of a batch that has ended with `applied`, and its slow steps. Quick batches need
    /// not be reported. Returns whether each entry should be timed by itself from now on.
    #[cold]
    #[inline(never)]
    pub(crate) fn on_applied(
        &mut self,
        applied: Sequence,
        ns: u64,
        steps: &[Step],
        leads: bool,
    ) -> bool {
        let charges = self.is_active && leads;
        for step in steps.iter().filter(|_| charges) {
            self.settle(Sequence(step.first.0 - 1), 0);
            self.settle(step.last, step.entry_ns());
        }
        for column in steps.iter().flat_map(|step| self.watch.proved_wrong(*step)) {
            self.anybody.forget_kind(column);
        }
        self.is_active |= self.window.note_batch(applied, ns);
        // A step of several entries would charge a cheap session for its slow neighbour.
        charges
    }

    /// Takes the places of `count` entries after `before`, which the caller must then add to `booked`.
    /// Returns false if there is no room.
    fn make_way(&mut self, before: Sequence, count: u64) -> bool {
        self.book_engine_entries(before);
        let fits = self.booked.len() + count as usize <= BOOKED_MAX;
        self.booked_through.0 += if fits { count } else { 0 };
        fits
    }

    /// Books the entries through `last` that no event has named: timers, results, the engine's records,
    /// and what was in the log before the controller became active. They share one account.
    fn book_engine_entries(&mut self, last: Sequence) {
        let unbooked = last.0.saturating_sub(self.booked_through.0) as usize;
        let count = unbooked.min(BOOKED_MAX - self.booked.len());
        if count > 0 {
            let payer = self.shares.payer(None, self.limits.mean_ns);
            let columns = core::iter::repeat_n(Column::default(), count);
            self.booked.extend(columns.clone().map(|column| (Some(payer), column)));
            self.booked_through.0 += count as u64;
            self.shares.book(payer, columns, self.limits);
        }
    }

    /// Charges `entry_ns` for each booked entry through `applied`.
    fn settle(&mut self, applied: Sequence, entry_ns: u64) {
        let ignores_own = self.mutants.has(Mutant::ChargeMeanCost);
        let entry_ns = if ignores_own { self.limits.mean_ns } else { entry_ns };
        let unapplied = self.booked_through.0.saturating_sub(applied.0) as usize;
        while self.booked.len() > unapplied {
            let (payer, _) = self.booked[0];
            let due = self.booked.range(..self.booked.len() - unapplied);
            let count = due.take_while(|(other, _)| *other == payer).count();
            let columns = self.booked.range(..count).map(|(_, column)| *column);
            if let Some(payer) = payer {
                let is_sent = self.shares.is_session(payer);
                let timed = columns.clone().filter(|_| is_sent);
                let new_kinds = timed.filter(|it| self.anybody.note_kind(*it, entry_ns)).count();
                if is_sent {
                    self.anybody.note(count as u64, entry_ns);
                }
                self.shares.charge(payer, columns, entry_ns, new_kinds as u32, self.limits);
            }
            self.booked.drain(..count);
        }
        self.booked_through = self.booked_through.max(applied);
        self.shares.lapse_debts(self.limits);
    }
}
