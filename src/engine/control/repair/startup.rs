//! Repair before a node starts, when recovery has found durable entries damaged.
//!
//! [`StartupRepair`] decides which peers to ask, which segments to repair, what to serve to peers
//! in the meantime, and when to give up. [`Repairs`] runs each attempt. The runtime and the
//! simulator supply the disk and the network, and run recovery again once the repair is done.

use core::ops::Range;
use std::collections::{BTreeMap, BTreeSet};

use super::{RepairOutput, Repairs};
use crate::catch_up::{CatchUpInput, Source};
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::link::{RepairReport, SnapshotTaken};
use quorate_base::types::{Commit, Nanos, NodeId, Position};

/// The node gives up after this long without progress, ns. Peers may be starting too.
pub const TIMEOUT_NS: u64 = 30 * Nanos::SECOND;
/// How often a transfer may start over and count the same bytes as progress again.
const RESTARTS_MAX: u32 = 3;

/// The nodes to ask: the members in the log, and configured nodes that the log does not mention.
/// The readable part of the log may predate their joining.
pub fn peers(logged: &MemberList, configured: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
    let unlisted = configured.filter(|node| logged.find(*node).is_none());
    logged.members().map(ListedMember::node).chain(unlisted).collect()
}

/// The state of a start-up repair.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    Repairing,
    /// Every damaged segment is repaired, or superseded by a snapshot.
    Repaired,
    /// The node must refuse to start.
    GaveUp,
}

/// How far the transfer of one segment or snapshot has come.
#[derive(Debug)]
struct Transfer {
    reached: u64,
    restarts: u32,
}

/// The start-up repair of one node.
#[derive(Debug)]
pub struct StartupRepair {
    repairs: Repairs,
    /// Bases of the segments that are still damaged.
    damaged: BTreeSet<Position>,
    /// By segment base, and whether a snapshot is fetched in place of the segment.
    transfers: BTreeMap<(Position, bool), Transfer>,
    certain: Position,
    give_up_at: Nanos,
}

impl StartupRepair {
    /// Starts to repair the `damaged` ranges of a log that was synced up to `certain`.
    /// `repairs` must be new, and know the [`peers`].
    pub fn new(
        now: Nanos,
        mut repairs: Repairs,
        damaged: impl Iterator<Item = Range<Position>>,
        certain: Position,
    ) -> Self {
        let segment_bytes = repairs.segment_bytes;
        let segments = |range: Range<Position>| {
            let bases =
                range.start.segment_base(segment_bytes).0..range.end.0.max(range.start.0 + 1);
            bases.step_by(segment_bytes as usize).map(Position)
        };
        let damaged: BTreeSet<_> = damaged.flat_map(segments).collect();
        repairs.not_running(certain);
        for &base in &damaged {
            repairs.handle(now, RepairReport::Damaged(base));
        }
        let transfers = BTreeMap::new();
        Self { repairs, damaged, transfers, certain, give_up_at: now.plus(TIMEOUT_NS) }
    }

    /// What this node serves meanwhile, so that nodes with different damage can repair each other.
    ///
    /// It knows no commit position, so only requests for durable bytes get any. The requester's
    /// checksum chain rejects bytes from a damaged range.
    #[must_use]
    pub fn source(&self) -> Source {
        Source { leads: None, committed: Commit(Position(0)), durable: self.certain }
    }

    /// Takes a report of the repair worker.
    pub fn handle(&mut self, now: Nanos, report: RepairReport) {
        let (before, mut advanced) = (self.damaged.len(), false);
        match &report {
            RepairReport::Swapped { base, .. } => self.damaged.retain(|other| other != base),
            RepairReport::Covered { through, .. } => self.damaged.retain(|other| other > through),
            RepairReport::Needs { base, from, .. } => advanced = self.reach((*base, false), from.0),
            RepairReport::Took { base, what: SnapshotTaken::Part { end, .. }, .. } => {
                advanced = self.reach((*base, true), *end);
            }
            _ => {}
        }
        if advanced || self.damaged.len() < before {
            self.give_up_at = now.plus(TIMEOUT_NS);
        }
        self.repairs.handle(now, report);
    }

    /// Records that the worker has accepted a transfer up to `at`. Returns whether that is progress.
    fn reach(&mut self, key: (Position, bool), at: u64) -> bool {
        let transfer = self.transfers.entry(key).or_insert(Transfer { reached: at, restarts: 0 });
        let advanced = at > transfer.reached;
        if advanced {
            transfer.reached = at;
        } else if at < transfer.reached && transfer.restarts < RESTARTS_MAX {
            (transfer.reached, transfer.restarts) = (at, transfer.restarts + 1);
        }
        advanced
    }

    /// Takes a peer's answer, or the news of a broken connection.
    pub fn lane(&mut self, now: Nanos, input: &CatchUpInput) {
        self.repairs.lane(now, input);
    }

    /// Advances time. Drain [`StartupRepair::poll`] afterwards.
    pub fn tick(&mut self, now: Nanos) -> Progress {
        if self.damaged.is_empty() {
            return Progress::Repaired;
        }
        if now >= self.give_up_at {
            return Progress::GaveUp;
        }
        self.repairs.tick(now);
        Progress::Repairing
    }

    /// The next thing to do, if any.
    pub fn poll(&mut self) -> Option<RepairOutput> {
        self.repairs.poll()
    }

    /// When to tick again if nothing arrives.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        self.repairs.deadline().min(self.give_up_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catch_up::RangeRequest;
    use quorate_base::frame::members::MemberRole;
    use quorate_base::link::Purpose;

    const SEGMENT: u64 = 65_536;
    const CERTAIN: Position = Position(9 * SEGMENT);

    fn repairing(ranges: &[(u64, u64)]) -> StartupRepair {
        let repairs = Repairs::new(0, NodeId(0), (0..3).map(NodeId), SEGMENT);
        let ranges = ranges.iter().map(|&(from, to)| Position(from)..Position(to));
        StartupRepair::new(Nanos(0), repairs, ranges, CERTAIN)
    }

    fn swapped(segment: u64) -> RepairReport {
        RepairReport::Swapped { base: Position(segment * SEGMENT), bytes: 1, kept_at: None }
    }

    #[test]
    fn logged_members_and_unlisted_configured_nodes_are_asked() {
        let address = "127.0.0.1:1".parse().unwrap();
        let member = |(node, role)| {
            ListedMember::new(NodeId(node), role, 1, &format!("n{node}"))
                .at(address, address, address)
        };
        let members = [(0, MemberRole::Voter), (1, MemberRole::Removed), (3, MemberRole::Observer)];
        let logged = MemberList::of(members.map(member)).unwrap();
        assert_eq!(peers(&logged, (0..3).map(NodeId)), [0, 3, 2].map(NodeId));
    }

    #[test]
    fn repair_ends_when_every_touched_segment_is_repaired_or_covered() {
        let mut repair = repairing(&[(SEGMENT - 32, 2 * SEGMENT), (5 * SEGMENT, 5 * SEGMENT)]);
        assert!(repair.damaged.iter().map(|base| base.0 / SEGMENT).eq([0, 1, 5]));
        let (base, through) = (Position(0), Position(SEGMENT));
        repair.handle(Nanos(1), RepairReport::Covered { base, through, by: CERTAIN, segments: 2 });
        assert_eq!(repair.tick(Nanos(1)), Progress::Repairing);
        repair.handle(Nanos(2), swapped(5));
        assert_eq!(repair.tick(Nanos(2)), Progress::Repaired);
    }

    #[test]
    fn patience_counts_from_the_last_repaired_segment() {
        let mut repair = repairing(&[(0, 2 * SEGMENT)]);
        repair.handle(Nanos(7), swapped(0));
        repair.handle(Nanos(9), swapped(0));
        assert_eq!(repair.tick(Nanos(TIMEOUT_NS + 6)), Progress::Repairing);
        assert_eq!(repair.tick(Nanos(TIMEOUT_NS + 7)), Progress::GaveUp);
    }

    /// Reports one offset every 10 s. Returns how many were reported before the repair gave up.
    fn reports_survived(snapshot: bool, offsets: impl Iterator<Item = u64>) -> usize {
        let (mut repair, base) = (repairing(&[(0, SEGMENT)]), Position(0));
        let survives = |&(step, end): &(u64, u64)| {
            let now = Nanos(step * 10 * Nanos::SECOND);
            let what = SnapshotTaken::Part { position: CERTAIN, total: SEGMENT, end };
            let report = if snapshot {
                RepairReport::Took { base, node: NodeId(1), what }
            } else {
                RepairReport::Needs { base, from: Position(end), to: Position(SEGMENT) }
            };
            repair.handle(now, report);
            repair.tick(now) == Progress::Repairing
        };
        (0..).zip(offsets).take_while(survives).count()
    }

    #[test]
    fn a_slow_transfer_goes_on_but_repeated_failures_end() {
        for snapshot in [false, true] {
            assert_eq!(reports_survived(snapshot, 0..100), 100);
            assert_eq!(reports_survived(snapshot, (0..50).chain(0..100)), 150, "one restart");
            assert_eq!(reports_survived(snapshot, [7; 100].into_iter()), 3, "no progress");
            assert_eq!(reports_survived(snapshot, (0..5).cycle().take(100)), 22);
        }
    }

    #[test]
    fn only_certain_bytes_are_served_and_none_as_committed() {
        let source = repairing(&[(0, 32)]).source();
        let (from, to) = (Position(CERTAIN.0 - 64), CERTAIN.plus(64));
        let served = |purpose| source.serves(&RangeRequest { number: 1, purpose, from, to }).0;
        assert_eq!(served(Purpose::LeaderSync), CERTAIN);
        assert_eq!(served(Purpose::Repair), from);
    }
}
