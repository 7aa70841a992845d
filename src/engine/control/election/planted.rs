//! The faulty variants of the voting rules. They change nothing unless a test or the simulator has
//! planted their [`Mutant`].

use super::rules::{Request, Tally};
use super::{Election, Intent, Mutant, Output, Phase};
use crate::message::VoterStatus;
use quorate_base::link::{ControlToCore, Recency};
use quorate_base::types::Nanos;

impl Election {
    /// Miscounts a candidate's votes, of which `provisional` are from provisional voters.
    pub(super) fn falsify_tally(&self, tally: &mut Tally, provisional: usize) {
        let stateless = tally.stateless;
        let bootstrap = stateless == tally.voters;
        if self.has(Mutant::ProvisionalVotesCount) {
            (tally.own, tally.clean) = (VoterStatus::Clean, tally.clean + provisional);
        }
        if self.has(Mutant::StatelessVotesCount) {
            (tally.own, tally.clean) = (VoterStatus::Clean, tally.clean + stateless);
            tally.has_generation = true;
        }
        if self.has(Mutant::StatelessIsWitness) && !bootstrap {
            tally.stateless = 0;
        }
        if self.has(Mutant::NoElectionByAll) && !bootstrap {
            tally.granted = 0;
        }
    }

    /// Misstates what a voter knows when it screens a vote request.
    pub(super) fn falsify_request(&self, request: &mut Request) {
        if self.has(Mutant::VoteTwice) || (self.has(Mutant::ReservedVoteTwice) && !self.decided) {
            request.vote = self.vote.filter(|&node| node == request.candidate);
        }
        if self.has(Mutant::ReservedVoteUndecided) {
            request.decided = true;
        }
        if self.has(Mutant::IgnoreLeader) {
            request.protects_leader = false;
        }
    }

    /// The voter's input of `is_up_to_date`: its log after the fence, unless a bug is planted.
    pub(super) fn own_log_for_vote(&self, fenced: Recency, candidate: Recency) -> Recency {
        if self.has(Mutant::VoteForOlderLog) {
            candidate
        } else if self.has(Mutant::VoteOnOldPositions) {
            self.core_status.recency
        } else {
            fenced
        }
    }

    /// Compares the logs and votes before the core is fenced.
    pub(super) fn vote_unfenced(&mut self, now: Nanos, intent: Intent) {
        self.persist(now, intent, self.core_status.recency);
        self.outputs.push_back(Output::ToCore(ControlToCore::Fence(intent.leadership())));
    }

    /// While a vote waits for its fence, keeps the log position from before the fence.
    pub(super) fn keeps_old_positions(&self) -> bool {
        self.has(Mutant::VoteOnOldPositions)
            && matches!(self.phase, Phase::Fencing(Intent::Vote { .. }))
    }

    /// Leaves a generation without storing that it is superseded.
    pub(super) fn forgets_successor(&self, intent: Intent) -> bool {
        matches!(intent, Intent::Leave { .. }) && self.has(Mutant::ForgetSuccessor)
    }

    /// Grants a reserved vote to another node, and does not record that.
    pub(super) fn forgets_reserved_vote(&self, same_term: bool) -> bool {
        same_term && !self.decided && self.vote.is_some() && self.has(Mutant::ReservedVoteTwice)
    }
}
