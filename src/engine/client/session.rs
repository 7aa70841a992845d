//! A session on a channel of its own: finds the leader, sends and resends requests, and notices a silent
//! node. [`Protocol`] has the rules that it shares with the sessions of a gateway.

mod carrier;
mod deadlines;
mod delivery;
mod direct;
#[cfg(test)]
mod tests;

use core::net::SocketAddr;

use zerocopy::FromBytes;

use super::connect::{Ask, Search};
use super::core::Claim;
use super::detour::{Detour, NO_SESSION};
use super::gather::Gather;
use super::history::SeenHistory;
use super::obstacle::Obstacle;
use super::outbox::{Outbox, Place};
use super::protocol::{Protocol, Refused, Welcome};
use super::query_room::query_limit;
use super::scout::Scout;
use super::settings::ClientSettings;
use super::takeover::Hold;
use super::ticket::SessionTicket;
use super::{Answer, ClientCounters, ClientState, CloseCause, Refusal, Request};
use quorate_base::limits::{COMMAND_BYTES_MAX, REPLY_BYTES_MAX};
use quorate_base::prng::Prng;
use quorate_base::types::{ClientSequence, Leadership, Nanos};
use quorate_transport::ChannelEnd;
use quorate_transport::channel::lazy_buffer::Room;
use quorate_transport::channel::loans::Lent;
use quorate_transport::channel::message::{RequestHeader, RequestKind, message_length};
use quorate_transport::channel::pool::Pool;
use quorate_transport::channel::redirect::parse_redirect;
use quorate_transport::channel::reply_time::ReplyTime;
use quorate_transport::stream::datagram::{
    ChannelHeader, DatagramHeader, DatagramKind, FLAG_DEADLINES, FLAG_FORWARD, FLAG_LANE,
    FLAG_OFFERS_AEGIS, FLAG_UNSEALED, RefuseBody, RefuseReason, WelcomeBody, parse,
};
use quorate_transport::stream::network::{Destination, Network};

/// The memory for replies that are being received, and the size of its chunks.
const POOL_BYTES: usize = 4 * 1024 * 1024;
const POOL_CHUNK_BYTES: usize = 64 * 1024;
/// Extra places in the outbox for messages that get no answer, such as a close.
const RECORDS_SPARE: usize = 4;
/// How long a close waits for its acknowledgement. Without one, the session expires instead.
const CLOSE_NS: u64 = Nanos::SECOND;
/// How long an ignored answer shows that an older history runs. It spans several rounds of hellos.
const OLDER_HISTORY_NS: u64 = 2 * Nanos::SECOND;

#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant)] // a client has one, and must not allocate when it starts a search
enum Phase {
    Searching(Search),
    Open,
    Closed(CloseCause),
}

/// A leader that delays a command repeats its notice within this time. Probes meanwhile would only add
/// to its overload.
const REASSURED_NS: u64 = 300 * Nanos::MILLISECOND;

/// When heartbeats were sent to check that a node which owes a reply is alive.
#[derive(Clone, Copy, Debug)]
struct Probes {
    first: Nanos,
    last: Nanos,
}

/// A client's state, without its network.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub(super) struct Session {
    pub(super) settings: ClientSettings,
    phase: Phase,
    /// Since when the nodes have reported no quorum.
    pub(super) no_quorum: Option<Nanos>,
    /// Since when the leader has reported that it has no space.
    pub(super) no_space: Option<Nanos>,
    /// The unanswered requests are moving to a new channel, although the old one worked. Until this time, the
    /// program does not see that as a lost connection.
    resends_until: Option<Nanos>,
    /// Counts the channels, except those that such a resend has opened.
    connections: u64,
    /// When the program asked to close the session.
    pub(super) closing: Option<Nanos>,
    close_sent: bool,
    /// The close ends only when the cluster has applied it, as that of a named session does.
    pub(super) wants_confirmation: bool,
    detour: Detour,
    /// The network protects this client's datagrams with the key of its credential.
    has_own_key: bool,
    pub(super) protocol: Protocol,
    pub(super) random: Prng,
    template: DatagramHeader,
    pub(super) end: ChannelEnd,
    pub(super) outbox: Outbox,
    pool: Pool,
    /// A buffer for joining a reply that spans several chunks.
    reply: Room,
    pub(super) command_bytes_max: usize,
    in_flight_max: usize,
    pub(super) gather: Gather,
    /// An answer is due to a session that this channel carries, or to a takeover.
    carries_requests: bool,
    reply_time: ReplyTime,
    /// When the first request after a quiet time was sent, until an answer arrives.
    asked_at: Option<Nanos>,
    /// The last progress: bytes moved, the channel opened, or a request ended an idle period.
    waits_since: Nanos,
    /// When the leader last said that it makes a command wait.
    reassured_at: Option<Nanos>,
    probes: Option<Probes>,
    pub(super) scout: Scout,
    pub(super) seen: SeenHistory,
    /// Until this time, a missing quorum does not replace [`Obstacle::OlderHistory`].
    older_history_until: Nanos,
    pub(super) counters: ClientCounters,
}

impl Session {
    pub(super) fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Open)
    }
    /// The number of the current connection.
    pub(super) fn connection(&self) -> Option<u64> {
        (self.is_open() || self.state() == ClientState::Open).then_some(self.connections)
    }

    pub(super) fn new(settings: ClientSettings) -> Self {
        let mut random = Prng::new(settings.seed);
        let protocol = Protocol::new(settings.resume, &mut random);
        let (nonce, epoch) = (protocol.nonce, protocol.epoch);
        let records_max = settings.in_flight_max + RECORDS_SPARE;
        let template =
            DatagramHeader::new(DatagramKind::Data, settings.group, None, Leadership::default());
        Self {
            phase: Phase::Searching(Search::new(Nanos(0), epoch, None, settings.forward_after_ns)),
            detour: Detour::new(),
            has_own_key: false,
            no_quorum: None,
            no_space: None,
            resends_until: None,
            connections: 0,
            closing: None,
            close_sent: false,
            wants_confirmation: false,
            protocol,
            random,
            template,
            end: ChannelEnd::new(&settings.end, 0, nonce),
            outbox: Outbox::new(settings.buffer_bytes, records_max),
            pool: Pool::new(POOL_BYTES, POOL_CHUNK_BYTES),
            reply: Room::new(REPLY_BYTES_MAX),
            command_bytes_max: COMMAND_BYTES_MAX,
            in_flight_max: settings.in_flight_max,
            waits_since: Nanos(0),
            reassured_at: None,
            probes: None,
            gather: Gather::default(),
            carries_requests: false,
            reply_time: ReplyTime::default(),
            asked_at: None,
            scout: Scout::new(),
            seen: SeenHistory::default(),
            older_history_until: Nanos(0),
            counters: ClientCounters::default(),
            settings,
        }
    }
    /// See [`Protocol::claim_name`].
    pub(super) fn claim_name(&mut self, name: &str) {
        self.protocol.claim_name(name);
        self.search(Nanos(0), None);
    }
    pub(super) fn set_members(&mut self, members: impl IntoIterator<Item = SocketAddr>) {
        self.settings.members.clear();
        self.settings.members.extend(members);
    }
    /// The ticket, while the cluster may still know the session.
    pub(super) fn ticket(&self) -> Option<SessionTicket> {
        let over = match self.phase {
            Phase::Closed(cause) => cause != CloseCause::GaveUp,
            _ => self.close_sent,
        };
        self.protocol.ticket().filter(|_| !over)
    }
    #[inline(always)]
    pub(super) fn state(&self) -> ClientState {
        match &self.phase {
            Phase::Closed(cause) => ClientState::Closed(*cause),
            _ if self.closing.is_some() => ClientState::Closing,
            Phase::Open | Phase::Searching(_) if self.no_space.is_some() => ClientState::NoSpace,
            Phase::Open if self.protocol.hold.recalls() => ClientState::Connecting,
            Phase::Open => ClientState::Open,
            Phase::Searching(_) if self.no_quorum.is_some() => ClientState::NoQuorum,
            Phase::Searching(_) if self.resends_until.is_some() => ClientState::Open,
            Phase::Searching(_) => ClientState::Connecting,
        }
    }

    #[inline(always)]
    pub(super) fn claim(&mut self, bytes: usize, kind: RequestKind) -> Result<Claim<'_>, Refusal> {
        if self.outbox.has_run()
            && let Some(place) = self.continue_run(bytes, kind)
        {
            return Ok(Claim::new(self, place, None));
        }
        self.state().accepts()?;
        let bytes_max = self.command_bytes_max;
        let length = message_length(bytes).filter(|_| bytes <= bytes_max);
        let length = length.ok_or(Refusal::TooLong { bytes, bytes_max })?;
        if kind == RequestKind::Query {
            return self.claim_query(length);
        }
        if self.outbox.unanswered() >= self.in_flight_max {
            return Err(Refusal::BackPressured);
        }
        let place = self.outbox.find_command_room(length).map_err(|_| Refusal::BackPressured)?;
        Ok(Claim::new(self, place, Some(kind)))
    }
    fn claim_query(&mut self, length: u32) -> Result<Claim<'_>, Refusal> {
        let has_command = self.protocol.has_unanswered_command();
        if self.outbox.unanswered() >= query_limit(self.in_flight_max, has_command) {
            return Err(Refusal::BackPressured);
        }
        let place = self.outbox.find_query_room(length, self.end.acknowledged());
        let place = place.map_err(|_| Refusal::BackPressured)?;
        Ok(Claim::new(self, place, Some(RequestKind::Query)))
    }

    /// Room in the open run. Whatever changes the client's state seals the run first.
    #[inline(always)]
    pub(super) fn room_in_run(&self, bytes: usize) -> Option<Place> {
        self.outbox.room_in_run(bytes).filter(|_| bytes <= self.command_bytes_max)
    }
    /// Finds room for a request in the run, or else seals the run.
    #[inline(never)]
    fn continue_run(&mut self, bytes: usize, kind: RequestKind) -> Option<Place> {
        self.outbox.open_run(self.in_flight_max);
        let place = self.room_in_run(bytes).filter(|_| kind == RequestKind::Command);
        if place.is_none() {
            self.seal();
        }
        place
    }
    #[inline(always)]
    pub(super) fn join(&mut self, place: Place) -> ClientSequence {
        self.outbox.join(place);
        self.protocol.number_command()
    }
    /// Makes the open run ready to be sent.
    #[inline(always)]
    pub(super) fn seal(&mut self) {
        if self.outbox.seal() {
            self.end.set_tail(self.outbox.tail());
        }
    }
    /// Until when the run may stay open for more commands. Nothing is transmitted while it is open,
    /// so it must be the only message that is unsent.
    #[inline(always)]
    pub(super) fn gathers_until(&self) -> Option<Nanos> {
        self.gather.until().filter(|_| self.run_can_grow())
    }
    #[inline(never)]
    fn run_can_grow(&self) -> bool {
        let unanswered = self.outbox.unanswered();
        self.outbox.run_after(self.end.sender().next()).is_some_and(|run| {
            run.can_grow() && run.commands < unanswered && unanswered < self.in_flight_max
        })
    }
    #[inline(always)]
    fn is_waiting(&self) -> bool {
        self.outbox.unanswered() > 0 || self.carries_requests
    }
    #[inline(always)]
    pub(super) fn put(&mut self, place: Place, kind: RequestKind) -> Request {
        let (number, request) = self.protocol.number(kind);
        if self.outbox.unanswered() == 0 {
            // The time is unknown here, so the next poll starts the wait.
            self.waits_since = Nanos(u64::MAX);
        }
        let header = RequestHeader::new(kind, number, self.protocol.answered_through);
        self.outbox.push(place, header, Some(request));
        if kind == RequestKind::Command {
            self.outbox.offer_run(place);
        }
        self.end.set_tail(self.outbox.tail());
        request
    }

    /// Handles one datagram. Returns where to send a hello, if it calls for one.
    pub(super) fn on_datagram(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        bytes: &[u8],
    ) -> Option<Ask> {
        let parsed = parse(bytes, self.settings.group);
        let taken = parsed.ok().and_then(|(header, kind, body)| {
            if header.flags & FLAG_LANE != 0 {
                self.on_lane_datagram(now, from, header, kind, body)
            } else {
                self.on_answer_to_hello(now, from, header, kind, body)
            }
        });
        match taken {
            Some(Reaction::Ask(ask)) => Some(ask),
            Some(Reaction::None) => None,
            None => {
                self.counters.dropped += 1;
                None
            }
        }
    }

    fn on_lane_datagram(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        header: &DatagramHeader,
        kind: DatagramKind,
        body: &[u8],
    ) -> Option<Reaction> {
        let (channel, body) = ChannelHeader::ref_from_prefix(body).ok()?;
        if channel.epoch.get() != self.end.epoch() || !self.is_open() {
            return None;
        }
        if channel.session.get() != self.protocol.id.0 {
            return (channel.session.get() == NO_SESSION.0).then(|| {
                self.on_direct_answer(now, from, header, kind, body);
                Reaction::None
            });
        }
        if from != self.end.peer() {
            if let Some(leader) = self.scout.successor(from, header, kind, body) {
                self.search(now, Some(leader));
            }
            return self.scout.has_asked().then_some(Reaction::None);
        }
        match kind {
            DatagramKind::Redirect | DatagramKind::Refuse if !self.end.is_new(header) => {
                return None;
            }
            DatagramKind::Redirect => {
                let leader = parse_redirect(body).ok()?;
                self.search(now, leader);
            }
            DatagramKind::Refuse => {
                let (refuse, _) = RefuseBody::ref_from_prefix(body).ok()?;
                let reason = RefuseReason::from_u32(refuse.reason.get())?;
                self.hear_of_quorum(now, reason == RefuseReason::NoQuorum);
                self.search(now.plus(self.scout.retry_ns()), None);
            }
            _ => {
                let acknowledged = self.end.acknowledged();
                let received = self.end.receiver().received();
                self.end.receive(now, header, kind, body, &mut self.pool, &Lent::NONE).ok()?;
                if kind == DatagramKind::Status {
                    self.scout.on_status(now, &self.end);
                }
                let moved = self.end.acknowledged() > acknowledged
                    || self.end.receiver().received() > received;
                if moved && self.waits_since < now {
                    // Progress on a long message shows that the node is alive.
                    self.waits_since = now;
                }
                self.outbox.release(self.end.acknowledged());
            }
        }
        Some(Reaction::None)
    }

    fn on_answer_to_hello(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        header: &DatagramHeader,
        kind: DatagramKind,
        body: &[u8],
    ) -> Option<Reaction> {
        let Phase::Searching(search) = &mut self.phase else { return None };
        let generation = header.leadership().generation;
        if !self.seen.allows(now, generation) && !reports_no_quorum(kind, body) {
            self.protocol.obstacle = Some(Obstacle::OlderHistory);
            self.older_history_until = now.plus(OLDER_HISTORY_NS);
            return Some(Reaction::None);
        }
        search.on_answer(now);
        match kind {
            DatagramKind::Welcome => {
                let (answer, _) = WelcomeBody::ref_from_prefix(body).ok()?;
                if answer.nonce.get() == self.protocol.nonce && answer.epoch.get() != search.epoch {
                    search.on_answer_of_leader(now);
                }
                let Welcome { body, mac } = self.protocol.check_welcome(body)?;
                // Such a leader would end the session at the first request that it does not know.
                if header.flags & FLAG_DEADLINES == 0 {
                    self.protocol.obstacle = Some(Obstacle::NeedsUpgrade);
                    return None;
                }
                self.seen.record(generation);
                if search.through() == Some(from) {
                    self.detour.begin(now);
                } else {
                    self.detour.end();
                }
                self.scout = Scout::welcomed(header, search.round_trip_bound_ns(now));
                if !self.protocol.audit_welcome(header.leadership(), body) {
                    self.search(now, Some(from));
                    return Some(Reaction::None);
                }
                self.protocol.note_timeout(header.stamp.get());
                match self.protocol.on_welcome(header.flags, body) {
                    Ok(()) => self.begin_lane(now, from, body),
                    Err(cause) => self.phase = Phase::Closed(cause),
                }
                self.end.set_mac_flag(header.flags);
                if let Some(mac) = mac {
                    self.end.protect(mac);
                }
                // Under a shared key, another client could have set the flag.
                if self.has_own_key && header.flags & FLAG_UNSEALED != 0 {
                    self.end.unseal();
                }
            }
            DatagramKind::Redirect => {
                let leader = parse_redirect(body).ok()?;
                if let Some(ask) = leader.and_then(|leader| search.on_redirect(now, from, leader)) {
                    self.counters.redirects += 1;
                    return Some(Reaction::Ask(ask));
                }
            }
            DatagramKind::Refuse => {
                let (refuse, _) = RefuseBody::ref_from_prefix(body).ok()?;
                // A node that is switching to encryption refuses a key without the nonce.
                let is_notice =
                    refuse.nonce.get() == 0 && Obstacle::of(refuse) == Some(Obstacle::WrongKey);
                if refuse.nonce.get() != self.protocol.hello_nonce() && !is_notice {
                    return None;
                }
                let wants_close = self.closing.is_some() && self.outbox.unanswered() == 0;
                let stamp = header.stamp.get();
                let refused =
                    self.protocol.on_refusal(refuse, stamp, wants_close, &mut self.random);
                search.epoch = self.protocol.epoch;
                match refused {
                    Refused::ForNow(None) if Obstacle::of(refuse) == Some(Obstacle::Overloaded) => {
                        self.hear_of_quorum(now, false);
                    }
                    Refused::NotOurs | Refused::ForNow(None) => return None,
                    Refused::Replaced => {
                        self.protocol.note_replaced(header.leadership());
                        self.phase = Phase::Closed(CloseCause::SessionLost);
                    }
                    Refused::LowEpoch => {
                        let ask = search.on_invitation(now, from);
                        return Some(ask.map_or(Reaction::None, Reaction::Ask));
                    }
                    Refused::Invited => {
                        let ask = search.on_invitation(now, from)?;
                        self.protocol.invitation = stamp;
                        return Some(Reaction::Ask(ask));
                    }
                    Refused::Unknown(_) if self.protocol.ends_probe(header.leadership()) => {
                        self.search(now, Some(from));
                    }
                    Refused::Unknown(cause) => {
                        (self.no_quorum, self.no_space) = (None, None);
                        if self.protocol.session().is_some() {
                            self.seen.record(generation);
                            self.phase = Phase::Closed(cause);
                        }
                    }
                    Refused::ForNow(Some(reason)) => {
                        if reason == RefuseReason::NoQuorum {
                            search.on_no_quorum(now, from);
                        }
                        // The nodes of a history that has yielded report no quorum, which would hide the cause.
                        if reason == RefuseReason::NoQuorum && now < self.older_history_until {
                            self.protocol.obstacle = Some(Obstacle::OlderHistory);
                        }
                        self.hear_of_quorum(now, reason == RefuseReason::NoQuorum);
                        self.hear_of_space(now, reason == RefuseReason::NoSpace);
                    }
                }
            }
            _ => return None,
        }
        Some(Reaction::None)
    }

    /// Records whether the latest refusal was for lack of a quorum.
    fn hear_of_quorum(&mut self, now: Nanos, lost: bool) {
        self.no_quorum = lost.then(|| self.no_quorum.unwrap_or(now));
    }

    /// Records whether the latest refusal was for lack of space. A new channel does not show that there
    /// is space again; only an answer does.
    fn hear_of_space(&mut self, now: Nanos, lacks: bool) {
        self.no_space = lacks.then(|| self.no_space.unwrap_or(now));
    }

    /// Opens a channel to the node that has welcomed the client, and resends everything unanswered.
    fn begin_lane(&mut self, now: Nanos, from: SocketAddr, welcome: &WelcomeBody) {
        // The program may have queued commands during a resend.
        self.seal();
        self.connections += u64::from(self.resends_until.take().is_none());

        let command_bytes_max = welcome.command_bytes_max.get() as usize;
        self.command_bytes_max = command_bytes_max.min(COMMAND_BYTES_MAX);
        let in_flight_max = welcome.in_flight_max.get() as usize;
        self.in_flight_max = in_flight_max.clamp(1, self.settings.in_flight_max);
        if from != self.end.peer() {
            self.asked_at = None; // a failover says nothing about the reply time
        }
        self.end.clear_input(&mut self.pool);
        self.end.begin(now, self.protocol.id, welcome.epoch.get(), from);
        if self.scout.needs_measurement() {
            self.end.probe();
        }
        self.outbox.rewind();
        if self.protocol.hold.recalls() {
            let request = Hold::recall_request();
            let place = self.outbox.find_room(request.length.get());
            self.outbox.push(place.expect("no request precedes a takeover"), request, None);
            self.carries_requests = true;
        } else if self.outbox.unanswered() == 0 && self.protocol.answered_through.0 > 1 {
            // No command will tell this leader which replies it may release. It keeps the last one.
            let header = self.protocol.bare_request(RequestKind::KeepAlive);
            if let Ok(place) = self.outbox.find_room(header.length.get()) {
                self.outbox.push(place, header, None);
            }
        }
        self.end.set_tail(self.outbox.tail());
        (self.no_quorum, self.protocol.obstacle) = (None, None);
        if self.outbox.unanswered() == 0 {
            self.no_space = None;
        }
        self.close_sent = false;
        self.waits_since = now;
        self.phase = Phase::Open;
        self.counters.lanes += 1;
        self.counters.forwarded += u64::from(self.detour.is_taken());
    }

    /// Looks for the leader, from `begin` on.
    fn search(&mut self, begin: Nanos, preferred: Option<SocketAddr>) {
        self.seal();
        self.resends_until = None;
        self.protocol.epoch += 1;
        // A client that could not reach the last leader directly tries forwarding at once.
        let settings = &self.settings;
        let patient = !self.detour.is_taken() || settings.forward_after_ns == u64::MAX;
        let forward_after_ns = if patient { settings.forward_after_ns } else { 0 };
        let search = Search::new(begin, self.protocol.epoch, preferred, forward_after_ns)
            .with_round_trip(self.scout.round_trip_ns(&self.end));
        self.phase = Phase::Searching(search.with_leader_timeout(self.scout.leader_timeout_ns()));
    }

    /// Opens a new channel from `begin` on, while the program goes on sending.
    fn reconnect_unnoticed(&mut self, begin: Nanos, preferred: Option<SocketAddr>) {
        self.search(begin, preferred);
        self.resends_until = Some(begin.plus(self.answer_timeout_ns()));
    }

    /// Extends a timeout to this many round trips, for a node that is far away.
    pub(super) fn at_distance(&self, timeout_ns: u64, round_trips: u64) -> u64 {
        timeout_ns.max(round_trips * self.scout.round_trip_ns(&self.end).unwrap_or(0))
    }

    /// How long a request may wait without progress. Repairing one loss takes two round trips.
    pub(super) fn answer_timeout_ns(&self) -> u64 {
        self.at_distance(self.settings.answer_timeout_ns, 6)
    }

    /// How long a close may wait for its acknowledgement.
    pub(super) fn close_timeout_ns(&self) -> u64 {
        self.at_distance(CLOSE_NS, 4)
    }

    /// Closes the client, and ends every unanswered request as unknown.
    pub(super) fn end_with(&mut self, cause: CloseCause, handler: &mut impl FnMut(Answer<'_>)) {
        self.phase = Phase::Closed(cause);
        while let Some(request) = self.outbox.give_up_first() {
            self.counters.answers += 1;
            handler(Answer::unknown(request));
        }
    }

    /// Runs the timers for hellos, a silent node and a close, and then transmits what is due.
    pub(super) fn tick(
        &mut self,
        now: Nanos,
        network: &mut impl Network,
        handler: &mut impl FnMut(Answer<'_>),
    ) -> usize {
        if self.waits_since == Nanos(u64::MAX) {
            (self.waits_since, self.asked_at) = (now, Some(now));
        }
        self.tick_close(now, handler);
        if self.is_open() && self.may_be_silent(now) {
            self.check_node(now, network);
        }
        if now >= self.detour.due() && self.is_open() {
            self.try_direct_path(now, network);
        }
        let mut ask = None;
        if let Phase::Searching(search) = &mut self.phase {
            self.resends_until.take_if(|until| *until <= now);
            let random = self.random.next_u64();
            ask = search.poll(now, random);
            self.protocol.epoch = search.epoch;
        }
        if let Some(ask) = ask {
            self.say_hello(ask, network);
            return 1;
        }
        self.transmit(now, network)
    }

    fn confirms_close(&self) -> bool {
        self.wants_confirmation || self.protocol.is_named()
    }

    fn tick_close(&mut self, now: Nanos, handler: &mut impl FnMut(Answer<'_>)) {
        let Some(since) = self.closing else { return };
        if matches!(self.phase, Phase::Closed(_)) || self.outbox.unanswered() > 0 {
            return;
        }
        let sent = self.close_sent && self.end.acknowledged() == self.outbox.tail();
        let is_late = now.since(since.max(self.waits_since)) >= self.close_timeout_ns();
        if self.protocol.id.0 == 0 || (sent || is_late) && !self.confirms_close() {
            self.end_with(CloseCause::Asked, handler);
        } else if self.is_open() && sent {
            // A leader confirms that the close has been applied by refusing the session as unknown.
            self.search(now, Some(self.end.peer()));
        } else if self.is_open() && !self.close_sent {
            let header = self.protocol.bare_request(RequestKind::Close);
            if let Ok(place) = self.outbox.find_room(header.length.get()) {
                self.outbox.push(place, header, None);
                self.end.set_tail(self.outbox.tail());
                self.close_sent = true;
            }
        }
    }

    pub(super) fn transmit(&mut self, now: Nanos, network: &mut impl Network) -> usize {
        if !self.is_open() || now < self.end.deadline() {
            return 0;
        }
        self.transmit_due(now, network)
    }

    #[inline(never)]
    fn transmit_due(&mut self, now: Nanos, network: &mut impl Network) -> usize {
        if self.gather.is_enabled && self.end.sender().next() < self.end.sender().tail() {
            self.gather.on_transmission(now);
        }
        let calls = self.end.transmit(now, network, &self.template, &mut self.outbox);
        usize::from(calls > 0)
    }

    pub(super) fn say_hello(&mut self, ask: Ask, network: &mut impl Network) {
        if !matches!(self.phase, Phase::Searching(_)) {
            return;
        }
        let mut header = self.template;
        header.kind = DatagramKind::Hello as u8;
        [header.position, header.commit] = self.protocol.hold.claimant().words().map(Into::into);
        if let Ask::Through(_) = ask {
            header.flags |= FLAG_FORWARD;
        }
        self.has_own_key = network.credential_of(self.end.peer()).is_some();
        if network.offers_aegis() {
            header.flags |= FLAG_OFFERS_AEGIS;
        }
        let ClientSettings { name, session_timeout_ns, members, .. } = &self.settings;
        self.protocol.hello(name, *session_timeout_ns, |body, trailer, invitation| {
            header.stamp = invitation.into();
            let mut send = |address| {
                network.send(Destination::Address(address), &header, body, trailer);
                self.counters.hellos += 1;
            };
            match ask {
                Ask::One(address) | Ask::Through(address) => send(address),
                Ask::All => {
                    // The last leader may have joined after the member list was written.
                    let last = self.end.peer();
                    let unlisted = (last.port() != 0 && !members.contains(&last)).then_some(last);
                    members.iter().copied().chain(unlisted).for_each(&mut send);
                }
            }
        });
    }

    /// A cheap test that is true whenever [`Session::check_node`] has work.
    #[inline]
    fn may_be_silent(&self, now: Nanos) -> bool {
        let settings = &self.settings;
        let shortest = settings.end.heartbeat_ns.min(settings.reconnect_ns);
        now.since(self.end.heard()) >= shortest.min(self.scout.silence_ns())
            || now.since(self.waits_since) >= settings.answer_timeout_ns
    }

    /// Probes a silent node, or gives it up.
    #[cold]
    fn check_node(&mut self, now: Nanos, network: &mut impl Network) {
        let owed = self.outbox.tail() > self.end.acknowledged();
        if now >= self.patience_ends(owed) {
            return self.search(now, None);
        }
        if now >= self.scout_due() {
            self.scout.ask(now, &self.end, &self.template, &self.settings.members, network);
        }
        if now >= self.probe_due(owed) {
            let first = self.unanswered_probes().map_or(now, |probes| probes.first);
            self.probes = Some(Probes { first, last: now });
            self.end.probe();
        }
    }

    /// Until this time, silence is normal for a leader that owes a reply.
    fn reply_due(&self) -> Nanos {
        let is_reassured = self.reassured_at == Some(self.waits_since);
        let least_ns = if is_reassured { REASSURED_NS } else { 0 };
        self.waits_since.plus(self.reply_time.long_ns().max(least_ns))
    }

    /// When to ask the other members for a newer leader.
    fn scout_due(&self) -> Nanos {
        if !self.is_waiting() {
            return Nanos(u64::MAX);
        }
        self.scout.due(&self.end, self.reply_due())
    }

    /// The probes sent since the node was last heard.
    fn unanswered_probes(&self) -> Option<Probes> {
        self.probes.filter(|probes| probes.first > self.end.heard())
    }

    /// When to probe the node. Once it has acknowledged a request, it is silent until the reply, so
    /// only a probe can tell a slow commit from a crash.
    fn probe_due(&self, owed: bool) -> Nanos {
        if owed || !self.is_waiting() {
            return Nanos(u64::MAX);
        }
        let since = self.unanswered_probes().map_or(self.end.heard(), |probes| probes.last);
        since.plus(self.settings.end.heartbeat_ns).max(self.reply_due())
    }

    /// When the node has been silent for too long. `owed`: it has not acknowledged all bytes.
    fn patience_ends(&self, owed: bool) -> Nanos {
        let (settings, heard) = (&self.settings, self.end.heard());
        let reconnect_ns = self.at_distance(settings.reconnect_ns, 2);
        let idle = settings.end.keep_alive_ns.saturating_mul(3).max(reconnect_ns);
        // An idle node sends nothing, so only its silence after the request counts.
        let due = heard.max(self.reply_due()).plus(reconnect_ns);
        let silent = if owed { due.min(heard.plus(idle)) } else { heard.plus(idle) };
        if !self.is_waiting() {
            return silent;
        }
        // Counted from the first probe, so that a program that polls rarely keeps its channel.
        let probed = self.unanswered_probes().map(|probes| probes.first.plus(reconnect_ns));
        probed.unwrap_or(silent).min(silent).min(self.waits_since.plus(self.answer_timeout_ns()))
    }

    pub(super) fn deadline(&self) -> Nanos {
        if let Some(until) = self.gathers_until() {
            return until;
        }
        let closing = match self.closing {
            Some(since) if self.outbox.unanswered() == 0 => {
                if self.confirms_close() && (self.close_sent || !self.is_open()) {
                    Nanos(u64::MAX)
                } else if self.close_sent {
                    since.max(self.waits_since).plus(self.close_timeout_ns())
                } else {
                    Nanos(0)
                }
            }
            _ => Nanos(u64::MAX),
        };
        match &self.phase {
            Phase::Closed(_) => Nanos(u64::MAX),
            Phase::Searching(search) => search.deadline().min(closing),
            Phase::Open => {
                let owed = self.outbox.tail() > self.end.acknowledged();
                let silence = self.patience_ends(owed).min(self.probe_due(owed));
                let questions = self.scout_due().min(self.detour.due());
                self.end.deadline().min(silence).min(questions).min(closing)
            }
        }
    }

    /// Like [`Session::deadline`], without the timers that only check on the nodes of an open channel.
    pub(super) fn sharp_deadline(&self) -> Nanos {
        let only_waits = self.is_open() && self.closing.is_none() && self.gathers_until().is_none();
        if only_waits { self.end.deadline() } else { self.deadline() }
    }
}

/// Whether a datagram is a refusal for lack of a quorum, which is harmless from any history.
fn reports_no_quorum(kind: DatagramKind, body: &[u8]) -> bool {
    let reason = RefuseBody::ref_from_prefix(body).map(|(refusal, _)| refusal.reason.get());
    kind == DatagramKind::Refuse && reason.is_ok_and(|it| it == RefuseReason::NoQuorum as u32)
}

/// What a datagram leads to.
enum Reaction {
    None,
    Ask(Ask),
}
