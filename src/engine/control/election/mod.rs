//! Leader election: Raft's (§5.2, §5.4.1), extended for a log that another thread replicates and
//! that may be acknowledged from memory.
//!
//! `rules.rs` says when a node grants a vote and when a candidate wins. `transition.rs` lists the
//! legal phase changes. A *leadership* is the pair (generation, term) and plays the part of Raft's
//! term. Comments say "term" where the generation does not matter.
//!
//! Raft assumes that a node handles one message at a time. Here the core thread replicates while the
//! control thread elects, so votes, candidacies and changes of leader take these steps:
//!
//! 1. *Fence* the core at the new term. It then accepts nothing from older terms.
//! 2. Decide on the log position that the core reports after the fence.
//! 3. Make the hard state (term and vote) durable.
//! 4. Only then answer, lead or follow.
//!
//! The life cycle of a leadership:
//!
//! * Pre-vote (`pre_vote.rs`). A node whose leader is silent polls the others without changing any
//!   term. Candidates campaign in turn: by newest log, then priority, then member list order.
//! * Campaign (`vote.rs`). A majority of clean voters wins. Otherwise every voter must grant its vote
//!   in the same term, and either all or none of them must be stateless. Bootstrap ("founding") is
//!   such a unanimous election among stateless nodes, none of which has followed a leader.
//! * Lead (`leader.rs`), until the core loses its quorum, which ends the leadership for good. If a peer
//!   reports a newer term, the leader campaigns again above that term.
//! * Transfer (`transfer.rs`). Voters durably reserve their next vote for the target while the leader
//!   still serves, so no disk write delays the next leader.
//!
//! Messages are idempotent and are resent. Those that need a fence or a write are ignored while
//! another fence or write is in progress.
//!
//! # Invariants
//!
//! `invariants.rs` asserts these.
//!
//! * A node votes for at most one candidate in a term, and never in a term below its current one.
//! * A vote, including a candidate's own, is decided after a fence and is durable before it counts.
//! * A leader is clean and has voted for itself in its term.
//! * A follower's core is fenced at the leader's term or a newer one.

mod announce;
mod bootstrap;
mod cluster_settings;
mod crash_hint;
mod designated_primary;
mod disk;
mod failback;
mod intent;
mod invariants;
mod leader;
mod members;
#[cfg(any(test, feature = "sim"))]
mod model_check;
mod outsiders;
mod planted;
mod pre_vote;
mod rules;
mod successor;
mod transfer;
mod transition;
mod vote;

#[cfg(any(test, feature = "rigs"))]
pub mod rig;
#[cfg(test)]
pub(crate) mod tests;

use core::sync::atomic::Ordering::{Acquire, Relaxed};
use std::collections::VecDeque;

pub use self::bootstrap::Founding;
pub(crate) use self::cluster_settings::NotLeading;
pub use self::leader::TransferRefusal;
pub use self::members::{ElectionSettings, Member};
pub(crate) use self::outsiders::{Permit, Right};
pub use self::pre_vote::can_elect;
pub(crate) use self::pre_vote::can_elect_with_log;
pub use quorate_base::mutants::{Mutant, Mutants};

use self::crash_hint::CrashHint;
use self::failback::Failback;
use self::intent::Intent;
use self::leader::LeaderState;
use self::members::PeerState;
use self::pre_vote::PreCandidate;
use self::transfer::Reservation;
use self::transition::Reason;
use self::vote::Candidacy;
use crate::event::{Event, TransferFailure};
use crate::forced_recovery::rules::next_generation;
use crate::message::{Envelope, Message, VoterStatus};
use crate::monitor::disk::DiskState;
use crate::monitor::state_hashes::StateHashes;
use quorate_base::generations::marked_as_restored;
use quorate_base::limits::scaled_wait_ns;
use quorate_base::link::{
    ControlToCore, CoreEvent, CoreToControl, DurabilityLevel, HardState, Recency, SharedWords,
};
use quorate_base::types::{Generation, Leadership, Nanos, NodeId, Position, Tail, Term};

/// Interval between announcements of a leader or of a node without a role, at the default leader timeout.
const LEADER_ANNOUNCE_NS: u64 = 50 * Nanos::MILLISECOND;
/// Heartbeat intervals in a leader timeout, unless the interval is set.
const HEARTBEATS_PER_TIMEOUT: u64 = 15;

/// An input to the election state machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Input {
    /// Time passed.
    Tick,
    /// A notification from the core thread.
    Core(CoreToControl),
    /// A fresh sample of the core's status.
    Glance(CoreStatus),
    /// A message from a peer.
    Message(Envelope),
    /// The peer validator rejected this peer, so its recorded state is discarded.
    Refused(NodeId),
    /// The hard state of the last [`Output::Persist`] is durable.
    Persisted,
    /// [`Output::Pull`] has ended. True if the log now ends where the source's did.
    Pulled(bool),
}

/// A sample of the core's status. It may be stale, so it drives timers and pre-votes but never a vote.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct CoreStatus {
    /// When the core last received a message from its leader.
    pub heard: Nanos,
    /// The last log position.
    pub recency: Recency,
}

impl CoreStatus {
    /// Samples the shared counters. Each is read separately, so the result is not an atomic snapshot.
    #[must_use]
    pub fn of(words: &SharedWords) -> Self {
        let generation = Generation::from_u64(words.last_generation.load(Relaxed));
        let last = Leadership { generation, term: Term(words.last_term.load(Relaxed) as u32) };
        let tail = Tail(Position(words.verified.load(Acquire)));
        let heard = Nanos(words.leader_heard.load(Relaxed));
        Self { heard, recency: Recency { last, tail } }
    }
}

/// An action that the caller must carry out.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Output {
    /// Send a request to the core thread.
    ToCore(ControlToCore),
    /// Make this hard state durable, then pass in [`Input::Persisted`].
    Persist(HardState),
    /// Send a message to a peer.
    Send(NodeId, Envelope),
    /// Log sync: make this node's log equal to that of `from`, then pass in [`Input::Pulled`]. The
    /// current term is already at least that of the source's last entry.
    Pull {
        /// The node that has the newest log but cannot become leader.
        from: NodeId,
        /// The last log position that it reported.
        recency: Recency,
    },
    /// Report an event to the operator.
    Event(Event),
    /// Restart cleanly, and continue alone if the log names this node as the designated primary.
    GoAlone,
    /// Restart cleanly. This node has entered a newer generation, where its voter status does not carry over.
    Renew,
    /// The node must stop: its state cannot be trusted.
    Halt,
}

/// A leadership and its leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Target {
    leadership: Leadership,
    leader: NodeId,
}

/// The state of the election. Only `Election::transition` changes it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Phase {
    /// No role and no pre-vote before `until`: the node has just voted, or may not campaign.
    Waiting { until: Nanos },
    /// Pre-candidate: runs a pre-vote.
    PreCandidate(PreCandidate),
    /// Waits for the core to confirm a fence.
    Fencing(Intent),
    /// Waits for the hard state to become durable.
    Persisting { intent: Intent, promise: HardState, recency: Recency },
    /// Candidate: requests votes.
    Candidate(Candidacy),
    /// Copies a newer log (log sync) before it campaigns.
    SyncingLog,
    /// Follower. The core has been told to follow `target`.
    Following { target: Target, since: Nanos },
    /// Leader. The core has been told to lead.
    Leading(LeaderState),
}

/// The election state machine of one node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::struct_excessive_bools)] // independent flags
pub struct Election {
    settings: ElectionSettings,
    /// This node's index in the member list.
    own: usize,
    /// Peer state, by member index.
    known: Vec<PeerState>,
    phase: Phase,
    /// The durable current term. After a reservation it is newer than the term of the node's role.
    current_term: Leadership,
    /// The durable vote in `current_term`.
    vote: Option<NodeId>,
    /// This process decided `vote` after a fence. Otherwise `vote` is only a reservation for that node.
    decided: bool,
    /// The candidate's last log position in the latest vote that this process granted.
    granted_to: Recency,
    /// A write of `may_ack_memory` is in progress. The node keeps its role meanwhile.
    allowing: bool,
    /// A vote reservation is being written. The node keeps its role and starts no other write.
    reserving: Option<Reservation>,
    voter_status: VoterStatus,
    /// Acknowledgements from memory are allowed by the durable node state.
    may_ack_memory: bool,
    /// The newest leadership at which this process's core has confirmed a fence; at first, `current_term`.
    fenced: Leadership,
    /// The newest leadership seen in any message. The next term is above it.
    highest: Leadership,
    core_status: CoreStatus,
    started: Option<Nanos>,
    /// When this node last had a leader (possibly itself), or else when it started.
    led_at: Nanos,
    seen_leader: bool,
    /// The observers may be a standby site, which can take over without the voters.
    has_sites: bool,
    permit: Permit,
    /// The highest generation in any message.
    highest_heard: Generation,
    /// With an empty log this node only votes, because the cluster's data is elsewhere.
    was_set_aside: bool,
    /// The log with which this node entered its generation or started, if that ended in an older one.
    left_with: Option<Recency>,
    round: u64,
    /// Consecutive failed elections.
    attempts: u32,
    not_before: Nanos,
    log_sync_not_before: Nanos,
    /// The bootstrap election that this node won, if any.
    bootstrapped_in: Option<Leadership>,
    /// The latest leadership that this process has won.
    last_led: Option<Leadership>,

    /// Votes that this process granted before it joined a cluster. A bootstrap winner may report late.
    given: Vec<(Leadership, NodeId)>,
    /// The target of the leadership transfer in progress.
    transfer_target: Option<NodeId>,
    /// The whole cluster is being stopped.
    ending: bool,
    random: u64,
    disk: DiskState,
    /// The core has no segment left to append to.
    out_of_segments: bool,
    /// When this leader next looks for a follower with a healthier disk.
    disk_transfer_at: Nanos,
    /// Timing of priority failback.
    failback: Failback,
    solo: designated_primary::Agreement,
    hashes: StateHashes,
    outputs: VecDeque<Output>,
    announce_at: Nanos,
    leader_announce_at: Nanos,
    may_not_lead_reported: bool,
    /// The member that the last [`Event::VoterKeptData`] named.
    blocking_member: Option<NodeId>,
    heartbeat_ns: u64,
    hint: Option<CrashHint>,
    /// When the last control message of the followed leader arrived.
    leader_message_at: Nanos,
    /// When the timeout of a leader that was given up on a hint ends.
    hinted_timeout_at: Nanos,
    /// Until when the previous leader may still serve, if this node wins.
    predecessor_until: Nanos,
    /// The end of the log, if its last entry stops the group.
    group_stops_at: Option<Position>,
}

impl Election {
    /// Creates an idle state machine. Call [`Election::handle`] with [`Input::Tick`] to start it.
    #[must_use]
    pub fn new(settings: ElectionSettings) -> Self {
        let own = settings.index_of(settings.node).expect("a node is on its own member list");
        let won = settings.won_founding && settings.standing == VoterStatus::Clean;
        let known = vec![PeerState::default(); settings.members.len()];
        let hashes = settings.hashes();
        Self {
            own,
            known,
            phase: Phase::Waiting { until: Nanos(0) },
            current_term: settings.promised,
            vote: settings.vote.filter(|_| !settings.mutants.has(Mutant::ForgetVote)),
            decided: false,
            granted_to: Recency::default(),
            allowing: false,
            reserving: None,
            voter_status: settings.standing,
            may_ack_memory: settings.may_ack_memory,
            fenced: settings.promised,
            highest: settings.promised,
            core_status: CoreStatus::default(),
            started: None,
            led_at: Nanos(0),
            seen_leader: false,
            has_sites: false,
            permit: Permit::default(),
            highest_heard: Generation::default(),
            was_set_aside: false,
            left_with: None,
            // Each process instance starts at another round, so that replies to an earlier one do not match.
            round: settings.instance >> 1,
            attempts: 0,
            not_before: Nanos(0),
            log_sync_not_before: Nanos(0),
            bootstrapped_in: won.then_some(settings.promised),
            last_led: None,

            given: Vec::new(),
            transfer_target: None,
            ending: false,
            random: settings.seed,
            disk: DiskState::Good,
            out_of_segments: false,
            disk_transfer_at: Nanos(0),
            failback: Failback::default(),
            solo: designated_primary::Agreement::default(),
            hashes,
            outputs: VecDeque::new(),
            announce_at: Nanos(0),
            leader_announce_at: Nanos(0),
            may_not_lead_reported: false,
            blocking_member: None,
            heartbeat_ns: settings.leader_timeout_ns / HEARTBEATS_PER_TIMEOUT,
            hint: None,
            leader_message_at: Nanos(0),
            hinted_timeout_at: Nanos(0),
            predecessor_until: Nanos(0),
            group_stops_at: None,
            settings,
        }
    }

    /// Handles one input. Drain [`Election::poll`] afterwards.
    pub fn handle(&mut self, now: Nanos, input: Input) {
        let begins = self.started.replace(self.started.unwrap_or(now)).is_none();
        if begins {
            self.notify_bootstrap_voters();
            if let Input::Glance(CoreStatus { recency, .. }) = input
                && recency.last.generation < self.current_term.generation
            {
                self.left_with = Some(recency);
            }
        }
        if begins || self.hears(now) {
            self.led_at = now;
        }
        match input {
            Input::Glance(core_status) if !self.keeps_old_positions() => {
                self.core_status = core_status;
            }
            Input::Glance(_) => {}
            Input::Tick => self.check_hint(now),
            Input::Core(notice) => self.on_core(now, notice),
            Input::Message(envelope) => self.on_message(now, envelope),
            Input::Refused(node) => self.forget(node),
            Input::Persisted => self.on_persisted(now),
            Input::Pulled(whole) => self.on_log_synced(now, whole),
        }
        self.advance(now);
        self.tick_announcements(now);
    }

    /// The next output, if any.
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to tick again.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        let phase = match &self.phase {
            Phase::Waiting { until } => *until,
            Phase::PreCandidate(pre_candidate) => self.pre_vote_deadline(pre_candidate),
            Phase::Candidate(candidacy) => candidacy.deadline(),
            Phase::Following { since, .. } if self.is_electable() => self.loses_leader_at(*since),
            Phase::Leading(leader_state) => self.leader_deadline(leader_state),
            Phase::Following { .. }
            | Phase::Fencing(_)
            | Phase::Persisting { .. }
            | Phase::SyncingLog => Nanos(u64::MAX),
        };
        phase.min(self.announce_at).min(self.hint_deadline())
    }

    /// The members that sent a message recently, and this node.
    pub fn present(&self) -> impl Iterator<Item = NodeId> + '_ {
        let own = self.settings.node;
        self.settings
            .members
            .iter()
            .zip(&self.known)
            .filter(move |(member, known)| member.node == own || known.present)
            .map(|(member, _)| member.node)
    }

    #[must_use]
    pub fn is_present(&self, node: NodeId) -> bool {
        self.present().any(|present| present == node)
    }

    /// For how long this process has not heard a peer.
    pub(crate) fn silence_ns(&self, now: Nanos, node: NodeId) -> u64 {
        let heard = self.settings.index_of(node).and_then(|index| self.known[index].heard);
        heard.or(self.started).map_or(0, |at| now.since(at))
    }

    /// The current term: the newest leadership that this node has made durable.
    #[must_use]
    pub fn promised(&self) -> Leadership {
        self.current_term
    }

    /// This node's voter status.
    #[must_use]
    pub fn standing(&self) -> VoterStatus {
        self.voter_status
    }

    /// Whether the core was told to lead, and has not lost its quorum since.
    #[must_use]
    pub fn leads(&self) -> bool {
        matches!(self.phase, Phase::Leading(_))
    }

    /// Whether this node leads, or heard its leader within the leader timeout. Crash hints do not affect the answer.
    #[must_use]
    pub fn hears(&self, now: Nanos) -> bool {
        self.backs_leader(now) || now < self.hinted_timeout_at
    }

    /// Scales a wait that lasts `default_ns` at the default leader timeout.
    fn wait_ns(&self, default_ns: u64) -> u64 {
        scaled_wait_ns(default_ns, self.settings.leader_timeout_ns)
    }

    /// Whether this node follows `node`.
    #[must_use]
    pub fn is_led_by(&self, node: NodeId) -> bool {
        node != self.settings.node && self.leader() == Some(node)
    }

    /// The leader of `leadership`, while this node leads or follows in it.
    #[must_use]
    pub fn leader_of(&self, leadership: Leadership) -> Option<NodeId> {
        self.leader().filter(|_| self.promised() == leadership)
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        match &self.phase {
            Phase::Leading(_) => Some(self.settings.node),
            Phase::Following { target, .. } => Some(target.leader),
            _ => None,
        }
    }

    fn is_electable(&self) -> bool {
        let left = self.settings.left && self.voter_status != VoterStatus::Clean;
        !left && !self.has_abandoned() && self.settings.members[self.own].is_electable()
    }

    /// Whether this node is a voter rather than an observer.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.settings.members[self.own].voter
    }

    /// Whether this node belongs to a bootstrapped cluster. An observer is never admitted, so any stored term counts.
    fn is_founded(&self) -> bool {
        let followed = !self.is_voter() && self.current_term != Leadership::default();
        self.voter_status != VoterStatus::Stateless || followed
    }

    /// When a follower's leader times out. A jitter gives each node a different time.
    fn loses_leader_at(&self, since: Nanos) -> Nanos {
        let timeout = self.settings.leader_timeout_ns;
        let spread = timeout / 8;
        let nodes = self.settings.members.len() as u64;
        let jitter = spread * self.own as u64 / nodes + self.peek_random(spread / nodes);
        since.max(self.core_status.heard).plus(timeout + jitter)
    }

    /// Drives the phases that wait for a time or a condition.
    fn advance(&mut self, now: Nanos) {
        self.enter_successor();
        self.allow_memory();
        self.continue_as_primary(now);
        match &self.phase {
            Phase::Waiting { until } if now >= *until => {
                if self.is_electable() {
                    self.start_pre_vote(now, Reason::WaitEnded);
                } else {
                    self.transition(
                        Phase::Waiting { until: Nanos(u64::MAX) },
                        Reason::NotElectable,
                    );
                }
            }
            Phase::Following { since, .. }
                if self.is_electable() && now >= self.loses_leader_at(*since) =>
            {
                self.start_pre_vote(now, Reason::LeaderSilent);
            }
            Phase::PreCandidate(_) => self.evaluate_pre_vote(now),
            Phase::Candidate(_) => self.campaign(now),
            Phase::Leading(_) => self.tick_leader(now),
            _ => {}
        }
    }

    fn on_core(&mut self, now: Nanos, notice: CoreToControl) {
        match notice {
            CoreToControl::Fenced { leadership, recency, .. } => {
                self.on_fenced(now, leadership, recency);
            }
            CoreToControl::LeadershipSeen { leadership, node } => {
                // A stateless node waits for the leader's announcement, which alone says whether it is a founder.
                // The data stream does not validate its sender, so it counts only from peers known to this thread.
                let known = self.settings.index_of(node).is_some_and(|n| self.known[n].present);
                let same = leadership.generation == self.current_term.generation;
                if known && self.is_founded() && same {
                    self.highest = self.highest.max(leadership);
                    self.on_leader_announcement(now, Target { leadership, leader: node }, None);
                }
            }
            CoreToControl::Entered { leadership, leads, tail } => {
                self.entered(leadership, leads, tail);
            }
            CoreToControl::StateHash { sequence, hash } => {
                // A node that enters a new generation may still be applying entries that this has replaced.
                let logged = self.core_status.recency.last.generation;
                if logged.counter == 0 || logged == self.current().generation {
                    self.broadcast(Message::StateHash { sequence, hash });
                    self.compare_hash(self.settings.node, sequence, hash);
                }
            }
            CoreToControl::Event(event) => {
                for event in Event::of_core(event).into_iter().flatten() {
                    self.event(event);
                }
                match event {
                    CoreEvent::Quorum { present: false } => self.lost_quorum(now),
                    CoreEvent::OutOfSegments { .. } => self.out_of_segments = true,
                    CoreEvent::SegmentsBack => self.out_of_segments = false,
                    // The file cannot be trusted again. A restart copies the unsynced entries into new files.
                    CoreEvent::DiskFailed => self.outputs.push_back(Output::Halt),
                    _ => {}
                }
            }
            CoreToControl::Readmit { node, incarnation, needed } => {
                self.readmits(node, incarnation, needed);
            }
            CoreToControl::Control { control, before, now } => {
                self.on_control(control, before, now);
            }
            CoreToControl::HandOver { to, behind } => self.on_transfer_progress(now, to, behind),
            CoreToControl::AwaitsEvents { wait_ns } => self.postpone_transfer(now, wait_ns),
            CoreToControl::GroupStops { position, .. } => self.group_stops_at = Some(position),
            CoreToControl::Lane(_)
            | CoreToControl::Opened(_)
            | CoreToControl::EventsInterrupted { .. }
            | CoreToControl::Weighed(_)
            | CoreToControl::ServiceVersion { .. }
            | CoreToControl::LimitRaised { .. }
            | CoreToControl::Succeeded(_)
            | CoreToControl::HistoryCompared(_)
            | CoreToControl::Inherited(_)
            | CoreToControl::ApplyStopped(_)
            | CoreToControl::Paused { .. }
            | CoreToControl::Panicked { .. }
            | CoreToControl::Resolved(_)
            | CoreToControl::Stopped { .. } => {} // for other state machines
        }
    }

    /// The core has confirmed a fence at `leadership`. `recency` is its last log position after it.
    fn on_fenced(&mut self, now: Nanos, leadership: Leadership, recency: Recency) {
        self.fenced = self.fenced.max(leadership);
        let Phase::Fencing(intent) = self.phase else { return };
        if intent.leadership() != leadership {
            return;
        }
        self.persist(now, intent, recency);
    }

    /// Starts a fence for `intent`. Does nothing during another fence or write; the trigger will recur.
    fn fence(&mut self, intent: Intent) {
        if self.is_busy() {
            return;
        }
        let leadership = intent.leadership();
        self.transition(Phase::Fencing(intent), Reason::FenceNeeded);
        self.outputs.push_back(Output::ToCore(ControlToCore::Fence(leadership)));
    }

    /// Writes the hard state that `intent` needs. `recency` is the core's last log position after the fence.
    fn persist(&mut self, now: Nanos, mut intent: Intent, recency: Recency) {
        let leadership = match intent {
            // The source's log may end in a term below the one that this node has reserved.
            Intent::SyncLog { .. } => intent.leadership().max(self.current_term),
            _ => intent.leadership(),
        };
        let durability = self.settings.durability;
        let memory = |level: DurabilityLevel| level == DurabilityLevel::Memory;
        let clean = self.voter_status == VoterStatus::Clean;
        let kept = (leadership == self.current_term).then_some(self.vote).flatten();
        let mut promise = HardState {
            leadership,
            vote: kept,
            may_ack_memory: false,
            admitted: false,
            founding: false,
            readmitted: None,
            copies: false,
            ahead: false,
        };
        match &mut intent {
            Intent::Vote { candidate, recency: theirs, granted, .. } => {
                *granted = rules::is_up_to_date(*theirs, self.own_log_for_vote(recency, *theirs));
                if *granted {
                    promise.vote = Some(*candidate);
                    // This node will probably follow the candidate, so one write covers both steps.
                    promise.may_ack_memory = clean && memory(durability.follower);
                }
                self.assert_single_vote(&promise);
            }
            Intent::Campaign { .. } => {
                promise.vote = Some(self.settings.node);
                promise.may_ack_memory = clean && memory(durability.leader);
            }
            Intent::Win { founding, .. } => {
                promise.admitted = true;
                promise.founding = *founding;
                promise.may_ack_memory = memory(durability.leader);
            }
            Intent::Found { .. } => promise.admitted = true,
            Intent::Follow { founder, .. } => {
                promise.admitted = *founder;
                promise.copies = !*founder && self.begins_to_copy();
                let stays = clean && !self.leaves(leadership);
                promise.may_ack_memory = (stays || *founder) && memory(durability.follower);
            }
            Intent::Readmit { needed, .. } => {
                promise.readmitted = Some(*needed);
                promise.may_ack_memory = memory(durability.follower);
            }
            Intent::Leave { .. } | Intent::SyncLog { .. } => {}
        }
        promise.may_ack_memory &= !self.has(Mutant::AckMemoryUnrecorded);
        self.transition(Phase::Persisting { intent, promise, recency }, Reason::WriteNeeded);
        if self.is_durable(&promise) || self.forgets_successor(intent) {
            return self.on_persisted(now);
        }
        if self.has(Mutant::AnswerBeforeDurable) {
            self.on_persisted(now);
        }
        self.outputs.push_back(Output::Persist(promise));
    }

    /// The hard state is durable: adopts it and carries out the intent.
    fn on_persisted(&mut self, now: Nanos) {
        if core::mem::take(&mut self.allowing) {
            return self.allowed();
        }
        if let Some(reservation) = self.reserving.take() {
            return self.reserved(now, &reservation);
        }
        let Phase::Persisting { intent, promise, recency } = self.phase else { return };
        if !promise.admitted && self.leave(promise.leadership) {
            return;
        }
        self.takes_vote(&intent, &promise);
        self.current_term = promise.leadership;
        self.may_ack_memory |= promise.may_ack_memory;
        self.settings.left |= promise.copies;
        if promise.admitted || promise.readmitted.is_some() {
            self.voter_status = VoterStatus::Clean;
            self.outputs.push_back(Output::ToCore(ControlToCore::Admitted));
        }
        // Forget terms of other generations that were seen before this node joined a cluster.
        if self.is_founded() && self.highest.generation != self.current_term.generation {
            self.highest = self.current_term;
        }
        self.highest = self.highest.max(self.current_term);
        match intent {
            Intent::Vote { .. } => self.on_vote_persisted(now, &intent),
            Intent::Campaign { leadership, transfer } => {
                self.become_candidate(now, leadership, transfer, recency);
            }
            Intent::Win { leadership, founding } => self.become_leader(now, leadership, founding),
            Intent::Follow { target, founder } => {
                if founder {
                    let generation = target.leadership.generation;
                    self.event(Event::Founded { generation });
                }
                self.follows(now, target);
            }
            Intent::Found { leadership } => {
                self.event(Event::Founded { generation: leadership.generation });
                self.transition(Phase::Waiting { until: now }, Reason::Persisted);
            }
            Intent::Readmit { target, since, .. } => {
                self.may_ack(self.settings.durability.follower);
                self.event(Event::Readmitted);
                self.transition(Phase::Following { target, since }, Reason::Persisted);
                self.announce_at = Nanos(0);
            }
            Intent::Leave { .. } => {
                self.left_with = Some(recency);
                self.transition(Phase::Waiting { until: now }, Reason::GenerationLeft);
                self.announce_at = Nanos(0);
            }
            Intent::SyncLog { from, recency } => {
                self.transition(Phase::SyncingLog, Reason::Persisted);
                self.outputs.push_back(Output::Pull { from, recency });
            }
        }
    }

    fn entered(&mut self, leadership: Leadership, leads: bool, tail: Tail) {
        self.seen_leader = true;
        self.attempts = 0;
        self.event(Event::RoleChange { leadership, leads, tail });
        if let Phase::Following { target, .. } = self.phase
            && target.leadership == leadership
        {
            self.send_following(target);
        }
    }

    fn send_following(&mut self, target: Target) {
        let instance = self.settings.instance;
        self.send(target.leader, target.leadership, Message::Following { instance });
    }

    /// Handles a leader's announcement: fence, persist, follow. A repeated announcement is only confirmed.
    /// `founder` is this node's incarnation at bootstrap, as the leader recorded it.
    fn on_leader_announcement(
        &mut self,
        now: Nanos,
        target: Target,
        founder: Option<quorate_base::types::Incarnation>,
    ) {
        if target.leader == self.settings.node {
            return;
        }
        // A leader of an older term is stale, unless this node has only reserved its vote and still follows it.
        if target.leadership < self.current_term && self.role() != Some(target.leadership) {
            self.announce_to(target.leader);
            return;
        }
        match &self.phase {
            _ if self.is_busy() => return,
            Phase::Following { target: own, .. } if own.leadership == target.leadership => {
                if own.leader == target.leader {
                    self.send_following(target);
                }
                return;
            }
            Phase::Leading(leader_state) if target.leadership == leader_state.leadership() => {
                return;
            }
            _ => {}
        }
        let founder = founder == Some(self.settings.incarnation) && !self.is_founded();
        let intent = Intent::Follow { target, founder };
        if self.fenced < target.leadership {
            return self.fence(intent);
        }
        let clean = self.voter_status == VoterStatus::Clean;
        let memory = self.settings.durability.follower == DurabilityLevel::Memory;
        if self.current_term < target.leadership
            || founder
            || self.begins_to_copy()
            || (clean && memory && !self.may_ack_memory)
        {
            return self.persist(now, intent, Recency::default());
        }
        self.follows(now, target);
    }

    /// Becomes a follower and tells the core.
    fn follows(&mut self, now: Nanos, target: Target) {
        let Target { leadership, leader } = target;
        self.may_ack(self.settings.durability.follower);
        self.outputs.push_back(Output::ToCore(ControlToCore::Follow { leadership, leader }));
        self.transition(Phase::Following { target, since: now }, Reason::LeaderAccepted);
        self.hint = None;
        self.announce_at = Nanos(0);
        if let Some(to) = self.transfer_target.take() {
            self.event(if to == leader {
                Event::Transferred { to }
            } else {
                Event::TransferFailed { to, why: TransferFailure::AnotherLeads { node: leader } }
            });
        }
    }

    fn on_message(&mut self, now: Nanos, envelope: Envelope) {
        let Envelope { from, leadership, message } = envelope;
        if leadership.generation.is_abandoned() {
            // The sender belongs to no cluster, but an operator's command may poll from there.
            if let Message::Canvass { round } = message {
                self.answer_poll(now, from, round);
            }
            return;
        }
        self.test_hint_against_message(now, from, message);
        let Some(index) = self.settings.index_of(from) else {
            return self.on_non_member(now, envelope);
        };
        if index == self.own {
            return; // this node's own message
        }
        if let Some(why) = self.generation_mismatch(leadership, message) {
            // A leader must announce itself again, because only that ends the other history.
            self.known[index].following = None;
            if !core::mem::replace(&mut self.known[index].intruder_reported, true) {
                self.event(Event::Intruder { node: from, why });
            }
            return;
        }
        let known = &mut self.known[index];
        known.heard = Some(now);
        if !core::mem::replace(&mut known.present, true) {
            self.event(Event::Joined { node: from });
        }
        self.highest_heard = self.highest_heard.max(leadership.generation);
        if leadership.generation == self.current_term.generation
            || self.is_proposal(leadership, message)
        {
            self.highest = self.highest.max(leadership);
        }
        if message.is_about_promise() {
            self.known[index].promised = leadership;
        }
        match message {
            Message::Announce(announce) => self.on_announce(index, leadership, announce),
            Message::Lead { founder, covers } => {
                if covers {
                    self.covered(leadership);
                }
                self.on_leader_announcement(now, Target { leadership, leader: from }, founder);
            }
            Message::Following { instance } => {
                // Ignore a message from any instance but the last announced one. The leader announces itself again.
                let known = &mut self.known[index];
                if known.instance == 0 || known.instance == instance {
                    (known.following, known.instance) = (Some(leadership), instance);
                }
            }
            Message::StateHash { sequence, hash } => {
                if leadership.generation == self.current().generation {
                    self.compare_hash(from, sequence, hash);
                }
            }
            Message::Canvass { round } => self.on_pre_vote_request(now, index, round),
            Message::Opinion(pre_vote) => self.on_pre_vote_response(index, pre_vote),
            // A stateless node ignores a request addressed to another process instance. That instance may
            // have voted in the bootstrap election, before the disk was wiped. It votes in no other election.
            Message::VoteRequest { asked, .. }
                if !self.is_founded()
                    && (asked != self.settings.instance
                        || !self.is_proposal(leadership, message)) => {}
            Message::VoteRequest { recency, instance, transfer, .. } => {
                let candidate = from;
                let intent =
                    Intent::Vote { candidate, leadership, recency, instance, granted: false };
                self.on_vote_request(now, intent, transfer);
            }
            Message::Vote { granted, instance, standing, incarnation, least, led } => {
                let led = led.then_some(least.last);
                let ballot = granted.then_some(vote::Ballot { standing, incarnation, led });
                self.on_vote(now, index, leadership, instance, ballot, least);
            }
            Message::Founded => self.on_founded(now, Target { leadership, leader: from }),
            Message::Stand => self.on_campaign_request(now, from, leadership),
            Message::Reserve { term, candidate } => {
                let by = Target { leadership, leader: from };
                self.on_reserve(by, Leadership { term, ..leadership }, candidate);
            }
            Message::Reserved { term } => {
                self.on_reserved(now, index, leadership, Leadership { term, ..leadership });
            }
            Message::Gone { .. } => {} // the member list in this node's log decides that
            Message::Readmit { incarnation, needed } => {
                self.on_readmit(now, Target { leadership, leader: from }, incarnation, needed);
            }
        }
    }

    fn send(&mut self, to: NodeId, leadership: Leadership, message: Message) {
        let from = self.settings.node;
        self.outputs.push_back(Output::Send(to, Envelope { from, leadership, message }));
    }

    fn event(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }

    fn has(&self, mutant: Mutant) -> bool {
        self.settings.mutants.has(mutant)
    }

    /// A leadership above every one that this node has seen.
    fn next_leadership(&self) -> Leadership {
        let base = self.highest.max(self.current_term);
        // Stateless nodes may have logs, for example from a backup. Other nodes may have continued the
        // generation of those logs, so bootstrap opens a higher one. Terms never decrease within a log.
        let log = self.core_status.recency.last;
        // Decoding rejects a term of `u32::MAX`, so no message can saturate this.
        let term = Term(base.term.0.max(log.term.0).saturating_add(1));
        // Only the counters are compared, because an empty voter may have proposed the log's counter.
        let is_restored = !self.is_founded() && base.generation.counter <= log.generation.counter;
        if base.generation.counter == 0 || is_restored {
            let random = self.settings.generation_random.min(Generation::ABANDONED.random - 1);
            let random =
                if log.generation.counter > 0 { marked_as_restored(random) } else { random };
            return Leadership { generation: next_generation(log.generation, random), term };
        }
        Leadership { term, ..base }
    }

    /// A random number below `below`, or 0 if that is 0. It stays the same until [`Election::draw`] is called.
    fn peek_random(&self, below: u64) -> u64 {
        let mut state = self.random;
        quorate_base::types::split_mix(&mut state).checked_rem(below).unwrap_or(0)
    }

    /// A fresh random number below `below`.
    fn draw(&mut self, below: u64) -> u64 {
        quorate_base::types::split_mix(&mut self.random);
        self.peek_random(below)
    }
}
