//! Blocking commands and queries, one at a time, through the engine's own session.

use std::sync::PoisonError;
use std::time::Duration;

use super::Engine;
use quorate_base::types::{Nanos, Sequence};
use quorate_client::{Client, ClientState, Outcome, Refusal, Request};
use quorate_sdk::client::session::{ConnectError, Executed, UdpClient};
use quorate_sdk::environment::{Environment, LiveNetwork};

/// A session that has been idle this long is replaced, because the cluster may be about to expire it.
const STALE_NS: u64 = 5 * Nanos::SECOND;
/// How long another node may take to receive the close of the engine's own session.
const CLOSE_NS: u64 = Nanos::SECOND;
/// How long this node may take to apply that close, and how often it is asked whether it still leads.
const APPLY_NS: u64 = 10 * Nanos::SECOND;
const LOOK_NS: u64 = 10 * Nanos::MILLISECOND;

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
    #[error("log entry {sequence} was {}", quorate_machine::service::Rejection(*.code).explain(&[]))]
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
    #[error("the command exceeds the cluster's current size limit and was not applied")]
    TooLong,
    /// No reply arrived before the timeout. The command may or may not have been applied.
    #[error("timed out waiting for the reply; the command may have been applied")]
    Unknown,
}

/// The engine's own client.
#[derive(Debug)]
pub(super) struct OwnClient<N> {
    client: UdpClient<N>,
    used: Nanos,
}

impl<N: LiveNetwork> OwnClient<N> {
    /// Closes the session. A leader that stops commits nothing more, so while this node `leads`,
    /// the close is awaited until it has been applied.
    pub(super) fn close(mut self, leads: impl Fn() -> bool) {
        if !leads() {
            return self.client.close(CLOSE_NS);
        }
        self.client.client.confirm_close();
        let deadline = self.client.now().plus(APPLY_NS);
        while !self.is_closed() && leads() && self.client.now() < deadline {
            self.client.close(LOOK_NS);
        }
    }

    fn is_closed(&self) -> bool {
        matches!(self.client.client.state(), ClientState::Closed(_))
    }

    fn is_usable(&self) -> bool {
        self.client.now().since(self.used) < STALE_NS && !self.is_closed()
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
        // The client leaves its slot, so that a panic cannot leave it there in the middle of a request.
        let mut asker = if let Some(asker) = slot.take().filter(OwnClient::is_usable) {
            asker
        } else {
            let client = self.client_within("engine", timeout_ns);
            let client = client.map_err(ExecuteError::Connect)?;
            let used = client.now();
            OwnClient { client, used }
        };
        let deadline = asker.client.now().plus(timeout_ns);
        let answer = asker.client.call(deadline, send);
        if answer == Ok(None) {
            // A later command must not queue behind one whose outcome is unknown.
            asker.client.client.give_up(|_| {});
        }
        if answer.is_ok() {
            asker.used = asker.client.now();
        }
        *slot = Some(asker);
        let (outcome, executed) =
            answer.map_err(ExecuteError::Refused)?.ok_or(ExecuteError::Unknown)?;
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
