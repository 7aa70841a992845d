//! The admin command `recover`: the plan of a forced recovery on a running survivor, its
//! confirmation, and its result.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use crate::control::controller::Controller;
use crate::control::forced_recovery::online::Request;
use crate::control::forced_recovery::survivor;
use crate::frame::members::{ListedMember, MemberList};
use crate::io::random::random_u64;
use crate::limits::NODES_MAX;
use crate::link::SharedWords;
use crate::runtime::admin::commands::{answer, invalid, refused};
use crate::runtime::admin::recovery::{Plan, PlanRequest, PlannedMember, Progress, time_text};
use crate::runtime::config::Settings;
use crate::runtime::names::Names;
use crate::runtime::node::forced_state::SharedForced;
use crate::runtime::node::recovery::force_new_cluster::SurvivorError;
use crate::runtime::node::recovery::poll::check_route;
use crate::text::escape;
use crate::types::{Nanos, NodeId, Timestamp};

pub(crate) struct RecoveryHandler {
    state: SharedForced,
    own: NodeId,
    name: String,
    /// The transport is the host's IP network.
    pub(super) uses_ip: bool,
}

impl RecoveryHandler {
    pub(crate) fn new(settings: &Settings, state: SharedForced) -> Self {
        Self { state, own: settings.node.id, name: settings.own().name.clone(), uses_ip: false }
    }

    /// `recover plan [JSON]`, `recover confirm PLAN` or `recover result`. `astray` says that an
    /// earlier recovery was interrupted here.
    pub(super) fn request(
        &self,
        now: Nanos,
        (argument, who): (&str, &str),
        controller: &mut Controller,
        (words, astray): (&SharedWords, bool),
    ) -> Result<Value, Value> {
        let (step, rest) = argument.split_once(' ').unwrap_or((argument, ""));
        match (step, rest.trim()) {
            ("plan" | "take-over", rest) => {
                let (request, down) = parse(rest)?;
                let plan = if step == "plan" {
                    controller.plan_recovery(now, request, astray, random_u64())
                } else if controller.members().list().sites().is_some() {
                    controller.plan_take_over(now, request, astray, random_u64())
                } else {
                    return Err(refused("this group has no sites"));
                };
                let plan = plan.map_err(refused)?;
                if plan.is_some() {
                    self.state.lock().assumed_down = down;
                }
                Ok(plan.map_or_else(|| json!({"waits": true}), |plan| self.describe(&plan, words)))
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

    /// Refuses a plan in which a member is silent and has no address or no route. The confirmation
    /// would fail on that too, but only after it has stopped the node.
    pub(super) fn check_silent(&self, plan: Value, names: &Names, list: &MemberList) -> Value {
        let down = &self.state.lock().assumed_down;
        let members = plan["members"].as_array().into_iter().flatten();
        let unknown = members.filter(|member| member["answers"] == false).find_map(|member| {
            let node = NodeId(member["node"].as_u64()?.try_into().ok()?);
            match names.unresolved(node) {
                _ if node == self.own || down.contains(&node.0) => None,
                Some((host, why)) => {
                    Some(SurvivorError::Unresolved { node, host: host.into(), why: why.into() })
                }
                None if self.uses_ip => check_route(list, self.own, node).err(),
                None => None,
            }
        });
        unknown.map_or(plan, refused)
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
