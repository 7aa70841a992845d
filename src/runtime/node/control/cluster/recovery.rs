//! The admin command `recover`: the plan of a forced recovery on a running survivor, its
//! confirmation, and its result.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use super::address_book::AddressBook;
use crate::control::controller::Controller;
use crate::control::forced_recovery::online::Request;
use crate::control::forced_recovery::survivor;
use crate::control::monitor::disk::DiskState;
use crate::frame::members::ListedMember;
use crate::io::random::random_u64;
use crate::limits::NODES_MAX;
use crate::link::SharedWords;
use crate::runtime::admin::commands::{answer, invalid, refused};
use crate::runtime::admin::recovery::{Plan, PlanRequest, PlannedMember, Progress, time_text};
use crate::runtime::config::Settings;
use crate::runtime::node::recovery::force_new_cluster::SurvivorError;
use crate::runtime::node::recovery::forced_state::SharedForced;
use crate::runtime::node::recovery::poll::{PortProbe, check_silent};
use crate::text::escape;
use crate::types::{Nanos, NodeId, Timestamp};

/// A plan that nobody has asked for during this time is dropped.
const HELD_NS: u64 = 10 * Nanos::SECOND;

/// A plan whose silent members are being checked.
struct HeldPlan {
    argument: String,
    asked_at: Nanos,
    answer: Value,
    probe: PortProbe,
}

pub(crate) struct RecoveryHandler {
    held: Option<HeldPlan>,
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
            state,
            own: settings.node.id,
            name: settings.own().name.clone(),
            uses_ip: false,
        }
    }

    /// `recover plan [JSON]`, `recover confirm PLAN` or `recover result`. `astray` says that an
    /// earlier recovery was interrupted here.
    pub(crate) fn request(
        &mut self,
        now: Nanos,
        (argument, who): (&str, &str),
        controller: &mut Controller,
        (words, addresses, astray): (&SharedWords, &AddressBook, bool),
    ) -> Result<Value, Value> {
        let (step, rest) = argument.split_once(' ').unwrap_or((argument, ""));
        match (step, rest.trim()) {
            // The node would stop for the recovery, and could not start again.
            ("plan" | "take-over" | "confirm", _)
                if controller.election().disk() >= DiskState::Full =>
            {
                Err(refused("this node's disk is full or stalled; free space, or repair the disk"))
            }
            ("plan" | "take-over", rest) => {
                let (request, down) = parse(rest)?;
                if let Some(held) = self.held.take()
                    && held.argument == argument
                    && now.since(held.asked_at) < HELD_NS
                {
                    return self.release(now, held);
                }
                let plan = if step == "plan" {
                    controller.plan_recovery(now, request, astray, random_u64())
                } else if controller.members().list().sites().is_some() {
                    controller.plan_take_over(now, request, astray, random_u64())
                } else {
                    return Err(refused("this group has no sites"));
                };
                let Some(plan) = plan.map_err(refused)? else { return Ok(json!({"waits": true})) };
                let probe = self.check_silent(&plan, &down, addresses).map_err(refused)?;
                self.state.lock().assumed_down = down;
                let (argument, answer) = (argument.to_owned(), self.describe(&plan, words));
                self.release(now, HeldPlan { argument, asked_at: now, answer, probe })
            }
            ("confirm", token) => {
                controller.confirm_recovery(now, token, who).map_err(refused)?;
                self.state.lock().progress = Progress::Running;
                Ok(json!({"recovering": true}))
            }
            ("result", "") => Ok(answer(&self.state.lock().progress)),
            _ => Err(invalid(format!(
                "invalid argument {}; expected `recover plan [JSON]`, `recover take-over [JSON]`, \
                 `recover confirm PLAN` or `recover result`",
                escape::quoted(argument)
            ))),
        }
    }

    /// Starts the checks that the silent members of a plan are down. The confirmation repeats
    /// them, but only after it has stopped the node.
    fn check_silent(
        &self,
        plan: &survivor::Plan,
        down: &[u16],
        addresses: &AddressBook,
    ) -> Result<PortProbe, SurvivorError> {
        let list = addresses.located();
        let is_silent = |node: NodeId| {
            let answers = plan.answers.iter().any(|(from, _)| *from == node);
            node != self.own && !answers && !down.contains(&node.0)
        };
        let silent: Vec<_> = list.members().filter(|member| is_silent(member.node())).collect();
        check_silent((list, addresses.names()), self.own, &silent, self.uses_ip)
    }

    /// Answers with the plan once its checks have passed.
    fn release(&mut self, now: Nanos, held: HeldPlan) -> Result<Value, Value> {
        if held.probe.has_passed().map_err(refused)? {
            return Ok(held.answer);
        }
        self.held = Some(HeldPlan { asked_at: now, ..held });
        Ok(json!({"waits": true}))
    }

    fn describe(&self, plan: &survivor::Plan, words: &SharedWords) -> Value {
        let survivor::Plan { token, members, answers, log } = plan;
        let planned = |member: &ListedMember| {
            let reply = answers.iter().find(|(from, _)| *from == member.node());
            PlannedMember::new(member, reply.map(|(_, opinion)| *opinion), *log)
                .rejoining(member.rejoins())
        };
        let plan = Plan {
            node: self.own.0,
            name: self.name.clone(),
            generation: log.last.generation.to_string(),
            entry: words.tail_sequence.load(Ordering::Relaxed),
            position: log.tail.0.0,
            written: time_text(Timestamp(words.cluster_time.load(Ordering::Relaxed))),
            commit: words.commit.load(Ordering::Relaxed),
            members: members.members().map(planned).collect(),
        };
        let mut reply = answer(&plan);
        reply["text"] = plan.to_string().into();
        reply["plan"] = token.as_str().into();
        reply
    }
}

fn parse(argument: &str) -> Result<(Request, Vec<u16>), Value> {
    let parsed = serde_json::from_str(if argument.is_empty() { "{}" } else { argument });
    let PlanRequest { required, overwrite, down } =
        parsed.map_err(|error| invalid(format!("invalid recovery request: {error}")))?;
    let required = usize::from(required.unwrap_or(1));
    if !(1..=NODES_MAX).contains(&required) {
        return Err(invalid(format!("required must be 1 to {NODES_MAX}, not {required}")));
    }
    Ok((Request { required, overwrite }, down))
}
