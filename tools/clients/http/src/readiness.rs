//! Whether the cluster can take this gateway's commands.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_client::Obstacle;
use quorate_machine::service::schema::{NO_SPACE_ANSWER, SPACE_QUERY};
use quorate_sdk::client::shared::{ClientError, Operation};
use tokio::time::Instant;

use crate::attempts::{Failure, until};
use crate::gateway::Gateway;
use crate::lock;
use crate::problem::{Kind, Problem};
use crate::single::SharedSession;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);
/// An election of ordinary length does not take every gateway out of service.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// A command that has waited this long may be waiting for disk space.
const COMMAND_PATIENCE: Duration = Duration::from_millis(500);

/// What a leader has said about its log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Log {
    Open,
    Full,
}

#[derive(Default)]
pub struct Readiness {
    /// A session of its own, so that no caller's backlog delays the probe.
    session: tokio::sync::Mutex<Option<SharedSession>>,
    answer: Mutex<Option<(Log, Instant)>>,
}

impl Readiness {
    pub async fn check(&self, gateway: &Gateway) -> Result<(), Problem> {
        gateway.schemas.check_ready()?;
        self.probe(gateway).await;
        self.check_space()?;
        let answer = self.answer_within(LEADERLESS_MAX);
        answer.map(drop).ok_or_else(|| Kind::Unavailable.because("no leader answers"))
    }

    /// Fails if the last probe has found the leader without disk space.
    pub fn check_space(&self) -> Result<(), Problem> {
        if self.answer_within(LEADERLESS_MAX) == Some(Log::Full) {
            return Err(Kind::Unavailable.because("the cluster lacks disk space"));
        }
        Ok(())
    }

    pub fn close_if_idle(&self, idle: Duration) {
        if let Ok(Some(session)) = self.session.try_lock().as_deref() {
            session.close_if_idle(idle);
        }
    }

    fn answer_within(&self, age_max: Duration) -> Option<Log> {
        lock(&self.answer).filter(|(_, at)| at.elapsed() < age_max).map(|(log, _)| log)
    }

    async fn probe(&self, gateway: &Gateway) {
        let deadline = Instant::now() + PROBE_TIMEOUT;
        let mut session = self.session.lock().await;
        if self.answer_within(PROBE_INTERVAL).is_none()
            && Instant::now() < deadline
            && let Some(log) = ask(gateway, &mut session, deadline).await
        {
            *lock(&self.answer) = Some((log, Instant::now()));
        }
    }
}

/// Probes while commands are stuck or refused, so that the gateway does not depend on a caller of `/readyz`.
pub async fn watch_space(gateway: Arc<Gateway>) {
    loop {
        tokio::time::sleep(COMMAND_PATIENCE).await;
        if gateway.commands.is_waiting(COMMAND_PATIENCE) || gateway.readiness.check_space().is_err()
        {
            gateway.readiness.probe(&gateway).await;
        }
    }
}

/// Asks under any identity's credential. A refusal of that credential is the leader's answer too.
async fn ask(
    gateway: &Gateway,
    slot: &mut Option<SharedSession>,
    deadline: Instant,
) -> Option<Log> {
    if slot.is_none() {
        let identity = gateway.directory.identities().pop();
        *slot = identity.map(|it| SharedSession::new(it.config.clone(), it.channel.clone()));
    }
    let Some(session) = slot else { return Some(Log::Open) };
    let query = Operation::Query(SPACE_QUERY.to_vec());
    let mut pending = until(&session.client(), deadline).request(query);
    let error = match (&mut pending).await {
        Ok(response) if response.bytes == NO_SPACE_ANSWER => return Some(Log::Full),
        Ok(_) | Err(ClientError::Rejected(..)) => return Some(Log::Open),
        // The log has no room for the probe's session.
        Err(_) if pending.obstacle() == Some(Obstacle::NoSpace) => return Some(Log::Full),
        Err(error) => error,
    };
    // Its credential may be gone, or the leader may be far away.
    let failure = Failure::of(&error, pending.obstacle(), pending.refusal());
    let is_refused = matches!(failure, Failure::Final(_));
    if is_refused || !session.is_usable() {
        *slot = None;
    }
    is_refused.then_some(Log::Open)
}
