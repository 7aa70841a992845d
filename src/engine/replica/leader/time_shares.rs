//! Shares the service's time between sessions, by fair queuing.
//!
//! Each session has an account. Its *usage* is the measured time of its applied commands, plus the
//! estimated time of those that are *booked*: in the log, but not applied yet. Of the sessions that
//! wait, the one with the least usage goes next.
//!
//! No usage counts as less than a common *floor*, which follows [`CREDIT_NS`] behind the sessions that
//! are being served. A session that asks for less than an equal share therefore stays at the floor. It
//! goes first, and so does a burst of its commands that fits in the credit.
//!
//! A session that is ahead of the others has a *debt*. They would take the time of its last command
//! each to draw level, so the debt lapses once they have had one *round* and that time together.
//!
//! The queue returns sessions, never channels, because a channel may close while it waits.

use std::collections::VecDeque;

use super::admission::{CHEAP_NS, Mean, QUEUE_NS};
use super::entry_cost::EntryCost;
use super::kinds::{CommandKind, Kinds};
use super::slow_start::{FIRST_COMMANDS_MIN, SlowStart};
use quorate_base::types::{ClientSequence, Nanos, Sequence, SessionId};
use quorate_transport::channel::deadlines::Deadlines;
use quorate_transport::channel::table::ChannelIndex;

/// The unused share that a session may save.
const CREDIT_NS: u64 = 25 * Nanos::MILLISECOND;
/// How far a session's usage may be ahead of those that are being served, besides its last command.
/// Commands that were taken for cheap ones can cost seconds, which a session would repay for minutes.
const DEBT_NS: u64 = 5 * Nanos::MILLISECOND;
/// The most stretches of one session's entries that are booked at once.
const BOOKINGS_MAX: usize = 8192;
/// The most entries that are booked at once.
const ENTRIES_MAX: usize = 1 << 17;
/// The place in the queue of a session that has reached a limit of its slow start. It gets no turn.
const HELD: Nanos = Nanos(u64::MAX - 1);

#[derive(Clone, Copy, Debug, Default)]
struct Account {
    session: SessionId,
    /// The session's last applied command when its channel was opened.
    opened_after: ClientSequence,
    /// `None` until the session sends to a slow service.
    cost: Option<EntryCost>,
    /// Until an entry is timed, `cost` follows the service's mean.
    is_timed: bool,
    /// The estimate of `cost`.
    entry_ns: u64,
    applied_ns: u64,
    booked: u64,
    start: SlowStart,
    kinds: Kinds,
    /// The kind of its next command has no room, until a further entry of the session is timed.
    awaits_timing: bool,
    /// What the session adds to the round.
    round_ns: u64,
}

impl Account {
    fn usage_ns(&self) -> u64 {
        self.applied_ns.saturating_add(self.booked * self.entry_ns)
    }

    /// What one entry takes of the window. Cheap entries take nothing, and very slow ones leave room
    /// for a few more.
    fn weight_ns(&self) -> u64 {
        if self.entry_ns < CHEAP_NS { 0 } else { self.entry_ns.min(QUEUE_NS) }
    }

    /// The time of one entry that its weight leaves out.
    fn excess_ns(&self) -> u64 {
        self.entry_ns.saturating_sub(QUEUE_NS)
    }

    fn rise_to(&mut self, floor_ns: u64) {
        self.applied_ns += floor_ns.saturating_sub(self.usage_ns());
    }
}

/// Consecutive entries of one account.
#[derive(Clone, Copy, Debug)]
struct Booking {
    payer: Payer,
    /// The account may belong to another session by the time that the entries are applied.
    session: SessionId,
    first: Sequence,
    last: Sequence,
}

/// The index of an account.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Payer(u32);

#[derive(Debug)]
pub(super) struct TimeShares {
    /// One for each channel, and then one for all entries that no channel has sent.
    accounts: Box<[Account]>,
    /// The waiting channels. Their usage is the time by which the heap orders them.
    waiting: Deadlines,
    /// The channels that have a debt, by the `charged_ns` at which it lapses.
    debtors: Deadlines,
    /// The time that all accounts together have been charged.
    charged_ns: u64,
    /// No debt lapses until `charged_ns` has reached this.
    next_lapse_ns: u64,
    /// [`DEBT_NS`] or one command, whichever is longer, of each session that has unapplied commands.
    round_ns: u64,
    /// The start of this duty cycle, and the limit of a session that starts in it.
    now: Nanos,
    first_commands: u64,
    /// The oldest is first.
    bookings: VecDeque<Booking>,
    /// The kind of each entry of those.
    booked_kinds: VecDeque<CommandKind>,
    /// The sum of the booked entries' weights.
    booked_ns: u64,
    /// The sum of the times that those weights leave out.
    excess_ns: u64,
    /// The cost of all sessions' commands together.
    commands: EntryCost,
    kinds: Kinds,
    floor_ns: u64,
    /// The highest usage that a session has had.
    highest_ns: u64,
}

impl TimeShares {
    pub(super) fn new(channels: usize) -> Self {
        Self {
            accounts: vec![Account::default(); channels + 1].into(),
            waiting: Deadlines::new(channels),
            debtors: Deadlines::new(channels),
            charged_ns: 0,
            next_lapse_ns: 0,
            round_ns: 0,
            now: Nanos(0),
            first_commands: FIRST_COMMANDS_MIN,
            bookings: VecDeque::with_capacity(BOOKINGS_MAX),
            booked_kinds: VecDeque::with_capacity(ENTRIES_MAX),
            booked_ns: 0,
            excess_ns: 0,
            commands: EntryCost::default(),
            kinds: Kinds::default(),
            floor_ns: 0,
            highest_ns: 0,
        }
    }

    /// Forgets what waits and what is booked.
    pub(super) fn clear(&mut self) {
        self.commands = EntryCost::default();
        while let Some(channel) = self.waiting.pop(HELD) {
            self.change(Payer(channel), |_| {});
        }
        while let Some(booking) = self.bookings.pop_front() {
            self.change(booking.payer, |account| {
                account.booked = 0;
                account.kinds.clear();
                account.awaits_timing = false;
            });
        }
        self.booked_kinds.clear();
    }

    /// Call it in each duty cycle. A session that starts may have `first_commands` in the log.
    pub(super) fn begin_cycle(&mut self, now: Nanos, first_commands: u64) {
        self.now = now;
        self.first_commands = first_commands;
    }

    /// How many commands any session may have in the log.
    pub(super) fn first_commands(&self) -> u64 {
        self.first_commands
    }

    /// How many more commands the account's slow start allows in the log.
    fn room(&self, payer: Payer) -> u64 {
        let account = &self.accounts[payer.0 as usize];
        account.start.limit(self.now, self.first_commands).saturating_sub(account.booked)
    }

    /// How many of the account's `next` commands its slow start allows in the log, up to `wanted`.
    pub(super) fn allow(
        &mut self,
        payer: Payer,
        wanted: u64,
        next: impl Iterator<Item = CommandKind>,
        window_ns: u64,
    ) -> u64 {
        let room = self.room(payer).min(wanted);
        let account = &mut self.accounts[payer.0 as usize];
        let kinds_room = account.kinds.room(next.take(room as usize), &self.kinds, window_ns);
        account.awaits_timing |= kinds_room == Some(0);
        kinds_room.unwrap_or(room)
    }

    /// Gives a channel's account to `session`, whose commands through `last` are applied. A session that
    /// only reconnects keeps the account that it has.
    pub(super) fn open(&mut self, channel: ChannelIndex, session: SessionId, last: ClientSequence) {
        let account = &mut self.accounts[channel.0 as usize];
        if account.session == session {
            // Another leader may have applied its commands meanwhile, however slow they were.
            account.opened_after = last;
            return;
        }
        self.waiting.remove(channel.0);
        self.debtors.remove(channel.0);
        let fresh = Account { session, opened_after: last, ..Account::default() };
        self.change(Payer(channel.0), |account| *account = fresh);
        // The waiting sessions pay for the newcomer's credit only once. Without this, sessions that
        // each send one command could keep them waiting forever.
        self.floor_ns += CREDIT_NS / (self.waiting.len() as u64 + 1);
    }

    /// The account of a channel whose session's commands through `last` are applied.
    pub(super) fn payer(
        &mut self,
        channel: ChannelIndex,
        last: ClientSequence,
        mean: Mean,
    ) -> Payer {
        let untimed = last.0.saturating_sub(self.accounts[channel.0 as usize].opened_after.0);
        self.estimate(Payer(channel.0), untimed, mean)
    }

    /// The account of timers, results and sessions without a channel.
    pub(super) fn other_payer(&mut self, mean: Mean) -> Payer {
        self.estimate(self.others(), 0, mean)
    }

    fn others(&self) -> Payer {
        Payer(self.accounts.len() as u32 - 1)
    }

    fn estimate(&mut self, payer: Payer, untimed: u64, mean: Mean) -> Payer {
        let account = &mut self.accounts[payer.0 as usize];
        // An estimate that has booked entries must stay, because their weights are in the sum.
        if !account.is_timed && account.booked == 0 {
            let cost = EntryCost::assumed(mean.entry_ns, mean.sampled_ns, untimed);
            account.entry_ns = cost.entry_ns();
            account.cost = Some(cost);
        }
        payer
    }

    /// How many of the account's commands amount to `work_ns`. It is at least one.
    pub(super) fn commands_in(&self, payer: Payer, work_ns: u64) -> u64 {
        (work_ns / self.accounts[payer.0 as usize].entry_ns.max(1)).max(1)
    }

    /// How many of the account's commands fill `room_ns` of the window.
    pub(super) fn commands_filling(&self, payer: Payer, room_ns: u64) -> u64 {
        match self.accounts[payer.0 as usize].weight_ns() {
            0 => u64::MAX,
            weight_ns => room_ns.div_ceil(weight_ns),
        }
    }

    /// What a command has cost lately, whichever session has sent it.
    pub(super) fn command_ns(&self) -> u64 {
        self.commands.entry_ns().min(QUEUE_NS)
    }

    /// What the booked entries take of a window that allows `commit_ns` for a commit. Very slow
    /// entries fill that part with their whole time, because they keep the service busy for so long.
    pub(super) fn booked_ns(&self, commit_ns: u64) -> u64 {
        self.booked_ns + self.excess_ns.min(commit_ns)
    }

    pub(super) fn can_book(&self, entries: usize) -> bool {
        self.bookings.len() + entries <= BOOKINGS_MAX
            && self.booked_kinds.len() + entries <= ENTRIES_MAX
    }

    /// Books entries that follow all booked ones. [`Self::can_book`] must allow them.
    pub(super) fn book(
        &mut self,
        payer: Payer,
        first: Sequence,
        last: Sequence,
        mut kinds: impl Iterator<Item = CommandKind>,
    ) {
        for _ in first.0..=last.0 {
            // An entry that is no command has no kind of its own.
            let kind = kinds.next().unwrap_or_default();
            self.booked_kinds.push_back(kind);
            self.accounts[payer.0 as usize].kinds.note_booked(kind);
        }
        let floor_ns = self.floor_ns;
        let now = self.now;
        self.change(payer, |account| {
            account.rise_to(floor_ns);
            account.booked += last.0 + 1 - first.0;
            account.start.note_booked(now, account.booked);
        });
        let session = self.accounts[payer.0 as usize].session;
        match self.bookings.back_mut() {
            Some(back)
                if back.session == session && back.payer == payer && back.last.next() == first =>
            {
                back.last = last;
            }
            _ => self.bookings.push_back(Booking { payer, session, first, last }),
        }
    }

    /// Charges `entry_ns` for each entry up to `applied` that is still booked.
    pub(super) fn settle(&mut self, applied: Sequence, entry_ns: u64) {
        while let Some(front) = self.bookings.front_mut().filter(|front| front.first <= applied) {
            let Booking { payer, session, first, last } = *front;
            if last <= applied {
                self.bookings.pop_front();
            } else {
                front.first = applied.next();
            }
            let entries = last.min(applied).0 + 1 - first.0;
            let is_sent = payer != self.others();
            if is_sent {
                self.commands.note(entries, entry_ns);
            }
            let account = &mut self.accounts[payer.0 as usize];
            let is_same = account.session == session;
            for kind in self.booked_kinds.drain(..entries as usize).filter(|_| is_same) {
                account.kinds.note_timed(kind, entry_ns);
                if is_sent {
                    self.kinds.note_timed(kind, entry_ns);
                }
            }
            if is_same {
                account.awaits_timing = false;
                self.charge(payer, entries, entry_ns);
            }
        }
        self.lapse_debts();
    }

    fn charge(&mut self, payer: Payer, entries: u64, entry_ns: u64) {
        let Some(mut cost) = self.accounts[payer.0 as usize].cost else { return };
        let charge_ns = cost.note(entries, entry_ns);
        let debt_from_ns = self.floor_ns + CREDIT_NS + DEBT_NS;
        let now = self.now;
        let has_more = payer != self.others() && self.waiting.contains(payer.0);
        self.change(payer, |account| {
            let is_as_expected = entry_ns <= 2 * account.entry_ns;
            let owed_ns = (debt_from_ns + entry_ns).saturating_sub(account.applied_ns);
            account.applied_ns += charge_ns.min(owed_ns);
            account.cost = Some(cost);
            account.entry_ns = cost.entry_ns();
            account.is_timed = true;
            account.start.note_timed(now, entries, account.booked, has_more && is_as_expected);
            account.booked = account.booked.saturating_sub(entries);
        });
        self.charged_ns += charge_ns;
        if payer == self.others() {
            return;
        }
        self.debtors.remove(payer.0);
        let account = &self.accounts[payer.0 as usize];
        if account.applied_ns > debt_from_ns {
            let wait_ns = self.round_ns - account.round_ns + charge_ns / entries;
            self.debtors.by(payer.0, Nanos(self.charged_ns + wait_ns));
        }
    }

    /// Makes the sessions that have waited long enough level with those that are being served.
    fn lapse_debts(&mut self) {
        while self.charged_ns >= self.next_lapse_ns
            && let Some(channel) = self.debtors.pop(Nanos(self.charged_ns))
        {
            let applied_ns = self.accounts[channel as usize].applied_ns;
            let debt_ns = applied_ns.saturating_sub(self.floor_ns + CREDIT_NS);
            self.change(Payer(channel), |account| account.applied_ns -= debt_ns);
            // At least half of the time is paid for, so that many sessions of slow commands cannot
            // crowd out the others.
            self.next_lapse_ns = self.charged_ns + 2 * debt_ns;
        }
    }

    /// Changes an account, and everything that is derived from it.
    fn change(&mut self, payer: Payer, change: impl FnOnce(&mut Account)) {
        let account = &mut self.accounts[payer.0 as usize];
        self.booked_ns -= account.booked * account.weight_ns();
        self.excess_ns -= account.booked * account.excess_ns();
        self.round_ns -= account.round_ns;
        change(account);
        self.booked_ns += account.booked * account.weight_ns();
        self.excess_ns += account.booked * account.excess_ns();
        if payer == self.others() {
            return;
        }
        let waits = self.waiting.contains(payer.0);
        let is_held = self.room(payer) == 0 || self.accounts[payer.0 as usize].awaits_timing;
        let account = &mut self.accounts[payer.0 as usize];
        let competes = waits || account.booked > 0;
        account.round_ns = if competes { account.entry_ns.max(DEBT_NS) } else { 0 };
        self.round_ns += account.round_ns;
        self.highest_ns = self.highest_ns.max(account.usage_ns());
        if waits {
            self.waiting.remove(payer.0);
            self.waiting.by(payer.0, if is_held { HELD } else { Nanos(account.usage_ns()) });
        }
    }

    /// Makes a channel's session wait. Returns false if it waits already.
    pub(super) fn join(&mut self, channel: ChannelIndex) -> bool {
        if self.waiting.contains(channel.0) {
            return false;
        }
        let floor_ns = self.floor_ns;
        // The change moves it to its place.
        self.waiting.by(channel.0, HELD);
        self.change(Payer(channel.0), |account| account.rise_to(floor_ns));
        true
    }

    /// Takes the waiting session with the least usage.
    pub(super) fn pop(&mut self) -> Option<SessionId> {
        let channel = self.waiting.pop(Nanos(HELD.0 - 1))?;
        self.change(Payer(channel), |_| {});
        let account = &self.accounts[channel as usize];
        self.floor_ns = self.floor_ns.max(account.usage_ns().saturating_sub(CREDIT_NS));
        Some(account.session)
    }

    /// Lets all sessions start level. Time for which nobody else was waiting is not held against one.
    pub(super) fn forgive_if_none_waits(&mut self) {
        if !self.is_turn_awaited() {
            self.floor_ns = self.floor_ns.max(self.highest_ns);
        }
    }

    /// Whether [`Self::pop`] would return a session.
    pub(super) fn is_turn_awaited(&self) -> bool {
        self.waiting.earliest().is_some_and(|place| place < HELD)
    }

    #[inline(always)]
    pub(super) fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    /// One of the waiting sessions, in no particular order.
    pub(super) fn waiting_at(&self, place: usize) -> Option<SessionId> {
        self.waiting.get(place).map(|channel| self.accounts[channel as usize].session)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = Nanos::MILLISECOND;
    const MEAN: Mean = Mean { entry_ns: MS, sampled_ns: 7 * MS };

    /// Session `n + 1` has channel `n`. Each command is applied as soon as it is booked.
    struct Rig {
        shares: TimeShares,
        applied: Sequence,
    }

    impl Rig {
        fn new(sessions: u32) -> Self {
            let mut shares = TimeShares::new(sessions as usize);
            for n in 0..sessions {
                shares.open(ChannelIndex(n), SessionId(u64::from(n) + 1), ClientSequence(0));
            }
            Self { shares, applied: Sequence(0) }
        }

        fn book(&mut self, channel: u32) {
            let payer = self.shares.payer(ChannelIndex(channel), ClientSequence(0), MEAN);
            self.applied = self.applied.next();
            self.shares.book(payer, self.applied, self.applied, core::iter::empty());
        }

        fn apply(&mut self, channel: u32, ns: u64) {
            self.book(channel);
            self.shares.settle(self.applied, ns);
        }

        /// Serves sessions that always have a command of their cost. Returns the time that each got.
        fn saturate(&mut self, costs_ns: &[u64], total_ns: u64) -> Vec<u64> {
            let mut used = vec![0; costs_ns.len()];
            (0..costs_ns.len() as u32).for_each(|n| _ = self.shares.join(ChannelIndex(n)));
            while used.iter().sum::<u64>() < total_ns {
                let n = self.shares.pop().unwrap().0 as usize - 1;
                self.apply(n as u32, costs_ns[n]);
                used[n] += costs_ns[n];
                self.shares.join(ChannelIndex(n as u32));
            }
            used
        }
    }

    #[test]
    fn busy_sessions_get_equal_time_whatever_their_commands_cost() {
        for costs_ns in [&[MS / 100, MS, 10 * MS][..], &[MS, 50 * MS], &[MS, 50 * MS, 50 * MS]] {
            let sessions = costs_ns.len() as u32;
            let used = Rig::new(sessions).saturate(costs_ns, u64::from(sessions) * 2000 * MS);
            assert!(used.iter().all(|ns| (1900 * MS..2100 * MS).contains(ns)), "{used:?}");
        }
    }

    #[test]
    fn debt_lapses_after_one_round_and_the_time_of_the_last_command() {
        let mut rig = Rig::new(41);
        rig.saturate(&[2 * MS; 40], 1000 * MS);
        for _ in 0..5 {
            rig.apply(40, 300 * MS);
            rig.shares.join(ChannelIndex(40));
            let mut waited_ms = 0;
            while let Some(SessionId(session @ 1..=40)) = rig.shares.pop() {
                rig.apply(session as u32 - 1, 2 * MS);
                rig.shares.join(ChannelIndex(session as u32 - 1));
                waited_ms += 2;
            }
            // Sessions that are level go in any order, which may add one command of each.
            assert!(waited_ms <= 40 * 5 + 300 + 40 * 2, "{waited_ms}");
        }
    }

    #[test]
    fn many_slow_sessions_leave_the_others_half_of_their_share() {
        let costs_ns = [[MS; 10], [100 * MS; 10]].concat();
        let used = Rig::new(20).saturate(&costs_ns, 40_000 * MS);
        assert!(used.iter().all(|ns| *ns >= 950 * MS), "{used:?}");
    }

    #[test]
    fn quiet_session_goes_first_but_only_for_its_credit() {
        let mut rig = Rig::new(3);
        rig.saturate(&[MS, MS], 1000 * MS);
        let mut first = 0;
        while rig.shares.join(ChannelIndex(2)) && rig.shares.pop() == Some(SessionId(3)) {
            rig.apply(2, MS);
            first += 1;
        }
        assert!((24..=26).contains(&first), "{first}");
    }

    #[test]
    fn time_that_nobody_else_wanted_is_not_held_against_a_session() {
        let mut rig = Rig::new(2);
        for _ in 0..1000 {
            rig.apply(0, MS);
            rig.shares.forgive_if_none_waits();
        }
        assert_eq!(rig.saturate(&[MS, MS], 20 * MS), [10 * MS, 10 * MS]);
    }

    #[test]
    fn slow_backlog_that_has_entered_at_once_costs_its_session_only_a_few_turns() {
        let mut rig = Rig::new(3);
        rig.saturate(&[MS, MS], 100 * MS);
        (0..250).for_each(|_| rig.book(2));
        rig.shares.settle(rig.applied, 5 * MS);
        rig.shares.join(ChannelIndex(2));
        let mut turns = 0;
        while let Some(SessionId(session @ 1..=2)) = rig.shares.pop() {
            rig.apply(session as u32 - 1, MS);
            rig.shares.join(ChannelIndex(session as u32 - 1));
            turns += 1;
        }
        assert!((1..30).contains(&turns), "{turns}");
    }

    #[test]
    fn stream_of_new_sessions_does_not_starve_an_old_one() {
        let mut rig = Rig::new(2);
        rig.saturate(&[MS], 100 * MS);
        let is_old_served = (10..20).any(|session| {
            rig.shares.open(ChannelIndex(1), SessionId(session), ClientSequence(0));
            rig.shares.join(ChannelIndex(1));
            let next = rig.shares.pop();
            rig.apply(1, MS);
            next == Some(SessionId(1))
        });
        assert!(is_old_served);
    }

    #[test]
    fn very_slow_entry_covers_a_commit_and_leaves_room_for_others() {
        let mut rig = Rig::new(1);
        (0..2).for_each(|_| rig.apply(0, 40 * MS));
        rig.book(0);
        let booked_ms = [0, 20, 500].map(|commit_ms| rig.shares.booked_ns(commit_ms * MS) / MS);
        assert_eq!(booked_ms, [10, 30, 40]);
    }

    #[test]
    fn next_session_of_a_channel_inherits_neither_its_place_nor_its_entries() {
        let mut rig = Rig::new(1);
        rig.book(0);
        rig.shares.join(ChannelIndex(0));
        assert_eq!(rig.shares.booked_ns(0), MS);
        rig.shares.open(ChannelIndex(0), SessionId(9), ClientSequence(0));
        assert_eq!((rig.shares.booked_ns(0), rig.shares.pop()), (0, None));
        rig.book(0);
        rig.shares.settle(Sequence(1), 8 * MS);
        assert_eq!(rig.shares.booked_ns(0), MS);
    }
}
