//! Leadership transfer (Raft thesis §3.10) with vote reservations, which take the disk writes out of the pause.
//!
//! While the old leader still serves, each voter makes the next term and a vote for the target durable.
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

use super::{Election, ElectionSettings, Intent, Mutant, Output, Phase, Target};
use crate::control::message::{Message, Standing};
use crate::link::{ControlToCore, Promise, Rung};
use crate::types::{Leadership, Nanos, NodeId};

/// Interval between resends during a transfer, ns.
const ASK_AGAIN_NS: u64 = 10 * Nanos::MILLISECOND;
/// The leader waits the leader timeout divided by this for all reservations. After that a quorum suffices.
const ALL_KEPT_PARTS: u64 = 3;

/// A leadership transfer in progress.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct HandOver {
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
    /// Voters reserve their votes. Until `all_until`, the leader waits for all that follow it.
    Keeping { all_until: Nanos },
    /// The core stops accepting commands, and the target catches up.
    Stopping,
    /// The target has the whole log and is told to campaign.
    Standing,
}

/// A vote reservation that is being written.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Reservation {
    promise: Promise,
    /// The leader that requested it.
    by: Target,
}

impl HandOver {
    pub(super) fn target(&self, settings: &ElectionSettings) -> NodeId {
        settings.members[self.to].node
    }

    pub(super) fn deadline(&self) -> Nanos {
        match self.step {
            Step::Keeping { all_until } => self.ask_at.min(all_until).min(self.until),
            Step::Stopping => self.until,
            Step::Standing => self.ask_at.min(self.until),
        }
    }

    /// Moves to the last step: the core has stopped commands, and the target has the whole log.
    pub(super) fn is_ready(&mut self, now: Nanos) {
        (self.step, self.ask_at) = (Step::Standing, now);
    }

    #[cfg(any(test, feature = "sim"))]
    pub(super) fn fold(&mut self) {
        let never = Nanos(u64::MAX);
        (self.ask_at, self.until) = (never, never);
        if let Step::Keeping { all_until } = &mut self.step {
            *all_until = never;
        }
    }
}

impl Election {
    /// The leadership in which this node leads or follows. After a reservation it is older than `promised`.
    pub(super) fn role(&self) -> Option<Leadership> {
        match &self.phase {
            Phase::Leading(reign) => Some(reign.leadership()),
            Phase::Following { target, .. } => Some(target.leadership),
            _ => None,
        }
    }

    /// The leadership of this node's role or, without a role, its current term.
    pub(super) fn current(&self) -> Leadership {
        self.role().unwrap_or(self.promised)
    }

    /// Whether a fence or a write of the hard state is in progress. No other may start meanwhile.
    pub(super) fn is_busy(&self) -> bool {
        self.reserving.is_some()
            || self.allowing
            || matches!(self.phase, Phase::Fencing(_) | Phase::Persisting { .. })
    }

    /// Whether the stored hard state already covers `promise`, as it does after a reservation.
    pub(super) fn is_durable(&self, promise: &Promise) -> bool {
        let Promise { leadership, vote, may_ack_memory, admitted, readmitted, .. } = *promise;
        (leadership, vote) == (self.promised, self.vote)
            && (self.may_ack_memory || !may_ack_memory)
            && !admitted
            && readmitted.is_none()
    }

    /// Adopts the vote that has become durable.
    pub(super) fn takes_vote(&mut self, intent: &Intent, promise: &Promise) {
        let same = promise.leadership == self.promised;
        let decided = match intent {
            Intent::Vote { granted, .. } => *granted,
            Intent::Stand { .. } => true,
            _ => self.decided && same,
        };
        // The planted bug grants a reserved vote to another node and does not record that.
        let kept = same && !self.decided && self.vote.is_some();
        if !(kept && self.has(Mutant::ReservedVoteTwice)) {
            (self.vote, self.decided) = (promise.vote, decided);
        }
    }

    /// Starts a transfer to the member at index `to`, by requesting reservations for the next term.
    pub(super) fn begin_to_hand(&mut self, now: Nanos, to: usize) {
        let next = self.next_leadership();
        let timeout = self.settings.leader_timeout_ns;
        let all_until = now.plus(timeout / ALL_KEPT_PARTS);
        let step = Step::Keeping { all_until };
        if let Phase::Leading(reign) = &mut self.phase {
            let until = now.plus(timeout);
            reign.hand_over = Some(HandOver { to, next, step, ask_at: now, until });
        }
        self.go_on_handing(now);
    }

    /// Resends the current step's request, and moves on when the step is complete.
    pub(super) fn go_on_handing(&mut self, now: Nanos) {
        let Phase::Leading(reign) = &mut self.phase else { return };
        let leadership = reign.leadership();
        let Some(hand_over) = &mut reign.hand_over else { return };
        let due = now >= hand_over.ask_at;
        if due {
            hand_over.ask_at = now.plus(ASK_AGAIN_NS);
        }
        let hand_over = *hand_over;
        let to = hand_over.target(&self.settings);
        match hand_over.step {
            Step::Keeping { all_until } => {
                if due {
                    self.ask_to_keep(leadership, hand_over);
                }
                if self.votes_are_kept(hand_over, now >= all_until) {
                    let until = now.plus(self.settings.leader_timeout_ns);
                    if let Phase::Leading(reign) = &mut self.phase {
                        reign.hand_over =
                            Some(HandOver { step: Step::Stopping, until, ..hand_over });
                    }
                    self.outputs.push_back(Output::ToCore(ControlToCore::HandOver { to }));
                }
            }
            Step::Standing if due => self.send(to, leadership, Message::Stand),
            Step::Stopping | Step::Standing => {}
        }
    }

    /// Requests the reservations. The peers come first, because this node's own write blocks its thread.
    fn ask_to_keep(&mut self, leadership: Leadership, hand_over: HandOver) {
        let HandOver { next, .. } = hand_over;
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
    fn votes_are_kept(&self, hand_over: HandOver, enough: bool) -> bool {
        let HandOver { to, next, .. } = hand_over;
        let kept = |index: usize| {
            if index == self.own {
                self.promised >= next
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
        if self.is_busy() || next <= self.promised {
            return;
        }
        let durability = self.settings.durability;
        let leads = candidate == self.settings.node;
        let rung = if leads { durability.leader } else { durability.follower };
        let promise = Promise {
            leadership: next,
            vote: Some(candidate),
            may_ack_memory: rung == Rung::Memory,
            admitted: false,
            founding: false,
            readmitted: None,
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
        if !follows || !may_lead || !members[self.own].voter || self.standing != Standing::Clean {
            return;
        }
        self.highest = self.highest.max(next);
        if (next, Some(candidate)) == (self.promised, self.vote) {
            return self.send(by.leader, by.leadership, Message::Reserved { term: next.term });
        }
        self.reserve(by, next, candidate);
    }

    /// The reservation is durable.
    pub(super) fn reserved(&mut self, now: Nanos, reservation: &Reservation) {
        let Reservation { promise, by } = *reservation;
        (self.promised, self.vote, self.decided) = (promise.leadership, promise.vote, false);
        self.may_ack_memory |= promise.may_ack_memory;
        if self.role() != Some(by.leadership) {
            return; // the role ended meanwhile
        }
        if by.leader == self.settings.node {
            self.go_on_handing(now);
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
            self.go_on_handing(now);
        }
    }

    /// The leader asks this node to campaign now. It uses its reserved term, unless it has seen a newer one.
    pub(super) fn on_stand(&mut self, now: Nanos, from: NodeId, leadership: Leadership) {
        let by = Target { leadership, leader: from };
        let follows = matches!(self.phase, Phase::Following { target, .. } if target == by);
        if follows && self.is_electable() && self.standing == Standing::Clean {
            let kept = self.promised > leadership
                && self.promised >= self.highest
                && self.vote == Some(self.settings.node);
            let leadership = if kept { self.promised } else { self.next_leadership() };
            self.fence(Intent::Stand { leadership, transfer: true });
            self.advance(now);
        }
    }
}
