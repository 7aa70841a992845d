//! Plans a forced recovery on a running node: polls the other members, and offers a plan that the
//! operator can confirm once.

use crate::forced_recovery::online::{Refusal, Request, Survivor, recovery_list};
use crate::forced_recovery::rules::without_contestants;
use crate::message::{Envelope, Message, PreVoteReply, VoterStatus};
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::link::Recency;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Nanos, NodeId, Position};

/// How long the other members have to answer.
const POLL_NS: u64 = 2 * Nanos::SECOND;
const ASK_AGAIN_NS: u64 = 100 * Nanos::MILLISECOND;
/// The age at which a poll is too old for a plan.
const POLL_AGE_MAX_NS: u64 = 10 * Nanos::SECOND;
const PLAN_VALID_NS: u64 = 300 * Nanos::SECOND;
/// Lets the answer to a confirmation reach a remote caller before the node's sockets close.
const RESTART_DELAY_NS: u64 = 200 * Nanos::MILLISECOND;

/// What a forced recovery would do.
#[derive(Debug)]
pub struct Plan {
    /// Confirms this plan.
    pub token: String,
    /// The member list of the new generation.
    pub members: MemberList,
    /// The members that answered the poll.
    pub answers: Vec<(NodeId, PreVoteReply)>,
    /// The last log position of this node.
    pub log: Recency,
}

/// A pre-vote round whose answers go into a plan.
#[derive(Debug)]
struct Poll {
    round: u64,
    since: Nanos,
    ask_at: Nanos,
    answers: Vec<(NodeId, PreVoteReply)>,
}

impl Poll {
    fn has_answer(&self, node: NodeId) -> bool {
        self.answers.iter().any(|(from, _)| *from == node)
    }

    fn silent(&self, own: NodeId, list: &MemberList) -> Vec<NodeId> {
        let nodes = list.members().map(ListedMember::node);
        nodes.filter(|node| *node != own && !self.has_answer(*node)).collect()
    }
}

/// The last plan.
#[derive(Debug)]
struct Offer {
    token: String,
    until: Nanos,
    request: Request,
    tail: Position,
}

#[derive(Debug)]
pub(crate) struct Recovery {
    own: NodeId,
    poll: Option<Poll>,
    offer: Option<Offer>,
    restart_at: Option<Nanos>,
    mutants: Mutants,
}

impl Recovery {
    pub(crate) const fn new(own: NodeId, mutants: Mutants) -> Self {
        Self { own, poll: None, offer: None, restart_at: None, mutants }
    }

    pub(crate) fn cancel_poll(&mut self) {
        self.poll = None;
    }

    /// Starts or continues a poll. Returns a plan once all have answered or the time is up.
    pub(crate) fn plan(
        &mut self,
        now: Nanos,
        list: &MemberList,
        survivor: &Survivor,
        contests: bool,
        request: Request,
        random: u64,
    ) -> Result<Option<Plan>, Refusal> {
        let recent = self.poll.take().filter(|poll| now.since(poll.since) <= POLL_AGE_MAX_NS);
        let fresh = || Poll { round: random, since: now, ask_at: now, answers: Vec::new() };
        let poll = recent.unwrap_or_else(fresh);
        if now.since(poll.since) < POLL_NS && !poll.silent(self.own, list).is_empty() {
            self.poll = Some(poll);
            return Ok(None);
        }
        let answers =
            if self.mutants.has(Mutant::RecoverUnasked) { Vec::new() } else { poll.answers };
        let mut counted = without_contestants(&answers, &survivor.pre_vote, contests);
        if self.mutants.has(Mutant::AwaitEmptyPrimary) && list.pact().is_some() {
            for (_, answer) in &mut counted {
                answer.standing = VoterStatus::Provisional;
            }
        }
        let members = recovery_list(list, survivor, &counted, request)?;
        let (token, log) = (format!("{random:016x}"), survivor.pre_vote.recency);
        let until = now.plus(PLAN_VALID_NS);
        self.offer = Some(Offer { token: token.clone(), until, request, tail: log.tail.0 });
        Ok(Some(Plan { token, members, answers, log }))
    }

    /// The member with the newest log among those that have answered the open poll.
    pub(crate) fn newest_answer(&self) -> Option<(NodeId, Recency)> {
        let answers = self.poll.as_ref()?.answers.iter();
        answers.map(|(node, pre_vote)| (*node, pre_vote.recency)).max_by_key(|(_, log)| *log)
    }

    /// Uses up the plan with this token. Returns its request, and the end of the log that it is for.
    pub(crate) fn take_offer(&mut self, now: Nanos, token: &str) -> Option<(Request, Position)> {
        let offer = self.offer.take_if(|offer| offer.token == token)?;
        (now < offer.until).then_some((offer.request, offer.tail))
    }

    pub(crate) fn restart_soon(&mut self, now: Nanos) {
        self.restart_at = Some(now.plus(RESTART_DELAY_NS));
    }

    pub(crate) fn must_restart(&self, now: Nanos) -> bool {
        self.restart_at.is_some_and(|at| now >= at)
    }

    /// The pre-vote requests that are due.
    pub(crate) fn questions(&mut self, now: Nanos, list: &MemberList) -> Vec<(NodeId, Message)> {
        let is_due = |poll: &&mut Poll| now >= poll.ask_at && now.since(poll.since) < POLL_NS;
        let Some(poll) = self.poll.as_mut().filter(is_due) else { return Vec::new() };
        poll.ask_at = now.plus(ASK_AGAIN_NS);
        let message = Message::Canvass { round: poll.round };
        poll.silent(self.own, list).into_iter().map(|node| (node, message)).collect()
    }

    pub(crate) fn receive(&mut self, envelope: &Envelope) {
        if let (Some(poll), Message::Opinion(pre_vote)) = (&mut self.poll, envelope.message)
            && pre_vote.round == poll.round
            && !poll.has_answer(envelope.from)
        {
            poll.answers.push((envelope.from, pre_vote));
        }
    }
}
