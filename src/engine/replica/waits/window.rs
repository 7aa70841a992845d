//! What the core thread notes for [`Waits`](super::Waits). It only copies times and positions.

use core::sync::atomic::Ordering::Relaxed;

use super::RESOLUTION_NS;
use crate::apply::batch::Step;
use crate::core::{Core, Work};
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Nanos, Position};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::stream::network::Network;

/// Node ids plus one, or zeros.
pub(super) type Followers = [u16; NODES_MAX];

/// The last duty cycle of a window, as its thread has measured it.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastCycle {
    pub began: Nanos,
    pub ended: Nanos,
    /// Its CPU time.
    pub ran_ns: u64,
    /// The last entry that was applied before it.
    pub applied_before: u64,
    pub slowest: Step,
    pub slowest_query_ns: u64,
    /// When the next cycle was to begin at the latest.
    pub deadline: Option<Nanos>,
}

impl LastCycle {
    pub(super) fn off_cpu_ns(&self) -> u64 {
        self.ended.since(self.began).saturating_sub(self.ran_ns)
    }
}

/// A leader's positions.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    pub(super) term: u64,
    pub(super) tail: Position,
    pub(super) tail_sequence: u64,
    pub(super) durable: Position,
    /// The end of the entries that do not wait for the leader's own disk.
    pub(super) stored: Position,
    pub(super) commit: Position,
    pub(super) applied_sequence: u64,
    pub(super) is_output_full: bool,
    /// The other voters, and what each has acknowledged.
    pub(super) voters: Followers,
    pub(super) promised: [Position; NODES_MAX],
}

impl Progress {
    /// The voters that have not acknowledged `end`.
    pub(super) fn lacking(&self, end: Position) -> Followers {
        let all = self.voters.into_iter().zip(self.promised);
        let mut late = all.filter(|&(voter, promised)| voter != 0 && promised < end);
        core::array::from_fn(|_| late.next().map_or(0, |(voter, _)| voter))
    }
}

/// How a window began.
#[derive(Clone, Copy, Debug, Default)]
pub struct Opening {
    pub(super) at: Nanos,
    /// The end of the cycle before it, and the time by which the window was to start.
    pub(super) idle_since: Nanos,
    pub(super) deadline: Option<Nanos>,
    pub(super) applied: u64,
    pub(super) leads: bool,
    /// When this node last led or heard a leader; 0 if it never has.
    pub(super) had_leader: Nanos,
}

impl Opening {
    /// Whether [`Core::end_window`] must precede a cycle that begins at `next`.
    #[inline(always)]
    #[must_use]
    pub fn is_due(&self, next: Nanos) -> bool {
        next.0.wrapping_sub(self.at.0) >= RESOLUTION_NS
    }

    /// Opens the window after `cycle`.
    #[inline]
    pub(super) fn advance(&mut self, cycle: &LastCycle, at: Nanos, applied: u64, leads: bool) {
        let had_leader = if leads { cycle.ended } else { self.had_leader };
        *self = Self {
            at,
            idle_since: cycle.ended,
            deadline: cycle.deadline,
            applied,
            leads,
            had_leader,
        };
    }
}

/// A window in which the node has led.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    pub(super) opening: Opening,
    pub(super) cycle: LastCycle,
    /// `None` if the leadership has ended.
    pub(super) progress: Option<Progress>,
}

impl Window {
    /// For how long the core did not run, if that can have delayed an entry.
    pub(super) fn pause_ns(&self) -> u64 {
        let Opening { at, idle_since, applied, .. } = self.opening;
        let has_entries = self.progress.is_some_and(|progress| progress.tail_sequence > applied);
        self.cycle.off_cpu_ns() + if has_entries { at.since(idle_since) } else { 0 }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Reports the window of `opening` if the node has led in it, and opens another at `next`.
    #[cold]
    #[inline(never)]
    pub fn end_window(
        &self,
        opening: &mut Opening,
        cycle: &LastCycle,
        next: Nanos,
        report: impl FnOnce(Window),
    ) {
        let progress = self.leader_progress();
        let leads = progress.is_some();
        if leads || opening.leads {
            report(Window { opening: *opening, cycle: *cycle, progress });
        }
        let heard = Nanos(self.shared.words().leader_heard.load(Relaxed));
        opening.had_leader = opening.had_leader.max(heard);
        opening.advance(cycle, next, self.state.sequence().0, leads);
    }

    fn leader_progress(&self) -> Option<Progress> {
        let leading = match &self.work {
            Work::Leader(leading) if !leading.over => leading,
            _ => return None,
        };
        let mut progress = Progress {
            term: self.fence.term.0.into(),
            tail: self.log.tail().position,
            tail_sequence: self.log.tail().sequence.0,
            durable: self.durable.0,
            stored: self
                .acked_position(self.cluster.counted_durability(&self.work).leader)
                .max(self.commit.0),
            commit: self.commit.0,
            applied_sequence: self.state.sequence().0,
            is_output_full: self.applier.output.was_full(),
            ..Progress::default()
        };
        let peers = leading.others.iter().zip(&self.settings.peers);
        for (place, (other, peer)) in (0..NODES_MAX).zip(peers.filter(|(other, _)| other.voter)) {
            progress.voters[place] = peer.node.0.saturating_add(1);
            progress.promised[place] = other.promised;
        }
        Some(progress)
    }
}
