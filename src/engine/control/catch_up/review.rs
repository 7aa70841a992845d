//! Leaves a source for a better one, and lets one member fetch for its whole site.
//!
//! A member that copies from another site says so in its progress reports. It is then its site's *relay*: the other
//! members of the site copy from it, and leave the link alone. Of two relays, the one with the lower id stays.
//!
//! # Invariants
//!
//! * A member is a relay only for its first attempt, and while its log or snapshot grows. So one that is stuck
//!   holds nobody up.
//! * A peer that has failed although it has the log is no reason to leave another source.

use super::snapshot::GoneSources;
use super::{CatchUpMachine, CatchUpOutput, Step};
use crate::event::{CatchUpFailure, Event};
use quorate_base::limits::LANE_AHEAD_BYTES;
use quorate_base::link::Purpose;
use quorate_base::types::{Nanos, NodeId, Position};

/// How long a relay may gain nothing, ns.
const RELAY_NS: u64 = 5 * Nanos::SECOND;
/// The time over which a source's rate is measured, in seconds.
const MEASURED_S: u64 = 10;
/// No source is left if the catch-up will end within this many seconds.
const SOON_S: u64 = 60;
/// Nor is one that delivers this many bytes a second more than twice the log's growth.
const AMPLE_BYTES: u64 = 1 << 20;

/// What the earlier reviews of this catch-up have seen.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Review {
    /// Until when this node is its site's relay. `None` before its first attempt.
    relays_until: Option<Nanos>,
    /// The transfer that the next two fields are about.
    number: u64,
    position: Option<Position>,
    first: Option<Sample>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Nanos,
    tail: Position,
    leader_commit: Position,
}

impl CatchUpMachine {
    /// Whether this node fetches for its site.
    #[must_use]
    pub fn is_relay(&self, now: Nanos) -> bool {
        self.is_behind() && self.review.relays_until.is_some_and(|until| now < until)
    }

    /// Notes whether a peer says that it fetches for its site.
    pub(crate) fn note_relay(&mut self, now: Nanos, node: NodeId, is_relay: bool) {
        self.sources.note_relay(node, is_relay.then_some(now));
    }

    /// Notes the end of a peer's synced log.
    pub(crate) fn note_synced(&mut self, node: NodeId, position: Position) {
        self.sources.note_synced(node, position);
    }

    /// Judges the source of the current catch-up. Call it at every tick.
    pub(crate) fn review(&mut self, now: Nanos, leader_commit: Position) {
        self.leader_commit = leader_commit;
        let Some(behind) = self.behind else {
            self.review = Review::default();
            return;
        };
        let Some(pull) = &self.pull else { return };
        // Only the leader has the snapshot that an emptied node wants.
        if pull.purpose == Purpose::LeaderSync || self.wants_snapshot {
            return;
        }
        let from = pull.from;
        let tail = match &pull.step {
            Step::Receiving(receiving) => Some(receiving.tail),
            Step::Core | Step::Match(_) | Step::Fetching(_) => None,
        };
        if self.review.number != self.number {
            let relays_until = self.review.relays_until;
            self.review = Review { relays_until, number: self.number, ..Review::default() };
        }
        let wanted = behind.lowest.max(tail.map_or(Position(0), |it| it.plus(LANE_AHEAD_BYTES)));
        if self.sources.is_in_other_site(from) && self.yields_link(now, wanted) {
            self.review.relays_until = None;
            self.gone = GoneSources::default();
            self.sources.start_round();
            return self.change_source(now);
        }
        if let Some(tail) = tail.filter(|_| leader_commit > Position(0)) {
            self.review_rate(from, Sample { at: now, tail, leader_commit }, wanted);
        }
    }

    /// Whether to leave a source in another site for a neighbour. Otherwise this node relays, if it may.
    fn yields_link(&mut self, now: Nanos, wanted: Position) -> bool {
        let position = self.progress(now).map(|progress| progress.position);
        let before = core::mem::replace(&mut self.review.position, position);
        let has_gained = before.is_some() && position > before;
        if self.sources.has_prior_relay(self.is_relay(now)) || self.sources.try_neighbour(wanted) {
            return true;
        }
        if has_gained || self.review.relays_until.is_none() {
            self.review.relays_until = Some(now.plus(RELAY_NS));
        }
        false
    }

    fn review_rate(&mut self, from: NodeId, last: Sample, wanted: Position) {
        let Some(Step::Receiving(receiving)) = self.pull.as_mut().map(|pull| &mut pull.step) else {
            return;
        };
        if receiving.is_leaving {
            // The requested pieces come in any case, and may use the link that the next source needs.
            if receiving.asks.is_empty() && receiving.is_idle() {
                let event = Event::CatchUpFailed { from, why: CatchUpFailure::Slow };
                self.outputs.push_back(CatchUpOutput::Event(event));
                self.sources.start_round_among(wanted);
                self.change_source(last.at);
            }
            return;
        }
        let first = *self.review.first.get_or_insert(last);
        let seconds = last.at.since(first.at) / Nanos::SECOND;
        if seconds < MEASURED_S {
            return;
        }
        self.review.first = Some(last);
        let rate = last.tail.0.saturating_sub(first.tail.0) / seconds;
        let growth = last.leader_commit.0.saturating_sub(first.leader_commit.0) / seconds;
        let lacked = last.leader_commit.0.saturating_sub(last.tail.0);
        let is_slow = rate.saturating_sub(AMPLE_BYTES) / 2 <= growth
            && lacked / SOON_S > rate.saturating_sub(growth);
        receiving.is_leaving =
            is_slow && !self.sources.is_relay(from) && self.sources.note_slow(from, rate, wanted);
    }

    fn change_source(&mut self, now: Nanos) {
        self.pull = None;
        self.advance(now);
    }
}
