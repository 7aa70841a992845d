//! The server's side of one SoupBinTCP connection.

use super::history::{Claim, History, Start, session_name, split_session};
use super::notice::{
    COMMITTED_NOTICE, FINGERPRINT_NOTICE, MEMBERS_NOTICE, Notice, READ_NOTICE, Refusal,
    SCHEMA_NOTICE, TRUNK_NOTICE, fingerprint_notice, parse_fingerprint,
};
use super::soup::{PAYLOAD_BYTES_MAX, Packet, append_sequenced};
use quorate_base::frame::lineage::Fingerprint;
use quorate_base::types::Nanos;

/// The largest payload that a subscriber may send.
pub const CLIENT_PAYLOAD_BYTES_MAX: usize = 256;
/// The most packets that a subscriber may send per heartbeat interval.
pub const CLIENT_PACKETS_MAX: u32 = 1000;
/// Each side sends a heartbeat after this long without sending.
pub const HEARTBEAT_NS: u64 = Nanos::SECOND;
/// How long a login waits for a lagging node to reach the requested message.
pub const LAG_WAIT_NS: u64 = Nanos::SECOND;
/// How long a refusal may take to be written.
const CLOSE_NS: u64 = Nanos::SECOND;
/// An idle connection keeps at most this much buffer.
const IDLE_BUFFER_BYTES: usize = 4096;

/// The deadlines of a connection, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// From the TCP connection to the login request.
    pub login_ns: u64,
    /// Between two packets of a subscriber.
    pub silence_ns: u64,
}

/// A login request.
#[derive(Clone, PartialEq, Eq)]
pub struct Request {
    pub user: Vec<u8>,
    pub password: Vec<u8>,
    /// The stream's name, not yet validated.
    pub stream: Vec<u8>,
    pub claim: Claim,
    pub start: Start,
    pub received_at: Nanos,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// No login request has arrived.
    Connected,
    /// The caller must accept or refuse [`Connection::request`].
    Requested,
    Streaming,
    /// A refusal or the schema is being written.
    Closing,
    /// The caller must close the socket.
    Closed,
}

/// The state of a connection. The caller moves bytes between it and the socket.
pub struct Connection {
    timeouts: Timeouts,
    phase: Phase,
    /// When the current phase times out.
    deadline: Nanos,
    heartbeat_at: Nanos,
    /// The end of the current interval, and the packets received in it.
    packets: (Nanos, u32),
    /// The subscriber's [`Notice::Subscribe`], if it sent one.
    notice: Option<Notice>,
    /// The fingerprint that the subscriber sent, if it did.
    fingerprint: Option<Fingerprint>,
    /// The members that the subscriber knows, if it has asked for them.
    members: Option<String>,
    /// The login asks for the schema instead of a stream.
    wants_schema: bool,
    wants_trunk: bool,
    /// See [`Connection::unread_from`].
    unread_from: Option<u64>,
    uncommitted_from: Option<u64>,
    request: Option<Request>,
    /// The login's session field, unless a notice has replaced it.
    session: Option<Vec<u8>>,
    refusal: Option<Refusal>,
    input: Vec<u8>,
    output: Vec<u8>,
    written: usize,
}

/// The message number in a notice that starts with `prefix`.
fn number_after(prefix: &str, text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.strip_prefix(prefix)?.parse().ok().filter(|number| *number > 0)
}

impl Connection {
    #[must_use]
    pub fn new(timeouts: Timeouts, now: Nanos) -> Self {
        Self {
            timeouts,
            phase: Phase::Connected,
            deadline: now.plus(timeouts.login_ns),
            heartbeat_at: now,
            packets: (now, 0),
            notice: None,
            fingerprint: None,
            members: None,
            wants_schema: false,
            wants_trunk: false,
            unread_from: None,
            uncommitted_from: None,
            request: None,
            session: None,
            refusal: None,
            input: Vec::new(),
            output: Vec::new(),
            written: 0,
        }
    }

    #[must_use]
    pub fn phase(&self) -> Phase {
        self.phase
    }

    #[must_use]
    pub fn request(&self) -> Option<&Request> {
        self.request.as_ref()
    }

    /// The session field of a standard client's login. The libraries send a notice instead.
    #[must_use]
    pub(crate) fn session_field(&self) -> Option<&[u8]> {
        self.session.as_deref()
    }

    /// Why the server ended the connection, if it did.
    #[must_use]
    pub fn refusal(&self) -> Option<&Refusal> {
        self.refusal.as_ref()
    }

    /// Whether the connection has been neither refused nor closed.
    #[must_use]
    pub fn is_open(&self) -> bool {
        !matches!(self.phase, Phase::Closing | Phase::Closed)
    }

    /// Processes bytes from the subscriber.
    pub fn receive(&mut self, bytes: &[u8], now: Nanos) {
        let mut input = core::mem::take(&mut self.input);
        input.extend_from_slice(bytes);
        let mut used = 0;
        while self.is_open() {
            match Packet::read(&input[used..], CLIENT_PAYLOAD_BYTES_MAX) {
                Ok(Some((packet, length))) => {
                    used += length;
                    self.handle(packet, now);
                }
                Ok(None) => {
                    input.drain(..used);
                    self.input = input;
                    return;
                }
                Err(error) => self.refuse(Refusal::unavailable(error.to_string()), now),
            }
        }
    }

    fn handle(&mut self, packet: Packet<'_>, now: Nanos) {
        if now >= self.packets.0 {
            self.packets = (now.plus(HEARTBEAT_NS), 0);
        }
        self.packets.1 += 1;
        if self.packets.1 > CLIENT_PACKETS_MAX {
            let text = format!("more than {CLIENT_PACKETS_MAX} packets in a second");
            return self.refuse(Refusal::unavailable(text), now);
        }
        match (packet, self.phase) {
            (Packet::Debug(text), _) if text.starts_with(COMMITTED_NOTICE.as_bytes()) => {
                self.uncommitted_from =
                    number_after(COMMITTED_NOTICE, text).or(self.uncommitted_from);
            }
            (Packet::Debug(text), Phase::Connected) => {
                if let notice @ Some(Notice::Subscribe { .. }) = Notice::parse(text) {
                    self.notice = notice;
                } else if text == SCHEMA_NOTICE.as_bytes() {
                    self.wants_schema = true;
                } else if text == TRUNK_NOTICE.as_bytes() {
                    self.wants_trunk = true;
                } else if text.starts_with(MEMBERS_NOTICE.as_bytes()) {
                    self.members = Some(String::new());
                } else if text.starts_with(FINGERPRINT_NOTICE.as_bytes()) {
                    self.fingerprint = parse_fingerprint(text);
                    if self.fingerprint.is_none() {
                        let text = "a fingerprint must have 48 hexadecimal digits";
                        self.refuse(Refusal::unavailable(text), now);
                    }
                }
            }
            (Packet::Login { user, password, session, next }, Phase::Connected) => {
                let ((stream, claim), oldest) = match self.notice {
                    Some(Notice::Subscribe { stream, claim, from_oldest }) => {
                        ((stream.as_str().into(), claim), from_oldest)
                    }
                    _ => (split_session(session), false),
                };
                self.session = self.notice.is_none().then(|| session.to_vec());
                let start = if oldest { Start::Oldest } else { Start::At(next) };
                let (user, password) = (user.to_vec(), password.to_vec());
                self.request =
                    Some(Request { user, password, stream, claim, start, received_at: now });
                self.phase = Phase::Requested;
                self.deadline = now.plus(LAG_WAIT_NS + self.timeouts.silence_ns);
            }
            (Packet::Debug(text), Phase::Streaming) => {
                self.unread_from = number_after(READ_NOTICE, text).or(self.unread_from);
                self.deadline = now.plus(self.timeouts.silence_ns);
            }
            (Packet::ClientHeartbeat, Phase::Streaming) => {
                self.deadline = now.plus(self.timeouts.silence_ns);
            }
            (Packet::Debug(_) | Packet::ClientHeartbeat, _) => {}
            (Packet::Logout, _) => self.leave(),
            _ => {
                let text = "a subscriber may send only one login, heartbeats and a logout";
                self.refuse(Refusal::unavailable(text), now);
            }
        }
    }

    /// Accepts the login. The first message pushed must have the number `next`.
    pub fn accept(&mut self, history: &History, next: u64, now: Nanos) {
        self.accept_as(&session_name(history.stream, history.generation), history, next, now);
    }

    /// As [`Connection::accept`], with this session name.
    pub(crate) fn accept_as(&mut self, session: &[u8], history: &History, next: u64, now: Nanos) {
        if self.session_field().is_none() {
            self.send(&Notice::Accepted { generation: history.generation, last: history.next - 1 });
        }
        Packet::Accepted { session, next }.append(&mut self.output);
        (self.phase, self.deadline) = (Phase::Streaming, now.plus(self.timeouts.silence_ns));
    }

    /// Tells a library, before the acceptance, that the node's newest message may not be the stream's.
    pub(crate) fn warn_of_staleness(&mut self) {
        if self.notice.is_some() {
            self.send(&Notice::NoLeader);
        }
    }

    /// Sends the members' output addresses to a subscriber that wants them and has other ones.
    pub fn announce_members(&mut self, outputs: &str) {
        if let Some(known) = &mut self.members
            && known != outputs
            && self.phase == Phase::Streaming
        {
            outputs.clone_into(known);
            Packet::Debug(format!("{MEMBERS_NOTICE}{outputs}").as_bytes()).append(&mut self.output);
        }
    }

    /// The login request, if it asks for the schema.
    #[must_use]
    pub fn schema_request(&self) -> Option<&Request> {
        self.request.as_ref().filter(|_| self.wants_schema)
    }

    /// Whether the client has asked to use the socket as a trunk, once this connection is closed.
    #[must_use]
    pub fn wants_trunk(&self) -> bool {
        self.wants_trunk && self.request.is_none() && self.refusal.is_none()
    }

    /// Sends the schema's JSON, and closes the connection.
    pub fn send_schema(&mut self, json: &[u8], now: Nanos) {
        for part in json.chunks(PAYLOAD_BYTES_MAX) {
            Packet::Unsequenced(part).append(&mut self.output);
        }
        Packet::Debug(SCHEMA_NOTICE.as_bytes()).append(&mut self.output);
        (self.phase, self.deadline) = (Phase::Closing, now.plus(self.timeouts.silence_ns));
    }

    /// Explains the refusal, rejects the login if none was accepted, and closes the connection.
    pub fn refuse(&mut self, refusal: Refusal, now: Nanos) {
        if !self.is_open() {
            return;
        }
        self.send(&Notice::Refused(refusal.clone()));
        if self.phase != Phase::Streaming {
            Packet::Rejected(refusal.code()).append(&mut self.output);
        }
        self.refusal = Some(refusal);
        (self.phase, self.deadline) = (Phase::Closing, now.plus(CLOSE_NS));
    }

    /// The first message that a library had not read at its last heartbeat. Later ones may lie in
    /// the buffers of a subscriber that hangs. For a program that commits, it is the first uncommitted one.
    #[must_use]
    pub fn unread_from(&self) -> Option<u64> {
        self.uncommitted_from.or(self.unread_from)
    }

    /// Ends a connection that the subscriber has closed in order. One that is killed with unread
    /// bytes resets it instead.
    pub fn leave(&mut self) {
        self.unread_from = None;
        self.close();
    }

    /// Ends the connection without sending anything more.
    pub fn close(&mut self) {
        self.phase = Phase::Closed;
        self.discard();
    }

    /// Queues the next message. One that exceeds a packet starts with unsequenced packets, so that
    /// each message still has exactly one sequenced packet.
    #[inline]
    pub fn push(&mut self, mut message: &[u8]) {
        while message.len() > PAYLOAD_BYTES_MAX {
            let (part, rest) = message.split_at(PAYLOAD_BYTES_MAX);
            Packet::Unsequenced(part).append(&mut self.output);
            message = rest;
        }
        Packet::Sequenced(message).append(&mut self.output);
    }

    /// Drops the queued bytes. Unless the connection is closed, none of them may have been written.
    pub fn discard(&mut self) {
        self.output.clear();
        self.written = 0;
    }

    /// Checks the deadlines, and queues a heartbeat if one is due. A heartbeat says that there is no
    /// newer message, so only a current node sends it.
    pub fn tick(&mut self, now: Nanos, is_current: bool) {
        if now >= self.deadline {
            let (what, ns) = match self.phase {
                Phase::Connected => ("no login request", self.timeouts.login_ns),
                Phase::Requested | Phase::Streaming => ("no heartbeat", self.timeouts.silence_ns),
                Phase::Closing | Phase::Closed => return self.close(),
            };
            let text = format!("{what} within {} ms", ns / Nanos::MILLISECOND);
            self.refuse(Refusal::unavailable(text), now);
        } else if self.phase == Phase::Streaming
            && self.output.is_empty()
            && now >= self.heartbeat_at
        {
            self.output.shrink_to(IDLE_BUFFER_BYTES);
            if is_current {
                Packet::ServerHeartbeat.append(&mut self.output);
            }
        }
    }

    /// The bytes to write to the socket.
    #[must_use]
    pub fn pending(&self) -> &[u8] {
        &self.output[self.written..]
    }

    /// Records that the socket took `count` of the pending bytes.
    pub fn wrote(&mut self, count: usize, now: Nanos) {
        self.written += count;
        self.heartbeat_at = now.plus(HEARTBEAT_NS);
        if self.written == self.output.len() {
            self.discard();
            if self.phase == Phase::Closing {
                self.close();
            }
        }
    }

    fn send(&mut self, notice: &Notice) {
        Packet::Debug(notice.to_string().as_bytes()).append(&mut self.output);
    }
}

/// Fingerprints, which only subscribers that have sent one receive.
impl Connection {
    /// The subscriber's fingerprint of the messages before its start.
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        self.fingerprint.unwrap_or_default()
    }

    /// Whether the subscriber has resumed from a position.
    #[must_use]
    pub fn has_position(&self) -> bool {
        self.fingerprint().term != 0
    }

    /// Answers with the node's, before the acceptance. Use [`Connection::push_with`] from then on.
    pub(crate) fn confirm_fingerprint(&mut self, fingerprint: Fingerprint) {
        if self.fingerprint.is_some() {
            Packet::Debug(fingerprint_notice(fingerprint).as_bytes()).append(&mut self.output);
        }
    }

    /// As [`Connection::push`].
    #[inline]
    pub(crate) fn push_with(&mut self, fingerprint: Fingerprint, message: &[u8]) {
        if self.fingerprint.is_none() {
            self.push(message);
        } else if Fingerprint::BYTES + message.len() <= PAYLOAD_BYTES_MAX {
            append_sequenced(&mut self.output, &fingerprint.to_bytes(), message);
        } else {
            Packet::Unsequenced(&fingerprint.to_bytes()).append(&mut self.output);
            self.push(message);
        }
    }
}
