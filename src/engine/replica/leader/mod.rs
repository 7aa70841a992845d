//! The leader role: opens the term, streams the log, collects acknowledgements and commits (Raft §5.3).
//!
//! `quorum.rs` has the commit rule, and `requests.rs` appends client commands. This file also has
//! check-quorum, the readmission of provisional nodes, and the core's part in leadership transfer.
//!
//! # Invariants
//!
//! * The core leads only in the leadership at which it is fenced.
//! * Peer progress starts at zero in each term, so earlier acknowledgements never count.
//! * Nothing commits before the term start entry, Raft's no-op entry (§5.4.2, §8).
//! * A leader without fresh echoes from a majority stops serving for the rest of the term.
//! * A provisional node is readmitted only after it has synced the log as of its return, and an entry
//!   appended after its return has committed.

mod admission;
pub(super) mod cluster_stop;
mod deadlines;
mod effects;
mod event_room;
mod event_shares;
pub(crate) mod gate;
mod held_calls;
pub(crate) mod held_commands;
mod intake;
mod mixed;
mod packed;
pub(crate) mod paths;
pub mod quorum;
mod requests;
mod session_ends;
mod singles;
mod turns;
pub(super) mod unapplied;
mod waiting;

use zerocopy::IntoBytes;
use zerocopy::little_endian::{U16, U32, U64};

use self::admission::Admission;
use self::cluster_stop::{Closing, EarlyStop};
use self::effects::Outgoing;
use self::event_room::EventRoom;
use self::intake::Intake;
use self::paths::Paths;
use self::quorum::{LeaderSide, Progress};
use super::cluster::members::pace;
use super::core::{Core, Deadlines, Now, Work};
use super::counters::share_follower;
use super::follower::matching;
use super::settings::{CoreSettings, PEERS_MAX};
use crate::waits::Holds;
use quorate_base::frame::Kind;
use quorate_base::frame::controls::GroupControl;
use quorate_base::frame::lineage::UncertainTail;
use quorate_base::frame::payload::{GroupSetting, TermStart};
use quorate_base::link::{CoreEvent, CoreToControl, Durability, DurabilityLevel, Stage};
use quorate_base::mutants::Mutant;
use quorate_base::types::{
    Commit, Incarnation, Leadership, Nanos, NodeId, Position, Sequence, Tail, Timestamp,
};
use quorate_journal::SegmentMemory;
use quorate_machine::service::{Role, Service};
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::datagram::{
    DatagramHeader, DatagramKind, FLAG_PADS, FLAG_REPAIR, FLAG_WHOLE, MatchRequest, NakRange,
    STATUS_ENTERING, STATUS_PROVISIONAL, STATUS_STATELESS, STATUS_SUBSCRIBED, StatusBody,
};
use quorate_transport::stream::network::{Destination, Network};
use quorate_transport::{Report, Sender, SenderSettings, Transmit};

/// Maximum bytes in one send: as many datagrams as segmentation offload takes at once.
const SEND_BYTES_MAX: usize = 256 * 1024;
/// Maximum sends in one duty cycle, so that sending never starves receiving.
const SENDS_MAX: usize = 16;
/// How often control is reminded of a node that still waits for its readmission, ns.
const READMIT_REPEAT_NS: u64 = Nanos::SECOND;
/// How many stream windows of committed entries may wait for the leader's own sync.
const UNSYNCED_WINDOWS_MAX: u64 = 2;

/// The leader's buffers and tables. They are allocated once and reused in every term.
#[derive(Debug)]
pub(super) struct LeaderPart {
    pub(super) sender: Sender,
    pub(crate) paths: Paths,
    pub(super) outgoing: Outgoing,
    event_room: EventRoom,
    pub(super) admission: Admission,
    holds: Holds,
    /// The next term start must say that committed entries may be lost.
    pub(super) may_lack_committed: bool,
}

impl LeaderPart {
    pub(super) fn new(settings: &CoreSettings, tail: Position, network: &impl Network) -> Self {
        Self {
            sender: sender(settings, tail),
            paths: Paths::new(settings, network.path_options()),
            outgoing: Outgoing::default(),
            event_room: EventRoom::new(settings.lanes_max),
            admission: Admission::new(settings.lanes_max, settings.mutants),
            holds: Holds::new(settings.lanes_max + 1),
            may_lack_committed: false,
        }
    }

    /// Notes that `count` admitted commands of a channel now end the log at `tail`.
    #[inline(always)]
    fn note_commands(&mut self, channel: ChannelIndex, count: u64, tail: Sequence) {
        self.event_room.note_sent(tail);
        if self.admission.is_active() {
            self.admission.on_appended(channel, count, tail);
        }
    }
}

/// State of a leader within one term.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub(super) struct Leading {
    leadership: Leadership,
    /// Replication progress by peer index. This node's own slot never counts.
    pub(super) others: [Progress; PEERS_MAX],
    /// The number of voters in the member list, this node included.
    pub(super) voters: usize,
    /// End of the term start entry (in a new log, of the settings entry after it), or `u64::MAX` until
    /// that is appended. New sessions and queries are served only once it is applied.
    pub(super) term_opened: Position,
    /// The term is *open*: its term start is committed and applied. Before that, only clients with
    /// a known session may send commands.
    pub(super) opened: bool,
    /// When the term opened. The grace period before sessions expire starts here.
    pub(super) opened_at: Nanos,
    /// A majority has echoed a timestamp within the leader timeout.
    pub(super) quorum: bool,
    /// The leadership has ended: the quorum was lost or not reached in time, or control gave it up.
    /// Until the next fence, the core appends, replicates and commits nothing, and refuses clients.
    pub(super) over: bool,
    /// Client channels below this index have been notified that the leadership has ended.
    pub(super) channels_notified: ChannelIndex,
    /// The peer to which leadership is being transferred. No commands are accepted meanwhile.
    pub(super) transfer_target: Option<usize>,
    /// Applying is paused before an entry that may be skipped.
    pub(super) awaits_skip: bool,
    /// Control has been notified that the transfer target has the whole log.
    transfer_reported: bool,
    /// Set while the whole cluster is stopping. No commands are accepted meanwhile.
    closing: Option<Closing>,
    early_stop: Option<EarlyStop>,
    /// By cluster setting: the end and value of a change that is appended but not yet applied.
    pub(super) pending_settings: [Option<(Position, u64)>; GroupControl::COUNT],
    /// The durability policy that the commit rule uses while a change of that policy is pending.
    pub(super) strictest: Durability,
    /// By peer: the readmission of a provisional node.
    pub(super) rejoins: [Option<Rejoin>; PEERS_MAX],
    /// An element of `rejoins` has been set in this term.
    any_rejoined: bool,
    /// By peer: an observer that is about to be promoted, and must be readmitted if it is provisional.
    pub(super) wanted: [bool; PEERS_MAX],
    intake: Intake,
    quorum_check_at: Nanos,
    /// When this node became leader.
    since: Nanos,
    /// How long after `since` commands are accepted without a confirmed quorum, ns.
    young_ns: u64,
    /// When to send a heartbeat with the commit position, unless data carries it first.
    commit_due: Option<Nanos>,
    /// Until this time, a follower is assumed to have subscribers.
    subscribed_until: Nanos,
}

/// The progress of a provisional node towards readmission.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rejoin {
    incarnation: Incarnation,
    /// End of the leader's log when this incarnation was first heard. The node must sync up to here.
    needed: Position,
    /// End of an entry appended after that. Its commit proves that this leader had not been replaced.
    proof: Option<Position>,
    /// When `Readmit` may next be sent to control. It is repeated, because control drops it when it
    /// rejects the node, or hears a late announcement from before the loss.
    report_at: Nanos,
}

/// A new commit position that no other datagram has carried is sent in a heartbeat after this, ns.
const COMMIT_QUIET_NS: u64 = Nanos::MILLISECOND;

impl Leading {
    /// The progress of the first `peers` peers.
    pub(super) fn others(&self, peers: usize) -> &[Progress] {
        &self.others[..peers]
    }

    /// Whether commands are paused for a leadership transfer, a cluster stop or the skip of an entry.
    pub(super) fn pauses(&self) -> bool {
        self.is_leaving() || self.awaits_skip
    }

    /// Whether the leader is handing over, or stopping the cluster.
    pub(super) const fn is_leaving(&self) -> bool {
        self.transfer_target.is_some() || self.closing.is_some()
    }

    /// Whether the leader has a quorum, or is still within its first leader timeout.
    pub(super) fn accepts(&self, now: Nanos) -> bool {
        !self.over && (self.quorum || now.since(self.since) < self.young_ns)
    }

    /// Whether a leader whose core was stalled until `stalled` must hear its quorum again, before it
    /// can afford another stall.
    pub(super) fn awaits_echo(&self, now: Nanos, stalled: Nanos, settings: &CoreSettings) -> bool {
        let recently = Nanos(now.0.saturating_sub(settings.leader_timeout_ns / 4)).min(stalled);
        let others = self.others(settings.peers.len());
        !self.over && !quorum::quorum_heard(others, self.voters, recently)
    }

    /// The read index (Raft §8): a position that covers everything reported as committed so far.
    ///
    /// Until the term is open, the commits of earlier leaders are unknown, so the end of the term
    /// start is the lower bound. `commit` can be higher even then: it may be far ahead of the applied
    /// position, and followers learn it at once.
    pub(super) fn read_index(&self, commit: Commit) -> Position {
        if self.opened { commit.0 } else { commit.0.max(self.term_opened) }
    }
}

impl Work {
    /// Notes that a datagram has carried a leader's commit position.
    fn note_commit_sent(&mut self) {
        if let Self::Leader(leading) = self {
            leading.commit_due = None;
        }
    }
}

/// Creates the sender of the replication stream. It is reused in every term.
fn sender(settings: &CoreSettings, start: Position) -> Sender {
    let others = settings.peers.len() - 1;
    let mut sender = Sender::new(
        SenderSettings {
            receivers: others,
            pace: pace(settings),
            window_bytes: settings.window_bytes,
            heartbeat_ns: settings.heartbeat_ns,
            idle_heartbeat_ns: settings.resting_heartbeat_ns(),
            multicast: settings.multicast && others > 1,
            ..SenderSettings::default()
        },
        start,
    );
    for other in 0..others {
        sender.set_paces(other, settings.other(other).voter);
    }
    sender
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Becomes leader and appends the term start entry.
    pub(super) fn start_leading(&mut self, leadership: Leadership, now: Now) {
        if leadership != self.fence || matches!(self.work, Work::Leader(_)) {
            return; // a newer fence has superseded the request, or this node already leads
        }
        assert!(!self.as_follower.is_truncating(), "a leader never truncates its log");
        self.log.forget_above_tail();
        let tail = self.log.tail();
        let mut others = [Progress::default(); PEERS_MAX];
        for (other, peer) in others.iter_mut().zip(&self.settings.peers) {
            other.voter = peer.voter && peer.node != self.settings.identity.node;
        }
        self.as_leader.sender.restart(self.log.hot_base(), tail.position);
        self.clients.untracked_end = tail.position;
        self.work = Work::Leader(Leading {
            leadership,
            others,
            voters: self.settings.voters(),
            term_opened: Position(u64::MAX),
            opened: false,
            opened_at: now.at,
            quorum: false,
            over: false,
            channels_notified: ChannelIndex(0),
            transfer_target: None,
            awaits_skip: false,
            transfer_reported: false,
            closing: None,
            early_stop: None,
            pending_settings: [None; GroupControl::COUNT],
            strictest: self.cluster.durability,
            rejoins: [None; PEERS_MAX],
            any_rejoined: false,
            wanted: [false; PEERS_MAX],
            intake: Intake::new(tail.position),
            quorum_check_at: now.at.plus(self.settings.leader_timeout_ns),
            since: now.at,
            young_ns: self.settings.leader_timeout_ns,
            commit_due: None,
            subscribed_until: Nanos(0),
        });
        self.publish_role();
        self.as_leader.paths.restart(now.at, &self.settings, self.shared.words());
        self.as_leader.event_room.note_sent(tail.sequence);
        self.as_leader.admission.reset();
        self.update_event_room(now);
        self.open_term(now);
    }

    /// If committed entries may be lost: the end of this log, where they may have stood.
    fn take_uncertain_tail(&mut self) -> Option<UncertainTail> {
        let tail = self.log.tail();
        // Only a later leader can have replaced entries, and one that syncs would have won again.
        let may_be_replaced = self.fence.term.0 > tail.term.0.saturating_add(1)
            && self.cluster.durability.leader == DurabilityLevel::Memory;
        let uncertain = if may_be_replaced {
            UncertainTail::after(self.state.sequence(), self.applied.0, tail)
        } else {
            UncertainTail::default()
        };
        core::mem::take(&mut self.as_leader.may_lack_committed).then_some(uncertain)
    }

    /// Appends the term start and, in a new log, the durability setting. Returns false if no segment
    /// is ready; `lead` then tries again.
    #[cold]
    fn open_term(&mut self, now: Now) -> bool {
        let first = self.log.tail().sequence.0 == 0;
        let opening = TermStart {
            generation: U64::new(self.fence.generation.to_u64()),
            base: U64::new(self.log.tail().position.0),
            service_version: U32::new(self.state.version_for_term(first)),
            leader: U16::new(self.settings.identity.node.0),
            reserved: U16::new(self.cluster.levels.of_term(first, self.state.feature_level())),
        };
        let durability = self.settings.durability.at(opening.reserved.get().into());
        let setting = GroupControl::Durability.entry(durability.value());
        if !self.log.room_for(size_of::<TermStart>() + size_of::<GroupSetting>() + 128) {
            self.notifier.out_of_segments(self.log.tail().position);
            return false;
        }
        let term = self.fence.term;
        let uncertain = self.take_uncertain_tail();
        let parts = [opening.as_bytes(), uncertain.as_slice().as_bytes()];
        let opened = self.log.append(Kind::TermStart, term, now.time, &parts);
        let mut end = opened.expect("room was checked").end;
        if first {
            let appended =
                self.log.append(Kind::GroupSetting, term, now.time, &[setting.as_bytes()]);
            end = appended.expect("room was checked").end;
        }
        self.appended();
        let mutants = self.settings.mutants;
        let Work::Leader(leading) = &mut self.work else {
            unreachable!("only a leader opens a term")
        };
        leading.term_opened = end;
        leading.opened = mutants.has(Mutant::OpenEarly);
        let leadership = leading.leadership;
        self.notifier.send(CoreToControl::Entered { leadership, leads: true, tail: Tail(end) });
        self.state.role_changed(Role::Leader);
        true
    }

    pub(super) fn cluster_time(&self, now: Now) -> Timestamp {
        if self.planted(Mutant::ClockGoesBack) { now.time } else { self.state.time().max(now.time) }
    }

    /// Appends an entry that is not a client command. Returns false if the log has no room.
    pub(super) fn append_entry(&mut self, now: Now, kind: Kind, parts: &[&[u8]]) -> bool {
        if self.settings.mutants.asserts_hot_path() {
            assert!(matches!(self.work, Work::Leader(_)), "only a leader appends");
        }
        let term = self.fence.term;
        let time = self.cluster_time(now);
        let appended = self.log.append(kind, term, time, parts).is_ok();
        if appended {
            self.appended();
        } else {
            self.notifier.out_of_segments(self.log.tail().position);
        }
        appended
    }

    /// Publishes the new tail to the stream sender and the sync thread.
    pub(super) fn appended(&mut self) {
        self.as_leader.sender.set_tail(self.log.tail().position);
        self.share_positions();
    }

    /// One duty cycle of a leader.
    pub(super) fn lead(&mut self, now: Now) -> usize {
        let Work::Leader(leading) = &self.work else { return 0 };
        if leading.over {
            return self.reject_clients(now);
        }
        if leading.term_opened == Position(u64::MAX) && !self.open_term(now) {
            return 0;
        }
        let mut work = self.serve_clients(now);
        if self.cluster.durability.leader == DurabilityLevel::Disk {
            // A sync takes longer than a send, so the disk starts first.
            self.notifier.wake_sync();
        }
        work += self.transmit(now);
        work += self.advance_commit(now);
        if matches!(&self.work, Work::Leader(leading) if leading.any_rejoined) {
            self.check_rejoins(now);
        }
        self.check_leadership_transfer();
        self.check_cluster_stop(now);
        work
    }

    pub(super) fn leader_deadlines(&self) -> Deadlines {
        let Work::Leader(leading) = &self.work else { return Deadlines::default() };
        if leading.over {
            return Deadlines { sharp: Some(self.clients.deadline()), soft: None };
        }
        let stream = self.as_leader.sender.deadline();
        // Once the followers that set the pace have everything, only heartbeats remain, for example
        // to a node that is down. Those are not urgent.
        let settled = self.as_leader.sender.acknowledged() >= self.as_leader.sender.tail();
        let clients = self.clients.deadline();
        let (sharp, soft) = if settled { (clients, stream) } else { (clients.min(stream), stream) };
        let soft = soft.min(leading.quorum_check_at).min(leading.commit_due.unwrap_or(soft));
        let soft = soft
            .min(self.as_leader.paths.deadline())
            .min(leading.intake.deadline().unwrap_or(soft));
        let due = self.as_leader.outgoing.due;
        let sooner = |one: Nanos, other: Option<Nanos>| other.map_or(one, |at| one.min(at));
        Deadlines { sharp: Some(sooner(sharp, due.sharp)), soft: Some(sooner(soft, due.soft)) }
    }

    /// Sends the new data, retransmissions and heartbeats that are due, straight from the hot log.
    fn transmit(&mut self, now: Now) -> usize {
        let mut sent = 0;
        while sent < SENDS_MAX {
            let Some(transmit) = self.as_leader.sender.poll(now.at) else { break };
            sent += 1;
            match transmit {
                Transmit::Fresh { from, to } => {
                    self.send_range(now, Destination::Members, from, to, 0);
                    self.stages.reached(Stage::Sent, to, &self.shared);
                    self.work.note_commit_sent();
                }
                Transmit::Repair { to_receiver, from, to } => {
                    let destination = match to_receiver {
                        Some(other) => Destination::Node(self.settings.other(other).node),
                        None => Destination::Members,
                    };
                    self.counters.repairs_sent += 1;
                    self.send_range(now, destination, from, to, FLAG_REPAIR);
                }
                Transmit::Heartbeat { tail } => {
                    self.send_heartbeat(now, tail);
                }
            }
        }
        if let Work::Leader(leading) = &self.work
            && leading.commit_due.is_some_and(|due| now.at >= due)
        {
            self.send_heartbeat(now, self.as_leader.sender.next());
        }
        if now.at >= self.as_leader.paths.deadline() {
            let header = self.heartbeat(now, self.as_leader.sender.next());
            let words = self.shared.words();
            self.as_leader.paths.probe(now.at, header, &mut self.network, &self.settings, words);
        }
        sent
    }

    /// The header of a heartbeat that announces `tail`.
    fn heartbeat(&self, now: Now, tail: Position) -> DatagramHeader {
        let mut header = self.header(DatagramKind::Heartbeat, now);
        header.position = U64::new(tail.0);
        header.flags = self.transport_flags();
        if tail == self.log.tail().position {
            header.flags |= FLAG_WHOLE;
        }
        header
    }

    #[inline(never)]
    fn send_heartbeat(&mut self, now: Now, tail: Position) {
        let header = self.heartbeat(now, tail);
        self.as_leader.paths.send(&mut self.network, Destination::Members, &header, &[]);
        self.work.note_commit_sent();
    }

    /// Makes a leader send a heartbeat at `at`, unless data goes out first.
    pub(super) fn send_heartbeat_at(&mut self, at: Nanos) {
        if let Work::Leader(leading) = &mut self.work {
            leading.commit_due = Some(at);
        }
    }

    /// Sends `from..end` of the log, skipping any part that is no longer in the hot log.
    #[inline(never)]
    fn send_range(
        &mut self,
        now: Now,
        to: Destination,
        mut from: Position,
        end: Position,
        flags: u8,
    ) {
        from = from.max(self.log.hot_base());
        let mut header = self.header(DatagramKind::Data, now);
        let flags = flags | self.transport_flags();
        while from < end {
            let Some(chunk) = self.log.chunk(from, end, SEND_BYTES_MAX) else { break };
            header.position = U64::new(from.0);
            header.flags = flags | if chunk.pads { FLAG_PADS } else { 0 };
            self.as_leader.paths.send(&mut self.network, to, &header, chunk.bytes);
            from = chunk.next;
        }
    }

    /// Records a follower's acknowledgement. The caller has checked that it is of this leadership.
    pub(super) fn on_status(
        &mut self,
        now: Now,
        peer: usize,
        header: &DatagramHeader,
        status: &StatusBody,
    ) {
        let Work::Leader(leading) = &mut self.work else { return };
        let tail = self.log.tail().position;
        let flags = status.flags.get();
        let (echo, mutants) = (Nanos(status.echo.get()), self.settings.mutants);
        let progress = Progress {
            voter: leading.others[peer].voter,
            incarnation: header.incarnation(),
            verified: Position(status.verified.get()),
            durable: Position(status.durable.get()),
            promised: Position(status.promised.get()),
            provisional: flags & STATUS_PROVISIONAL != 0,
            stateless: flags & STATUS_STATELESS != 0,
            echo: if mutants.has(Mutant::EchoOnArrival) { now.at } else { echo },
        };
        if leading.over {
            return;
        }
        // Reject an impossible status: no follower has more log than its leader, acknowledges more
        // than it has verified, or echoes a future timestamp.
        if progress.verified > tail
            || progress.promised > progress.verified
            || progress.durable > progress.verified
            || progress.echo > now.at
        {
            self.counters.dropped_garbage += 1;
            return;
        }
        if !leading.others[peer].update(progress) {
            self.counters.dropped_stale += 1;
            return;
        }
        if flags & STATUS_SUBSCRIBED != 0 {
            leading.subscribed_until = now.at.plus(self.settings.leader_timeout_ns);
        }
        share_follower(&self.shared, now, peer, status, header.position());
        let node = self.settings.peers[peer].node;
        if self.as_leader.paths.on_status(now.at, node, status, self.log.hot_base(), &self.settings)
        {
            self.as_leader.paths.plan(&self.settings, self.shared.words());
        }
        let Work::Leader(leading) = &mut self.work else { return };
        leading.rejoins[peer] = match leading.rejoins[peer] {
            // An observer has no vote to regain, unless it is about to be promoted.
            _ if !progress.provisional || !(progress.voter || leading.wanted[peer]) => None,
            Some(known) if known.incarnation == progress.incarnation => Some(known),
            _ => Some(Rejoin {
                incarnation: progress.incarnation,
                needed: tail,
                proof: None,
                report_at: Nanos(0),
            }),
        };
        leading.any_rejoined |= leading.rejoins[peer].is_some();
        if flags & STATUS_ENTERING != 0 {
            return;
        }
        self.work.peer_settles(peer, progress.durable, header.commit());
        let other = self.settings.other_index(peer);
        // A follower that caught up from this node's files may be ahead of the stream.
        self.as_leader.sender.skip_to(progress.verified);
        if !self.as_leader.sender.on_status(now.at, other, &Report::from(status)) {
            self.counters.dropped_garbage += 1;
        }
    }

    pub(super) fn on_nak(&mut self, now: Now, peer: usize, ranges: &[NakRange]) {
        if let Work::Leader(_) = self.work {
            self.counters.naks_received += 1;
            let other = self.settings.other_index(peer);
            if !self.as_leader.sender.suppresses_first(now.at, other, ranges) {
                let node = self.settings.peers[peer].node;
                self.as_leader.paths.on_nak(now.at, node, ranges, self.log.hot_base());
            }
            let outcome = self.as_leader.sender.on_nak(now.at, other, ranges);
            if outcome.gone {
                let mut header = self.header(DatagramKind::Gone, now);
                header.position = U64::new(self.log.hot_base().0);
                self.send(Destination::Node(self.settings.peers[peer].node), &header, &[]);
            }
        }
    }

    pub(super) fn on_match_request(&mut self, now: Now, peer: usize, question: &MatchRequest) {
        if let Work::Leader(_) = self.work {
            let answer = matching::answer(&self.log, question);
            let header = self.header(DatagramKind::MatchAnswer, now);
            let to = Destination::Node(self.settings.peers[peer].node);
            self.send(to, &header, answer.as_bytes());
        }
    }

    /// Applies the commit rule, and schedules sending the new commit position. Returns 1 if it rose.
    fn advance_commit(&mut self, now: Now) -> usize {
        if self.commit.0 == self.log.tail().position {
            return 0;
        }
        let durability = self.cluster.counted_durability(&self.work);
        let acked = self.acked_position(durability.leader);
        let promised =
            if self.planted(Mutant::CommitBeforeDisk) { self.log.tail().position } else { acked };
        let Work::Leader(leading) = &mut self.work else { return 0 };
        let mutants = self.settings.mutants;
        let opened = leading.term_opened;
        let term_opened = if mutants.has(Mutant::CommitOldTerm) { Position(0) } else { opened };
        let side = LeaderSide {
            promised,
            term_opened,
            followers: durability.follower,
            unsynced_bytes_max: UNSYNCED_WINDOWS_MAX * self.settings.window_bytes,
        };
        let others = &leading.others[..self.settings.peers.len()];
        let voters = if mutants.has(Mutant::CommitAlone) { 1 } else { leading.voters };
        let Some(commit) = quorum::commit_position(side, others, voters, self.commit) else {
            return 0;
        };
        if mutants.asserts_hot_path() {
            let holds = |it: &&Progress| it.voter && !it.stateless && it.verified >= commit.0;
            let has_acked = commit.0 <= promised;
            let copies = usize::from(has_acked) + others.iter().filter(holds).count();
            assert!(copies > voters / 2, "a majority of the voters has a committed entry");
            assert!(has_acked || durability.follower == DurabilityLevel::Disk, "it is on a disk");
            assert!(!leading.over, "a leadership that has ended commits nothing");
        }
        // While entries are in flight, a later commit follows within a round trip.
        if now.at < leading.subscribed_until && commit.0 == self.log.tail().position {
            leading.commit_due = Some(now.at);
        }
        leading.commit_due.get_or_insert(now.at.plus(COMMIT_QUIET_NS));
        self.set_commit(commit);
        1
    }

    /// Check-quorum (Raft thesis §6.2): ends the leadership unless a majority has echoed a timestamp
    /// within the leader timeout. Control and clients are notified, and heartbeats stop.
    pub(super) fn check_quorum(&mut self, now: Now) {
        let timeout = self.settings.leader_timeout_ns;
        let Work::Leader(leading) = &mut self.work else { return };
        if leading.over {
            return;
        }
        if now.at >= leading.quorum_check_at {
            leading.quorum_check_at = now.at.plus(timeout / 4);
        }
        let oldest = Nanos(now.at.0.saturating_sub(timeout));
        let mut heard = quorum::quorum_heard(&leading.others, leading.voters, oldest.max(Nanos(1)));
        heard |= self.settings.mutants.has(Mutant::NoCheckQuorum) && leading.quorum;
        // A new leader has one timeout to reach a quorum. After that, it counts as lost.
        let in_time = now.at.since(leading.since) < timeout;
        if (heard && leading.quorum) || (!heard && in_time) {
            return;
        }
        leading.quorum = heard;
        leading.over = !heard;
        self.notifier.event(CoreEvent::Quorum { present: heard });
        self.shared.words().quorum.store(u64::from(heard), core::sync::atomic::Ordering::Relaxed);
        if !heard {
            self.counters.quorum_losses += 1;
            self.publish_role();
        }
    }

    /// Advances the readmission of provisional nodes. Appends one entry after each node's return. Once
    /// that is committed and the node has synced the log as of its return, asks control to readmit it.
    #[cold]
    fn check_rejoins(&mut self, now: Now) {
        let once = self.planted(Mutant::ReportReadmissionOnce);
        for peer in 0..self.settings.peers.len() {
            let Work::Leader(leading) = &mut self.work else { return };
            let (progress, pauses) = (leading.others[peer], leading.is_leaving());
            let Some(rejoin) = &mut leading.rejoins[peer] else { continue };
            match rejoin.proof {
                None if pauses => {}
                None => {
                    let setting = self.cluster.pending_durability(&self.work);
                    let appended =
                        self.append_entry(now, Kind::GroupSetting, &[setting.as_bytes()]);
                    let end = self.log.tail().position;
                    if let Work::Leader(leading) = &mut self.work
                        && let Some(rejoin) = &mut leading.rejoins[peer]
                    {
                        rejoin.proof = appended.then_some(end);
                    }
                }
                Some(proof) => {
                    assert!(proof > rejoin.needed, "the entry follows the node's return");
                    let whole = progress.durable >= rejoin.needed && self.commit.0 >= proof;
                    if whole && now.at >= rejoin.report_at {
                        rejoin.report_at =
                            if once { Nanos(u64::MAX) } else { now.at.plus(READMIT_REPEAT_NS) };
                        let Rejoin { incarnation, needed, .. } = *rejoin;
                        let node = self.settings.peers[peer].node;
                        self.notifier.send(CoreToControl::Readmit { node, incarnation, needed });
                    }
                }
            }
        }
    }

    /// Starts a leadership transfer (Raft thesis §3.10): pauses commands until `to` has the whole log.
    /// If `to` is more than one stream window behind, reports its lag instead and does not pause.
    /// The pause begins only after the service events that are under way have finished.
    pub(super) fn start_leadership_transfer(&mut self, to: NodeId, now: Now) {
        self.as_leader.outgoing.successor = None;
        let tail = self.log.tail().position;
        let window = self.settings.window_bytes;
        let peer = self.settings.index_of(to);
        let Work::Leader(leading) = &mut self.work else { return };
        let Some(peer) = peer.filter(|_| !leading.over) else { return };
        let bytes = tail.0.saturating_sub(leading.others[peer].verified.0);
        if bytes > window {
            self.as_leader.outgoing.cancel_drain();
            return self.notifier.send(CoreToControl::HandOver { to, behind: Some(bytes) });
        }
        if !self.drain_events(now) {
            self.as_leader.outgoing.successor = Some(to);
        } else if let Work::Leader(leading) = &mut self.work {
            (leading.transfer_target, leading.transfer_reported) = (Some(peer), false);
        }
    }

    /// Cancels a leadership transfer or a cluster stop, and accepts commands again.
    pub(super) fn resume_leading(&mut self) {
        self.as_leader.outgoing.cancel_drain();
        if let Work::Leader(leading) = &mut self.work {
            (leading.transfer_target, leading.closing, leading.early_stop) = (None, None, None);
        }
    }

    /// Ends this leadership at control's request, with the same effect as a lost quorum.
    pub(super) fn give_up(&mut self) {
        let Work::Leader(leading) = &mut self.work else { return };
        (leading.over, leading.quorum) = (true, false);
        self.shared.words().quorum.store(0, core::sync::atomic::Ordering::Relaxed);
        self.publish_role();
    }

    fn check_leadership_transfer(&mut self) {
        let tail = self.log.tail().position;
        let Work::Leader(leading) = &mut self.work else { return };
        let Some(peer) = leading.transfer_target else { return };
        if leading.others[peer].verified == tail
            && !core::mem::replace(&mut leading.transfer_reported, true)
        {
            let to = self.settings.peers[peer].node;
            self.notifier.send(CoreToControl::HandOver { to, behind: None });
        }
    }

    /// Checks a leader at the end of a duty cycle that began with the commit position `before`.
    pub(super) fn assert_leader(&self, leading: &Leading, before: Commit) {
        assert_eq!(leading.leadership, self.fence, "the core leads where it is fenced");
        assert!(!self.as_follower.is_truncating(), "a leader never truncates its log");
        assert!(!(leading.over && leading.quorum), "a lost quorum stays lost");
        assert_eq!(leading.voters, self.settings.voters(), "the newest member list is in force");
        assert!(!leading.others[self.settings.own_index()].voter, "the leader counts only once");
        if self.commit > before {
            assert!(self.commit.0 >= leading.term_opened, "nothing commits before the term start");
        }
        if leading.opened {
            assert!(self.applied.0 >= leading.term_opened, "an open term's start is applied");
        }
        for peer in leading.others(self.settings.peers.len()) {
            assert!(peer.promised.max(peer.durable) <= peer.verified, "a peer holds what it acks");
            assert!(peer.verified <= self.log.tail().position, "no peer is ahead of its leader");
        }
    }
}
