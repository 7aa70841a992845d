//! A polled client that carries many sessions on one channel.

mod carried;
mod pace;
mod queue;
mod table;

use self::carried::{Carried, Link};
use self::table::Table;
use super::gather::Gathered;
use super::{
    Answer, CLIENT_NAME_BYTES_MAX, Client, ClientCounters, ClientSettings, ClientSettingsError,
    ClientState, CloseCause, CommandRange, Obstacle, Refusal, Request, SESSION_TIMEOUT_NS_DEFAULT,
    SessionTicket, Takeover,
};
use quorate_base::types::{ClientSequence, Nanos, SessionId, Timestamp};
use quorate_transport::auth::proof::Prover;
use quorate_transport::channel::message::RequestKind;
use quorate_transport::stream::network::Network;

/// Names a session of a [`Gateway`]. A gateway never uses a key twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SessionKey {
    serial: u64,
    slot: usize,
}

impl SessionKey {
    /// A small number for indexing your own table. It is reused after the session has ended.
    #[must_use]
    pub fn index(self) -> usize {
        self.slot
    }
}

/// The settings of one session of a [`Gateway`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SessionOptions {
    /// A name shown by tools, up to [`CLIENT_NAME_BYTES_MAX`] bytes. An identity replaces it.
    pub name: String,
    /// The silence after which the group closes the session, in nanoseconds.
    pub timeout_ns: u64,
    /// Resumes a session of any earlier client: see [`ClientSettings::resume`].
    pub resume: Option<SessionTicket>,
    /// Takes over a session of any earlier client, as [`Client::take_over`] does. `resume` is then
    /// ignored. [`Gateway::takeover`] has the result.
    pub take_over: Option<SessionTicket>,
    /// Opens the session with this name or takes it over, as [`Client::open_session`] does. `name`,
    /// `resume` and `take_over` are then ignored. [`Gateway::takeover`] has the result.
    pub session_name: Option<String>,
    /// See [`Client::require_strict_order`].
    pub strict_order: bool,
}

/// The two safeguards against a replaced client inside one gateway. Either is enough.
/// Tests switch them off.
#[derive(Clone, Copy, Debug)]
pub struct Safeguards {
    /// Each envelope names the slot that sends it.
    pub names_owner: bool,
    /// Only the newest client of a session sends.
    pub holds_back: bool,
}

impl Default for Safeguards {
    fn default() -> Self {
        Self { names_owner: true, holds_back: true }
    }
}

impl SessionOptions {
    /// A new session with the default timeout.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            timeout_ns: SESSION_TIMEOUT_NS_DEFAULT,
            resume: None,
            take_over: None,
            session_name: None,
            strict_order: false,
        }
    }
}

impl Default for SessionOptions {
    fn default() -> Self {
        Self::named("")
    }
}

/// What [`Gateway::poll`] reports about a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum SessionEvent<'a> {
    /// The session accepts requests. It is reported once.
    Opened(SessionId),
    /// A request has ended.
    Answer(Answer<'a>),
    /// The session was never opened, because of its credential or the cluster's limit on sessions.
    /// No event follows.
    Refused(Obstacle),
    /// The session has ended, and every request has had its answer. No event follows.
    Closed(CloseCause),
    /// Another client has resumed the session or taken it over. The unanswered requests now end as
    /// unknown, and then the session closes with [`CloseCause::SessionLost`].
    Replaced,
    /// These acknowledged commands are gone: see [`Client::take_lost_commands`].
    CommandsLost(CommandRange),
    /// These acknowledged commands may be gone: see [`Client::take_commands_in_doubt`]. The session
    /// then closes.
    CommandsInDoubt(CommandRange),
}

/// Many sessions on one channel, for a program that serves many users.
///
/// Each session has the guarantees of a [`Client`], with its own identity, numbering and timeout.
/// It may have [`ClientSettings::in_flight_max`] requests and 64 KiB in flight, or one longer
/// request. The channel takes one more session for itself.
///
/// While a session is being taken over or resumed inside the gateway, its earlier client sends
/// nothing. That client is replaced if the attempt succeeds, and goes on if it fails.
#[derive(Debug)]
pub struct Gateway<N> {
    #[doc(hidden)]
    pub channel: Client<N>,
    sessions: Table,
    /// The commands that were queued since the sessions last sent.
    gathered: Gathered,
    shutting_down: bool,
}

impl<N: Network> Gateway<N> {
    /// Creates a gateway. It starts looking for the leader at the first [`Gateway::poll`].
    ///
    /// # Errors
    /// If the settings are invalid.
    pub fn new(settings: ClientSettings, network: N) -> Result<Self, ClientSettingsError> {
        Client::new(settings, network).map(Self::over)
    }

    #[doc(hidden)]
    pub fn over(mut channel: Client<N>) -> Self {
        channel.session.become_carrier();
        let (sessions, gathered) = (Table::default(), Gathered::default());
        Self { channel, sessions, gathered, shutting_down: false }
    }

    #[doc(hidden)]
    pub fn set_safeguards(&mut self, safeguards: Safeguards) {
        self.sessions.safeguards = safeguards;
    }

    /// Makes a busy gateway gather the commands of all its sessions, as [`Client::set_gather`] does. It
    /// is off by default, because the program must then poll by [`Gateway::deadline`], or call
    /// [`Gateway::flush`] before it stops polling.
    pub fn set_gather(&mut self, enabled: bool) {
        self.channel.set_gather(enabled);
    }

    /// Returns the time until which the queued commands wait for more, if they do.
    #[must_use]
    pub fn gathers_until(&self) -> Option<Nanos> {
        let is_busy = self.sessions.unanswered() > self.gathered.commands;
        self.channel.session.gather.until().filter(|_| is_busy && self.gathered.can_grow())
    }

    /// Starts opening an anonymous session. [`SessionEvent::Opened`] follows.
    ///
    /// # Errors
    /// If a name is too long, or [`SessionOptions::session_name`] is empty.
    pub fn open(&mut self, options: SessionOptions) -> Result<SessionKey, ClientSettingsError> {
        self.open_with(options, None)
    }

    #[doc(hidden)]
    pub fn open_with(
        &mut self,
        mut options: SessionOptions,
        prover: Option<Prover>,
    ) -> Result<SessionKey, ClientSettingsError> {
        if let Some(name) = &options.session_name {
            super::check_session_name(name)?;
            (options.name, options.resume, options.take_over) = (name.clone(), None, None);
        }
        if options.name.len() > CLIENT_NAME_BYTES_MAX {
            return Err(ClientSettingsError::NameTooLong { bytes: options.name.len() });
        }
        let random = &mut self.channel.session.random;
        let key = self.sessions.insert(|key| Carried::new(key, options, prover, random));
        if self.shutting_down {
            self.close(key);
        }
        Ok(key)
    }

    /// Queues a command, as [`Client::send`] does.
    ///
    /// # Errors
    /// A [`Refusal`] of this session; nothing was queued.
    pub fn send(&mut self, key: SessionKey, command: &[u8]) -> Result<ClientSequence, Refusal> {
        self.submit(key, RequestKind::Command, &[command]).map(ClientSequence)
    }

    /// Queues a command with a deadline, as [`Client::send_before`] does.
    ///
    /// # Errors
    /// A [`Refusal`] of this session; nothing was queued.
    pub fn send_before(
        &mut self,
        key: SessionKey,
        command: &[u8],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal> {
        self.submit_before(key, RequestKind::Command, &[command], deadline)
    }

    /// Queues a batch with a deadline, as [`Client::send_batch_before`] does.
    ///
    /// # Errors
    /// A [`Refusal`] of this session; nothing was queued.
    pub fn send_batch_before(
        &mut self,
        key: SessionKey,
        commands: &[&[u8]],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal> {
        self.submit_before(key, RequestKind::Batch, commands, deadline)
    }

    /// Queues commands that are applied atomically, as [`Client::send_batch`] does.
    ///
    /// # Errors
    /// A [`Refusal`] of this session; nothing was queued.
    pub fn send_batch(
        &mut self,
        key: SessionKey,
        commands: &[&[u8]],
    ) -> Result<ClientSequence, Refusal> {
        self.submit(key, RequestKind::Batch, commands).map(ClientSequence)
    }

    /// Queues a query, as [`Client::query`] does.
    ///
    /// # Errors
    /// A [`Refusal`] of this session; nothing was queued.
    pub fn query(&mut self, key: SessionKey, question: &[u8]) -> Result<Request, Refusal> {
        self.submit(key, RequestKind::Query, &[question]).map(Request::Query)
    }

    fn submit_before(
        &mut self,
        key: SessionKey,
        kind: RequestKind,
        parts: &[&[u8]],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal> {
        let Some(deadline) = deadline else {
            return self.submit(key, kind, parts).map(ClientSequence);
        };
        self.state(key).ok_or(Refusal::Closed)?.accepts()?;
        self.sessions.edit(key, |session| session.queue.leave_room_for_deadlines());
        let number = self.submit(key, kind, parts)?;
        self.sessions.edit(key, |session| session.queue.set_last_deadline(deadline));
        Ok(ClientSequence(number))
    }

    fn submit(
        &mut self,
        key: SessionKey,
        kind: RequestKind,
        parts: &[&[u8]],
    ) -> Result<u64, Refusal> {
        let channel = &mut self.channel.session;
        let number = self.sessions.edit(key, |session| session.submit(channel, kind, parts));
        if let (Some(Ok(_)), RequestKind::Command, [command]) = (number, kind, parts) {
            self.gathered.commands += 1;
            self.gathered.bytes += command.len();
        } else {
            channel.gather.release();
        }
        number.unwrap_or(Err(Refusal::Closed))
    }

    /// Closes a session once its requests are answered. [`SessionEvent::Closed`] follows.
    pub fn close(&mut self, key: SessionKey) {
        self.sessions.edit(key, |session| session.closing = true);
    }

    /// Forgets a session at once, without further events. The group keeps it until its timeout, and
    /// the returned ticket can resume it until then.
    pub fn abandon(&mut self, key: SessionKey) -> Option<SessionTicket> {
        let ticket = self.ticket(key);
        self.sessions.remove(key).and(ticket)
    }

    /// Closes all sessions, and then the channel. Poll until [`Gateway::channel_state`] is closed.
    pub fn shut_down(&mut self) {
        self.shutting_down = true;
        self.channel.session.gather.release();
        self.sessions.close_all();
    }

    /// The state of a session, or `None` after its last event.
    #[must_use]
    pub fn state(&self, key: SessionKey) -> Option<ClientState> {
        Some(self.sessions.get(key)?.state(self.channel_state()))
    }

    /// The id of a session that the group has opened.
    #[must_use]
    pub fn session(&self, key: SessionKey) -> Option<SessionId> {
        self.sessions.get(key)?.protocol.session()
    }

    /// See [`Client::ticket`].
    #[must_use]
    pub fn ticket(&self, key: SessionKey) -> Option<SessionTicket> {
        self.sessions.get(key).filter(|session| session.link != Link::Leaving)?.protocol.ticket()
    }

    /// The result of [`SessionOptions::session_name`] or [`SessionOptions::take_over`], once
    /// [`SessionEvent::Opened`] has been reported.
    #[must_use]
    pub fn takeover(&self, key: SessionKey) -> Option<&Takeover> {
        self.sessions.get(key)?.protocol.hold.takeover()
    }

    /// The id in a session's hellos.
    #[doc(hidden)]
    pub fn id(&self, key: SessionKey) -> Option<u64> {
        Some(self.sessions.get(key)?.protocol.hold.claimant().id)
    }

    /// See [`Client::is_fenced`].
    #[doc(hidden)]
    pub fn is_fenced(&self, key: SessionKey) -> bool {
        self.sessions.get(key).is_some_and(|session| session.protocol.hold.is_fenced())
    }

    /// See [`Client::has_sent_takeover`].
    #[must_use]
    pub fn has_sent_takeover(&self, key: SessionKey) -> bool {
        self.sessions.get(key).is_some_and(|session| session.protocol.has_claimed)
    }

    /// See [`Client::session_timeout_ns`].
    #[must_use]
    pub fn session_timeout_ns(&self, key: SessionKey) -> Option<u64> {
        self.sessions.get(key)?.protocol.timeout_ns
    }

    /// See [`Client::mismatch`].
    #[must_use]
    pub fn mismatch(&self, key: SessionKey) -> Option<ClientSequence> {
        self.sessions.get(key)?.protocol.hold.mismatch
    }

    /// Why the channel or this session was last refused, while that lasts.
    #[must_use]
    pub fn obstacle(&self, key: SessionKey) -> Option<Obstacle> {
        self.channel.obstacle().or(self.sessions.get(key)?.protocol.obstacle)
    }

    /// The number of a session's requests in flight.
    #[must_use]
    pub fn unanswered(&self, key: SessionKey) -> usize {
        self.sessions.get(key).map_or(0, |session| session.queue.unanswered())
    }

    /// The state of the shared channel.
    #[must_use]
    pub fn channel_state(&self) -> ClientState {
        self.channel.state()
    }

    /// Whether the channel waits because of [`Obstacle::NeedsUpgrade`].
    #[must_use]
    pub fn awaits_upgrade(&self) -> bool {
        self.channel.obstacle() == Some(Obstacle::NeedsUpgrade)
    }

    /// The counters of the shared channel.
    #[must_use]
    pub fn counters(&self) -> &ClientCounters {
        self.channel.counters()
    }

    /// Returns the network.
    #[must_use]
    pub fn network(&self) -> &N {
        self.channel.network()
    }

    /// Receives, passes each event to `handler`, keeps the sessions alive and transmits. It never
    /// blocks. `now` is a monotonic time. Returns the amount of work done; 0 means idle.
    pub fn poll(
        &mut self,
        now: Nanos,
        mut handler: impl FnMut(SessionKey, SessionEvent<'_>),
    ) -> usize {
        let mut work =
            self.channel.receive(now, |channel| self.sessions.receive(now, channel, &mut handler));
        self.sessions.check(now, &mut self.channel.session, &mut |key, event| {
            work += 1;
            handler(key, event);
        });
        if self.shutting_down && self.sessions.is_empty() {
            self.channel.close(now);
        } else if matches!(self.channel.state(), ClientState::Closed(_)) {
            self.channel.session.renew_carrier();
        }
        if self.gathers_until().is_none_or(|until| until <= now) {
            self.send_queued(now);
        }
        let Client { session, network } = &mut self.channel;
        work + session.tick(now, network, &mut |_| {})
    }

    fn send_queued(&mut self, now: Nanos) {
        self.gathered = Gathered::default();
        self.sessions.send(now, &mut self.channel.session);
    }

    /// Transmits what is queued, including gathered commands, without receiving.
    pub fn flush(&mut self, now: Nanos) {
        self.send_queued(now);
        self.channel.flush(now);
    }

    /// Poll by this time, or when a datagram arrives. 0 means now.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        let sessions =
            self.gathers_until().unwrap_or_else(|| self.sessions.deadline(&self.channel.session));
        self.channel.deadline().min(sessions)
    }
}
