//! The admin command `recover`: the plan of a forced recovery on a running survivor, its
//! confirmation, and its result.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use crate::control::controller::Controller;
use crate::control::forced_recovery::online::Request;
use crate::control::forced_recovery::survivor;
use crate::frame::members::ListedMember;
use crate::io::random::random_u64;
use crate::limits::NODES_MAX;
use crate::link::SharedWords;
use crate::runtime::admin::commands::{answer, invalid, refused};
use crate::runtime::admin::recovery::{Plan, PlanRequest, PlannedMember, Progress, time_text};
use crate::runtime::config::Settings;
use crate::runtime::node::forced_state::SharedForced;
use crate::text::escape;
use crate::types::{Nanos, NodeId, Timestamp};

pub(crate) struct RecoveryHandler {
    state: SharedForced,
    own: NodeId,
    name: String,
}

impl RecoveryHandler {
    pub(crate) fn new(settings: &Settings, state: SharedForced) -> Self {
        Self { state, own: settings.node.id, name: settings.own().name.clone() }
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
            ("plan", rest) => {
                let plan = controller.plan_recovery(now, parse(rest)?, astray, random_u64());
                let plan = plan.map_err(refused)?;
                Ok(plan.map_or_else(|| json!({"waits": true}), |plan| self.describe(&plan, words)))
            }
            ("confirm", token) => {
                controller.confirm_recovery(now, token, who).map_err(refused)?;
                self.state.lock().progress = Progress::Running;
                Ok(json!({"recovering": true}))
            }
            ("result", "") => Ok(answer(&self.state.lock().progress)),
            _ => Err(invalid(format!(
                "invalid argument {}; expected `recover plan [JSON]`, `recover confirm PLAN` or \
                 `recover result`",
                escape::quoted(argument)
            ))),
        }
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
