//! A client of one location. It sends requests to whichever side owns the location, the edge or the
//! cluster.

use core::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use mio::{Events, Poll};
use rustls::{ClientConfig, ClientConnection};
use serde_json::Value;

use super::client_credentials::ClientFile;
use super::requests::{ClientEnd, RequestEnd};
use crate::net::connection::EdgeConnection;
use crate::net::connector::{Attempt, Handshake};
use crate::net::pinned_tls::pinned_client;
use crate::net::secret::SignaturePurpose;
use crate::net::secret::random_id;
use quorate_base::frame::locations::{RecordId, is_id};
use quorate_base::types::{Nanos, NodeId};
use quorate_handoff::{
    Ask, BEAT_NS, CALL_MS, CallId, Change, ClientHello, EdgeFrame, HandoffMessage, Pointed,
    Pointer, Refused, Route, SILENCE_NS, Side, Step, is_task_text,
};
use quorate_io::clock::SystemClock;
use quorate_sdk::names::{Family, MemberAddresses};

/// The retry interval during a handoff or an election.
const PAUSE: Duration = Duration::from_millis(100);
/// The server times a request out. The client waits this many nanoseconds longer for that answer.
const GRACE_NS: u64 = 2 * Nanos::SECOND;
/// A side that has left a connection attempt unanswered is not dialled for this long.
const AVOIDED: Duration = Duration::from_secs(10);
/// After that it gets this many nanoseconds, as long as the other side can forward the request.
const PROBE_NS: u64 = 500 * Nanos::MILLISECOND;
/// A placeholder for connection attempts to the edge, which has no node ID.
const EDGE: NodeId = NodeId(0);

const fn not_done(why: String) -> ClientEnd {
    ClientEnd::without_charge(RequestEnd::NotDone(why))
}

fn unknown(why: &str) -> RequestEnd {
    RequestEnd::Unknown(why.to_owned())
}

/// A blocking client that runs methods of one location's modules.
///
/// It finds the current owner by itself, follows redirects, and never resends a request that may
/// have been executed. Create its credentials file with `quorate client new` or
/// [`make_client`](crate::api::client_credentials::make_client).
pub struct LocationClient {
    file: ClientFile,
    /// The TLS configuration for connections to the edge.
    edge: Arc<ClientConfig>,
    pass_on: bool,
    poll: Poll,
    /// The open connection, and the side that it leads to.
    line: Option<(Side, EdgeConnection)>,
    asked: CallId,
}

impl fmt::Debug for LocationClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClientHello { location, name, .. } = self.file.hello;
        write!(f, "LocationClient {name:?} of {location:?}")
    }
}

/// The result of asking one side.
enum Reply {
    Ended(ClientEnd),
    /// The other side owns the location, and has this address.
    There(String),
    /// This side is not the owner, and cannot reach the other. Holds the other side's last address,
    /// and how many milliseconds it has been silent.
    Offline(String, u64),
    /// This side is unreachable, for this reason.
    Nothing(String),
}

impl LocationClient {
    /// Loads a credentials file. The first request goes to the side that last owned the location,
    /// as recorded in `FILE.last`. No connection is made yet.
    ///
    /// # Errors
    /// The file is unreadable, readable by other users, or not a client file.
    pub fn open(file: &Path) -> Result<Self, String> {
        let file = ClientFile::read(file)?;
        let edge = Arc::new(pinned_client(&file.key).map_err(|error| error.to_string())?);
        let poll = Poll::new().map_err(|error| error.to_string())?;
        Ok(Self { file, edge, pass_on: false, poll, line: None, asked: 0 })
    }

    /// If `wanted`, a side that does not own the location forwards requests to the owner instead of
    /// redirecting the client.
    pub const fn pass_on(&mut self, wanted: bool) {
        self.pass_on = wanted;
    }

    /// Returns the bearer token with which a browser acts as this client over HTTPS. Keep it secret.
    #[must_use]
    pub fn panel_token(&self) -> String {
        let hello = self.file.hello;
        let proof = self.file.secret.sign(SignaturePurpose::Panel, &hello.vouched());
        let mut bytes = Vec::new();
        EdgeFrame::Hail(Box::new(ClientHello { proof, ..hello })).append(&mut bytes);
        hex::encode(bytes)
    }

    /// Runs `method` of `module` with the argument `text`, one line of at most 2,048 bytes. Blocks
    /// until the outcome is known, for at most `within` plus two seconds.
    pub fn exec(&mut self, module: &str, method: &str, text: &str, within: Duration) -> ClientEnd {
        let [target, does] = [module, method].map(|id| RecordId::new(id).filter(is_id));
        let (Some(target), Some(method)) = (target, does) else {
            return not_done(format!("invalid module ID {module:?} or method name {method:?}"));
        };
        if !is_task_text(text) {
            return not_done("the argument must be one line of at most 2,048 bytes".into());
        }
        self.want(within, |id, within_ms, pass_on| {
            let text = text.to_owned();
            (id, EdgeFrame::Ask(Box::new(Ask { id, target, method, text, within_ms, pass_on })))
        })
    }

    /// Changes a module's configuration. `fields` is a JSON object with keys of `quorate location
    /// module show --json`, except `system`. The client needs
    /// [`ClientOptions::changes`](crate::api::client_credentials::ClientOptions::changes).
    ///
    /// An edge that owns the location applies the change at once, and queues it if the cluster is
    /// unreachable. A concurrent change in the cluster wins.
    pub fn change(&mut self, module: &str, fields: &Value, within: Duration) -> ClientEnd {
        let (target, fields) = (RecordId::new(module).filter(is_id), fields.to_string());
        let Some(target) = target.filter(|_| is_task_text(&fields)) else {
            return not_done(format!(
                "invalid module ID {module:?}, or a change of more than 2,048 bytes"
            ));
        };
        let (order, by) = (random_id(), self.file.hello.name);
        self.want(within, |_, _, _| {
            let change = Change { order, target, by, base: 0, fields: fields.clone() };
            (order, EdgeFrame::Change(Box::new(change)))
        })
    }

    /// Sends a request to one side, and follows redirects. `frame` builds the request from a call
    /// ID, the remaining milliseconds and the forwarding flag. It also returns the ID that the
    /// response will have.
    fn want(
        &mut self,
        within: Duration,
        frame: impl Fn(CallId, u32, bool) -> (CallId, EdgeFrame),
    ) -> ClientEnd {
        let until = now().plus(u64::try_from(within.as_nanos()).unwrap_or(u64::MAX));
        let mut route = Route::new(self.file.places.first, self.pass_on);
        let mut why = Vec::new();
        let mut silent = self.file.silent;
        loop {
            let (side, pass_on) = route.whom();
            let left = u32::try_from(until.since(now()) / Nanos::MILLISECOND).unwrap_or(u32::MAX);
            if left == 0 {
                return not_done(format!(
                    "neither side accepted the request in time: {}",
                    why.join("; ")
                ));
            }
            self.asked += 1;
            let wanted = frame(self.asked, left.min(*CALL_MS.end()), pass_on);
            let dial_ns = match silent.filter(|(silent, _)| *silent == side) {
                Some((_, at)) if at.elapsed().is_ok_and(|age| age < AVOIDED) => 0,
                Some(_) => PROBE_NS,
                None => SILENCE_NS,
            };
            let refused = match self.ask(side, &wanted, until, dial_ns) {
                Reply::Ended(end) => {
                    if !pass_on && end.charge.is_some() {
                        self.file.pointed(side, "");
                    }
                    return end;
                }
                Reply::There(place) => {
                    self.file.pointed(side.other(), &place);
                    why.clear();
                    Refused::Pointed
                }
                Reply::Offline(place, silent_ms) => {
                    why.push(self.offline(side, &place, silent_ms));
                    Refused::Offline
                }
                Reply::Nothing(text) => {
                    why.push(text);
                    Refused::Unreachable
                }
            };
            match route.refused(refused) {
                Step::Ask => {}
                // The other side cannot help, so the silent one gets its full time after all.
                _ if silent.is_some() => {
                    silent = None;
                    why.clear();
                    route = Route::new(self.file.places.first, self.pass_on);
                }
                Step::AskAgain => sleep(PAUSE),
                Step::GiveUp => {
                    return ClientEnd::without_charge(RequestEnd::Offline(why.join("; ")));
                }
            }
        }
    }

    /// The message for a side that is not the owner and cannot reach the other side.
    fn offline(&self, side: Side, place: &str, silent_ms: u64) -> String {
        let other = if place.is_empty() { self.file.places.of(side.other()) } else { place.into() };
        let [side, there] = [side, side.other()].map(who);
        let silent = silent_ms / 1000;
        format!("{side} is not the owner and has not heard from {there} at {other} for {silent} s")
    }

    fn ask(
        &mut self,
        side: Side,
        wanted: &(CallId, EdgeFrame),
        until: Nanos,
        dial_ns: u64,
    ) -> Reply {
        let nothing = |why: String| Reply::Nothing(format!("{} {why}", who(side)));
        loop {
            let mut line = match self.connected(side, until.min(now().plus(dial_ns))) {
                Ok(Some(line)) => line,
                Ok(None) => {
                    let at = self.file.places.of(side);
                    return nothing(format!("does not respond at {at}"));
                }
                Err(why) => return Reply::Ended(not_done(why)),
            };
            match exchange(&mut self.poll, &mut line, wanted, until.plus(GRACE_NS)) {
                Ok(Some(said)) => {
                    self.line = Some((side, line));
                    return said;
                }
                // The node is no longer the leader and did not accept the request, so retry.
                Ok(None) if now() < until => {}
                Ok(None) => return nothing("is electing a leader".into()),
                Err(error) => {
                    let why =
                        format!("the request may have been executed; connection lost: {error}");
                    return Reply::Ended(ClientEnd::without_charge(unknown(&why)));
                }
            }
        }
    }

    /// Returns the open connection to `side` if it still works, or else a new one. Returns `None`
    /// if that side does not answer.
    ///
    /// # Errors
    /// That side rejects the client's credentials.
    fn connected(&mut self, side: Side, give_up: Nanos) -> Result<Option<EdgeConnection>, String> {
        if now() >= give_up {
            return Ok(None);
        }
        if let Some((to, mut line)) = self.line.take()
            && to == side
            && is_up(&mut line)
        {
            return Ok(Some(line));
        }
        loop {
            let result = self.dial(side, give_up);
            self.file.set_silent(side, matches!(result, ConnectResult::Nobody) && now() >= give_up);
            match result {
                // The cluster may be electing a leader.
                ConnectResult::Elsewhere if now() < give_up => sleep(PAUSE),
                ConnectResult::Elsewhere | ConnectResult::Nobody => return Ok(None),
                ConnectResult::In(line) => return Ok(Some(*line)),
                ConnectResult::Refused => {
                    let text = "rejected this client: it has expired or been revoked, or the \
                         location's secret has changed";
                    return Err(format!("{} {text}", who(side)));
                }
            }
        }
    }

    /// Connects to all addresses of a side in parallel.
    fn dial(&mut self, side: Side, give_up: Nanos) -> ConnectResult {
        let mut attempts = match side {
            Side::Master => {
                let mut nodes = MemberAddresses::new(self.file.places.nodes.clone(), Family::Any);
                nodes.wait_at_most(Duration::from_nanos(give_up.since(now())));
                Attempt::at_all(&self.poll, &self.file.trust, &nodes.located())
            }
            Side::Edge => {
                let at = self.file.places.edge;
                let tls = ClientConnection::new(Arc::clone(&self.edge), at.ip().into());
                let begin = |tls| Attempt::begin(&self.poll, EDGE, at, tls).ok();
                tls.ok().and_then(begin).into_iter().collect()
            }
        };
        let mut events = Events::with_capacity(16);
        let mut dialled = ConnectResult::Nobody;
        while !attempts.is_empty() && now() < give_up {
            for mut attempt in core::mem::take(&mut attempts) {
                match attempt.step(|line| self.greeting(line)) {
                    Handshake::In(_) => return ConnectResult::In(Box::new(attempt.line)),
                    Handshake::Waits => attempts.push(attempt),
                    Handshake::Refused => return ConnectResult::Refused,
                    Handshake::Elsewhere => dialled = ConnectResult::Elsewhere,
                    Handshake::Doubtful(_) | Handshake::Gone(_) => {}
                }
            }
            if !attempts.is_empty() {
                wait(&mut self.poll, &mut events, give_up);
            }
        }
        dialled
    }

    /// The client's hello, signed for this connection.
    fn greeting(&self, line: &EdgeConnection) -> Option<EdgeFrame> {
        let hello = self.file.hello;
        let challenge = line.challenge(&hello.location, hello.until_s)?;
        let proof = self.file.secret.sign(SignaturePurpose::Client, &challenge);
        Some(EdgeFrame::Hail(Box::new(ClientHello { proof, ..hello })))
    }
}

/// The result of connecting to one side.
enum ConnectResult {
    In(Box<EdgeConnection>),
    /// A peer answered, but cannot serve clients now.
    Elsewhere,
    Refused,
    Nobody,
}

const fn who(side: Side) -> &'static str {
    match side {
        Side::Edge => "the edge",
        Side::Master => "the cluster",
    }
}

fn now() -> Nanos {
    SystemClock.now()
}

/// Sleeps until a socket is ready, or until the deadline.
fn wait(poll: &mut Poll, events: &mut Events, until: Nanos) {
    let sleep = until.since(now()).max(Nanos::MILLISECOND);
    // After a failed poll, the caller's loop tries again.
    let _ = poll.poll(events, Some(Duration::from_nanos(sleep)));
}

/// Whether an idle connection still works. Discards late responses to earlier requests.
fn is_up(line: &mut EdgeConnection) -> bool {
    loop {
        match line.hear() {
            Ok(Some(EdgeFrame::Turned(_))) | Err(_) => return false,
            Ok(Some(_)) => {}
            Ok(None) => return true,
        }
    }
}

/// Sends a request and waits for its reply. Returns `None` if the node did not accept it because it
/// is not the leader.
fn exchange(
    poll: &mut Poll,
    line: &mut EdgeConnection,
    (asked, frame): &(CallId, EdgeFrame),
    give_up: Nanos,
) -> io::Result<Option<Reply>> {
    line.say(frame)?;
    let mut events = Events::with_capacity(16);
    let mut beat_at = now().plus(BEAT_NS);
    loop {
        match line.flush().and_then(|()| line.hear())? {
            Some(EdgeFrame::Answer(answer)) if answer.id == *asked => {
                return Ok(Some(Reply::Ended(answer.result.into())));
            }
            Some(EdgeFrame::Pointer(Pointer { id, why, place })) if id == *asked => {
                return Ok(Some(match why {
                    Pointed::Offline(silent_ms) => Reply::Offline(place, silent_ms),
                    Pointed::There | Pointed::Served => Reply::There(place),
                }));
            }
            Some(EdgeFrame::Turned(_)) => return Ok(None),
            // A late response to an earlier request.
            Some(_) => continue,
            None => {}
        }
        if now() >= give_up {
            return Err(io::ErrorKind::TimedOut.into());
        }
        if now() >= beat_at {
            beat_at = now().plus(BEAT_NS);
            line.say(&EdgeFrame::Word(HandoffMessage::Beat(0)))?;
        }
        wait(poll, &mut events, beat_at.min(give_up));
    }
}
