//! Finds the entries that were slow on the leader, and what they waited for.
//!
//! Nothing is done for each entry. Between two duty cycles, and at most once in `RESOLUTION_NS`, the
//! core thread looks at the log's positions. The cycles since the last look form a
//! [`Window`]. They all began within that resolution, so only the last of them can have been long.
//! Another thread passes the windows to [`Waits`].
//!
//! Entries commit in order, so all uncommitted entries wait for whatever the oldest one waits for. A
//! *stall* is a time in which the core could not notice progress. It takes the blame for a wait only
//! if that wait ended soon after it.

mod holds;
mod record;
#[cfg(test)]
mod tests;
mod window;

use core::cmp::Reverse;
use std::collections::VecDeque;

pub use self::holds::Hold;
pub(crate) use self::holds::Holds;
pub use self::record::{Cause, SlowBatch};
use self::window::{Followers, Progress};
pub use self::window::{LastCycle, Opening, Window};
use crate::apply::batch::Step;
use quorate_base::types::{Nanos, Position};

/// A batch that takes this long is slow.
pub const SLOW_BATCH_NS: u64 = Nanos::MILLISECOND;
/// The shortest stall.
pub const STALL_NS: u64 = SLOW_BATCH_NS / 2;
const RESOLUTION_NS: u64 = 200 * Nanos::MICROSECOND;
/// A sleep may end this late without being a stall.
const OVERSLEEP_NS: u64 = 5 * Nanos::MILLISECOND;
/// The most batches under way. Further entries join the newest one.
const BATCHES_MAX: usize = 128;
/// A batch takes new entries for the age of the oldest uncommitted one, divided by this. The number
/// of batches then grows only with the logarithm of a wait.
const JOIN_DIVISOR: u64 = 8;

#[derive(Clone, Copy, Debug, Default)]
struct Stall {
    cause: Cause,
    from: Nanos,
    to: Nanos,
    entries: [u64; 2],
}

impl Stall {
    fn ns(&self) -> u64 {
        self.to.since(self.from)
    }

    fn of_cycle(cycle: &LastCycle, entries: u64, run_queue_ns: u64) -> Self {
        let ns = cycle.ended.since(cycle.began);
        let Step { first, last, ns: step_ns } = cycle.slowest;
        let service_ns = step_ns.max(cycle.slowest_query_ns);
        // A slow request that shares its CPU is still the cause, unlike a quick one that was preempted.
        let is_slow = service_ns.saturating_sub(run_queue_ns) >= STALL_NS.max(ns / 8);
        // Many quick entries can fill a cycle too.
        let is_busy =
            entries > 1 && step_ns.saturating_mul(entries) >= ns / 2 && run_queue_ns < ns / 2;
        let cause = match (is_slow, service_ns == step_ns) {
            (true, true) => Cause::Command,
            (true, false) => Cause::Query,
            (false, _) if is_busy => Cause::Backlog,
            (false, _) => Cause::Cpu,
        };
        Self { cause, from: cycle.began, to: cycle.ended, entries: [first.0, last.0] }
    }
}

#[derive(Clone, Copy, Debug)]
struct Batch {
    record: SlowBatch,
    end: Position,
    /// Its time up to here has been divided among the causes.
    charged: Nanos,
    /// The longest part that one slow step has had in it.
    slow_step_ns: u64,
    opens_term: bool,
}

impl Batch {
    fn is_committed(&self) -> bool {
        self.record.quorum_ns != SlowBatch::UNREACHED
    }

    fn age_ns(&self, now: Nanos) -> u64 {
        now.since(Nanos(self.record.received))
    }

    fn blame_entries(&mut self, stall: &Stall, ns: u64) {
        if stall.cause == Cause::Command && ns > self.slow_step_ns {
            self.slow_step_ns = ns;
            self.record.slow_entries = stall.entries;
        }
    }

    /// Accounts for a wait for `awaited` that has ended at `until`.
    fn charge(&mut self, until: Nanos, awaited: Cause, recent: &Recent) {
        let from = self.charged;
        let mut rest_ns = until.since(from);
        self.charged = from.max(until);
        if self.opens_term {
            self.record.waits_ns[Cause::Election as usize] += rest_ns;
            return;
        }
        if rest_ns > 0 && recent.stalls[0].to.max(recent.repeat.to) > from {
            let repeat = (awaited != Cause::Disk).then_some(&recent.repeat);
            let stalls = recent.stalls.iter().chain(repeat);
            for stall in stalls.filter(|stall| until.since(stall.to) <= stall.ns()) {
                let ns = stall.to.min(until).since(stall.from.max(from)).min(rest_ns);
                self.record.waits_ns[stall.cause as usize] += ns;
                self.blame_entries(stall, ns);
                rest_ns -= ns;
            }
        }
        self.record.waits_ns[awaited as usize] += rest_ns;
        if awaited == Cause::Followers && 2 * rest_ns > self.record.waits_ns[awaited as usize] {
            self.record.followers = recent.followers;
        }
    }
}

/// What has held up the leader lately.
#[derive(Debug, Default)]
struct Recent {
    /// The newest is first.
    stalls: [Stall; 6],
    /// The time in which the followers apply the leader's last slow entry, and acknowledge nothing.
    repeat: Stall,
    /// Those that lacked the oldest uncommitted batch at the last look.
    followers: Followers,
}

impl Recent {
    #[cold]
    fn add(&mut self, stall: Stall) {
        self.stalls.rotate_right(1);
        self.stalls[0] = stall;
        let to = stall.to.plus(stall.ns() + stall.ns() / 4);
        if stall.cause == Cause::Command && to > self.repeat.to {
            self.repeat = Stall { from: stall.to, to, ..stall };
        }
    }
}

/// The batches that a leader has not applied yet.
#[derive(Debug, Default)]
pub struct Waits {
    opening: Opening,
    /// The positions at the last look, if the node led.
    seen: Option<Progress>,
    batches: VecDeque<Batch>,
    /// The end of the oldest uncommitted batch, and what it waits for.
    awaited: (Position, Cause),
    recent: Recent,
    /// The batches whose end was in a window that got lost.
    pub missed: u64,
}

impl Waits {
    /// Reports the slow batches that have ended in `windows`. Since the last call, the core has
    /// waited `run_queue_ns` for a CPU. The kernel does not say when, so the longest pauses get that time.
    pub fn digest(
        &mut self,
        windows: &[Window],
        run_queue_ns: u64,
        report: &mut dyn FnMut(SlowBatch),
    ) {
        // A new leader's total is from its time as a follower.
        let mut rest_ns = if self.seen.is_some() { run_queue_ns } else { 0 };
        let mut shares: Vec<_> = windows.iter().map(Window::pause_ns).collect();
        let mut longest_first: Vec<_> = shares.iter_mut().collect();
        longest_first.sort_by_key(|ns| Reverse(**ns));
        for ns in longest_first {
            *ns = rest_ns.min(*ns);
            rest_ns -= *ns;
        }
        for (window, share_ns) in windows.iter().zip(shares) {
            self.look(window, share_ns, report);
        }
    }

    fn look(&mut self, window: &Window, run_queue_ns: u64, report: &mut dyn FnMut(SlowBatch)) {
        let Window { opening, cycle, progress } = window;
        self.opening = *opening;
        self.forget_unseen();
        let entries =
            progress.map_or(0, |it| it.applied_sequence.saturating_sub(cycle.applied_before));
        let unread = self.note_stalls(cycle, entries, run_queue_ns);
        if self.seen.is_some_and(|seen| progress.is_none_or(|now| now.term != seen.term)) {
            self.abandon(cycle.ended, report);
        }
        if let Some(progress) = progress {
            self.admit(progress, cycle, &unread);
            self.commit(progress, cycle.began);
            self.finish(cycle.applied_before, cycle.began, report);
            self.finish(progress.applied_sequence, cycle.ended, report);
            self.await_oldest(progress);
            self.seen = Some(*progress);
        }
    }

    /// Drops the entries that were applied in lost windows, because their times are unknown.
    fn forget_unseen(&mut self) {
        let applied = self.opening.applied;
        if let Some(seen) = self.seen.as_mut().filter(|seen| seen.applied_sequence < applied) {
            seen.tail_sequence = seen.tail_sequence.max(applied);
            let before = self.batches.len();
            self.batches.retain(|batch| batch.record.first > applied);
            self.missed += (before - self.batches.len()).max(1) as u64;
        }
    }

    /// Returns the stall that has kept the core from reading commands until this window. It may be empty.
    fn note_stalls(&mut self, cycle: &LastCycle, entries: u64, run_queue_ns: u64) -> Stall {
        let cycle_ns = cycle.ended.since(cycle.began);
        let late_ns = self
            .opening
            .deadline
            .map_or(0, |at| self.opening.at.since(at.max(self.opening.idle_since)));
        let queued_ns = run_queue_ns.saturating_sub(cycle.off_cpu_ns());
        let kept_ns = if late_ns > OVERSLEEP_NS { late_ns.max(queued_ns) } else { queued_ns };
        let from = Nanos(self.opening.at.0.saturating_sub(kept_ns)).max(self.opening.idle_since);
        let waking = Stall { from, to: self.opening.at, ..Stall::default() };

        let mut unread = Stall::default();
        if from.since(self.recent.stalls[0].to) < RESOLUTION_NS {
            unread = self.recent.stalls[0];
        }
        if waking.ns() >= STALL_NS {
            self.recent.add(waking);
            if waking.ns() > unread.ns() {
                unread = waking;
            }
        }
        if cycle_ns >= STALL_NS {
            self.recent.add(Stall::of_cycle(cycle, entries, run_queue_ns - queued_ns));
        }
        unread
    }

    /// Reports the batches of a leadership that has ended.
    #[cold]
    fn abandon(&mut self, now: Nanos, report: &mut dyn FnMut(SlowBatch)) {
        self.seen = None;
        for mut batch in self.batches.drain(..) {
            let awaited = if batch.is_committed() { Cause::Backlog } else { self.awaited.1 };
            batch.charge(now, awaited, &self.recent);
            if batch.record.longest_ns() >= SLOW_BATCH_NS {
                report(batch.record);
            }
        }
    }

    /// Puts the window's new entries into a batch.
    fn admit(&mut self, progress: &Progress, cycle: &LastCycle, unread: &Stall) {
        let opens_term = self.seen.is_none();
        let mut known = self.seen.map_or(self.opening.applied, |seen| seen.tail_sequence);
        if !opens_term && unread.ns() == 0 {
            // These have come and gone within the resolution.
            known = known.max(cycle.applied_before);
        }
        // Nobody knows for how long a cluster that has just started was without a leader.
        if progress.tail_sequence <= known || (opens_term && self.opening.had_leader == Nanos(0)) {
            return;
        }
        let oldest = self.batches.iter().find(|batch| !batch.is_committed());
        let join_ns = oldest.map_or(0, |batch| batch.age_ns(self.opening.at) / JOIN_DIVISOR);
        let is_full = self.batches.len() == BATCHES_MAX;
        if let Some(newest) = self.batches.back_mut()
            && (is_full || newest.age_ns(self.opening.at) < join_ns)
        {
            newest.end = progress.tail;
            newest.record.last = progress.tail_sequence;
            return;
        }
        let election = Stall {
            cause: Cause::Election,
            from: self.opening.had_leader,
            to: self.opening.at,
            entries: [0; 2],
        };
        let unread = if opens_term { &election } else { unread };
        let record = SlowBatch {
            first: known + 1,
            last: progress.tail_sequence,
            term: progress.term,
            received: self.opening.at.0,
            durable_ns: SlowBatch::UNREACHED,
            quorum_ns: SlowBatch::UNREACHED,
            applied_ns: SlowBatch::UNREACHED,
            unread_ns: unread.ns(),
            unread_cause: unread.cause as u64,
            ..SlowBatch::default()
        };
        let mut batch = Batch {
            record,
            end: progress.tail,
            charged: self.opening.at,
            slow_step_ns: 0,
            opens_term,
        };
        batch.blame_entries(unread, unread.ns());
        self.batches.push_back(batch);
    }

    /// Notes the batches that have become durable or committed.
    fn commit(&mut self, progress: &Progress, now: Nanos) {
        let (end, awaited) = self.awaited;
        let reached = if awaited == Cause::Disk { progress.stored } else { progress.commit };
        for batch in &mut self.batches {
            if progress.durable >= batch.end {
                batch.record.durable_ns = batch.record.durable_ns.min(batch.age_ns(now));
            }
            if reached >= end && !batch.is_committed() {
                batch.charge(now, awaited, &self.recent);
                if progress.commit >= batch.end {
                    batch.record.quorum_ns = batch.age_ns(now);
                }
            }
        }
    }

    /// Ends the wait of the entries up to `applied`.
    fn finish(&mut self, applied: u64, now: Nanos, report: &mut dyn FnMut(SlowBatch)) {
        let was_output_full = self.seen.is_some_and(|seen| seen.is_output_full);
        let queue = if was_output_full { Cause::Disk } else { Cause::Backlog };
        for batch in self.batches.iter_mut().take_while(|batch| batch.is_committed()) {
            batch.charge(now, queue, &self.recent);
        }
        while let Some(batch) = self.batches.front_mut().filter(|it| it.record.first <= applied) {
            if batch.age_ns(now) + batch.record.unread_ns >= SLOW_BATCH_NS {
                // The rest of the batch may still wait, even for its commit.
                let mut done = *batch;
                done.charge(now, self.awaited.1, &self.recent);
                let last = done.record.last.min(applied);
                report(SlowBatch { last, applied_ns: done.age_ns(now), ..done.record });
            }
            batch.record.first = applied + 1;
            if batch.record.last <= applied {
                self.batches.pop_front();
            }
        }
    }

    fn await_oldest(&mut self, progress: &Progress) {
        let oldest = self.batches.iter().find(|batch| !batch.is_committed());
        self.awaited = match oldest.map(|batch| batch.end) {
            None => (Position(0), Cause::Cpu),
            Some(end) if progress.stored < end => (end, Cause::Disk),
            Some(end) => {
                self.recent.followers = progress.lacking(end);
                (end, Cause::Followers)
            }
        };
    }
}
