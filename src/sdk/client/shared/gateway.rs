//! Shared clients whose sessions travel over one channel.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;
use std::{fmt, io};

use super::carrier::{Carrier, End, Event, LineId};
use super::driver::Thread;
use super::local_reads::LocalReads;
use super::{Client, ClientError, Operation, Pending};
use crate::client::background::nanoseconds;
use crate::client::events::{ClientEvent, Status};
use crate::client::file::ClientConfig;
use crate::client::gateway::UdpGateway;
use crate::client::session::ConnectError;
use quorate_base::types::{ClientSequence, Nanos, Timestamp};
use quorate_client::{
    ClientState, Obstacle, Refusal, Request, SessionEvent, SessionKey, SessionOptions,
    SessionTicket, Takeover,
};
use quorate_io::net::udp::UdpNetwork;

const RENEW_NS: u64 = 200 * Nanos::MILLISECOND;

/// Creates [`Client`]s that share one socket and one thread.
///
/// Each has its own session, identity, queue and timeouts, and keeps working after the gateway is dropped.
#[derive(Clone)]
pub struct SharedGateway {
    thread: Arc<Thread>,
    reads: Arc<LocalReads>,
}

impl SharedGateway {
    /// Creates a gateway, which connects when its first session does. Never blocks.
    ///
    /// # Errors
    /// Its threads cannot be started.
    pub fn new(config: &ClientConfig) -> io::Result<Self> {
        let mut channel = config.for_channel();
        channel.strict_order = false;
        let carrier = Multiplexed {
            config: channel,
            host: None,
            key_written: None,
            renew_at: Nanos(0),
            keys: BTreeMap::new(),
            lines: BTreeMap::new(),
        };
        let thread = Thread::start(config, Box::new(carrier))?;
        Ok(Self { thread, reads: Arc::new(LocalReads::new(config.clone())) })
    }

    /// Opens a session with the name, credential, timeouts and ticket of `config`.
    pub fn connect<M: 'static>(&self, config: ClientConfig) -> Pending<Client<M>> {
        self.unconnected(config).open()
    }

    /// Opens a named session or takes it over, as [`Client::open_session`] does.
    #[allow(clippy::needless_pass_by_value)] // as in the other calls that make a client
    pub fn open_session<M: 'static>(
        &self,
        config: ClientConfig,
        name: &str,
    ) -> Pending<(Client<M>, Takeover)> {
        match config.for_session(name) {
            Ok(config) => self.unconnected(config).claim(Operation::Open),
            Err(error) => Pending::failed(ClientError::NotSent(error.to_string())),
        }
    }

    /// Takes over a session, as [`Client::take_over`] does.
    pub fn take_over<M: 'static>(
        &self,
        config: ClientConfig,
        ticket: SessionTicket,
    ) -> Pending<(Client<M>, Takeover)> {
        self.unconnected(config).claim(Operation::TakeOver(ticket))
    }

    /// As [`connect`](Self::connect), but the client's first request opens the session.
    #[must_use]
    pub fn unconnected<M>(&self, config: ClientConfig) -> Client<M> {
        Client::on(Arc::clone(&self.thread), Arc::clone(&self.reads), config)
    }
}

impl fmt::Debug for SharedGateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedGateway").finish_non_exhaustive()
    }
}

struct Multiplexed {
    config: ClientConfig,
    host: Option<UdpGateway>,
    /// When the file with the channel's key was written.
    key_written: Option<SystemTime>,
    /// When that file may next be looked at.
    renew_at: Nanos,
    keys: BTreeMap<LineId, SessionKey>,
    lines: BTreeMap<SessionKey, LineId>,
}

impl Multiplexed {
    /// Takes up a renewed credential while a channel without the shared key has no leader. Its sessions continue.
    fn follow_credential(&mut self) {
        let is_due = |host: &&mut UdpGateway| {
            host.gateway.channel_state() != ClientState::Open && host.now() >= self.renew_at
        };
        let Some(host) =
            self.host.as_mut().filter(|_| !self.config.has_shared_key()).filter(is_due)
        else {
            return;
        };
        self.renew_at = host.now().plus(RENEW_NS);
        let written = self.config.key_edition().and_then(|(_, written)| written);
        if written != self.key_written
            && let Ok(Some(credential)) = self.config.credential()
            && host.renew(&credential).is_ok()
        {
            self.key_written = written;
        }
    }

    fn session(&mut self, line: LineId) -> Result<(&mut UdpGateway, SessionKey), Refusal> {
        self.host.as_mut().zip(self.keys.get(&line).copied()).ok_or(Refusal::Closed)
    }
}

impl Carrier for Multiplexed {
    fn open(&mut self, line: LineId, config: &ClientConfig) -> Result<(), ConnectError> {
        if config.group != self.config.group {
            return Err(ConnectError::Environment("the gateway belongs to another cluster".into()));
        }
        let host = match &mut self.host {
            Some(host) => host,
            absent => {
                self.key_written = self.config.key_edition().and_then(|(_, written)| written);
                absent.insert(self.config.attended_client()?.into_gateway())
            }
        };
        let mut options = SessionOptions::named(&config.name);
        options.timeout_ns = nanoseconds(config.session_timeout);
        (options.resume, options.take_over) = (config.resume, config.take_over);
        options.strict_order = config.strict_order;
        options.session_name.clone_from(&config.session_name);
        let key = match config.credential()? {
            Some(credential) => host.open_as(options, &credential)?,
            None => host.gateway.open(options).map_err(ConnectError::Settings)?,
        };
        self.keys.insert(line, key);
        self.lines.insert(key, line);
        Ok(())
    }

    fn state(&self, line: LineId) -> Option<ClientState> {
        self.host.as_ref()?.gateway.state(*self.keys.get(&line)?)
    }

    fn status(&self, line: LineId) -> Status {
        let status = || {
            let (gateway, key) = (&self.host.as_ref()?.gateway, *self.keys.get(&line)?);
            Some(Status::new(gateway.state(key)?, gateway.session(key), gateway.channel.channel()))
        };
        status().unwrap_or(Status::Quiet)
    }

    fn send(
        &mut self,
        line: LineId,
        command: &[u8],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal> {
        self.session(line).and_then(|(host, key)| host.gateway.send_before(key, command, deadline))
    }

    fn send_batch(
        &mut self,
        line: LineId,
        commands: &[&[u8]],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal> {
        self.session(line)
            .and_then(|(host, key)| host.gateway.send_batch_before(key, commands, deadline))
    }

    fn query(&mut self, line: LineId, query: &[u8]) -> Result<Request, Refusal> {
        self.session(line).and_then(|(host, key)| host.gateway.query(key, query))
    }

    fn ticket(&self, line: LineId) -> Option<SessionTicket> {
        self.host.as_ref()?.gateway.ticket(*self.keys.get(&line)?)
    }

    fn takeover(&self, line: LineId) -> Option<&Takeover> {
        self.host.as_ref()?.gateway.takeover(*self.keys.get(&line)?)
    }

    fn has_sent_takeover(&self, line: LineId) -> bool {
        let session = self.host.as_ref().zip(self.keys.get(&line));
        session.is_some_and(|(host, key)| host.gateway.has_sent_takeover(*key))
    }

    fn session_timeout_ns(&self, line: LineId) -> Option<u64> {
        self.host.as_ref()?.gateway.session_timeout_ns(*self.keys.get(&line)?)
    }

    fn close(&mut self, line: LineId) {
        if let Ok((host, key)) = self.session(line) {
            host.gateway.close(key);
        }
    }

    fn abandon(&mut self, line: LineId) {
        if let Some((host, key)) = self.host.as_mut().zip(self.keys.remove(&line)) {
            host.gateway.abandon(key);
            self.lines.remove(&key);
        }
    }

    fn poll(&mut self, handler: &mut dyn FnMut(LineId, Event<'_>)) -> usize {
        self.follow_credential();
        let Some(host) = &mut self.host else { return 0 };
        host.poll(|key, event| {
            let Some(&line) = self.lines.get(&key) else { return };
            #[deny(clippy::wildcard_enum_match_arm)]
            let end = match event {
                SessionEvent::Opened(_) => return handler(line, Event::Opened),
                SessionEvent::Answer(answer) => return handler(line, Event::Answer(answer)),
                SessionEvent::CommandsLost(range) => {
                    return handler(line, Event::Loss(ClientEvent::CommandsLost(range)));
                }
                SessionEvent::CommandsInDoubt(range) => {
                    return handler(line, Event::Loss(ClientEvent::CommandsInDoubt(range)));
                }
                SessionEvent::Replaced => End::Replaced,
                SessionEvent::Refused(obstacle) => End::Other(obstacle.to_string(), Some(obstacle)),
                SessionEvent::Closed(cause) => End::of(cause),
                _ => unreachable!("the lint above rejects a missing variant"),
            };
            self.lines.remove(&key);
            self.keys.remove(&line);
            handler(line, Event::Ended(end));
        })
    }

    fn awaited(&self) -> Option<(&UdpNetwork, Nanos)> {
        self.host.as_ref().map(|host| (host.gateway.network(), host.gateway.deadline()))
    }

    fn channel(&self) -> Option<u64> {
        Some(self.host.as_ref()?.gateway.channel.channel()?.0)
    }

    fn obstacle(&self, line: LineId) -> Option<Obstacle> {
        let gateway = &self.host.as_ref()?.gateway;
        gateway.channel.obstacle().or_else(|| gateway.obstacle(*self.keys.get(&line)?))
    }

    fn diagnosis(&self, line: LineId) -> Option<String> {
        let host = self.host.as_ref()?;
        let obstacle = || Some(host.gateway.obstacle(*self.keys.get(&line)?)?.to_string());
        let is_opening = host.gateway.channel_state() == ClientState::Open
            && self.state(line) == Some(ClientState::Connecting);
        let delay = || is_opening.then(|| "the leader has not opened the session yet".to_owned());
        host.diagnosis().or_else(obstacle).or_else(delay)
    }
}

impl Drop for Multiplexed {
    fn drop(&mut self) {
        if let Some(host) = &mut self.host {
            host.close(Nanos::SECOND);
        }
    }
}
