//! Authorizes admin commands and dispatches them to the handlers, or forwards them to another node.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use super::cluster::settings::ClusterSettings;
use super::cluster::{membership, service_version, sites, skip, upgrade};
use super::storage::disk_health;
use super::thread::ControlThread;
use crate::control::election::{Glance, TransferRefusal};
use crate::control::lane::{LaneRequest, RangeRequest};
use crate::frame::levels::LEVEL_4;
use crate::io::net::peer::Peer;
use crate::limits::{FRAME_HEADER_BYTES, LOG_MAX};
use crate::link::{Layout, Purpose, SharedWords};
use crate::runtime::admin::authorization::{Condition, Permission};
use crate::runtime::admin::commands::{
    Command, NOT_LEADER, Request, answer, invalid, refused, short_name,
};
use crate::runtime::node::catch_up::transport::{Passed, TransferCommand};
use crate::runtime::telemetry::stages;
use crate::text::escape;
use crate::types::{Chain, Nanos, NodeId, Position, Sequence};

impl ControlThread {
    /// Answers one line from the admin socket.
    pub(super) fn answer(&mut self, peer: &Peer, line: &str, now: Nanos) -> Value {
        self.answer_as(&peer.name(), line, now, |node, request| node.permission(peer, request))
    }

    /// Runs at most one job of the HTTP thread.
    #[cfg(feature = "http")]
    pub(super) fn serve_http(&mut self, now: Nanos) {
        use crate::frame::locations::RecordKind;
        use crate::runtime::http::bridge::{Job, Sample};
        match self
            .admin
            .http
            .as_mut()
            .and_then(|http| http.poll(now, &self.security.keys, &mut self.events))
        {
            // A command whose caller was told of a timeout must not run later.
            Some(Job::Command { caller, line, reply }) if !reply.is_closed() => {
                let answer = self.answer_as(&caller.name, &line, now, |_, request| {
                    super::permissions::by_role(request, |role| role <= caller.role)
                });
                let _ = reply.send(answer);
            }
            Some(Job::Sample { reply }) if !reply.is_closed() => {
                let (status, members) =
                    (self.status(now), self.cluster.members.status(&self.controller));
                let records = self.locations.known.all();
                let records =
                    records.filter(|kept| kept.record.kind() == Some(RecordKind::Location));
                let locations = records.map(|kept| kept.assigned).collect();
                let _ = reply.send(Sample { status, members, locations });
            }
            Some(Job::Streams { reply }) if !reply.is_closed() => {
                let streams = self.admin.http.as_ref().map(|http| http.output.streams());
                let roster = self.subscribers.as_ref().map(|all| all.state().lock().roster.clone());
                let _ = reply.send((streams.unwrap_or_default(), roster.unwrap_or_default()));
            }
            _ => {}
        }
    }

    fn answer_as(
        &mut self,
        who: &str,
        line: &str,
        now: Nanos,
        permission: impl FnOnce(&Self, &Request<'_>) -> Permission,
    ) -> Value {
        let for_leader = line.strip_prefix("lead ");
        let request = match Request::parse(for_leader.unwrap_or(line)) {
            Ok(request) => request,
            Err(answer) => return answer,
        };
        let condition = match permission(self, &request) {
            Ok(condition) => condition,
            Err(role) => {
                return self.admin.access.deny(now, who, request.name, role, &mut self.events);
            }
        };
        if for_leader.is_none() || !request.is_for_leader() || self.controller.election().leads() {
            return self.decide(&request, condition.as_ref(), who, now);
        }
        let answer = match condition {
            None => self.forward_to_leader(who, request.line, now),
            Some(condition) if self.controller.levels().in_use() >= LEVEL_4 => {
                self.forward_to_leader(who, &format!("{}\n{}", request.line, json!(condition)), now)
            }
            Some(_) => refused(format!(
                "below feature level 4 only the leader can authorize this command, and {NOT_LEADER}"
            )),
        };
        self.audit(&request, who, answer)
    }

    /// Runs the commands that other nodes forwarded, and stores the answers to those that this node forwarded.
    pub(super) fn receive_forwarded(&mut self, now: Nanos) {
        while let Some(passed) = self.catch_up.passed() {
            match passed {
                Passed::Order { from, number, text } => {
                    let (who, line) = text.split_once('\n').unwrap_or(("somebody", &text));
                    let answer = self.answer_forwarded(&format!("{who} at node {from}"), line, now);
                    let reply = TransferCommand::Say(from, number, answer.to_string());
                    self.catch_up.order(from, reply);
                }
                Passed::Said { from, number, text } => {
                    self.admin.survey.answered(from, number, &text);
                    self.admin.forwarded.answered(from, number, text);
                }
            }
        }
    }

    /// The forwarding node has already authorized `who`, apart from a condition on a second line.
    fn answer_forwarded(&mut self, who: &str, text: &str, now: Nanos) -> Value {
        let (line, condition) = text.split_once('\n').unwrap_or((text, "null"));
        let condition: Option<Condition> = match serde_json::from_str(condition) {
            Ok(condition) => condition,
            Err(error) => return invalid(format!("invalid forwarded condition: {error}")),
        };
        match Request::parse(line) {
            Ok(request) if request.command == Command::Stages => self.own_stages(request.argument),
            Ok(request) if request.is_for_leader() => {
                self.decide(&request, condition.as_ref(), who, now)
            }
            Ok(request) => invalid(format!("`{}` cannot be forwarded", request.name)),
            Err(answer) => answer,
        }
    }

    /// Checks the condition against this node's state, and runs the request.
    fn decide(
        &mut self,
        request: &Request<'_>,
        condition: Option<&Condition>,
        who: &str,
        now: Nanos,
    ) -> Value {
        if let Some(role) = condition.and_then(|condition| self.missing_role(request, condition)) {
            return self.admin.access.deny(now, who, request.name, role, &mut self.events);
        }
        let answer = match condition {
            Some(Condition::KeepsDurability) => {
                ClusterSettings::raise(&mut self.controller, request.argument, short_name(who))
            }
            _ => self.execute(request, who, now),
        };
        self.audit(request, who, answer)
    }

    fn audit(&mut self, request: &Request<'_>, who: &str, answer: Value) -> Value {
        if request.is_audited() {
            self.events.order(who, request.line, &answer);
        }
        answer
    }

    fn execute(&mut self, request: &Request<'_>, who: &str, now: Nanos) -> Value {
        let Request { name, command, argument, .. } = *request;
        let who = short_name(who);
        match command {
            Command::Status => {
                self.cluster.group_stop.on_status(now, argument);
                answer(&self.status(now))
            }
            Command::Members => answer(&self.cluster.members.status(&self.controller)),
            Command::Group => {
                let own = self.status(now);
                self.admin.survey.request(now, own, self.security.has_certificate())
            }
            Command::Export => {
                self.admin.exports.answer(argument, &self.security.keys.certificates)
            }
            Command::Member => membership::request(now, argument, &mut self.controller),
            Command::Sites => sites::list(now, &self.controller),
            Command::Site => sites::request(now, request.line, &mut self.controller)
                .unwrap_or_else(|error| error),
            Command::Locations => self.locations.json(now, argument),
            Command::Location => {
                let core = self.core.port(&self.controller);
                self.locations.change_location(core, argument, who, now)
            }
            Command::Tasks => self.locations.tasks.json(argument),
            Command::Task | Command::Part | Command::Look => {
                self.locations.task(now, name, argument)
            }
            Command::Stop => self.request_stop(argument, who, now),
            Command::Snapshot => self.storage.snapshots.request(),
            Command::ProbeDisk => disk_health::request_probe(&self.storage.activity),
            Command::Set => match service_version::value_in(argument) {
                Some(value) => service_version::request(&mut self.controller, value, who),
                None => ClusterSettings::set(&mut self.controller, argument, who),
            },
            Command::Skip | Command::Resume => {
                skip::request(&mut self.controller, command == Command::Skip, argument, who)
            }
            Command::Recover => self.recover(argument, who, now),
            Command::ReloadKeys => self.security.keys.reload(&mut self.events),
            Command::StepDown => transfer_answer(self.controller.step_down(now)),
            Command::Transfer => match argument.trim().parse().map(NodeId) {
                Ok(node) if self.controller.overwrite().never_leads(node) => refused(format!(
                    "node {node} runs with DELTACONTROL_ALWAYS_SLAVE=YES and cannot become leader"
                )),
                Ok(node) => transfer_answer(self.controller.transfer(now, node).map(|()| node)),
                Err(_) => usage("transfer NODE", argument),
            },
            Command::Identities => {
                self.security.identities.view(argument).unwrap_or_else(|error| error)
            }
            Command::Credential => {
                self.security.identities.derive(argument).unwrap_or_else(|error| error)
            }
            Command::Identity => {
                let node =
                    (self.controller.election().leads(), self.controller.levels().in_force());
                let answer = self.security.identities.request((argument, who), node, &self.core);
                answer.unwrap_or_else(|error| error)
            }
            Command::Relayed => self
                .admin
                .survey
                .result(argument)
                .unwrap_or_else(|| self.admin.forwarded.answer(now, argument)),
            Command::Upgrade => answer(&self.upgrade(now).status()),
            Command::FinalizeUpgrade => match self.upgrade(now).may_finalize() {
                Ok(is_needed) => upgrade::finalize(&mut self.controller, is_needed),
                Err(refusal) => refusal,
            },
            Command::Frame => self.request_frame(argument, now),
            Command::Stages => self.request_stages(who, argument, now),
        }
    }

    pub(super) fn upgrade(&self, now: Nanos) -> upgrade::View<'_> {
        upgrade::View {
            now,
            controller: &self.controller,
            locations: &self.locations,
            words: self.shared.words(),
            may_pack: self.cluster.levels.may_pack,
        }
    }

    fn recover(&mut self, argument: &str, who: &str, now: Nanos) -> Value {
        let words = self.shared.words();
        let last = Glance::of(words).recency.last;
        let astray = self.storage.disk.state().is_some_and(|state| state.is_astray(last));
        let node = (words, &self.cluster.members.addresses, astray);
        let answer =
            self.cluster.recovery.request(now, (argument, who), &mut self.controller, node);
        answer.unwrap_or_else(|error| error)
    }

    fn request_stop(&mut self, argument: &str, who: &str, now: Nanos) -> Value {
        match argument {
            "" => {
                self.stop.store(true, Ordering::Release);
                json!({"stopping": true})
            }
            "group" => self.cluster.group_stop.request(now, who, &mut self.controller),
            _ => usage("stop [group]", argument),
        }
    }

    fn forward_to_leader(&mut self, who: &str, line: &str, now: Nanos) -> Value {
        if self.controller.is_removed() {
            return refused("this node was removed from the group");
        }
        // Without certificates the leader cannot tell who forwards a command.
        match self.monitor.view.leader().filter(|_| self.security.has_certificate()) {
            Some(leader) => self.forward(leader, who, line, now),
            None => refused(NOT_LEADER),
        }
    }

    /// Sends a command to another node. The answer holds the number to pass to `relayed`.
    fn forward(&mut self, to: NodeId, who: &str, line: &str, now: Nanos) -> Value {
        let number = self.admin.forwarded.begin(now, to);
        self.catch_up.order(to, TransferCommand::PassOn(to, number, format!("{who}\n{line}")));
        json!({"relayed": number})
    }

    /// Asks another node for the header of its committed frame at a position.
    fn request_frame(&mut self, argument: &str, now: Nanos) -> Value {
        let Some((node, from)) = pair(argument).filter(|(_, position)| *position < LOG_MAX) else {
            return usage("frame NODE POSITION", argument);
        };
        let (node, from) = (NodeId(node), Position(from));
        let number = self.admin.forwarded.begin(now, node);
        let to = from.plus(FRAME_HEADER_BYTES as u64);
        let range = RangeRequest { number, purpose: Purpose::Repair, from, to };
        self.catch_up.order(node, TransferCommand::Ask(node, LaneRequest::Range(range)));
        json!({"relayed": number})
    }

    /// Asks another node for the latency trace of an entry.
    fn request_stages(&mut self, who: &str, argument: &str, now: Nanos) -> Value {
        let Some((node, entry)) = pair::<u16, String>(argument) else {
            return usage("stages NODE ENTRY CHECKSUM", argument);
        };
        if !self.security.has_certificate() {
            return invalid("asking another node requires certificates; set keys.certificate");
        }
        self.forward(NodeId(node), who, &format!("stages {entry}"), now)
    }

    fn own_stages(&self, argument: &str) -> Value {
        let Some((sequence, chain)) = pair(argument) else {
            return usage("stages NODE ENTRY CHECKSUM", argument);
        };
        let layout = Layout::parse(&SharedWords::layout()).unwrap_or_default();
        let values = self.shared.words().values();
        stages::told(&layout, &values, Sequence(sequence), Chain(chain)).into()
    }
}

/// Parses the first word and the rest.
fn pair<A: core::str::FromStr, B: core::str::FromStr>(argument: &str) -> Option<(A, B)> {
    let (first, rest) = argument.split_once(' ')?;
    Some((first.parse().ok()?, rest.parse().ok()?))
}

fn usage(form: &str, argument: &str) -> Value {
    invalid(format!("invalid argument {}; expected `{form}`", escape::quoted(argument)))
}

fn transfer_answer(started: Result<NodeId, TransferRefusal>) -> Value {
    started.map_or_else(refused, |to| json!({"handing_to": to.0}))
}
