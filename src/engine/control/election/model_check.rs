//! Hooks for the model checker. They are not part of a release build.

use super::failback::Failback;
use super::members::PeerState;
use super::{Election, Intent, Mutants, Phase, Reason};
use quorate_base::types::{Nanos, NodeId};

impl Election {
    /// Campaigns without a pre-vote, which the models omit because it binds no one.
    /// `lives` has the process instance of each member.
    pub fn stand_at_once(&mut self, lives: &[u64]) {
        for (known, life) in self.known.iter_mut().zip(lives) {
            known.instance = *life;
        }
        if !self.is_busy() && self.phase != Phase::SyncingLog && !self.is_copying() {
            self.start_campaign(self.next_leadership(), true);
        }
    }

    /// Starts a leadership transfer as if `to` were known to follow. Returns whether it started.
    pub fn hand_over_at_once(&mut self, now: Nanos, to: NodeId) -> bool {
        let leadership = self.role();
        let index = self.settings.index_of(to).expect("it is on the list");
        let before = self.known[index];
        self.known[index].following = leadership;
        let begun = self.transfer(now, to).is_ok();
        self.known[index].following = before.following;
        begun
    }

    /// Starts a pre-vote as if the leader had timed out, if this node is electable.
    pub fn look_at_once(&mut self, now: Nanos) {
        let idle = matches!(self.phase, Phase::Waiting { .. } | Phase::Following { .. });
        if idle && self.is_electable() {
            self.start_pre_vote(now, Reason::Explored);
        }
    }

    /// Replaces the planted bugs of a running state machine.
    pub fn plant(&mut self, mutants: Mutants) {
        self.settings.mutants = mutants;
    }

    /// Forgets the founders' incarnations, as if the bootstrap were long past.
    pub fn forget_founders(&mut self) {
        self.known.iter_mut().for_each(|known| known.founder = None);
    }

    /// Resets timers and similar fields, so that states that differ only in timing compare equal.
    pub fn fold(&mut self) {
        let never = Nanos(u64::MAX);
        match &mut self.phase {
            Phase::Waiting { until } => *until = never,
            Phase::PreCandidate(_) => {
                self.transition(Phase::Waiting { until: never }, Reason::Explored);
            }
            Phase::Candidate(candidacy) => candidacy.fold(),
            Phase::Leading(leader_state) => {
                if let Some(hand_over) = &mut leader_state.hand_over {
                    hand_over.fold();
                }
            }
            _ => {}
        }
        (self.round, self.attempts, self.random) = (0, 0, self.settings.seed);
        (self.announce_at, self.leader_announce_at) = (never, never);
        (self.not_before, self.log_sync_not_before) = (Nanos(0), Nanos(0));
        (self.disk_transfer_at, self.led_at) = (Nanos(0), Nanos(0));
        (self.predecessor_until, self.leader_message_at) = (Nanos(0), Nanos(0));
        self.failback = Failback::default();
        (self.seen_leader, self.may_not_lead_reported) = (true, true);
        self.blocking_member = None;
        // It decides only `MayLackCommitted`, which the models ignore.
        self.last_led = None;
        self.highest_heard = self.current_term.generation;
        // Only a candidate needs the peers' instances, for its vote requests.
        let stands = matches!(
            self.phase,
            Phase::Fencing(Intent::Campaign { .. })
                | Phase::Persisting { intent: Intent::Campaign { .. }, .. }
                | Phase::Candidate(_)
        );
        for known in &mut self.known {
            let PeerState { founder, readmit, reserved, .. } = *known;
            let instance = if stands { known.instance } else { 0 };
            *known = PeerState {
                instance,
                founder,
                readmit,
                reserved,
                present: true,
                ..PeerState::default()
            };
        }
    }
}
