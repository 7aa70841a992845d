//! One session of a gateway: its timers, and its messages on the shared channel. [`Protocol`] has the
//! rules that it shares with a client that has a channel of its own.

use zerocopy::{FromBytes, FromZeros, IntoBytes};

use super::queue::Queue;
use super::{SessionEvent, SessionKey, SessionOptions};
use crate::answers::{RunAnswers, Verdict, judge};
use crate::protocol::{Protocol, Refused, Welcome};
use crate::query_room::{QUERY_ROOM_BYTES, query_limit};
use crate::session::Session;
use crate::takeover::Hold;
use crate::{Answer, ClientState, CloseCause, Obstacle, Outcome, Refusal, Request, SessionTicket};
use quorate_base::frame::run::LENGTH_BYTES;
use quorate_base::prng::Prng;
use quorate_base::types::{Leadership, Nanos, SessionId, Timestamp};
use quorate_transport::auth::channel_mac::ChannelMac;
use quorate_transport::auth::proof::Prover;
use quorate_transport::channel::deadline::Deadline;
use quorate_transport::channel::gateway::{REQUEST_ENVELOPE, REQUEST_HELLO};
use quorate_transport::channel::message::{AnswerHeader, AnswerKind, RequestHeader, RequestKind};
use quorate_transport::stream::datagram::{DatagramKind, RefuseBody};

/// The wait after a refusal. It doubles with each further one, [`DOUBLINGS_MAX`] times.
const RETRY_NS: u64 = 4 * Nanos::MILLISECOND;
const DOUBLINGS_MAX: u32 = 6;
/// The shortest wait for the answer to a hello, which a leader may drop. It doubles with each
/// repetition, [`HELLO_DOUBLINGS_MAX`] times.
pub(super) const HELLO_NS: u64 = 50 * Nanos::MILLISECOND;
const HELLO_DOUBLINGS_MAX: u32 = 4;
/// A session that falls idle confirms this many bytes of replies at once, so that the cluster can
/// release them. Fewer wait for the next keep-alive.
const CONFIRM_BYTES: usize = 16 * 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Link {
    /// A hello is due at this time.
    Detached(Nanos),
    /// A hello awaits its answer until this time.
    Greeting(Nanos),
    Attached,
    /// Attached, and the close has been sent.
    Leaving,
}

#[derive(Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub(super) struct Carried {
    pub(super) key: SessionKey,
    options: SessionOptions,
    pub(super) protocol: Protocol,
    mac: Option<ChannelMac>,
    /// What its envelopes say about their sender.
    pub(super) owner: u16,
    /// A newer client in this gateway claims the session, so this one sends nothing.
    pub(super) is_held_back: bool,
    /// The request for the stored replies has yet to be sent.
    recall_due: bool,
    /// Draws the epoch for a repeated claim.
    random: Prng,
    pub(super) link: Link,
    /// The leader has asked for the unanswered requests again, which the program does not see as a lost connection.
    is_resending: bool,
    refusals: u32,
    pub(super) queue: Queue,
    in_flight_max: usize,
    sent_at: Nanos,
    /// How often the current hello was repeated.
    repeats: u32,
    /// Since when an answer or the close has been awaited, as of the last check.
    pub(super) waits_since: Option<Nanos>,
    opened: bool,
    pub(super) closing: bool,
    keep_alive_due: bool,
    /// The bytes of the replies since its last message.
    unconfirmed_bytes: usize,
    /// It is in the gateway's queue of sessions with something to send.
    pub(super) listed: bool,
    /// Its last event, once that is known.
    pub(super) ended: Option<SessionEvent<'static>>,
}

impl Carried {
    pub(super) fn new(
        key: SessionKey,
        options: SessionOptions,
        prover: Option<Prover>,
        random: &mut Prng,
    ) -> Self {
        let resume = options.take_over.map(SessionTicket::without_progress).or(options.resume);
        let mut protocol = Protocol::new(resume, random);
        (protocol.prover, protocol.hold.is_strict) = (prover, options.strict_order);
        let seed = protocol.hold.claimant().id;
        if options.take_over.is_some() {
            protocol.hold.take_over();
        }
        if let Some(name) = &options.session_name {
            protocol.claim_name(name);
        }
        Self {
            key,
            options,
            protocol,
            mac: None,
            owner: 0,
            is_held_back: false,
            recall_due: false,
            random: Prng::new(seed),
            link: Link::Detached(Nanos(0)),
            is_resending: false,
            refusals: 0,
            queue: Queue::default(),
            in_flight_max: 1,
            sent_at: Nanos(0),
            repeats: 0,
            waits_since: None,
            opened: false,
            closing: false,
            keep_alive_due: false,
            unconfirmed_bytes: 0,
            listed: false,
            ended: None,
        }
    }

    fn is_attached(&self) -> bool {
        matches!(self.link, Link::Attached | Link::Leaving)
    }

    pub(super) fn state(&self, channel: ClientState) -> ClientState {
        match (channel, self.protocol.obstacle) {
            _ if self.closing => ClientState::Closing,
            (ClientState::Open, Some(Obstacle::NoSpace)) => ClientState::NoSpace,
            (ClientState::Open, Some(Obstacle::NoQuorum { .. })) => ClientState::NoQuorum,
            _ if self.is_resending => channel,
            (ClientState::Open, _) if !self.is_attached() || self.protocol.hold.recalls() => {
                ClientState::Connecting
            }
            _ => channel,
        }
    }

    pub(super) fn submit(
        &mut self,
        channel: &Session,
        kind: RequestKind,
        parts: &[&[u8]],
    ) -> Result<u64, Refusal> {
        self.state(channel.state()).accepts()?;
        let framing = if kind == RequestKind::Batch { LENGTH_BYTES } else { 0 };
        let bytes = parts.iter().map(|part| framing + part.len()).sum();
        if bytes > channel.command_bytes_max {
            return Err(Refusal::TooLong { bytes, bytes_max: channel.command_bytes_max });
        }
        let limit = self.in_flight_max.min(channel.settings.in_flight_max);
        let has_room = if kind == RequestKind::Query {
            self.queue.unanswered() < query_limit(limit, self.protocol.has_unanswered_command())
                && self.queue.has_room(bytes)
        } else {
            self.queue.unanswered() < limit && self.queue.has_room(bytes + QUERY_ROOM_BYTES)
        };
        if !has_room {
            return Err(Refusal::BackPressured);
        }
        let (number, request) = self.protocol.number(kind);
        self.queue.push(request, kind, bytes, parts);
        Ok(number.0)
    }

    /// Starts a new handshake at `at`. Everything unanswered is sent again after it.
    pub(super) fn detach(&mut self, at: Nanos) {
        self.is_resending = false;
        self.protocol.epoch = self.protocol.epoch.saturating_add(1);
        (self.link, self.protocol.invitation) = (Link::Detached(at), 0);
    }

    pub(super) fn retry(&mut self, now: Nanos) {
        self.detach(now.plus(RETRY_NS << self.refusals));
        self.refusals = DOUBLINGS_MAX.min(self.refusals + 1);
    }

    fn wants_close(&self) -> bool {
        self.closing && self.queue.unanswered() == 0
    }

    /// Whether the leader may still be working on a hello. One that it keeps ignoring must not hold
    /// back the other sessions.
    pub(super) fn is_greeting(&self) -> bool {
        matches!(self.link, Link::Greeting(_))
            && self.repeats < HELLO_DOUBLINGS_MAX
            && !self.is_held_back
    }

    /// `allowance_ns` extends the timeouts while the leader is busy.
    pub(super) fn check_timers(&mut self, now: Nanos, channel: &Session, allowance_ns: u64) {
        let timeout_ns = self.protocol.timeout_ns.unwrap_or(self.options.timeout_ns);
        let interval = channel.settings.end.keep_alive_ns.min(timeout_ns / 4);
        self.keep_alive_due |= now.since(self.sent_at) >= interval;
        // A request that still waits for its turn in the gateway cannot have been lost.
        if self.wants_close()
            || self.queue.has_sent()
            || self.protocol.hold.recalls() && !self.recall_due
        {
            let waited = now.since(*self.waits_since.get_or_insert(now));
            let waited = waited.saturating_sub(allowance_ns);
            // A session whose close stays unconfirmed expires. A named one must be sure.
            let is_late = waited >= channel.close_timeout_ns() && !self.protocol.is_named();
            let may_repeat =
                self.link == Link::Attached || self.is_attached() && self.protocol.is_named();
            if self.wants_close() && (self.protocol.id.0 == 0 || is_late) {
                self.ended = Some(SessionEvent::Closed(CloseCause::Asked));
            } else if may_repeat && waited >= channel.answer_timeout_ns() {
                self.detach(now);
            }
        }
    }

    pub(super) fn greet(&mut self, now: Nanos, channel: &mut Session) {
        let [client_sequence, received_through] =
            self.protocol.hold.claimant().words().map(Into::into);
        let header = RequestHeader {
            kind: REQUEST_HELLO,
            client_sequence,
            received_through,
            reserved: (self.key.slot as u16).into(),
            ..RequestHeader::new_zeroed()
        };
        self.protocol.hello(&self.options.name, self.options.timeout_ns, |body, trailer, _| {
            channel.carry(header, &[body, trailer].concat());
        });
        let is_repeated = matches!(self.link, Link::Greeting(_));
        self.repeats = if is_repeated { HELLO_DOUBLINGS_MAX.min(self.repeats + 1) } else { 0 };
        self.link = Link::Greeting(now.plus(channel.at_distance(HELLO_NS << self.repeats, 2)));
    }

    pub(super) fn has_message(&self) -> bool {
        self.link == Link::Attached
            && !self.is_held_back
            && (self.queue.has_unsent()
                || self.recall_due
                || self.keep_alive_due
                || self.wants_close())
    }

    /// Whether it has waited so long for its turn that the leader could soon take it for dead.
    pub(super) fn is_overdue(&self, now: Nanos) -> bool {
        let timeout_ns = self.protocol.timeout_ns.unwrap_or(self.options.timeout_ns);
        self.listed && now.since(self.sent_at) >= timeout_ns / 3
    }

    /// Sends the message that [`Carried::has_message`] has announced. Out of its turn, a session sends a
    /// keep-alive in place of its requests, which may be long.
    #[inline]
    pub(super) fn send_message(&mut self, now: Nanos, channel: &mut Session, has_turn: bool) {
        let received = self.protocol.answered_through;
        let mut kind = RequestKind::KeepAlive;
        if self.wants_close() {
            (kind, self.link) = (RequestKind::Close, Link::Leaving);
        }
        let bare = self.protocol.bare_request(kind);
        let recalls = core::mem::take(&mut self.recall_due) && kind != RequestKind::Close;
        let idle = if recalls { Hold::recall_request() } else { bare };
        let request = if has_turn { self.queue.next_message(received) } else { None };
        let (header, payload, deadline) = request.unwrap_or((idle, &[], None));
        let envelope = RequestHeader {
            kind: REQUEST_ENVELOPE,
            client_sequence: self.protocol.id.0.into(),
            reserved: self.owner.into(),
            ..bare
        };
        if let Some(deadline) = deadline {
            let message = Deadline::message(&header, Timestamp(deadline.get()));
            carry_deadline(channel, self.mac.as_mut(), envelope, message);
        }
        carry_signed(channel, self.mac.as_mut(), envelope, header, payload);
        (self.sent_at, self.keep_alive_due, self.unconfirmed_bytes) = (now, false, 0);
    }

    /// Returns the session's id once, when it first accepts requests.
    #[inline]
    pub(super) fn take_opened(&mut self) -> Option<SessionId> {
        let opens = !self.opened && self.is_attached() && !self.protocol.hold.recalls();
        self.opened |= opens;
        opens.then_some(self.protocol.id)
    }

    /// Handles a welcome or a refusal. Returns `None` unless it attaches the session.
    pub(super) fn on_handshake(
        &mut self,
        now: Nanos,
        leader: Leadership,
        header: &AnswerHeader,
        body: &[u8],
    ) -> Option<()> {
        if self.is_attached() {
            return None;
        }
        if header.flags != DatagramKind::Welcome as u8 {
            let (refusal, _) = RefuseBody::ref_from_prefix(body).ok()?;
            if refusal.nonce.get() == self.protocol.hello_nonce() {
                self.on_refusal(now, leader, refusal, header.sequence.get());
            }
            return None;
        }
        let Welcome { body: welcome, mac } = self.protocol.check_welcome(body)?;
        if !self.protocol.audit_welcome(leader, welcome) {
            self.detach(now);
            return None;
        }
        if let Err(cause) = self.protocol.on_welcome(header.client_sequence.get() as u8, welcome) {
            self.ended = Some(SessionEvent::Closed(cause));
            return None;
        }
        self.protocol.note_timeout(header.sequence.get());
        (self.mac, self.recall_due) = (mac, self.protocol.hold.recalls());
        (self.link, self.sent_at, self.waits_since) = (Link::Attached, now, None);
        self.in_flight_max = welcome.in_flight_max.get().max(1) as usize;
        // Only an answer shows that there is space again.
        self.protocol
            .obstacle
            .take_if(|why| *why != Obstacle::NoSpace || self.queue.unanswered() == 0);
        self.queue.rewind();
        Some(())
    }

    fn on_refusal(&mut self, now: Nanos, leader: Leadership, refusal: &RefuseBody, stamp: u64) {
        let wants_close = self.wants_close();
        let refused = self.protocol.on_refusal(refusal, stamp, wants_close, &mut self.random);
        match (refused, self.protocol.obstacle) {
            (Refused::NotOurs, _) => {}
            (Refused::Replaced, _) => {
                self.protocol.note_replaced(leader);
                self.ended = Some(SessionEvent::Closed(CloseCause::SessionLost));
            }
            (Refused::Unknown(_), _) if self.protocol.ends_probe(leader) => self.detach(now),
            (Refused::Unknown(cause), _) => self.ended = Some(SessionEvent::Closed(cause)),
            (Refused::LowEpoch, _) => self.detach(now),
            (Refused::Invited, _) => {
                (self.link, self.protocol.invitation) = (Link::Detached(now), stamp);
            }
            (
                _,
                Some(
                    why @ (Obstacle::BadCredential
                    | Obstacle::NamesSuspended
                    | Obstacle::SessionsFull
                    | Obstacle::IdentitySessionsFull { .. }
                    | Obstacle::AnonymousSessionsFull { .. }),
                ),
            ) if !self.opened => {
                self.ended = Some(SessionEvent::Refused(why));
            }
            (Refused::ForNow(_), _) => self.retry(now),
        }
    }

    pub(super) fn on_answer(
        &mut self,
        now: Nanos,
        envelope: &AnswerHeader,
        header: &AnswerHeader,
        reply: &[u8],
        handler: &mut impl FnMut(Answer<'_>),
    ) {
        if !self.is_attached() || envelope.client_sequence.get() != self.protocol.id.0 {
            return;
        }
        if self.mac.as_mut().is_some_and(|mac| {
            !mac.verify_message(header.as_bytes(), [reply], envelope.sequence.get())
        }) {
            return self.retry(now);
        }
        match judge(header) {
            Verdict::Run => {
                RunAnswers::new(header, reply).for_each(|answer| self.deliver(answer, handler));
            }
            Verdict::Final(request, outcome) => {
                self.deliver(
                    Answer { request, outcome, sequence: header.sequence(), reply },
                    handler,
                );
                if outcome == Outcome::TooLong {
                    self.ended = Some(SessionEvent::Closed(CloseCause::TooLong));
                }
            }
            Verdict::TryAgain { why } if self.protocol.is_ended_by(why) => {
                self.ended = Some(SessionEvent::Closed(CloseCause::SessionLost));
            }
            Verdict::TryAgain { why } => {
                self.protocol.obstacle = (why == AnswerKind::NoSpace).then_some(Obstacle::NoSpace);
                self.retry(now);
                self.is_resending = why == AnswerKind::BackPressure;
            }
            Verdict::StillWaiting => self.waits_since = None,
            Verdict::AskForSession | Verdict::Nonsense => self.retry(now),
        }
        self.unconfirmed_bytes += reply.len();
        if self.unconfirmed_bytes >= CONFIRM_BYTES && self.queue.unanswered() == 0 {
            self.keep_alive_due = true;
        }
    }

    fn deliver(&mut self, answer: Answer<'_>, handler: &mut impl FnMut(Answer<'_>)) {
        if self.protocol.hold.recalls() {
            self.waits_since = None;
            return self.protocol.hold.on_recalled(answer);
        }
        // A stored reply that is out of turn answers nothing that this client has sent.
        let is_next = answer.request == Request::Command(self.protocol.first_unanswered());
        if (is_next || matches!(answer.request, Request::Query(_)))
            && self.queue.answer(answer.request)
        {
            self.protocol.answered_through.0 += u64::from(is_next);
            (self.waits_since, self.refusals, self.protocol.obstacle) = (None, 0, None);
            self.protocol.hold.on_answer(&answer);
            handler(answer);
        }
    }

    /// Ends a client that was held back for one that now has `session`.
    pub(super) fn lose_to(&mut self, session: SessionId) {
        // Otherwise its own session had ended, and the name has a new one.
        self.protocol.hold.replaced = self.protocol.session().is_none_or(|own| own == session);
        self.ended.get_or_insert(SessionEvent::Closed(CloseCause::SessionLost));
    }

    /// Ends each unanswered request as unknown.
    pub(super) fn give_up(&mut self, mut handler: impl FnMut(Answer<'_>)) {
        while let Some(request) = self.queue.oldest() {
            self.queue.answer(request);
            handler(Answer::unknown(request));
        }
    }
}

/// Queues a message after its envelope, which gets the message's MAC.
#[inline(always)]
fn carry_signed(
    channel: &mut Session,
    mac: Option<&mut ChannelMac>,
    envelope: RequestHeader,
    header: RequestHeader,
    payload: &[u8],
) {
    let tag = mac.map_or(0, |mac| mac.sign_message(header.as_bytes(), &[payload]));
    channel.carry(RequestHeader { received_through: tag.into(), ..envelope }, &[]);
    channel.carry(header, payload);
}

/// It is not inlined, so that the path of a command without a deadline stays short.
#[inline(never)]
fn carry_deadline(
    channel: &mut Session,
    mac: Option<&mut ChannelMac>,
    envelope: RequestHeader,
    message: RequestHeader,
) {
    carry_signed(channel, mac, envelope, message, &[]);
}
