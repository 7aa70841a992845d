//! Channels whose commands the leader leaves unread, and how long they have waited.

use super::LeaderPart;
use crate::clients::Clients;
use crate::core::{Core, Now, Work};
use crate::waits::{Cause, Hold};
use quorate_base::types::{Nanos, SessionId};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::channel::message::AnswerHeader;
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::network::Network;

/// A waiting client hears this often that it is not forgotten. It would reconnect after a second, ns.
const REASSURE_NS: u64 = 250 * Nanos::MILLISECOND;
/// The most holds that are reviewed between two duty cycles.
const REVIEWS: usize = 16;
/// The place of the timers among the holds. The channels follow.
const TIMERS: usize = 0;

pub(super) fn place_of(channel: ChannelIndex) -> usize {
    channel.0 as usize + 1
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Notes that the channel's commands have waited until now, or begin to.
    pub(super) fn note_unread(&mut self, now: Now, channel: ChannelIndex, cause: Cause) {
        let was_held = self.as_leader.is_held(&self.clients, channel);
        let ingress = &mut self.clients.ingress[channel.0 as usize];
        ingress.unread_end = self.clients.channels.end(channel).receiver().received().0;
        let session = ingress.session;
        let hold = self.hold_at(now.at, session, cause);
        self.as_leader.holds.note(place_of(channel), hold, was_held);
    }

    fn hold_at(&self, now: Nanos, session: SessionId, cause: Cause) -> Hold {
        Hold {
            session,
            identity: self.state.identities().of_session(session).map(|(name, _)| name),
            cause,
            term: self.fence.term.0.into(),
            entry: self.log.tail().sequence.0 + 1,
            since: now,
            until: now,
        }
    }

    /// Call it between duty cycles. `accept` gets each hold that has ended or grown, with the number
    /// of lost reports, and returns false to get it again later.
    #[inline]
    pub fn report_holds(&mut self, now: Nanos, accept: &mut dyn FnMut(Hold, u64) -> bool) {
        if !self.as_leader.holds.is_idle() || self.as_leader.event_room.timers_wait {
            self.review_holds(now);
            self.as_leader.holds.drain(accept);
        }
    }

    #[cold]
    fn review_holds(&mut self, now: Nanos) {
        let leads = matches!(&self.work, Work::Leader(leading) if !leading.over);
        let timers_wait = leads && self.as_leader.event_room.timers_wait;
        if timers_wait {
            let hold = self.hold_at(now, SessionId(0), self.as_leader.event_room.cause());
            self.as_leader.holds.note(TIMERS, hold, true);
        }
        for _ in 0..REVIEWS.min(self.as_leader.holds.open_count()) {
            let Some((place, hold)) = self.as_leader.holds.next_to_review() else { break };
            let is_held = if place == TIMERS {
                timers_wait
            } else {
                let channel = self.clients.channels.find(hold.session);
                leads
                    && channel.is_some_and(|it| {
                        place_of(it) == place && self.as_leader.is_held(&self.clients, it)
                    })
            };
            self.as_leader.holds.review(now, is_held);
        }
    }
}

impl LeaderPart {
    fn is_held(&self, clients: &Clients, channel: ChannelIndex) -> bool {
        let ingress = &clients.ingress[channel.0 as usize];
        if ingress.held.are_dropped() {
            return self.event_room.waiting.contains(channel, ingress.session);
        }
        let end = clients.channels.end(channel);
        end.consumed() < ingress.unread_end && end.has_message()
    }
}

impl Clients {
    /// Waiting commands occupy memory that all channels share.
    pub(crate) fn is_short_of_input_memory(&self) -> bool {
        let [input, _] = self.channels.pools();
        input.free_count() < input.chunk_count() / 2
    }

    pub(crate) fn reassure(&mut self, now: Nanos, channel: ChannelIndex) {
        let ingress = &mut self.ingress[channel.0 as usize];
        if now.since(ingress.reassured_at) >= REASSURE_NS {
            ingress.reassured_at = now;
            // A client without room for it has other answers to receive.
            let _ = self.channels.answer(channel, AnswerHeader::still_waiting(), &[]);
        }
    }
}
