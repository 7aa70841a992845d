//! The leader's work for service timers and service events.
//!
//! It appends an entry for each due timer, delivers events to the consumer, and records the consumer's
//! acknowledgement (the *cursor*) and results in the log. Before a leadership transfer or a cluster stop,
//! it *drains*: it delivers no more events, and serves clients until those under way are finished.

use std::collections::VecDeque;

use crossbeam_channel::Sender;
use zerocopy::IntoBytes;
use zerocopy::little_endian::U64;

use super::LeaderPart;
use super::held_calls::Deciding;
use crate::core::{Core, Deadlines, Now, Work};
use quorate_base::frame::Kind;
use quorate_base::frame::payload::{EventCursor, TimerFired};
use quorate_base::limits::CALLS_MAX;
use quorate_base::link::outlet::Receipt;
use quorate_base::link::{CoreToControl, EventSender};
use quorate_base::mutants::Mutant;
use quorate_base::types::{GroupId, Nanos, NodeId, Position, Timestamp};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::service::timers::{DUE_MAX, Timer};
use quorate_machine::session::State;
use quorate_transport::stream::network::Network;

/// The cursor is recorded at most this often, ns, unless an eighth of the queue is acknowledged.
const CURSOR_INTERVAL_NS: u64 = Nanos::MILLISECOND;
/// How often an idle leader checks for the acknowledgement of delivered events, ns.
const CURSOR_CHECK_NS: u64 = 10 * Nanos::MILLISECOND;
/// Retry delay for a timer entry that found no room in the log, ns.
const NO_ROOM_NS: u64 = Nanos::MILLISECOND;
/// Maximum events delivered in one duty cycle.
const EVENTS_OUT_MAX: usize = 1024;
/// How often an idle leader checks for results, and for the end of a drain, ns.
const RESULT_CHECK_NS: u64 = Nanos::MILLISECOND;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Drain {
    #[default]
    None,
    Since(Nanos),
    Over,
}

/// The leader's state for timers and events. Each term resets all but the outlet.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    outlet: Option<EventSender>,
    /// The round of delivery, and the number of the last event delivered in it.
    round: Option<u64>,
    delivered: u64,
    /// The result entries that are not applied yet: the end, the event, and where the receipt goes.
    results: VecDeque<(Position, u64, Sender<Receipt>)>,
    drain: Drain,
    /// The target of a leadership transfer that waits for the drain.
    pub(super) successor: Option<NodeId>,
    /// Ends of the last timer entry and the last cursor entry. No further entry of the same kind is
    /// appended until that one is applied.
    timers_end: Position,
    cursor_end: Position,
    cursor_at: Nanos,
    /// How overdue the first timer was when timers were last due, ns.
    timer_delay_ns: u64,
    pub(super) deciding: Option<Deciding>,
    /// When timers or events next need attention.
    pub(crate) due: Deadlines,
}

impl Outgoing {
    /// Resumes timers and event delivery from the replicated state when the term opens.
    pub(crate) fn open(&mut self) {
        let mut results = core::mem::take(&mut self.results);
        results.clear();
        let outlet = self.outlet.take();
        // These were meant for an earlier term, whose event numbers may have been reused.
        while outlet.as_ref().is_some_and(|it| it.operator().next_request().is_some()) {}
        *self = Self { outlet, results, ..Self::default() };
    }

    /// Delivers events again after a drain.
    pub(super) fn cancel_drain(&mut self) {
        self.drain = Drain::None;
        self.successor = None;
    }

    /// Hands the next events to the consumer. Returns their number.
    fn deliver(&mut self, state: &State<impl Service>, group: GroupId) -> usize {
        let Self { outlet: Some(outlet), round, delivered, drain: Drain::None, .. } = self else {
            return 0;
        };
        let effects = state.effects();
        if effects.outbox.waiting() == 0 {
            return 0;
        }
        let current = outlet.round();
        if round.replace(current) != Some(current) {
            *delivered = outlet.taken().min(effects.outbox.last());
        }
        let mut count = 0;
        while count < EVENTS_OUT_MAX
            && let Some((number, key, event)) = effects.outbox.event_after(*delivered, group)
            && outlet.hand_out(current, key, event, effects.outbox.is_held(number))
        {
            *delivered = number;
            count += 1;
        }
        count
    }
}

impl LeaderPart {
    /// How long the first timer has waited for room in the event queue, or 0 if it does not wait.
    #[cold]
    pub(crate) fn timers_waiting_ms(&self) -> u64 {
        let delay_ms = self.outgoing.timer_delay_ns.div_ceil(Nanos::MILLISECOND);
        if self.event_room.timers_wait { delay_ms } else { 0 }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Sets the channel for service events. Without one, events stay queued for another leader.
    pub fn set_outlet(&mut self, outlet: Option<EventSender>) {
        self.as_leader.outgoing.results.reserve(if outlet.is_some() { CALLS_MAX } else { 0 });
        self.as_leader.outgoing.outlet = outlet;
    }

    pub(crate) fn outlet(&self) -> Option<&EventSender> {
        self.as_leader.outgoing.outlet.as_ref()
    }

    /// Starts or continues a drain. Returns whether it is over.
    #[cold]
    pub(super) fn drain_events(&mut self, now: Now) -> bool {
        let is_open = matches!(&self.work, Work::Leader(leading) if leading.opened);
        let Outgoing { outlet: Some(outlet), drain, .. } = &mut self.as_leader.outgoing else {
            return true;
        };
        if !is_open || *drain == Drain::Over {
            return true;
        }
        if *drain == Drain::None {
            outlet.end_round();
        }
        let (grace_ns, is_idle) = (outlet.grace_ns(), outlet.is_idle());
        let Drain::Since(since) = *drain else {
            let is_over = is_idle || grace_ns == 0;
            *drain = if is_over { Drain::Over } else { Drain::Since(now.at) };
            if !is_over {
                self.notifier.send(CoreToControl::AwaitsEvents { wait_ns: grace_ns });
            }
            return is_over;
        };
        let waited_ns = now.at.since(since);
        if !is_idle && waited_ns < grace_ns {
            return false;
        }
        *drain = Drain::Over;
        self.notifier.send(CoreToControl::AwaitsEvents { wait_ns: 0 });
        if !is_idle {
            self.notifier.send(CoreToControl::EventsInterrupted { waited_ns });
        }
        true
    }

    /// Fires timers, delivers events and wakes their senders for one duty cycle. Returns the amount of work.
    pub(crate) fn serve_outgoing(&mut self, now: Now) -> usize {
        let Work::Leader(leading) = &self.work else { return 0 };
        self.as_leader.outgoing.due = Deadlines::default();
        if leading.over || leading.pauses() {
            // Entries are applied in a pause too, and the first commands after it must find the room that is left.
            self.update_event_room(now);
            return 0;
        }
        let opened = leading.opened;
        if self.as_leader.outgoing.outlet.is_none() {
            return if opened { self.fire_timers(now) } else { 0 };
        }
        let mut work = self.update_event_room(now);
        if opened {
            work += self.fire_timers(now);
            if self.as_leader.outgoing.deciding.is_some()
                || self.outlet().is_some_and(|outlet| outlet.operator().has_request())
            {
                work += self.serve_operator(now);
            }
            work += self.as_leader.outgoing.deliver(&self.state, self.settings.group);
            work += self.record_cursor(now) + self.serve_calls(now);
        }
        if let Some(check_at) = self.as_leader.event_room.deadline(now.at) {
            self.as_leader.outgoing.due.soft = Some(check_at);
        }
        work
    }

    /// Appends an entry for each timer that is due by cluster time, earliest first. A timer stays
    /// pending until its entry is applied, so the next batch waits for that.
    fn fire_timers(&mut self, now: Now) -> usize {
        if self.applied.0 < self.as_leader.outgoing.timers_end {
            return 0;
        }
        self.as_leader.event_room.timers_wait = false;
        let time = self.cluster_time(now);
        let Some(first) = self.state.effects().timers.first() else { return 0 };
        let first_due = first.due;
        if self.planted(Mutant::ForgetTimers) && self.postpone_inherited_timer(now, first_due) {
            return 0;
        }
        let through = if self.planted(Mutant::FireEarly) { Timestamp(u64::MAX) } else { time };
        if first_due > through {
            let wait = first_due.0.saturating_sub(time.0);
            self.as_leader.outgoing.due.sharp = Some(now.at.plus(wait));
            return 0;
        }
        let mut due = [Timer::default(); DUE_MAX];
        let room =
            self.outlet().map_or(u64::MAX, |_| self.as_leader.event_room.timers(&self.state));
        let room = room.min(DUE_MAX as u64) as usize;
        // One more shows whether any timer has to wait.
        let found = self.state.effects().timers.due(through, &mut due[..DUE_MAX.min(room + 1)]);
        let allowed = due[..found].iter().take(room);
        let count = allowed.take_while(|timer| !self.state.timer_awaits_room(**timer)).count();
        self.as_leader.event_room.timers_wait = count < found;
        self.as_leader.outgoing.timer_delay_ns = time.0.saturating_sub(first_due.0);
        for (index, timer) in due[..count].iter().enumerate() {
            let fired = TimerFired { id: U64::new(timer.id), schedule: U64::new(timer.schedule) };
            if !self.append_entry(now, Kind::Timer, &[fired.as_bytes()]) {
                self.as_leader.outgoing.due.sharp = Some(now.at.plus(NO_ROOM_NS));
                return index;
            }
            self.as_leader.outgoing.timers_end = self.log.tail().position;
        }
        count
    }

    /// Planted bug: a timer that was due before this term never fires. Returns whether it was.
    fn postpone_inherited_timer(&mut self, now: Now, due: Timestamp) -> bool {
        let is_inherited = due <= self.state.term_started();
        if is_inherited {
            let wait = due.0.saturating_sub(self.cluster_time(now).0).max(NO_ROOM_NS);
            self.as_leader.outgoing.due.sharp = Some(now.at.plus(wait));
        }
        is_inherited
    }

    /// Records results, and continues a leadership transfer that waits for the drain.
    fn serve_calls(&mut self, now: Now) -> usize {
        let Outgoing { outlet: Some(outlet), drain, successor, due, .. } =
            &mut self.as_leader.outgoing
        else {
            return 0;
        };
        let (expects_results, successor) = (outlet.expects_results(), *successor);
        if *drain != Drain::None || (expects_results && self.state.effects().outbox.waiting() > 0) {
            due.soft = Some(now.at.plus(RESULT_CHECK_NS));
        }
        let mut work = if expects_results { self.record_results(now) } else { 0 };
        if let Some(to) = successor
            && self.drain_events(now)
        {
            self.start_leadership_transfer(to, now);
            work += 1;
        }
        work
    }

    /// Answers the results that have been applied, and appends new ones.
    #[inline(never)]
    fn record_results(&mut self, now: Now) -> usize {
        let results = &mut self.as_leader.outgoing.results;
        while results.front().is_some_and(|(end, ..)| *end <= self.applied.0)
            && let Some((_, number, receipts)) = results.pop_front()
        {
            let is_finished = self.state.effects().outbox.event(number).is_none();
            let _ = receipts.try_send(Receipt { number, is_finished });
        }
        let mut count = 0;
        while self.as_leader.outgoing.results.len() < CALLS_MAX
            && let Some(result) = self.outlet().and_then(EventSender::next_result)
        {
            let number = result.number();
            if !self.append_result(now, number, result.command()) {
                let _ = result.receipts.try_send(Receipt { number, is_finished: false });
                break;
            }
            let end = self.log.tail().position;
            self.as_leader.outgoing.results.push_back((end, number, result.receipts));
            count += 1;
        }
        count
    }

    /// Appends the entry that finishes an event with `command`. Returns whether the log had room.
    pub(super) fn append_result(&mut self, now: Now, number: u64, command: &[u8]) -> bool {
        let cursor = EventCursor { through: self.state.effects().outbox.cursor().into() };
        self.append_entry(
            now,
            Kind::EventCursor,
            &[cursor.as_bytes(), &number.to_le_bytes(), command],
        )
    }

    fn record_cursor(&mut self, now: Now) -> usize {
        let Some(outlet) = &self.as_leader.outgoing.outlet else { return 0 };
        let (cursor, last, capacity) = {
            let effects = self.state.effects();
            (effects.outbox.cursor(), effects.outbox.last(), effects.outbox.capacity())
        };
        outlet.set_cursor(cursor);
        if cursor == last {
            return 0;
        }
        // Record only what the consumer has acknowledged. Events in the channel are lost in a crash.
        let taken = outlet.taken().min(last);
        let through = if self.planted(Mutant::CursorAhead) { last } else { taken };
        let recorded = self.applied.0 >= self.as_leader.outgoing.cursor_end;
        let check_at = self.as_leader.outgoing.cursor_at.max(now.at.plus(CURSOR_CHECK_NS));
        self.as_leader.outgoing.due.soft = Some(check_at);
        let is_due =
            now.at >= self.as_leader.outgoing.cursor_at || through >= cursor + capacity / 8;
        if through <= cursor || !recorded || !is_due {
            return 0;
        }
        let entry = EventCursor { through: U64::new(through) };
        if !self.append_entry(now, Kind::EventCursor, &[entry.as_bytes()]) {
            return 0;
        }
        self.as_leader.outgoing.cursor_end = self.log.tail().position;
        self.as_leader.outgoing.cursor_at = now.at.plus(CURSOR_INTERVAL_NS);
        1
    }
}
