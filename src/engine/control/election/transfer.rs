//! Leadership transfer (Raft thesis §3.10) with vote reservations, which take the disk writes out of the pause.
//!
//! The old leader first waits until the target is current, which costs neither a pause nor a term.
//! While it still serves, each voter makes the next term and a vote for the target durable.
//! Then the core stops accepting commands, and the target catches up and campaigns. Each voter treats it
//! like any candidate: it fences its core, compares logs and answers. Only the write is already done.
//!
//! If the transfer fails, the old leader continues with its followers. The reserved term is used up: a
//! node that restarts reports it as its current term, and the leader then campaigns above it.
//!
//! # Invariants
//!
//! * A reservation forbids a vote for any other node in that term.
//! * A reservation is not a vote. It is granted only after a fence and a log comparison.

use super::successor::PATIENCE_NS;
use super::{Election, ElectionSettings, Intent, Output, Phase, Target};
use crate::event::TransferFailure;
use crate::message::{Message, VoterStatus};
use quorate_base::link::{ControlToCore, DurabilityLevel, HardState};
use quorate_base::types::{Leadership, Nanos, NodeId};

/// Interval between resends during a transfer, ns.
const RESEND_NS: u64 = 10 * Nanos::MILLISECOND;
/// The leader waits the leader timeout divided by this for all reservations. After that a quorum suffices.
const ALL_RESERVED_PARTS: u64 = 3;

/// A leadership transfer in progress.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Transfer {
    to: usize,
    /// The leadership that the target is to win.
    next: Leadership,
    step: Step,
    /// When the current step's request is resent.
    ask_at: Nanos,
    pub(super) until: Nanos,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Step {
    /// The target catches up while the leader serves.
    Awaiting { since: Nanos },
    /// Voters reserve their votes. Until `all_until`, the leader waits for all that follow it.
    Reserving { all_until: Nanos },
    /// The core stops accepting commands, and the target catches up.
    Stopping,
    /// The target has the whole log and is told to campaign.
    Campaigning,
}

/// A vote reservation that is being written.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Reservation {
    promise: HardState,
    /// The leader that requested it.
    by: Target,
}

impl Transfer {
    pub(super) fn target(&self, settings: &ElectionSettings) -> NodeId {
        settings.members[self.to].node
    }

    pub(super) fn awaits_target(&self) -> bool {
        matches!(self.step, Step::Awaiting { .. })
    }

    pub(super) fn deadline(&self) -> Nanos {
        match self.step {
            Step::Reserving { all_until } => self.ask_at.min(all_until).min(self.until),
            Step::Stopping => self.until,
            Step::Awaiting { .. } | Step::Campaigning => self.ask_at.min(self.until),
        }
    }

    /// Moves to the last step: the core has stopped commands, and the target has the whole log.
    pub(super) fn is_ready(&mut self, now: Nanos) {
        (self.step, self.ask_at) = (Step::Campaigning, now);
    }

    #[cfg(any(test, feature = "sim"))]
    pub(super) fn fold(&mut self) {
        let never = Nanos(u64::MAX);
        (self.ask_at, self.until) = (never, never);
        if let Step::Reserving { all_until } = &mut self.step {
            *all_until = never;
        }
    }
}

impl Election {
    /// The leadership in which this node leads or follows. After a reservation it is older than `current_term`.
    pub(crate) fn role(&self) -> Option<Leadership> {
        match &self.phase {
            Phase::Leading(leader_state) => Some(leader_state.leadership()),
            Phase::Following { target, .. } => Some(target.leadership),
            _ => None,
        }
    }

    /// The leadership of this node's role or, without a role, its current term.
    pub(super) fn current(&self) -> Leadership {
        self.role().unwrap_or(self.current_term)
    }

    /// Whether a fence or a write of the hard state is in progress. No other may start meanwhile.
    pub(super) fn is_busy(&self) -> bool {
        self.reserving.is_some()
            || self.allowing
            || matches!(self.phase, Phase::Fencing(_) | Phase::Persisting { .. })
    }

    /// Whether the stored hard state already covers `promise`, as it does after a reservation.
    pub(super) fn is_durable(&self, promise: &HardState) -> bool {
        let HardState { leadership, vote, may_ack_memory, admitted, readmitted, .. } = *promise;
        (leadership, vote) == (self.current_term, self.vote)
            && (self.may_ack_memory || !may_ack_memory)
            && !admitted
            && !promise.copies
            && readmitted.is_none()
    }

    /// Adopts the vote that has become durable.
    pub(super) fn takes_vote(&mut self, intent: &Intent, promise: &HardState) {
        let same = promise.leadership == self.current_term;
        let decided = match intent {
            Intent::Vote { granted, .. } => *granted,
            Intent::Campaign { .. } => true,
            _ => self.decided && same,
        };
        if !self.forgets_reserved_vote(same) {
            (self.vote, self.decided) = (promise.vote, decided);
        }
    }

    /// Starts a transfer to the member at index `to`.
    pub(super) fn start_transfer(&mut self, now: Nanos, to: usize) {
        self.enter_step(now, to, Step::Awaiting { since: now }, PATIENCE_NS);
    }

    /// Begins a step that precedes the reservations, so that the term can still be chosen.
    fn enter_step(&mut self, now: Nanos, to: usize, step: Step, timeout_ns: u64) {
        let next = self.next_leadership();
        if let Phase::Leading(leader_state) = &mut self.phase {
            let until = now.plus(timeout_ns);
            leader_state.hand_over = Some(Transfer { to, next, step, ask_at: now, until });
        }
        self.advance_transfer(now);
    }

    /// Reports a transfer whose time is up, and has the core accept commands again.
    pub(super) fn abandon_transfer(&mut self, hand_over: Transfer) {
        let known = &mut self.known[hand_over.to];
        let bytes = known.lag.bytes;
        if !hand_over.awaits_target() {
            known.missed_transfer = true;
            self.outputs.push_back(Output::ToCore(ControlToCore::KeepLead));
        }
        let lags = hand_over.awaits_target() && bytes > 0;
        self.fail_transfer(if lags {
            TransferFailure::Behind { bytes }
        } else {
            TransferFailure::TooSlow
        });
    }

    /// Resends the current step's request, and moves on when the step is complete.
    pub(super) fn advance_transfer(&mut self, now: Nanos) {
        let Phase::Leading(leader_state) = &mut self.phase else { return };
        let leadership = leader_state.leadership();
        let Some(hand_over) = &mut leader_state.hand_over else { return };
        let due = now >= hand_over.ask_at;
        if due {
            hand_over.ask_at = now.plus(RESEND_NS);
        }
        let hand_over = *hand_over;
        let to = hand_over.target(&self.settings);
        match hand_over.step {
            Step::Awaiting { since } => {
                if self.is_ready_to_lead(hand_over.to, now.since(since)) {
                    let timeout_ns = self.settings.leader_timeout_ns;
                    let all_until = now.plus(timeout_ns / ALL_RESERVED_PARTS);
                    self.enter_step(now, hand_over.to, Step::Reserving { all_until }, timeout_ns);
                }
            }
            Step::Reserving { all_until } => {
                if due {
                    self.request_reservations(leadership, hand_over);
                }
                if self.votes_are_reserved(hand_over, now >= all_until) {
                    let until = now.plus(self.settings.leader_timeout_ns);
                    if let Phase::Leading(leader_state) = &mut self.phase {
                        leader_state.hand_over =
                            Some(Transfer { step: Step::Stopping, until, ..hand_over });
                    }
                    self.outputs.push_back(Output::ToCore(ControlToCore::HandOver { to }));
                }
            }
            Step::Campaigning if due => self.send(to, leadership, Message::Stand),
            Step::Stopping | Step::Campaigning => {}
        }
    }

    /// The core pauses commands only after up to `wait_ns`, so the transfer's timeout starts then.
    pub(super) fn postpone_transfer(&mut self, now: Nanos, wait_ns: u64) {
        if let Phase::Leading(leader_state) = &mut self.phase
            && let Some(hand_over) = &mut leader_state.hand_over
        {
            hand_over.until = now.plus(wait_ns + self.settings.leader_timeout_ns);
        }
    }

    /// Requests the reservations. The peers come first, because this node's own write blocks its thread.
    fn request_reservations(&mut self, leadership: Leadership, hand_over: Transfer) {
        let Transfer { next, .. } = hand_over;
        let candidate = hand_over.target(&self.settings);
        for index in 0..self.known.len() {
            let member = self.settings.members[index];
            if index != self.own && member.voter && self.known[index].reserved != next {
                let message = Message::Reserve { term: next.term, candidate };
                self.send(member.node, leadership, message);
            }
        }
        let by = Target { leadership, leader: self.settings.node };
        self.reserve(by, next, candidate);
    }

    /// Whether the target, this node and a quorum have reserved their votes. Unless `enough` is set, every
    /// voter that follows must have done so too.
    fn votes_are_reserved(&self, hand_over: Transfer, enough: bool) -> bool {
        let Transfer { to, next, .. } = hand_over;
        let kept = |index: usize| {
            if index == self.own {
                self.current_term >= next
            } else {
                self.known[index].reserved == next
            }
        };
        let voters = || (0..self.known.len()).filter(|&index| self.settings.members[index].voter);
        let follows = |index: &usize| self.known[*index].following == self.role();
        kept(self.own)
            && kept(to)
            && voters().filter(|&index| kept(index)).count() >= self.settings.quorum()
            && (enough || voters().filter(follows).all(kept))
    }

    /// Writes a reservation for `candidate` in `next`. The node keeps its role.
    fn reserve(&mut self, by: Target, next: Leadership, candidate: NodeId) {
        if self.is_busy() || next <= self.current_term {
            return;
        }
        let durability = self.settings.durability;
        let leads = candidate == self.settings.node;
        let level = if leads { durability.leader } else { durability.follower };
        let promise = HardState {
            leadership: next,
            vote: Some(candidate),
            may_ack_memory: level == DurabilityLevel::Memory,
            admitted: false,
            founding: false,
            readmitted: None,
            copies: false,
            ahead: true,
        };
        self.reserving = Some(Reservation { promise, by });
        self.outputs.push_back(Output::Persist(promise));
    }

    /// Handles a reservation request. Only a clean voter accepts one, and only from its leader.
    pub(super) fn on_reserve(&mut self, by: Target, next: Leadership, candidate: NodeId) {
        let follows = matches!(self.phase, Phase::Following { target, .. } if target == by);
        let members = &self.settings.members;
        let leads = |index: usize| members[index].is_electable();
        let may_lead = self.settings.index_of(candidate).is_some_and(leads);
        if !follows
            || !may_lead
            || !members[self.own].voter
            || self.voter_status != VoterStatus::Clean
        {
            return;
        }
        self.highest = self.highest.max(next);
        if (next, Some(candidate)) == (self.current_term, self.vote) {
            return self.send(by.leader, by.leadership, Message::Reserved { term: next.term });
        }
        self.reserve(by, next, candidate);
    }

    /// The reservation is durable.
    pub(super) fn reserved(&mut self, now: Nanos, reservation: &Reservation) {
        let Reservation { promise, by } = *reservation;
        (self.current_term, self.vote, self.decided) = (promise.leadership, promise.vote, false);
        self.may_ack_memory |= promise.may_ack_memory;
        if self.role() != Some(by.leadership) {
            return; // the role ended meanwhile
        }
        if by.leader == self.settings.node {
            self.advance_transfer(now);
        } else {
            let term = promise.leadership.term;
            self.send(by.leader, by.leadership, Message::Reserved { term });
        }
    }

    /// A follower confirms its reservation.
    pub(super) fn on_reserved(
        &mut self,
        now: Nanos,
        from: usize,
        of: Leadership,
        next: Leadership,
    ) {
        if self.role() == Some(of) {
            self.known[from].reserved = self.known[from].reserved.max(next);
            self.advance_transfer(now);
        }
    }

    /// The leader asks this node to campaign now. It uses its reserved term, unless it has seen a newer one.
    pub(super) fn on_campaign_request(&mut self, now: Nanos, from: NodeId, leadership: Leadership) {
        let by = Target { leadership, leader: from };
        let follows = matches!(self.phase, Phase::Following { target, .. } if target == by);
        if follows && self.is_electable() && self.voter_status == VoterStatus::Clean {
            let kept = self.current_term > leadership
                && self.current_term >= self.highest
                && self.vote == Some(self.settings.node);
            let leadership = if kept { self.current_term } else { self.next_leadership() };
            self.fence(Intent::Campaign { leadership, transfer: true });
            self.advance(now);
        }
    }
}
