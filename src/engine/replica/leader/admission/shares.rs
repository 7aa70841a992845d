//! Shares the service's time between sessions, by fair queuing.
//!
//! Each session has an account. Its *usage* is the measured time of its applied commands, plus the
//! estimated time of its booked ones. Of the sessions that wait, the one with the least usage goes next.
//!
//! No usage counts as less than a common *floor*, which follows [`CREDIT_NS`] behind the sessions that
//! are being served. A session that asks for less than an equal share therefore stays at the floor. It
//! goes first, and so does a burst of its commands that fits in the credit.
//!
//! A session that is ahead of the others has a *debt*. They would take the time of its last command
//! each to draw level, so the debt lapses once they have had one *round* and that time together.
//!
//! The queue returns sessions, never channels, because a channel may close while it waits.

use super::costs::Costs;
use super::kinds::Column;
use super::pipeline::{Limits, Pipeline};
use quorate_base::types::{Nanos, SessionId};
use quorate_transport::channel::deadlines::Deadlines;
use quorate_transport::channel::table::ChannelIndex;

/// The unused share that a session may save.
const CREDIT_NS: u64 = 25 * Nanos::MILLISECOND;
/// How far a session's usage may be ahead of those that are being served, besides its last command.
/// Commands that were taken for cheap ones can cost seconds, which a session would repay for minutes.
const DEBT_NS: u64 = 5 * Nanos::MILLISECOND;
/// The place in the queue of a session that has reached a limit of its pipeline. It gets no turn.
const HELD: Nanos = Nanos(u64::MAX - 1);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Account {
    pub(super) session: SessionId,
    /// It changes with the session.
    tenancy: u16,
    pub(super) costs: Costs,
    pub(super) pipeline: Pipeline,
    applied_ns: u64,
    /// The kind of its next command has no room, until a further entry of the session is timed.
    awaits_timing: bool,
    /// What the session adds to the round.
    round_ns: u64,
}

impl Account {
    fn usage_ns(&self) -> u64 {
        self.applied_ns.saturating_add(self.pipeline.booked * self.costs.entry_ns())
    }

    fn rise_to(&mut self, floor_ns: u64) {
        self.applied_ns += floor_ns.saturating_sub(self.usage_ns());
    }
}

/// Names an account. That may belong to another session by the time that its entries are applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Payer {
    index: u32,
    tenancy: u16,
}

#[derive(Debug)]
pub(super) struct Shares {
    /// One for each channel, and then the engine's.
    accounts: Box<[Account]>,
    /// The waiting channels. Their usage is the time by which the heap orders them.
    waiting: Deadlines,
    /// The place among those that was visited last.
    visited: usize,
    /// The channels that have a debt, by the `charged_ns` at which it lapses.
    debtors: Deadlines,
    /// The time that all accounts together have been charged.
    charged_ns: u64,
    /// No debt lapses until `charged_ns` has reached this.
    next_lapse_ns: u64,
    /// [`DEBT_NS`] or one command, whichever is longer, of each session that has unapplied commands.
    round_ns: u64,
    /// The sum of the booked entries' weights.
    booked_ns: u64,
    /// The sum of the times that those weights leave out.
    excess_ns: u64,
    floor_ns: u64,
    /// The highest usage that a session has had.
    highest_ns: u64,
}

impl Shares {
    pub(super) fn new(channels: usize) -> Self {
        Self {
            accounts: vec![Account::default(); channels + 1].into(),
            waiting: Deadlines::new(channels),
            visited: 0,
            debtors: Deadlines::new(channels),
            charged_ns: 0,
            next_lapse_ns: 0,
            round_ns: 0,
            booked_ns: 0,
            excess_ns: 0,
            floor_ns: 0,
            highest_ns: 0,
        }
    }

    /// Forgets what waits, and what is booked to `payers`.
    pub(super) fn clear(&mut self, payers: impl Iterator<Item = Payer>) {
        while let Some(index) = self.waiting.pop(HELD) {
            self.change(index, Limits::NONE, |_| {});
        }
        for payer in payers {
            self.change(payer.index, Limits::NONE, |account| {
                account.pipeline.clear();
                account.awaits_timing = false;
            });
        }
    }

    /// Gives a channel's account to `session`. A session that gets its earlier channel again keeps the account.
    pub(super) fn open(&mut self, channel: ChannelIndex, session: SessionId, limits: Limits) {
        if self.accounts[channel.0 as usize].session == session {
            return;
        }
        self.waiting.remove(channel.0);
        self.debtors.remove(channel.0);
        self.change(channel.0, limits, |account| {
            let tenancy = account.tenancy.wrapping_add(1);
            *account = Account { session, tenancy, ..Account::default() };
        });
        // The waiting sessions pay for the newcomer's credit only once. Without this, sessions that
        // each send one command could keep them waiting forever.
        self.floor_ns += CREDIT_NS / (self.waiting.len() as u64 + 1);
    }

    /// The account of a channel, or else the engine's. Until it is timed, its entries cost `mean_ns`.
    pub(super) fn payer(&mut self, channel: Option<ChannelIndex>, mean_ns: u64) -> Payer {
        let index = channel.map_or(self.accounts.len() as u32 - 1, |channel| channel.0);
        let account = &mut self.accounts[index as usize];
        // An estimate that has booked entries must stay, because their weights are in the sum.
        if account.pipeline.booked == 0 {
            account.costs.assume(mean_ns);
        }
        Payer { index, tenancy: account.tenancy }
    }

    pub(super) fn account(&self, payer: Payer) -> &Account {
        &self.accounts[payer.index as usize]
    }

    pub(super) fn is_session(&self, payer: Payer) -> bool {
        payer.index as usize + 1 < self.accounts.len()
    }

    /// What the booked entries take of a window that allows `commit_ns` for a commit. Very slow
    /// entries fill that part with their whole time, because they keep the service busy for so long.
    pub(super) fn booked_ns(&self, commit_ns: u64) -> u64 {
        self.booked_ns + self.excess_ns.min(commit_ns)
    }

    pub(super) fn book(
        &mut self,
        payer: Payer,
        columns: impl Iterator<Item = Column>,
        limits: Limits,
    ) {
        let floor_ns = self.floor_ns;
        self.change(payer.index, limits, |account| {
            account.rise_to(floor_ns);
            account.pipeline.note_booked(columns, limits);
        });
    }

    /// Charges `entry_ns` for each of some booked entries, of which `new_kinds` were the first of their kinds.
    pub(super) fn charge(
        &mut self,
        payer: Payer,
        columns: impl ExactSizeIterator<Item = Column> + Clone,
        entry_ns: u64,
        new_kinds: u32,
        limits: Limits,
    ) {
        if self.account(payer).tenancy != payer.tenancy {
            return;
        }
        let entries = columns.len() as u64;
        let debt_from_ns = self.floor_ns + CREDIT_NS + DEBT_NS;
        let has_more = self.is_session(payer) && self.waiting.contains(payer.index);
        let mut charge_ns = 0;
        self.change(payer.index, limits, |account| {
            let is_as_expected = entry_ns <= 2 * account.costs.entry_ns();
            charge_ns = account.costs.note(entries, entry_ns);
            columns.clone().for_each(|column| _ = account.costs.note_kind(column, entry_ns));
            account.pipeline.note_timed(columns, has_more && is_as_expected, limits);
            account.pipeline.note_new_kinds(new_kinds, entry_ns);
            account.awaits_timing = false;
            let owed_ns = (debt_from_ns + entry_ns).saturating_sub(account.applied_ns);
            account.applied_ns += charge_ns.min(owed_ns);
        });
        self.charged_ns += charge_ns;
        if self.is_session(payer) {
            self.debtors.remove(payer.index);
            let account = self.account(payer);
            if account.applied_ns > debt_from_ns {
                let wait_ns = self.round_ns - account.round_ns + charge_ns / entries;
                self.debtors.by(payer.index, Nanos(self.charged_ns + wait_ns));
            }
        }
    }

    /// Makes the sessions that have waited long enough level with those that are being served.
    pub(super) fn lapse_debts(&mut self, limits: Limits) {
        while self.charged_ns >= self.next_lapse_ns
            && let Some(index) = self.debtors.pop(Nanos(self.charged_ns))
        {
            let applied_ns = self.accounts[index as usize].applied_ns;
            let debt_ns = applied_ns.saturating_sub(self.floor_ns + CREDIT_NS);
            self.change(index, limits, |account| account.applied_ns -= debt_ns);
            // At least half of the time is paid for, so that many sessions of slow commands cannot
            // crowd out the others.
            self.next_lapse_ns = self.charged_ns + 2 * debt_ns;
        }
    }

    /// Changes an account, and everything that is derived from it.
    fn change(&mut self, index: u32, limits: Limits, change: impl FnOnce(&mut Account)) {
        let is_session = index as usize + 1 < self.accounts.len();
        let account = &mut self.accounts[index as usize];
        self.booked_ns -= account.pipeline.booked * account.costs.weight_ns();
        self.excess_ns -= account.pipeline.booked * account.costs.excess_ns();
        self.round_ns -= account.round_ns;
        change(account);
        self.booked_ns += account.pipeline.booked * account.costs.weight_ns();
        self.excess_ns += account.pipeline.booked * account.costs.excess_ns();
        if !is_session {
            return;
        }
        let waits = self.waiting.contains(index);
        let competes = waits || account.pipeline.booked > 0;
        account.round_ns = if competes { account.costs.entry_ns().max(DEBT_NS) } else { 0 };
        self.round_ns += account.round_ns;
        self.highest_ns = self.highest_ns.max(account.usage_ns());
        if waits {
            let is_held = account.awaits_timing || account.pipeline.start_room(limits) == 0;
            self.waiting.remove(index);
            self.waiting.by(index, if is_held { HELD } else { Nanos(account.usage_ns()) });
        }
    }

    /// Makes a channel's session wait. Returns false if it waits already.
    pub(super) fn join(
        &mut self,
        channel: ChannelIndex,
        awaits_timing: bool,
        limits: Limits,
    ) -> bool {
        if self.waiting.contains(channel.0) {
            return false;
        }
        let floor_ns = self.floor_ns;
        // The change moves it to its place.
        self.waiting.by(channel.0, HELD);
        self.change(channel.0, limits, |account| {
            account.awaits_timing |= awaits_timing;
            account.rise_to(floor_ns);
        });
        true
    }

    /// Takes the waiting session with the least usage.
    pub(super) fn pop(&mut self) -> Option<SessionId> {
        let index = self.waiting.pop(Nanos(HELD.0 - 1))?;
        self.change(index, Limits::NONE, |_| {});
        let account = &self.accounts[index as usize];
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

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn visit_waiting(&mut self, count: usize) -> impl Iterator<Item = SessionId> {
        (0..count.min(self.waiting.len())).filter_map(|_| {
            self.visited = (self.visited + 1) % self.waiting.len();
            self.waiting.get(self.visited).map(|index| self.accounts[index as usize].session)
        })
    }
}
