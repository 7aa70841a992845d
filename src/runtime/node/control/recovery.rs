//! The admin command `recover`: plans a forced recovery on a running survivor, and hands the
//! confirmed plan to the restart loop.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use crate::control::election::{Election, Glance};
use crate::control::forced_recovery::online::{Refusal, Request, Survivor, recovery_list};
use crate::control::message::{Envelope, Message, Opinion};
use crate::control::rejoin::{OverrideRefusal, as_survivor};
use crate::frame::members::{ListedMember, MemberList};
use crate::io::random::random_u64;
use crate::limits::NODES_MAX;
use crate::link::SharedWords;
use crate::runtime::admin::commands::{answer, invalid, refused};
use crate::runtime::admin::recovery::{Plan, PlanRequest, PlannedMember, Progress, time_text};
use crate::runtime::config::Settings;
use crate::runtime::node::forced_state::{Order, SharedForced};
use crate::text::escape;
use crate::types::{Nanos, NodeId, Position, Timestamp};

/// How long the other members have to answer.
const POLL_NS: u64 = 2 * Nanos::SECOND;
const ASK_AGAIN_NS: u64 = 100 * Nanos::MILLISECOND;
/// The age at which a poll is too old for a plan.
const POLL_AGE_MAX_NS: u64 = 10 * Nanos::SECOND;
const PLAN_VALID_NS: u64 = 300 * Nanos::SECOND;
/// Lets the answer to a confirmation reach a remote caller before the node's sockets close.
const RESTART_DELAY_NS: u64 = 200 * Nanos::MILLISECOND;

/// The node's state when a command arrives.
pub(super) struct Facts<'a> {
    pub(super) now: Nanos,
    pub(super) list: &'a MemberList,
    pub(super) election: &'a Election,
    pub(super) words: &'a SharedWords,
    pub(super) quorum: bool,
    pub(super) astray: bool,
    pub(super) has_marks: bool,
}

/// A pre-vote round whose answers go into a plan.
struct Poll {
    round: u64,
    since: Nanos,
    ask_at: Nanos,
    said: Vec<(NodeId, Opinion)>,
}

impl Poll {
    fn reply(&self, node: NodeId) -> Option<Opinion> {
        self.said.iter().find(|(from, _)| *from == node).map(|(_, opinion)| *opinion)
    }
}

/// The last plan, which may be confirmed once.
struct Offer {
    token: String,
    until: Nanos,
    request: Request,
    tail: Position,
}

pub(crate) struct RecoveryHandler {
    state: SharedForced,
    own: NodeId,
    name: String,
    observer: bool,
    poll: Option<Poll>,
    offer: Option<Offer>,
    restart_at: Option<Nanos>,
}

impl RecoveryHandler {
    pub(crate) fn new(settings: &Settings, state: SharedForced) -> Self {
        let own = settings.own();
        let (name, observer) = (own.name.clone(), own.observer);
        Self { state, own: own.id, name, observer, poll: None, offer: None, restart_at: None }
    }

    /// `recover plan [JSON]`, `recover confirm PLAN` or `recover result`.
    pub(super) fn request(&mut self, argument: &str, who: &str, facts: &Facts<'_>) -> Value {
        let (step, rest) = argument.split_once(' ').unwrap_or((argument, ""));
        let result = match (step, rest.trim()) {
            ("plan", rest) => parse(rest).and_then(|request| self.plan(request, facts)),
            ("confirm", token) => self.confirm(token, who, facts),
            ("result", "") => Ok(answer(&self.state.lock().progress)),
            _ => Err(invalid(format!(
                "invalid argument {}; expected `recover plan [JSON]`, `recover confirm PLAN` or \
                 `recover result`",
                escape::quoted(argument)
            ))),
        };
        result.unwrap_or_else(|error| error)
    }

    /// The checks that need no answer from another member.
    fn check(&self, facts: &Facts<'_>) -> Result<(), Value> {
        let state = self.state.lock();
        if facts.quorum {
            Err(refused(Refusal::Led(self.own)))
        } else if self.observer {
            Err(refused(OverrideRefusal::Observer(self.own)))
        } else if !state.supervised {
            Err(refused("this program does not restart its node; stop it, then run `recover`"))
        } else if state.order.is_some() {
            Err(refused("a recovery is in progress"))
        } else {
            Ok(())
        }
    }

    fn plan(&mut self, request: Request, facts: &Facts<'_>) -> Result<Value, Value> {
        let Facts { now, list, election, words, astray, has_marks, .. } = *facts;
        self.poll.take_if(|poll| facts.quorum || now.since(poll.since) > POLL_AGE_MAX_NS);
        self.check(facts)?;
        let fresh = || Poll { round: random_u64(), since: now, ask_at: now, said: Vec::new() };
        let poll = self.poll.take().unwrap_or_else(fresh);
        if now.since(poll.since) < POLL_NS && !self.silent(&poll, list).is_empty() {
            self.poll = Some(poll);
            return Ok(json!({"waits": true}));
        }
        let recency = Glance::of(words).recency;
        let (standing, disk) = (as_survivor(election.standing(), recency.tail.0), election.disk());
        let opinion =
            Opinion { round: 0, hears: false, seen_leader: false, standing, recency, disk };
        let always_follower = self.state.lock().always_follower;
        let survivor = Survivor { node: self.own, opinion, astray, always_follower, has_marks };
        let after = recovery_list(list, &survivor, &poll.said, request).map_err(refused)?;
        let planned = |member: &ListedMember| {
            PlannedMember::new(member, poll.reply(member.node()), recency)
                .rejoining(member.rejoins())
        };
        let plan = Plan {
            node: self.own.0,
            name: self.name.clone(),
            generation: recency.last.generation.to_string(),
            entry: words.tail_sequence.load(Ordering::Relaxed),
            position: recency.tail.0.0,
            written: time_text(Timestamp(words.cluster_time.load(Ordering::Relaxed))),
            commit: words.commit.load(Ordering::Relaxed),
            members: after.members().map(planned).collect(),
        };
        let token = format!("{:016x}", random_u64());
        let mut reply = answer(&plan);
        reply["text"] = plan.to_string().into();
        reply["plan"] = token.as_str().into();
        let until = now.plus(PLAN_VALID_NS);
        self.offer = Some(Offer { token, until, request, tail: recency.tail.0 });
        Ok(reply)
    }

    fn confirm(&mut self, token: &str, who: &str, facts: &Facts<'_>) -> Result<Value, Value> {
        let offer = self.offer.take_if(|offer| offer.token == token);
        self.check(facts)?;
        let Some(Offer { request, tail, .. }) = offer.filter(|offer| facts.now < offer.until)
        else {
            return Err(refused("this plan is unknown, used or expired; request a new plan"));
        };
        if Glance::of(facts.words).recency.tail.0 != tail {
            return Err(refused("the log has changed since this plan; request a new plan"));
        }
        let mut state = self.state.lock();
        state.order = Some(Order::Recover { by: who.to_owned(), request, tail });
        state.progress = Progress::Running;
        self.restart_at = Some(facts.now.plus(RESTART_DELAY_NS));
        Ok(json!({"recovering": true}))
    }

    fn silent(&self, poll: &Poll, list: &MemberList) -> Vec<NodeId> {
        let nodes = list.members().map(ListedMember::node);
        nodes.filter(|node| *node != self.own && poll.reply(*node).is_none()).collect()
    }

    /// The pre-vote requests that are due.
    pub(super) fn questions(&mut self, now: Nanos, list: &MemberList) -> Vec<(NodeId, Message)> {
        let is_due = |poll: &&mut Poll| now >= poll.ask_at && now.since(poll.since) < POLL_NS;
        let Some(poll) = self.poll.as_mut().filter(is_due) else { return Vec::new() };
        poll.ask_at = now.plus(ASK_AGAIN_NS);
        let message = Message::Canvass { round: poll.round };
        let silent = self.poll.iter().flat_map(|poll| self.silent(poll, list));
        silent.map(|node| (node, message)).collect()
    }

    /// Takes a listed member's message.
    pub(super) fn hear(&mut self, envelope: &Envelope) {
        if let (Some(poll), Message::Opinion(opinion)) = (&mut self.poll, envelope.message)
            && opinion.round == poll.round
            && poll.reply(envelope.from).is_none()
        {
            poll.said.push((envelope.from, opinion));
        }
    }

    pub(super) fn must_restart(&self, now: Nanos) -> bool {
        self.restart_at.is_some_and(|at| now >= at)
    }
}

fn parse(argument: &str) -> Result<Request, Value> {
    let parsed = serde_json::from_str(if argument.is_empty() { "{}" } else { argument });
    let PlanRequest { required, overwrite } =
        parsed.map_err(|error| invalid(format!("invalid recovery request: {error}")))?;
    let required = usize::from(required.unwrap_or(1));
    if !(1..=NODES_MAX).contains(&required) {
        return Err(invalid(format!("required must be 1 to {NODES_MAX}, not {required}")));
    }
    Ok(Request { required, overwrite })
}
