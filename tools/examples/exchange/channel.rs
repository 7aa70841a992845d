//! The OUCH gateway's one channel to the group, which carries a session for each trader.
//!
//! A connection's thread transmits its own requests, so no order waits for another thread to wake.
//! Whoever polls takes the replies of all sessions. Nobody waits while holding the lock.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use quorate::Outcome;
use quorate::client::raw::UdpGateway;
use quorate::client::{
    Answer, ClientConfig, Credential, Obstacle, Refusal, SessionEvent, SessionKey, SessionOptions,
    deadline_after,
};
use quorate::service::Rejection;
use quorate::typed::{MACHINE_ERROR, Message};
use quorate::types::Timestamp;

use crate::market::ouch::{Request, Terms};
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

impl Shared {
    fn progress(&mut self, key: SessionKey) -> &mut Progress {
        self.sessions.entry(key).or_default()
    }

    /// Queues a command. Returns false if the session cannot take it now.
    fn send(
        &mut self,
        key: SessionKey,
        command: &[u8],
        deadline: Option<Timestamp>,
        fallback: Option<Request>,
    ) -> bool {
        let is_queued = self.host.gateway.send_before(key, command, deadline).is_ok();
        if is_queued {
            self.progress(key).fallbacks.push_back(fallback);
        }
        is_queued
    }

    /// Queues the fallbacks that are due, and returns how many found no room.
    fn send_fallbacks(&mut self, key: SessionKey) -> Result<usize> {
        while let Some(&request) = self.progress(key).due.front() {
            let mut encoded = Vec::new();
            Command::Ouch(request).encode(&mut encoded)?;
            if !self.send(key, &encoded, None, None) {
                break;
            }
            self.progress(key).due.pop_front();
        }
        Ok(self.progress(key).due.len())
    }
}

#[derive(Default)]
struct Progress {
    has_answer: bool,
    failure: Option<Failure>,
    /// For each unanswered command, oldest first: the request to send if it expires.
    fallbacks: VecDeque<Option<Request>>,
    /// The fallbacks of expired orders, until there is room to send them.
    due: VecDeque<Request>,
}

impl Progress {
    fn hear(&mut self, answer: &Answer<'_>) -> Result {
        let has_expired = answer.outcome == Outcome::Rejected { code: Rejection::EXPIRED.0 };
        match self.fallbacks.pop_front().flatten() {
            Some(fallback) if has_expired => {
                self.due.push_back(fallback);
                Ok(())
            }
            _ => check(answer),
        }
    }
}

/// The service never sees an expired order, but only the service can number a report. So the gateway
/// then sends the order without shares, which gets a rejection and uses up the token.
///
/// Other requests have no deadline, because dropping them would leave an unwanted order in the book.
fn fallback_of(command: &Command) -> Option<Request> {
    let &Command::Ouch(Request::Enter { terms, conditions, customer }) = command else {
        return None;
    };
    Some(Request::Enter { terms: Terms { shares: 0, ..terms }, conditions, customer })
}

impl Channel {
    pub(crate) fn new(config: &ClientConfig) -> Result<Self> {
        let host = config.polled_client()?.into_gateway();
        Ok(Self(Mutex::new(Shared { host, sessions: HashMap::new() })))
    }

    pub(crate) fn open(
        &self,
        credential: &Credential,
        max_age: Option<Duration>,
    ) -> Result<Orders<'_>> {
        let mut shared = self.lock();
        let key = shared.host.open_as(SessionOptions::default(), credential)?;
        shared.sessions.insert(key, Progress::default());
        Ok(Orders { channel: self, key, max_age, encoded: Vec::new(), waiting_since: None })
    }

    /// Transmits, takes replies, and keeps all sessions alive.
    pub(crate) fn poll(&self) {
        let Shared { host, sessions } = &mut *self.lock();
        host.poll(|key, event| {
            let Some(progress) = sessions.get_mut(&key) else { return };
            let result = match event {
                SessionEvent::Answer(answer) => progress.hear(&answer),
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
    /// The age at which a new order expires.
    max_age: Option<Duration>,
    encoded: Vec<u8>,
    /// Since when a reply has been due, and none has arrived.
    waiting_since: Option<Instant>,
}

impl Orders<'_> {
    /// Queues a command, and waits while too many are in flight or the group has no leader.
    pub(crate) fn send(&mut self, command: &Command) -> Result {
        self.encoded.clear();
        command.encode(&mut self.encoded)?;
        let fallback = fallback_of(command);
        // It is fixed here, so the wait for room counts.
        let deadline = fallback.and(self.max_age).map(deadline_after);
        loop {
            self.waiting_since.get_or_insert_with(Instant::now);
            let mut shared = self.channel.lock();
            if shared.send_fallbacks(self.key)? == 0
                && shared.send(self.key, &self.encoded, deadline, fallback)
            {
                return Ok(());
            }
            drop(shared);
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
        let mut shared = self.channel.lock();
        let unsent = shared.send_fallbacks(self.key)?;
        let Shared { host, sessions } = &mut *shared;
        let progress = sessions.entry(self.key).or_default();
        let unanswered = host.gateway.unanswered(self.key) + unsent;
        if std::mem::take(&mut progress.has_answer) {
            self.waiting_since = (unanswered > 0).then(Instant::now);
        } else if self.waiting_since.is_some_and(|since| since.elapsed() > GROUP_TIMEOUT) {
            let silence = || format!("the group has not answered for {GROUP_TIMEOUT:?}");
            return Err(host.diagnosis().unwrap_or_else(silence).into());
        }
        progress.failure.take().map_or(Ok(unanswered), Err)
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
