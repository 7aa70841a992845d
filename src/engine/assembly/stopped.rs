//! Decides from a stopped node's recovered log whether it may open a generation, and which one.

use crate::settings::voter_status;
use quorate_base::frame::history::{Plan, Scope, Seen, Summary};
use quorate_base::frame::members::MemberList;
use quorate_base::generations::Wait;
use quorate_base::link::Recency;
use quorate_base::types::{Generation, Leadership, NodeId, Tail, Term};
use quorate_control::forced_recovery::online::is_only_voter;
use quorate_control::forced_recovery::rules::{
    OverrideRefusal, alone, as_survivor, is_needed, may_overwrite, next_generation,
    without_contestants,
};
use quorate_control::message::PreVoteReply;
use quorate_control::monitor::disk::DiskState;
use quorate_journal::recovery::Recovered;

#[derive(Clone, Copy, Debug)]
pub struct StoppedLog {
    own: NodeId,
    list: MemberList,
    promised: Leadership,
    awaited: Option<Wait>,
    /// What the node would answer to a pre-vote.
    pub pre_vote: PreVoteReply,
    /// The node may win no election until it has followed a leader, or an operator forces it.
    pub is_excluded: bool,
}

impl StoppedLog {
    /// `list` is the member list in force, and `awaited` is why the node waits for an operator.
    #[must_use]
    pub fn new<M, V>(
        recovered: &Recovered<M, V>,
        list: &MemberList,
        awaited: Option<Wait>,
    ) -> Self {
        let state = &recovered.state;
        let status = voter_status(state, recovered.stateless);
        let pre_vote = PreVoteReply {
            round: 0,
            hears: false,
            seen_leader: false,
            standing: as_survivor(status, recovered.tail.position),
            recency: Recency { last: recovered.last, tail: Tail(recovered.tail.position) },
            disk: DiskState::Good,
        };
        let is_excluded = awaited.is_some()
            || state.is_astray(recovered.last)
            || ((state.left || !state.founded) && is_only_voter(list, state.node));
        let promised = state.leadership;
        Self { own: state.node, list: *list, promised, awaited, pre_vote, is_excluded }
    }

    /// The answers that can make a recovery on this node unnecessary.
    #[must_use]
    pub fn counted(&self, said: &[(NodeId, PreVoteReply)]) -> Vec<(NodeId, PreVoteReply)> {
        without_contestants(said, &self.pre_vote, self.awaited.is_some_and(|it| it.contests()))
    }

    /// Checks an operator's `recover` against the answers of the other members.
    pub fn may_force(
        &self,
        said: &[(NodeId, PreVoteReply)],
        overwrite: bool,
    ) -> Result<(), OverrideRefusal> {
        alone(&self.list, self.own)?;
        if overwrite {
            return may_overwrite(&self.list, (self.own, self.pre_vote.standing), said);
        }
        is_needed(&self.list, (self.own, self.pre_vote), &self.counted(said), self.is_excluded)
    }

    /// What that recovery gives up, and the generation that it must outrank. `answers` are the
    /// other members'.
    pub fn forcing(
        &self,
        answers: impl Iterator<Item = PreVoteReply> + Clone,
        overwrite: bool,
    ) -> (Plan, Generation) {
        let mut above = self.highest_generation();
        if overwrite {
            // The others may have forced a generation without this node, and may not answer now.
            above = next_generation(above, 0);
        }
        let heard = answers.map(|answer| answer.recency.last.generation);
        let above = heard.clone().fold(above, Generation::max);
        let scope = Scope::of_recovery(&self.list, self.own, overwrite);
        (Plan { scope, seen: Seen::default().with_generations(heard) }, above)
    }

    /// The plan to log: `plan` with what the node itself has stored. `own` describes its log.
    #[must_use]
    pub fn completed(&self, plan: &Plan, own: &Summary) -> Plan {
        let awaited = self.awaited.map(|it| it.seen()).unwrap_or_default();
        // A node whose history has ended is in the generation of the one that has replaced it.
        let seen = awaited.with_generations([self.promised.generation]).with(&plan.seen);
        Plan::new(plan.scope, own, &seen)
    }

    #[must_use]
    pub fn highest_generation(&self) -> Generation {
        let awaited = self.awaited.map(|it| it.theirs.generation).unwrap_or_default();
        self.promised.generation.max(self.pre_vote.recency.last.generation).max(awaited)
    }

    /// The first leadership of a generation that is higher than this node's, and than `above`.
    #[must_use]
    pub fn next_leadership(&self, above: Generation, rank: u32) -> Leadership {
        Leadership {
            generation: next_generation(self.highest_generation().max(above), rank),
            term: Term(self.promised.term.max(self.pre_vote.recency.last.term).0 + 1),
        }
    }
}
