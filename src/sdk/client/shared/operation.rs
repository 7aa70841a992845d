//! What a shared client can be asked to do, and how the result gets back to the caller.

use std::sync::Arc;

use super::pending::ClientError;
use crate::client::exit::{self, Unread};
use crate::client::stop::StopCause;
use quorate_base::types::{ClientSequence, Sequence};
use quorate_client::{Lag, Obstacle, Outcome, ReadConsistency, Refusal, SessionTicket, Takeover};
use quorate_machine::service::Rejection;

/// A request for [`Client::submit`](super::Client::submit) or [`Client::request`](super::Client::request).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Operation {
    /// Ends when the session is open. For a named session, the result has [`Response::takeover`].
    Open,
    /// A command.
    Command(Vec<u8>),
    /// Commands that are applied atomically. `batch_items` splits the reply.
    Batch(Vec<Vec<u8>>),
    /// A linearizable read.
    Query(Vec<u8>),
    /// A read of one node's own state.
    LocalQuery(Vec<u8>, ReadConsistency),
    /// See [`Client::ticket`](super::Client::ticket). The reply is the ticket's text.
    Ticket,
    /// See [`Client::close`](super::Client::close).
    Close,
    /// Ends when the queue has room: see [`Client::has_room`](super::Client::has_room). It takes no
    /// room itself, and opens no session.
    Room,
    /// See [`Client::schema`](super::Client::schema). The reply is a node's answer to
    /// [`Schema::QUERY`](quorate_machine::typed::Schema::QUERY), and is empty if the service has no schema.
    Schema,
    /// See [`Client::take_over`](super::Client::take_over). It must be the first request of a client
    /// that is not connected. The result is in [`Response::takeover`].
    TakeOver(SessionTicket),
    /// See [`Client::end_session`](super::Client::end_session).
    EndSession,
}

impl Operation {
    pub(super) fn is_command(&self) -> bool {
        matches!(self, Self::Command(_) | Self::Batch(_))
    }

    /// Whether a client that has stopped for `cause` refuses it.
    pub(super) fn is_stopped_by(&self, cause: StopCause) -> bool {
        self.is_command()
            || !(cause.keeps_session() || matches!(self, Self::Close | Self::EndSession))
    }

    /// The memory that it occupies while it is queued, roughly.
    pub(super) fn bytes(&self) -> usize {
        256 + match self {
            Self::Command(bytes) | Self::Query(bytes) | Self::LocalQuery(bytes, _) => bytes.len(),
            Self::Batch(commands) => {
                commands.iter().map(|bytes| size_of::<Vec<u8>>() + bytes.len()).sum()
            }
            Self::Open
            | Self::Ticket
            | Self::Close
            | Self::EndSession
            | Self::Room
            | Self::Schema
            | Self::TakeOver(_) => 0,
        }
    }
}

/// The result of a successful [`Operation`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct Response {
    /// The service's reply.
    pub bytes: Vec<u8>,
    /// The command's log entry, or the last entry that a local read reflects.
    pub sequence: Sequence,
    /// The progress of the node that answered a local read.
    pub lag: Option<Box<Lag>>,
    /// The command's number in its session.
    pub number: Option<ClientSequence>,
    /// The result of [`Operation::TakeOver`].
    pub takeover: Option<Box<Takeover>>,
}

pub(super) type Ended = Result<Response, ClientError>;

impl Response {
    pub(super) fn of(outcome: Outcome, sequence: Sequence, bytes: Vec<u8>) -> Ended {
        match outcome {
            Outcome::Applied => Ok(Self { bytes, sequence, ..Self::default() }),
            // A service's rejection with one of these codes would have a log entry.
            Outcome::Rejected { code }
                if (code, sequence.0) == (Rejection::COMMAND_MISMATCH.0, 0) =>
            {
                Err(ClientError::NumberReused)
            }
            Outcome::Rejected { code }
                if (code, sequence.0) == (Rejection::AFTER_MISMATCH.0, 0) =>
            {
                Err(ClientError::Stopped(StopCause::NumberReused))
            }
            Outcome::Rejected { code } if code == Rejection::AFTER_REJECTION.0 => {
                Err(ClientError::Stopped(StopCause::CommandNotSent))
            }
            Outcome::Rejected { code } => Err(ClientError::Rejected(Rejection(code), bytes)),
            Outcome::TooLong => Err(ClientError::NotSent("it exceeds the size limit".to_owned())),
            Outcome::Forgotten | Outcome::Unknown => Err(ClientError::Unknown),
        }
    }
}

/// The end of an [`Operation`]. If it is a command that may not have reached the service, and the
/// result is never read, the library warns on standard error.
#[derive(Debug)]
pub struct Completion {
    result: Ended,
    failure: Option<Unread>,
    number: Option<ClientSequence>,
    obstacle: Option<Obstacle>,
    refusal: Option<Refusal>,
}

impl Completion {
    /// Returns the command's number in its session, whatever its result. It is `None` if the command
    /// was not sent.
    pub fn number(&self) -> Option<ClientSequence> {
        self.number
    }

    /// As [`Pending::obstacle`](super::Pending::obstacle).
    pub fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle
    }

    /// As [`Pending::refusal`](super::Pending::refusal).
    pub fn refusal(&self) -> Option<Refusal> {
        self.refusal
    }

    /// Reads the result.
    pub fn result(&self) -> &Result<Response, ClientError> {
        self.failure.iter().for_each(Unread::mark_read);
        &self.result
    }

    /// Returns the result without counting it as read, for code that only passes it on.
    pub fn peek(&self) -> &Result<Response, ClientError> {
        &self.result
    }

    pub(super) fn into_result(self) -> Ended {
        self.failure.iter().for_each(Unread::mark_read);
        self.result
    }
}

/// Receives the results of [`Client::submit`](super::Client::submit).
pub trait Collector: Send + Sync {
    /// Takes one result. It runs on the client's thread or inside `submit`, and must not block.
    fn collect(&self, token: u64, completion: Completion);
}

pub(super) enum Recipient {
    Pending(oneshot::Sender<Completion>),
    Collector(Arc<dyn Collector>, u64),
}

/// Delivers exactly one result. Dropping it means that the outcome is unknown.
pub(super) struct Responder {
    recipient: Option<Recipient>,
    is_command: bool,
    /// Set when a command is sent.
    pub(super) number: Option<ClientSequence>,
    pub(super) obstacle: Option<Obstacle>,
    /// Set when the carrier refuses the request for good.
    pub(super) refusal: Option<Refusal>,
}

impl Responder {
    pub(super) fn new(operation: &Operation, recipient: Recipient) -> Self {
        let is_command = operation.is_command();
        if is_command {
            exit::accepted();
        }
        Self { recipient: Some(recipient), is_command, number: None, obstacle: None, refusal: None }
    }

    pub(super) fn end(mut self, result: Ended) {
        self.deliver(result);
    }

    pub(super) fn not_sent(self, reason: impl std::fmt::Display) {
        self.end(Err(ClientError::NotSent(reason.to_string())));
    }

    /// Notes why the nodes give this request no session.
    pub(super) fn with_obstacle(mut self, obstacle: Option<Obstacle>) -> Self {
        self.obstacle = obstacle;
        self
    }

    fn deliver(&mut self, mut result: Ended) {
        let Some(recipient) = self.recipient.take() else { return };
        let mut failure = None;
        if self.is_command {
            let has_arrived = matches!(
                result,
                Ok(_)
                    | Err(ClientError::Rejected(..)
                        | ClientError::Undecodable(_)
                        | ClientError::AppliedEarlier(_))
            );
            failure = (!has_arrived).then(Unread::new);
            exit::ended(1);
        }
        if let Ok(response) = &mut result {
            response.number = self.number;
        }
        let completion = Completion {
            result,
            failure,
            number: self.number,
            obstacle: self.obstacle,
            refusal: self.refusal,
        };
        match recipient {
            Recipient::Pending(sender) => drop(sender.send(completion)),
            Recipient::Collector(collector, token) => collector.collect(token, completion),
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.deliver(Err(ClientError::Unknown));
    }
}
