//! Who leads: elections over two threads, as safe as Raft's, with what a log that is acknowledged from memory needs.
//!
//! The order of steps is the same for every role: fence the core, decide on the positions that it reports after the fence,
//! make the term and the vote durable, and only then answer, lead or follow.
//!
//! *Canvass*: a node that no longer hears its leader asks the others what they would do, and binds nobody by it. The best
//! stands first: recency decides, then priority, then the order of the member list; the others stand later, in that order.
//! *Stand*: a quorum of votes of nodes that have forgotten nothing wins at once. Without such a quorum every voter must
//! grant its vote in the same term; *founding* is that election among nodes without state.
//! *Lead*: until the core loses its quorum, which ends the leadership for good; a node that promised a newer term makes the
//! leader stand again, above it.
//! *Hand over*: the votes of the coming term are kept for the chosen node, on the disks, while this leader leads on; then it
//! stops, and no disk is waited for until the next one leads. A vote that is kept is decided like any other: after the fence.
//!
//! Messages are idempotent and sent again; those that come while a fence or a write is under way are ignored.

mod canvass;
mod controls;
mod disk;
#[cfg(any(test, feature = "sim"))]
mod explored;
mod hint;
mod intent;
mod invariants;
mod lead;
mod members;
mod reserve;
mod rules;
mod solo;
mod speak;
mod strangers;
mod takeover;
mod transition;
mod vote;

#[cfg(test)]
mod founding_tests;
#[cfg(test)]
mod generation_tests;
#[cfg(test)]
mod hint_tests;
#[cfg(test)]
mod lead_tests;
#[cfg(test)]
mod list_tests;
#[cfg(test)]
mod reserve_tests;
#[cfg(test)]
pub(crate) mod rig;
#[cfg(test)]
mod tests;

use core::sync::atomic::Ordering::{Acquire, Relaxed};
use std::collections::VecDeque;

pub use self::canvass::can_elect;
pub use self::lead::TransferRefusal;
pub use self::members::{ElectionSettings, Member};
pub use crate::mutants::{Mutant, Mutants};

use self::canvass::Looking;
use self::hint::Hint;
use self::intent::Intent;
use self::lead::Reign;
use self::members::Known;
use self::reserve::Reservation;
use self::takeover::GivingWay;
use self::transition::Reason;
use self::vote::Candidacy;
use super::disk::DiskState;
use super::event::{Event, TransferFailure};
use super::hashes::StateHashes;
use super::message::{Envelope, Message, Standing};
use super::rejoin::next_generation;
use crate::limits::scaled_wait_ns;
use crate::link::{ControlToCore, CoreEvent, CoreToControl, Promise, Recency, Rung, SharedWords};
use crate::types::{Generation, Leadership, Nanos, NodeId, Position, Tail, Term};

/// Interval of the announcements of a node without a role, and of a leader's calls, at the default leader timeout.
const CALL_NS: u64 = 50 * Nanos::MILLISECOND;
/// Heartbeat intervals in a leader timeout, unless the interval is set.
const HEARTBEATS_PER_TIMEOUT: u64 = 15;

/// What happens to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Input {
    /// Time passed.
    Tick,
    /// The core reports.
    Core(CoreToControl),
    /// What the core shares, looked at just now.
    Glance(Glance),
    /// Another node says something.
    Message(Envelope),
    /// This node is not listened to: what is known of it is void.
    Refused(NodeId),
    /// What [`Output::Persist`] asked for is durable.
    Persisted,
    /// How [`Output::Pull`] ended: whether the log now ends where the source's did.
    Pulled(bool),
}

/// Facts that the core shares without being asked. They start things; nothing that must be certain is decided on them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Glance {
    /// When the core last took something in from its leader.
    pub heard: Nanos,
    /// Its log.
    pub recency: Recency,
}

impl Glance {
    /// What the core shares now: each word the latest, not all of one moment.
    #[must_use]
    pub fn of(words: &SharedWords) -> Self {
        let generation = Generation::from_u64(words.last_generation.load(Relaxed));
        let last = Leadership { generation, term: Term(words.last_term.load(Relaxed) as u32) };
        let tail = Tail(Position(words.verified.load(Acquire)));
        let heard = Nanos(words.leader_heard.load(Relaxed));
        Self { heard, recency: Recency { last, tail } }
    }
}

/// What it wants done.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Output {
    /// To the core.
    ToCore(ControlToCore),
    /// Make this durable, then say [`Input::Persisted`].
    Persist(Promise),
    /// Send to another node.
    Send(NodeId, Envelope),
    /// Make this node's log equal to that of `from` (leader sync), then say [`Input::Pulled`]. The leadership of its last
    /// frame is promised already.
    Pull {
        /// Who has the most recent log and will not lead.
        from: NodeId,
        /// Its log as it told.
        recency: Recency,
    },
    /// Tell the operator.
    Event(Event),
    /// End in order, and go on alone, if the log says that this is agreed.
    GoAlone,
    /// End in order and start again: this node has left its generation for a newer one, where it is another voter, if any.
    Renew,
    /// The node must stop: its state cannot be trusted.
    Halt,
}

/// A leadership to enter, and who leads it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Target {
    leadership: Leadership,
    leader: NodeId,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Phase {
    /// Leads, follows and asks nobody: it has voted, or may not stand.
    Waiting { until: Nanos },
    /// Asks the others what they would do.
    Looking(Looking),
    /// The core was told to fence.
    Fencing(Intent),
    /// Term and vote are being made durable.
    Persisting { intent: Intent, promise: Promise, recency: Recency },
    /// Asks for votes.
    Standing(Candidacy),
    /// Takes over a log before it stands.
    Pulling,
    /// The role was handed to the core.
    Following { target: Target, since: Nanos },
    /// The role was handed to the core.
    Leading(Reign),
}

/// The control machine of a node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::struct_excessive_bools)] // each is a fact of its own
pub struct Election {
    settings: ElectionSettings,
    own: usize,
    /// By member.
    known: Vec<Known>,
    phase: Phase,
    promised: Leadership,
    /// In `promised`.
    vote: Option<NodeId>,
    /// That vote was decided in this life of the process. If not, it is only kept for that node.
    decided: bool,
    /// The log that the last vote of this life was granted to.
    granted_to: Recency,
    /// That memory may be promised is being made durable: the role goes on.
    allowing: bool,
    /// A vote is being kept: the role goes on, and nothing else is made durable.
    reserving: Option<Reservation>,
    standing: Standing,
    /// Acknowledgements from memory are allowed by the durable node state.
    may_ack_memory: bool,
    /// The newest leadership that the core of this life was fenced to.
    fenced: Leadership,
    /// Newest leadership anybody spoke of: the next term is above it.
    highest: Leadership,
    glance: Glance,
    started: Option<Nanos>,
    /// When it last had a leader, this node itself included, or started.
    led_at: Nanos,
    seen_leader: bool,
    /// A newer generation than its own was, if it has a leader.
    led_elsewhere: Generation,
    round: u64,
    /// Elections that came to nothing, in a row.
    attempts: u32,
    not_before: Nanos,
    pull_not_before: Nanos,
    /// The founding election that this node won, if it did.
    founded_in: Option<Leadership>,
    /// Votes that it gave before it was of a group, in this life: the winner of one may say so late.
    given: Vec<(Leadership, NodeId)>,
    /// Whom the lead is being handed to.
    handing: Option<NodeId>,
    /// The group is being ended.
    ending: bool,
    random: u64,
    /// This node's disk.
    disk: DiskState,
    /// The core's log has come to the end of its segments.
    out_of_segments: bool,
    /// When this leader looks again whether another has a better disk.
    relieve_at: Nanos,
    /// When this leader gives way to a better one.
    giving_way: GivingWay,
    solo: solo::Agreement,
    hashes: StateHashes,
    outputs: VecDeque<Output>,
    announce_at: Nanos,
    call_at: Nanos,
    may_not_lead_told: bool,
    heartbeat_ns: u64,
    hint: Option<Hint>,
    /// When the last control message of the followed leader arrived.
    leader_message_at: Nanos,
    /// When the timeout of a leader that was given up on a hint ends.
    heard_until: Nanos,
    /// Until when the previous leader may still serve, if this node wins.
    predecessor_until: Nanos,
    /// The end of the log, if its last entry stops the group.
    group_stops_at: Option<Position>,
}

impl Election {
    /// A machine that has done nothing yet; call [`Election::handle`] with [`Input::Tick`] to begin.
    #[must_use]
    pub fn new(settings: ElectionSettings) -> Self {
        let own = settings.index_of(settings.node).expect("a node is on its own member list");
        let won = settings.won_founding && settings.standing == Standing::Clean;
        let known = vec![Known::default(); settings.members.len()];
        let hashes = settings.hashes();
        Self {
            own,
            known,
            phase: Phase::Waiting { until: Nanos(0) },
            promised: settings.promised,
            vote: settings.vote.filter(|_| !settings.mutants.has(Mutant::ForgetVote)),
            decided: false,
            granted_to: Recency::default(),
            allowing: false,
            reserving: None,
            standing: settings.standing,
            may_ack_memory: settings.may_ack_memory,
            fenced: settings.promised,
            highest: settings.promised,
            glance: Glance::default(),
            started: None,
            led_at: Nanos(0),
            seen_leader: false,
            led_elsewhere: Generation::default(),
            // Each life begins elsewhere: what was said to an earlier one is no answer.
            round: settings.instance >> 1,
            attempts: 0,
            not_before: Nanos(0),
            pull_not_before: Nanos(0),
            founded_in: won.then_some(settings.promised),
            given: Vec::new(),
            handing: None,
            ending: false,
            random: settings.seed,
            disk: DiskState::Good,
            out_of_segments: false,
            relieve_at: Nanos(0),
            giving_way: GivingWay::default(),
            solo: solo::Agreement::default(),
            hashes,
            outputs: VecDeque::new(),
            announce_at: Nanos(0),
            call_at: Nanos(0),
            may_not_lead_told: false,
            heartbeat_ns: settings.leader_timeout_ns / HEARTBEATS_PER_TIMEOUT,
            hint: None,
            leader_message_at: Nanos(0),
            heard_until: Nanos(0),
            predecessor_until: Nanos(0),
            group_stops_at: None,
            settings,
        }
    }

    /// Takes one input; drain [`Election::poll`] afterwards.
    pub fn handle(&mut self, now: Nanos, input: Input) {
        let begins = self.started.replace(self.started.unwrap_or(now)).is_none();
        if begins {
            self.tell_founders();
        }
        if begins || self.hears(now) {
            self.led_at = now;
        }
        match input {
            Input::Glance(glance) if !self.keeps_old_positions() => self.glance = glance,
            Input::Glance(_) => {}
            Input::Tick => self.check_hint(now),
            Input::Core(fact) => self.on_core(now, fact),
            Input::Message(envelope) => self.on_message(now, envelope),
            Input::Refused(node) => self.forget(node),
            Input::Persisted => self.on_persisted(now),
            Input::Pulled(whole) => self.on_pulled(now, whole),
        }
        self.advance(now);
        self.speak(now);
    }

    /// The next thing to do, if there is one.
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to tick again.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        let phase = match &self.phase {
            Phase::Waiting { until } => *until,
            Phase::Looking(looking) => self.looking_deadline(looking),
            Phase::Standing(candidacy) => candidacy.deadline(),
            Phase::Following { since, .. } if self.is_electable() => self.loses_leader_at(*since),
            Phase::Leading(reign) => self.reign_deadline(reign),
            Phase::Following { .. }
            | Phase::Fencing(_)
            | Phase::Persisting { .. }
            | Phase::Pulling => Nanos(u64::MAX),
        };
        phase.min(self.announce_at).min(self.hint_deadline())
    }

    /// Members that answered lately, this node included.
    pub fn present(&self) -> impl Iterator<Item = NodeId> + '_ {
        let own = self.settings.node;
        self.settings
            .members
            .iter()
            .zip(&self.known)
            .filter(move |(member, known)| member.node == own || known.present)
            .map(|(member, _)| member.node)
    }

    /// The newest leadership that this node promised.
    #[must_use]
    pub fn promised(&self) -> Leadership {
        self.promised
    }

    /// What this node's word is worth.
    #[must_use]
    pub fn standing(&self) -> Standing {
        self.standing
    }

    /// Whether the core was told to lead, and has not lost its quorum since.
    #[must_use]
    pub fn leads(&self) -> bool {
        matches!(self.phase, Phase::Leading(_))
    }

    /// Whether this node leads, or heard its leader within the leader timeout. Crash hints do not affect the answer.
    #[must_use]
    pub fn hears(&self, now: Nanos) -> bool {
        self.backs_leader(now) || now < self.heard_until
    }

    /// A wait that is `default_ns` at the default leader timeout.
    fn wait_ns(&self, default_ns: u64) -> u64 {
        scaled_wait_ns(default_ns, self.settings.leader_timeout_ns)
    }

    /// Whether this node follows that one.
    #[must_use]
    pub fn is_led_by(&self, node: NodeId) -> bool {
        node != self.settings.node && self.leader() == Some(node)
    }

    /// The leader of `leadership`, while this node leads or follows in it.
    #[cfg(feature = "io")]
    pub(crate) fn leader_of(&self, leadership: Leadership) -> Option<NodeId> {
        self.leader().filter(|_| self.promised() == leadership)
    }

    fn leader(&self) -> Option<NodeId> {
        match &self.phase {
            Phase::Leading(_) => Some(self.settings.node),
            Phase::Following { target, .. } => Some(target.leader),
            _ => None,
        }
    }

    fn is_electable(&self) -> bool {
        let left = self.settings.left && self.standing != Standing::Clean;
        !left && self.settings.members[self.own].is_electable()
    }

    /// Whether it votes and counts. If not, it is an observer.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.settings.members[self.own].voter
    }

    /// It has been part of a founded group. An observer, which nobody admits, has since it was first called.
    fn is_founded(&self) -> bool {
        let followed = !self.is_voter() && self.promised != Leadership::default();
        self.standing != Standing::Stateless || followed
    }

    /// A follower looks for another leader when its own has been silent for so long: each node after another time.
    fn loses_leader_at(&self, since: Nanos) -> Nanos {
        let timeout = self.settings.leader_timeout_ns;
        let spread = timeout / 8;
        let nodes = self.settings.members.len() as u64;
        let jitter = spread * self.own as u64 / nodes + self.peek_random(spread / nodes);
        since.max(self.glance.heard).plus(timeout + jitter)
    }

    /// Moves on from phases that wait for a time or a condition.
    fn advance(&mut self, now: Nanos) {
        self.allow_memory();
        self.go_on_alone(now);
        match &self.phase {
            Phase::Waiting { until } if now >= *until => {
                if self.is_electable() {
                    self.look(now, Reason::WaitEnded);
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
                self.look(now, Reason::LeaderSilent);
            }
            Phase::Looking(_) => self.consider(now),
            Phase::Standing(_) => self.campaign(now),
            Phase::Leading(_) => self.reign(now),
            _ => {}
        }
    }

    fn on_core(&mut self, now: Nanos, fact: CoreToControl) {
        match fact {
            CoreToControl::Fenced { leadership, recency, .. } => {
                self.on_fenced(now, leadership, recency);
            }
            CoreToControl::LeadershipSeen { leadership, node } => {
                // A node without state waits to be called: only the call says whether it is one of the founders.
                // Data says nothing of who sends it: it counts from nodes that control has heard.
                let known = self.settings.index_of(node).is_some_and(|n| self.known[n].present);
                let same = leadership.generation == self.promised.generation;
                if known && self.is_founded() && same {
                    self.highest = self.highest.max(leadership);
                    self.called(now, Target { leadership, leader: node }, None);
                }
            }
            CoreToControl::Entered { leadership, leads, tail } => {
                self.entered(leadership, leads, tail);
            }
            CoreToControl::StateHash { sequence, hash } => {
                self.broadcast(Message::StateHash { sequence, hash });
                let comparison = self.hashes.hear(self.settings.node, sequence, hash);
                self.judge(comparison, sequence);
            }
            CoreToControl::Event(event) => {
                for event in Event::of_core(event).into_iter().flatten() {
                    self.event(event);
                }
                match event {
                    CoreEvent::Quorum { present: false } => self.lost_quorum(now),
                    CoreEvent::OutOfSegments { .. } => self.out_of_segments = true,
                    CoreEvent::SegmentsBack => self.out_of_segments = false,
                    // Final for its file: a new life writes what is not certain into new ones.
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
            CoreToControl::HandOver { to, behind } => self.on_hand_over(now, to, behind),
            CoreToControl::GroupStops { position, .. } => self.group_stops_at = Some(position),
            CoreToControl::Lane(_)
            | CoreToControl::Opened(_)
            | CoreToControl::Weighed(_)
            | CoreToControl::ServiceVersion { .. }
            | CoreToControl::ApplyStopped(_)
            | CoreToControl::Paused { .. }
            | CoreToControl::Resolved(_)
            | CoreToControl::Stopped { .. } => {} // of other machines
        }
    }

    /// The core accepts nothing older any more, and this is its log.
    fn on_fenced(&mut self, now: Nanos, leadership: Leadership, recency: Recency) {
        self.fenced = self.fenced.max(leadership);
        let Phase::Fencing(intent) = self.phase else { return };
        if intent.leadership() != leadership {
            return;
        }
        self.persist(now, intent, recency);
    }

    fn fence(&mut self, intent: Intent) {
        if self.is_busy() {
            return;
        }
        let leadership = intent.leadership();
        self.transition(Phase::Fencing(intent), Reason::FenceNeeded);
        self.outputs.push_back(Output::ToCore(ControlToCore::Fence(leadership)));
    }

    /// Makes durable what `intent` promises; `recency` is the core's log after the fence.
    fn persist(&mut self, now: Nanos, mut intent: Intent, recency: Recency) {
        let leadership = intent.leadership();
        let durability = self.settings.durability;
        let memory = |rung: Rung| rung == Rung::Memory;
        let clean = self.standing == Standing::Clean;
        let kept = (leadership == self.promised).then_some(self.vote).flatten();
        let mut promise = Promise {
            leadership,
            vote: kept,
            may_ack_memory: false,
            admitted: false,
            founding: false,
            readmitted: None,
            ahead: false,
        };
        match &mut intent {
            Intent::Vote { candidate, recency: theirs, granted, .. } => {
                *granted = rules::is_up_to_date(*theirs, self.own_log_for_vote(recency, *theirs));
                if *granted {
                    promise.vote = Some(*candidate);
                    // It will follow, most likely: one write for both.
                    promise.may_ack_memory = clean && memory(durability.follower);
                }
                self.assert_single_vote(&promise);
            }
            Intent::Stand { .. } => {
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
                let stays = clean && !self.leaves(leadership);
                promise.may_ack_memory = (stays || *founder) && memory(durability.follower);
            }
            Intent::Readmit { needed, .. } => {
                promise.readmitted = Some(*needed);
                promise.may_ack_memory = memory(durability.follower);
            }
            Intent::Pull { .. } => {}
        }
        if self.has(Mutant::AckMemoryUnrecorded) {
            promise.may_ack_memory = false;
        }
        self.transition(Phase::Persisting { intent, promise, recency }, Reason::WriteNeeded);
        if self.is_durable(&promise) {
            return self.on_persisted(now);
        }
        if self.has(Mutant::AnswerBeforeDurable) {
            self.on_persisted(now);
        }
        self.outputs.push_back(Output::Persist(promise));
    }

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
        self.promised = promise.leadership;
        self.may_ack_memory |= promise.may_ack_memory;
        if promise.admitted || promise.readmitted.is_some() {
            self.standing = Standing::Clean;
            self.outputs.push_back(Output::ToCore(ControlToCore::Admitted));
        }
        // What it heard of other generations while it was part of none is void from here on.
        if self.is_founded() && self.highest.generation != self.promised.generation {
            self.highest = self.promised;
        }
        self.highest = self.highest.max(self.promised);
        match intent {
            Intent::Vote { .. } => self.voted(now, &intent),
            Intent::Stand { leadership, transfer } => {
                self.stands(now, leadership, transfer, recency);
            }
            Intent::Win { leadership, founding } => self.wins(now, leadership, founding),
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
            Intent::Pull { from, recency } => {
                self.transition(Phase::Pulling, Reason::Persisted);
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
            self.say_following(target);
        }
    }

    fn say_following(&mut self, target: Target) {
        let instance = self.settings.instance;
        self.send(target.leader, target.leadership, Message::Following { instance });
    }

    /// A leader calls: fence, persist, follow. Called again for the leadership already entered, confirm.
    fn called(&mut self, now: Nanos, target: Target, founder: Option<crate::types::Incarnation>) {
        if target.leader == self.settings.node {
            return;
        }
        if target.leadership < self.current() {
            // It does not know yet that a newer term was promised here.
            self.announce_to(target.leader);
            return;
        }
        match &self.phase {
            _ if self.is_busy() => return,
            Phase::Following { target: own, .. } if own.leadership == target.leadership => {
                if own.leader == target.leader {
                    self.say_following(target);
                }
                return;
            }
            Phase::Leading(reign) if target.leadership == reign.leadership() => return,
            _ => {}
        }
        let founder = founder == Some(self.settings.incarnation) && !self.is_founded();
        let intent = Intent::Follow { target, founder };
        if self.fenced < target.leadership {
            return self.fence(intent);
        }
        let clean = self.standing == Standing::Clean;
        let memory = self.settings.durability.follower == Rung::Memory;
        if self.promised < target.leadership || founder || (clean && memory && !self.may_ack_memory)
        {
            return self.persist(now, intent, Recency::default());
        }
        self.follows(now, target);
    }

    /// Hands the role to the core.
    fn follows(&mut self, now: Nanos, target: Target) {
        let Target { leadership, leader } = target;
        self.may_ack(self.settings.durability.follower);
        self.outputs.push_back(Output::ToCore(ControlToCore::Follow { leadership, leader }));
        self.transition(Phase::Following { target, since: now }, Reason::LeaderAccepted);
        self.hint = None;
        self.announce_at = Nanos(0);
        if let Some(to) = self.handing.take() {
            self.event(if to == leader {
                Event::Transferred { to }
            } else {
                Event::TransferFailed { to, why: TransferFailure::AnotherLeads { node: leader } }
            });
        }
    }

    fn on_message(&mut self, now: Nanos, envelope: Envelope) {
        let Envelope { from, leadership, message } = envelope;
        self.weigh_against_hint(now, from, message);
        let Some(index) = self.settings.index_of(from) else {
            return self.on_stranger(now, envelope);
        };
        if index == self.own {
            return; // listing oneself is fine
        }
        if let Some(why) = self.misfit(leadership, message) {
            if !core::mem::replace(&mut self.known[index].intruder_told, true) {
                self.event(Event::Intruder { node: from, why });
            }
            return self.overtaken(now, envelope);
        }
        let known = &mut self.known[index];
        known.heard = Some(now);
        if !core::mem::replace(&mut known.present, true) {
            self.event(Event::Joined { node: from });
        }
        if !self.is_founded() || leadership.generation == self.promised.generation {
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
                self.called(now, Target { leadership, leader: from }, founder);
            }
            Message::Following { instance } => {
                // What another life of its process said comes late, or before the word that it lives: it is called again.
                let known = &mut self.known[index];
                if known.instance == 0 || known.instance == instance {
                    (known.following, known.instance) = (Some(leadership), instance);
                }
            }
            Message::StateHash { sequence, hash } => {
                let comparison = self.hashes.hear(from, sequence, hash);
                self.judge(comparison, sequence);
            }
            Message::Canvass { round } => self.canvassed(now, index, round),
            Message::Opinion(opinion) => self.on_opinion(index, opinion),
            // Without state a node cannot tell whether an earlier life of it was asked, founded the group, and was wiped.
            Message::VoteRequest { asked, .. }
                if !self.is_founded() && asked != self.settings.instance => {}
            Message::VoteRequest { recency, instance, transfer, .. } => {
                let candidate = from;
                let intent =
                    Intent::Vote { candidate, leadership, recency, instance, granted: false };
                self.on_vote_request(now, intent, transfer);
            }
            Message::Vote { granted, instance, standing, incarnation, least } => {
                let ballot = granted.then_some(vote::Ballot { standing, incarnation });
                self.on_vote(now, index, leadership, instance, (ballot, least));
            }
            Message::Founded => self.on_founded(now, Target { leadership, leader: from }),
            Message::Stand => self.on_stand(now, from, leadership),
            Message::Reserve { term, candidate } => {
                let by = Target { leadership, leader: from };
                self.on_reserve(by, Leadership { term, ..leadership }, candidate);
            }
            Message::Reserved { term } => {
                self.on_reserved(now, index, leadership, Leadership { term, ..leadership });
            }
            Message::Gone { .. } => {} // its own list says so, or will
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

    /// Only with a rule taken out: while a vote waits for its fence, what was known before it stands.
    fn keeps_old_positions(&self) -> bool {
        self.has(Mutant::VoteOnOldPositions)
            && matches!(self.phase, Phase::Fencing(Intent::Vote { .. }))
    }

    fn has(&self, mutant: Mutant) -> bool {
        self.settings.mutants.has(mutant)
    }

    /// A term above everything that anybody spoke of.
    fn next_leadership(&self) -> Leadership {
        let base = self.highest.max(self.promised);
        // Nodes without state may have logs (of a backup, say). What they found is above all that a log holds: of the
        // generation that they know of, others may live who went on after it. Terms never go down in a log.
        let log = self.glance.recency.last;
        let term = Term(base.term.0.max(log.term.0).saturating_add(1)); // no datagram brings the last one
        if base.generation.counter == 0 || (!self.is_founded() && base.generation <= log.generation)
        {
            let random = self.settings.generation_random;
            return Leadership { generation: next_generation(log.generation, random), term };
        }
        Leadership { term, ..base }
    }

    /// A number below `below`, the same until [`Election::draw`] is called. 0 when `below` is 0.
    fn peek_random(&self, below: u64) -> u64 {
        let mut state = self.random;
        crate::types::split_mix(&mut state).checked_rem(below).unwrap_or(0)
    }

    /// A new number below `below`.
    fn draw(&mut self, below: u64) -> u64 {
        crate::types::split_mix(&mut self.random);
        self.peek_random(below)
    }
}
