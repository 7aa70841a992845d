//! The polled [`Gateway`] with a socket, a clock and an idle strategy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use super::file::ClientConfig;
use super::session::{
    ConnectError, ConnectOptions, UdpClient, check_credential, diagnose, follow_names, use_own_key,
};
use crate::environment::LiveNetwork;
use crate::idle::{Deadlines, Idler};
use crate::names::MemberAddresses;
use crate::security::credential::Credential;
use quorate_base::link::Wake;
use quorate_base::types::{GroupId, Nanos};
use quorate_client::{ClientState, Gateway, SessionEvent, SessionKey, SessionOptions};
use quorate_io::clock::SystemClock;
use quorate_io::net::udp::UdpNetwork;

/// Many sessions over one socket.
///
/// ```no_run
/// use quorate::client::{ClientConfig, SessionEvent, SessionOptions};
///
/// let mut host = ClientConfig::load(std::path::Path::new("client.toml"))?.polled_client()?.into_gateway();
/// host.connect(5_000_000_000)?;
/// let alice = host.gateway.open(SessionOptions::named("alice"))?;
/// let mut opened = false;
/// while host.gateway.state(alice).is_some() {
///     host.turn_within(1_000_000, |_, event| match event {
///         SessionEvent::Opened(_) => opened = true,
///         other => println!("{other:?}"),
///     });
///     if opened && host.gateway.send(alice, b"hello").is_ok() {
///         host.gateway.close(alice);
///     }
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct UdpGateway<N = UdpNetwork> {
    /// The underlying gateway, with `open`, `send`, `query` and `close`.
    pub gateway: Gateway<N>,
    group: GroupId,
    named: Option<MemberAddresses>,
    idler: Idler,
    alarm: Arc<Alarm>,
}

/// Returns a text that changes whenever a channel made from `config` would differ, as after the
/// replacement of its key file.
#[doc(hidden)]
#[must_use]
pub fn channel_settings(config: &ClientConfig) -> String {
    format!("{:?}{} {}", config.key_edition(), config.to_toml(None), config.in_flight_max)
}

/// Remembers a wake-up that precedes the wait.
#[derive(Debug)]
struct Alarm {
    raised: AtomicBool,
    thread: Arc<dyn Wake>,
}

impl std::task::Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.raised.store(true, SeqCst);
        self.thread.wake();
    }
}

impl<N: LiveNetwork> UdpClient<N> {
    /// Makes this client's channel carry many sessions. Its own unanswered requests are dropped.
    #[must_use]
    pub fn into_gateway(self) -> UdpGateway<N> {
        let Self { client, group, named, idler, wake, .. } = self;
        let alarm = Arc::new(Alarm { raised: AtomicBool::new(false), thread: wake });
        UdpGateway { gateway: Gateway::over(client), group, named, idler, alarm }
    }
}

impl UdpGateway {
    /// Creates a gateway with its own UDP socket.
    ///
    /// # Errors
    /// As [`UdpClient::new`].
    pub fn new(options: ConnectOptions) -> Result<Self, ConnectError> {
        UdpClient::new(options).map(UdpClient::into_gateway)
    }
}

impl<N: LiveNetwork> UdpGateway<N> {
    /// Polls until the channel is open. It drops events, so call it before you open sessions.
    ///
    /// # Errors
    /// As [`UdpClient::connect`].
    pub fn connect(&mut self, timeout_ns: u64) -> Result<(), ConnectError> {
        let deadline = self.now().plus(timeout_ns);
        while self.gateway.channel_state() != ClientState::Open {
            check_credential(&self.gateway.channel)?;
            if self.now() >= deadline {
                let state = self.gateway.channel_state();
                return Err(ConnectError::NoLeader { state, waited_ns: timeout_ns });
            }
            self.turn_within(deadline.since(self.now()), |_, _| {});
        }
        Ok(())
    }

    /// As [`Gateway::open`], for a session that proves an identity.
    ///
    /// # Errors
    /// If the credential belongs to another group, or the name is too long.
    pub fn open_as(
        &mut self,
        options: SessionOptions,
        credential: &Credential,
    ) -> Result<SessionKey, ConnectError> {
        let prover = credential.prover(self.group).map_err(ConnectError::Credential)?;
        self.gateway.open_with(options, Some(prover)).map_err(ConnectError::Settings)
    }

    /// Makes a channel that has no shared key continue with this credential.
    pub(super) fn renew(&mut self, credential: &Credential) -> Result<(), ConnectError> {
        let prover = credential.prover(self.group).map_err(ConnectError::Credential)?;
        use_own_key(self.gateway.channel.network_mut(), self.group, credential)?;
        self.gateway.channel.set_prover(prover);
        Ok(())
    }

    /// Polls once without waiting. Returns the amount of work done; 0 means idle.
    pub fn poll(&mut self, handler: impl FnMut(SessionKey, SessionEvent<'_>)) -> usize {
        let now = self.now();
        follow_names(&mut self.gateway.channel, self.named.as_mut(), now);
        self.gateway.poll(now, handler)
    }

    /// Polls once. If there was no work, waits for some, at most `wait_ns` nanoseconds.
    pub fn turn_within(
        &mut self,
        wait_ns: u64,
        handler: impl FnMut(SessionKey, SessionEvent<'_>),
    ) -> usize {
        let work = self.poll(handler);
        let (now, network) = (self.now(), self.gateway.network());
        let soft = network.next_release().unwrap_or(Nanos(u64::MAX)).min(now.plus(wait_ns));
        let deadlines = Deadlines { sharp: Some(self.gateway.deadline()), soft: Some(soft) };
        let has_work = || self.alarm.raised.swap(false, SeqCst) || network.waits();
        self.idler.idle(work, deadlines, now, network.descriptors(), has_work);
        work
    }

    /// Lets another thread end the current or the next wait of [`UdpGateway::turn_within`].
    #[must_use]
    pub fn waker(&self) -> std::task::Waker {
        Arc::clone(&self.alarm).into()
    }

    /// Returns the time on the gateway's monotonic clock.
    #[must_use]
    pub fn now(&self) -> Nanos {
        SystemClock.now()
    }

    /// See [`UdpClient::diagnosis`].
    #[must_use]
    pub fn diagnosis(&self) -> Option<String> {
        diagnose(&self.gateway.channel, self.named.as_ref())
    }

    /// Closes all sessions and the channel, waiting at most `timeout_ns` nanoseconds.
    pub fn close(&mut self, timeout_ns: u64) {
        self.gateway.shut_down();
        let deadline = self.now().plus(timeout_ns);
        while !matches!(self.gateway.channel_state(), ClientState::Closed(_))
            && self.now() < deadline
        {
            self.turn_within(Nanos::MILLISECOND, |_, _| {});
        }
    }
}
