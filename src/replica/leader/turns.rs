//! Applies the window of [`admission`](super::admission) to client channels.
//!
//! Once the window is full, commands stay in their channels, and the sessions take turns. Hellos, timers,
//! results and the queries of other sessions need no turn.

use super::admission::{Admission, LogView, Quota};
use super::requests::{BURSTS_MAX, BYTES_MAX, NotAppended};
use super::waiting::WaitingList;
use crate::core::{Core, Now, Work};
use crate::waits::Cause;
use quorate_base::types::Sequence;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_stream::channel::table::ChannelIndex;
use quorate_stream::transport::network::Network;

/// The most waiting channels that one duty cycle considers for a reassurance.
const LOOKS: usize = 16;

#[derive(Debug)]
pub(crate) struct Turns {
    admission: Admission,
    /// Unless this is set, nothing waits and nothing is limited. The hot path reads no other field.
    is_active: bool,
    quota: Quota,
    /// The last sequence number in the window.
    end: u64,
    waiting: WaitingList,
    /// What the first waiting channel has appended in its turn.
    used: u64,
    serving: Serving,
    /// The place in `waiting` that was last considered for a reassurance.
    cursor: usize,
    /// Records of expired commands cost the service nothing, so they do not count as entries.
    expiries_applied: u64,
    expiries_unapplied: u64,
}

/// How far the request of the first waiting channel has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Serving {
    No,
    Offered,
    Admitted,
}

impl Turns {
    pub(super) fn new(channels: usize) -> Self {
        Self {
            admission: Admission::default(),
            is_active: false,
            quota: Quota::UNLIMITED,
            end: u64::MAX,
            waiting: WaitingList::new(channels),
            used: 0,
            serving: Serving::No,
            cursor: 0,
            expiries_applied: 0,
            expiries_unapplied: 0,
        }
    }

    /// The cost of entries stays, because a follower measures it too.
    pub(super) fn begin_term(&mut self) {
        while self.waiting.pop().is_some() {}
        self.used = 0;
        self.expiries_unapplied = 0;
        self.admission.begin_term();
    }

    #[inline(always)]
    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    pub(super) fn note_appended_expiry(&mut self) {
        self.expiries_unapplied += 1;
        self.end = self.end.saturating_add(1);
    }

    pub(crate) fn note_applied_expiry(&mut self) {
        self.expiries_applied += 1;
        self.expiries_unapplied = self.expiries_unapplied.saturating_sub(1);
    }

    fn without_expiries(&self, applied: Sequence) -> Sequence {
        Sequence(applied.0.saturating_sub(self.expiries_applied))
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    #[cold]
    #[inline(never)]
    pub(crate) fn note_slow_batch(&mut self, ns: u64) {
        let turns = &mut self.as_leader.turns;
        let applied = turns.without_expiries(self.state.sequence());
        turns.is_active |= turns.admission.note_batch(applied, ns);
    }

    /// How many commands may enter the log without a turn.
    #[inline(always)]
    pub(super) fn room_without_turn(&self) -> u64 {
        let turns = &self.as_leader.turns;
        if !turns.is_active {
            u64::MAX
        } else if turns.waiting.is_empty() {
            turns.end.saturating_sub(self.log.tail().sequence.0)
        } else {
            0
        }
    }

    /// Returns how many of a channel's commands may enter the log now, up to `room`.
    #[cold]
    #[inline(never)]
    pub(super) fn admit_in_turn(&mut self, room: u64) -> Result<u64, NotAppended> {
        let turn = self.as_leader.turns.quota.turn;
        let allowed = if self.as_leader.turns.serving == Serving::No {
            match self.room_without_turn() {
                // The log has room to wait in. A refusal would make the client send everything again.
                0 if self.is_short_of_input_memory() => turn,
                0 => return Err(NotAppended::AwaitsTurn),
                open => open,
            }
        } else {
            self.as_leader.turns.serving = Serving::Admitted;
            turn.saturating_sub(self.as_leader.turns.used).max(1)
        };
        Ok(room.min(allowed))
    }

    #[cold]
    pub(super) fn await_turn(&mut self, now: Now, channel: ChannelIndex) {
        self.note_unread(now, channel, Cause::Overload);
        if self.as_leader.turns.waiting.join(channel) && !self.has_event_backlog() {
            // Most turns come long before a reassurance is needed.
            self.clients.ingress[channel.0 as usize].reassured_at = now.at;
        }
    }

    /// Moves the window, and fills it from the waiting channels. Returns the number of requests.
    #[cold]
    #[inline(never)]
    pub(super) fn take_turns(&mut self, now: Now) -> usize {
        self.move_window(now);
        let start = self.log.tail().position;
        let mut requests = 0;
        for _ in 0..BURSTS_MAX {
            let turns = &self.as_leader.turns;
            let Some(channel) = turns.waiting.get(0) else { break };
            let tail = self.log.tail();
            if tail.sequence.0 >= turns.end || tail.position.since(start) >= BYTES_MAX {
                break;
            }
            requests += self.serve_turn(now, channel);
        }
        for _ in 0..LOOKS.min(self.as_leader.turns.waiting.len()) {
            let turns = &mut self.as_leader.turns;
            turns.cursor = (turns.cursor + 1) % turns.waiting.len();
            if let Some(channel) = turns.waiting.get(turns.cursor) {
                self.reassure(now, channel);
            }
        }
        requests
    }

    fn move_window(&mut self, now: Now) {
        let tail = self.log.tail();
        let applied = self.state.sequence();
        // Timers and results can keep the window full, and must not starve the sessions.
        let start = if self.sent_in_flight() == 0 {
            tail.sequence.0
        } else {
            applied.0 + self.as_leader.turns.expiries_unapplied
        };
        let turns = &mut self.as_leader.turns;
        let applied = turns.without_expiries(applied);
        let log = LogView { applied, commit: self.commit.0, tail: tail.position };
        turns.quota = turns.admission.look(now.at, log);
        turns.end = start.saturating_add(turns.quota.window);
        turns.is_active = turns.quota != Quota::UNLIMITED || !turns.waiting.is_empty();
    }

    /// Takes one burst from the first waiting channel, and ends its turn if that is due.
    fn serve_turn(&mut self, now: Now, channel: ChannelIndex) -> usize {
        let before = self.log.tail().sequence.0;
        let consumed = self.clients.channels.end(channel).consumed();
        self.as_leader.turns.serving = Serving::Offered;
        let taken = if self.is_channel_open(channel) {
            self.note_unread(now, channel, Cause::Overload);
            self.take_front(now, channel)
        } else {
            Some(1)
        };
        if taken.is_none() {
            self.clients.channels.put_back(channel);
        }
        let entries = self.log.tail().sequence.0 - before;
        let end = self.clients.channels.end(channel);
        // A channel that has not moved is ready again, or waits for something else.
        let has_more = (entries > 0 || end.consumed() > consumed) && end.has_message();
        let turns = &mut self.as_leader.turns;
        if core::mem::replace(&mut turns.serving, Serving::No) == Serving::Admitted {
            turns.used += entries;
        }
        if !has_more || turns.used >= turns.quota.turn {
            turns.used = 0;
            turns.waiting.pop();
            if has_more {
                self.await_turn(now, channel);
            }
        }
        taken.unwrap_or(1)
    }

    /// Whether the leader is offered more work than its service applies.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.room_without_turn() == 0
            && matches!(&self.work, Work::Leader(leading) if !leading.over)
    }
}
