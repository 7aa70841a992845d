//! Connects [admission](super::admission) to the client channels.

use super::admission::{CommandKind, LogView, SAMPLE_STRIDE, UNSAMPLED_MAX, Wait};
use super::requests::{BURSTS_MAX, NotAppended};
use crate::core::{Core, Now, Work};
use crate::waits::Cause;
use quorate_base::mutants::Mutant;
use quorate_base::types::{ClientSequence, Sequence, SessionId};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::channel::message::{Request, RequestHeader};
use quorate_transport::channel::packed::REQUEST_RUN;
use quorate_transport::channel::pool::Parts;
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
        if !self.as_leader.admission.is_active() {
            let count = if first.kind == REQUEST_RUN { first.run_commands() } else { 1 };
            if unapplied + count <= UNSAMPLED_MAX {
                return Ok(room.min(UNSAMPLED_MAX - unapplied));
            }
            if let Some(passed) = self.take_samples(now, channel, first, unapplied) {
                return Ok(room.min(passed));
            }
        }
        self.ask_controller(channel, first.client_sequence(), room)
    }

    /// Samples a channel's commands from `first` on. Returns how many have passed, or `None` if they
    /// have woken the controller.
    #[inline(never)]
    fn take_samples(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        first: &RequestHeader,
        unapplied: u64,
    ) -> Option<u64> {
        let admission = &mut self.as_leader.admission;
        let service = self.state.service();
        let tail = self.log.tail().sequence;
        let lent = self.network.lent();
        let mut passed = SAMPLE_STRIDE;
        let suspect = if first.kind == REQUEST_RUN
            && let Some(run) = self.clients.channels.front_request(channel, &lent)
        {
            let known = first.client_sequence.get() - run.client_sequence.get();
            passed = run.run_commands() - known;
            let commands = self.clients.packed(channel, &lent, &run, known);
            let places = (0..passed).step_by(SAMPLE_STRIDE as usize);
            places.zip(commands.step_by(SAMPLE_STRIDE as usize)).find_map(|(place, command)| {
                let kind = CommandKind::of_parts(service, &command);
                let before = Sequence(tail.0 + place);
                admission.must_wake(kind, before, unapplied + passed).then_some(place)
            })
        } else {
            let payload = self.clients.channels.front_payload(channel, &lent, first);
            let kind = kind_of(service, first, &payload);
            kind.filter(|kind| admission.must_wake(*kind, tail, unapplied + passed)).map(|_| 0)
        };
        let Some(place) = suspect else { return Some(passed) };
        let log = log_view(self);
        self.as_leader.admission.wake(now.at, log, place + 1);
        None
    }

    #[cold]
    #[inline(never)]
    fn ask_controller(
        &mut self,
        channel: ChannelIndex,
        first: ClientSequence,
        room: u64,
    ) -> Result<u64, NotAppended> {
        // The log has room to wait in. A refusal would make the client send everything again.
        let must_drain = self.clients.is_short_of_input_memory();
        let admission = &mut self.as_leader.admission;
        let service = self.state.service();
        let tail = self.log.tail().sequence;
        let lent = self.network.lent();
        let front = self.clients.channels.front_request(channel, &lent);
        let allowed = if let Some(run) = front.filter(|it| it.decode() == Request::Packed) {
            let known = first.0.saturating_sub(run.client_sequence.get());
            let commands = self.clients.packed(channel, &lent, &run, known);
            let kinds = commands.map(|command| CommandKind::of_parts(service, &command));
            admission.allow(channel, tail, kinds.take(room as usize), must_drain)
        } else {
            let messages = self.clients.channels.messages(channel, &lent);
            let kinds = messages.map_while(|it| kind_of(service, &it.request(), &it.payload));
            admission.allow(channel, tail, kinds.take(room as usize), must_drain)
        };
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
        let log = log_view(self);
        self.as_leader.admission.on_cycle(now.at, log);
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

/// The kind of a request that is one command or one batch.
fn kind_of(
    service: &impl Service,
    request: &RequestHeader,
    payload: &Parts<'_>,
) -> Option<CommandKind> {
    match request.decode() {
        Request::Command => Some(CommandKind::of_parts(service, payload)),
        Request::Batch => {
            let mut buffer = [0; CommandKind::BYTES];
            let start = &mut buffer[..payload.len().min(CommandKind::BYTES)];
            payload.truncated(start.len()).copy_to(start);
            Some(CommandKind::of_batch(service, start, payload.len()))
        }
        _ => None,
    }
}
