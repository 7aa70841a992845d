//! The channel under the sessions of a client thread.

use crate::client::events::{ClientEvent, Status, take_loss};
use crate::client::file::ClientConfig;
use crate::client::session::{ConnectError, UdpClient};
use quorate_base::types::{ClientSequence, Nanos, Timestamp};
use quorate_client::{
    Answer, ClientState, CloseCause, Obstacle, Refusal, Request, SessionTicket, Takeover,
};
use quorate_io::net::udp::UdpNetwork;

/// Identifies a client on its thread. It stays the same when the client opens a new session.
pub(super) type LineId = u64;

pub(super) const SESSION_ENDED: &str = "the session ended";

pub(super) enum Event<'a> {
    Answer(Answer<'a>),
    /// The session has opened on a channel that was open before.
    Opened,
    /// Acknowledged commands are lost, or may be.
    Loss(ClientEvent),
    /// The session has closed or was refused. The carrier has forgotten it.
    Ended(End),
}

/// Why a session has ended.
pub(super) enum End {
    Expired,
    Replaced,
    /// With the nodes' refusal, if that is the cause.
    Other(String, Option<Obstacle>),
}

impl End {
    pub(super) fn of(cause: CloseCause) -> Self {
        match cause {
            CloseCause::SessionLost => Self::Expired,
            _ => Self::Other(SESSION_ENDED.to_owned(), None),
        }
    }
}

/// Carries at most one session for each line.
pub(super) trait Carrier: Send {
    fn open(&mut self, line: LineId, config: &ClientConfig) -> Result<(), ConnectError>;
    /// `None` if the line has no session.
    fn state(&self, line: LineId) -> Option<ClientState>;
    /// [`Status::Quiet`] if the line has no session.
    fn status(&self, line: LineId) -> Status;
    fn send(
        &mut self,
        line: LineId,
        command: &[u8],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal>;
    fn send_batch(
        &mut self,
        line: LineId,
        commands: &[&[u8]],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal>;
    fn query(&mut self, line: LineId, query: &[u8]) -> Result<Request, Refusal>;
    fn ticket(&self, line: LineId) -> Option<SessionTicket>;
    fn takeover(&self, line: LineId) -> Option<&Takeover>;
    fn has_sent_takeover(&self, line: LineId) -> bool;
    /// The session's timeout, if the leader has reported it.
    fn session_timeout_ns(&self, line: LineId) -> Option<u64>;
    /// Starts to close the session.
    fn close(&mut self, line: LineId);
    /// Forgets the session without closing it.
    fn abandon(&mut self, line: LineId);
    /// Returns the amount of work done.
    fn poll(&mut self, handler: &mut dyn FnMut(LineId, Event<'_>)) -> usize;
    /// What to wait for, and when to poll at the latest.
    fn awaited(&self) -> Option<(&UdpNetwork, Nanos)>;
    /// The number of the open channel, if there is one. It changes with the leader.
    fn channel(&self) -> Option<u64>;
    fn obstacle(&self, line: LineId) -> Option<Obstacle>;
    fn diagnosis(&self, line: LineId) -> Option<String>;
}

/// One session with a socket of its own.
#[derive(Default)]
pub(super) struct Direct {
    host: Option<UdpClient>,
    line: LineId,
}

impl Direct {
    fn host(&mut self) -> Result<&mut UdpClient, Refusal> {
        self.host.as_mut().ok_or(Refusal::Closed)
    }
}

impl Carrier for Direct {
    fn open(&mut self, line: LineId, config: &ClientConfig) -> Result<(), ConnectError> {
        *self = Self { host: Some(config.attended_client()?), line };
        Ok(())
    }

    fn state(&self, _: LineId) -> Option<ClientState> {
        Some(self.host.as_ref()?.client.state())
    }

    fn status(&self, _: LineId) -> Status {
        self.host.as_ref().map_or(Status::Quiet, |host| Status::of(&host.client))
    }

    fn send(
        &mut self,
        _: LineId,
        command: &[u8],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal> {
        self.host()?.client.send_before(command, deadline)
    }

    fn send_batch(
        &mut self,
        _: LineId,
        commands: &[&[u8]],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal> {
        self.host()?.client.send_batch_before(commands, deadline)
    }

    fn query(&mut self, _: LineId, query: &[u8]) -> Result<Request, Refusal> {
        self.host()?.client.query(query)
    }

    fn ticket(&self, _: LineId) -> Option<SessionTicket> {
        self.host.as_ref()?.client.ticket()
    }

    fn takeover(&self, _: LineId) -> Option<&Takeover> {
        self.host.as_ref()?.client.takeover()
    }

    fn has_sent_takeover(&self, _: LineId) -> bool {
        self.host.as_ref().is_some_and(|host| host.client.has_sent_takeover())
    }

    fn session_timeout_ns(&self, _: LineId) -> Option<u64> {
        self.host.as_ref()?.client.session_timeout_ns()
    }

    fn close(&mut self, _: LineId) {
        if let Some(host) = &mut self.host {
            host.client.close(host.now());
        }
    }

    fn abandon(&mut self, _: LineId) {
        self.host = None;
    }

    fn poll(&mut self, handler: &mut dyn FnMut(LineId, Event<'_>)) -> usize {
        let Some(host) = &mut self.host else { return 0 };
        let work = host.poll(|answer| handler(self.line, Event::Answer(answer)));
        while let Some(event) = take_loss(&mut host.client) {
            handler(self.line, Event::Loss(event));
        }
        let end = if host.client.is_replaced() {
            End::Replaced
        } else if host.client.counters().lanes == 0
            && let Err(refusal) = host.check_credential()
        {
            End::Other(refusal.to_string(), host.client.obstacle())
        } else if let ClientState::Closed(cause) = host.client.state() {
            End::of(cause)
        } else {
            return work;
        };
        self.host = None;
        handler(self.line, Event::Ended(end));
        work + 1
    }

    fn awaited(&self) -> Option<(&UdpNetwork, Nanos)> {
        self.host.as_ref().map(|host| (host.client.network(), host.client.deadline()))
    }

    fn channel(&self) -> Option<u64> {
        Some(self.host.as_ref()?.client.channel()?.0)
    }

    fn obstacle(&self, _: LineId) -> Option<Obstacle> {
        self.host.as_ref()?.client.obstacle()
    }

    fn diagnosis(&self, _: LineId) -> Option<String> {
        self.host.as_ref()?.diagnosis()
    }
}
