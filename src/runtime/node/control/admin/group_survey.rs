//! Collects the statuses of all members for the admin command `group`.
//!
//! It sends each member the command `status`, which every release accepts from another node.
//! Callers who ask during a survey share its result.

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::node::answer::answer;
use crate::node::catch_up::CatchUpHandler;
use crate::node::catch_up::transport::TransferCommand;
use crate::node::control::cluster::membership::Membership;
use quorate_admin::group::{GroupStatus, Observation};
use quorate_admin::members::Member;
use quorate_admin::protocol::codec::{self, Forward};
use quorate_admin::protocol::{Request, Response};
use quorate_admin::status::{Restart, Status};
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::Controller;
use quorate_io::random::random_u64;

/// How long a survey waits. A live member sends a control message within this time.
const TIMEOUT_NS: u64 = 1500 * Nanos::MILLISECOND;
/// A command is lost if its connection breaks, so it is repeated.
const RETRY_NS: u64 = 400 * Nanos::MILLISECOND;
/// Surveys are numbered above all forwarded commands, and within the integers of JavaScript.
const FIRST_NUMBER: u64 = 1 << 50;

#[derive(Debug)]
pub(crate) struct GroupSurvey {
    first: u64,
    /// The number of the running survey, or else of the next one.
    number: u64,
    running: Option<Running>,
    last_table: GroupStatus,
    /// When and why each member last said that it had failed.
    failures: BTreeMap<NodeId, (Nanos, String)>,
}

#[derive(Debug)]
struct Running {
    started: Nanos,
    ask_at: Nanos,
    own: Status,
    asks: bool,
    /// The members that were asked, and their answers.
    asked: Vec<(NodeId, Option<Status>)>,
}

impl Default for GroupSurvey {
    fn default() -> Self {
        let first = FIRST_NUMBER + (random_u64() >> 16);
        Self {
            first,
            number: first,
            running: None,
            last_table: GroupStatus::default(),
            failures: BTreeMap::new(),
        }
    }
}

impl GroupSurvey {
    /// The admin command `group`. `asks` is whether other nodes accept commands from this one.
    pub(crate) fn request(&mut self, now: Nanos, own: Status, asks: bool) -> Response {
        self.running.get_or_insert_with(|| {
            let others = own.present.iter().filter(|node| asks && **node != own.identity.node);
            let asked = others.map(|node| (NodeId(*node), None)).collect();
            Running { started: now, ask_at: now, own, asks, asked }
        });
        Response::Relayed(self.number)
    }

    /// The admin command `relayed NUMBER`, if the number is a survey's.
    pub(crate) fn result(&self, number: u64) -> Option<Response> {
        if number == self.number && self.running.is_some() {
            return Some(Response::Waiting);
        }
        (self.first..self.number)
            .contains(&number)
            .then(|| Response::Group(Box::new(self.last_table.clone())))
    }

    /// Keeps a failed member's reason for the tables, until that member is heard again.
    pub(crate) fn note_failure(&mut self, now: Nanos, from: NodeId, why: &str) -> Response {
        self.failures.insert(from, (now, why.to_owned()));
        Response::Started
    }

    /// Takes another node's answer, if it belongs to the running survey.
    pub(crate) fn answered(&mut self, from: NodeId, number: u64, text: &str) {
        if let Some(running) = self.running.as_mut().filter(|_| number == self.number)
            && let Some((_, status)) = running.asked.iter_mut().find(|(node, _)| *node == from)
        {
            let response =
                serde_json::from_str(text).ok().and_then(|json| codec::decode(json).ok());
            *status = response.and_then(|json| serde_json::from_value(json).ok());
        }
    }

    /// Sends the commands, and ends the survey once all have answered or the time is up.
    pub(crate) fn poll(
        &mut self,
        now: Nanos,
        controller: &Controller,
        members: &Membership,
        catch_up: &mut CatchUpHandler,
    ) {
        let Some(running) = &mut self.running else { return };
        let silent = running.asked.iter().filter(|(_, status)| status.is_none());
        let silent: Vec<_> = silent.map(|(node, _)| *node).collect();
        if silent.is_empty() || now.since(running.started) >= TIMEOUT_NS {
            self.last_table = running.table(now, controller, members);
            self.failures.retain(|node, (at, _)| members.addresses.heard(*node) <= Some(*at));
            for row in self.last_table.members.iter_mut().filter(|row| row.restart.is_none()) {
                if let Some((_, why)) = self.failures.get(&NodeId(row.node)) {
                    row.restart =
                        Some(answer!(Restart { failure: Some(why.clone()), ..Restart::default() }));
                }
            }
            (self.running, self.number) = (None, self.number + 1);
        } else if now >= running.ask_at {
            running.ask_at = now.plus(RETRY_NS);
            let line = &Request::Status.to_string();
            let text = Forward { who: "group", line, condition: None }.encode();
            for node in silent {
                catch_up.order(node, TransferCommand::PassOn(node, self.number, text.clone()));
            }
        }
    }
}

impl Running {
    fn table(&self, now: Nanos, controller: &Controller, members: &Membership) -> GroupStatus {
        let observe = |member: Member| {
            let (node, is_own) = (NodeId(member.node), member.node == self.own.identity.node);
            let asked = self.asked.iter().find(|(asked, _)| *asked == node);
            let status = if is_own { Some(&self.own) } else { asked.and_then(|it| it.1.as_ref()) };
            let heard = members.addresses.heard(node);
            // A member that died a moment ago is still listed as present.
            let is_heard = match asked {
                Some(_) => heard.is_some_and(|at| at > self.started),
                None => self.own.present.contains(&member.node),
            };
            let level = heard.map(|_| controller.levels().of(node).unwrap_or(0));
            Observation {
                member,
                status,
                reachable: status.is_some() || is_heard,
                silent_ms: heard.map(|at| now.since(at) / Nanos::MILLISECOND),
                feature_level: if is_own { Some(NEWEST_LEVEL) } else { level },
            }
        };
        let observed: Vec<_> = Member::all(controller.members().list()).map(observe).collect();
        GroupStatus::new(&self.own, self.asks, &observed, Timestamp::now())
    }
}
