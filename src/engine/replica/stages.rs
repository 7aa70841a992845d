//! Latency sampling: records in the shared page when one entry in N reaches each stage on this node.
//!
//! No decision depends on the samples, and the clock is read only for sampled entries.

use core::mem;
use core::sync::atomic::Ordering::Relaxed;
use std::collections::VecDeque;

use super::core::Core;
use quorate_base::frame::Predecessor;
use quorate_base::limits::STAGE_ROWS;
use quorate_base::link::{Shared, SharedWords, Stage};
use quorate_base::types::{Nanos, Position, Sequence, SessionId};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::HotLog;
use quorate_machine::service::Service;
use quorate_transport::channel::endpoint::ChannelEnd;
use quorate_transport::stream::network::Network;

/// Maximum sampled replies that are tracked until they are sent. Older ones get no timestamp.
const REPLIES_MAX: usize = 64;
/// The end position that stands for "no entry".
const NEVER: Position = Position(u64::MAX);

/// The sampled entries that have not reached every stage yet.
#[derive(Debug)]
pub(super) struct Stages {
    /// An entry is sampled if its sequence has none of these bits set. All ones disables sampling.
    mask: u64,
    clock: fn() -> Nanos,
    /// The number of samples so far. A sample's number selects its row in the shared page.
    chosen: u64,
    /// Sequence of the last sampled entry.
    last: Sequence,
    /// By stage: the number and end position of the first sample that has not reached it.
    waiting: [(u64, Position); Stage::COUNT],
    replies: VecDeque<Reply>,
}

/// The reply to a sampled entry, queued in its client's channel.
#[derive(Clone, Copy, Debug)]
struct Reply {
    number: u64,
    channel: (SessionId, u64),
    end: Position,
}

impl Stages {
    /// Samples one entry in `every`, which is a power of two. 0 disables sampling.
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

    /// The number of entries after `last`, up to and including the next sampled one.
    pub(super) fn until_next(&self, last: Sequence) -> usize {
        (self.mask - (last.0 & self.mask)).saturating_add(1) as usize
    }

    /// Notes that `entry` has joined the log, in a duty cycle that began at `received`.
    #[inline]
    pub(super) fn joined(&mut self, entry: Predecessor, received: Nanos, shared: &Shared) {
        if entry.sequence.0 & self.mask == 0 {
            self.begin(entry, received, shared.words());
        }
    }

    /// The same for a frame that ends at `end` and starts with entry `first`.
    #[inline]
    fn frame_joined(
        &mut self,
        first: Sequence,
        end: Predecessor,
        received: Nanos,
        shared: &Shared,
    ) {
        let sequence = Sequence(end.sequence.0 & !self.mask);
        if sequence >= first {
            self.begin(Predecessor { sequence, ..end }, received, shared.words());
        }
    }

    #[cold]
    fn begin(&mut self, entry: Predecessor, received: Nanos, words: &SharedWords) {
        if mem::replace(&mut self.last, entry.sequence) == entry.sequence {
            return; // padding after an entry has the same sequence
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
                // The new sample has taken over the row of the oldest waiting one.
                *first += 1;
                *end = Position(words.stage_row(*first).end.load(Relaxed));
            }
        }
    }

    /// Notes that the log up to `through` has reached `stage`. Returns whether that includes a sample.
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

    /// Notes that the last message in `channel` is the reply to the sample that was applied last.
    pub(super) fn replies_in(&mut self, channel: &ChannelEnd) {
        if self.replies.len() == REPLIES_MAX {
            self.replies.pop_front();
        }
        let number = self.waiting[Stage::Applied as usize].0 - 1;
        let (channel, end) = ((channel.session(), channel.epoch()), channel.sender().tail());
        self.replies.push_back(Reply { number, channel, end });
    }

    /// Timestamps the sampled replies that `channel` has just sent.
    #[inline]
    pub(super) fn sent(&mut self, channel: &ChannelEnd, shared: &Shared) {
        if !self.replies.is_empty() {
            self.note_replies(channel, shared.words());
        }
    }

    #[cold]
    fn note_replies(&mut self, channel: &ChannelEnd, words: &SharedWords) {
        let (of, through) = ((channel.session(), channel.epoch()), channel.sender().next());
        let is_out = |reply: &Reply| reply.channel == of && reply.end <= through;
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

    /// Stops waiting for the stages that belong to the role that has ended.
    pub(super) fn leave_role(&mut self) {
        for stage in [Stage::Sent, Stage::Acknowledged] {
            self.waiting[stage as usize].1 = NEVER;
        }
        self.replies.clear();
    }

    /// Abandons all pending samples after a truncation.
    pub(super) fn cut(&mut self) {
        self.last = Sequence(0);
        self.waiting = [(0, NEVER); Stage::COUNT];
    }

    /// Samples the frames after `before`, which may be runs.
    #[inline(always)]
    pub(super) fn frames_joined(
        &mut self,
        before: Predecessor,
        log: &HotLog<impl SegmentMemory>,
        received: Nanos,
        shared: &Shared,
    ) {
        if log.tail().sequence.0 & !self.mask > before.sequence.0 {
            self.sample_frames(before, log, received, shared);
        }
    }

    #[inline(never)]
    fn sample_frames(
        &mut self,
        mut before: Predecessor,
        log: &HotLog<impl SegmentMemory>,
        received: Nanos,
        shared: &Shared,
    ) {
        for (_, header, _) in log.frames(before.position, log.tail().position) {
            let end = before.after(&header);
            self.frame_joined(before.sequence.next(), end, received, shared);
            before = end;
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Samples the stage times of one entry in `every`; 0 disables sampling. `every` is rounded up to a
    /// power of two, so that nodes with different settings share some samples. Only sampling reads
    /// `clock`.
    pub fn keep_stages(&mut self, every: u64, clock: fn() -> Nanos) {
        let every = if every == 0 { 0 } else { every.next_power_of_two() };
        self.stages = Stages::every(every, clock);
        self.shared.words().stages_every.store(every, Relaxed);
    }
}
