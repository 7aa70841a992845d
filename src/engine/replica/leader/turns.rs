//! Connects [admission](super::admission) to the client channels.

use super::admission::{LogView, UNSAMPLED_MAX, Wait};
use super::gate::{Gate, Samples};
use super::requests::{BURSTS_MAX, NotAppended};
use crate::core::{Core, Now, Work};
use crate::waits::Cause;
use quorate_base::mutants::Mutant;
use quorate_base::types::SessionId;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::channel::message::RequestHeader;
use quorate_transport::channel::packed::REQUEST_RUN;
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::network::Network;

/// The most waiting channels that one duty cycle considers for a reassurance.
const LOOKS: usize = 16;

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Returns how many of a channel's commands, from `first` on, may enter the log now, up to `room`.
    /// The session has `unapplied` ones there.
    #[inline(always)]
    pub(super) fn ask_admission(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        first: &RequestHeader,
        unapplied: u64,
        room: u64,
    ) -> Result<u64, NotAppended> {
        let is_asleep = !self.as_leader.admission.is_active();
        let count = if first.kind == REQUEST_RUN { first.run_commands() } else { 1 };
        if is_asleep && unapplied + count <= UNSAMPLED_MAX {
            return Ok(room.min(UNSAMPLED_MAX - unapplied));
        }
        let tail = self.log.tail().sequence;
        let lent = self.network.lent();
        let service = self.state.service();
        if is_asleep {
            let mut gate = Gate { admission: &mut self.as_leader.admission, service, channel };
            let place = match gate.take_samples(&self.clients, &lent, first, tail, unapplied) {
                Samples::Passed(count) => return Ok(room.min(count)),
                Samples::Suspect(place) => place,
            };
            self.as_leader.admission.wake(now.at, log_view(self), place + 1);
            // In a step with many cheap entries, the suspect would look cheap too.
            self.applier.timing.time_each_entry(true);
        }
        let mut gate = Gate { admission: &mut self.as_leader.admission, service, channel };
        let allowed = gate.allow(&self.clients, &lent, first.client_sequence(), tail, room);
        allowed.map_err(NotAppended::AwaitsTurn)
    }

    #[cold]
    pub(super) fn await_turn(&mut self, now: Now, channel: ChannelIndex, why: Wait) {
        self.note_unread(now, channel, Cause::Overload);
        if self.as_leader.admission.on_waiting(channel, why) && !self.has_event_backlog() {
            // Most turns come long before a reassurance is needed.
            self.clients.ingress[channel.0 as usize].reassured_at = now.at;
        }
    }

    /// Moves the window, and fills it from the waiting channels. Returns the number of requests.
    #[cold]
    #[inline(never)]
    pub(super) fn take_turns(&mut self, now: Now) -> usize {
        self.as_leader.admission.on_cycle(now.at, log_view(self));
        self.applier.timing.time_each_entry(self.as_leader.admission.is_active());
        let mut requests = 0;
        for _ in 0..BURSTS_MAX {
            let tail = self.log.tail();
            if self.work.cycle_room(tail.position) == 0 {
                break;
            }
            let Some(session) = self.as_leader.admission.begin_turn(tail.sequence) else { break };
            requests += self.serve_turn(now, session);
            self.as_leader.admission.end_turn();
        }
        for session in self.as_leader.admission.visit_waiting(LOOKS) {
            if let Some(channel) = self.clients.channels.find(session) {
                self.clients.reassure(now.at, channel);
            }
        }
        requests
    }

    /// Takes one burst from a session that has left the queue, and queues it again if it has more.
    fn serve_turn(&mut self, now: Now, session: SessionId) -> usize {
        // The channel may have closed during the wait, for example by a takeover.
        let Some(channel) = self.clients.channels.find(session) else {
            assert!(!self.planted(Mutant::ServeClosedChannel), "the lane is open");
            return 1;
        };
        let before = self.log.tail().sequence;
        let consumed = self.clients.channels.end(channel).consumed();
        self.note_unread(now, channel, Cause::Overload);
        let taken = self.take_front(now, channel);
        // The request itself may have closed the channel.
        if let Some(channel) = self.clients.channels.find(session) {
            let end = self.clients.channels.end(channel);
            // A channel that has not moved is ready again, or waits for something else.
            let has_moved = self.log.tail().sequence > before || end.consumed() > consumed;
            if has_moved && end.has_message() {
                self.await_turn(now, channel, Wait::OthersFirst);
            }
            if taken.is_none() {
                self.clients.channels.put_back(channel);
            }
        }
        taken.unwrap_or(1)
    }

    /// Whether the leader is offered more work than its service applies.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.as_leader.admission.open_commands(self.log.tail().sequence) == 0
            && matches!(&self.work, Work::Leader(leading) if !leading.over)
    }
}

fn log_view(core: &Core<impl Network, impl SegmentMemory, impl Service>) -> LogView {
    LogView {
        applied: core.state.sequence(),
        last: core.log.tail().sequence,
        commit: core.commit.0,
        tail: core.log.tail().position,
        has_commands: core.as_leader.event_room.sent_in_flight(core.state.sequence()) > 0,
    }
}
