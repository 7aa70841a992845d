//! The OUCH gateway's one channel to the group, which carries a session for each trader.
//!
//! A connection's thread transmits its own requests, so no order waits for another thread to wake.
//! Whoever polls takes the replies of all sessions. Nobody waits while holding the lock.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use quorate::Outcome;
use quorate::client::{
    Answer, ClientConfig, Credential, Obstacle, Refusal, SessionEvent, SessionKey, SessionOptions,
    UdpGateway,
};
use quorate::typed::{MACHINE_ERROR, Message};

use crate::market::{Command, Error};
use crate::{Failure, Result};

/// How long a request may wait for the group before the trader is disconnected.
const GROUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Between the polls of a thread that cannot go on without a reply.
const PAUSE: Duration = Duration::from_micros(200);

#[derive(Debug, thiserror::Error)]
#[error("{}", Obstacle::BadCredential)]
pub(crate) struct BadCredential;

pub(crate) struct Channel(Mutex<Shared>);

struct Shared {
    host: UdpGateway,
    sessions: HashMap<SessionKey, Progress>,
}

#[derive(Default)]
struct Progress {
    has_answer: bool,
    failure: Option<Failure>,
}

impl Channel {
    pub(crate) fn new(config: &ClientConfig) -> Result<Self> {
        let host = config.polled_client()?.into_gateway();
        Ok(Self(Mutex::new(Shared { host, sessions: HashMap::new() })))
    }

    pub(crate) fn open(&self, credential: &Credential) -> Result<Orders<'_>> {
        let mut shared = self.lock();
        let key = shared.host.open_as(SessionOptions::default(), credential)?;
        shared.sessions.insert(key, Progress::default());
        Ok(Orders { channel: self, key, encoded: Vec::new(), waiting_since: None })
    }

    /// Transmits, takes replies, and keeps all sessions alive.
    pub(crate) fn poll(&self) {
        let Shared { host, sessions } = &mut *self.lock();
        host.poll(|key, event| {
            let Some(progress) = sessions.get_mut(&key) else { return };
            let result = match event {
                SessionEvent::Answer(answer) => check(&answer),
                SessionEvent::Refused(Obstacle::BadCredential) => Err(BadCredential.into()),
                SessionEvent::Refused(obstacle) => Err(obstacle.to_string().into()),
                SessionEvent::Closed(_) => Err(Refusal::Closed.into()),
                _ => Ok(()),
            };
            progress.has_answer = true;
            progress.failure = progress.failure.take().or(result.err());
        });
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().expect("no thread panics with the lock")
    }
}

/// A reply carries nothing for the trader unless it is an error.
pub(crate) fn check(answer: &Answer<'_>) -> Result {
    match (answer.outcome, Error::decode(answer.reply)) {
        (Outcome::Applied, _) => Ok(()),
        (Outcome::Rejected { code }, Some(error)) if code == MACHINE_ERROR.0 => {
            Err(format!("the exchange refused a request: {error:?}").into())
        }
        (outcome, _) => Err(format!("the outcome of a request is: {outcome}").into()),
    }
}

/// A trader's session. It resends through failovers, and any failure ends it for good, so no
/// request can overtake an earlier one.
pub(crate) struct Orders<'a> {
    channel: &'a Channel,
    key: SessionKey,
    encoded: Vec<u8>,
    /// Since when a reply has been due, and none has arrived.
    waiting_since: Option<Instant>,
}

impl Orders<'_> {
    /// Queues a command, and waits while too many are in flight or the group has no leader.
    pub(crate) fn send(&mut self, command: &Command) -> Result {
        self.encoded.clear();
        command.encode(&mut self.encoded)?;
        loop {
            self.waiting_since.get_or_insert_with(Instant::now);
            if self.channel.lock().host.gateway.send(self.key, &self.encoded).is_ok() {
                return Ok(());
            }
            self.poll()?;
            thread::sleep(PAUSE);
        }
    }

    /// Polls until every command is answered.
    pub(crate) fn wait(&mut self) -> Result {
        while self.poll()? > 0 {
            thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Polls the channel once, and returns the number of this session's unanswered commands.
    pub(crate) fn poll(&mut self) -> Result<usize> {
        self.channel.poll();
        let Shared { host, sessions } = &mut *self.channel.lock();
        let progress = sessions.get_mut(&self.key).map(std::mem::take).unwrap_or_default();
        let unanswered = host.gateway.unanswered(self.key);
        if progress.has_answer {
            self.waiting_since = (unanswered > 0).then(Instant::now);
        } else if self.waiting_since.is_some_and(|since| since.elapsed() > GROUP_TIMEOUT) {
            let silence = || format!("the group has not answered for {GROUP_TIMEOUT:?}");
            return Err(host.diagnosis().unwrap_or_else(silence).into());
        }
        progress.failure.map_or(Ok(unanswered), Err)
    }
}

impl Drop for Orders<'_> {
    fn drop(&mut self) {
        let Shared { host, sessions } = &mut *self.channel.lock();
        sessions.remove(&self.key);
        // Closing would go on resending requests for a trader who has left.
        if self.waiting_since.is_some() {
            host.gateway.abandon(self.key);
        } else {
            host.gateway.close(self.key);
        }
    }
}
