//! One session of a gateway: its handshake, requests and answers.

use zerocopy::{FromBytes, FromZeros, IntoBytes};

use super::queue::Queue;
use super::{SessionEvent, SessionKey, SessionOptions};
use crate::client::answers::{RunAnswers, Verdict, judge};
use crate::client::session::Session;
use crate::client::takeover::{Hold, Refused};
use crate::client::{
    Answer, ClientState, CloseCause, Obstacle, Outcome, Refusal, Request, SessionTicket,
};
use crate::frame::run::LENGTH_BYTES;
use crate::stream::auth::channel_mac::ChannelMac;
use crate::stream::auth::proof::Prover;
use crate::stream::channel::gateway::{REQUEST_ENVELOPE, REQUEST_HELLO};
use crate::stream::channel::message::{AnswerHeader, AnswerKind, RequestHeader, RequestKind};
use crate::stream::prng::Prng;
use crate::stream::transport::datagram::{
    DatagramKind, HelloBody, RefuseBody, RefuseReason, WelcomeBody,
};
use crate::types::{ClientSequence, Nanos, Sequence, SessionId};

/// The wait after a refusal. It doubles with each further one, [`DOUBLINGS_MAX`] times.
const RETRY_NS: u64 = 4 * Nanos::MILLISECOND;
const DOUBLINGS_MAX: u32 = 6;
/// The shortest wait for the answer to a hello, which a leader may drop. It doubles with each
/// repetition, [`HELLO_DOUBLINGS_MAX`] times.
pub(super) const HELLO_NS: u64 = 50 * Nanos::MILLISECOND;
const HELLO_DOUBLINGS_MAX: u32 = 4;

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
    prover: Option<Prover>,
    mac: Option<ChannelMac>,
    /// The session id is 0 until the first welcome of a new session.
    pub(super) ticket: SessionTicket,
    pub(super) hold: Hold,
    /// The request for the stored replies has yet to be sent.
    recall_due: bool,
    /// Draws the epoch for a repeated claim.
    random: Prng,
    pub(super) link: Link,
    invitation: u64,
    refusals: u32,
    pub(super) obstacle: Option<Obstacle>,
    pub(super) queue: Queue,
    next_command: u64,
    next_query: u64,
    in_flight_max: usize,
    sent_at: Nanos,
    /// How often the current hello was repeated.
    repeats: u32,
    /// Since when an answer or the close has been awaited, as of the last check.
    pub(super) waits_since: Option<Nanos>,
    opened: bool,
    pub(super) closing: bool,
    keep_alive_due: bool,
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
        let fresh = SessionTicket {
            session: SessionId(0),
            nonce: random.next_u64().max(1),
            epoch: random.next_u64() >> 1,
            next: ClientSequence(1),
        };
        let given = options.take_over.map(SessionTicket::without_progress).or(options.resume);
        let mut hold = Hold::new(fresh.nonce, given);
        if options.take_over.is_some() {
            hold.take_over();
        }
        let ticket = given.map_or(fresh, |ticket| ticket.next_life(random));
        Self {
            key,
            options,
            prover,
            mac: None,
            ticket,
            hold,
            recall_due: false,
            random: Prng::new(fresh.epoch),
            link: Link::Detached(Nanos(0)),
            invitation: 0,
            refusals: 0,
            obstacle: None,
            queue: Queue::default(),
            next_command: ticket.next.0,
            next_query: 1,
            in_flight_max: 1,
            sent_at: Nanos(0),
            repeats: 0,
            waits_since: None,
            opened: false,
            closing: false,
            keep_alive_due: false,
            listed: false,
            ended: None,
        }
    }

    fn is_attached(&self) -> bool {
        matches!(self.link, Link::Attached | Link::Leaving)
    }

    pub(super) fn state(&self, channel: ClientState) -> ClientState {
        match (channel, self.obstacle) {
            _ if self.closing => ClientState::Closing,
            (ClientState::Open, Some(Obstacle::NoSpace)) => ClientState::NoSpace,
            (ClientState::Open, Some(Obstacle::NoQuorum { .. })) => ClientState::NoQuorum,
            (ClientState::Open, _) if !self.is_attached() || self.hold.recalls() => {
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
        if self.queue.unanswered() >= self.in_flight_max.min(channel.settings.in_flight_max)
            || !self.queue.has_room(bytes)
        {
            return Err(Refusal::BackPressured);
        }
        let (request, next) = match kind {
            RequestKind::Query => (Request::Query(self.next_query), &mut self.next_query),
            _ => (Request::Command(ClientSequence(self.next_command)), &mut self.next_command),
        };
        self.queue.push(request, kind, bytes, parts);
        *next += 1;
        Ok(*next - 1)
    }

    /// Starts a new handshake at `at`. Everything unanswered is sent again after it.
    pub(super) fn detach(&mut self, at: Nanos) {
        self.ticket.epoch = self.ticket.epoch.saturating_add(1);
        (self.link, self.invitation) = (Link::Detached(at), 0);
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
        matches!(self.link, Link::Greeting(_)) && self.repeats < HELLO_DOUBLINGS_MAX
    }

    /// `allowance_ns` extends the timeouts while the leader is busy.
    pub(super) fn check_timers(&mut self, now: Nanos, channel: &Session, allowance_ns: u64) {
        let interval = channel.settings.end.keep_alive_ns.min(self.options.timeout_ns / 4);
        self.keep_alive_due = now.since(self.sent_at) >= interval;
        // A request that still waits for its turn in the gateway cannot have been lost.
        if self.wants_close() || self.queue.has_sent() || self.hold.recalls() && !self.recall_due {
            let waited = now.since(*self.waits_since.get_or_insert(now));
            let waited = waited.saturating_sub(allowance_ns);
            // A session whose close stays unconfirmed expires.
            let is_late = waited >= channel.close_timeout_ns();
            if self.wants_close() && (self.ticket.session.0 == 0 || is_late) {
                self.ended = Some(SessionEvent::Closed(CloseCause::Asked));
            } else if self.link == Link::Attached && waited >= channel.answer_timeout_ns() {
                self.detach(now);
            }
        }
    }

    pub(super) fn greet(&mut self, now: Nanos, channel: &mut Session) {
        let SessionTicket { session, nonce, epoch, .. } = self.ticket;
        let hello = HelloBody {
            nonce: nonce.into(),
            session: self.hold.session_word(session).into(),
            epoch: epoch.into(),
            timeout: self.options.timeout_ns.into(),
        };
        let proof =
            self.prover.map(|prover| prover.prove(&hello, core::mem::take(&mut self.invitation)));
        let name = proof.as_ref().map_or(self.options.name.as_bytes(), IntoBytes::as_bytes);
        let [client_sequence, received_through] = self.hold.claimant().words().map(Into::into);
        let header = RequestHeader {
            kind: REQUEST_HELLO,
            client_sequence,
            received_through,
            reserved: (self.key.slot as u16).into(),
            ..RequestHeader::new_zeroed()
        };
        channel.carry(header, &[hello.as_bytes(), name].concat());
        let is_repeated = matches!(self.link, Link::Greeting(_));
        self.repeats = if is_repeated { HELLO_DOUBLINGS_MAX.min(self.repeats + 1) } else { 0 };
        self.link = Link::Greeting(now.plus(channel.at_distance(HELLO_NS << self.repeats, 2)));
    }

    pub(super) fn has_message(&self) -> bool {
        self.link == Link::Attached
            && (self.queue.has_unsent()
                || self.recall_due
                || self.keep_alive_due
                || self.wants_close())
    }

    /// Sends the message that [`Carried::has_message`] has announced.
    pub(super) fn send_message(&mut self, now: Nanos, channel: &mut Session) {
        let received = ClientSequence(self.ticket.next.0 - 1);
        let mut kind = RequestKind::KeepAlive;
        if self.wants_close() {
            (kind, self.link) = (RequestKind::Close, Link::Leaving);
        }
        let length = (size_of::<RequestHeader>() as u32).into();
        let bare = RequestHeader { length, ..RequestHeader::new(kind, self.ticket.next, received) };
        let recalls = core::mem::take(&mut self.recall_due) && kind != RequestKind::Close;
        let idle = if recalls { Hold::recall_request() } else { bare };
        let (header, payload) = self.queue.next_message(received).unwrap_or((idle, &[]));
        let tag =
            self.mac.as_mut().map_or(0, |mac| mac.sign_message(header.as_bytes(), &[payload]));
        let envelope = RequestHeader {
            kind: REQUEST_ENVELOPE,
            client_sequence: self.ticket.session.0.into(),
            received_through: tag.into(),
            ..bare
        };
        channel.carry(envelope, &[]);
        channel.carry(header, payload);
        (self.sent_at, self.keep_alive_due) = (now, false);
    }

    /// Returns the session's id once, when it first accepts requests.
    #[inline]
    pub(super) fn take_opened(&mut self) -> Option<SessionId> {
        let opens = !self.opened && self.is_attached() && !self.hold.recalls();
        self.opened |= opens;
        opens.then_some(self.ticket.session)
    }

    /// Handles a welcome or a refusal. Returns `None` unless it attaches the session.
    pub(super) fn on_handshake(
        &mut self,
        now: Nanos,
        header: &AnswerHeader,
        body: &[u8],
    ) -> Option<()> {
        if self.is_attached() {
            return None;
        }
        if header.flags != DatagramKind::Welcome as u8 {
            let (refusal, _) = RefuseBody::ref_from_prefix(body).ok()?;
            if refusal.nonce.get() == self.ticket.nonce {
                self.on_refusal(now, refusal, header.sequence.get());
            }
            return None;
        }
        let (welcome, proof) = WelcomeBody::ref_from_prefix(body).ok()?;
        let SessionTicket { session, nonce, epoch, next } = self.ticket;
        let id = SessionId(welcome.session.get());
        if (welcome.nonce.get(), welcome.epoch.get()) != (nonce, epoch)
            || session.0 != 0 && session != id
        {
            return None;
        }
        if let Some(prover) = &self.prover {
            self.mac = Some(prover.accept(welcome, proof)?);
        }
        let last = welcome.last_client_sequence.get();
        if self.hold.recalls() {
            self.next_command = last.saturating_add(1);
            self.ticket.next = ClientSequence(self.next_command);
        } else if !self.opened && next.0 - 1 > last {
            // The ticket confirms a command that the group does not have.
            self.ended = Some(SessionEvent::Closed(CloseCause::SessionLost));
            return None;
        }
        self.hold.on_welcome(header.client_sequence.get() as u8, ClientSequence(last));
        self.recall_due = self.hold.recalls();
        (self.ticket.session, self.link, self.sent_at, self.waits_since) =
            (id, Link::Attached, now, None);
        self.in_flight_max = welcome.in_flight_max.get().max(1) as usize;
        // Only an answer shows that there is space again.
        self.obstacle.take_if(|why| *why != Obstacle::NoSpace || self.queue.unanswered() == 0);
        self.queue.rewind();
        Some(())
    }

    fn on_refusal(&mut self, now: Nanos, refusal: &RefuseBody, stamp: u64) {
        if let Some(refused) = self.hold.on_refusal(refusal, stamp) {
            return self.on_hold_refused(now, refused);
        }
        self.obstacle = Obstacle::of(refusal).or(self.obstacle);
        match (RefuseReason::from_u32(refusal.reason.get()), self.obstacle) {
            (Some(RefuseReason::SayAgain), _) => {
                (self.link, self.invitation) = (Link::Detached(now), stamp);
            }
            (Some(RefuseReason::UnknownSession), _) => {
                let cause =
                    if self.wants_close() { CloseCause::Asked } else { CloseCause::SessionLost };
                self.ended = Some(SessionEvent::Closed(cause));
            }
            (_, Some(why @ (Obstacle::BadCredential | Obstacle::SessionsFull))) if !self.opened => {
                self.ended = Some(SessionEvent::Refused(why));
            }
            (reason, _) => {
                if reason == Some(RefuseReason::BackPressure) && self.hold.claims() {
                    // An earlier client has opened more channels than its ticket shows.
                    self.ticket.epoch = SessionTicket::later(self.ticket.epoch);
                }
                self.retry(now);
            }
        }
    }

    fn on_hold_refused(&mut self, now: Nanos, refused: Refused) {
        match refused {
            Refused::Replaced => self.ended = Some(SessionEvent::Closed(CloseCause::SessionLost)),
            Refused::NeedsUpgrade => {
                self.ended = Some(SessionEvent::Refused(Obstacle::NeedsUpgrade));
            }
            Refused::LowEpoch(least) if self.ticket.epoch < least => {
                self.ticket.epoch = SessionTicket::scattered(least, &mut self.random);
                self.detach(now);
            }
            Refused::LowEpoch(_) | Refused::NotOurs => {}
        }
    }

    pub(super) fn on_answer(
        &mut self,
        now: Nanos,
        envelope: &AnswerHeader,
        (header, reply): (&AnswerHeader, &[u8]),
        handler: &mut impl FnMut(Answer<'_>),
    ) {
        if !self.is_attached() || envelope.client_sequence.get() != self.ticket.session.0 {
            return;
        }
        if self.mac.as_mut().is_some_and(|mac| {
            !mac.verify_message(header.as_bytes(), reply, envelope.sequence.get())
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
            Verdict::TryAgain { why } => {
                self.obstacle = (why == AnswerKind::NoSpace).then_some(Obstacle::NoSpace);
                self.retry(now);
            }
            Verdict::AskForSession | Verdict::Nonsense => self.retry(now),
        }
    }

    fn deliver(&mut self, answer: Answer<'_>, handler: &mut impl FnMut(Answer<'_>)) {
        if self.hold.recalls() {
            self.waits_since = None;
            return self.hold.on_recalled(answer);
        }
        // Below feature level 5, a resumed session can get stored replies before it has resent the
        // commands, and so miss some.
        let is_next = answer.request == Request::Command(self.ticket.next);
        if (is_next || matches!(answer.request, Request::Query(_)))
            && self.queue.answer(answer.request)
        {
            self.ticket.next.0 += u64::from(is_next);
            (self.waits_since, self.refusals, self.obstacle) = (None, 0, None);
            self.hold.on_answer(&answer);
            handler(answer);
        }
    }

    /// Ends each unanswered request as unknown.
    pub(super) fn give_up(&mut self, mut handler: impl FnMut(Answer<'_>)) {
        while let Some(request) = self.queue.oldest() {
            self.queue.answer(request);
            handler(Answer {
                request,
                outcome: Outcome::Unknown,
                sequence: Sequence(0),
                reply: &[],
            });
        }
    }
}
