//! The polled [`Client`] with a socket, a clock and an idle strategy.

use core::net::SocketAddr;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::events::{ClientEvent, Observer, Status, take_loss};
use crate::config::Settings;
use crate::environment::{Host, LiveNetwork, Transport};
use crate::idle::{Deadlines, IdleKind, Idler};
use crate::names::MemberAddresses;
use crate::security::credential::{Credential, CredentialError};
use crate::security::key_file::{KeyFileError, read_client_keys};
use quorate_base::link::Wake;
use quorate_base::types::{GroupId, Nanos, NodeId, Sequence};
use quorate_client::{
    Answer, Client, ClientSettings, ClientSettingsError, ClientState, CloseCause,
    FORWARD_AFTER_NS_DEFAULT, Obstacle, Outcome, Refusal, Request, SESSION_TIMEOUT_NS_DEFAULT,
    SessionTicket,
};
use quorate_io::clock::SystemClock;
use quorate_io::net::error::NetworkError;
use quorate_io::net::faults::FaultSettings;
use quorate_io::net::udp::UdpNetwork;
use quorate_io::wake::parking;
use quorate_transport::auth::authenticator::{Authenticator, KeyRefusal};
use quorate_transport::auth::keys::Encryption;

/// The cause of a long wait, if no better one is known.
pub(super) const NO_LEADER: &str = "no leader answered; check that the nodes are running";

/// The group that a client connects to, and how. Start with [`ConnectOptions::of`].
#[derive(Clone, PartialEq, Debug)]
pub struct ConnectOptions {
    /// The group's id.
    pub group: GroupId,
    /// The members' ids and data addresses. One running member is enough.
    pub members: Vec<(NodeId, SocketAddr)>,
    /// The file with the shared client key. A client with a recent credential needs none.
    pub keys: Option<PathBuf>,
    /// A name shown by tools, up to 64 bytes of UTF-8.
    pub name: String,
    /// The maximum number of requests in flight, up to [`PIPELINE_MAX`](quorate_base::limits::PIPELINE_MAX).
    /// Their replies must fit in `group.session_reply_bytes`.
    pub in_flight_max: usize,
    /// Resumes an earlier client's session. First resend its unanswered commands in their original
    /// order: they get the same numbers and their original results.
    pub resume: Option<SessionTicket>,
    /// The silence after which the group closes the session, in nanoseconds. The group clamps it to
    /// its own limits.
    pub session_timeout_ns: u64,
    /// How long the leader may be unreachable before the client asks a follower to forward its
    /// traffic, in nanoseconds. `u64::MAX` disables forwarding.
    pub forward_after_ns: u64,
    /// Packet loss and other faults to inject, for tests.
    pub faults: Option<FaultSettings>,
    /// Whether the client spins, yields or sleeps while it waits.
    pub idle: IdleKind,
}

impl ConnectOptions {
    /// A client of the group that a node's settings describe. DNS names are resolved once, here;
    /// see [`Settings::resolved`] and [`UdpClient::configure`].
    #[must_use]
    pub fn of(settings: &Settings, name: &str) -> Self {
        let settings = &settings.resolved();
        Self {
            group: settings.group.id,
            members: settings.members.iter().map(|member| (member.id, member.data)).collect(),
            keys: settings.keys.file.clone(),
            name: name.to_owned(),
            // The leader's welcome lowers it to the limit in force.
            in_flight_max: settings
                .room("session_in_flight_max")
                .map_or(settings.group.session_in_flight_max, |room| room as usize),
            resume: None,
            session_timeout_ns: SESSION_TIMEOUT_NS_DEFAULT,
            forward_after_ns: FORWARD_AFTER_NS_DEFAULT,
            faults: settings.faults,
            idle: IdleKind::Adaptive,
        }
    }

    /// Builds the datagram authenticator from the key file, for a custom transport.
    ///
    /// # Errors
    /// [`ConnectError::Keys`] if the file cannot be read.
    pub fn guard(&self) -> Result<Authenticator, ConnectError> {
        let keys = self.keys.as_deref().map(read_client_keys);
        let keys = keys.transpose().map_err(ConnectError::Keys)?;
        Ok(Authenticator::new(self.group, keys, 0, None))
    }

    /// A network over this transport, with its guard.
    pub(crate) fn network<T: Transport>(
        &self,
        transport: &T,
        wake: Arc<dyn Wake>,
    ) -> Result<T::Network, ConnectError> {
        let guard = self.guard()?;
        let mut network = transport.client(self, wake)?;
        let must_encrypt = guard.keys().is_some_and(|keys| keys.encryption() != Encryption::Off);
        if must_encrypt && !network.can_encrypt() {
            let why = "the key file turns encryption on, but this transport cannot encrypt";
            return Err(ConnectError::Environment(why.into()));
        }
        network.set_guard(guard);
        Ok(network)
    }
}

/// Makes a network without a shared key use the key of a credential, if that has one.
pub(super) fn use_own_key(
    network: &mut impl LiveNetwork,
    group: GroupId,
    credential: &Credential,
) -> Result<(), ConnectError> {
    let Some(keys) = credential.keyring() else { return Ok(()) };
    if !network.can_encrypt() {
        let why = "this transport cannot encrypt, so the client needs the shared client key";
        return Err(ConnectError::Environment(why.into()));
    }
    network.set_guard(Authenticator::new(group, Some(keys), 0, None));
    Ok(())
}

/// Why a client could not be created or could not connect.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The key file could not be read.
    #[error("{0}")]
    Keys(#[source] KeyFileError),
    /// The socket could not be opened.
    #[error("{0}")]
    Network(#[source] NetworkError),
    /// A custom transport failed.
    #[error("{0}")]
    Environment(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The options are invalid.
    #[error("{0}")]
    Settings(#[source] ClientSettingsError),
    /// Another call to the operating system failed.
    #[error("{0}")]
    Host(#[source] io::Error),
    /// No leader accepted the session in time.
    #[error("{}", no_leader(*.state, *.waited_ns))]
    NoLeader {
        /// The client's last state.
        state: ClientState,
        /// How long the client waited, in nanoseconds.
        waited_ns: u64,
    },
    /// The credential is unreadable, belongs to another group, or was refused by the leader.
    #[error("{0}")]
    Credential(#[source] CredentialError),
    /// Another client has taken the session over.
    #[error("another client has taken over the session")]
    Replaced,
    /// A takeover was sent, but not answered in time. It is safe to try again.
    #[error(
        "the takeover was not answered in time; it may still replace the session's earlier client"
    )]
    TakeoverUnknown,
}

/// The result of an applied command or an answered query.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Executed {
    /// The sequence number of the command's log entry; 0 for a query.
    pub sequence: Sequence,
    /// The service's reply.
    pub reply: Vec<u8>,
}

/// Replies that cannot be authenticated mean that the nodes have another key than this client,
/// or do not encrypt.
pub(crate) fn key_obstacle(network: &impl LiveNetwork) -> Option<Obstacle> {
    let refused = network.counters().refused;
    if network.encrypts() && refused[KeyRefusal::Untagged as usize] > 0 {
        return Some(Obstacle::NotEncrypted);
    }
    (network.is_key_refused() || refused.iter().any(|count| *count > 0))
        .then_some(Obstacle::WrongKey)
}

/// Describes [`ConnectError::NoLeader`].
fn no_leader(state: ClientState, waited_ns: u64) -> String {
    let millis = waited_ns / Nanos::MILLISECOND;
    match state {
        ClientState::NoQuorum => {
            format!("the reachable nodes have no quorum (NO_QUORUM), after {millis} ms")
        }
        ClientState::Closed(CloseCause::SessionLost) => {
            "the session has expired or was closed".to_owned()
        }
        _ => format!(
            "no leader answered in {millis} ms, or it was too busy to open the session; check \
             that the nodes are running"
        ),
    }
}

/// The session that a new client takes over.
#[derive(Clone, Copy)]
pub(super) enum Claim<'a> {
    Ticket(SessionTicket),
    Name(&'a str),
}

/// A client session over UDP, or over shared memory while the leader is on the same host. Queue
/// requests on [`client`](Self::client), and call [`turn`](Self::turn) or [`poll`](Self::poll) to
/// transmit them and receive the answers.
#[derive(Debug)]
pub struct UdpClient<N = UdpNetwork> {
    /// The underlying client, with `send`, `query` and `close`.
    pub client: Client<N>,
    pub(super) group: GroupId,
    /// The members, if some have DNS names.
    pub(super) named: Option<MemberAddresses>,
    pub(super) idler: Idler,
    pub(super) wake: Arc<dyn Wake>,
    clock: SystemClock,
    observer: Observer,
    has_shared_key: bool,
}

impl UdpClient {
    /// Creates a client with its own UDP socket. Call [`connect`](Self::connect) next.
    ///
    /// # Errors
    /// If the options are invalid, the key file cannot be read or the socket cannot be opened.
    pub fn new(options: ConnectOptions) -> Result<Self, ConnectError> {
        Self::new_in(&Host, options)
    }

    /// Creates a client that takes over the session of `ticket`, as [`Client::take_over`] does. Call
    /// [`connect`](Self::connect), and then read [`Client::takeover`].
    ///
    /// # Errors
    /// As [`UdpClient::new`].
    pub fn take_over(options: ConnectOptions, ticket: SessionTicket) -> Result<Self, ConnectError> {
        Self::create(&Host, options, Some(Claim::Ticket(ticket)))
    }

    /// Creates a client that opens the session `name` or takes it over, as [`Client::open_session`]
    /// does. Call [`connect`](Self::connect), and then read [`Client::takeover`].
    ///
    /// # Errors
    /// As [`UdpClient::new`], or the name does not have 1 to 64 bytes.
    pub fn open_session(options: ConnectOptions, name: &str) -> Result<Self, ConnectError> {
        Self::create(&Host, options, Some(Claim::Name(name)))
    }
}

impl<N: LiveNetwork> UdpClient<N> {
    /// Like [`UdpClient::new`], with a custom transport.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub fn new_in(
        transport: &impl Transport<Network = N>,
        options: ConnectOptions,
    ) -> Result<Self, ConnectError> {
        Self::create(transport, options, None)
    }

    pub(super) fn create(
        transport: &impl Transport<Network = N>,
        options: ConnectOptions,
        claim: Option<Claim<'_>>,
    ) -> Result<Self, ConnectError> {
        let (parker, waker) = parking().map_err(ConnectError::Host)?;
        let wake: Arc<dyn Wake> = Arc::new(waker);
        let mut network = options.network(transport, Arc::clone(&wake))?;
        network.set_shared_memory(true);
        let has_shared_key = options.keys.is_some();
        let members: Vec<SocketAddr> = options.members.iter().map(|(_, at)| *at).collect();
        let seed = quorate_io::random::random_u64();
        let settings = ClientSettings {
            name: options.name,
            in_flight_max: options.in_flight_max,
            resume: options.resume,
            session_timeout_ns: options.session_timeout_ns,
            forward_after_ns: options.forward_after_ns,
            ..ClientSettings::new(options.group, members, seed)
        };
        let client = match claim {
            Some(Claim::Ticket(ticket)) => Client::take_over(settings, ticket, network),
            Some(Claim::Name(name)) => Client::open_session(settings, name, network),
            None => Client::new(settings, network),
        };
        let client = client.map_err(ConnectError::Settings)?;
        // A client's thread is not pinned, so assume that it shares its CPU.
        let idler = Idler::new(options.idle, parker, Arc::new(AtomicBool::new(true)));
        let (group, observer) = (options.group, Observer::default());
        Ok(Self {
            client,
            group,
            named: None,
            idler,
            wake,
            clock: SystemClock,
            observer,
            has_shared_key,
        })
    }

    /// Makes the client prove an identity, which the service sees as
    /// [`Context::identity`](quorate_machine::service::Context::identity). The identity's name replaces
    /// [`ConnectOptions::name`]. To resume a session, pass the credential that opened it.
    ///
    /// # Errors
    /// If the credential belongs to another group, or the client has already been polled.
    pub fn authenticate(&mut self, credential: &Credential) -> Result<(), ConnectError> {
        if self.client.counters().hellos > 0 {
            let why = "call `authenticate` before the client connects".to_owned();
            return Err(ConnectError::Credential(CredentialError(why)));
        }
        let prover = credential.prover(self.group).map_err(ConnectError::Credential)?;
        if !self.has_shared_key {
            if credential.keyring().is_none() {
                let why = "the credential has no datagram key, so the client file needs key_file. Once the \
                           upgrade is finalized, `quorate identity issue --replace` writes one that has";
                return Err(ConnectError::Credential(CredentialError(why.to_owned())));
            }
            use_own_key(self.client.network_mut(), self.group, credential)?;
        }
        self.client.set_prover(prover);
        Ok(())
    }

    /// An error if the leader has refused this client for a reason that no retry will change.
    pub(super) fn check_credential(&self) -> Result<(), ConnectError> {
        check_credential(&self.client)
    }

    /// Applies the settings that [`ConnectOptions`] does not carry: `transport.datagram_bytes`,
    /// `transport.shared_memory = false`, and the members' DNS names, which are resolved again while
    /// the client has no leader.
    pub fn configure(&mut self, settings: &Settings) {
        if !settings.transport.shared_memory {
            self.set_shared_memory(false);
        }
        self.set_path(Some(settings.transport.datagram_bytes), settings.data_addresses());
    }

    /// Allows or forbids shared memory, at any time. It is allowed by default.
    pub fn set_shared_memory(&mut self, enabled: bool) {
        self.client.network_mut().set_shared_memory(enabled);
    }

    /// Returns whether requests travel through shared memory now, instead of UDP. A client on its
    /// leader's host switches shortly after its first request.
    #[must_use]
    pub fn uses_shared_memory(&self) -> bool {
        self.client.network().shared_memory().peers > 0
    }

    pub(super) fn set_path(&mut self, datagram_bytes: Option<usize>, members: MemberAddresses) {
        if let Some(bytes) = datagram_bytes {
            self.client.network_mut().set_datagram_bytes(bytes);
        }
        self.named = Some(members).filter(MemberAddresses::has_names);
    }

    /// The cause of a failure to connect, in words, if more is known than that no leader answered.
    /// [`Client::obstacle`] has the nodes' reason as a value.
    #[must_use]
    pub fn diagnosis(&self) -> Option<String> {
        diagnose(&self.client, self.named.as_ref())
    }

    /// Resolves the members' names again while the client is looking for a leader.
    fn follow_names(&mut self, now: Nanos) {
        follow_names(&mut self.client, self.named.as_mut(), now);
    }

    /// Polls until the leader has opened the session.
    ///
    /// # Errors
    /// [`ConnectError::NoLeader`] after `timeout_ns` nanoseconds, or if the session to be resumed
    /// has ended. [`ConnectError::Credential`] as soon as the leader refuses the credential.
    pub fn connect(&mut self, timeout_ns: u64) -> Result<(), ConnectError> {
        let deadline = self.clock.now().plus(timeout_ns);
        while self.client.state() != ClientState::Open {
            self.check_credential()?;
            let ended = matches!(self.client.state(), ClientState::Closed(_));
            if ended || self.clock.now() >= deadline {
                return Err(self.unconnected(timeout_ns));
            }
            self.turn(|_| {});
        }
        Ok(())
    }

    /// The error for a session that has not opened after `waited_ns`.
    pub(super) fn unconnected(&self, waited_ns: u64) -> ConnectError {
        let state = self.client.state();
        let is_pending =
            self.client.takeover().is_none() && !matches!(state, ClientState::Closed(_));
        if is_pending && self.client.has_sent_takeover() {
            ConnectError::TakeoverUnknown
        } else {
            ConnectError::NoLeader { state, waited_ns }
        }
    }

    /// Returns the time on the client's monotonic clock.
    #[must_use]
    pub fn now(&self) -> Nanos {
        self.clock.now()
    }

    /// Polls once. If there was no work, waits until a datagram arrives or a retransmission or
    /// keep-alive is due.
    pub fn turn(&mut self, handler: impl FnMut(Answer<'_>)) -> usize {
        self.turn_within(100 * Nanos::MILLISECOND, handler)
    }

    /// Like [`UdpClient::turn`], but waits at most `wait_ns` nanoseconds.
    pub fn turn_within(&mut self, wait_ns: u64, handler: impl FnMut(Answer<'_>)) -> usize {
        let work = self.poll(handler);
        let now = self.clock.now();
        let due = self.client.deadline();
        let network = self.client.network();
        let soft = network.next_release().unwrap_or(Nanos(u64::MAX)).min(now.plus(wait_ns));
        let sharp = self.client.sharp_deadline();
        let deadlines = Deadlines { sharp: Some(sharp), soft: Some(soft.min(due)) };
        self.idler.idle(work, deadlines, now, network.descriptors(), || network.waits());
        work
    }

    /// Polls once without waiting. Returns the amount of work done; 0 means idle.
    pub fn poll(&mut self, handler: impl FnMut(Answer<'_>)) -> usize {
        let now = self.clock.now();
        self.follow_names(now);
        self.client.poll(now, handler)
    }

    /// Queues one request with `send` as soon as the client accepts it, and waits for its answer.
    /// Returns `None` if there is none at `deadline`. Other requests' answers are dropped.
    #[doc(hidden)]
    pub fn call(
        &mut self,
        deadline: Nanos,
        mut send: impl FnMut(&mut Client<N>) -> Result<Request, Refusal>,
    ) -> Result<Option<(Outcome, Executed)>, Refusal> {
        let request = loop {
            match send(&mut self.client) {
                Ok(request) => break request,
                Err(refusal @ (Refusal::TooLong { .. } | Refusal::Closed)) => return Err(refusal),
                Err(refusal) if self.now() >= deadline => return Err(refusal),
                Err(_) => self.turn_within(Nanos::MILLISECOND, |_| {}),
            };
        };
        let mut found = None;
        while found.is_none() && self.now() < deadline {
            self.turn_within(deadline.since(self.now()).min(Nanos::SECOND), |answer| {
                if answer.request == request {
                    let (sequence, reply) = (answer.sequence, answer.reply.to_vec());
                    found = Some((answer.outcome, Executed { sequence, reply }));
                }
            });
        }
        Ok(found)
    }

    /// Returns the next change of the session since the last call. Call it after polling, until it
    /// returns `None`. Several reconnections between two calls are reported as one.
    #[inline]
    pub fn next_event(&mut self) -> Option<ClientEvent> {
        take_loss(&mut self.client).or_else(|| self.observer.next(Status::of(&self.client)))
    }

    /// Closes the session, waiting at most `timeout_ns` nanoseconds for outstanding replies.
    pub fn close(&mut self, timeout_ns: u64) {
        let now = self.clock.now();
        self.client.close(now);
        let deadline = now.plus(timeout_ns);
        while !matches!(self.client.state(), ClientState::Closed(_)) && self.clock.now() < deadline
        {
            self.turn_within(Nanos::MILLISECOND, |_| {});
        }
    }
}

pub(super) fn check_credential(client: &Client<impl LiveNetwork>) -> Result<(), ConnectError> {
    match client.obstacle() {
        Some(refusal @ (Obstacle::BadCredential | Obstacle::NamesSuspended)) => {
            Err(ConnectError::Credential(CredentialError(refusal.to_string())))
        }
        _ if client.is_replaced() => Err(ConnectError::Replaced),
        _ => Ok(()),
    }
}

pub(super) fn diagnose(
    client: &Client<impl LiveNetwork>,
    named: Option<&MemberAddresses>,
) -> Option<String> {
    let network = client.network();
    let send_error = || {
        let error = io::Error::from_raw_os_error(network.last_send_errno()?);
        Some(format!("cannot send to the nodes: {error}"))
    };
    let obstacle = client.obstacle().or_else(|| key_obstacle(network));
    let unresolved = || named?.failures();
    obstacle.map(|obstacle| obstacle.to_string()).or_else(unresolved).or_else(send_error)
}

pub(super) fn follow_names(
    client: &mut Client<impl LiveNetwork>,
    named: Option<&mut MemberAddresses>,
    now: Nanos,
) {
    if let Some(named) = named
        && client.node().is_none()
        && named.refresh(now)
    {
        let located = named.located();
        if !located.is_empty() {
            client.set_members(located.into_iter().map(|(_, address)| address));
        }
    }
}
