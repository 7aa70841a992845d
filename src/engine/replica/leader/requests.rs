//! The leader takes requests from the client channels and appends their commands to the log.
//!
//! A channel's consecutive commands form a burst. The session, the quorum and the space are checked once
//! for the burst, the log publishes it with one store, and the channel's window moves once. A single
//! command is a burst of one. Each gets a frame, unless the client has packed them: see `packed.rs`.
//! Those of a gateway's sessions share frames too: see `mixed.rs`.
//!
//! # Why a command is not appended
//!
//! [`Core::admit`] makes the checks between the first two and the last, in this order.
//!
//! | Condition | The command | Rule |
//! |---|---|---|
//! | The leader is handing over or stopping, or awaits a skip | waits, with all other requests | `mod.rs` |
//! | The log grows faster than the intake limit | waits, with all other requests | `intake.rs` |
//! | Its session is unknown | is refused | |
//! | It is in the log already, or its session is closing | is dropped | |
//! | It skips a number, is too long, or finds no quorum | is refused | |
//! | Its session has the pipeline depth in the log | is refused | |
//! | It has missed its deadline | expires | `deadlines.rs` |
//! | The queue of events might overflow | waits, or is refused if memory for requests is short | `event_room.rs` |
//! | The service or the command is slow, and the log has enough work | waits | `admission/mod.rs` |
//! | The log has no room | is refused | |
//!
//! The followers hold a command back only through the quorum and the intake limit. Admission looks at the
//! leader's service alone, and a slow commit widens its window.
//!
//! # Invariants
//!
//! * A session's commands are appended in the order of their numbers, without gaps.
//! * A resent command that is already in the log is not appended again (Raft §8).
//! * No command follows its session's close.
//! * No command of a replaced client follows the record of the takeover: see `clients/holders.rs`.

use zerocopy::little_endian::U64;

use super::admission::Wait;
use super::singles::{Pushed, Single, push_singles};
use crate::core::{Core, Now, Work};
use quorate_base::frame::Kind;
use quorate_base::frame::payload::CommandPrefix;
use quorate_base::limits::COMMAND_PREFIX_BYTES;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::ClientSequence;
use quorate_journal::SegmentMemory;
use quorate_machine::service::{CloseReason, Service};
use quorate_transport::channel::message::{AnswerKind, Request, RequestHeader, RequestKind};
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::network::Network;

/// A duty cycle starts no further burst after this many bursts or requests.
pub(super) const BURSTS_MAX: usize = 256;
const REQUESTS_MAX: usize = 4096;

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Takes requests from the ready channels in turn. Returns their number.
    pub(crate) fn take_requests(&mut self, now: Now) -> usize {
        let mut requests =
            if self.as_leader.admission.is_active() { self.take_turns(now) } else { 0 };
        for _ in 0..BURSTS_MAX {
            let Some(channel) = self.clients.channels.next_ready() else { break };
            let Some(taken) = self.take_front(now, channel) else {
                self.clients.channels.put_back(channel);
                requests += 1;
                break;
            };
            requests += taken;
            if requests >= REQUESTS_MAX || self.work.cycle_room(self.log.tail().position) == 0 {
                break;
            }
        }
        if requests > 0 {
            self.appended();
        }
        requests
    }

    /// Takes the request at the front of a channel, and the rest of its burst. Returns the number of
    /// requests, or `None` if there is no room for the request or its answer now.
    #[inline(never)]
    pub(super) fn take_front(&mut self, now: Now, channel: ChannelIndex) -> Option<usize> {
        let Some(request) = self.front_request(channel) else {
            let malformed = self.clients.channels.is_malformed(channel);
            return (!malformed || self.close_session(now, channel, CloseReason::Protocol))
                .then_some(1);
        };
        if !self.clients.channels.is_direct(channel)
            && let Some(count) = self.take_through_gateway(now, channel)
        {
            return Some(count);
        }
        if self.clients.ingress[channel.0 as usize].comparison.is_some()
            && self.compare_resent(now, channel, &request)
        {
            return Some(1);
        }
        let taken = match request.decode() {
            Request::Packed => return self.take_packed(now, channel, &request),
            Request::Command | Request::Batch
                if self.has_given_up(channel, request.received_through.get()) =>
            {
                self.close_session(now, channel, CloseReason::GivenUp)
            }
            Request::Command | Request::Batch => return self.take_commands(now, channel, &request),
            Request::Query => self.take_query(now, channel),
            Request::Close => self.close_session(now, channel, CloseReason::Asked),
            Request::KeepAlive => {
                self.clients.ingress[channel.0 as usize].confirmed =
                    ClientSequence(request.received_through.get());
                self.consume_request(now, channel);
                true
            }
            Request::Deadline => {
                self.take_deadline(now, channel, &request);
                true
            }
            Request::Recall => self.take_recall(now, channel),
            Request::Gateway if self.clients.channels.make_gateway(channel) => {
                return Some(self.serve_gateway(now, channel, true).max(1));
            }
            Request::Gateway | Request::Unknown => {
                self.close_session(now, channel, CloseReason::Protocol)
            }
        };
        taken.then_some(1)
    }

    /// The header of a channel's first request, if all of that has arrived.
    #[inline(always)]
    pub(crate) fn front_request(&self, channel: ChannelIndex) -> Option<RequestHeader> {
        self.clients.channels.front_request(channel, &self.network.lent())
    }

    /// Removes a channel's first request.
    pub(crate) fn consume_request(&mut self, now: Now, channel: ChannelIndex) {
        self.clients.channels.consume_front(now.at, channel, &self.network.lent());
    }

    /// Whether the client has replies to commands that this leader lacks although its term is open.
    /// A forced recovery has discarded them, so the session cannot continue.
    pub(super) fn has_given_up(&self, channel: ChannelIndex, received_through: u64) -> bool {
        let ingress = &self.clients.ingress[channel.0 as usize];
        if received_through <= ingress.appended.0 {
            return false;
        }
        let known = self.state.sessions().info(ingress.session);
        let opened = matches!(&self.work, Work::Leader(leading) if leading.opened);
        opened && known.is_some_and(|info| received_through > ingress.appended.max(info.last).0)
    }

    /// Appends the burst that starts with `first`, or drops or refuses that one command.
    fn take_commands(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        first: &RequestHeader,
    ) -> Option<usize> {
        let appended = self
            .admit(now, channel, first)
            .and_then(|room| self.append_commands(now, channel, first, room));
        appended.map_or_else(|why| self.drop_request(now, channel, first, why), Some)
    }

    /// Consumes a request that is not appended, unless it only waits. Returns `None` if there is no room
    /// for its refusal.
    pub(super) fn drop_request(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        request: &RequestHeader,
        why: NotAppended,
    ) -> Option<usize> {
        match why {
            NotAppended::Duplicate => self.counters.duplicates += 1,
            NotAppended::Late(room) => return self.expire_front(now, channel, request, room),
            NotAppended::Closing | NotAppended::Dropped => {}
            NotAppended::AwaitsEvents => {
                if self.keeps_waiting_command(now, channel) {
                    return Some(1);
                }
            }
            NotAppended::AwaitsTurn(why) => {
                self.await_turn(now, channel, why);
                return Some(1);
            }
            NotAppended::Refused(why) => {
                self.clients
                    .notify(channel, why, request.client_sequence(), &mut self.counters)
                    .then_some(())?;
            }
        }
        self.consume_request(now, channel);
        Some(1)
    }

    /// Decides whether a burst may start with `first`. Returns how many commands it may have.
    #[inline(always)]
    pub(super) fn admit(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        first: &RequestHeader,
    ) -> Result<u64, NotAppended> {
        let ingress = &mut self.clients.ingress[channel.0 as usize];
        let command = first.client_sequence();
        let Some(info) = self.state.sessions().info(ingress.session) else {
            return Err(NotAppended::Refused(AnswerKind::UnknownSession));
        };
        let appended = ingress.appended.max(info.last);
        let is_resent = command <= appended;
        ingress.answered.get_or_insert(ClientSequence(command.0.saturating_sub(1)));
        if is_resent && !appends_resent(self.settings.mutants) {
            // An applied command gets its stored reply now. Otherwise the reply follows when it is applied.
            if command <= info.last {
                self.clients.settle(channel, &self.state);
            }
            return Err(NotAppended::Duplicate);
        }
        if ingress.closing {
            return Err(NotAppended::Closing);
        }
        if !is_resent && command.0 != appended.0 + 1 {
            if ingress.held.are_dropped() {
                return Err(NotAppended::Dropped);
            }
            self.counters.gaps_refused += 1;
            return Err(NotAppended::Refused(AnswerKind::Gap));
        }
        if payload_bytes(first) > self.settings.command_bytes_max {
            return Err(NotAppended::Refused(AnswerKind::TooLong));
        }
        if !matches!(&self.work, Work::Leader(leading) if leading.accepts(now.at)) {
            return Err(NotAppended::Refused(AnswerKind::NoQuorum));
        }
        let unapplied = appended.0 - info.last.0;
        let room = self.pipeline_depth().saturating_sub(unapplied);
        if room == 0 {
            self.counters.back_pressure += 1;
            return Err(NotAppended::Refused(AnswerKind::BackPressure));
        }
        let ingress = &mut self.clients.ingress[channel.0 as usize];
        if ingress.is_late(self.state.sessions(), now.time) {
            return Err(NotAppended::Late(room as u16));
        }
        let events = &self.as_leader.event_room;
        match room.min(events.commands(self.log.tail().sequence, ingress, &self.state)) {
            0 if events.would_crowd_out(&self.clients) => {
                Err(NotAppended::Refused(AnswerKind::BackPressure))
            }
            0 => Err(NotAppended::AwaitsEvents),
            room => self.ask_admission(now, channel, first, unapplied, room),
        }
    }

    /// Appends the admitted command `first`, and the following ones that need no decision of their
    /// own, up to `room` in all. Returns their number.
    #[inline(never)]
    fn append_commands(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        first: &RequestHeader,
        room: u64,
    ) -> Result<usize, NotAppended> {
        // An entry whose latency is sampled ends its burst.
        let room = room.min(self.stages.until_next(self.log.tail().sequence) as u64);
        let session = U64::new(self.clients.ingress[channel.0 as usize].session.0);
        let start = first.client_sequence.get();
        let longest = self.settings.command_bytes_max;
        let bytes_max = self.work.cycle_room(self.log.tail().position);
        let time = self.cluster_time(now);
        let mut messages = self.clients.channels.messages(channel, &self.network.lent());
        let first_bytes = COMMAND_PREFIX_BYTES + payload_bytes(first);
        let mut pushed = Pushed::default();
        let appended = self.log.append_burst(self.fence.term, time, first_bytes, |burst| {
            pushed = push_singles(
                burst,
                room,
                bytes_max,
                #[inline(always)]
                |earlier| {
                    let message = messages.next()?;
                    let RequestHeader { kind, client_sequence, received_through, .. } =
                        message.request();
                    let kind = match RequestKind::from_u8(kind) {
                        Some(RequestKind::Command) => Kind::Command,
                        Some(RequestKind::Batch) => Kind::CommandBatch,
                        _ => return None,
                    };
                    let next = start + earlier;
                    let follows = client_sequence.get() == next
                        && received_through.get() < next
                        && message.payload.len() <= longest;
                    let prefix = CommandPrefix { session, client_sequence, received_through };
                    let span = message.span();
                    (follows || earlier == 0).then_some(Single {
                        kind,
                        prefix,
                        command: message.payload,
                        span,
                    })
                },
            );
        });
        if appended.is_err() {
            return Err(self.no_room());
        }
        self.stages.joined(self.log.tail(), now.at, &self.shared);
        self.as_leader.note_commands(channel, pushed.count, self.log.tail().sequence);
        self.clients.ingress[channel.0 as usize].appended =
            ClientSequence(start + pushed.count - 1);
        self.clients.channels.consume_burst(now.at, channel, &self.network.lent(), pushed.span);
        Ok(pushed.count as usize)
    }

    /// The refusal of a command for which the log has no room.
    #[cold]
    pub(super) fn no_room(&mut self) -> NotAppended {
        self.notifier.out_of_segments(self.log.tail().position);
        if self.counters.lacks_space(true, &self.shared) {
            return NotAppended::Refused(AnswerKind::NoSpace);
        }
        self.counters.back_pressure += 1;
        NotAppended::Refused(AnswerKind::BackPressure)
    }
}

/// Why a command is not appended.
#[derive(Clone, Copy)]
pub(super) enum NotAppended {
    /// It is in the log already.
    Duplicate,
    /// Its session is about to close. A refusal would overtake the replies to earlier commands.
    Closing,
    /// It stays in its channel until the queue of service events has room for its sender.
    AwaitsEvents,
    /// It stays in its channel until its session has a [turn](super::admission).
    AwaitsTurn(Wait),
    /// It follows a command that was [dropped](super::held_commands).
    Dropped,
    /// It has missed its deadline. Its session may have this many more unapplied commands.
    Late(u16),
    /// The answer for the client.
    Refused(AnswerKind),
}

/// The payload size of a request whose length has been validated.
fn payload_bytes(request: &RequestHeader) -> usize {
    request.length.get() as usize - size_of::<RequestHeader>()
}

/// Planted bugs: the leader appends a command that is already in the log.
#[inline(always)]
fn appends_resent(mutants: Mutants) -> bool {
    mutants.has(Mutant::ApplyTwice) || mutants.has(Mutant::LogTwice)
}
