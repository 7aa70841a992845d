//! What the generator sends through: a session of the cluster, or a connection to a gateway.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_base::frame::payload::batch_items;
use quorate_base::types::{Nanos, Timestamp};
use quorate_client::{ClientState, Outcome, Refusal};
use quorate_io::clock::SystemClock;
use quorate_machine::service::Rejection;
use quorate_sdk::client::deadline::deadline_after;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::session::{ConnectError, UdpClient};

use crate::bench::tail::Sender;
use crate::codec::Codec;
use crate::failure::Failure;

/// How often to check for a signal while connecting.
const CONNECT_STEP_NS: u64 = 100 * Nanos::MILLISECOND;

#[derive(Clone, Copy)]
pub(super) struct Reply {
    pub(super) outcome: Outcome,
    /// 0 if it is unknown.
    pub(super) entry: u64,
    /// Set if the reply may have arrived before this poll.
    pub(super) at: Option<Nanos>,
}

impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, entry: 0, at: None }
    }
}

#[derive(Default)]
pub(super) struct Replies {
    /// In the order of their commands.
    pub(super) all: Vec<Reply>,
    pub(super) first_rejection: Option<String>,
}

pub(super) trait Link {
    fn sender(&self) -> Option<Sender>;
    /// Queues a command that was due at `due`. Returns false if there is no room for it yet.
    fn send(&mut self, command: &[u8], is_batch: bool, due: Nanos) -> Result<bool, Failure>;
    /// Transmits the queued commands, unless they are to wait for more. Returns whether it did.
    fn flush(&mut self, now: Nanos) -> bool;
    fn poll(&mut self, replies: &mut Replies);
    /// Gives up waiting, and hands over the replies that were kept behind an unanswered command.
    fn abandon(&mut self, _replies: &mut Replies) {}
    /// Why it has ended, if it has.
    fn ended(&self) -> Option<String>;
    /// What may keep a command from being answered.
    fn obstacle(&self) -> Option<String>;
    /// How many channels it has opened so far.
    fn channels(&self) -> u64;
    /// Starts to close, or goes on, and waits for that at most `wait_ns`.
    fn close(&mut self, wait_ns: u64);
}

pub(super) struct Session {
    pub(super) udp: UdpClient,
    pub(super) codec: Codec,
    pub(super) max_age: Option<Duration>,
}

/// Opens a session, and calls `meanwhile` at intervals.
pub(super) fn connect(
    config: &ClientConfig,
    stop: &AtomicBool,
    mut meanwhile: impl FnMut(),
) -> Result<UdpClient, Failure> {
    let failed = |what| Failure::during("connecting", what);
    let mut session = config.polled_client().map_err(|error| failed(error.to_string()))?;
    session.client.set_gather(config.gathers());
    let timeout_ns = config.timeout.as_nanos() as u64;
    let deadline = SystemClock.now().plus(timeout_ns);
    while !stop.load(Ordering::Relaxed) {
        meanwhile();
        match session.connect(CONNECT_STEP_NS) {
            Ok(()) => return Ok(session),
            Err(ConnectError::NoLeader { .. }) if SystemClock.now() < deadline => {}
            Err(ConnectError::NoLeader { state, .. }) => {
                let error = ConnectError::NoLeader { state, waited_ns: timeout_ns };
                return Err(failed(session.diagnosis().unwrap_or_else(|| error.to_string())));
            }
            Err(error) => return Err(failed(error.to_string())),
        }
    }
    Err(Failure::interrupted())
}

impl Link for Session {
    fn sender(&self) -> Option<Sender> {
        self.udp.client.session().map(|session| Sender::Session(session.0))
    }

    fn send(&mut self, command: &[u8], is_batch: bool, due: Nanos) -> Result<bool, Failure> {
        let deadline = self.max_age.map(|max_age| {
            // Whole milliseconds, so that commands can share runs.
            let waited_ms = SystemClock.now().since(due) / Nanos::MILLISECOND;
            Timestamp(deadline_after(max_age).0.saturating_sub(waited_ms * Nanos::MILLISECOND))
        });
        let sent = if is_batch {
            let commands: Vec<_> = batch_items(command).flatten().collect();
            self.udp.client.send_batch_before(&commands, deadline)
        } else {
            self.udp.client.send_before(command, deadline)
        };
        match sent {
            Err(refusal @ Refusal::TooLong { .. }) => {
                Err(Failure::usage(format!("{refusal} (group.command_bytes_max)")))
            }
            _ => Ok(sent.is_ok()),
        }
    }

    fn flush(&mut self, now: Nanos) -> bool {
        let is_due = self.udp.client.gathers_until().is_none_or(|until| until <= now);
        if is_due {
            self.udp.client.flush(now);
        }
        is_due
    }

    fn poll(&mut self, replies: &mut Replies) {
        self.udp.poll(|answer| {
            if let Outcome::Rejected { code } = answer.outcome {
                let reason = || self.codec.describe_rejection(Rejection(code), answer.reply);
                replies.first_rejection.get_or_insert_with(reason);
            }
            replies.all.push(Reply { entry: answer.sequence.0, ..answer.outcome.into() });
        });
    }

    fn ended(&self) -> Option<String> {
        let is_closed = matches!(self.udp.client.state(), ClientState::Closed(_));
        is_closed.then(|| "the cluster closed a session".to_owned())
    }

    fn obstacle(&self) -> Option<String> {
        match self.udp.client.state() {
            ClientState::Open => None,
            ClientState::NoQuorum => Some(Refusal::NoQuorum.to_string()),
            ClientState::NoSpace => Some(Refusal::NoSpace.to_string()),
            _ => self.udp.diagnosis().or_else(|| Some(Refusal::NotConnected.to_string())),
        }
    }

    fn channels(&self) -> u64 {
        self.udp.client.counters().lanes
    }

    fn close(&mut self, wait_ns: u64) {
        if wait_ns == 0 {
            self.udp.client.close(SystemClock.now());
            self.udp.poll(|_| ());
        } else {
            self.udp.close(wait_ns);
        }
    }
}
