//! Election checkers (Raft §5.2). A leadership, the pair (generation, term), replaces Raft's term.
//!
//! # Invariants
//!
//! * `one_leader`: each leadership has at most one leader.
//! * `one_vote`: a vote is durable before it is sent. A node votes once per leadership, unless it
//!   was stateless or its disk was wiped.
//! * `elected`: a leader has the votes of a majority of clean voters, or the votes of all voters
//!   with none or all of them stateless. Raft has only the first case.
//! * `never_leads`: only an electable node becomes leader.
//! * `fence`: the core's fence and the durable leadership never decrease. The core is fenced before
//!   a vote is sent, and before a leadership is persisted unless the write is a reservation.
//! * `one_generation`: leaders and members stay in the bootstrap generation, or in one that a node
//!   opened by continuing alone.
//! * `check_quorum`: a leader does not claim a quorum after two leader timeouts without one.

use std::collections::BTreeMap;

use super::{Checked, Violation};
use crate::faults::members::Voters;
use crate::host::machine::Started;
use crate::world::plan::Plan;
use quorate_base::link::HardState;
use quorate_base::types::{Generation, Leadership, Nanos, NodeId};
use quorate_control::message::VoterStatus;
use quorate_replica::{Observation, RoleState};

/// The leaders, votes and fences observed so far.
pub(super) struct Leaderships {
    plan: Plan,
    leaders: BTreeMap<Leadership, usize>,
    generation: Option<Generation>,
    /// Generations that a node opened by continuing alone.
    opened: Vec<Generation>,
    nodes: Vec<Node>,
}

/// A durable vote.
#[derive(Clone, Copy)]
struct Given {
    to: NodeId,
    /// The voter status when the vote was first cast.
    first: VoterStatus,
    /// The best voter status with which it may have been sent: an admitted node may repeat its vote.
    best: VoterStatus,
}

#[derive(Clone, Default)]
struct Node {
    /// The newest durable leadership.
    promised: Leadership,
    /// The vote in `promised` was persisted before the fence, as a reservation.
    ahead: bool,
    /// The node's vote in each leadership.
    votes: BTreeMap<Leadership, Given>,
    /// Second votes in leaderships in which the node had voted before its disk was wiped.
    again: Vec<(Leadership, Given)>,
    /// The node belongs to a bootstrapped cluster and still has its state.
    member: bool,
    /// Votes up to this leadership were on a disk that has been wiped.
    wiped_at: Leadership,
    /// The core's fence in the current process instance.
    fence: Leadership,
    /// Since when the core has claimed a quorum. `heard` has the newest send time that each peer echoed.
    leads_since: Option<Nanos>,
    heard: Vec<Nanos>,
    /// The voters at the last observation.
    voters: Voters,
}

impl Leaderships {
    pub(super) fn new(plan: &Plan) -> Self {
        let nodes = plan.nodes;
        let node = Node { heard: vec![Nanos(0); nodes], ..Node::default() };
        Self {
            plan: plan.clone(),
            leaders: BTreeMap::new(),
            generation: None,
            opened: Vec::new(),
            nodes: vec![node; nodes],
        }
    }

    /// Adopts a changed configuration.
    pub(super) fn configured(&mut self, plan: &Plan) {
        self.plan = plan.clone();
    }

    /// Checks that the core's fence never decreases.
    pub(super) fn fence(&mut self, node: usize, observed: &Observation) -> Checked {
        let known = &mut self.nodes[node];
        if observed.fence < known.fence {
            let text = format!("node {node} fell from {} to {}", known.fence, observed.fence);
            return Err(Violation::new("fence", text));
        }
        known.fence = observed.fence;
        Ok(())
    }

    /// Checks and records a leader. Returns whether its leadership is new.
    pub(super) fn role(
        &mut self,
        node: usize,
        observed: &Observation,
        voters: Voters,
    ) -> Result<bool, Violation> {
        if !matches!(observed.doing, RoleState::Leads { .. }) {
            return Ok(false);
        }
        let leadership = observed.fence;
        let is_new = !self.leaders.contains_key(&leadership);
        if is_new && voters.electable >> node & 1 == 0 {
            let text = format!("node {node}, which never may, leads {leadership}");
            return Err(Violation::new("never_leads", text));
        }
        if self.nodes[node].promised < leadership {
            let text = format!("node {node} leads {leadership}, which is not durable there");
            return Err(Violation::new("fence", text));
        }
        let generation = *self.generation.get_or_insert(leadership.generation);
        if generation != leadership.generation && !self.opened.contains(&leadership.generation) {
            let text =
                format!("node {node} leads {leadership}, and the group is of {generation:?}");
            return Err(Violation::new("one_generation", text));
        }
        match self.leaders.insert(leadership, node) {
            None => self.elected(node, leadership, voters).map(|()| true),
            Some(same) if same == node => Ok(false),
            Some(other) => {
                let text = format!("nodes {other} and {node} lead {leadership}");
                Err(Violation::new("one_leader", text))
            }
        }
    }

    /// Checks that `node` has durable votes from a majority of clean voters, or from all voters with
    /// none or all of them stateless.
    fn elected(&self, node: usize, leadership: Leadership, voters: Voters) -> Checked {
        let vote = |voter: &Node| {
            let again =
                voter.again.iter().filter(|(of, _)| *of == leadership).map(|(_, vote)| vote);
            let all = voter.votes.get(&leadership).into_iter().chain(again);
            all.filter(|vote| usize::from(vote.to.0) == node)
                .min_by_key(|vote| vote.best != VoterStatus::Clean)
                .copied()
        };
        let voting = (0..self.nodes.len()).filter(|&n| voters.has(n));
        let for_it: Vec<_> = voting.filter_map(|n| vote(&self.nodes[n])).collect();
        let clean = for_it.iter().filter(|vote| vote.best == VoterStatus::Clean).count();
        let stateless = for_it.iter().filter(|vote| vote.first == VoterStatus::Stateless).count();
        let count = voters.count();
        let all = for_it.len() == count;
        let witnessed = stateless == 0 || stateless == count;
        if clean >= voters.majority() || (all && witnessed) {
            return Ok(());
        }
        let standings: Vec<_> = for_it.iter().map(|vote| (vote.first, vote.best)).collect();
        let text = format!("node {node} leads {leadership} by the votes of {standings:?}");
        Err(Violation::new("elected", text))
    }

    /// Records that the node's disk was replaced.
    pub(super) fn wiped(&mut self, node: usize) {
        let known = &mut self.nodes[node];
        // Hard state from another bootstrap does not bind the node in this cluster.
        let ours = self.opened.contains(&known.promised.generation);
        if ours || self.generation.is_none_or(|of| of == known.promised.generation) {
            known.wiped_at = known.wiped_at.max(known.promised);
        }
        known.member = false;
        known.promised = Leadership::default();
        known.fence = Leadership::default();
    }

    /// Records that `node` received from `from` an echo of a timestamp that it sent at `now`.
    pub(super) fn heard(&mut self, now: Nanos, node: usize, from: usize) {
        let known = &mut self.nodes[node].heard[from];
        *known = now.max(*known);
    }

    /// Checks that a leader stops claiming a quorum within two leader timeouts of the last echoes
    /// from a majority.
    pub(super) fn quorum(
        &mut self,
        now: Nanos,
        node: usize,
        observed: &Observation,
        voters: Voters,
    ) -> Checked {
        let known = &mut self.nodes[node];
        let same = core::mem::replace(&mut known.voters, voters) == voters;
        if !matches!(observed.doing, RoleState::Leads { quorum: true, .. }) || !same {
            known.leads_since = None;
            return Ok(());
        }
        let patience = 2 * self.plan.leader_timeout_ns;
        let since = *known.leads_since.get_or_insert(now);
        let lately = |other: &usize| now.since(known.heard[*other]) <= patience;
        let heard = (0..known.heard.len()).filter(|&n| voters.has(n)).filter(lately).count();
        if now.since(since) <= patience || heard + 1 >= voters.majority() {
            return Ok(());
        }
        let text = format!("node {node} leads {}, and {heard} others were heard", observed.fence);
        Err(Violation::new("check_quorum", text))
    }

    pub(super) fn promised(
        &mut self,
        node: usize,
        promise: &HardState,
        by: VoterStatus,
    ) -> Checked {
        let to = promise.leadership;
        let known = &mut self.nodes[node];
        if to < known.promised {
            let text = format!("node {node} promised {} before {to}", known.promised);
            return Err(Violation::new("fence", text));
        }
        if known.fence < to && !promise.ahead {
            let text = format!("node {node} promised {to}, its core is fenced at {}", known.fence);
            return Err(Violation::new("fence", text));
        }
        // A member of one bootstrap must not join another.
        let other = to.generation != known.promised.generation;
        if known.member && other && !self.opened.contains(&to.generation) {
            let text = format!("node {node}, which promised {}, promises {to}", known.promised);
            return Err(Violation::new("one_generation", text));
        }
        known.member |= promise.admitted || promise.readmitted.is_some();
        known.ahead = promise.ahead || (known.ahead && known.promised == to);
        known.promised = to;
        if let Some(vote) = promise.vote
            && self.plan.observers[node]
            && !self.plan.members_change
        {
            let text = format!("node {node}, an observer, votes for {vote} in {to}");
            return Err(Violation::new("one_vote", text));
        }
        known.vote(node, to, promise.vote, by)
    }

    /// Checks that a vote is sent only after it is durable and the core is fenced. Returns whether
    /// the vote had been reserved.
    pub(super) fn votes(
        &mut self,
        node: usize,
        of: Leadership,
        to: NodeId,
        fence: Leadership,
        by: VoterStatus,
    ) -> Result<bool, Violation> {
        let known = &mut self.nodes[node];
        if let Some(vote) = known.votes.get_mut(&of)
            && vote.to == to
            && known.member
            && by == VoterStatus::Clean
        {
            vote.best = by;
        }
        let durable = known.votes.get(&of).map(|vote| vote.to) == Some(to);
        if !durable && of > known.wiped_at {
            let text = format!("node {node} gives {to} a vote in {of} that is not durable");
            return Err(Violation::new("one_vote", text));
        }
        if fence < of {
            let text = format!("node {node} votes in {of}, its core is fenced at {fence}");
            return Err(Violation::new("fence", text));
        }
        Ok(known.ahead && known.promised == of)
    }

    /// Checks the recovered hard state. It may be newer than the last one reported, if the power
    /// failed during a write.
    pub(super) fn started(&mut self, node: usize, started: &Started) -> Checked {
        let &Started { fence, vote, provisional, stateless, .. } = started;
        self.opened.extend(started.opened.iter().map(|opened| opened.generation));
        let known = &mut self.nodes[node];
        known.fence = fence;
        if fence < known.promised {
            let text = format!("node {node} promised {}, and starts at {fence}", known.promised);
            return Err(Violation::new("fence", text));
        }
        known.ahead |= fence > known.promised;
        known.promised = fence;
        known.member = started.foreign_disk || !started.stateless;
        let by = match (stateless, provisional) {
            (true, _) => VoterStatus::Stateless,
            (false, true) => VoterStatus::Provisional,
            (false, false) => VoterStatus::Clean,
        };
        known.vote(node, fence, vote, by)
    }
}

impl Node {
    fn vote(
        &mut self,
        node: usize,
        of: Leadership,
        vote: Option<NodeId>,
        by: VoterStatus,
    ) -> Checked {
        let Some(vote) = vote else { return Ok(()) };
        if of <= self.wiped_at && self.votes.contains_key(&of) {
            // The node cannot know its earlier vote. `one_leader` detects two leaders, if they result.
            self.again.push((of, Given { to: vote, first: by, best: by }));
            return Ok(());
        }
        let before = self.votes.get(&of).copied();
        let same = before.filter(|before| before.to == vote);
        let first = same.map_or(by, |same| same.first);
        let clean = before.is_some_and(|before| before.best == VoterStatus::Clean);
        let best = if clean { VoterStatus::Clean } else { by };
        self.votes.insert(of, Given { to: vote, first, best });
        match before {
            Some(Given { to, best: VoterStatus::Clean | VoterStatus::Provisional, .. })
                if to != vote =>
            {
                let text = format!("node {node} voted for {to} and {vote} in {of}");
                Err(Violation::new("one_vote", text))
            }
            _ => Ok(()),
        }
    }
}
