//! A client's hold on its session: how it takes the session over, and learns that it has lost it.

use super::{Answer, Outcome, Request, SessionTicket};
use quorate_base::types::{ClientSequence, Sequence, SessionId};
use quorate_machine::service::Rejection;
use quorate_machine::service::hash::mix;
use quorate_transport::channel::claimant::{ClaimKind, Claimant, ID_BIT, SESSION_FENCED_ONLY};
use quorate_transport::channel::message::{REQUEST_RECALL, RequestHeader, RequestKind};
use quorate_transport::stream::datagram::FLAG_FENCED;

/// What the earlier clients of a session had achieved when it was taken over. None of their
/// commands can be applied any more.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Takeover {
    /// The number of the last command that the cluster applied or rejected, or 0 if there was none.
    /// The next command gets the following number. A name keeps this number when
    /// its session expires, until a client ends the session.
    pub last_applied: ClientSequence,
    /// The replies that the cluster still stores, in order and ending with that to `last_applied`.
    /// They include those that the previous client had not received. An expiry discards them,
    /// except a last rejection by the engine.
    pub replies: Vec<StoredReply>,
}

/// The result of a command that an earlier client of the session sent.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct StoredReply {
    /// The command's number in its session.
    pub number: ClientSequence,
    /// [`Outcome::Applied`] or [`Outcome::Rejected`].
    pub outcome: Outcome,
    /// The sequence number of the command's log entry.
    pub sequence: Sequence,
    /// The service's reply.
    pub reply: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Hold {
    id: u64,
    standing: ClaimKind,
    /// Only for a client that takes over. It is complete once `recalls` is false.
    takeover: Option<Takeover>,
    /// The client has yet to receive the stored replies.
    recalls: bool,
    pub(super) replaced: bool,
    /// See [`Claimant::is_strict`].
    pub(super) is_strict: bool,
    /// See [`Claimant::generation`].
    pub(super) generation: u32,
    pub(super) mismatch: Option<ClientSequence>,
}

impl Hold {
    /// `random` must differ between clients. `ticket` is `None` for a new session.
    pub(super) fn new(random: u64, ticket: Option<SessionTicket>) -> Self {
        Self {
            id: mix(random, ticket.map_or(0, |ticket| ticket.epoch)) | ID_BIT,
            standing: if ticket.is_some() { ClaimKind::Claims } else { ClaimKind::Unrecorded },
            takeover: None,
            recalls: false,
            replaced: false,
            is_strict: false,
            generation: 0,
            mismatch: None,
        }
    }

    /// Makes the client claim its session and ask for the stored replies, instead of resending commands.
    pub(super) fn take_over(&mut self) {
        (self.standing, self.recalls) = (ClaimKind::Claims, true);
    }

    pub(super) fn claimant(&self) -> Claimant {
        Claimant {
            id: self.id,
            standing: self.standing,
            mismatched: self.mismatch.is_some(),
            is_strict: self.is_strict,
            generation: self.generation,
        }
    }

    /// Whether the client has a ticket or a name, and has not been welcomed yet.
    pub(super) fn claims(&self) -> bool {
        self.standing == ClaimKind::Claims
    }

    /// Whether a leader has said that the log names this client.
    pub(super) fn is_fenced(&self) -> bool {
        self.standing == ClaimKind::Holds
    }

    #[inline(always)]
    pub(super) fn recalls(&self) -> bool {
        self.recalls
    }

    pub(super) fn takeover(&self) -> Option<&Takeover> {
        self.takeover.as_ref().filter(|_| !self.recalls)
    }

    /// The session id for a hello.
    pub(super) fn session_word(&self, session: SessionId) -> u64 {
        if self.claims() && self.recalls { session.0 | SESSION_FENCED_ONLY } else { session.0 }
    }

    /// Takes a welcome with these datagram flags. `last` is the session's last applied command.
    pub(super) fn on_welcome(&mut self, flags: u8, last: ClientSequence) {
        self.standing =
            if flags & FLAG_FENCED == 0 { ClaimKind::Unrecorded } else { ClaimKind::Holds };
        if self.recalls {
            self.takeover = Some(Takeover { last_applied: last, replies: Vec::new() });
            self.recalls = last.0 > 0;
        }
    }

    /// The request for the stored replies.
    pub(super) fn recall_request() -> RequestHeader {
        let header =
            RequestHeader::new(RequestKind::KeepAlive, ClientSequence(0), ClientSequence(0));
        let length = (size_of::<RequestHeader>() as u32).into();
        RequestHeader { length, kind: REQUEST_RECALL, ..header }
    }

    /// Keeps a stored reply, while the client [recalls](Self::recalls).
    #[cold]
    pub(super) fn on_recalled(&mut self, answer: Answer<'_>) {
        let Answer { request: Request::Command(number), outcome, sequence, reply } = answer else {
            return;
        };
        let Some(takeover) = &mut self.takeover else { return };
        if number <= takeover.last_applied
            && takeover.replies.last().is_none_or(|before| before.number < number)
        {
            if outcome != Outcome::Forgotten {
                takeover.replies.push(StoredReply {
                    number,
                    outcome,
                    sequence,
                    reply: reply.to_vec(),
                });
            }
            self.recalls = number < takeover.last_applied;
        }
    }

    /// Notes a mismatch. A service's rejection with the same code would have a log entry.
    #[inline(always)]
    pub(super) fn on_answer(&mut self, answer: &Answer<'_>) {
        if answer.sequence.0 == 0
            && answer.outcome == (Outcome::Rejected { code: Rejection::COMMAND_MISMATCH.0 })
            && let Request::Command(number) = answer.request
        {
            self.mismatch.get_or_insert(number);
        }
    }
}
