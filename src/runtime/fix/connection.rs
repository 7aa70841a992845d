//! The life of one connection: authentication, its two threads, and its end.

use core::fmt::{self, Display};
use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use ring::digest::{SHA256, digest};
use rustls::ServerConfig;

use super::config::{Counterparty, GatewayConfig};
use super::detour::Detour;
use super::inbound::Inbound;
use super::outbound::Outbound;
use super::reach::Reach;
use super::reader::Reader;
use super::report::{Counters, Report};
use super::roster::{Member, Roster};
use super::socket::Socket;
use super::{Result, TICK, tls, wall_time};
use crate::telemetry::event_sink::EventCode;
use quorate_base::text::escape::quoted;
use quorate_host::client::file::ClientConfig;
use quorate_host::security::credential::Credential;
use quorate_io::clock::SystemClock;
use quorate_io::wake::parking;
use quorate_machine::fix::dialect::Dialect;
use quorate_machine::fix::input::Received;
use quorate_machine::fix::throttle::Throttle;
use quorate_machine::fix::window::Activity;
use quorate_machine::fix::wire::find_field;
use quorate_machine::fix::{BODY_BYTES_MAX, Frame, Input, Version, tag};
use quorate_machine::service::StreamName;

/// For the TLS handshake and the whole Logon together.
const LOGON_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECTIONS_PER_COUNTERPARTY_MAX: u64 = 16;

/// What all connections share.
pub(super) struct Shared {
    pub(super) roster: RwLock<Arc<Roster>>,
    /// Held during a reload.
    pub(super) reloading: Mutex<()>,
    pub(super) report: Report,
    pub(super) reach: Reach,
    pub(super) detour: Detour,
    pub(super) activity: Activity,
    pub(super) encode: fn(Input, &mut Vec<u8>) -> io::Result<()>,
    pub(super) describe_error: fn(&[u8]) -> Option<String>,
}

impl Shared {
    /// Returns the current settings.
    pub(super) fn roster(&self) -> Arc<Roster> {
        Arc::clone(&self.roster.read().unwrap_or_else(PoisonError::into_inner))
    }
}

/// A connection that has not authenticated. The listener may close it while this value exists.
pub(super) struct Stranger {
    pub(super) tcp: Arc<TcpStream>,
    pub(super) peer: SocketAddr,
    pub(super) is_evicted: AtomicBool,
}

/// What the two threads of an authenticated connection share.
pub(super) struct Link<'a> {
    pub(super) shared: &'a Shared,
    /// The settings at the Logon. `Shared::roster` has the current ones.
    pub(super) roster: &'a Arc<Roster>,
    pub(super) config: &'a GatewayConfig,
    pub(super) party: &'a Counterparty,
    pub(super) dialect: &'a Dialect,
    pub(super) counters: &'a Counters,
    pub(super) throttle: &'a Mutex<Throttle>,
    pub(super) client: ClientConfig,
    pub(super) stream: StreamName,
    pub(super) state: State,
    peer: SocketAddr,
}

#[derive(Default)]
pub(super) struct State {
    /// Set when the Logon is accepted.
    pub(super) accepted: OnceLock<()>,
    /// The wall time of the next reset or closing, or 0 if there is none.
    pub(super) due_at_ns: AtomicU64,
    /// Another connection has kept the Logon out, so it must be sent again.
    pub(super) retries_logon: AtomicBool,
    /// A message or a resend has been transmitted, whose arrival the counterparty should confirm.
    pub(super) has_sent: AtomicBool,
    /// One side has sent its Logout.
    pub(super) is_ending: AtomicBool,
    /// The text of a Logout that the outbound thread needs.
    pub(super) logout: OnceLock<String>,
    /// The first reason for ending the connection.
    reason: OnceLock<String>,
    /// One thread has ended, so the other must end too.
    pub(super) has_ended: AtomicBool,
    /// The last stream record that was passed to the socket since the Logon was accepted.
    pub(super) transmitted: AtomicU64,
    /// The log entry of the last stream record that was read.
    pub(super) read_entry: AtomicU64,
    /// The stream is not being read, because the socket is full or a resend is under way.
    pub(super) is_output_stalled: AtomicBool,
    /// On the monotonic clock.
    pub(super) written_at_ns: AtomicU64,
}

impl State {
    pub(super) fn record(&self, result: Result) {
        if let Err(error) = result {
            self.reason.get_or_init(|| error.to_string());
        }
    }
}

impl Display for Link<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.party.comp_id, self.peer)
    }
}

/// An unauthenticated peer gets no Logout, because only the cluster may assign a sequence number.
pub(super) fn serve(
    shared: &Shared,
    stranger: Arc<Stranger>,
    tls: Option<Arc<ServerConfig>>,
    stop: &AtomicBool,
) {
    let peer = stranger.peer;
    let served = Socket::new(Arc::clone(&stranger.tcp), tls).and_then(|socket| {
        let mut reader = Reader::new(&socket, parking()?.0);
        let first = first_message(&mut reader, stop);
        if stranger.is_evicted.load(Relaxed) {
            return Err("too many connections have not logged on".into());
        }
        let roster = shared.roster();
        let (link, logon) = authenticate(shared, &roster, &socket, peer, &first?)?;
        drop(stranger);
        if link.counters.connections.increment() > CONNECTIONS_PER_COUNTERPARTY_MAX {
            link.counters.connections.decrement();
            return Err(format!("{} has too many connections", link.party.comp_id).into());
        }
        link.state.record(link.relay(&mut reader, &logon, stop));
        link.report_end();
        socket.close();
        link.counters.connections.decrement();
        Ok(())
    });
    if let Err(reason) = served {
        shared.report.refusal(peer, reason);
    }
}

/// Returns the `BeginString` and the body.
fn first_message(reader: &mut Reader<'_>, stop: &AtomicBool) -> Result<[Vec<u8>; 2]> {
    let began = Instant::now();
    let reason = loop {
        #[deny(clippy::wildcard_enum_match_arm)]
        match reader.frame() {
            Frame::Message { version, body, .. } => return Ok([version.to_vec(), body.to_vec()]),
            Frame::Garbled(_) => break "the first bytes are not a valid FIX message".to_owned(),
            Frame::Oversize(length) => break oversize(length),
            Frame::Incomplete if stop.load(Relaxed) => break "the gateway is stopping".to_owned(),
            Frame::Incomplete if began.elapsed() > LOGON_TIMEOUT => {
                break format!("no Logon within {LOGON_TIMEOUT:?}");
            }
            Frame::Incomplete => reader.fill(4 * TICK)?,
            _ => unreachable!("the lint above rejects a missing variant"),
        }
    };
    Err(reason.into())
}

pub(super) fn wrong_version(found: &[u8], expected: Version) -> String {
    format!("Incorrect BeginString {}; expected {}", found.escape_ascii(), expected.begin_string())
}

pub(super) fn oversize(length: u64) -> String {
    format!("BodyLength is {length}; the limit is {BODY_BYTES_MAX}")
}

fn authenticate<'a>(
    shared: &'a Shared,
    roster: &'a Arc<Roster>,
    socket: &Socket,
    peer: SocketAddr,
    [begin_string, body]: &[Vec<u8>; 2],
) -> Result<(Link<'a>, Received)> {
    let config = &roster.config;
    if find_field(body, tag::MSG_TYPE) != Some(b"A") {
        return Err("the first message is not a Logon".into());
    }
    let [sender, target] = [tag::SENDER_COMP_ID, tag::TARGET_COMP_ID]
        .map(|tag| find_field(body, tag).unwrap_or_default());
    let Member { party, account, .. } = roster
        .find(sender)
        .filter(|_| config.comp_id.as_bytes() == target)
        .ok_or_else(|| format!("no session from {} to {}", quoted(sender), quoted(target)))?;
    tls::authenticate(party, socket)?;
    let application_id = find_field(body, tag::DEFAULT_APPL_VER_ID);
    let dialect = roster.dialects.select(party, begin_string, application_id)?;
    let (mut logon, password) = dialect.validate(body).ok_or("the Logon's header is garbled")?;
    let credential = Credential::load(&party.credential)?;
    let expected = party.password.as_deref().unwrap_or(credential.soup_password());
    // The time to compare digests does not show where the passwords differ.
    let [given, expected] = [password, expected.as_bytes()].map(|text| digest(&SHA256, text));
    if !party.no_password && given.as_ref() != expected.as_ref() {
        return Err(format!("wrong or missing Password for {}", party.comp_id).into());
    }
    logon.check_header(&party.comp_id, &config.comp_id, wall_time());
    if dialect.is_stale(&logon) {
        let reason = "differs from the gateway's clock by more than 120 s";
        return Err(format!("the SendingTime of {} {reason}", party.comp_id).into());
    }
    let mut client = config.client.clone();
    client.credential_file = Some(party.credential.clone());
    let (stream, state) = (StreamName::private(credential.name()), State::default());
    let (counters, throttle) = (&account.counters, &account.throttle);
    let link = Link {
        shared,
        roster,
        config,
        party,
        dialect,
        counters,
        throttle,
        client,
        stream,
        state,
        peer,
    };
    Ok((link, logon))
}

impl Link<'_> {
    fn relay(&self, reader: &mut Reader<'_>, logon: &Received, stop: &AtomicBool) -> Result {
        let throttle = self.throttle.lock().unwrap_or_else(PoisonError::into_inner);
        let pause = Duration::from_nanos(throttle.logon_pause_ns(SystemClock.now()));
        drop(throttle);
        thread::sleep(pause);
        let (mut inbound, session) =
            Inbound::connect(self).inspect_err(|_| self.shared.reach.doubt())?;
        let (socket, state) = (reader.socket, &self.state);
        let outbound = Outbound::new(self, socket, session);
        thread::scope(|scope| {
            let mut relay = || {
                let subscriber = outbound.subscribe(|| inbound.poll(Duration::ZERO));
                let subscriber = subscriber.inspect_err(|_| self.shared.reach.doubt())?;
                let outbound = &outbound;
                let thread = thread::Builder::new().name("fix-outbound".to_owned());
                thread.spawn_scoped(scope, move || {
                    state.record(outbound.run(subscriber));
                    state.has_ended.store(true, Relaxed);
                    let _ = socket.tcp.shutdown(Shutdown::Write);
                })?;
                inbound.run(reader, logon, stop)
            };
            state.record(relay());
            state.has_ended.store(true, Relaxed);
            let _ = socket.tcp.shutdown(Shutdown::Write);
            inbound.close();
        });
        Ok(())
    }

    fn report_end(&self) {
        let reason = self.state.reason.get().map_or("closed", String::as_str);
        if self.state.accepted.get().is_some() {
            self.counters.logged_on.decrement();
            self.event(EventCode::FIX_DISCONNECTED, reason);
        } else {
            self.shared.report.refused.increment();
            self.event(EventCode::FIX_REFUSED, reason);
        }
    }

    pub(super) fn event(&self, code: EventCode, text: impl Display) {
        self.shared.report.event(code, self, text);
    }
}
