//! The leader's clients: their channels, sessions, replies and linearizable queries (Raft §8).
//!
//! The state here belongs to one leader and is dropped with its role. What must survive a failover is
//! in the replicated session table: each session's last applied command, and its stored replies.
//! `leader/requests.rs` appends the commands.
//!
//! # Invariants
//!
//! * The replies to a channel's applied commands are written in command order.
//! * A query is answered only after its read index is applied, and a majority has echoed a timestamp
//!   that was sent after the query arrived (`ReadIndex`, Raft thesis §6.4).
//! * A session is resumed only with its nonce, and with the credential that opened it.
//! * A replaced client gets no channel, and a resent command gets a stored reply
//!   only if it has the same bytes.

mod channel_refusal;
mod early;
pub(super) mod forward;
mod gateway;
mod holders;
pub mod identities;
mod invitations;
mod kept;
pub mod key_census;
pub mod key_expiry;
mod local_reads;
pub mod names;
mod order;
pub mod queries;
mod quotas;
mod read_index;
mod release;
mod renewal;
mod replies;
mod reply_run;
mod resent;
pub(super) mod session_queue;
mod text;
mod unknown_session;

use core::net::SocketAddr;
use core::sync::atomic::Ordering;
use std::collections::VecDeque;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, IntoBytes};

use self::channel_refusal::ChannelRefusal;
use self::early::EarlyHellos;
use self::forward::Forwarding;
use self::gateway::{GATEWAYS_WAITING_MAX, Origin};
use self::holders::{Admission, was_replaced};
use self::identities::Caller;
use self::identities::IdentityState;
use self::invitations::Invitations;
use self::local_reads::Locals;
use self::queries::{Answered, Asked, Queries};
use self::renewal::{Claim, Verdict as Renewal};
use self::reply_run::ReplyRun;
use self::resent::Comparison;
use self::session_queue::SessionQueue;
use self::text::Text;
use super::core::{Core, HelloBytes, Now, Work};
use super::counters::Counters;
use super::leader::held_commands::HeldCommands;
use super::leader::quorum;
use super::leader::unapplied;
use super::settings::CoreSettings;
use crate::leader::paths::mac_flag;
use quorate_base::frame::Kind;
use quorate_base::frame::levels::LOWEST_LED_LEVEL;
use quorate_base::frame::payload::SessionOpen;
use quorate_base::limits::{
    CHANNEL_WINDOW_BYTES_MAX, LANE_MESSAGE_BYTES_MAX, PIPELINE_MAX, REPLY_BYTES_MAX,
};
use quorate_base::link::QueryId;
use quorate_base::mutants::Mutant;
use quorate_base::quotas::SessionQuotas;
use quorate_base::types::{ClientSequence, Nanos, Position, Sequence, SessionId};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::HotLog;
use quorate_machine::service::schema::{NO_SPACE_ANSWER, SPACE_QUERY};
use quorate_machine::service::{CloseReason, Reply, Service};
use quorate_machine::session::{NameRefusal, Outcome, SessionInfo};
use quorate_transport::auth::proof::HelloProof;
use quorate_transport::auth::proof::WelcomeProof;
use quorate_transport::channel::claimant::{Claimant, SESSION_FENCED_ONLY};
use quorate_transport::channel::deadline::Deadline;
use quorate_transport::channel::endpoint::{ChannelError, EndSettings};
use quorate_transport::channel::lazy_buffer::Room;
use quorate_transport::channel::loans::Lent;
use quorate_transport::channel::message::{ANSWER_TO_QUERY, AnswerHeader, AnswerKind};
use quorate_transport::channel::table::{ChannelIndex, ChannelTable, ChannelTableSettings};
use quorate_transport::stream::datagram::REFUSE_SAY_NAME;
use quorate_transport::stream::datagram::{
    ChannelHeader, DatagramHeader, DatagramKind, FLAG_DEADLINES, FLAG_FENCED, FLAG_LANE, FLAG_RUNS,
    HelloBody, REFUSE_AT_LEVEL_5, REFUSE_BAD_CREDENTIAL, REFUSE_LOW_EPOCH, REFUSE_NAMES_SUSPENDED,
    REFUSE_OVERLOADED, REFUSE_REPLACED, REFUSE_SUPERSEDED, RefuseBody, RefuseReason,
    WELCOME_HAS_TIMEOUT, WelcomeBody,
};
use quorate_transport::stream::network::{Destination, Network};

/// Maximum hellos that wait for their session to commit. Further ones are refused with back-pressure.
const HELLOS_MAX: usize = 1024;
/// Maximum client messages refused in one duty cycle.
const MESSAGES_MAX: usize = 64;
/// Maximum channels that send in one duty cycle.
const CHANNELS_MAX: usize = 64;
/// The shortest delay of the acknowledgement of a command, so that the reply can carry it, ns.
const ACKNOWLEDGE_NS: u64 = 300 * Nanos::MICROSECOND;
/// A client sends runs and deadlines only to a leader whose datagrams have these flags.
const FEATURE_FLAGS: u8 = FLAG_RUNS | FLAG_DEADLINES;
/// How often sessions are checked for expiry, ns.
const EXPIRY_INTERVAL_NS: u64 = Nanos::MILLISECOND;
/// Longest name of a client, bytes.
const NAME_BYTES_MAX: usize = 64;

/// What a node keeps for clients in any role. [`Clients`] has what only a leader needs.
#[derive(Debug)]
pub(super) struct Serving {
    pub(super) forwarding: Forwarding,
    pub(super) locals: Locals,
    pub(super) queries: Queries,
    pub(super) identities: IdentityState,
}

impl Serving {
    pub(super) fn new<M: SegmentMemory>(
        settings: &CoreSettings,
        log: &HotLog<M>,
        applied: Position,
    ) -> Self {
        Self {
            locals: Locals::new(settings, log, applied),
            queries: Queries::default(),
            forwarding: Forwarding::new(),
            identities: IdentityState::default(),
        }
    }
}

/// The leader's per-client state.
#[derive(Debug)]
pub(super) struct Clients {
    pub(super) channels: ChannelTable,
    /// Indexed by channel.
    pub(super) ingress: Box<[Ingress]>,
    /// Hellos that arrived before the term opened.
    pub(super) early: EarlyHellos,
    invitations: Invitations,
    /// Hellos that wait for their session-open entry or holder record to be applied.
    hellos: VecDeque<PendingHello>,
    pub(super) quotas: SessionQuotas,
    /// Queries that wait for a majority to confirm that this node still leads.
    queries: VecDeque<PendingQuery>,
    /// Sessions with replies that did not fit in the send buffer.
    owing: SessionQueue,
    /// The last session that had no room for an answer. The requests of other sessions wait behind it.
    unanswered: Option<SessionId>,
    scratch: Box<[u8]>,
    /// Where a resent command is put together, to compare it.
    resent: Room,
    /// The gateways whose channels have received datagrams in this duty cycle. One may have closed since,
    /// and `ChannelTable::unpack` then finds nothing.
    gateways: Vec<ChannelIndex>,
    /// Whether the commands of a run may share a frame.
    pub(super) pack_runs: bool,
    reply_run: ReplyRun,
    expiry_at: Nanos,
    /// The channel that was last checked for replies to release.
    release_cursor: usize,
    key_expiry: key_expiry::KeyExpiry,
    /// Below this position the log may hold commands that no channel accounts for: those of earlier
    /// terms and of closed channels.
    pub(super) untracked_end: Position,
}

/// The leader's record of one channel's commands.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub(super) struct Ingress {
    pub(super) session: SessionId,
    /// What the channel's hello said about its client.
    pub(super) claimant: Claimant,
    /// See [`HelloBytes::key_id`].
    key_id: u8,
    /// See [`HelloBytes::has_own_key`].
    has_own_key: bool,
    /// Set while the channel's commands must be compared with applied ones.
    pub(super) comparison: Option<Comparison>,
    /// The last deadline that the channel has sent.
    pub(super) deadline: Deadline,
    /// The last command that is in the log.
    pub(super) appended: ClientSequence,
    /// The last command whose reply was written to the channel, or that needs none. `None` until the
    /// channel's first command shows where replies must start. Replying before that could put the
    /// replies to resent commands after those to later commands.
    pub(super) answered: Option<ClientSequence>,
    /// The client's last keep-alive has confirmed the replies through this command.
    pub(super) confirmed: ClientSequence,
    /// An entry in the log releases the replies through this command.
    released: ClientSequence,
    /// The session's close is in the log, so a further command would have no effect.
    pub(super) closing: bool,
    /// The message at the front of the channel is a pending query.
    queries: bool,
    /// The client has sent a run, so it understands runs of replies.
    pub(super) packs: bool,
    /// The session was seen to have unfinished service events.
    pub(super) has_emitted: bool,
    pub(super) held: HeldCommands,
    /// The session may reach this many unfinished events once, because its dropped commands have missed their turns.
    pub(super) events_due: Option<u64>,
    /// When the client was last told that its commands still wait.
    pub(super) reassured_at: Nanos,
    /// The end of the requests that were seen to wait.
    pub(super) unread_end: Position,
}

#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
struct PendingHello {
    nonce: u64,
    epoch: u64,
    from: Origin,
    caller: Caller,
    claimant: Claimant,
    key_id: u8,
    has_own_key: bool,
    /// It came straight from the client, under the key of the credential that it proves.
    needs_no_seal: bool,
    /// The flag that its channel gets, if the hello opens one.
    mac_flag: u8,
    /// It names no session.
    opens: bool,
    /// It asks for a takeover, not for a resumption.
    takes_over: bool,
}

#[derive(Clone, Copy, Debug)]
struct PendingQuery {
    /// It has run before, and its answer was kept when it arrived again.
    is_kept: bool,
    channel: ChannelIndex,
    session: SessionId,
    since: Nanos,
    commit: Position,
}

impl Clients {
    pub(super) fn new(settings: &CoreSettings) -> Self {
        let end = EndSettings { status_delay_ns: ACKNOWLEDGE_NS, ..EndSettings::default() };
        let channels = ChannelTable::new(&ChannelTableSettings {
            lanes: settings.lanes_max,
            pool_bytes: settings.lane_pool_bytes,
            buffer_bytes: 2 * CHANNEL_WINDOW_BYTES_MAX,
            end,
            seed: settings.seed,
            ..ChannelTableSettings::default()
        });
        // The scratch buffer holds a stored reply, or a query and its reply.
        let longest = settings.limits.reply_bytes_max.max(settings.command_bytes_max);
        let scratch_bytes = settings.limits.sessions.session_reply_bytes.max(2 * longest);
        Self {
            channels,
            ingress: vec![Ingress::default(); settings.lanes_max].into_boxed_slice(),
            early: EarlyHellos::new(),
            invitations: Invitations::new(settings.seed),
            hellos: VecDeque::with_capacity(HELLOS_MAX),
            quotas: SessionQuotas::default(),
            queries: VecDeque::with_capacity(settings.lanes_max),
            owing: SessionQueue::new(settings.lanes_max),
            unanswered: None,
            scratch: vec![0; scratch_bytes.min(REPLY_BYTES_MAX)].into_boxed_slice(),
            resent: Room::new(LANE_MESSAGE_BYTES_MAX),
            gateways: Vec::with_capacity(GATEWAYS_WAITING_MAX),
            pack_runs: true,
            reply_run: ReplyRun::new(),
            expiry_at: Nanos(0),
            release_cursor: 0,
            key_expiry: key_expiry::KeyExpiry::default(),
            untracked_end: Position(0),
        }
    }

    /// Total size of the buffer pools for client traffic.
    #[cfg(any(test, feature = "rigs"))]
    pub(super) fn pool_bytes(&self) -> usize {
        self.channels.pools().iter().map(|pool| pool.chunk_count() * pool.chunk_bytes()).sum()
    }

    /// Drops all client state when the role ends. Clients find the next leader themselves.
    pub(super) fn close(&mut self) {
        self.channels.close_all();
        self.early.clear();
        self.hellos.clear();
        self.queries.clear();
        self.owing.clear();
        self.gateways.clear();
    }

    #[inline]
    pub(super) fn deadline(&self) -> Nanos {
        self.channels.deadline().unwrap_or(Nanos(u64::MAX))
    }

    /// Handles a datagram of a client channel, and returns the channel. The error has the channel's
    /// header if the session has no channel here.
    #[allow(clippy::too_many_arguments)] // the caller borrows them from different parts of the core
    pub(super) fn on_channel_datagram(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        header: &DatagramHeader,
        kind: DatagramKind,
        body: &[u8],
        lent: &Lent<'_>,
        counters: &mut Counters,
    ) -> Result<ChannelIndex, Option<ChannelHeader>> {
        match self.channels.receive(now, from, header, kind, body, lent) {
            Ok(channel) => Ok(channel),
            Err(ChannelError::UnknownSession { .. }) => {
                counters.dropped_stale += 1;
                Err(ChannelHeader::read_from_prefix(body).ok().map(|(channel, _)| channel))
            }
            Err(ChannelError::StaleEpoch | ChannelError::ForeignAddress | ChannelError::Future) => {
                counters.dropped_stale += 1;
                Err(None)
            }
            Err(ChannelError::Replayed) => {
                counters.replayed += 1;
                Err(None)
            }
            Err(ChannelError::NoRoom | ChannelError::PoolEmpty) => {
                counters.dropped_window += 1;
                Err(None)
            }
            Err(ChannelError::Kind | ChannelError::Body) => {
                counters.dropped_garbage += 1;
                Err(None)
            }
        }
    }

    #[cold]
    fn note_unanswered(&mut self, channel: ChannelIndex) {
        self.unanswered = Some(self.ingress[channel.0 as usize].session);
    }

    /// Opens a channel for a session whose commands through `appended` are in the log.
    fn begin(
        &mut self,
        now: Nanos,
        session: SessionId,
        appended: ClientSequence,
        comparison: Option<Comparison>,
        hello: PendingHello,
    ) -> Option<ChannelIndex> {
        let earlier = self.channels.find(session).map(|channel| self.ingress[channel.0 as usize]);
        let opened = match hello.from {
            Origin::Address(from) => self.channels.open(now, session, hello.epoch, from).ok()?,
            Origin::Gateway(via) => {
                self.channels.open_carried(now, session, hello.epoch, via).ok()?
            }
        };
        if let quorate_transport::channel::table::Opened::New(channel) = opened {
            if let Caller::Authenticated { mac, .. } = hello.caller {
                self.channels.protect(channel, mac);
            }
            if hello.needs_no_seal {
                self.channels.unseal(channel);
            }
            self.channels.set_mac_flag(channel, hello.mac_flag);
            // Drop the queries of this slot's previous channel. Its client will send them again.
            self.queries.retain(|query| query.channel != channel);
            let key_id = hello.key_id;
            self.ingress[channel.0 as usize] = Ingress {
                session,
                claimant: hello.claimant,
                key_id,
                has_own_key: hello.has_own_key,
                comparison,
                appended,
                events_due: earlier.unwrap_or_default().events_due,
                ..Ingress::default()
            };
        }
        Some(opened.lane())
    }

    /// Receives a batch, without overwriting commands that are still waiting in the network's memory.
    #[inline(always)]
    pub(super) fn poll(&mut self, network: &mut impl Network) -> usize {
        if self.channels.borrows_input() {
            if let Some(batch) = network.poll_keeping() {
                return batch;
            }
            self.channels.recall_input(&network.lent());
        }
        network.poll()
    }

    /// Writes an answer without a reply. Returns whether there was room.
    pub(super) fn notify(
        &mut self,
        channel: ChannelIndex,
        kind: AnswerKind,
        command: ClientSequence,
        counters: &mut Counters,
    ) -> bool {
        let header = AnswerHeader::new(kind, command, Sequence(0));
        let reported = self.channels.answer(channel, header, &[]).is_ok();
        if reported {
            counters.answered(kind);
        } else {
            self.note_unanswered(channel);
        }
        reported
    }

    fn query_id(
        &self,
        channel: ChannelIndex,
        session: SessionId,
        number: ClientSequence,
    ) -> QueryId {
        let mark = self.channels.end(channel).epoch();
        QueryId { asker: session.0, number: number.0, mark, is_local: false }
    }

    /// Answers the query at the front of its channel with `run`. Returns false if the answer has no room.
    fn answer_query(
        &mut self,
        query: &PendingQuery,
        lent: &Lent<'_>,
        counters: &mut Counters,
        run: impl FnOnce(Asked<'_>, &mut Reply<'_>) -> Answered,
    ) -> bool {
        let channel = query.channel;
        let id = self.query_id(channel, query.session, ClientSequence(0));
        let Self { channels, scratch, .. } = self;
        let Some(message) = channels.messages(channel, lent).next() else {
            return true;
        };
        let number = message.request().client_sequence();
        let half = scratch.len() / 2;
        let (question, space) = scratch.split_at_mut(message.payload.len().min(half));
        if question.len() < message.payload.len() {
            return self.notify(channel, AnswerKind::TooLong, number, counters);
        }
        message.payload.copy_to(question);
        let mut reply = Reply::new(space);
        let asked = Asked { id: QueryId { number: number.0, ..id }, request: question };
        let answered = run(asked, &mut reply);
        let (kind, code) = match answered.result {
            Ok(()) => (AnswerKind::Applied, 0),
            Err(rejection) => (AnswerKind::Rejected, rejection.0),
        };
        let mut header = AnswerHeader::new(kind, number, answered.seen.sequence);
        header.flags = ANSWER_TO_QUERY;
        header.code = code.into();
        channels.answer(channel, header, &[reply.written()]).is_ok()
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// The number of open client channels.
    #[cfg(test)]
    pub(super) fn open_channels(&self) -> usize {
        self.clients.channels.open_count()
    }

    /// The epoch of the session's channel.
    #[cfg(test)]
    pub(super) fn channel_of(&self, session: SessionId) -> Option<u64> {
        let channel = self.clients.channels.find(session)?;
        Some(self.clients.channels.end(channel).epoch())
    }

    /// Handles a client's hello: opens or resumes its session, redirects it, or refuses it.
    pub(super) fn on_hello(&mut self, now: Now, from: Origin, hello: &HelloBytes) {
        let Ok((body, name)) = HelloBody::read_from_prefix(hello.bytes()) else {
            self.counters.dropped_garbage += 1;
            return;
        };
        let opened = match &self.work {
            Work::Leader(leading) if leading.pauses() => return, // brief; the client retries
            Work::Leader(leading) if leading.accepts(now.at) => leading.opened,
            Work::Follower(following)
                if following.hears(now.at, self.settings.leader_timeout_ns) =>
            {
                let Origin::Address(from) = from else { return };
                return self.redirect(now, from, None);
            }
            Work::Halted => return self.refuse(now, from, body.nonce, RefuseReason::Stopping),
            // This node knows no leader, or its leader has gone silent.
            Work::Leader(_) | Work::Follower(_) | Work::Idle | Work::LogSync(_) => {
                return self.refuse(now, from, body.nonce, RefuseReason::NoQuorum);
            }
        };
        let Some(caller) = self.authenticate(now, from, hello, &body, name) else { return };
        let session = SessionId(body.session.get() & !SESSION_FENCED_ONLY);
        let needs_no_seal = match (from, caller.credential()) {
            (Origin::Address(from), Some((_, id))) => self.network.credential_of(from) == Some(id),
            _ => false,
        };
        let pending = PendingHello {
            nonce: body.nonce.get(),
            epoch: body.epoch.get(),
            from,
            caller,
            claimant: hello.claimant,
            key_id: hello.key_id,
            has_own_key: hello.has_own_key,
            needs_no_seal,
            mac_flag: mac_flag(self.state.feature_level(), &self.network, hello.offers_aegis),
            opens: session.0 == 0,
            takes_over: body.session.get() & SESSION_FENCED_ONLY != 0,
        };
        // An older log's sessions get today's rules only with the first entry of the term.
        let has_level = self.state.feature_level() >= LOWEST_LED_LEVEL;
        let known = self.state.sessions().info(session).filter(|_| has_level);
        if known.is_some_and(|info| info.nonce == pending.nonce) {
            // Resume even before the term is open, so that the commands share the term start's sync.
            if !self.welcome(now, session, pending) && !opened {
                self.clients.early.keep(from, hello);
            }
            return;
        }
        if !opened {
            return self.clients.early.keep(from, hello); // its session may be unapplied
        }
        if session.0 != 0 {
            if was_replaced(self.state.sessions(), &body, hello.claimant) {
                return self.refuse_claim(
                    now,
                    from,
                    pending.nonce,
                    REFUSE_REPLACED,
                    0,
                    hello.claimant.id,
                );
            }
            return unknown_session::refuse(
                self,
                now,
                from,
                (session, pending.nonce),
                hello.claimant,
            );
        }
        if let Some(epoch) = pending.epoch_to_reopen(self.state.sessions()) {
            return self.refuse_claim(now, from, pending.nonce, REFUSE_LOW_EPOCH, 0, epoch);
        }
        if let Some(session) = self.state.sessions().find_nonce(pending.nonce) {
            self.welcome(now, session, pending);
            return;
        }
        if let Some(why) =
            self.state.name_refusal(pending.nonce, caller.credential(), pending.is_named())
        {
            let renewal = match (why, caller.credential()) {
                (NameRefusal::Renewed { has_held }, Some((identity, credential))) => {
                    let name = &name[size_of::<HelloProof>()..];
                    let claim = Claim { identity, credential, nonce: pending.nonce, name };
                    renewal::judge(
                        &self.state,
                        &self.serving.identities.keys,
                        self.settings.group,
                        claim,
                        has_held,
                    )
                }
                _ => Renewal::Held,
            };
            let detail = match renewal {
                Renewal::New => None,
                Renewal::Wait => return,
                Renewal::Continue(change) => {
                    self.append_entry(
                        now,
                        Kind::GroupSetting,
                        &[change.record().as_bytes(), b"renewal"],
                    );
                    return;
                }
                Renewal::AskForName => Some(REFUSE_NAMES_SUSPENDED | REFUSE_SAY_NAME),
                Renewal::Held if why == NameRefusal::OtherOwner => Some(0),
                Renewal::Held => Some(REFUSE_NAMES_SUSPENDED),
            };
            if let Some(detail) = detail {
                return self.refuse_claim(
                    now,
                    from,
                    pending.nonce,
                    REFUSE_BAD_CREDENTIAL,
                    detail,
                    0,
                );
            }
        }
        let waiting = self.clients.hellos.iter_mut().find(|known| known.nonce == pending.nonce);
        if let Some(known) = waiting {
            // The session that is opening counts against the credential in its entry.
            if known.caller.credential() == caller.credential() {
                *known = pending;
            }
            return self.report_overload(now, &pending);
        }
        if caller.credential().is_none() && self.state.panics.delay_anonymous_sessions(now.time) {
            return; // the client retries
        }
        let Clients { quotas, hellos, .. } = &self.clients;
        if let Some(detail) =
            quotas::refusal(quotas, &caller, &self.state, hellos, self.settings.mutants)
        {
            let reason = RefuseReason::SessionsFull;
            self.counters.refused(reason);
            return self.refuse_claim(now, from, pending.nonce, reason as u32, detail, 0);
        }
        let sessions = self.state.sessions();
        let opening = self.clients.hellos.iter().filter(|hello| hello.opens).count();
        if sessions.count() + opening >= quotas::places_for(name, sessions.limits().sessions_max)
            || pending.is_named() && !self.state.has_room_for_name(pending.nonce, opening)
        {
            return self.refuse(now, from, body.nonce, RefuseReason::SessionsFull);
        }
        let timeout = body
            .timeout
            .get()
            .clamp(self.settings.session_timeout_ns.0, self.settings.session_timeout_ns.1);
        let open = SessionOpen { nonce: body.nonce, timeout: U64::new(timeout) };
        let name = caller.logged_name(self.state.identities().registry(), name, NAME_BYTES_MAX);
        self.append_for_hello(now, pending, Kind::SessionOpen, &[open.as_bytes(), name]);
    }

    /// Appends the entry that a hello must wait for. Refuses the hello and returns false without room.
    fn append_for_hello(
        &mut self,
        now: Now,
        hello: PendingHello,
        kind: Kind,
        parts: &[&[u8]],
    ) -> bool {
        let full = self.clients.hellos.len() == HELLOS_MAX;
        if full || !self.append_entry(now, kind, parts) {
            self.refuse_for_lack_of_room(now, &hello, !full);
            return false;
        }
        self.clients.hellos.push_back(hello);
        true
    }

    /// Explains why a repeated hello still waits. A gateway knows from its own channel that there is a leader.
    fn report_overload(&mut self, now: Now, hello: &PendingHello) {
        if self.is_overloaded() && matches!(hello.from, Origin::Address(_)) {
            self.refuse_claim(now, hello.from, hello.nonce, REFUSE_OVERLOADED, 0, 0);
        }
    }

    fn refuse_for_lack_of_room(&mut self, now: Now, hello: &PendingHello, is_log_full: bool) {
        let lacks_space = self.counters.lacks_space(is_log_full, &self.shared);
        let reason = if lacks_space { RefuseReason::NoSpace } else { RefuseReason::BackPressure };
        self.refuse(now, hello.from, U64::new(hello.nonce), reason);
    }

    /// Answers the waiting hello once its session-open entry or holder record is applied.
    pub(super) fn on_session_outcome(&mut self, now: Now, outcome: &Outcome) {
        let (nonce, session) = match *outcome {
            Outcome::SessionOpened { id, nonce } => (nonce, Some(id)),
            Outcome::SessionsFull { nonce } => (nonce, None),
            _ => return,
        };
        if let Some(session) = session {
            self.state.sessions_mut().hear(session, now.at); // even if it gets no channel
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

    /// Answers a hello for an open session. Returns false, with nothing sent, while its close or
    /// takeover is unapplied, or too many entries are unapplied to tell which of its commands are in the log.
    fn welcome(&mut self, now: Now, session: SessionId, hello: PendingHello) -> bool {
        let Some(SessionInfo { last, timeout, .. }) = self.state.sessions().info(session) else {
            return false;
        };
        // Anyone who sees the traffic knows the nonce, so it does not prove who opened the session.
        if self.state.identities().of_session(session) != hello.caller.credential() {
            if hello.takes_over {
                // A standby that heard of an expiry would start afresh beside a live primary.
                self.refuse_claim(now, hello.from, hello.nonce, REFUSE_BAD_CREDENTIAL, 0, 0);
            } else {
                self.refuse(now, hello.from, U64::new(hello.nonce), RefuseReason::UnknownSession);
            }
            return true;
        }
        let appended = if let Some(old) = self.clients.channels.find(session) {
            let ingress = &self.clients.ingress[old.0 as usize];
            (!ingress.closing).then_some(ingress.appended.max(last))
        } else {
            let frames = self.log.frames(self.applied.0, self.clients.untracked_end);
            let overlooks = self.planted(Mutant::OverlookMixedRuns);
            let frames = frames.filter(|(_, header, _)| !(overlooks && header.is_mixed_run()));
            let overlooked =
                self.planted(Mutant::OverlookUnappliedClose).then_some(Kind::SessionClose);
            let frames = frames
                .filter(|(_, header, _)| overlooked.is_none_or(|it| header.kind() != Some(it)));
            unapplied::last_command(frames, session, last)
        };
        let Some(mut appended) = appended else { return false };
        match self.admit_client(now, session, &hello) {
            Admission::Welcome => {}
            Admission::Handled => return true,
            Admission::Later => return false,
        }
        let channel = self.clients.channels.find(session);
        let is_repeated =
            channel.is_some_and(|it| self.clients.channel_client(it) == hello.sender());
        if hello.claimant.is_strict && !is_repeated && !self.record_strict_order(now, session) {
            if !self.work.may_append(now.at) {
                return false;
            }
            self.refuse_for_lack_of_room(now, &hello, true);
            return true;
        }
        let comparison = Comparison::new(last, hello.claimant.mismatched);
        if matches!(hello.from, Origin::Gateway(_)) && self.planted(Mutant::ForgetCarriedCommands) {
            appended = last;
        }
        let Some(channel) = self.clients.begin(now.at, session, appended, comparison, hello) else {
            self.refuse(now, hello.from, U64::new(hello.nonce), RefuseReason::BackPressure);
            return true;
        };
        self.as_leader.admission.on_channel_opened(channel, session);
        self.state.sessions_mut().hear(session, now.at);
        let body = WelcomeBody {
            nonce: U64::new(hello.nonce),
            session: U64::new(session.0),
            epoch: U64::new(hello.epoch),
            last_client_sequence: U64::new(last.0),
            command_bytes_max: U32::new(self.settings.command_bytes_max as u32),
            in_flight_max: U32::new(self.pipeline_depth() as u32),
        };
        let mut header = self.header(DatagramKind::Welcome, now);
        header.position = U64::new(self.settings.leader_timeout_ns);
        header.stamp = U64::new(WELCOME_HAS_TIMEOUT | timeout);
        // A repeated hello learns what its channel has agreed on.
        let (mac, protection) = self.clients.channels.end(channel).welcome_terms();
        header.flags = FEATURE_FLAGS | protection;
        if self.state.sessions().holder(session).is_some() {
            header.flags |= FLAG_FENCED;
        }
        let proof = mac.map(|mac| WelcomeProof::new(mac, &body));
        let proof = proof.as_ref().map_or(&[][..], IntoBytes::as_bytes);
        self.clients.answer_hello(hello.from, &header, body.as_bytes(), proof, &mut self.network);
        true
    }

    /// The most commands that a session may have in flight.
    #[inline]
    pub(super) fn pipeline_depth(&self) -> u64 {
        if self.state.sessions().deep_replies() > 0 {
            PIPELINE_MAX as u64
        } else {
            self.settings.in_flight_max
        }
    }

    fn refuse(&mut self, now: Now, to: Origin, nonce: U64, reason: RefuseReason) {
        self.counters.refused(reason);
        let absent = self.shared.words().absent_voters.load(Ordering::Relaxed);
        let reserved = U32::new(match reason {
            RefuseReason::NoQuorum if self.is_superseded() => REFUSE_SUPERSEDED,
            RefuseReason::NoQuorum => absent as u32,
            RefuseReason::UnknownSession => REFUSE_AT_LEVEL_5,
            _ => 0,
        });
        let body = RefuseBody { nonce, reason: U32::new(reason as u32), reserved };
        let header = self.header(DatagramKind::Refuse, now);
        self.clients.answer_hello(to, &header, body.as_bytes(), &[], &mut self.network);
    }

    /// Sends a client the leader's address as text. The text is empty if the leader is unknown.
    pub(super) fn redirect(&mut self, now: Now, to: SocketAddr, channel: Option<ChannelHeader>) {
        let leader = self.work.leader(self.settings.identity.node);
        let mut text = Text::default();
        if let Some(index) = leader.and_then(|node| self.settings.index_of(node)) {
            text.address(self.settings.peers[index].address);
        }
        let mut header = self.header(DatagramKind::Redirect, now);
        let to = Destination::Address(to);
        if let Some(channel) = channel {
            header.flags |= FLAG_LANE;
            self.network.send(to, &header, channel.as_bytes(), text.bytes());
        } else {
            self.send(to, &header, text.bytes());
        }
    }

    /// Acts on the result of `Clients::on_channel_datagram`: keeps the session alive, or refuses the channel.
    pub(super) fn after_channel_datagram(
        &mut self,
        now: Now,
        from: SocketAddr,
        taken: Result<ChannelIndex, Option<ChannelHeader>>,
    ) {
        match taken {
            Ok(channel) => {
                self.state
                    .sessions_mut()
                    .hear(self.clients.ingress[channel.0 as usize].session, now.at);
                if self.clients.channels.is_gateway(channel) {
                    self.note_gateway(now, channel);
                }
            }
            Err(Some(channel)) => {
                // The channel is of another leader or an earlier term. The client must send a new hello.
                let refusal = ChannelRefusal::new(
                    self.header(DatagramKind::Refuse, now),
                    RefuseReason::UnknownSession,
                );
                refusal.send(from, channel, &mut self.network, &mut self.counters);
            }
            Err(None) => {}
        }
    }

    /// Notifies all clients that this node is stopping, so that they need not wait for a timeout. The
    /// next leader knows whether their unanswered commands are in the log.
    pub(super) fn notify_clients_of_leadership_end(&mut self, now: Now) {
        let refusal =
            ChannelRefusal::new(self.header(DatagramKind::Refuse, now), RefuseReason::Stopping);
        let mut first = ChannelIndex(0);
        self.clients.refuse_channels(
            &mut first,
            usize::MAX,
            &refusal,
            &mut self.network,
            &mut self.counters,
        );
    }

    /// Takes client requests, writes outstanding answers and expires sessions. Returns the number of
    /// requests taken.
    pub(super) fn serve_clients(&mut self, now: Now) -> usize {
        let is_paused = matches!(&self.work, Work::Leader(leading) if leading.pauses());
        let is_held = self.work.holds_intake(now.at, self.log.tail().position, self.shared.words());
        let work = if is_held || is_paused { 0 } else { self.take_requests(now) };
        if !self.clients.gateways.is_empty() {
            self.empty_gateways(now);
        }
        if !self.clients.queries.is_empty() {
            self.answer_queries(now);
        }
        if !self.clients.owing.is_empty() {
            self.clients.settle_owed(&self.state);
        }
        let opened = matches!(&self.work, Work::Leader(leading) if leading.opened);
        if now.at >= self.clients.expiry_at && opened && !is_paused {
            self.check_sessions(now);
        }
        work
    }

    /// The periodic part of serving clients. It is not inlined, so that other duty cycles do not pay for it.
    #[cold]
    #[inline(never)]
    fn check_sessions(&mut self, now: Now) {
        self.clients.expiry_at = now.at.plus(EXPIRY_INTERVAL_NS);
        self.expire_session(now);
        let unanswered = self.clients.unanswered.take();
        if let Some(channel) = self.clients.channels.take_silent_blocker(now.at, unanswered) {
            let refusal = ChannelRefusal::new(
                self.header(DatagramKind::Refuse, now),
                RefuseReason::UnknownSession,
            );
            self.clients.disconnect(channel, &refusal, &mut self.network, &mut self.counters);
            self.clients.untracked_end = self.log.tail().position;
        }
        if self.state.sessions().is_short_of_reply_space() {
            self.release_replies(now);
        }
        key_expiry::append_if_due(self, now);
    }

    /// After the leadership has ended, answers every request with `NoQuorum`.
    #[cold]
    pub(super) fn reject_clients(&mut self, now: Now) -> usize {
        self.empty_gateways(now);
        // Idle clients are notified too. A client that misses this is refused when it next sends a request.
        let refusal =
            ChannelRefusal::new(self.header(DatagramKind::Refuse, now), RefuseReason::NoQuorum);
        let mut work = match &mut self.work {
            Work::Leader(leading) => self.clients.refuse_channels(
                &mut leading.channels_notified,
                CHANNELS_MAX,
                &refusal,
                &mut self.network,
                &mut self.counters,
            ),
            _ => 0,
        };
        while work < MESSAGES_MAX {
            let Some(channel) = self.clients.channels.next_ready() else { break };
            let Some(request) = self.front_request(channel) else { continue };
            let number = request.client_sequence();
            if !self.clients.notify(channel, AnswerKind::NoQuorum, number, &mut self.counters) {
                self.clients.channels.put_back(channel);
                break;
            }
            work += 1;
            self.consume_request(now, channel);
        }
        work
    }

    /// Records a query's read index and triggers a heartbeat. The query stays at the front of its
    /// channel until `answer_queries` answers it. Returns false if the queue is full.
    pub(super) fn take_query(&mut self, now: Now, channel: ChannelIndex) -> bool {
        if self.clients.queries.len() == self.clients.ingress.len() {
            return false; // the queue holds one query per channel
        }
        let ingress = &mut self.clients.ingress[channel.0 as usize];
        if core::mem::replace(&mut ingress.queries, true) {
            return true; // already queued
        }
        let session = ingress.session;
        let commit = match &self.work {
            Work::Leader(leading) => leading.read_index(self.commit),
            _ => self.commit.0,
        };
        let number = self.front_request(channel).map(|request| request.client_sequence());
        let is_kept = self.serving.queries.has_kept_answer(self.fence.generation, || {
            Some(self.clients.query_id(channel, session, number?))
        });
        let query = PendingQuery { is_kept, channel, session, since: now.at, commit };
        if is_kept {
            self.clients.queries.push_front(query);
        } else {
            self.clients.queries.push_back(query);
        }
        self.as_leader.sender.speak_now();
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
            if self.clients.channels.find(query.session) != Some(query.channel) {
                self.clients.queries.pop_front();
                continue;
            }
            if !query.is_kept && self.serving.queries.rests(now.at, &self.work, &self.settings) {
                return;
            }
            let at = (now.at, self.seen());
            let run = |asked: Asked<'_>, reply: &mut Reply<'_>| {
                let mut answered = self.serving.queries.answer(&mut self.state, at, asked, reply);
                // The replicated state does not know of this node's disk.
                if self.notifier.out_of_segments
                    && asked.request == SPACE_QUERY
                    && self.shared.words().segments_blocked.load(Ordering::Relaxed) != 0
                {
                    reply.truncate(0);
                    answered.result = reply.write(NO_SPACE_ANSWER);
                }
                answered
            };
            if !self.clients.answer_query(&query, &self.network.lent(), &mut self.counters, run) {
                self.clients.note_unanswered(query.channel);
                return; // no room for the answer now
            }
            self.clients.queries.pop_front();
            self.clients.ingress[query.channel.0 as usize].queries = false;
            self.consume_request(now, query.channel);
        }
    }

    /// Appends a session-close entry. The channel closes when that is applied, or at once after a
    /// protocol error or discarded commands. Returns false if the log has no room.
    pub(super) fn close_session(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        why: CloseReason,
    ) -> bool {
        let session = self.clients.ingress[channel.0 as usize].session;
        if !self.append_close(now, session, why) {
            return false;
        }
        if matches!(why, CloseReason::Protocol | CloseReason::GivenUp) {
            self.clients.channels.close(channel); // no later request on it can be valid
            self.clients.untracked_end = self.log.tail().position;
        } else {
            self.consume_request(now, channel);
        }
        true
    }
}
