//! Finds the entries that were slow on the leader, and what they waited for.
//!
//! Nothing is done for each entry. Between two duty cycles, and at most once in `RESOLUTION_NS`, the
//! core thread has [`Waits`] look at the log's positions. The cycles since the last look form a
//! *window*. They all began within that resolution, so only the last of them can have been long.
//!
//! Entries commit in order, so all uncommitted entries wait for whatever the oldest one waits for. A
//! *stall* is a time in which the core could not notice progress. It takes the blame for a wait only
//! if that wait ended soon after it.

mod record;
#[cfg(test)]
mod tests;

use core::sync::atomic::Ordering::Relaxed;
use std::collections::VecDeque;

pub use self::record::{Cause, SlowBatch};
use crate::apply::batch::Step;
use crate::core::{Core, Work};
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Nanos, Position};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_stream::transport::network::Network;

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

/// The last duty cycle of a window, as its thread has measured it.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastCycle {
    pub began: Nanos,
    pub ended: Nanos,
    /// The last entry that was applied before it.
    pub applied_before: u64,
    pub slowest: Step,
    pub slowest_query_ns: u64,
    /// The time that the thread has waited for a CPU, in the window and just before it.
    pub run_queue_ns: u64,
    /// When the next cycle was to begin at the latest.
    pub deadline: Option<Nanos>,
}

/// A leader's positions.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    term: u64,
    tail: Position,
    tail_sequence: u64,
    durable: Position,
    /// What the leader itself has acknowledged.
    stored: Position,
    commit: Position,
    applied_sequence: u64,
    is_output_full: bool,
}

type Followers = [u16; NODES_MAX];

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

    fn of_cycle(cycle: &LastCycle) -> Self {
        let ns = cycle.ended.since(cycle.began);
        let Step { first, last, ns: step_ns } = cycle.slowest;
        let service_ns = step_ns.max(cycle.slowest_query_ns);
        // A slow request that shares its CPU is still the cause, unlike a quick one that was preempted.
        let is_slow = service_ns.saturating_sub(cycle.run_queue_ns) >= STALL_NS.max(ns / 8);
        let cause = match (is_slow, service_ns == step_ns) {
            (true, true) => Cause::Command,
            (true, false) => Cause::Query,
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

/// The batches that a leader has not applied yet. It allocates only when it is created.
#[derive(Debug)]
pub struct Waits {
    /// The start of the current window.
    opened: Nanos,
    /// The end of the cycle before it, and the time by which the window was to start.
    idle_since: Nanos,
    deadline: Option<Nanos>,
    /// The positions at the last look, if the node led.
    seen: Option<Progress>,
    /// When this node last led or heard a leader; 0 if it never has.
    had_leader: Nanos,
    /// The last applied entry at the last look.
    applied: u64,
    batches: VecDeque<Batch>,
    /// The end of the oldest uncommitted batch, and what it waits for.
    awaited: (Position, Cause),
    recent: Recent,
}

impl Default for Waits {
    fn default() -> Self {
        Self {
            opened: Nanos(0),
            idle_since: Nanos(0),
            deadline: None,
            seen: None,
            had_leader: Nanos(0),
            applied: 0,
            batches: VecDeque::with_capacity(BATCHES_MAX),
            awaited: (Position(0), Cause::Followers),
            recent: Recent::default(),
        }
    }
}

impl Waits {
    /// Whether [`Core::look_at_waits`] must precede a cycle that begins at `next`.
    #[inline(always)]
    #[must_use]
    pub fn is_due(&self, next: Nanos) -> bool {
        next.0.wrapping_sub(self.opened.0) >= RESOLUTION_NS
    }

    #[inline]
    #[must_use]
    pub fn leads(&self) -> bool {
        self.seen.is_some()
    }

    /// `lacking` lists the voters that have not acknowledged a position.
    fn look(
        &mut self,
        progress: Option<&Progress>,
        lacking: &dyn Fn(Position) -> Followers,
        cycle: &LastCycle,
        next: Nanos,
        report: &mut dyn FnMut(SlowBatch),
    ) {
        if progress.is_some() || self.leads() {
            let unread = self.note_stalls(cycle);
            if self.seen.is_some_and(|seen| progress.is_none_or(|now| now.term != seen.term)) {
                self.abandon(cycle.ended, report);
            }
            if let Some(progress) = progress {
                self.admit(progress, cycle, &unread);
                self.commit(progress, cycle.began);
                self.finish(cycle.applied_before, cycle.began, report);
                self.finish(progress.applied_sequence, cycle.ended, report);
                self.await_oldest(progress, lacking);
                self.seen = Some(*progress);
                self.had_leader = cycle.ended;
            }
        }
        self.opened = next;
        self.idle_since = cycle.ended;
        self.deadline = cycle.deadline;
    }

    /// Returns the stall that has kept the core from reading commands until this window. It may be empty.
    fn note_stalls(&mut self, cycle: &LastCycle) -> Stall {
        let cycle_ns = cycle.ended.since(cycle.began);
        let late_ns = self.deadline.map_or(0, |at| self.opened.since(at.max(self.idle_since)));
        let queued_ns = cycle.run_queue_ns.saturating_sub(cycle_ns);
        let kept_ns = if late_ns > OVERSLEEP_NS { late_ns.max(queued_ns) } else { queued_ns };
        let from = Nanos(self.opened.0.saturating_sub(kept_ns)).max(self.idle_since);
        let waking = Stall { from, to: self.opened, ..Stall::default() };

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
            self.recent.add(Stall::of_cycle(cycle));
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
        let opens_term = !self.leads();
        let mut known = self.seen.map_or(self.applied, |seen| seen.tail_sequence);
        if !opens_term && unread.ns() == 0 {
            // These have come and gone within the resolution.
            known = known.max(cycle.applied_before);
        }
        // Nobody knows for how long a cluster that has just started was without a leader.
        if progress.tail_sequence <= known || (opens_term && self.had_leader == Nanos(0)) {
            return;
        }
        let oldest = self.batches.iter().find(|batch| !batch.is_committed());
        let join_ns = oldest.map_or(0, |batch| batch.age_ns(self.opened) / JOIN_DIVISOR);
        let is_full = self.batches.len() == BATCHES_MAX;
        if let Some(newest) = self.batches.back_mut()
            && (is_full || newest.age_ns(self.opened) < join_ns)
        {
            newest.end = progress.tail;
            newest.record.last = progress.tail_sequence;
            return;
        }
        let election = Stall {
            cause: Cause::Election,
            from: self.had_leader,
            to: self.opened,
            entries: [0; 2],
        };
        let unread = if opens_term { &election } else { unread };
        let record = SlowBatch {
            first: known + 1,
            last: progress.tail_sequence,
            term: progress.term,
            received: self.opened.0,
            durable_ns: SlowBatch::UNREACHED,
            quorum_ns: SlowBatch::UNREACHED,
            applied_ns: SlowBatch::UNREACHED,
            unread_ns: unread.ns(),
            unread_cause: unread.cause as u64,
            ..SlowBatch::default()
        };
        let mut batch =
            Batch { record, end: progress.tail, charged: self.opened, slow_step_ns: 0, opens_term };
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

    fn await_oldest(&mut self, progress: &Progress, lacking: &dyn Fn(Position) -> Followers) {
        let oldest = self.batches.iter().find(|batch| !batch.is_committed());
        self.awaited = match oldest.map(|batch| batch.end) {
            None => (Position(0), Cause::Cpu),
            Some(end) if progress.stored < end => (end, Cause::Disk),
            Some(end) => {
                self.recent.followers = lacking(end);
                (end, Cause::Followers)
            }
        };
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Ends a window, and reports the slow batches that have ended in it. The next cycle begins at `next`.
    #[inline(never)]
    pub fn look_at_waits(
        &self,
        waits: &mut Waits,
        cycle: &LastCycle,
        next: Nanos,
        report: &mut dyn FnMut(SlowBatch),
    ) {
        let applied_sequence = self.state.sequence().0;
        match &self.work {
            Work::Leader(leading) if !leading.over => {
                let progress = Progress {
                    term: self.fence.term.0.into(),
                    tail: self.log.tail().position,
                    tail_sequence: self.log.tail().sequence.0,
                    durable: self.durable.0,
                    stored: self.acked_position(self.counted_durability().leader),
                    commit: self.commit.0,
                    applied_sequence,
                    is_output_full: self.applier.output.was_full(),
                };
                let lacking = |end| {
                    let peers = leading.others.iter().zip(&self.settings.peers);
                    let late = peers.filter(|(other, _)| other.voter && other.promised < end);
                    let mut followers = Followers::default();
                    for (place, (_, peer)) in followers.iter_mut().zip(late) {
                        *place = peer.node.0.saturating_add(1);
                    }
                    followers
                };
                waits.look(Some(&progress), &lacking, cycle, next, report);
            }
            _ => {
                let heard = Nanos(self.shared.words().leader_heard.load(Relaxed));
                waits.had_leader = waits.had_leader.max(heard);
                waits.look(None, &|_| Followers::default(), cycle, next, report);
            }
        }
        waits.applied = applied_sequence;
    }
}
