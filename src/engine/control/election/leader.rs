//! The leader's side: announcing itself, readmitting voters, transferring leadership and stepping down.

use super::members::PeerState;
use super::transfer::Transfer;
use super::vote::longest_candidacy_ns;
use super::{Election, Intent, LEADER_ANNOUNCE_NS, Mutant, Output, Phase, Reason, Target};
use crate::event::{Event, TransferFailure};
use crate::message::{Message, VoterStatus};
use crate::monitor::disk::DiskState;
use quorate_base::link::ControlToCore;
use quorate_base::types::{Incarnation, Leadership, Nanos, NodeId, Position, Term};

/// After it sees a newer term, a leader waits the leader timeout divided by this before it campaigns
/// again. If that term has a leader, its announcement arrives by then.
const RENEW_PARTS: u64 = 3;

/// The state of a leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct LeaderState {
    leadership: Leadership,
    founding: bool,
    /// When a peer first reported a newer term.
    newer: Option<Nanos>,
    pub(super) hand_over: Option<Transfer>,
}

impl LeaderState {
    pub(super) fn leadership(&self) -> Leadership {
        self.leadership
    }
}

/// Why a leadership transfer was refused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransferRefusal {
    /// This node is not the leader.
    #[error("this node does not lead")]
    NotLeading,
    /// The target is the leader.
    #[error("node {node} is already the leader")]
    Itself {
        /// The target.
        node: NodeId,
    },
    /// The target is not on the member list.
    #[error("node {node} is not a member")]
    Unknown {
        /// The target.
        node: NodeId,
    },
    /// The target is an observer.
    #[error("node {node} is an observer and cannot become leader; promote it first")]
    Observer {
        /// The target.
        node: NodeId,
    },
    /// The target has priority 0.
    #[error("node {node} has priority 0 and cannot become leader; raise its priority first")]
    NeverLeads {
        /// The target.
        node: NodeId,
    },
    /// The target is not following this leader.
    #[error("node {node} is not following this leader; check that it is running and reachable")]
    NotFollowing {
        /// The target.
        node: NodeId,
    },
    /// Another transfer is in progress.
    #[error("a leadership transfer to node {to} is in progress")]
    Busy {
        /// Its target.
        to: NodeId,
    },
    /// No follower can become leader.
    #[error("no follower can become leader now")]
    NobodyElse,
}

impl Election {
    /// Becomes leader. The election is won and the hard state is durable.
    pub(super) fn become_leader(&mut self, now: Nanos, leadership: Leadership, founding: bool) {
        if founding {
            let generation = leadership.generation;
            self.event(Event::Founded { generation });
            self.bootstrapped_in = Some(leadership);
        }
        for known in &mut self.known {
            *known = PeerState {
                following: None,
                readmit: None,
                reserved: Leadership::default(),
                missed_transfer: false,
                founder: known.founder.filter(|_| founding),
                ..*known
            };
        }
        self.last_led = Some(leadership);
        self.may_ack(self.settings.durability.leader);
        self.outputs.push_back(Output::ToCore(ControlToCore::Lead(leadership)));
        let leader_state = LeaderState { leadership, founding, newer: None, hand_over: None };
        self.transition(Phase::Leading(leader_state), Reason::Elected);
        self.transfer_target = None;
        self.announce_at = Nanos(0);
        self.leader_announce_at = now;
        self.announce_leader(now);
    }

    /// Runs the leader's timers.
    pub(super) fn tick_leader(&mut self, now: Nanos) {
        if self.is_suspended() {
            self.outputs.push_back(Output::ToCore(ControlToCore::GiveUp));
            return self.lost_quorum(now);
        }
        self.fail_back(now);
        let electable = self.is_electable();
        let relief = self.has_disk_problem() && now >= self.disk_transfer_at;
        let is_stalled = relief && self.disk == DiskState::Stalled;
        let wait_ns = self.settings.leader_timeout_ns / RENEW_PARTS;
        let Phase::Leading(leader_state) = &mut self.phase else { return };
        let leadership = leader_state.leadership;
        if self.highest > leadership {
            leader_state.newer.get_or_insert(now);
        }
        let rested = leader_state.newer.is_some_and(|at| now >= at.plus(wait_ns));
        match leader_state.hand_over {
            // The wait for a successor must not delay a new campaign, or the escape from a stalled disk.
            Some(hand_over)
                if now >= hand_over.until
                    || (hand_over.awaits_target() && (rested || is_stalled)) =>
            {
                leader_state.hand_over = None;
                self.abandon_transfer(hand_over);
            }
            Some(_) => self.advance_transfer(now),
            None if rested && electable && !self.ending => return self.renew(now, leadership),
            None if relief => self.transfer_for_disk(now),
            _ => {}
        }
        self.announce_leader(now);
    }

    /// A peer has a newer term and will not follow this one, so the leader campaigns above it. If no quorum
    /// remains in this term, it steps down instead. Voters that only reserved a vote count as remaining.
    fn renew(&mut self, now: Nanos, leadership: Leadership) {
        let left = self.settings.members.iter().zip(&self.known).filter(|(member, known)| {
            member.voter && (known.promised <= leadership || known.promised == known.reserved)
        });
        if left.count() < self.settings.quorum() {
            // Voters that only reserved a vote may still follow the core. It must stop, or they would never elect again.
            let next = Leadership { term: Term(leadership.term.0.saturating_add(1)), ..leadership };
            self.outputs.push_back(Output::ToCore(ControlToCore::Fence(next)));
            return self.lost_quorum(now);
        }
        let next = self.next_leadership();
        self.start_campaign(next, false);
    }

    /// The time in which a member that does not follow gets two announcements from a leader.
    pub(crate) fn announcements_ns(&self) -> u64 {
        self.wait_ns(LEADER_ANNOUNCE_NS) * 5 / 2
    }

    /// Announces this leader to members that do not follow it, and resends readmissions.
    fn announce_leader(&mut self, now: Nanos) {
        if now < self.leader_announce_at {
            return;
        }
        self.leader_announce_at = now.plus(self.wait_ns(LEADER_ANNOUNCE_NS));
        let Phase::Leading(LeaderState { leadership, founding, .. }) = self.phase else { return };
        for index in 0..self.known.len() {
            let node = self.settings.members[index].node;
            if index == self.own {
                continue;
            }
            self.announce_leader_to(index, leadership, founding);
            let known = self.known[index];
            if let Some((incarnation, needed)) = known.readmit {
                self.send(node, leadership, Message::Readmit { incarnation, needed });
            }
        }
    }

    fn announce_leader_to(&mut self, index: usize, leadership: Leadership, founding: bool) {
        let known = self.known[index];
        let node = self.settings.members[index].node;
        if known.following != Some(leadership) || self.covers(node) {
            let founder = known.founder.filter(|_| founding);
            self.send(node, leadership, self.leader_announcement(node, founder));
        }
    }

    /// A vote arrived after the election was won. The voter ignored announcements while it wrote that vote,
    /// so announce again now. Its clients then need not wait for the next interval.
    pub(super) fn announce_leader_to_voter(&mut self, voter: usize, of: Leadership) {
        if let Phase::Leading(LeaderState { leadership, founding, .. }) = self.phase
            && of == leadership
        {
            self.announce_leader_to(voter, leadership, founding);
        }
    }

    pub(super) fn leader_deadline(&self, leader_state: &LeaderState) -> Nanos {
        let calls = self.known.iter().enumerate().any(|(index, known)| {
            index != self.own
                && (known.following != Some(leader_state.leadership) || known.readmit.is_some())
        });
        let mut next = if calls { self.leader_announce_at } else { Nanos(u64::MAX) };
        if let Some(hand_over) = leader_state.hand_over {
            next = next.min(hand_over.deadline());
        }
        if let (Some(at), None, false) = (leader_state.newer, leader_state.hand_over, self.ending) {
            next = next.min(at.plus(self.settings.leader_timeout_ns / RENEW_PARTS));
        }
        if leader_state.hand_over.is_none() && self.has_disk_problem() {
            next = next.min(self.disk_transfer_at);
        }
        if leader_state.hand_over.is_none() {
            next = next.min(self.failback.due());
        }
        next
    }

    /// The core has lost its quorum and stopped serving. This leadership is over.
    pub(super) fn lost_quorum(&mut self, now: Nanos) {
        if !matches!(self.phase, Phase::Leading(_)) {
            return;
        }
        self.fail_transfer(TransferFailure::LostQuorum);
        // Let the nodes that are still connected campaign first.
        let half_ns = self.settings.leader_timeout_ns / 2;
        self.not_before = now.plus(half_ns + self.draw(half_ns));
        self.start_pre_vote(now, Reason::SteppedDown);
    }

    pub(super) fn fail_transfer(&mut self, why: TransferFailure) {
        if let Some(to) = self.transfer_target.take() {
            self.event(Event::TransferFailed { to, why });
        }
    }

    /// The core reports that `node` meets the conditions for readmission.
    pub(super) fn readmits(&mut self, node: NodeId, incarnation: Incarnation, needed: Position) {
        if let Phase::Leading(_) = self.phase
            && let Some(index) = self.settings.index_of(node)
        {
            self.known[index].readmit = Some((incarnation, needed));
            self.leader_announce_at = Nanos(0);
        }
    }

    /// Handles a readmission. It counts only from the current leader and for this incarnation.
    pub(super) fn on_readmit(
        &mut self,
        now: Nanos,
        by: Target,
        incarnation: Incarnation,
        needed: Position,
    ) {
        if self.voter_status == VoterStatus::Clean {
            return self.announce_to(by.leader); // the leader resends until it sees the new status
        }
        if self.may_have_open_vote(now) {
            return; // the leader resends
        }
        let is_this_incarnation = incarnation == self.settings.incarnation;
        let any = self.has(Mutant::ReadmitAnyLife);
        match self.phase {
            Phase::Following { target, since } if any || (target == by && is_this_incarnation) => {
                let intent = Intent::Readmit { target, since, needed };
                self.persist(now, intent, self.core_status.recency);
            }
            _ => {}
        }
    }

    /// Whether a candidate may still count a vote that this node cast before it lost its disk. Once
    /// readmitted, the node could vote again in that term. With fewer than five voters, no leader can
    /// readmit it without that candidate.
    fn may_have_open_vote(&self, now: Nanos) -> bool {
        let longest_ns = longest_candidacy_ns(self.settings.leader_timeout_ns);
        self.voter_status == VoterStatus::Stateless
            && self.is_voter()
            && self.settings.voters() >= self.settings.quorum() + 2
            && self.started.is_none_or(|started| now.since(started) < longest_ns)
    }

    /// Sets whether the cluster is being stopped. The leader then does not campaign again, because the other
    /// voters may have exited.
    pub fn ends_group(&mut self, ending: bool) {
        self.ending = ending;
    }

    /// The leader timeout, ns.
    #[must_use]
    pub fn leader_timeout_ns(&self) -> u64 {
        self.settings.leader_timeout_ns
    }

    /// The target of the leadership transfer in progress.
    #[must_use]
    pub fn handing(&self) -> Option<NodeId> {
        self.transfer_target
    }

    /// Starts a leadership transfer to `to`. An event reports the result.
    ///
    /// # Errors
    /// [`TransferRefusal`]: nothing has changed.
    pub fn transfer(&mut self, now: Nanos, to: NodeId) -> Result<(), TransferRefusal> {
        let Phase::Leading(leader_state) = &mut self.phase else {
            return Err(TransferRefusal::NotLeading);
        };
        if let Some(hand_over) = leader_state.hand_over {
            return Err(TransferRefusal::Busy { to: hand_over.target(&self.settings) });
        }
        let index = self.settings.index_of(to).ok_or(TransferRefusal::Unknown { node: to })?;
        let member = self.settings.members[index];
        if index == self.own {
            return Err(TransferRefusal::Itself { node: to });
        }
        if !member.voter {
            return Err(TransferRefusal::Observer { node: to });
        }
        if member.priority == 0 {
            return Err(TransferRefusal::NeverLeads { node: to });
        }
        if self.known[index].following != Some(leader_state.leadership)
            || !self.known[index].present
        {
            return Err(TransferRefusal::NotFollowing { node: to });
        }
        self.transfer_target = Some(to);
        self.event(Event::TransferRequested { to });
        self.start_transfer(now, index);
        Ok(())
    }

    /// Starts a leadership transfer to the best follower, and returns that node.
    ///
    /// # Errors
    /// [`TransferRefusal`]: nothing has changed.
    pub fn step_down(&mut self, now: Nanos) -> Result<NodeId, TransferRefusal> {
        if !matches!(self.phase, Phase::Leading(_)) {
            return Err(TransferRefusal::NotLeading);
        }
        let to = self.successor().ok_or(TransferRefusal::NobodyElse)?;
        self.transfer(now, to).map(|()| to)
    }

    /// The core's result for a transfer: commands are stopped and `to` has the whole log, or it lags by `behind` bytes.
    pub(super) fn on_transfer_progress(&mut self, now: Nanos, to: NodeId, behind: Option<u64>) {
        let Phase::Leading(leader_state) = &mut self.phase else { return };
        let Some(hand_over) = &mut leader_state.hand_over else { return };
        if hand_over.target(&self.settings) != to {
            return;
        }
        if let Some(bytes) = behind {
            leader_state.hand_over = None;
            self.fail_transfer(TransferFailure::Behind { bytes });
        } else {
            hand_over.is_ready(now);
        }
    }

    /// If this node won the bootstrap election, tells all members. Its voters are founders even if its
    /// announcement as leader never reached them.
    pub(super) fn notify_bootstrap_voters(&mut self) {
        let Some(leadership) = self.bootstrapped_in else { return };
        for index in 0..self.settings.members.len() {
            if index != self.own {
                self.send(self.settings.members[index].node, leadership, Message::Founded);
            }
        }
    }

    /// The winner of a bootstrap election reports. This node becomes clean if it remembers voting for that
    /// winner: durably, or in this process before it moved to a newer term. A wiped node remembers neither.
    pub(super) fn on_founded(&mut self, now: Nanos, by: Target) {
        let last = self.current_term == by.leadership && self.vote == Some(by.leader);
        let voted = last || self.given.contains(&(by.leadership, by.leader));
        if !self.is_founded() && voted && !self.is_busy() {
            let intent = Intent::Found { leadership: self.current_term };
            self.persist(now, intent, self.core_status.recency);
        }
    }

    /// The member list has changed.
    pub(super) fn on_members_changed(&mut self, now: Nanos) {
        match &self.phase {
            // Restart whatever uses member indices. A node that could not campaign may now be able to.
            Phase::PreCandidate(_)
            | Phase::Candidate(_)
            | Phase::Waiting { until: Nanos(u64::MAX) } => {
                self.transition(Phase::Waiting { until: now }, Reason::MembersChanged);
            }
            Phase::Leading(LeaderState { hand_over: Some(_), .. }) => {
                if let Phase::Leading(leader_state) = &mut self.phase {
                    leader_state.hand_over = None;
                }
                self.fail_transfer(TransferFailure::TooSlow);
                self.outputs.push_back(Output::ToCore(ControlToCore::KeepLead));
            }
            _ => {}
        }
    }
}
