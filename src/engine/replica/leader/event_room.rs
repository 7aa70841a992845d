//! Applies the rule of [`event_shares`](super::event_shares) to client channels and timers.
//!
//! A channel whose next command must wait leaves the ready list, so that it delays no other channel.

use super::event_shares::{Queue, Sender, Shares};
use super::held_commands::HeldCommands;
use super::waiting::place_of;
use crate::clients::session_queue::SessionQueue;
use crate::clients::{Clients, Ingress};
use crate::core::{Core, Now, Work};
use crate::waits::Cause;
use quorate_base::limits::LANE_WINDOW_BYTES_DEFAULT;
use quorate_base::types::{ClientSequence, Nanos, Sequence, SessionId};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_transport::channel::message::{AnswerKind, RequestKind};
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::network::Network;

/// The most waiting channels that one duty cycle looks at.
const LOOKS: usize = 64;
/// While a sender waits, an idle leader looks for room this often, ns.
const CHECK_NS: u64 = Nanos::MILLISECOND;

#[derive(Debug)]
pub(super) struct EventRoom {
    shares: Shares,
    /// The last sequence number that fits in the open part of the queue.
    open_end: u64,
    /// The entry of the newest command. The end of the log will not do, because results keep moving it.
    sent_end: u64,
    pub(super) waiting: SessionQueue,
    pub(super) timers_wait: bool,
}

impl EventRoom {
    pub(super) fn new(channels: usize) -> Self {
        Self {
            shares: Shares::default(),
            open_end: u64::MAX,
            sent_end: 0,
            waiting: SessionQueue::new(channels),
            timers_wait: false,
        }
    }

    /// Counts the log through `tail` as entries that may emit.
    #[inline(always)]
    pub(super) fn note_sent(&mut self, tail: Sequence) {
        self.sent_end = tail.0;
    }

    /// What a sender without room waits for. A queue that is nearly empty limits only the entries in flight.
    pub(super) fn cause(&self) -> Cause {
        if self.shares.is_crowded() { Cause::Events } else { Cause::Backlog }
    }

    /// How many commands may follow `tail`, whoever sends them.
    #[inline(always)]
    pub(super) fn open_commands(&self, tail: Sequence) -> u64 {
        self.open_end.saturating_sub(tail.0)
    }

    /// How many commands of the channel with this `ingress` may follow `tail`.
    #[inline(always)]
    pub(super) fn commands(
        &self,
        tail: Sequence,
        ingress: &mut Ingress,
        state: &State<impl Service>,
    ) -> u64 {
        match self.open_commands(tail) {
            0 => self.shared_commands(ingress, state),
            room => room,
        }
    }

    #[cold]
    fn shared_commands(&self, ingress: &mut Ingress, state: &State<impl Service>) -> u64 {
        let applied = state.sessions().info(ingress.session).map_or(0, |info| info.last.0);
        let events = state.effects().outbox.waiting_from(ingress.session);
        ingress.has_emitted |= events > 0;
        let unapplied = ingress.appended.0.saturating_sub(applied);
        let sender = Sender { events, unapplied, is_quiet: applied > 0 && !ingress.has_emitted };
        ingress.events_due.take_if(|due| *due <= events);
        let missed = ingress.events_due.map(|due| due - events);
        let in_flight = self.sent_in_flight(state.sequence());
        let made_up =
            missed.map_or(0, |missed| self.shares.entries_to_make_up(sender, missed, in_flight));
        self.shares.shared_entries(sender, in_flight).max(made_up)
    }

    /// How many timers may fire. No timer's entry is unapplied.
    pub(super) fn timers(&self, state: &State<impl Service>) -> u64 {
        let events = state.effects().outbox.waiting_from(SessionId(0));
        // The commands in flight do not count, so that busy clients cannot starve the timers.
        let own = self.shares.shared_entries(Sender { events, unapplied: 0, is_quiet: true }, 0);
        own.max(self.shares.open_entries_for_timers(events))
    }

    /// Waiting commands occupy memory that all channels share. When that runs short, they go back to
    /// their client, which sends them again.
    #[cold]
    pub(super) fn would_crowd_out(&self, clients: &Clients) -> bool {
        self.shares.is_crowded() && clients.is_short_of_input_memory()
    }

    pub(super) fn sent_in_flight(&self, applied: Sequence) -> u64 {
        self.sent_end.saturating_sub(applied.0)
    }

    fn has_waiting_sender(&self) -> bool {
        self.timers_wait || !self.waiting.is_empty()
    }

    /// When to look for room again.
    pub(super) fn deadline(&self, now: Nanos) -> Option<Nanos> {
        self.has_waiting_sender().then(|| now.plus(CHECK_NS))
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Makes a channel wait for room. Returns false if its commands are dropped meanwhile.
    #[cold]
    pub(super) fn keeps_waiting_command(&mut self, now: Now, channel: ChannelIndex) -> bool {
        let session = self.clients.ingress[channel.0 as usize].session;
        self.as_leader.event_room.waiting.join(channel, session);
        self.note_unread(now, channel, self.as_leader.event_room.cause());
        let end = self.clients.channels.end(channel);
        let consumed = end.consumed();
        let received = end.receiver().received().0;
        let ingress = &mut self.clients.ingress[channel.0 as usize];
        if !ingress.held.note_wait(now.at, consumed, received) {
            return true;
        }
        let events = self.state.effects().outbox.waiting_from(ingress.session);
        let applied = self.state.sessions().info(ingress.session).map(|info| info.last);
        let is_making_up = ingress.events_due.is_some() && applied < Some(ingress.appended);
        if is_making_up || !self.as_leader.event_room.shares.awaits_handler(events) {
            return true;
        }
        // A full window may keep a query from being sent at all.
        let may_hide_query = received.since(consumed) >= LANE_WINDOW_BYTES_DEFAULT / 2;
        let mut messages = self.clients.channels.messages(channel, &self.network.lent());
        let drops = may_hide_query
            || messages.any(|message| message.request().kind() == Some(RequestKind::Query));
        if drops {
            let finished = self.as_leader.event_room.shares.finished();
            ingress.held =
                HeldCommands::Dropped { since: now.at, from: consumed, events, finished };
        }
        !drops
    }

    /// Asks a client that has room for its dropped commands, if that is due. Returns whether it did.
    fn ask_for_dropped(&mut self, now: Now, channel: ChannelIndex, senders: usize) -> bool {
        let ingress = &mut self.clients.ingress[channel.0 as usize];
        let HeldCommands::Dropped { finished, .. } = ingress.held else { return false };
        let events = self.state.effects().outbox.waiting_from(ingress.session);
        if !ingress.held.is_resend_due(
            now.at,
            self.clients.channels.end(channel).consumed(),
            events,
        ) {
            return false;
        }
        let freed = self.as_leader.event_room.shares.finished().saturating_sub(finished);
        ingress.events_due = Some(events + freed.div_ceil(senders as u64));
        let next = ClientSequence(ingress.appended.0 + 1);
        self.as_leader.holds.expect_resend(place_of(channel), now.at);
        // After this refusal, the client sends everything unanswered on a new channel.
        self.clients.notify(channel, AnswerKind::BackPressure, next, &mut self.counters)
    }

    /// Looks at the queue after entries were applied. Returns how many channels may go on.
    #[inline(never)]
    pub(super) fn update_event_room(&mut self, now: Now) -> usize {
        let Some(outlet) = self.outlet() else { return 0 };
        let has_handler = outlet.has_consumer();
        let burst = self.state.take_event_burst();
        let applied = self.state.sequence().0;
        let queue = {
            let outbox = &self.state.effects().outbox;
            Queue {
                capacity: outbox.capacity(),
                waiting: outbox.waiting(),
                emitted: outbox.last(),
                burst,
                applied,
                has_handler,
            }
        };
        let room = &mut self.as_leader.event_room;
        room.shares.look(now.at, queue);
        room.open_end = applied.saturating_add(room.shares.open_entries());
        if room.waiting.is_empty() { 0 } else { self.wake_senders(now) }
    }

    #[cold]
    fn wake_senders(&mut self, now: Now) -> usize {
        if matches!(&self.work, Work::Leader(leading) if leading.over || leading.pauses()) {
            return 0;
        }
        let mut woken = [ChannelIndex(0); LOOKS];
        let mut count = 0;
        let senders = self.as_leader.event_room.waiting.len();
        for _ in 0..LOOKS.min(senders) {
            let Some(session) = self.as_leader.event_room.waiting.pop() else { break };
            let Some(channel) = self.clients.channels.find(session) else { continue };
            if self.as_leader.event_room.shares.is_crowded() {
                self.clients.reassure(now.at, channel);
            }
            let ingress = &mut self.clients.ingress[channel.0 as usize];
            let held = ingress.held;
            let room =
                self.as_leader.event_room.commands(self.log.tail().sequence, ingress, &self.state);
            // An expiry needs no room.
            let has_room = room > 0 || ingress.is_late(self.state.sessions(), now.time);
            if held.are_dropped() {
                if !(has_room && self.ask_for_dropped(now, channel, senders)) {
                    self.as_leader.event_room.waiting.join(channel, session);
                }
            } else if has_room || held.is_review_due(now.at) {
                self.note_unread(now, channel, self.as_leader.event_room.cause());
                woken[count] = channel;
                count += 1;
            } else {
                self.as_leader.event_room.waiting.join(channel, session);
            }
        }
        // Each goes to the front, and the one that has waited longest must end up first.
        woken[..count].iter().rev().for_each(|channel| self.clients.channels.put_back(*channel));
        count
    }

    /// Whether a session or the timers wait for the handler.
    pub(crate) fn has_event_backlog(&self) -> bool {
        matches!(self.work, Work::Leader(_))
            && self.as_leader.event_room.has_waiting_sender()
            && self.as_leader.event_room.shares.is_crowded()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_beside_an_empty_queue_is_not_blamed_on_events() {
        let mut room = EventRoom::new(1);
        let queue = Queue { capacity: 1 << 19, applied: 2000, ..Queue::default() };
        room.shares.look(Nanos(0), queue);
        assert!(room.shares.open_entries() < 2100, "a young log limits the entries in flight");
        assert_eq!(room.cause(), Cause::Backlog);
        room.shares.look(Nanos(0), Queue { waiting: 1 << 18, emitted: 1 << 18, ..queue });
        assert_eq!(room.cause(), Cause::Events);
    }

    #[test]
    fn idle_leader_looks_for_room_only_while_a_sender_waits() {
        let now = Nanos(5);
        let mut room = EventRoom::new(1);
        assert_eq!(room.deadline(now), None);
        room.timers_wait = true;
        assert_eq!(room.deadline(now), Some(now.plus(CHECK_NS)));
        room.timers_wait = false;
        room.waiting.join(ChannelIndex(0), SessionId(2));
        assert_eq!(room.deadline(now), Some(now.plus(CHECK_NS)));
    }
}
