//! Applies the window of [`admission`](super::admission) to client channels.
//!
//! Once the window is full, commands stay in their channels, and the sessions take turns in the order of
//! [`time_shares`](super::time_shares). Hellos, timers, results and the queries of other sessions need no turn.

use super::admission::{Admission, CHEAP_NS, LogView, Mean};
use super::kinds::CommandKind;
use super::requests::{BURSTS_MAX, NotAppended};
use super::slow_start::first_commands;
use super::time_shares::{Payer, TimeShares};
use crate::apply::batch::Step;
use crate::core::{Core, Now, Work};
use crate::waits::Cause;
use quorate_base::frame::expiry::Expiry;
use quorate_base::frame::{FrameHeader, Kind, run};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{ClientSequence, Nanos, Position, Sequence, SessionId};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::Sessions;
use quorate_transport::channel::message::Request;
use quorate_transport::channel::table::{ChannelIndex, ChannelTable};
use quorate_transport::stream::network::Network;

/// The work that a session may append in one turn.
const TURN_NS: u64 = Nanos::MILLISECOND;
/// The most waiting channels that one duty cycle considers for a reassurance.
const LOOKS: usize = 16;
/// The most frames that are booked in one call.
const FRAMES_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct Turns {
    admission: Admission,
    /// Unless this is set, nothing waits and nothing is limited. The hot path reads no other field.
    is_active: bool,
    /// The service's mean at the start of this duty cycle.
    mean: Mean,
    /// The most work that may be in the log.
    window_ns: u64,
    shares: TimeShares,
    /// The end of the last frame that was considered for a booking, and the last entry of it.
    booked_end: Position,
    booked_through: Sequence,
    /// The request that is being taken has its turn.
    is_serving: bool,
    /// The place among the waiting sessions that was last considered for a reassurance.
    cursor: usize,
    /// Records of expired commands cost the service nothing, so they do not count as entries.
    expiries_applied: u64,
    mutants: Mutants,
}

/// Finds the account that pays for a session's entries.
#[derive(Clone, Copy)]
struct Senders<'a> {
    channels: &'a ChannelTable,
    sessions: &'a Sessions,
}

impl Turns {
    pub(super) fn new(channels: usize, mutants: Mutants) -> Self {
        Self {
            admission: Admission::default(),
            is_active: false,
            mean: Mean::default(),
            window_ns: u64::MAX,
            shares: TimeShares::new(channels),
            booked_end: Position(0),
            booked_through: Sequence(0),
            is_serving: false,
            cursor: 0,
            expiries_applied: 0,
            mutants,
        }
    }

    /// Forgets what waits and what is booked. The mean cost stays, because a follower measures it too.
    pub(super) fn reset(&mut self) {
        self.shares.clear();
        self.window_ns = u64::MAX;
        self.booked_end = Position(0);
        self.booked_through = Sequence(0);
        self.admission.stop_timing();
    }

    /// Notes that `session`, whose commands through `last` are applied, now has this channel.
    pub(crate) fn open(&mut self, channel: ChannelIndex, session: SessionId, last: ClientSequence) {
        self.shares.open(channel, session, last);
    }

    #[inline(always)]
    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// How many unapplied commands a session may have in mixed runs, up to `depth`. A deeper pipeline
    /// takes the usual path, on which its own slow start applies.
    #[inline(always)]
    pub(super) fn mixed_depth(&self, depth: u64) -> u64 {
        if self.is_active { depth.min(self.shares.first_commands()) } else { depth }
    }

    pub(crate) fn note_applied_expiry(&mut self) {
        self.expiries_applied += 1;
    }

    fn without_expiries(&self, applied: Sequence) -> Sequence {
        Sequence(applied.0.saturating_sub(self.expiries_applied))
    }

    /// The work in a log that ends with `tail`. Entries that are not booked yet count at the mean.
    fn work_ns(&self, applied: Sequence, tail: Sequence) -> u64 {
        let unbooked = tail.0.saturating_sub(self.booked_through.max(applied).0);
        let mean_ns = if self.mean.is_slow() { self.mean.entry_ns } else { 0 };
        self.shares.booked_ns(self.admission.commit_ns()) + unbooked * mean_ns
    }

    /// The part of the window that is open to commands without a turn.
    #[cold]
    #[inline(never)]
    fn open_ns(&self, applied: Sequence, tail: Sequence) -> u64 {
        if self.shares.is_turn_awaited() {
            return 0;
        }
        self.window_ns.saturating_sub(self.work_ns(applied, tail))
    }

    fn payer(&mut self, senders: Senders<'_>, session: Option<SessionId>) -> Payer {
        let channel = session.and_then(|session| senders.channels.find(session));
        let info = session.and_then(|session| senders.sessions.info(session));
        match channel.zip(info) {
            Some((channel, info)) => self.shares.payer(channel, info.last, self.mean),
            None => self.shares.other_payer(self.mean),
        }
    }

    /// Books the entries of a frame that follow `booked_through`.
    fn book_frame(&mut self, senders: Senders<'_>, header: &FrameHeader, payload: &[u8]) {
        let first = header.first_sequence().max(self.booked_through.next());
        let last = header.sequence();
        let commands = run::commands(header, payload);
        let mut sessions = commands.clone().map(|(prefix, _)| SessionId(prefix.session.get()));
        let passed = first.0 - header.first_sequence().0;
        let mut kinds = commands.skip(passed as usize).map(|(_, bytes)| match header.kind() {
            Some(Kind::CommandBatch) => CommandKind::of_batch(bytes, bytes.len()),
            _ => CommandKind::of(bytes),
        });
        if header.is_mixed_run() {
            let entries = (header.first_sequence().0..).map(Sequence).zip(sessions);
            for (entry, session) in entries.filter(|(entry, _)| *entry >= first) {
                let payer = self.payer(senders, Some(session));
                self.shares.book(payer, entry, entry, &mut kinds);
            }
        } else if first <= last && Expiry::in_frame(header, payload).is_none() {
            let payer = self.payer(senders, sessions.next());
            self.shares.book(payer, first, last, kinds);
        }
        self.booked_through = self.booked_through.max(last);
    }

    /// Charges `entry_ns` for each entry up to `applied` that has not been charged.
    fn settle(&mut self, applied: Sequence, entry_ns: u64) {
        let ignores_own = self.mutants.has(Mutant::ChargeMeanCost);
        self.shares.settle(applied, if ignores_own { self.mean.entry_ns } else { entry_ns });
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Takes the time of a batch, and its slow steps. The entries between those were too quick to count.
    #[cold]
    #[inline(never)]
    pub(crate) fn note_slow_batch(&mut self, ns: u64, steps: &[Step]) {
        let applied = self.state.sequence();
        let turns = &mut self.as_leader.turns;
        let charges = turns.is_active && matches!(self.work, Work::Leader(_));
        if charges {
            for step in steps {
                turns.settle(Sequence(step.first.0 - 1), 0);
                let entries = step.last.0 + 1 - step.first.0;
                turns.settle(step.last, step.ns / entries.max(1));
            }
        }
        let counted = turns.without_expiries(applied);
        turns.is_active |= turns.admission.note_batch(counted, ns);
        // A step of several entries would charge a cheap session for its slow neighbour.
        self.applier.timing.time_each_entry(charges);
    }

    /// How many commands may enter the log without a turn, whoever sends them.
    #[inline(always)]
    pub(super) fn room_without_turn(&self) -> u64 {
        let turns = &self.as_leader.turns;
        if !turns.is_active {
            return u64::MAX;
        }
        let open_ns = turns.open_ns(self.state.sequence(), self.log.tail().sequence);
        open_ns.div_ceil(turns.mean.entry_ns.max(CHEAP_NS))
    }

    /// Books the entries that were appended since the last call, whichever path has appended them.
    fn book_appended(&mut self) {
        let senders = Senders { channels: &self.clients.channels, sessions: self.state.sessions() };
        let turns = &mut self.as_leader.turns;
        turns.booked_end = turns.booked_end.max(self.applied.0);
        turns.booked_through = turns.booked_through.max(self.state.sequence());
        let frames = self.log.frames(turns.booked_end, self.log.tail().position);
        for (position, header, payload) in frames.take(FRAMES_MAX) {
            if !turns.shares.can_book(header.entries() as usize) {
                break;
            }
            turns.book_frame(senders, &header, payload);
            turns.booked_end = position.plus(header.frame_span());
        }
    }

    /// Returns how many of a channel's commands, from `first` on, may enter the log now, up to `room`.
    #[cold]
    #[inline(never)]
    pub(super) fn admit_in_turn(
        &mut self,
        channel: ChannelIndex,
        first: ClientSequence,
        room: u64,
    ) -> Result<u64, NotAppended> {
        self.book_appended();
        let is_short_of_memory = self.is_short_of_input_memory();
        let senders = Senders { channels: &self.clients.channels, sessions: self.state.sessions() };
        let turns = &mut self.as_leader.turns;
        let payer = turns.payer(senders, Some(self.clients.ingress[channel.0 as usize].session));
        let turn = turns.shares.commands_in(payer, TURN_NS);
        let fitting = match turns.open_ns(self.state.sequence(), self.log.tail().sequence) {
            _ if turns.is_serving => turn,
            0 => 0,
            open_ns => turns.shares.commands_filling(payer, open_ns),
        };
        let lent = self.network.lent();
        let front = self.clients.channels.front_request(channel, &lent);
        let wanted = fitting.min(room);
        let allowed = if let Some(run) = front.filter(|it| it.decode() == Request::Packed) {
            let known = first.0.saturating_sub(run.client_sequence.get());
            let commands = self.clients.packed(channel, &lent, &run, known);
            let kinds = commands.map(|command| CommandKind::of(command.front()));
            turns.shares.allow(payer, wanted, kinds, turns.window_ns)
        } else {
            let messages = self.clients.channels.messages(channel, &lent);
            let kinds = messages.map(|message| match message.request().decode() {
                Request::Batch => {
                    CommandKind::of_batch(message.payload.front(), message.payload.len())
                }
                _ => CommandKind::of(message.payload.front()),
            });
            turns.shares.allow(payer, wanted, kinds, turns.window_ns)
        };
        match allowed {
            // The log has room to wait in. A refusal would make the client send everything again.
            0 if is_short_of_memory => Ok(room.min(turn)),
            0 => Err(NotAppended::AwaitsTurn),
            allowed => Ok(allowed),
        }
    }

    #[cold]
    pub(super) fn await_turn(&mut self, now: Now, channel: ChannelIndex) {
        self.note_unread(now, channel, Cause::Overload);
        if self.as_leader.turns.shares.join(channel) && !self.has_event_backlog() {
            // Most turns come long before a reassurance is needed.
            self.clients.ingress[channel.0 as usize].reassured_at = now.at;
        }
    }

    /// Moves the window, and fills it from the waiting channels. Returns the number of requests.
    #[cold]
    #[inline(never)]
    pub(super) fn take_turns(&mut self, now: Now) -> usize {
        self.move_window(now);
        let mut requests = 0;
        for _ in 0..BURSTS_MAX {
            let turns = &mut self.as_leader.turns;
            let tail = self.log.tail();
            if turns.work_ns(self.state.sequence(), tail.sequence) >= turns.window_ns
                || self.work.cycle_room(tail.position) == 0
            {
                break;
            }
            let Some(session) = turns.shares.pop() else { break };
            requests += self.serve_turn(now, session);
        }
        for _ in 0..LOOKS.min(self.as_leader.turns.shares.waiting_count()) {
            let turns = &mut self.as_leader.turns;
            turns.cursor = (turns.cursor + 1) % turns.shares.waiting_count();
            let session = turns.shares.waiting_at(turns.cursor);
            if let Some(channel) = session.and_then(|it| self.clients.channels.find(it)) {
                self.reassure(now, channel);
            }
        }
        requests
    }

    fn move_window(&mut self, now: Now) {
        let applied = self.state.sequence();
        let tail = self.log.tail();
        let turns = &mut self.as_leader.turns;
        let counted = turns.without_expiries(applied);
        turns.mean = turns.admission.mean(counted);
        // The entries of quick batches have not been charged yet.
        turns.settle(applied, 0);
        // The records of many new sessions lower the mean, and say nothing about their commands.
        turns.mean.entry_ns = turns.mean.entry_ns.max(turns.shares.command_ns());
        self.book_appended();
        let has_commands_in_flight = self.sent_in_flight() > 0;
        let turns = &mut self.as_leader.turns;
        let log = LogView { applied: counted, commit: self.commit.0, tail: tail.position };
        turns.window_ns = turns.admission.window_ns(now.at, log);
        turns.shares.begin_cycle(now.at, first_commands(turns.window_ns, turns.mean));
        let work_ns = turns.work_ns(applied, tail.sequence);
        if !has_commands_in_flight {
            // Timers and results can keep the window full, and must not starve the sessions.
            turns.window_ns += work_ns;
        }
        turns.shares.forgive_if_none_waits();
        // Many cheap commands lower the mean, and must not let the slow ones beside them in.
        turns.is_active = turns.mean.is_slow() || work_ns > 0 || turns.shares.waiting_count() > 0;
        if !turns.is_active {
            turns.reset();
        }
    }

    /// Takes one burst from a session that has left the queue, and queues it again if it has more.
    fn serve_turn(&mut self, now: Now, session: SessionId) -> usize {
        // The channel may have closed during the wait, for example by a takeover.
        let Some(channel) = self.clients.channels.find(session) else {
            assert!(!self.planted(Mutant::ServeClosedChannel), "the lane is open");
            return 1;
        };
        let before = self.log.tail().sequence;
        let consumed = self.clients.channels.end(channel).consumed();
        self.note_unread(now, channel, Cause::Overload);
        self.as_leader.turns.is_serving = true;
        let taken = self.take_front(now, channel);
        self.as_leader.turns.is_serving = false;
        self.book_appended();
        // The request itself may have closed the channel.
        if let Some(channel) = self.clients.channels.find(session) {
            let end = self.clients.channels.end(channel);
            // A channel that has not moved is ready again, or waits for something else.
            let has_moved = self.log.tail().sequence > before || end.consumed() > consumed;
            if has_moved && end.has_message() {
                self.await_turn(now, channel);
            }
            if taken.is_none() {
                self.clients.channels.put_back(channel);
            }
        }
        taken.unwrap_or(1)
    }

    /// Whether the leader is offered more work than its service applies.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.room_without_turn() == 0
            && matches!(&self.work, Work::Leader(leading) if !leading.over)
    }
}
