//! Catch-up by snapshot (Raft §7), when the peers have purged the log that this node needs.
//!
//! A follower fetches a snapshot only after every heard peer has failed to supply the log, and at least one has
//! reported it as purged. The logs then diverge below the start of that peer's log. The peer's snapshot is of
//! committed entries above that point, so nothing that this node has after the divergence point was committed.
//!
//! A log sync has one source and the cluster has no leader meanwhile, so it fetches the snapshot at once. The
//! node restarts from it and then copies the rest of the log.
//!
//! A node that was emptied after its state diverged asks for a snapshot first, because its build may compute
//! other results from old entries than the cluster did.
//!
//! # Invariants
//!
//! * A snapshot never replaces a log of another generation whose divergence point is unknown.

use std::collections::VecDeque;

use super::sources::Sources;
use super::{
    CATCH_UP_TIMEOUTS, CatchUpMachine, CatchUpOutput, Progress, RESEND_NS, SnapshotRequest, Step,
    Transfer,
};
use crate::event::{CatchUpFailure, Event};
use quorate_base::limits::{LANE_PIECE_BYTES, LANE_PIECES_MAX};
use quorate_base::link::{Purpose, SnapshotTaken};
use quorate_base::types::{Generation, Leadership, Nanos, NodeId, Position};

/// The state of a snapshot fetch after a piece was stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fetched {
    /// The snapshot is incomplete.
    Part {
        /// The snapshot's log position; 0 if nothing is stored.
        position: Position,
        /// Its total size in bytes.
        total: u64,
        /// The offset of the next byte needed.
        end: u64,
    },
    /// The source has no such snapshot.
    Nothing,
    /// The snapshot at this position is complete, verified and on disk.
    Whole(Position),
    /// The snapshot at this position is corrupt.
    Damaged(Position),
    /// This node's disk failed.
    Failed,
}

impl From<SnapshotTaken> for Fetched {
    fn from(taken: SnapshotTaken) -> Self {
        match taken {
            SnapshotTaken::Part { position, total, end } => Self::Part { position, total, end },
            SnapshotTaken::Whole(position) => Self::Whole(position),
            SnapshotTaken::Damaged(position) => Self::Damaged(position),
        }
    }
}

/// A peer that has purged the needed log, and the range in which its snapshot must lie.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Ceiling {
    node: NodeId,
    /// The start of the peer's log.
    first: Position,
    /// The highest acceptable snapshot position.
    at_most: Position,
}

#[cfg(test)]
impl Ceiling {
    pub(super) const fn at_most(self) -> Position {
        self.at_most
    }
}

/// The peers that have failed since this node fell behind, and those that reported a purged log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct GoneSources {
    /// The generation in which this node fell behind.
    generation: Generation,
    failed: Vec<NodeId>,
    gone: VecDeque<Ceiling>,
}

impl GoneSources {
    /// Forgets everything if the generation has changed.
    pub(super) fn are_of(&mut self, generation: Generation) {
        if self.generation != generation {
            *self = Self { generation, ..Self::default() };
        }
    }

    /// Records the start of a peer's log.
    fn note(&mut self, node: NodeId, first: Position) {
        match self.gone.iter_mut().find(|known| known.node == node) {
            Some(known) => known.first = first,
            None => self.gone.push_back(Ceiling { node, first, at_most: Position(u64::MAX) }),
        }
    }

    /// The record of `node`, if it has reported a purged log.
    pub(super) fn of(&self, node: NodeId) -> Option<Ceiling> {
        self.gone.iter().copied().find(|known| known.node == node)
    }

    /// Forgets a peer that had no snapshot for a log sync. It may have one at the next attempt.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.gone.retain(|known| known.node != node);
    }

    /// The next snapshot source, or `None` if the log should be requested instead.
    pub(super) fn next(&self, sources: &Sources) -> Option<Ceiling> {
        let has_failed = |node| self.failed.contains(&node);
        let heard = self.gone.iter().find(|known| sources.heard().any(|node| node == known.node));
        match heard {
            Some(known) => sources.heard().all(has_failed).then_some(*known),
            None => self.gone.front().copied().filter(|_| sources.nodes().all(has_failed)),
        }
    }

    /// Records that `node` failed to supply a snapshot or the log.
    pub(super) fn failed(&mut self, node: NodeId, snapshot: bool, why: CatchUpFailure) {
        if !self.failed.contains(&node) {
            self.failed.push(node);
        }
        if !snapshot {
            return;
        }
        // Try the other sources first. A peer without a snapshot is asked for its log again.
        let place = self.gone.iter().position(|known| known.node == node);
        let taken = place.and_then(|place| self.gone.remove(place));
        match taken {
            Some(known) if why != CatchUpFailure::NothingMore => self.gone.push_back(known),
            _ => {}
        }
        if self.gone.is_empty() {
            self.failed.clear();
        } else if why == CatchUpFailure::Silent {
            // The snapshot's source may be dead, and a node that did not answer earlier may be back.
            self.failed.retain(|&failed| self.gone.iter().any(|known| known.node == failed));
        }
    }

    /// The peer's snapshot at `position` was unusable, so request only older ones.
    fn lower(&mut self, node: NodeId, position: Position) {
        let below = Position(position.0.saturating_sub(1));
        let known = self.gone.iter_mut().filter(|known| known.node == node);
        known.for_each(|known| known.at_most = known.at_most.min(below));
    }
}

/// A snapshot fetch in progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Fetch {
    ceiling: Ceiling,
    /// The caller has reported what is already on disk.
    resumed: bool,
    /// This is the second attempt, after the source deleted the partly fetched snapshot.
    anew: bool,
    /// The snapshot's log position; `None` until it is known.
    position: Option<Position>,
    total: u64,
    end: u64,
    /// The offset at which this fetch began.
    began: u64,
    /// The offset up to which bytes are requested.
    asked: u64,
    /// The ends of the outstanding requests, in order.
    asks: VecDeque<u64>,
    /// The end of the requests that were given up as lost. Until the fetch passes it, a useless piece answers those
    /// or their repetition. Asking again for each would multiply them (as `recover` of RFC 6582 §3.2).
    recover: Option<u64>,
    hold_until: Nanos,
    /// When the outstanding requests may be lost.
    pub(super) lost_at: Nanos,
    /// The unanswered requests for the last byte, each of which is answered after all earlier requests.
    probes: u32,
    /// The value of `asked` at the first of them.
    probed: u64,
    whole: bool,
    /// The most outstanding requests.
    pub(super) window: usize,
}

impl Fetch {
    fn new(now: Nanos, ceiling: Ceiling) -> Self {
        Self {
            ceiling,
            resumed: false,
            anew: false,
            position: None,
            total: 0,
            end: 0,
            began: 0,
            asked: 0,
            asks: VecDeque::new(),
            recover: None,
            hold_until: now,
            lost_at: now,
            probes: 0,
            probed: 0,
            whole: false,
            window: LANE_PIECES_MAX,
        }
    }

    #[cfg(test)]
    pub(super) fn lower(&mut self, at_most: Position) {
        self.ceiling.at_most = at_most;
    }

    /// Treats the outstanding requests as lost, and repeats them from time `at`.
    pub(super) fn clear_requests(&mut self, at: Nanos) {
        self.recover = self.recover.max(self.asks.back().copied());
        self.asked = self.end;
        self.asks.clear();
        self.probes = 0;
        self.hold_until = at;
    }

    /// Whether a snapshot at `position` is acceptable from this source.
    fn fits(&self, position: Position) -> bool {
        position >= self.ceiling.first && position <= self.ceiling.at_most
    }

    fn wants_more(&self) -> bool {
        let room = self.asks.len() < self.window;
        let more = match self.position {
            None => self.asks.is_empty(),
            Some(_) => self.asked < self.total,
        };
        self.resumed && !self.whole && room && more
    }

    /// When the next timer fires.
    pub(super) fn deadline(&self) -> Nanos {
        let never = Nanos(u64::MAX);
        let ask = if self.wants_more() { self.hold_until } else { never };
        let lost = if self.asks.is_empty() { never } else { self.lost_at };
        ask.min(lost)
    }

    /// The next request, if it is time for one.
    pub(super) fn ask(
        &mut self,
        now: Nanos,
        number: u64,
        silence_ns: u64,
    ) -> Option<SnapshotRequest> {
        if !self.asks.is_empty() && now >= self.lost_at {
            if let Some(at_most) = self.position {
                if self.probes == 0 {
                    self.probed = self.asked;
                }
                self.probes += 1;
                self.lost_at = now.plus(silence_ns);
                return Some(SnapshotRequest {
                    number,
                    at_most,
                    from: self.total.saturating_sub(1),
                });
            }
            self.clear_requests(now);
        }
        if now < self.hold_until || !self.wants_more() {
            return None;
        }
        let from = self.asked;
        let at_most = self.position.unwrap_or(self.ceiling.at_most);
        if self.asks.is_empty() {
            self.lost_at = now.plus(silence_ns);
        }
        self.asked = from.saturating_add(LANE_PIECE_BYTES);
        self.asks.push_back(self.asked);
        Some(SnapshotRequest { number, at_most, from })
    }

    /// Records that the snapshot is stored up to offset `end`. Returns whether that is progress.
    fn record_stored(&mut self, now: Nanos, position: Position, total: u64, end: u64) -> bool {
        if !self.fits(position) {
            return false;
        }
        let another = self.position != Some(position);
        let more = another || end > self.end;
        let anew = another || end < self.end;
        (self.position, self.total) = (Some(position), total);
        self.end = end;
        if another {
            self.began = end;
        }
        while self.asks.front().is_some_and(|&asked| asked <= end) {
            self.asks.pop_front();
        }
        // A piece that does not continue the snapshot answers a probe, or follows a gap.
        let is_probe = !more && self.probes > 0;
        self.probes -= u32::from(is_probe);
        let has_gap = if is_probe { end < self.probed } else { !more && Some(end) > self.recover };
        if anew || has_gap {
            self.recover = None;
            self.clear_requests(now);
        } else if more {
            self.asked = self.asked.max(end);
            self.lost_at = now.plus(CATCH_UP_TIMEOUTS.silence_ns);
        }
        more
    }

    pub(super) fn progress(&self, now: Nanos, from: NodeId, since: Nanos) -> Option<Progress> {
        let taken = u128::from(self.end - self.began.min(self.end));
        let passed = u128::from(now.since(since).max(1));
        Some(Progress {
            from,
            leader_sync: false,
            snapshot: Some(self.position?),
            position: Position(self.end),
            goal: Position(self.total),
            bytes_per_second: (taken * u128::from(Nanos::SECOND) / passed) as u64,
        })
    }
}

impl CatchUpMachine {
    pub(crate) const fn set_wants_snapshot(&mut self, wants: bool) {
        self.wants_snapshot = wants;
    }

    /// The peer to ask for a snapshot, or `None` if the log should be requested instead.
    pub(super) fn snapshot_source(&mut self, leader: NodeId) -> Option<Ceiling> {
        if !self.wants_snapshot {
            return self.gone.next(&self.sources);
        }
        // Without a divergence search, only the leader is known to have this generation's history.
        // Any of its snapshots will do, and position 0 stands for none.
        self.gone.note(leader, Position(1));
        self.gone.of(leader)
    }

    /// The source has purged the needed log.
    ///
    /// A snapshot replaces the whole log, and a newer generation must not silently discard entries. So the transfer
    /// fails if the generations differ and the divergence point is unknown. Once bytes were copied, the logs match.
    pub(super) fn on_gone(&mut self, now: Nanos, from: NodeId, first: Position) {
        if self.pull.as_ref().is_some_and(Transfer::meets_another_generation) {
            return self.fail(now, CatchUpFailure::OtherGeneration);
        }
        self.gone.note(from, first);
        let sync = self.pull.as_ref().is_some_and(|pull| pull.purpose == Purpose::LeaderSync);
        match self.gone.of(from).filter(|_| sync) {
            Some(ceiling) => self.fetch(now, Purpose::LeaderSync, ceiling),
            None => self.fail(now, CatchUpFailure::Gone),
        }
    }

    /// Starts a snapshot fetch.
    pub(super) fn fetch(&mut self, now: Nanos, purpose: Purpose, ceiling: Ceiling) {
        self.number = self.number.wrapping_add(1);
        self.pull = Some(Transfer {
            from: ceiling.node,
            purpose,
            last: Leadership::default(), // unused: the core takes no part
            own: None,
            timeouts: CATCH_UP_TIMEOUTS,
            is_present: false,
            has_broken: false,
            goal: Position(0),
            step: Step::Fetching(Fetch::new(now, ceiling)),
            ask_at: now,
            moved: now,
            until: Nanos(u64::MAX),
            since: now,
            began: None,
            reported: false,
        });
        self.outputs.push_back(CatchUpOutput::Resume(self.number));
    }

    pub(super) fn on_fetched(&mut self, now: Nanos, number: u64, what: Fetched) {
        let own = self.number == number;
        let Some(pull) = self.pull.as_mut().filter(|_| own) else { return };
        let from = pull.from;
        let Step::Fetching(fetch) = &mut pull.step else { return };
        let asked = core::mem::replace(&mut fetch.resumed, true);
        match what {
            Fetched::Part { position, .. } | Fetched::Whole(position)
                if !asked && !fetch.fits(position) =>
            {
                // A snapshot left from an earlier attempt does not fit. Request the source's own.
                if position > Position(0) {
                    self.discard();
                }
            }
            Fetched::Part { position, .. } if position < fetch.ceiling.first => {
                // The snapshot is older than the start of the source's log, so no log continues it.
                self.fail(now, CatchUpFailure::NothingMore);
            }
            Fetched::Part { position, total, end } => {
                let before = fetch.end;
                if fetch.record_stored(now, position, total, end) {
                    self.gained_bytes += if asked { end.saturating_sub(before) } else { 0 };
                    pull.moved = now;
                    if asked {
                        self.report_fetched(from, position);
                    }
                }
            }
            Fetched::Whole(position) if fetch.fits(position) => {
                (fetch.whole, pull.moved) = (true, now);
                fetch.asks.clear();
                self.report_fetched(from, position);
                self.outputs.push_back(CatchUpOutput::Install(position));
            }
            Fetched::Whole(position) | Fetched::Damaged(position) => {
                self.discard();
                self.gone.lower(from, position);
                self.fail(now, CatchUpFailure::Damaged);
            }
            Fetched::Nothing => self.on_nothing(now),
            Fetched::Failed => fetch.clear_requests(now.plus(RESEND_NS)),
        }
    }

    /// The source has no suitable snapshot. If part of one is stored, the source has deleted it since. Request its
    /// newest, once, under a new transfer number, because answers about the old one are still in flight.
    fn on_nothing(&mut self, now: Nanos) {
        let Some(pull) = &self.pull else { return };
        let Step::Fetching(fetch) = &pull.step else { return };
        let (purpose, ceiling) = (pull.purpose, fetch.ceiling);
        if fetch.position.is_none() || fetch.anew {
            return self.fail(now, CatchUpFailure::NothingMore);
        }
        self.discard();
        self.fetch(now, purpose, ceiling);
        if let Some(Transfer { step: Step::Fetching(fetch), .. }) = &mut self.pull {
            fetch.anew = true;
        }
    }

    /// Deletes the received snapshot, which every later attempt would otherwise find again.
    fn discard(&mut self) {
        self.outputs.push_back(CatchUpOutput::Discard);
    }

    /// Reports the fetch, once per transfer.
    fn report_fetched(&mut self, from: NodeId, position: Position) {
        let Some(pull) = &mut self.pull else { return };
        if !core::mem::replace(&mut pull.reported, true) {
            let event = Event::SnapshotFetched { from, position };
            self.outputs.push_back(CatchUpOutput::Event(event));
        }
    }

    /// The snapshot was not installed, and the node keeps its log.
    pub(super) fn not_installed(&mut self, now: Nanos) {
        self.discard();
        if self.pull.as_ref().is_some_and(|pull| matches!(pull.step, Step::Fetching(_))) {
            self.fail(now, CatchUpFailure::NothingMore);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_nodes_are_asked_again_when_the_snapshot_source_falls_silent() {
        let [leader, follower, own] = [0, 1, 2].map(NodeId);
        let (sources, mut gone) = (Sources::new(own, [leader, follower]), GoneSources::default());
        gone.note(follower, Position(4096));
        gone.failed(follower, false, CatchUpFailure::Gone);
        gone.failed(leader, false, CatchUpFailure::Silent);
        assert_eq!(gone.next(&sources), gone.of(follower));
        gone.failed(follower, true, CatchUpFailure::Silent);
        assert_eq!(gone.next(&sources), None);
        gone.failed(leader, false, CatchUpFailure::Silent);
        assert_eq!(gone.next(&sources).map(|source| source.node), Some(follower));
    }

    #[test]
    fn snapshot_of_a_heard_peer_waits_for_no_silent_one() {
        let [leader, dead, unasked, own] = [0, 1, 2, 3].map(NodeId);
        let mut sources = Sources::new(own, [leader, dead, unasked]);
        for now in [0, Nanos::SECOND] {
            sources.note_presence(Nanos(now), |node| node == leader);
        }
        let mut gone = GoneSources::default();
        for node in [dead, leader] {
            assert_eq!(gone.next(&sources), None);
            gone.note(node, Position(4096));
            gone.failed(node, false, CatchUpFailure::Gone);
        }
        assert_eq!(gone.next(&sources).map(|source| source.node), Some(leader));
    }
}
