//! The admin command `recover`: the plan of a forced recovery on a running survivor, its
//! confirmation, and its result.

use std::sync::atomic::Ordering;

use super::address_book::AddressBook;
use crate::node::recovery::force_new_cluster::ForcedRecoveryError;
use crate::node::recovery::forced_state::SharedForced;
use crate::node::recovery::poll::{PortProbe, check_silent};
use quorate_admin::forks;
use quorate_admin::protocol::response::OfferedPlan;
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::recovery::{
    Plan, PlanRequest, PlannedMember, Progress, SurplusState, silent_majority, time_text,
};
use quorate_base::frame::members::ListedMember;
use quorate_base::limits::NODES_MAX;
use quorate_base::link::SharedWords;
use quorate_base::types::{Nanos, NodeId, Timestamp};
use quorate_control::controller::{Controller, Surplus};
use quorate_control::forced_recovery::online::{Conflict, Request};
use quorate_control::forced_recovery::survivor;
use quorate_control::monitor::disk::DiskState;
use quorate_io::random::random_u64;
use quorate_sdk::config::Settings;

/// A plan that nobody has asked for during this time is dropped.
const HELD_NS: u64 = 10 * Nanos::SECOND;

/// A plan whose silent members are being checked.
struct HeldPlan {
    request: PlanRequest,
    is_take_over: bool,
    asked_at: Nanos,
    plan: OfferedPlan,
    probe: PortProbe,
}

/// What a plan needs of the node.
pub(crate) struct Survivor<'a> {
    pub(crate) controller: &'a mut Controller,
    pub(crate) words: &'a SharedWords,
    pub(crate) addresses: &'a AddressBook,
    /// An earlier recovery was interrupted here.
    pub(crate) is_astray: bool,
}

pub(crate) struct RecoveryHandler {
    held: Option<HeldPlan>,
    /// The token of the latest plan for a site take-over.
    take_over_token: Option<String>,
    state: SharedForced,
    own: NodeId,
    name: String,
    /// The transport is the host's IP network.
    pub(crate) uses_ip: bool,
}

impl RecoveryHandler {
    pub(crate) fn new(settings: &Settings, state: SharedForced) -> Self {
        Self {
            held: None,
            take_over_token: None,
            state,
            own: settings.node.id,
            name: settings.own().name.clone(),
            uses_ip: false,
        }
    }

    /// The admin commands `recover plan` and `recover take-over`.
    pub(crate) fn plan(
        &mut self,
        now: Nanos,
        request: PlanRequest,
        is_take_over: bool,
        node: Survivor<'_>,
    ) -> Answer {
        let Survivor { controller, words, addresses, is_astray } = node;
        check_disk(controller)?;
        let required = usize::from(request.required.unwrap_or(1));
        if !(1..=NODES_MAX).contains(&required) {
            return Err(Refusal::Invalid(format!(
                "required must be 1 to {NODES_MAX}, not {required}"
            )));
        }
        if let Some(held) = self.held.take()
            && (&held.request, held.is_take_over) == (&request, is_take_over)
            && now.since(held.asked_at) < HELD_NS
        {
            return self.release(now, held);
        }
        let terms = Request { required, overwrite: request.overwrite };
        let plan = if !is_take_over {
            controller.plan_recovery(now, terms, is_astray, random_u64())
        } else if controller.members().list().sites().is_some() {
            controller.plan_take_over(now, terms, is_astray, random_u64())
        } else {
            return Err(Refusal::declined("this cluster has no sites"));
        };
        let Some(plan) = plan.map_err(Refusal::declined)? else { return Ok(Response::Waiting) };
        let probe =
            self.check_silent(&plan, &request.down, addresses).map_err(Refusal::declined)?;
        self.state.lock().assumed_down.clone_from(&request.down);
        let plan = self.describe(&plan, controller, words);
        if is_take_over {
            self.take_over_token = Some(plan.token.clone());
        }
        self.release(now, HeldPlan { request, is_take_over, asked_at: now, plan, probe })
    }

    /// The admin command `recover confirm`.
    pub(crate) fn confirm(
        &self,
        now: Nanos,
        token: &str,
        who: &str,
        controller: &mut Controller,
    ) -> Answer {
        check_disk(controller)?;
        controller.confirm_recovery(now, token, who).map_err(Refusal::declined)?;
        self.state.lock().progress = Progress::Running;
        Ok(Response::Recovering)
    }

    /// Whether `token` names the plan of a site take-over.
    pub(crate) fn is_take_over(&self, token: &str) -> bool {
        self.take_over_token.as_deref() == Some(token)
    }

    pub(crate) fn result(&self) -> Progress {
        self.state.lock().progress.clone()
    }

    /// Starts the checks that the silent members of a plan are down. The confirmation repeats
    /// them, but only after it has stopped the node.
    fn check_silent(
        &self,
        plan: &survivor::Plan,
        down: &[u16],
        addresses: &AddressBook,
    ) -> Result<PortProbe, ForcedRecoveryError> {
        let list = addresses.located();
        let is_silent = |node: NodeId| {
            let answers = plan.answers.iter().any(|(from, _)| *from == node);
            node != self.own && !answers && !down.contains(&node.0)
        };
        let silent: Vec<_> = list.members().filter(|member| is_silent(member.node())).collect();
        check_silent((list, addresses.names()), self.own, &silent, self.uses_ip)
    }

    /// Answers with the plan once its checks have passed.
    fn release(&mut self, now: Nanos, held: HeldPlan) -> Answer {
        if held.probe.has_passed().map_err(Refusal::declined)? {
            return Ok(Response::Plan(Box::new(held.plan)));
        }
        self.held = Some(HeldPlan { asked_at: now, ..held });
        Ok(Response::Waiting)
    }

    fn describe(
        &self,
        plan: &survivor::Plan,
        controller: &Controller,
        words: &SharedWords,
    ) -> OfferedPlan {
        let survivor::Plan { token, members, answers, log } = plan;
        let before = controller.members().list();
        let planned = |member: &ListedMember| {
            let reply = answers.iter().find(|(from, _)| *from == member.node());
            PlannedMember::new(member, reply.map(|(_, pre_vote)| *pre_vote), *log)
                .rejoining(member.rejoins())
        };
        let has_forked = controller.history().superseded().is_some();
        let since_fork = forks::lost(&forks::known(controller.history(), has_forked), has_forked);
        let plan = Plan {
            node: self.own.0,
            name: self.name.clone(),
            generation: log.last.generation.to_string(),
            entry: words.tail_sequence.load(Ordering::Relaxed),
            position: log.tail.0.0,
            written: time_text(Timestamp(words.cluster_time.load(Ordering::Relaxed))),
            commit: words.commit.load(Ordering::Relaxed),
            members: members.members().map(planned).collect(),
            since_fork,
            silent_majority: silent_majority(before.members(), |node| {
                node != self.own && answers.iter().all(|(from, _)| *from != node)
            }),
        };
        OfferedPlan { text: plan.to_string(), token: token.as_str().to_owned(), plan }
    }
}

/// With a full disk the node would stop for the recovery, and could not start again.
fn check_disk(controller: &Controller) -> Result<(), Refusal> {
    let why = "this node's disk is full or stalled; free space, or repair the disk";
    if controller.election().disk() >= DiskState::Full {
        Err(Refusal::declined(why))
    } else {
        Ok(())
    }
}

/// The admin command `recover surplus`.
pub(crate) fn surplus(controller: &Controller) -> SurplusState {
    let surplus = controller.history().surplus();
    SurplusState {
        is_apart: surplus != Surplus::None,
        is_known: surplus != Surplus::Unknown,
        is_whole_log: matches!(surplus, Surplus::Found(it) if it != Conflict::ExtraEntries),
        is_longer: controller.history().has_longer_log(),
        leader: controller.history().leader_to_rejoin().map(|node| node.0),
    }
}

/// The admin command `recover discard`.
pub(crate) fn discard(now: Nanos, all: bool, who: &str, controller: &mut Controller) -> Answer {
    check_disk(controller)?;
    controller.discard(now, all, who).map_err(Refusal::declined)?;
    Ok(Response::Discarding)
}
