//! Blocking commands and queries, one at a time, through the engine's own session.

use std::sync::PoisonError;
use std::time::Duration;

use super::Engine;
use crate::client::{Client, ClientState, Outcome, Refusal, Request};
use crate::runtime::client::session::{ConnectError, HostClient};
use crate::runtime::environment::{Environment, LiveNetwork};
use crate::types::{Nanos, Sequence};

/// A session that was not used for so long is not used again, ns: the group may be about to close it.
const STALE_NS: u64 = 5 * Nanos::SECOND;
/// Longest wait for the end of the engine's own session, ns.
const CLOSE_NS: u64 = Nanos::SECOND;

/// The result of an applied command or an answered query.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Executed {
    /// The sequence number of the command's log entry; 0 for a query.
    pub sequence: Sequence,
    /// The service's reply.
    pub reply: Vec<u8>,
}

/// Why a command or query returned no reply.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExecuteError {
    /// No session could be opened. Nothing was sent.
    #[error("{0}")]
    Connect(#[source] ConnectError),
    /// The client refused the request. Nothing was sent.
    #[error("not sent: {0}")]
    Refused(#[source] Refusal),
    /// The service or the engine rejected the request. The state did not change.
    #[error("log entry {sequence} was {}", crate::service::Rejection(*.code).explain(&[]))]
    Rejected {
        /// A code chosen by the service, or an engine code (0xFF00 and above).
        code: u16,
        /// The sequence number of the rejected log entry.
        sequence: Sequence,
    },
    /// The command was processed earlier, but the group no longer stores its reply.
    #[error("the command was processed earlier, but its reply is no longer stored")]
    Forgotten,
    /// The command exceeds a size limit that was lowered during the session. It was not applied.
    #[error("the command exceeds the group's current size limit and was not applied")]
    TooLong,
    /// No reply arrived before the timeout. The command may or may not have been applied.
    #[error("timed out waiting for the reply; the command may have been applied")]
    Unknown,
}

/// The engine's own client.
#[derive(Debug)]
pub(super) struct OwnClient<N> {
    client: HostClient<N>,
    used: Nanos,
}

impl<N: LiveNetwork> OwnClient<N> {
    /// Ends the session in order.
    pub(super) fn close(mut self) {
        self.client.close(CLOSE_NS);
    }

    fn is_usable(&self) -> bool {
        let stale = self.client.now().since(self.used) >= STALE_NS;
        !stale && !matches!(self.client.client.state(), ClientState::Closed(_))
    }

    /// Sends what `send` sends, as soon as the client takes it.
    fn send(
        &mut self,
        deadline: Nanos,
        mut send: impl FnMut(&mut Client<N>) -> Result<Request, Refusal>,
    ) -> Result<Request, Refusal> {
        loop {
            match send(&mut self.client.client) {
                Ok(request) => return Ok(request),
                Err(refusal @ (Refusal::TooLong { .. } | Refusal::Closed)) => return Err(refusal),
                Err(refusal) if self.client.now() >= deadline => return Err(refusal),
                Err(_) => self.client.turn_within(Nanos::MILLISECOND, |_| {}),
            };
        }
    }

    /// Waits for the answer to `request`.
    fn wait(&mut self, deadline: Nanos, request: Request) -> (Outcome, Executed) {
        let mut found = None;
        loop {
            let mut take = |answer: crate::client::Answer<'_>| {
                if answer.request == request {
                    let (sequence, reply) = (answer.sequence, answer.reply.to_vec());
                    found = Some((answer.outcome, Executed { sequence, reply }));
                }
            };
            let now = self.client.now();
            if now < deadline {
                self.client.turn_within(deadline.since(now).min(Nanos::SECOND), &mut take);
            } else {
                // Ends everything unanswered as unknown, and this with it.
                self.client.client.give_up(&mut take);
            }
            self.used = self.client.now();
            if let Some(found) = found.take() {
                return found;
            }
        }
    }
}

impl<E: Environment> Engine<E> {
    pub(super) fn ask(
        &self,
        timeout: Duration,
        send: impl FnMut(&mut Client<E::Network>) -> Result<Request, Refusal>,
    ) -> Result<Executed, ExecuteError> {
        let timeout_ns = u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX / 2);
        let mut slot = self.asker.lock().unwrap_or_else(PoisonError::into_inner);
        // Taken out: what does not come back whole is made anew for the next question.
        let mut asker = if let Some(asker) = slot.take().filter(OwnClient::is_usable) {
            asker
        } else {
            let client = self.client_within("engine", timeout_ns);
            let client = client.map_err(ExecuteError::Connect)?;
            let used = client.now();
            OwnClient { client, used }
        };
        let deadline = asker.client.now().plus(timeout_ns);
        let request = match asker.send(deadline, send) {
            Ok(request) => request,
            Err(refusal) => {
                *slot = Some(asker);
                return Err(ExecuteError::Refused(refusal));
            }
        };
        let (outcome, executed) = asker.wait(deadline, request);
        *slot = Some(asker);
        match outcome {
            Outcome::Applied => Ok(executed),
            Outcome::Rejected { code } => {
                Err(ExecuteError::Rejected { code, sequence: executed.sequence })
            }
            Outcome::Forgotten => Err(ExecuteError::Forgotten),
            Outcome::TooLong => Err(ExecuteError::TooLong),
            Outcome::Unknown => Err(ExecuteError::Unknown),
        }
    }
}
