//! Compares resent commands with the applied ones, and returns the stored
//! replies to a client that has taken a session over.
//!
//! # Invariants
//!
//! * A channel gets the stored reply to a command only after it has sent the same bytes under that
//!   number, or has asked for all stored replies.
//! * After a mismatch no command of that client is appended. Its numbering differs from the session's,
//!   so a command with a new number may be one that was applied under another.

use super::Clients;
use crate::core::{Core, Now};
use quorate_base::frame::Kind;
use quorate_base::limits::RUN_COMMANDS_MAX;
use quorate_base::mutants::Mutant;
use quorate_base::types::{ClientSequence, Sequence};
use quorate_journal::SegmentMemory;
use quorate_machine::service::{CloseReason, Rejection, Service};
use quorate_machine::session::{State, possible_digests};
use quorate_transport::channel::message::{AnswerHeader, AnswerKind, Request, RequestHeader};
use quorate_transport::channel::packed::Commands;
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::network::Network;

/// The state of a channel whose commands are not simply new.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Comparison {
    /// The session's last applied command when the channel opened.
    last: u64,
    /// The commands through this one have been compared, so their replies may be written.
    pub(super) through: u64,
    pub(super) mismatched: bool,
}

impl Comparison {
    pub(super) fn new(last: ClientSequence, mismatched: bool) -> Option<Self> {
        (last.0 > 0 || mismatched).then_some(Self { last: last.0, through: 0, mismatched })
    }
}

impl Clients {
    /// Writes the outstanding replies, and then a rejection. Returns whether there was room.
    fn reject_in_order(
        &mut self,
        channel: ChannelIndex,
        number: u64,
        rejection: Rejection,
        state: &State<impl Service>,
    ) -> bool {
        self.settle(channel, state);
        let command = ClientSequence(number);
        let mut header = AnswerHeader::new(AnswerKind::Rejected, command, Sequence(0));
        header.code = rejection.0.into();
        let answered = &mut self.ingress[channel.0 as usize].answered;
        let written = *answered == Some(ClientSequence(number - 1))
            && self.channels.answer(channel, header, &[]).is_ok();
        if written {
            *answered = Some(command);
        } else {
            self.note_unanswered(channel);
        }
        written
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Compares the commands in the request at the front of a channel. Returns false if the request is
    /// to be taken as usual, and true if it has been dealt with.
    #[cold]
    pub(crate) fn compare_resent(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        request: &RequestHeader,
    ) -> bool {
        let mut digests = [[0; 2]; RUN_COMMANDS_MAX];
        let Some(count) = self.digest_request(channel, request, &mut digests) else { return false };
        let ingress = &mut self.clients.ingress[channel.0 as usize];
        let (session, first) = (ingress.session, request.client_sequence.get());
        let Some(mut comparison) = ingress.comparison else { return false };
        if ingress.answered.is_none() {
            comparison.through = first.saturating_sub(1);
            ingress.answered = Some(ClientSequence(comparison.through));
        }
        if first.saturating_sub(1) > comparison.through {
            self.clients.notify(
                channel,
                AnswerKind::Gap,
                ClientSequence(first),
                &mut self.counters,
            );
            self.consume_request(now, channel);
            return true;
        }
        for (number, &digest) in (first..=u64::MAX).zip(&digests[..count]) {
            if number <= comparison.through {
                continue;
            }
            let applied = self.state.sessions().digest_of(session, ClientSequence(number));
            let rejection = if number <= comparison.last {
                applied
                    .filter(|applied| {
                        !digest.contains(applied) && !self.planted(Mutant::ReplyUncompared)
                    })
                    .map(|_| Rejection::COMMAND_MISMATCH)
            } else if comparison.mismatched {
                Some(Rejection::AFTER_MISMATCH)
            } else {
                break;
            };
            if let Some(rejection) = rejection {
                comparison.mismatched = true;
                self.clients.ingress[channel.0 as usize].comparison = Some(comparison);
                if !self.clients.reject_in_order(channel, number, rejection, &self.state) {
                    // The request stays. The client's next datagram makes the channel ready again.
                    return true;
                }
            }
            comparison.through = number;
        }
        let continues = comparison.mismatched || comparison.through < comparison.last;
        self.clients.ingress[channel.0 as usize].comparison = continues.then_some(comparison);
        self.clients.settle(channel, &self.state);
        if comparison.mismatched {
            self.consume_request(now, channel);
        }
        comparison.mismatched
    }

    /// Stores the digests of a request's commands, and returns their number. Returns `None` for any
    /// other request, and for a malformed run.
    pub(crate) fn digest_request(
        &mut self,
        channel: ChannelIndex,
        request: &RequestHeader,
        digests: &mut [[u32; 2]; RUN_COMMANDS_MAX],
    ) -> Option<usize> {
        let payload = self.clients.channels.front_payload(channel, &self.network.lent(), request);
        let kind = match request.decode() {
            Request::Command => Kind::Command,
            Request::Batch => Kind::CommandBatch,
            Request::Packed if self.is_valid_run(channel, request) => {
                for (digest, command) in digests.iter_mut().zip(Commands::new(request, payload)) {
                    *digest =
                        possible_digests(Kind::Command, self.clients.resent.contiguous(command));
                }
                return Some(request.run_commands() as usize);
            }
            _ => return None,
        };
        digests[0] = possible_digests(kind, self.clients.resent.contiguous(payload));
        Some(1)
    }

    /// Takes a request for all stored replies, which must precede the channel's commands. Returns
    /// false if the log has no room to close the session of a client that breaks this rule.
    #[cold]
    pub(crate) fn take_recall(&mut self, now: Now, channel: ChannelIndex) -> bool {
        let ingress = &mut self.clients.ingress[channel.0 as usize];
        if ingress.answered.is_some() {
            return self.close_session(now, channel, CloseReason::Protocol);
        }
        if let Some(info) = self.state.sessions().info(ingress.session) {
            // The client waits for an answer to the last command, even if an expiry has taken its reply.
            let before_last = ClientSequence(info.last.0.saturating_sub(1));
            ingress.answered = Some(info.forgotten_through.min(before_last));
            ingress.comparison = None;
            self.clients.settle(channel, &self.state);
        }
        self.consume_request(now, channel);
        true
    }
}
