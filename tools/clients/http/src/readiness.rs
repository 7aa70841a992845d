//! Whether the cluster can take this gateway's commands.

use std::sync::Mutex;
use std::time::Duration;

use quorate_machine::service::schema::KEYS_QUERY;
use tokio::time::Instant;

use crate::gateway::Gateway;
use crate::lock;
use crate::problem::{Kind, Problem};
use crate::single::SharedSession;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);
/// An election of ordinary length does not take every gateway out of service.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// After this, a command must find out whether the disks are still full.
const NO_SPACE_MEMORY: Duration = Duration::from_secs(15);

static NO_SPACE_AT: Mutex<Option<Instant>> = Mutex::new(None);

/// Notes that the leader has refused a request for lack of disk space.
pub fn note_no_space() {
    *lock(&NO_SPACE_AT) = Some(Instant::now());
}

#[derive(Default)]
pub struct Readiness {
    /// A session of its own, so that no caller's backlog delays the probe.
    probe: tokio::sync::Mutex<Option<SharedSession>>,
    answered_at: Mutex<Option<Instant>>,
}

impl Readiness {
    pub async fn check(&self, gateway: &Gateway) -> Result<(), Problem> {
        gateway.schemas.check_ready()?;
        if lock(&NO_SPACE_AT).is_some_and(|at| at.elapsed() < NO_SPACE_MEMORY) {
            return Err(Kind::Unavailable.because("the cluster lacks disk space"));
        }
        let has_answered = |within| lock(&self.answered_at).is_some_and(|at| at.elapsed() < within);
        let deadline = Instant::now() + PROBE_TIMEOUT;
        let mut probe = self.probe.lock().await;
        if !has_answered(PROBE_INTERVAL)
            && Instant::now() < deadline
            && is_led(gateway, &mut probe, deadline).await
        {
            *lock(&self.answered_at) = Some(Instant::now());
        }
        let is_led = has_answered(LEADERLESS_MAX);
        is_led.then_some(()).ok_or_else(|| Kind::Unavailable.because("no leader answers"))
    }

    pub fn close_if_idle(&self, idle: Duration) {
        if let Ok(Some(session)) = self.probe.try_lock().as_deref() {
            session.close_if_idle(idle);
        }
    }
}

/// Asks under any identity's credential. A refusal of that credential is the leader's answer too.
async fn is_led(gateway: &Gateway, probe: &mut Option<SharedSession>, deadline: Instant) -> bool {
    if probe.is_none() {
        let identity = gateway.directory.identities().pop();
        *probe = identity.map(|it| SharedSession::new(it.config.clone(), it.channel.clone()));
    }
    let Some(session) = probe else { return true };
    let Err(problem) = session.query(KEYS_QUERY, deadline).await else { return true };
    // Its credential may be gone, or the leader may be far away.
    let is_refused = problem.kind != Kind::Unavailable;
    if is_refused || !session.is_usable() {
        *probe = None;
    }
    is_refused
}
