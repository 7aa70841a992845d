//! Appends a [record](quorate_base::frame::expiry) in place of commands that have missed their deadline.
//!
//! # Invariants
//!
//! * No command is appended after its deadline, by the leader's own clock. Cluster time will not do,
//!   because it stays ahead after a wrong clock has been corrected.
//! * A command that is in the log does not expire, however late it is resent.
//! * A client hears of an expiry only from the committed record. Until then, an earlier leader's copy
//!   of the command could still commit.

use zerocopy::IntoBytes;
use zerocopy::little_endian::U32;

use crate::clients::Ingress;
use crate::core::{Core, Now};
use quorate_base::frame::Kind;
use quorate_base::frame::expiry::ExpiryHead;
use quorate_base::frame::payload::CommandPrefix;
use quorate_base::limits::RUN_COMMANDS_MAX;
use quorate_base::mutants::Mutant;
use quorate_base::types::{ClientSequence, Sequence, Timestamp};
use quorate_journal::SegmentMemory;
use quorate_machine::service::{Rejection, Service};
use quorate_machine::session::Sessions;
use quorate_transport::channel::deadline::Deadline;
use quorate_transport::channel::message::{AnswerHeader, AnswerKind, RequestHeader};
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::network::Network;

impl Ingress {
    /// Takes the deadline of the channel's next request.
    #[inline(never)]
    pub(crate) fn note_deadline(&mut self, message: &RequestHeader) {
        // The deadline of the first dropped command says when to ask for it again.
        if !self.held.are_dropped() {
            self.deadline = Deadline::read(message);
        }
    }

    /// Whether the next command of the channel's session has missed its deadline.
    #[inline(always)]
    pub(super) fn is_late(&self, sessions: &Sessions, time: Timestamp) -> bool {
        self.deadline.is_set() && self.is_next_late(sessions, time)
    }

    #[inline(never)]
    fn is_next_late(&self, sessions: &Sessions, time: Timestamp) -> bool {
        let applied = sessions.info(self.session).map_or(0, |info| info.last.0);
        let next = ClientSequence(self.appended.0.max(applied) + 1);
        self.deadline.is_missed(next, time)
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Takes the deadline at the front of a channel.
    #[inline(never)]
    pub(super) fn take_deadline(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        message: &RequestHeader,
    ) {
        self.clients.ingress[channel.0 as usize].note_deadline(message);
        if self.planted(Mutant::ExpireResent) {
            self.expire_resent(now, channel, message.client_sequence());
        }
        self.consume_request(now, channel);
    }

    /// Records the expiry of up to `room` commands of the request at the front of a channel, from the
    /// admitted command `next` on. Returns their number, or `None` if there is no room for a refusal.
    #[inline(never)]
    pub(super) fn expire_front(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        next: &RequestHeader,
        room: u16,
    ) -> Option<usize> {
        let request = self.front_request(channel)?;
        let mut possible = [[0; 2]; RUN_COMMANDS_MAX];
        let total = self.digest_request(channel, &request, &mut possible)?;
        let known = (next.client_sequence.get() - request.client_sequence.get()) as usize;
        // The record must fit wherever the longest command does.
        let fitting = (self.settings.command_bytes_max / size_of::<U32>()).saturating_sub(4);
        let count = (total - known).min(room.into()).min(fitting.max(1));
        let mut digests = [U32::ZERO; RUN_COMMANDS_MAX];
        for (digest, [_, current]) in digests[..count].iter_mut().zip(&possible[known..]) {
            digest.set(*current);
        }

        let ingress = &self.clients.ingress[channel.0 as usize];
        let first = CommandPrefix {
            session: ingress.session.0.into(),
            client_sequence: next.client_sequence,
            received_through: next.received_through,
        };
        let head = ExpiryHead::new(first, ingress.deadline.time);
        let parts = [head.as_bytes(), digests[..count].as_bytes()];
        let time = self.cluster_time(now);
        let before = self.log.tail().sequence;
        if self.log.append(Kind::GroupSetting, self.fence.term, time, &parts).is_err() {
            let why = self.no_room();
            return self.drop_request(now, channel, next, why);
        }
        self.as_leader.admission.on_expiry_appended(before);
        self.clients.ingress[channel.0 as usize].appended =
            ClientSequence(next.client_sequence.get() + count as u64 - 1);
        if known + count == total {
            self.consume_request(now, channel);
        } else {
            self.clients.channels.put_back(channel);
        }
        Some(count)
    }

    /// A planted bug: the leader looks at the deadline before it looks for a duplicate.
    fn expire_resent(&mut self, now: Now, channel: ChannelIndex, command: ClientSequence) {
        let ingress = &self.clients.ingress[channel.0 as usize];
        if ingress.answered.is_none()
            && command <= ingress.appended
            && ingress.deadline.is_missed(command, now.time)
        {
            let mut header = AnswerHeader::new(AnswerKind::Rejected, command, Sequence(0));
            header.code = Rejection::EXPIRED.0.into();
            let _ = self.clients.channels.answer(channel, header, &[]);
        }
    }
}
