//! Commands with a key instead of a number, and queries. An identity has one session for each kind.

use std::sync::Mutex;
use std::time::Duration;

use quorate_base::types::Timestamp;
use quorate_machine::service::Rejection;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::shared::{Client, Operation, Pending, SharedGateway};
use tokio::time::Instant;

use crate::attempts::{Attempts, Failure, Verdict, decide, unknown_outcome};
use crate::lock;
use crate::problem::{Kind, Problem};

pub struct SharedSession {
    config: ClientConfig,
    channel: SharedGateway,
    /// With the time of its last use. When its session ends, its next request opens another.
    client: Mutex<Option<(Client, Instant)>>,
}

impl SharedSession {
    pub fn new(config: ClientConfig, channel: SharedGateway) -> Self {
        Self { config, channel, client: Mutex::default() }
    }

    pub fn client(&self) -> Client {
        let mut slot = lock(&self.client);
        let usable = slot.take().map(|(client, _)| client).filter(|it| it.stop_cause().is_none());
        let client = usable.unwrap_or_else(|| self.channel.unconnected(self.config.clone()));
        *slot = Some((client.clone(), Instant::now()));
        client
    }

    pub fn is_open(&self) -> bool {
        lock(&self.client).is_some()
    }

    /// Whether its credential can still be read.
    pub fn is_usable(&self) -> bool {
        self.config.credential().is_ok()
    }

    pub fn close_if_idle(&self, idle: Duration) {
        lock(&self.client).take_if(|(_, used_at)| used_at.elapsed() >= idle);
    }

    /// Starts to close the session, if one may be open.
    pub fn close(&self) -> Option<Pending<()>> {
        lock(&self.client).take().map(|(client, _)| client.close())
    }

    pub async fn command(
        &self,
        command: &[u8],
        key: Option<&[u8]>,
        expires: Option<Timestamp>,
        deadline: Instant,
    ) -> Result<Verdict, Problem> {
        let mut attempts = Attempts::new(deadline);
        loop {
            let client = self.client();
            let client = expires.map(|time| client.with_deadline(time)).unwrap_or(client);
            let client = key.map(|key| client.with_key(key)).unwrap_or(client);
            match decide(&client, Operation::Command(command.to_vec()), deadline).await {
                // The engine has applied nothing, and the key is still unused.
                Ok(Verdict::Rejected(code, payload)) if key.is_some() && is_transient(code) => {
                    attempts.note(Kind::Limit.because(code.explain(&payload)).into())?;
                }
                Ok(verdict) => return Ok(verdict),
                // Another attempt would be another command.
                Err(Failure::Unknown) if key.is_none() => {
                    return Err(unknown_outcome().with("action", "reconcile"));
                }
                Err(failure) => attempts.note(failure)?,
            }
        }
    }

    pub async fn query(&self, query: &[u8], deadline: Instant) -> Result<Verdict, Problem> {
        let mut attempts = Attempts::new(deadline);
        loop {
            match decide(&self.client(), Operation::Query(query.to_vec()), deadline).await {
                Ok(verdict) => return Ok(verdict),
                Err(failure) => attempts.note(failure.harmless())?,
            }
        }
    }
}

fn is_transient(code: Rejection) -> bool {
    matches!(
        code,
        Rejection::KEYS_FULL
            | Rejection::REPLY_SPACE
            | Rejection::EVENTS_FULL
            | Rejection::TIMERS_FULL
            | Rejection::TOO_MANY_PANICS
    )
}
