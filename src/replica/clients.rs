//! Clients of a leader: their lanes, their sessions, their commands into the log, and the answers back.
//!
//! What is here is the leader's own and is forgotten with its role. What must survive it (which command of a session was
//! applied, and its reply) is the replicated session table.

use core::net::SocketAddr;
use core::sync::atomic::Ordering;
use std::collections::VecDeque;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, IntoBytes};

use super::core::{Core, HelloBytes, Now, Work};
use super::counters::Counters;
use super::early::EarlyHellos;
use super::identities::Caller;
use super::invitations::Invitations;
use super::quorum;
use super::settings::CoreSettings;
use super::text::Text;
use super::unapplied;
use crate::frame::Kind;
use crate::frame::payload::SessionOpen;
use crate::journal::SegmentMemory;
use crate::limits::{LANE_WINDOW_BYTES_DEFAULT, REPLY_BYTES_MAX, REPLY_CHUNK_BYTES};
use crate::mutants::Mutant;
use crate::service::{CloseReason, Reply, Service};
use crate::session::{Answer, Outcome, SessionInfo, State, Verdict};
use crate::stream::datagram::{
    DatagramHeader, DatagramKind, FLAG_LANE, HelloBody, LaneHeader, RefuseBody, RefuseReason,
    WelcomeBody,
};
use crate::stream::endpoint::{EndSettings, LaneError};
use crate::stream::lanes::{LaneIndex, LanesSettings, NodeLanes};
use crate::stream::message::{ANSWER_TO_QUERY, AnswerHeader, AnswerKind};
use crate::stream::network::{Destination, Network};
use crate::stream::proof::WelcomeProof;
use crate::types::{ClientSequence, Nanos, Position, Sequence, SessionId};

/// Hellos that wait for their session to be committed, at most: more are answered with back-pressure.
const HELLOS_MAX: usize = 1024;
/// Messages of clients that are refused in one duty cycle, at most.
const MESSAGES_MAX: usize = 64;
/// Lanes that send in one duty cycle, at most.
pub(super) const LANES_MAX: usize = 64;
/// How long the acknowledgement of a command waits for the answer that carries it, ns.
const ACKNOWLEDGE_NS: u64 = 300 * Nanos::MICROSECOND;
/// How often sessions are looked at for silence, ns.
const EXPIRY_INTERVAL_NS: u64 = Nanos::MILLISECOND;
/// Longest name of a client, bytes.
const NAME_BYTES_MAX: usize = 64;

/// Clients of a leader.
#[derive(Debug)]
pub(super) struct Clients {
    pub(super) lanes: NodeLanes,
    /// By lane.
    pub(super) ingress: Box<[Ingress]>,
    /// Those that came before the term was open.
    pub(super) early: EarlyHellos,
    pub(super) invitations: Invitations,
    hellos: VecDeque<PendingHello>,
    /// Queries that wait until it is certain that this node still leads.
    queries: VecDeque<PendingQuery>,
    /// Lanes whose answers found no room.
    owing: VecDeque<LaneIndex>,
    scratch: Box<[u8]>,
    expiry_at: Nanos,
    /// Below this position the log may hold commands that no lane accounts for: those of earlier
    /// terms and of closed lanes.
    pub(super) untracked_end: Position,
}

/// What a leader knows of one lane's commands.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ingress {
    pub(super) session: SessionId,
    /// The last command that is in the log.
    pub(super) appended: ClientSequence,
    /// The last command whose answer was written to the lane, or that needs none: what comes first tells where they begin. Until
    /// then nothing is answered, or the answers to what comes again would stand behind those to what came later.
    pub(super) answered: Option<ClientSequence>,
    owes: bool,
    /// The message at the front is a query that waits.
    queries: bool,
}

#[derive(Clone, Copy, Debug)]
struct PendingHello {
    nonce: u64,
    epoch: u64,
    from: SocketAddr,
    caller: Caller,
}

#[derive(Clone, Copy, Debug)]
struct PendingQuery {
    lane: LaneIndex,
    session: SessionId,
    since: Nanos,
    commit: Position,
}

impl Clients {
    pub(super) fn new(settings: &CoreSettings) -> Self {
        let end = EndSettings { status_delay_ns: ACKNOWLEDGE_NS, ..EndSettings::default() };
        let lanes = NodeLanes::new(&LanesSettings {
            lanes: settings.lanes_max,
            pool_bytes: settings.lane_pool_bytes,
            buffer_bytes: 4 * LANE_WINDOW_BYTES_DEFAULT,
            end,
            seed: settings.seed,
            ..LanesSettings::default()
        });
        // A kept reply, or a question beside its answer.
        let longest = settings.limits.reply_bytes_max.max(settings.command_bytes_max);
        let scratch_bytes = settings.limits.sessions.session_reply_bytes.max(2 * longest);
        Self {
            lanes,
            ingress: vec![Ingress::default(); settings.lanes_max].into_boxed_slice(),
            early: EarlyHellos::new(),
            invitations: Invitations::new(settings.seed),
            hellos: VecDeque::with_capacity(HELLOS_MAX),
            queries: VecDeque::with_capacity(settings.lanes_max),
            owing: VecDeque::with_capacity(settings.lanes_max),
            scratch: vec![0; scratch_bytes.min(REPLY_BYTES_MAX)].into_boxed_slice(),
            expiry_at: Nanos(0),
            untracked_end: Position(0),
        }
    }

    /// Memory for what is on its way from and to clients.
    #[cfg(test)]
    #[cfg(feature = "io")]
    pub(super) fn pool_bytes(&self) -> usize {
        self.lanes.pools().iter().map(|pool| pool.chunk_count() * pool.chunk_bytes()).sum()
    }

    /// The role is over: clients find the next leader by themselves.
    pub(super) fn close(&mut self) {
        self.lanes.close_all();
        self.early.clear();
        self.hellos.clear();
        self.queries.clear();
        self.owing.clear();
    }

    #[inline]
    pub(super) fn deadline(&self) -> Nanos {
        self.lanes.deadline().unwrap_or(Nanos(u64::MAX))
    }

    /// Takes a datagram of a lane. Returns whose it was, or the session that is not known here.
    pub(super) fn on_lane(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        header: &DatagramHeader,
        kind: DatagramKind,
        body: &[u8],
        counters: &mut Counters,
    ) -> Result<SessionId, Option<LaneHeader>> {
        match self.lanes.on_datagram(now, from, header, kind, body) {
            Ok(lane) => Ok(self.ingress[lane.0 as usize].session),
            Err(LaneError::UnknownSession { .. }) => {
                counters.dropped_stale += 1;
                Err(LaneHeader::read_from_prefix(body).ok().map(|(lane, _)| lane))
            }
            Err(LaneError::StaleEpoch | LaneError::ForeignAddress | LaneError::Future) => {
                counters.dropped_stale += 1;
                Err(None)
            }
            Err(LaneError::Replayed) => {
                counters.replayed += 1;
                Err(None)
            }
            Err(LaneError::NoRoom | LaneError::PoolEmpty) => {
                counters.dropped_window += 1;
                Err(None)
            }
            Err(LaneError::Kind | LaneError::Body) => {
                counters.dropped_garbage += 1;
                Err(None)
            }
        }
    }

    /// Answers the client of an applied entry that was not a new command.
    pub(super) fn answer<S: Service>(&mut self, state: &State<S>, outcome: &Outcome) {
        match *outcome {
            Outcome::Repeated { session, .. } => {
                if let Some(lane) = self.lanes.find(session) {
                    self.settle(lane, state);
                }
            }
            Outcome::Refused { session, client_sequence, why } => {
                if let Some(lane) = self.lanes.find(session) {
                    let kind = refusal(why);
                    let header = AnswerHeader::new(kind, client_sequence, state.sequence());
                    // Without room the client learns it by asking again.
                    let _ = self.lanes.answer(lane, header, &[]);
                }
            }
            Outcome::SessionClosed { id, .. } => {
                if let Some(lane) = self.lanes.find(id) {
                    self.lanes.close_after_last_word(lane);
                }
            }
            Outcome::None
            | Outcome::Replied { .. }
            | Outcome::SessionOpened { .. }
            | Outcome::SessionsFull { .. }
            | Outcome::TimerFired
            | Outcome::Malformed => {}
        }
    }

    /// Sends the reply of the command that was just applied, straight from the service's buffer.
    /// Returns the lane if the reply is now its last message.
    #[inline(always)]
    pub(super) fn reply<S: Service>(
        &mut self,
        state: &State<S>,
        session: SessionId,
        command: ClientSequence,
        answer: Answer,
    ) -> Option<LaneIndex> {
        let lane = self.lanes.find_again(session)?;
        let answered = &mut self.ingress[lane.0 as usize].answered;
        let header = answer_header(answer, command, state.sequence());
        if *answered == Some(ClientSequence(command.0 - 1))
            && self.lanes.answer(lane, header, &[state.last_reply()]).is_ok()
        {
            *answered = Some(command);
            return Some(lane);
        }
        // Earlier replies are owed, or the lane is full: the stored replies are sent in order.
        self.settle(lane, state);
        (self.ingress[lane.0 as usize].answered == Some(command)).then_some(lane)
    }

    /// Writes every answer that a lane is owed, in order, as far as there is room.
    #[inline(never)]
    pub(super) fn settle<S: Service>(&mut self, lane: LaneIndex, state: &State<S>) {
        let ingress = self.ingress[lane.0 as usize];
        let Some(info) = state.sessions().info(ingress.session) else { return };
        let Some(mut answered) = ingress.answered else { return };
        while answered < info.last {
            let next = ClientSequence(answered.0 + 1);
            if !self.write_stored(lane, state, next) {
                break;
            }
            answered = next;
        }
        let slot = &mut self.ingress[lane.0 as usize];
        slot.answered = Some(answered);
        let owes = answered < info.last;
        if owes && !core::mem::replace(&mut slot.owes, owes) {
            self.owing.push_back(lane);
        }
        slot.owes = owes;
    }

    /// Writes the stored reply to a command; whether there was room.
    fn write_stored<S: Service>(
        &mut self,
        lane: LaneIndex,
        state: &State<S>,
        command: ClientSequence,
    ) -> bool {
        let session = self.ingress[lane.0 as usize].session;
        let Some(mut reply) = state.sessions().reply(session, command) else {
            let header = AnswerHeader::new(AnswerKind::Forgotten, command, Sequence(0));
            return self.lanes.answer(lane, header, &[]).is_ok();
        };
        let header = answer_header(reply.answer, command, reply.sequence);
        let bytes = if reply.length <= REPLY_CHUNK_BYTES {
            reply.chunks.next().unwrap_or(&[])
        } else {
            let length =
                reply.copy_to(&mut self.scratch).expect("no reply is longer than any may be");
            &self.scratch[..length]
        };
        self.lanes.answer(lane, header, &[bytes]).is_ok()
    }

    /// Begins a lane for a session whose commands through `appended` are in the log.
    fn begin(
        &mut self,
        now: Nanos,
        session: SessionId,
        appended: ClientSequence,
        hello: PendingHello,
    ) -> Option<LaneIndex> {
        let opened = self.lanes.open(now, session, hello.epoch, hello.from).ok()?;
        if let crate::stream::lanes::Opened::New(lane) = opened {
            if let Caller::Authenticated { mac, .. } = hello.caller {
                self.lanes.protect(lane, mac);
            }
            // What an older lane in this place asked is not in this one: its client asks again.
            self.queries.retain(|query| query.lane != lane);
            self.ingress[lane.0 as usize] = Ingress { session, appended, ..Ingress::default() };
        }
        Some(opened.lane())
    }
}

#[inline(always)]
fn answer_header(answer: Answer, command: ClientSequence, sequence: Sequence) -> AnswerHeader {
    let (kind, code) = match answer {
        Answer::Applied => (AnswerKind::Applied, 0),
        Answer::Rejected(rejection) => (AnswerKind::Rejected, rejection.0),
    };
    AnswerHeader { code: code.into(), ..AnswerHeader::new(kind, command, sequence) }
}

/// The answer to a command that consumed nothing.
fn refusal(why: Verdict) -> AnswerKind {
    match why {
        Verdict::Gap { .. } => AnswerKind::Gap,
        Verdict::Forgotten => AnswerKind::Forgotten,
        Verdict::UnknownSession => AnswerKind::UnknownSession,
        Verdict::Apply | Verdict::Stored => unreachable!("these are not refusals"),
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Lanes of clients that are open.
    #[cfg(test)]
    pub(super) fn open_lanes(&self) -> usize {
        self.clients.lanes.open_count()
    }

    /// The lane of a session.
    #[cfg(test)]
    pub(super) fn lane_of(&self, session: SessionId) -> Option<u64> {
        let lane = self.clients.lanes.find(session)?;
        Some(self.clients.lanes.end(lane).epoch())
    }

    /// A client says hello: it gets a lane, or is told where to go.
    pub(super) fn on_hello(&mut self, now: Now, from: SocketAddr, hello: &HelloBytes) {
        let Ok((body, name)) = HelloBody::read_from_prefix(hello.bytes()) else {
            self.counters.dropped_garbage += 1;
            return;
        };
        let opened = match &self.work {
            Work::Leader(leading) if leading.pauses() => return, // soon: the client asks again
            Work::Leader(leading) if leading.accepts(now.at) => leading.opened,
            Work::Follower(following)
                if following.hears(now.at, self.settings.leader_timeout_ns) =>
            {
                return self.redirect(now, from, None);
            }
            Work::Halted => return self.refuse(now, from, body.nonce, RefuseReason::Stopping),
            // Nobody leads, as far as this node knows, or whom it follows has fallen silent.
            Work::Leader(_) | Work::Follower(_) | Work::Idle | Work::Puller(_) => {
                return self.refuse(now, from, body.nonce, RefuseReason::NoQuorum);
            }
        };
        let Some(caller) = self.authenticate(now, from, hello, (&body, name)) else { return };
        let pending =
            PendingHello { nonce: body.nonce.get(), epoch: body.epoch.get(), from, caller };
        let session = SessionId(body.session.get());
        let known = self.state.sessions().info(session);
        if known.is_some_and(|info| info.nonce == pending.nonce) {
            // Also before the term is open, so that its commands share the sync of the term's first entry.
            if !self.welcome(now, session, pending) && !opened {
                self.clients.early.keep(from, hello);
            }
            return;
        }
        if !opened {
            return self.clients.early.keep(from, hello); // whether its session is there is not known yet
        }
        if session.0 != 0 {
            return self.refuse(now, from, body.nonce, RefuseReason::UnknownSession);
        }
        if let Some(session) = self.state.sessions().find_nonce(pending.nonce) {
            self.welcome(now, session, pending);
            return;
        }
        let waiting = self.clients.hellos.iter_mut().find(|known| known.nonce == pending.nonce);
        if let Some(known) = waiting {
            *known = pending;
            return;
        }
        let sessions = self.state.sessions();
        if sessions.count() + self.clients.hellos.len() >= sessions.limits().sessions_max {
            return self.refuse(now, from, body.nonce, RefuseReason::SessionsFull);
        }
        let timeout = body
            .timeout
            .get()
            .clamp(self.settings.session_timeout_ns.0, self.settings.session_timeout_ns.1);
        let open = SessionOpen { nonce: body.nonce, timeout: U64::new(timeout) };
        let name = self.logged_name(&caller, name, NAME_BYTES_MAX);
        let full = self.clients.hellos.len() == HELLOS_MAX;
        if full || !self.append_entry(now, Kind::SessionOpen, &[open.as_bytes(), name]) {
            let reason = if self.lacks_space(!full) {
                RefuseReason::NoSpace
            } else {
                RefuseReason::BackPressure
            };
            return self.refuse(now, from, body.nonce, reason);
        }
        self.clients.hellos.push_back(pending);
    }

    /// A session was opened, or not, by an entry that was applied: its client is told.
    pub(super) fn on_session_outcome(&mut self, now: Now, outcome: &Outcome) {
        let (nonce, session) = match *outcome {
            Outcome::SessionOpened { id, nonce } => (nonce, Some(id)),
            Outcome::SessionsFull { nonce } => (nonce, None),
            _ => return,
        };
        if let Some(session) = session {
            self.state.sessions_mut().hear(session, now.at); // even if it gets no lane
        }
        let Some(at) = self.clients.hellos.iter().position(|hello| hello.nonce == nonce) else {
            return;
        };
        let Some(hello) = self.clients.hellos.remove(at) else { return };
        match session {
            Some(session) => _ = self.welcome(now, session, hello),
            None => self.refuse(now, hello.from, U64::new(nonce), RefuseReason::SessionsFull),
        }
    }

    /// Answers a hello for an open session. Returns false, with nothing sent, while too many entries
    /// are unapplied to tell which commands of the session are in the log.
    fn welcome(&mut self, now: Now, session: SessionId, hello: PendingHello) -> bool {
        let Some(SessionInfo { last, .. }) = self.state.sessions().info(session) else {
            return false;
        };
        // Anyone who sees the traffic knows the nonce, so it does not prove who opened the session.
        if self.state.identities().of_session(session) != hello.caller.credential() {
            self.refuse(now, hello.from, U64::new(hello.nonce), RefuseReason::UnknownSession);
            return true;
        }
        let appended = if let Some(old) = self.clients.lanes.find(session) {
            Some(self.clients.ingress[old.0 as usize].appended.max(last))
        } else {
            let frames = self.log.frames(self.applied.0, self.clients.untracked_end);
            unapplied::last_command(frames, session, last)
        };
        let Some(appended) = appended else { return false };
        let Some(lane) = self.clients.begin(now.at, session, appended, hello) else {
            self.refuse(now, hello.from, U64::new(hello.nonce), RefuseReason::BackPressure);
            return true;
        };
        self.state.sessions_mut().hear(session, now.at);
        let body = WelcomeBody {
            nonce: U64::new(hello.nonce),
            session: U64::new(session.0),
            epoch: U64::new(hello.epoch),
            last_client_sequence: U64::new(last.0),
            command_bytes_max: U32::new(self.settings.command_bytes_max as u32),
            in_flight_max: U32::new(self.settings.in_flight_max as u32),
        };
        let mut header = self.header(DatagramKind::Welcome, now);
        header.position = U64::new(self.settings.leader_timeout_ns);
        let proof = self.clients.lanes.end(lane).mac().map(|mac| WelcomeProof::new(mac, &body));
        let proof = proof.as_ref().map_or(&[][..], IntoBytes::as_bytes);
        self.network.send(Destination::Address(hello.from), &header, body.as_bytes(), proof);
        true
    }

    fn refuse(&mut self, now: Now, to: SocketAddr, nonce: U64, reason: RefuseReason) {
        self.counters.refused(reason);
        let absent = self.shared.words().absent_voters.load(Ordering::Relaxed);
        let reserved = U32::new(if reason == RefuseReason::NoQuorum { absent as u32 } else { 0 });
        let body = RefuseBody { nonce, reason: U32::new(reason as u32), reserved };
        let header = self.header(DatagramKind::Refuse, now);
        self.send(Destination::Address(to), &header, body.as_bytes());
    }

    /// Tells a client where the leader is, as text; nothing when that is not known.
    pub(super) fn redirect(&mut self, now: Now, to: SocketAddr, lane: Option<LaneHeader>) {
        let leader = self.leader().and_then(|node| self.settings.index_of(node));
        let mut text = Text::default();
        if let Some(index) = leader {
            text.address(self.settings.peers[index].address);
        }
        let mut header = self.header(DatagramKind::Redirect, now);
        let to = Destination::Address(to);
        if let Some(lane) = lane {
            header.flags |= FLAG_LANE;
            self.network.send(to, &header, lane.as_bytes(), text.bytes());
        } else {
            self.send(to, &header, text.bytes());
        }
    }

    /// A datagram of a lane came in.
    pub(super) fn after_lane(
        &mut self,
        now: Now,
        from: SocketAddr,
        taken: Result<SessionId, Option<LaneHeader>>,
    ) {
        match taken {
            Ok(session) => self.state.sessions_mut().hear(session, now.at),
            Err(Some(lane)) => {
                // It has a lane of another leader, or of another life of this one: it says hello again.
                self.refuse_lane(now, from, lane, RefuseReason::UnknownSession);
            }
            Err(None) => {}
        }
    }

    pub(super) fn refuse_lane(
        &mut self,
        now: Now,
        to: SocketAddr,
        lane: LaneHeader,
        reason: RefuseReason,
    ) {
        self.counters.refused(reason);
        let reason = U32::new(reason as u32);
        let body = RefuseBody { nonce: U64::new(0), reason, reserved: U32::new(0) };
        let mut header = self.header(DatagramKind::Refuse, now);
        header.flags |= FLAG_LANE;
        let to = Destination::Address(to);
        self.network.send(to, &header, lane.as_bytes(), body.as_bytes());
    }

    /// Tells those who have nothing under way, too, some of them in each duty cycle. Who does not hear it hears it when it
    /// sends something.
    fn tell_lanes_of_no_quorum(&mut self, now: Now) -> usize {
        let mut told = 0;
        while told < LANES_MAX {
            let Work::Leader(leading) = &mut self.work else { break };
            let Some(lane) = self.clients.lanes.open_from(leading.lanes_told) else { break };
            leading.lanes_told = LaneIndex(lane.0 + 1);
            told += 1;
            let end = self.clients.lanes.end(lane);
            let (session, epoch) = (U64::new(end.session().0), U64::new(end.epoch()));
            let (peer, header) = (end.peer(), LaneHeader { session, epoch });
            self.refuse_lane(now, peer, header, RefuseReason::NoQuorum);
        }
        told
    }

    /// The disk has failed for good: whoever waits for an answer of this node must not wait for a time-out. What it sent may be
    /// in the log or not: the next leader knows.
    pub(super) fn tell_lanes_of_the_end(&mut self, now: Now) {
        let mut from = LaneIndex(0);
        while let Some(lane) = self.clients.lanes.open_from(from) {
            from = LaneIndex(lane.0 + 1);
            let end = self.clients.lanes.end(lane);
            let (session, epoch) = (U64::new(end.session().0), U64::new(end.epoch()));
            let (peer, header) = (end.peer(), LaneHeader { session, epoch });
            self.refuse_lane(now, peer, header, RefuseReason::Stopping);
        }
    }

    /// Takes what clients sent and sends what they are owed. Returns how much was done.
    pub(super) fn serve_clients(&mut self, now: Now) -> usize {
        let handing = matches!(&self.work, Work::Leader(leading) if leading.pauses());
        let work = if self.holds_intake(now) || handing { 0 } else { self.take_requests(now) };
        if !self.clients.queries.is_empty() {
            self.answer_queries(now);
        }
        if !self.clients.owing.is_empty() {
            self.settle_owed();
        }
        let opened = matches!(&self.work, Work::Leader(leading) if leading.opened);
        if now.at >= self.clients.expiry_at && opened && !handing {
            self.clients.expiry_at = now.at.plus(EXPIRY_INTERVAL_NS);
            self.expire_session(now);
        }
        work
    }

    /// This node leads no more, and nobody may know who does: every command is answered so.
    #[cold]
    pub(super) fn turn_clients_away(&mut self, now: Now) -> usize {
        let mut work = self.tell_lanes_of_no_quorum(now);
        while work < MESSAGES_MAX {
            let Some(lane) = self.clients.lanes.next_ready() else { break };
            let Ok(Some(message)) = self.clients.lanes.message(lane) else { continue };
            let number = message.request().client_sequence();
            if !self.tell_client(lane, AnswerKind::NoQuorum, number) {
                self.clients.lanes.put_back(lane);
                break;
            }
            work += 1;
            self.clients.lanes.consume(now.at, lane);
        }
        work
    }

    #[inline(never)]
    fn settle_owed(&mut self) {
        for _ in 0..self.clients.owing.len() {
            let Some(lane) = self.clients.owing.pop_front() else { return };
            let slot = &mut self.clients.ingress[lane.0 as usize];
            if core::mem::take(&mut slot.owes)
                && self.clients.lanes.find(slot.session) == Some(lane)
            {
                self.clients.settle(lane, &self.state);
            }
        }
    }

    /// Whether what found no room finds none because no more segments can be made, and not because the next is on its way.
    pub(super) fn lacks_space(&mut self, no_room: bool) -> bool {
        let blocked = self.shared.words().segments_blocked.load(Ordering::Relaxed) != 0;
        self.counters.no_space_refusals += u64::from(no_room && blocked);
        no_room && blocked
    }

    pub(super) fn tell_client(
        &mut self,
        lane: LaneIndex,
        kind: AnswerKind,
        command: ClientSequence,
    ) -> bool {
        let header = AnswerHeader::new(kind, command, Sequence(0));
        let told = self.clients.lanes.answer(lane, header, &[]).is_ok();
        if told {
            self.counters.answered(kind);
        }
        told
    }

    /// A query waits, at the front of its lane, until a quorum has echoed a stamp taken after it came.
    pub(super) fn take_query(&mut self, now: Now, lane: LaneIndex) -> bool {
        if self.clients.queries.len() == self.clients.ingress.len() {
            return false; // as many wait as there are lanes
        }
        let ingress = &mut self.clients.ingress[lane.0 as usize];
        if core::mem::replace(&mut ingress.queries, true) {
            return true; // it waits already
        }
        let session = ingress.session;
        let commit = match &self.work {
            Work::Leader(leading) => leading.vouches_for(self.commit),
            _ => self.commit.0,
        };
        self.clients.queries.push_back(PendingQuery { lane, session, since: now.at, commit });
        self.sender.speak_now();
        true
    }

    #[inline(never)]
    fn answer_queries(&mut self, now: Now) {
        while let Some(&query) = self.clients.queries.front() {
            let Work::Leader(leading) = &self.work else { return };
            let others = leading.others(self.settings.peers.len());
            if self.applied.0 < query.commit
                || !(quorum::quorum_heard(others, self.settings.voters(), query.since)
                    || self.settings.mutants.has(Mutant::AnswerWithoutQuorum))
            {
                return;
            }
            if self.clients.lanes.find(query.session) != Some(query.lane) {
                self.clients.queries.pop_front();
                continue;
            }
            if !self.answer_query(query.lane) {
                return; // no room for the answer now
            }
            self.clients.queries.pop_front();
            self.clients.ingress[query.lane.0 as usize].queries = false;
            self.clients.lanes.consume(now.at, query.lane);
        }
    }

    fn answer_query(&mut self, lane: LaneIndex) -> bool {
        let Clients { lanes, scratch, .. } = &mut self.clients;
        let Ok(Some(message)) = lanes.message(lane) else { return true };
        let number = message.request().client_sequence();
        let half = scratch.len() / 2;
        let (question, space) = scratch.split_at_mut(message.payload.len().min(half));
        if question.len() < message.payload.len() {
            return self.tell_client(lane, AnswerKind::TooLong, number);
        }
        message.payload.copy_to(question);
        let mut reply = Reply::new(space);
        let answered = self.state.query(question, &mut reply);
        let (kind, code) = match answered {
            Ok(()) => (AnswerKind::Applied, 0),
            Err(rejection) => (AnswerKind::Rejected, rejection.0),
        };
        let mut header = AnswerHeader::new(kind, number, self.state.sequence());
        header.flags = ANSWER_TO_QUERY;
        header.code = code.into();
        lanes.answer(lane, header, &[reply.written()]).is_ok()
    }

    /// Ends a session through the log; its lane goes when that is applied. False: no room in the log now.
    pub(super) fn close_session(&mut self, now: Now, lane: LaneIndex, why: CloseReason) -> bool {
        let session = self.clients.ingress[lane.0 as usize].session;
        if !self.append_close(now, session, why) {
            return false;
        }
        if matches!(why, CloseReason::Protocol | CloseReason::GivenUp) {
            self.clients.lanes.close(lane); // nothing behind this can be understood, or can follow
            self.clients.untracked_end = self.log.tail().position;
        } else {
            self.clients.lanes.consume(now.at, lane);
        }
        true
    }
}
