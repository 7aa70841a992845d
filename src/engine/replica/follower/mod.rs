//! The follower role: finds the match point, truncates a conflicting suffix, then receives, verifies
//! and acknowledges the leader's stream.
//!
//! This is the receiving side of `AppendEntries` (Raft §5.3). `entering.rs` makes the decisions; this
//! file adds datagrams, retries and notifications to control.
//!
//! # Invariants
//!
//! * The core follows only in the leadership at which it is fenced.
//! * Stream data and heartbeats are accepted only from the leader that control named.
//! * Unless the log is known to be a prefix of the leader's, a status acknowledges position 0.
//! * The stream raises the commit position at most to the leader's, and never beyond verified entries.

pub mod entering;
pub mod matching;
mod transfer;
pub mod transfer_state;
mod truncation;
pub mod truncation_rule;

use core::sync::atomic::Ordering::Release;

use zerocopy::IntoBytes;
use zerocopy::little_endian::{U32, U64};

use self::entering::{Arrived, Entering, Step};
use self::transfer_state::LogTransfer;
use self::truncation::Truncation;
use self::truncation_rule::PossiblyCommitted;
use super::core::{Core, Deadlines, Now, Start, Work};
use super::counters::Counters;
use super::notify::Notifier;
use super::settings::CoreSettings;
use quorate_base::link::{CoreEvent, CoreToControl, Shared, Stage, TransferNotice};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Commit, CutEpoch, Leadership, Nanos, NodeId, Position, Tail};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::{BadFrame, HotLog};
use quorate_journal::state::start_notes::StartNotes;
use quorate_machine::service::{Role, Service};
use quorate_transport::stream::datagram::{
    DatagramHeader, DatagramKind, FLAG_AEGIS, FLAG_MTU_PROBE, FLAG_MULTICAST, FLAG_NAK_UNICAST,
    FLAG_PADS, FLAG_REPAIR, FLAG_WHOLE, MatchAnswer, MatchRequest, NakRange, STATUS_ENTERING,
    STATUS_MTU_PROBED, STATUS_OFFERS_AEGIS, STATUS_OVERRUN, STATUS_PROVISIONAL, STATUS_STATELESS,
    STATUS_SUBSCRIBED, StatusBody,
};
use quorate_transport::stream::network::{Destination, Network};
use quorate_transport::stream::path_mtu::NAK_DATAGRAM_RANGES;
use quorate_transport::{Medium, Receiver, ReceiverOutput, ReceiverSettings};

/// First retry delay of a match request, ns. It doubles up to the heartbeat interval.
const MATCH_RETRY_NS: u64 = 2 * Nanos::MILLISECOND;
/// Maximum frames verified in one duty cycle. This bounds the cycle's length, not the throughput.
const VERIFY_FRAMES_MAX: usize = 1024;
/// How often in a row a frame that fails verification is requested again before the follower
/// abandons the stream.
const BAD_FRAMES_MAX: u32 = 16;

/// The state for receiving and truncating the log that outlives a leadership.
#[derive(Debug)]
pub(super) struct FollowerPart {
    pub(super) receiver: Receiver,
    /// Number of the last match request. Each process instance starts from a different value. An
    /// answer meant for an earlier instance describes a shorter log of the same leadership, and would
    /// truncate entries that have been acknowledged since.
    match_requests: u64,
    /// See `ControlToCore::Covered`.
    covered: Leadership,
    /// See [`Start::unsure_to`].
    pub(super) unsure_to: Position,
    /// The number of truncations so far. It identifies durability reports that predate a truncation.
    pub(super) cut_epoch: CutEpoch,
    truncation: Option<Truncation>,
    /// An empty log does not enter the stream, until control starts to copy the log after all.
    wants_snapshot: bool,
}

impl FollowerPart {
    pub(super) fn new(settings: &CoreSettings, tail: Position, start: &Start) -> Self {
        Self {
            receiver: receiver(settings, tail),
            match_requests: settings.seed >> 1,
            covered: Leadership::default(),
            unsure_to: start.unsure_to,
            cut_epoch: start.cut_epoch,
            truncation: None,
            wants_snapshot: false,
        }
    }

    /// Whether a truncation is in progress. The log must not change until it ends.
    #[inline]
    pub(super) fn is_truncating(&self) -> bool {
        self.truncation.is_some()
    }

    /// Where the truncation in progress will end the log.
    pub(super) fn truncating_at(&self) -> Option<Position> {
        self.truncation.as_ref().map(Truncation::position)
    }
}

/// State of a follower within one leadership.
#[derive(Debug)]
pub(super) struct Following {
    leadership: Leadership,
    leader: NodeId,
    entering: Entering,
    asking: Asking,
    /// Set while the follower needs a catch-up, because the hot log no longer has what it lacks.
    behind: Option<Behind>,
    /// The highest commit position that the leader has sent. It may be beyond this node's tail.
    leader_commit: Position,
    /// The own commit position when this role began.
    first_commit: Commit,
    /// The leader's newest send timestamp, and the local time at which it arrived.
    echo: (Nanos, Nanos),
    /// The verified and acknowledged positions in the last status.
    reported: Option<(Position, Position)>,
    status_due: Nanos,
    bad_frames: u32,
    /// The highest log end that the leader has announced. It is always a frame boundary.
    whole_end: Position,
    /// Datagrams that arrived from the leader by multicast; wraps.
    multicasts: u32,
    /// Flags of the leader's last datagram.
    leader_flags: u8,
    /// An MTU probe arrived and has not been confirmed yet.
    probed: bool,
}

/// Retry state of the current match request.
#[derive(Debug)]
struct Asking {
    retry_at: Nanos,
    retry_ns: u64,
    /// The send time, if the request was sent only once. The answer then measures the round trip.
    once_at: Option<Nanos>,
}

impl Asking {
    fn at(now: Nanos) -> Self {
        Self { retry_at: now, retry_ns: MATCH_RETRY_NS, once_at: None }
    }
}

/// Catch-up state: the missing log is copied from the segment files of any node.
#[derive(Debug)]
struct Behind {
    /// The position from the `Gone` verdict or datagram, normally the start of the leader's hot log.
    lowest: Position,
    /// When to notify control again, unless a transfer is in progress.
    report_at: Nanos,
    taking: Option<LogTransfer>,
}

/// How often a follower asks control for a catch-up until one starts, ns.
const BEHIND_REPORT_INTERVAL_NS: u64 = Nanos::SECOND;

/// Creates the receiver of the replication stream. It is reused in every term.
fn receiver(settings: &CoreSettings, start: Position) -> Receiver {
    Receiver::new(
        ReceiverSettings {
            window_bytes: settings.window_bytes,
            medium: if settings.multicast {
                Medium::Multicast { receivers: settings.peers.len() as u16 - 1 }
            } else {
                Medium::Unicast
            },
            seed: settings.seed,
            ..ReceiverSettings::default()
        },
        start,
    )
}

impl Following {
    /// Whether the log is known to be a prefix of the leader's.
    pub(super) fn is_matched(&self) -> bool {
        self.entering.is_matched()
    }

    /// Whether the leader was heard, or this node began to follow it, within `timeout_ns`.
    pub(super) fn hears(&self, now: Nanos, timeout_ns: u64) -> bool {
        now.since(self.echo.1) < timeout_ns
    }

    /// Time since the leader was last heard, ns. `None` before its first datagram.
    pub(super) fn leader_silence_ns(&self, now: Nanos) -> Option<u64> {
        (self.echo.0 > Nanos(0)).then(|| now.since(self.echo.1))
    }

    /// The newest send time of the leader, on its own clock.
    pub(super) fn leader_stamp(&self) -> Nanos {
        self.echo.0
    }

    /// The highest commit position that the leader has sent.
    pub(super) fn leader_commit(&self) -> Position {
        self.leader_commit
    }

    /// Asks control for a catch-up that reaches at least `lowest`.
    fn leave_stream(&mut self, lowest: Position, now: Nanos) {
        self.entering.give_up();
        self.behind = Some(Behind { lowest, report_at: now, taking: None });
    }

    /// Whether the follower needs a catch-up.
    fn is_behind(&self) -> bool {
        self.behind.is_some()
    }

    /// The catch-up transfer in progress, if any.
    fn taking(&mut self) -> Option<&mut LogTransfer> {
        self.behind.as_mut().and_then(|behind| behind.taking.as_mut())
    }

    pub(super) fn take_over(&mut self, begun: LogTransfer) {
        if let Some(behind) = &mut self.behind {
            behind.taking = Some(begun);
        }
    }

    fn stop_transfer(&mut self) {
        if let Some(behind) = &mut self.behind {
            behind.taking = None;
        }
    }

    /// Copies the log bytes of a data datagram into the hot log. `Core::verify` checks them later.
    pub(super) fn on_data<M: SegmentMemory>(
        &mut self,
        now: Nanos,
        header: &DatagramHeader,
        body: &[u8],
        receiver: &mut Receiver,
        log: &mut HotLog<M>,
        counters: &mut Counters,
    ) {
        if header.node() != Some(self.leader) {
            counters.dropped_stale += 1;
            return;
        }
        self.heard(now, header);
        let arrived = Arrived {
            from: header.position(),
            bytes: body,
            pads: header.flags & FLAG_PADS != 0,
            repair: header.flags & FLAG_REPAIR != 0,
        };
        match self.entering.place(now, arrived, receiver, log) {
            Some(outcome) => counters.count(outcome),
            None => counters.dropped_window += 1,
        }
    }

    fn heard(&mut self, now: Nanos, header: &DatagramHeader) {
        if header.stamp() >= self.echo.0 {
            self.echo = (header.stamp(), now);
        }
        self.leader_commit = self.leader_commit.max(header.commit());
        self.leader_flags = header.flags;
        let multicast = header.flags & FLAG_MULTICAST != 0;
        self.multicasts = self.multicasts.wrapping_add(u32::from(multicast));
    }

    /// Datagrams that arrived from the leader by multicast in this term; wraps.
    pub(super) fn multicasts(&self) -> u32 {
        self.multicasts
    }

    #[inline]
    pub(super) fn leader(&self) -> NodeId {
        self.leader
    }

    #[inline]
    pub(super) fn deadlines(&self, receiver: &Receiver) -> Deadlines {
        let sharp = match self.entering {
            Entering::Matching { .. } => Some(self.asking.retry_at),
            Entering::Streaming => receiver.deadline(),
            Entering::Cutting | Entering::Stuck => None,
        };
        Deadlines { sharp, soft: Some(self.status_due) }
    }

    /// Restarts the divergence search with the current leader.
    fn start_matching(
        &mut self,
        now: Nanos,
        part: &mut FollowerPart,
        log: &mut HotLog<impl SegmentMemory>,
        mutants: Mutants,
    ) {
        part.match_requests += 1;
        self.entering = Entering::begin(log, self.leadership, part.match_requests, mutants);
        self.asking = Asking::at(now);
        self.behind = None;
    }

    /// Starts to accept the leader's stream. The log must end at the match point.
    fn enter_stream(
        &mut self,
        now: Nanos,
        receiver: &mut Receiver,
        log: &HotLog<impl SegmentMemory>,
        mutants: Mutants,
        notifier: &mut Notifier,
    ) {
        let tail = log.tail().position;
        self.entering.stream(log, receiver, mutants);
        self.status_due = now;
        let leadership = self.leadership;
        notifier.send(CoreToControl::Entered { leadership, leads: false, tail: Tail(tail) });
    }

    /// Leaves the stream for a catch-up, because the hot log no longer has what this node needs.
    fn fall_behind(
        &mut self,
        now: Nanos,
        lowest: Position,
        log: &HotLog<impl SegmentMemory>,
        notifier: &mut Notifier,
    ) {
        self.leave_stream(lowest, now);
        let needed = log.tail().position;
        notifier.event(CoreEvent::RangeGone { needed, lowest });
    }

    /// Asks control for the catch-up that this node needs, until one starts.
    #[inline]
    fn report_behind(
        &mut self,
        now: Nanos,
        log: &HotLog<impl SegmentMemory>,
        notifier: &mut Notifier,
    ) {
        if let Some(Behind { lowest, report_at, taking: None }) = &mut self.behind
            && now >= *report_at
        {
            *report_at = now.plus(BEHIND_REPORT_INTERVAL_NS);
            notifier.transfer(TransferNotice::Behind {
                leadership: self.leadership,
                leader: self.leader,
                lowest: *lowest,
                tail: log.tail().position,
            });
        }
    }

    pub(super) fn on_gone(
        &mut self,
        now: Nanos,
        header: &DatagramHeader,
        receiver: &Receiver,
        log: &HotLog<impl SegmentMemory>,
        notifier: &mut Notifier,
    ) {
        let needed = receiver.received().0;
        if self.is_matched() && header.node() == Some(self.leader) && header.position() > needed {
            self.fall_behind(now, header.position(), log, notifier);
        }
    }

    #[inline]
    pub(super) fn on_heartbeat(
        &mut self,
        now: Nanos,
        header: &DatagramHeader,
        receiver: &mut Receiver,
        counters: &mut Counters,
    ) {
        if header.node() != Some(self.leader) {
            counters.dropped_stale += 1;
            return;
        }
        self.heard(now, header);
        self.probed |= header.flags & FLAG_MTU_PROBE != 0;
        self.status_due = now; // the echo tells the leader that this node hears it
        if self.is_matched() {
            if header.flags & FLAG_WHOLE != 0 {
                self.whole_end = self.whole_end.max(header.position());
            }
            receiver.on_tail(now, header.position());
        }
    }

    /// Requests a frame that failed verification again, up to `BAD_FRAMES_MAX` times in a row.
    fn on_bad_frame(
        &mut self,
        now: Nanos,
        bad: BadFrame,
        receiver: &mut Receiver,
        mutants: Mutants,
        counters: &mut Counters,
        notifier: &mut Notifier,
    ) {
        counters.bad_frames += 1;
        self.bad_frames += 1;
        let give_up = self.bad_frames > BAD_FRAMES_MAX
            || mutants.has(Mutant::AbandonBadFrame)
            || !receiver.reopen(now, bad.position, bad.reopened_to);
        if give_up {
            self.entering.give_up();
        }
        if give_up || counters.bad_frames == 1 {
            notifier.event(CoreEvent::BadFrame { position: bad.position });
        }
    }

    #[inline]
    fn send_naks(
        &self,
        now: Nanos,
        receiver: &mut Receiver,
        log: &HotLog<impl SegmentMemory>,
        settings: &CoreSettings,
        network: &mut impl Network,
        counters: &mut Counters,
    ) {
        if !self.is_matched() {
            return;
        }
        // With multicast, the other followers hear the NAK too and wait for the same retransmission.
        // It costs one datagram either way.
        let to = if settings.multicast && self.leader_flags & FLAG_NAK_UNICAST == 0 {
            Destination::Members
        } else {
            Destination::Node(self.leader)
        };
        while let Some(ReceiverOutput::Nak(ranges)) = receiver.poll(now) {
            // This node would drop the repairs, and the leader would take that for a small MTU.
            if ranges.iter().all(|range| range.from.get() >= log.end_of_room().0) {
                continue;
            }
            let identity = &settings.identity;
            let mut header = DatagramHeader::new(
                DatagramKind::Nak,
                settings.group,
                Some(identity.node),
                self.leadership,
            );
            header.incarnation = U32::new(identity.incarnation.0);
            header.stamp = U64::new(now.0);
            for ranges in ranges.chunks(NAK_DATAGRAM_RANGES) {
                counters.naks_sent += 1;
                network.send(to, &header, &[], ranges.as_bytes());
            }
        }
    }

    /// Handles another follower's NAK. Its retransmission will reach this node too.
    pub(super) fn overhear_nak(&self, now: Nanos, ranges: &[NakRange], receiver: &mut Receiver) {
        if self.is_matched() {
            receiver.on_overheard_nak(now, ranges);
        }
    }

    /// Publishes when the leader was last heard. Control checks this before it times the leader out.
    #[inline]
    fn publish_leader_contact(&self, shared: &Shared) {
        let words = shared.words();
        // In this order, because an old position beside a new time would make this node look current.
        words.leader_commit.store(self.leader_commit.0, Release);
        words.leader_heard.store(self.echo.1.0, Release);
    }

    /// Returns the open request of the divergence search if it must be sent now, and schedules its retry.
    #[inline]
    fn take_due_question(
        &mut self,
        now: Nanos,
        log: &HotLog<impl SegmentMemory>,
        heartbeat_ns: u64,
    ) -> Option<MatchRequest> {
        let Entering::Matching { request, limit } = self.entering else { return None };
        let asking = &mut self.asking;
        if now < asking.retry_at {
            return None;
        }
        asking.once_at = (asking.retry_ns == MATCH_RETRY_NS).then_some(now);
        asking.retry_at = now.plus(asking.retry_ns);
        asking.retry_ns = (asking.retry_ns * 2).min(heartbeat_ns.max(MATCH_RETRY_NS));
        Some(matching::question(log, request, limit))
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Takes over what an earlier run has found. Call it before the first duty cycle.
    #[doc(hidden)]
    pub fn resume_from(&mut self, notes: StartNotes) {
        self.notifier.diverged = notes.has_diverged;
        self.as_follower.wants_snapshot = notes.wants_snapshot;
    }

    /// Becomes a follower of `leadership` and starts the divergence search. Nothing is acknowledged
    /// until the search ends.
    pub(super) fn start_following(&mut self, leadership: Leadership, leader: NodeId, now: Now) {
        if leadership != self.fence || leader == self.settings.identity.node {
            return; // a newer fence has superseded the request, or it names this node as leader
        }
        if matches!(&self.work, Work::Follower(following) if following.leadership == leadership) {
            return;
        }
        self.leave_role();
        self.as_follower.match_requests += 1;
        let (request, mutants) = (self.as_follower.match_requests, self.settings.mutants);
        self.work = Work::Follower(Following {
            leadership,
            leader,
            entering: Entering::begin(&mut self.log, leadership, request, mutants),
            asking: Asking::at(now.at),
            behind: None,
            leader_commit: Position(0),
            first_commit: self.commit,
            echo: (Nanos(0), now.at),
            reported: None,
            status_due: now.at,
            bad_frames: 0,
            whole_end: Position(0),
            multicasts: 0,
            leader_flags: 0,
            probed: false,
        });
        self.state.role_changed(Role::Follower);
        self.publish_role();
        if let Work::Follower(following) = &self.work {
            following.publish_leader_contact(&self.shared);
        }
        if self.planted(Mutant::ForgetAtEntering) {
            self.truncate_to_commit();
        }
    }

    /// Planted bug: truncates every entry that this node does not know to be committed.
    fn truncate_to_commit(&mut self) {
        if self.commit.0 < self.log.tail().position
            && let Some(at) = self.log.predecessor_at(self.commit.0)
        {
            self.start_truncation(at);
        }
    }

    /// One duty cycle of a follower.
    pub(super) fn follow(&mut self, now: Now) -> usize {
        if let Work::Follower(following) = &mut self.work
            && let Some(question) =
                following.take_due_question(now.at, &self.log, self.settings.heartbeat_ns)
        {
            let to = Destination::Node(following.leader);
            let header = self.header(DatagramKind::MatchRequest, now);
            self.send(to, &header, question.as_bytes());
        }
        if let Work::Follower(following) = &mut self.work {
            following.report_behind(now.at, &self.log, &mut self.notifier);
            following.publish_leader_contact(&self.shared);
        }
        let arrived = self.as_follower.receiver.received().0 > self.log.tail().position;
        let work = if arrived { self.verify(now) } else { 0 };
        self.advance_follower_commit();
        if let Work::Follower(following) = &self.work {
            following.send_naks(
                now.at,
                &mut self.as_follower.receiver,
                &self.log,
                &self.settings,
                &mut self.network,
                &mut self.counters,
            );
        }
        self.send_status(now);
        work
    }

    /// Acts on the leader's answer in the divergence search. A follower's truncation starts here.
    pub(super) fn on_match_answer(&mut self, now: Now, answer: &MatchAnswer) {
        let possibly_committed = self.possibly_committed();
        let Work::Follower(following) = &mut self.work else { return };
        let (next, mutants) = (self.as_follower.match_requests + 1, self.settings.mutants);
        let own = (following.leadership.generation, possibly_committed);
        let step = following.entering.on_answer(&self.log, own, answer, next, mutants);
        if step != Step::Ignored
            && let Some(asked_at) = following.asking.once_at
        {
            self.as_follower.receiver.guess_round_trip(now.at.since(asked_at));
        }
        match step {
            Step::Ignored => {}
            Step::AskAgain => {
                self.as_follower.match_requests = next;
                following.asking = Asking::at(now.at);
            }
            Step::Cut(at) => self.start_truncation(at),
            Step::Stream
                if self.as_follower.wants_snapshot && self.log.tail().position == Position(0) =>
            {
                following.leave_stream(Position(0), now.at);
            }
            Step::Stream => {
                following.enter_stream(
                    now.at,
                    &mut self.as_follower.receiver,
                    &self.log,
                    mutants,
                    &mut self.notifier,
                );
            }
            Step::Gone(lowest) => {
                following.fall_behind(now.at, lowest, &self.log, &mut self.notifier);
            }
            Step::Diverged { position, own, leaders } => {
                self.notifier.event(CoreEvent::Diverged { position, own, leaders });
            }
            Step::Keeps { at, bound } => self.notifier.refuse_truncation(at, bound),
            Step::Nonsense => self.counters.dropped_garbage += 1,
        }
    }

    /// How much of the log this node may have reported as committed. This limits truncation.
    fn possibly_committed(&self) -> PossiblyCommitted {
        let primary = self.list().list.pact();
        // A designated primary that continued alone has every committed entry, so `unsure_to` need
        // not be protected from it. The agreement says nothing about any other leader, such as one
        // from a forced recovery.
        let leader = self.work.leader(self.settings.identity.node);
        let agreed = primary.is_some_and(|primary| leader == Some(primary.alone));
        let sure = agreed && self.as_follower.covered == self.fence;
        PossiblyCommitted {
            commit: self.commit,
            unsure_to: if sure { Position(0) } else { self.as_follower.unsure_to },
        }
    }

    /// Records that the designated primary has every committed entry.
    ///
    /// Its stream may arrive before its announcement, so this node may already have refused to
    /// truncate. If less of the log is protected now, the search is repeated.
    pub(super) fn on_covered(&mut self, by: Leadership, now: Now) {
        let before = self.possibly_committed();
        self.as_follower.covered = by;
        if self.possibly_committed().unsure_to < before.unsure_to
            && let Work::Follower(
                following @ Following { entering: Entering::Stuck, behind: None, .. },
            ) = &mut self.work
        {
            following.start_matching(
                now.at,
                &mut self.as_follower,
                &mut self.log,
                self.settings.mutants,
            );
        }
    }

    /// Verifies received frames against the checksum chain, which advances the tail. Returns their
    /// number.
    #[inline(never)]
    fn verify(&mut self, now: Now) -> usize {
        let Work::Follower(following) = &mut self.work else { return 0 };
        let (term, whole_end) = (following.leadership.term, following.whole_end);
        let before = self.log.tail();
        let (receiver, log) = (&self.as_follower.receiver, &mut self.log);
        let turn = following.entering.verify(receiver, log, VERIFY_FRAMES_MAX, term, whole_end);
        let (all, bad) = (turn.frames, turn.bad);
        if all > 0 {
            following.bad_frames = 0;
            self.stages.frames_joined(before, &self.log, now.at, &self.shared);
            self.share_positions();
        }
        if let Some(bad) = bad
            && let Work::Follower(following) = &mut self.work
        {
            following.on_bad_frame(
                now.at,
                bad,
                &mut self.as_follower.receiver,
                self.settings.mutants,
                &mut self.counters,
                &mut self.notifier,
            );
        }
        all
    }

    /// Takes the commit position of a stalled leader, as from a heartbeat. It is no sign of life.
    pub(super) fn on_leader_committed(&mut self, leadership: Leadership, commit: Position) {
        if let Work::Follower(following) = &mut self.work
            && leadership == self.fence
        {
            following.leader_commit = following.leader_commit.max(commit);
            self.advance_follower_commit();
        }
    }

    /// Adopts the leader's commit position, as far as this node has verified the leader's log.
    fn advance_follower_commit(&mut self) {
        let Work::Follower(following) = &self.work else { return };
        let (leader_commit, end) = (following.leader_commit, self.log.named_end());
        let known = following.entering.commits(leader_commit, end, self.settings.mutants);
        if known > self.commit.0 {
            self.set_commit(Commit(known));
        }
    }

    /// Sends the acknowledgement: as soon as the verified or acknowledged position changes, and in
    /// answer to every heartbeat.
    pub(super) fn send_status(&mut self, now: Now) {
        let mut verified = self.log.tail().position;
        let mut promised = self.acked_position(self.cluster.durability.follower);
        let mut durable = self.durable.0;
        let mut window_end = self.as_follower.receiver.window_end().min(self.log.end_of_room());
        let mut received = self.as_follower.receiver.received().0;
        let mutants = self.settings.mutants;
        let Work::Follower(following) = &mut self.work else { return };
        let mut flags = 0;
        if following.is_matched() && mutants.has(Mutant::AcknowledgeAhead) {
            verified = verified.max(following.whole_end);
            promised = verified;
        }
        if !following.entering.acknowledges(mutants) {
            // The log is not known to match the leader's. Echo the timestamp, but acknowledge nothing.
            flags = STATUS_ENTERING;
            let nothing = Position(0);
            (verified, promised, durable) = (nothing, nothing, nothing);
            (window_end, received) = (nothing, nothing);
        }
        if following.reported == Some((verified, promised)) && now.at < following.status_due {
            return;
        }
        following.reported = Some((verified, promised));
        // Every heartbeat is answered. This fallback is for a leader whose heartbeats do not arrive.
        following.status_due = now.at.plus(2 * self.settings.resting_heartbeat_ns());
        if self.applied.0 < self.commit.0 {
            // An idle leader would otherwise take this node for a lagging one until its next heartbeat.
            following.status_due = now.at.plus(self.settings.heartbeat_ns);
        }
        // The commit position is known before the stream starts, so the flag follows `STATUS_ENTERING` without a pause.
        if following.is_matched() && self.as_follower.receiver.is_overrun(following.leader_commit) {
            flags |= STATUS_OVERRUN;
        }
        if self.provisional {
            flags |= STATUS_PROVISIONAL;
        }
        if self.provisional && self.settings.identity.stateless {
            flags |= STATUS_STATELESS;
        }
        if following.probed {
            following.probed = false;
            flags |= STATUS_MTU_PROBED;
        }
        if self.applier.output.has_subscribers() {
            flags |= STATUS_SUBSCRIBED;
        }
        let offers_aegis = self.network.offers_aegis();
        if offers_aegis {
            flags |= STATUS_OFFERS_AEGIS;
        }
        // The leader has the facts for the choice, such as a level that this node has yet to apply.
        let mac_flag = if offers_aegis { following.leader_flags & FLAG_AEGIS } else { 0 };
        let status = StatusBody {
            received: U64::new(received.0),
            verified: U64::new(verified.0),
            durable: U64::new(durable.0),
            promised: U64::new(promised.0),
            window_end: U64::new(window_end.0),
            echo: U64::new(following.echo.0.0),
            held: U64::new(now.at.since(following.echo.1)),
            flags: U32::new(flags),
            reserved: U32::new(following.multicasts),
        };
        let leader = following.leader;
        let mut header = self.header(DatagramKind::Status, now);
        header.position = U64::new(self.applied.0.0);
        header.flags = mac_flag;
        self.send(Destination::Node(leader), &header, status.as_bytes());
        self.stages.reached(Stage::Acknowledged, promised, &self.shared);
    }

    /// Checks a follower at the end of a duty cycle that began with the commit position `before`.
    pub(super) fn assert_follower(&self, following: &Following, before: Commit) {
        assert_eq!(following.leadership, self.fence, "the core follows where it is fenced");
        // The commit position may have advanced in another role, earlier in this cycle.
        if self.commit > before.max(following.first_commit) && !following.is_behind() {
            assert!(self.commit.0 <= following.leader_commit, "the leader commits first");
        }
        let (verified, acked) = following.reported.unwrap_or_default();
        assert!(acked <= verified && verified <= self.log.tail().position, "it holds what it acks");
        if following.is_matched() {
            assert!(!following.is_behind(), "a follower has left the stream for a catch-up");
            assert!(!self.as_follower.is_truncating(), "the stream starts after the truncation");
        } else {
            assert_eq!(verified, Position(0), "only a prefix of the leader's log is acknowledged");
        }
        if self.provisional || !self.may_ack_memory {
            assert!(acked <= self.durable.0, "unsynced entries need `may_ack_memory`");
        }
    }
}
