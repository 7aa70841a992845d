//! When entries reached the stages of their way through this node: of every so many-th, for those who look at the shared words.
//! Nothing is decided by it. The clock is read for these entries alone.

use core::mem;
use core::sync::atomic::Ordering::Relaxed;
use std::collections::VecDeque;

use super::clients::LANES_MAX;
use super::core::{Core, Now};
use crate::frame::Predecessor;
use crate::journal::SegmentMemory;
use crate::limits::STAGE_ROWS;
use crate::link::{Shared, SharedWords, Stage};
use crate::service::Service;
use crate::stream::datagram::DatagramKind;
use crate::stream::endpoint::LaneEnd;
use crate::stream::network::Network;
use crate::types::{Nanos, Position, Sequence, SessionId};

/// Replies that are looked after until they are sent, at most; of older ones it is not told.
const REPLIES_MAX: usize = 64;
/// Where an entry ends that there is not.
const NEVER: Position = Position(u64::MAX);

/// What is known of the chosen entries that are still on their way.
#[derive(Debug)]
pub(super) struct Stages {
    /// Chosen is who has none of these bits in its number. All of them: nobody.
    mask: u64,
    clock: fn() -> Nanos,
    /// How many were chosen: each has the row of its number among them.
    chosen: u64,
    /// The last one.
    last: Sequence,
    /// By stage: the first one that has not reached it, and where it ends.
    waiting: [(u64, Position); Stage::COUNT],
    replies: VecDeque<Reply>,
}

/// The reply to a chosen entry, in the lane of its client.
#[derive(Clone, Copy, Debug)]
struct Reply {
    number: u64,
    lane: (SessionId, u64),
    end: Position,
}

impl Stages {
    /// Chooses every so many-th entry, a power of two; 0: none.
    pub(super) fn every(every: u64, clock: fn() -> Nanos) -> Self {
        Self {
            mask: every.wrapping_sub(1),
            clock,
            chosen: 0,
            last: Sequence(0),
            waiting: [(0, NEVER); Stage::COUNT],
            replies: VecDeque::with_capacity(REPLIES_MAX),
        }
    }

    /// So many entries may join behind `last` until the next one is chosen: that one is the last of them.
    pub(super) fn until_next(&self, last: Sequence) -> usize {
        (self.mask - (last.0 & self.mask)).saturating_add(1) as usize
    }

    /// The log ends with this entry now, in a duty cycle that began at `received`.
    #[inline]
    pub(super) fn joined(&mut self, entry: Predecessor, received: Nanos, shared: &Shared) {
        if entry.sequence.0 & self.mask == 0 {
            self.begin(entry, received, shared.words());
        }
    }

    #[cold]
    fn begin(&mut self, entry: Predecessor, received: Nanos, words: &SharedWords) {
        if mem::replace(&mut self.last, entry.sequence) == entry.sequence {
            return; // padding behind it has its number, too
        }
        let (number, now) = (self.chosen, (self.clock)());
        self.chosen += 1;
        let row = words.stage_row(number);
        row.begin(entry);
        row.received.store(received.0, Relaxed);
        row.appended.store(now.0, Relaxed);
        for (first, end) in &mut self.waiting {
            if *end == NEVER {
                (*first, *end) = (number, entry.position);
            } else if number - *first == STAGE_ROWS as u64 {
                // It has lost its row to this one.
                *first += 1;
                *end = Position(words.stage_row(*first).end.load(Relaxed));
            }
        }
    }

    /// All that ends at or below `through` has reached this stage just now; whether a chosen one is among that.
    #[inline]
    pub(super) fn reached(&mut self, stage: Stage, through: Position, shared: &Shared) -> bool {
        let one = through >= self.waiting[stage as usize].1;
        if one {
            self.note(stage, through, shared.words());
        }
        one
    }

    #[cold]
    fn note(&mut self, stage: Stage, through: Position, words: &SharedWords) {
        let now = (self.clock)();
        let (first, end) = &mut self.waiting[stage as usize];
        while through >= *end {
            words.stage_row(*first).of(stage).store(now.0, Relaxed);
            *first += 1;
            let next = (*first < self.chosen).then(|| words.stage_row(*first).end.load(Relaxed));
            *end = next.map_or(NEVER, Position);
        }
    }

    /// The reply to the chosen entry that was applied last is the last one in this lane.
    pub(super) fn replies_in(&mut self, lane: &LaneEnd) {
        if self.replies.len() == REPLIES_MAX {
            self.replies.pop_front();
        }
        let number = self.waiting[Stage::Applied as usize].0 - 1;
        let (lane, end) = ((lane.session(), lane.epoch()), lane.sender().tail());
        self.replies.push_back(Reply { number, lane, end });
    }

    /// This lane has sent what it could.
    #[inline]
    fn sent(&mut self, lane: &LaneEnd, shared: &Shared) {
        if !self.replies.is_empty() {
            self.note_replies(lane, shared.words());
        }
    }

    #[cold]
    fn note_replies(&mut self, lane: &LaneEnd, words: &SharedWords) {
        let (of, through) = ((lane.session(), lane.epoch()), lane.sender().next());
        let is_out = |reply: &Reply| reply.lane == of && reply.end <= through;
        if !self.replies.iter().any(is_out) {
            return;
        }
        let now = (self.clock)();
        for reply in self.replies.iter().filter(|reply| is_out(reply)) {
            if self.chosen - reply.number <= STAGE_ROWS as u64 {
                words.stage_row(reply.number).replied.store(now.0, Relaxed);
            }
        }
        self.replies.retain(|reply| !is_out(reply));
    }

    /// The role is over: what only a leader, or only a follower, does with an entry is not done to those there are.
    pub(super) fn leave_role(&mut self) {
        for stage in [Stage::Sent, Stage::Acknowledged] {
            self.waiting[stage as usize].1 = NEVER;
        }
        self.replies.clear();
    }

    /// The end of the log was cut: of entries that were on their way nothing more is told.
    pub(super) fn cut(&mut self) {
        self.last = Sequence(0);
        self.waiting = [(0, NEVER); Stage::COUNT];
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Shows in the shared words when every so many-th entry reached its stages; 0: of none. It is rounded up to a power of two,
    /// so that nodes that were told different numbers choose some in common. Nothing but that reads `clock`.
    pub fn keep_stages(&mut self, every: u64, clock: fn() -> Nanos) {
        let every = if every == 0 { 0 } else { every.next_power_of_two() };
        self.stages = Stages::every(every, clock);
        self.shared.words().stages_every.store(every, Relaxed);
    }

    /// See [`Stages::joined`].
    #[inline]
    pub(super) fn joined(&mut self, now: Now) {
        self.stages.joined(self.log.tail(), now.at, &self.shared);
    }

    /// See [`Stages::reached`].
    #[inline]
    pub(super) fn reached(&mut self, stage: Stage, through: Position) {
        self.stages.reached(stage, through, &self.shared);
    }

    /// Sends answers and acknowledgements. Returns for how many lanes.
    pub(super) fn transmit_lanes(&mut self, now: Now) -> usize {
        if now.at < self.clients.deadline() {
            return 0;
        }
        self.transmit_due_lanes(now)
    }

    #[inline(never)]
    fn transmit_due_lanes(&mut self, now: Now) -> usize {
        let template = self.header(DatagramKind::Data, now);
        let Self { clients, network, stages, shared, .. } = self;
        let sent = |lane: &LaneEnd| stages.sent(lane, shared);
        clients.lanes.transmit_telling(now.at, network, &template, LANES_MAX, sent)
    }
}
