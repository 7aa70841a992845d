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
use crate::edge::{
    Ask, BEAT_NS, CALL_MS, CallId, Change, ClientHello, EdgeFrame, HandoffMessage, Pointed,
    Pointer, Refused, Route, SILENCE_NS, Side, Step, is_task_text,
};
use crate::frame::locations::{RecordId, is_id};
use crate::io::clock::SystemClock;
use crate::runtime::edge::net::connection::EdgeConnection;
use crate::runtime::edge::net::connector::{Attempt, Handshake};
use crate::runtime::edge::net::pinned_tls::pinned_client;
use crate::runtime::edge::net::secret::SignaturePurpose;
use crate::runtime::edge::net::secret::random_id;
use crate::runtime::names::{Family, MemberAddresses};
use crate::types::{Nanos, NodeId};

/// While the sides hand over, or elect somebody, they are asked this often.
const PAUSE: Duration = Duration::from_millis(100);
/// Whoever is asked ends what takes too long; the client waits so much longer to hear that, ns.
const GRACE_NS: u64 = 2 * Nanos::SECOND;
/// What stands where a side is: an edge has no number.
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
/// [`make_client`](crate::runtime::make_client).
pub struct LocationClient {
    file: ClientFile,
    /// How the edge is dialled.
    edge: Arc<ClientConfig>,
    pass_on: bool,
    poll: Poll,
    /// To whom it is connected.
    line: Option<(Side, EdgeConnection)>,
    asked: CallId,
}

impl fmt::Debug for LocationClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClientHello { location, name, .. } = self.file.hello;
        write!(f, "LocationClient {name:?} of {location:?}")
    }
}

/// What a side said.
enum Reply {
    Ended(ClientEnd),
    /// The other one is in charge, and there.
    There(String),
    /// It is not in charge, and cannot ask the other one, which was there; for so long, ms.
    Offline(String, u64),
    /// It cannot be reached.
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
    /// [`ClientOptions::changes`](crate::runtime::ClientOptions::changes).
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

    /// Asks one side, and then where it is pointed. `frame` says what is wanted, by a number for it, how long it may take in ms,
    /// and whether it is to be passed on; and by which number it is answered.
    fn want(
        &mut self,
        within: Duration,
        frame: impl Fn(CallId, u32, bool) -> (CallId, EdgeFrame),
    ) -> ClientEnd {
        let until = now().plus(u64::try_from(within.as_nanos()).unwrap_or(u64::MAX));
        let mut route = Route::new(self.file.places.first, self.pass_on);
        let mut why = Vec::new();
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
            let refused = match self.ask(side, &wanted, until) {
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
                Step::AskAgain => sleep(PAUSE),
                Step::GiveUp => {
                    return ClientEnd::without_charge(RequestEnd::Offline(why.join("; ")));
                }
            }
        }
    }

    /// What a side says that is cut off, with where the other one is.
    fn offline(&self, side: Side, place: &str, silent_ms: u64) -> String {
        let other = if place.is_empty() { self.file.places.of(side.other()) } else { place.into() };
        let [side, there] = [side, side.other()].map(who);
        let silent = silent_ms / 1000;
        format!("{side} is not the owner and has not heard from {there} at {other} for {silent} s")
    }

    fn ask(&mut self, side: Side, wanted: &(CallId, EdgeFrame), until: Nanos) -> Reply {
        let nothing = |why: String| Reply::Nothing(format!("{} {why}", who(side)));
        loop {
            let mut line = match self.connected(side, until) {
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
                // That node leads no more, and has not taken it.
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

    /// The connection to that side: the one that is there, if it is still good, or a new one. None: it does not answer.
    ///
    /// # Errors
    /// It does not let this client in.
    fn connected(&mut self, side: Side, until: Nanos) -> Result<Option<EdgeConnection>, String> {
        if let Some((to, mut line)) = self.line.take()
            && to == side
            && is_up(&mut line)
        {
            return Ok(Some(line));
        }
        let give_up = until.min(now().plus(SILENCE_NS));
        loop {
            match self.dial(side, give_up) {
                // A group that just elects somebody.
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

    /// Dials all places of a side at once.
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

    /// Who this is, proven on that connection.
    fn greeting(&self, line: &EdgeConnection) -> Option<EdgeFrame> {
        let hello = self.file.hello;
        let challenge = line.challenge(&hello.location, hello.until_s)?;
        let proof = self.file.secret.sign(SignaturePurpose::Client, &challenge);
        Some(EdgeFrame::Hail(Box::new(ClientHello { proof, ..hello })))
    }
}

/// What came of dialling a side.
enum ConnectResult {
    In(Box<EdgeConnection>),
    /// Somebody answers, and cannot serve clients now.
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

/// Sleeps until something comes, or until then.
fn wait(poll: &mut Poll, events: &mut Events, until: Nanos) {
    let sleep = until.since(now()).max(Nanos::MILLISECOND);
    // What the poll could not do it is asked again.
    let _ = poll.poll(events, Some(Duration::from_nanos(sleep)));
}

/// Whether a connection that was not used for a while is still good. What came too late for its request is forgotten.
fn is_up(line: &mut EdgeConnection) -> bool {
    loop {
        match line.hear() {
            Ok(Some(EdgeFrame::Turned(_))) | Err(_) => return false,
            Ok(Some(_)) => {}
            Ok(None) => return true,
        }
    }
}

/// Says what is wanted, and waits for what comes of it. None: it was not taken, for that node does not lead.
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
            // What came of another one, too late.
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
