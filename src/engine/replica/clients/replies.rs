//! Writes the replies to applied commands into their channels, in order, and sends them.

use core::hint::black_box;

use super::{CHANNELS_MAX, Clients};
use crate::core::{Core, Now};
use quorate_base::frame::run::mixed;
use quorate_base::limits::{RUN_BYTES_MAX, RUN_COMMANDS_MAX};
use quorate_base::types::{ClientSequence, Sequence, SessionId};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::{Answer, Outcome, Sessions, State, Verdict};
use quorate_transport::channel::endpoint::ChannelEnd;
use quorate_transport::channel::loans::Lent;
use quorate_transport::channel::message::{AnswerHeader, AnswerKind};
use quorate_transport::channel::packed::ANSWER_RUN;
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::datagram::{DatagramKind, FLAG_PROBES};
use quorate_transport::stream::network::Network;

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Sends the due replies and acknowledgements to clients. Returns the number of channels that sent.
    pub(crate) fn transmit_channels(&mut self, now: Now) -> usize {
        if now.at < self.clients.deadline() {
            return 0;
        }
        self.transmit_due_channels(now)
    }

    #[inline(never)]
    fn transmit_due_channels(&mut self, now: Now) -> usize {
        let mut template = self.header(DatagramKind::Data, now);
        template.flags = super::FEATURE_FLAGS | FLAG_PROBES;
        let lent = Lent::one(self.state.sessions().reply_ring());
        let Self { clients, network, stages, shared, .. } = self;
        let sent = |channel: &ChannelEnd| stages.sent(channel, shared);
        clients.channels.transmit_due(now.at, network, &template, &lent, CHANNELS_MAX, sent)
    }
}

impl Clients {
    /// Answers the client of an applied entry that was not a new command.
    pub(crate) fn answer<S: Service>(&mut self, state: &State<S>, outcome: &Outcome) {
        match *outcome {
            Outcome::Repeated { session, .. } => {
                if let Some(channel) = self.channels.find(session) {
                    self.settle(channel, state);
                }
            }
            Outcome::Refused { session, client_sequence, why } => {
                if let Some(channel) = self.channels.find(session) {
                    let kind = refusal(why);
                    let header = AnswerHeader::new(kind, client_sequence, state.sequence());
                    // If the channel is full, the client gets the refusal when it resends.
                    let _ = self.channels.answer(channel, header, &[]);
                }
            }
            Outcome::SessionClosed { id, .. } => {
                if let Some(channel) = self.channels.find(id) {
                    self.channels.close_after_last_word(channel);
                }
            }
            Outcome::None
            | Outcome::Replied { .. }
            | Outcome::SessionOpened { .. }
            | Outcome::SessionsFull { .. }
            | Outcome::TimerFired
            | Outcome::Malformed => {}
        }
    }

    /// Reads the memory that [`Clients::reply`] will need for the mixed run in `payload`. In these
    /// short loops, the cache misses of several sessions overlap.
    #[inline(never)]
    pub(crate) fn prefetch(&self, payload: &[u8]) {
        let (mut channels, mut count) = ([ChannelIndex(0); RUN_COMMANDS_MAX], 0);
        for (channel, session) in channels.iter_mut().zip(mixed::sessions(payload)) {
            *channel = self.channels.find(session).unwrap_or(ChannelIndex(0));
            count += 1;
        }
        black_box(channels[..count].iter().fold(0, |read, &channel| {
            let answered = self.ingress[channel.0 as usize].answered;
            read ^ u64::from(answered.is_some()) ^ self.channels.touch(channel)
        }));
    }

    /// Makes room for the replies of the next frame. The state would do that by itself, but the channels must first
    /// copy the old replies that they still refer to.
    #[inline(always)]
    pub(crate) fn make_reply_room(&mut self, sessions: &mut Sessions) {
        sessions
            .make_reply_room(|ring, reused| self.channels.recall_output(&Lent::one(ring), reused));
    }

    /// Sends the reply of the command that was just applied, from where the service wrote it.
    /// Returns the channel if the reply is now its last message.
    #[inline(always)]
    pub(crate) fn reply<S: Service>(
        &mut self,
        state: &State<S>,
        session: SessionId,
        command: ClientSequence,
        answer: Answer,
    ) -> Option<ChannelIndex> {
        let channel = self.channels.find_again(session)?;
        let answered = &mut self.ingress[channel.0 as usize].answered;
        let header = answer_header(answer, command, state.sequence());
        if *answered == Some(ClientSequence(command.0 - 1))
            && self
                .channels
                .answer_in_place(
                    channel,
                    header,
                    &[state.last_reply()],
                    &Lent::one(state.sessions().filled_reply_ring()),
                )
                .is_ok()
        {
            *answered = Some(command);
            return Some(channel);
        }
        // Earlier replies are outstanding, as after a run, or the channel is full.
        self.settle(channel, state);
        (self.ingress[channel.0 as usize].answered == Some(command)).then_some(channel)
    }

    /// Writes a channel's outstanding replies in order, as far as there is room.
    #[inline(never)]
    pub(crate) fn settle<S: Service>(&mut self, channel: ChannelIndex, state: &State<S>) {
        let ingress = self.ingress[channel.0 as usize];
        let Some(info) = state.sessions().info(ingress.session) else { return };
        let Some(mut answered) = ingress.answered else { return };
        let last = ingress.comparison.map_or(info.last.0, |it| it.through.min(info.last.0));
        // A run of replies does not stop at `last`.
        let packs = ingress.packs && last == info.last.0;
        while answered.0 < last {
            let next = ClientSequence(answered.0 + 1);
            let packed =
                if packs { self.write_run(channel, state.sessions(), next) } else { Some(0) };
            answered.0 += match packed {
                Some(0) if self.write_stored(channel, state, next) => 1,
                Some(0) | None => break,
                Some(count) => count,
            };
        }
        self.ingress[channel.0 as usize].answered = Some(answered);
        if answered.0 < last {
            self.owing.join(channel, ingress.session);
        }
    }

    /// Writes the stored reply to a command. Returns whether there was room.
    fn write_stored<S: Service>(
        &mut self,
        channel: ChannelIndex,
        state: &State<S>,
        command: ClientSequence,
    ) -> bool {
        let session = self.ingress[channel.0 as usize].session;
        let Some(reply) = state.sessions().reply(session, command) else {
            let header = AnswerHeader::new(AnswerKind::Forgotten, command, Sequence(0));
            return self.channels.answer(channel, header, &[]).is_ok();
        };
        let header = answer_header(reply.answer, command, reply.sequence);
        let first = reply.chunks.clone().next().unwrap_or(&[]);
        let bytes = if first.len() == reply.length {
            first
        } else {
            let length =
                reply.copy_to(&mut self.scratch).expect("no reply is longer than any may be");
            &self.scratch[..length]
        };
        self.channels
            .answer_in_place(channel, header, &[bytes], &Lent::one(state.sessions().reply_ring()))
            .is_ok()
    }

    /// Writes stored replies from `first` on as one run. Returns their number, or `None` without room.
    #[inline(never)]
    fn write_run(
        &mut self,
        channel: ChannelIndex,
        sessions: &Sessions,
        first: ClientSequence,
    ) -> Option<u64> {
        if self.channels.is_backlogged(channel, RUN_BYTES_MAX as u64) {
            return None;
        }
        let session = self.ingress[channel.0 as usize].session;
        let mut replies = sessions.replies_from(session, first.0);
        let start = replies.first().map_or(0, |kept| kept.sequence);
        let mut next = start;
        self.reply_run.clear();
        while !replies.is_empty() {
            let count = self.reply_run.extend(replies, next, sessions);
            next += count as u64;
            if count < replies.len() {
                break;
            }
            replies = sessions.replies_from(session, first.0 + (next - start));
        }
        if next > start {
            let header = AnswerHeader {
                outcome: ANSWER_RUN,
                ..AnswerHeader::new(AnswerKind::Applied, first, Sequence(start))
            };
            let ring = sessions.reply_ring();
            self.channels
                .answer_in_place(channel, header, &self.reply_run.parts(ring), &Lent::one(ring))
                .ok()?;
        }
        Some(next - start)
    }

    /// Writes the replies that did not fit earlier.
    #[inline(never)]
    pub(super) fn settle_owed(&mut self, state: &State<impl Service>) {
        for _ in 0..self.owing.len() {
            let Some(session) = self.owing.pop() else { return };
            if let Some(channel) = self.channels.find(session) {
                self.settle(channel, state);
            }
        }
    }
}

#[inline(always)]
fn answer_header(answer: Answer, command: ClientSequence, sequence: Sequence) -> AnswerHeader {
    let (kind, code) = match answer {
        Answer::Applied => (AnswerKind::Applied, 0),
        Answer::Rejected(rejection) => (AnswerKind::Rejected, rejection.0),
    };
    AnswerHeader { code: code.into(), ..AnswerHeader::new(kind, command, sequence) }
}

/// The answer to a command that consumed nothing.
fn refusal(why: Verdict) -> AnswerKind {
    match why {
        Verdict::Gap { .. } => AnswerKind::Gap,
        Verdict::Forgotten => AnswerKind::Forgotten,
        Verdict::UnknownSession => AnswerKind::UnknownSession,
        Verdict::Apply | Verdict::Stored => unreachable!("these are not refusals"),
    }
}
