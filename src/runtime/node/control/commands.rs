//! Parses and authorizes admin commands, and gives each to its handler or forwards it to another node.

use std::sync::atomic::Ordering;

use serde_json::Value;

use super::admin::exports;
use super::cluster::recovery::{self, Survivor};
use super::cluster::{limits, member_request, service_version, sites, skip, upgrade};
use super::permissions::Sender;
use super::security::identities;
use super::security::operators::COMPARE_PREFIX;
use super::security::rotation::{OFFER_PREFIX, REQUEST_PREFIX};
use super::storage::disk_health;
use super::thread::ControlThread;
use quorate_admin::authorization::{Condition, Role, short_name};
use quorate_admin::protocol::codec::{self, Forward};
use quorate_admin::protocol::response::{Transferring, audit_outcome};
use quorate_admin::protocol::{Answer, Form, Hex, Refusal, Request, Response, Route, Scope};
use quorate_admin::recovery::PlanRequest;

use crate::node::catch_up::transport::{Passed, TransferCommand};
use crate::node::process::{FAILURE_PREFIX, Running, Task};
use crate::node::threads::refresh::Freshness;
use quorate_admin::socket::Line;
use quorate_admin::telemetry::stages;
use quorate_base::frame::controls::Who;
use quorate_base::frame::fix_operation::Action;
use quorate_base::frame::held_calls::Decision;
use quorate_base::frame::identities::Change;
use quorate_base::frame::skip::Resolution;
use quorate_base::limits::{FRAME_HEADER_BYTES, LOG_MAX};
use quorate_base::link::{Layout, Purpose, SharedWords};
use quorate_base::types::{Chain, Nanos, NodeId, Position, Sequence};
use quorate_control::catch_up::{CatchUpRequest, RangeRequest};
use quorate_control::election::CoreStatus;
use quorate_io::clock::SystemClock;
use quorate_replica::clients::names::NameFilter;
use quorate_sdk::security::directory::Contents;

impl ControlThread {
    /// Answers one line from the admin socket or the HTTP server.
    pub(super) fn answer(&mut self, sender: Sender<'_>, line: &str, now: Nanos) -> Value {
        codec::encode(&self.authorize_and_run(sender, line, now))
    }

    /// Answers a line from the admin socket, unless it must wait for a duty cycle of the core.
    pub(super) fn answer_socket(
        &mut self,
        Line { peer, text, waits_since }: Line<'_>,
        core: Freshness,
    ) -> Option<String> {
        if matches!(text.parse(), Ok(Request::FreshStatus)) {
            // The line may have arrived after this cycle began.
            let asked = *waits_since.get_or_insert_with(|| SystemClock.now());
            if core.holds_back(asked) {
                self.core.refresh.ask(asked);
                self.core.waker.wake();
                return None;
            }
        }
        Some(self.answer(Sender::User(peer), text, core.now).to_string())
    }

    /// Runs at most one job of the HTTP thread.
    #[cfg(feature = "http")]
    pub(super) fn serve_http(&mut self, now: Nanos) {
        use quorate_base::frame::locations::RecordKind;
        use quorate_monitoring::http::bridge::{Job, Sample};
        match self
            .admin
            .http
            .as_mut()
            .and_then(|http| http.poll(now, &self.security, &mut self.events))
        {
            // A command whose caller was told of a timeout must not run later.
            Some(Job::Command { caller, line, reply }) if !reply.is_closed() => {
                let _ = reply.send(self.answer(Sender::Operator(&caller), &line, now));
            }
            Some(Job::Sample { reply }) if !reply.is_closed() => {
                let (status, members) =
                    (self.status(now), self.cluster.members.status(&self.controller));
                let records = self.locations.known.all();
                let records =
                    records.filter(|kept| kept.record.kind() == Some(RecordKind::Location));
                let locations = records.map(|kept| kept.assigned).collect();
                let rows = self.fix.iter().flat_map(|fix| fix.rows.iter());
                let time = quorate_io::clock::wall_time();
                let fix_sessions = rows.map(|row| row.at(time)).collect();
                let dialled = self.fix.iter().flat_map(|fix| fix.cancels.iter());
                let fix_unreconciled = dialled.map(|it| (it.party, it.is_unreconciled)).collect();
                let backup_at_s = self.admin.last_backup.at_s;
                let margins =
                    self.subscribers.as_ref().map(|all| all.state().lock().margins.clone());
                let margins = margins.unwrap_or_default();
                // The health names an incomplete log in place of the snapshots.
                let snapshots_fail = status.histories.incomplete.is_none()
                    && self.storage.snapshots.problem().is_some();
                let _ = reply.send(Sample {
                    status,
                    members,
                    locations,
                    edges: self.locations.edges(self.commit_position()),
                    failing_modules: self.locations.failing_modules(),
                    fix_sessions,
                    fix_unreconciled,
                    margins,
                    identities: self.security.identities.directory(),
                    backup_at_s,
                    snapshots_fail,
                });
            }
            Some(Job::Streams { reply }) if !reply.is_closed() => {
                let streams = self.admin.http.as_ref().map(|http| http.output.streams());
                let roster = self.subscribers.as_ref().map(|all| all.state().lock().roster.clone());
                let _ = reply.send((streams.unwrap_or_default(), roster.unwrap_or_default()));
            }
            _ => {}
        }
    }

    fn authorize_and_run(&mut self, sender: Sender<'_>, line: &str, now: Nanos) -> Answer {
        let (who, (route, line)) = (&sender.name(), Route::split(line));
        let request: Request = match (line.parse(), Form::of(line)) {
            (Ok(request), _) => request,
            (Err(unknown), None) => return Err(unknown),
            (Err(_), Some(form)) if !self.has_role(sender, form.role) => {
                return self.deny(who, form, form.role, now);
            }
            (Err(malformed), Some(form)) => return self.audit(form, who, line, Err(malformed)),
        };
        let form = request.form();
        let call = match self.permission(sender, &request) {
            Ok(condition) => Forward { who, line, condition },
            Err(role) => return self.deny(who, form, role, now),
        };
        if route == Route::Direct
            || form.scope == Scope::Local
            || self.controller.election().leads()
        {
            return self.run_here(request, &call, now);
        }
        let answer = self.forward_to_leader(&call, now);
        self.audit(form, who, line, answer)
    }

    /// Runs the commands that other nodes forwarded, and stores the answers to those that this node forwarded.
    pub(super) fn receive_forwarded(&mut self, now: Nanos) {
        while let Some(passed) = self.catch_up.passed() {
            match passed {
                Passed::Order { from, number, text } => {
                    let answer = codec::encode(&self.answer_member(from, &text, now));
                    let reply = TransferCommand::Say(from, number, answer.to_string());
                    self.catch_up.order(from, reply);
                }
                Passed::Said { from, number, text } => {
                    self.admin.survey.answered(from, number, &text);
                    self.security.rotation.answered(from, number, &text);
                    self.admin.forwarded.answered(from, number, &text);
                    let (said, events) = ((from, number, text.as_str()), &mut self.events);
                    self.security.operators.answered(said, events);
                    self.security.rotation.receive_key_file(
                        now,
                        said,
                        &mut self.security.keys,
                        events,
                    );
                }
            }
        }
    }

    /// Answers a message of another node's own, or a command that it has forwarded.
    fn answer_member(&mut self, from: NodeId, text: &str, now: Nanos) -> Answer {
        if let Some(offer) = text.strip_prefix(OFFER_PREFIX) {
            self.receive_key_offer(from, offer, now)
        } else if let Some(inventory) = text.strip_prefix(REQUEST_PREFIX) {
            Ok(self.receive_key_request(from, inventory, now))
        } else if let Some(why) = text.strip_prefix(FAILURE_PREFIX) {
            Ok(self.admin.survey.note_failure(now, from, why))
        } else if let Some(digest) = text.strip_prefix(COMPARE_PREFIX) {
            self.security.operators.compare((from, digest), &self.controller, &mut self.events)
        } else {
            self.run_forwarded(from, text, now)
        }
    }

    /// The forwarding node has already authorized the caller, apart from the condition.
    fn run_forwarded(&mut self, from: NodeId, text: &str, now: Nanos) -> Answer {
        let call = Forward::decode(text)?;
        let request: Request = call.line.parse()?;
        if request.form().scope == Scope::Local && !matches!(request, Request::OwnStages(..)) {
            return Err(Refusal::Invalid(format!(
                "`{}` cannot be forwarded",
                request.form().name()
            )));
        }
        let who = &format!("{} at node {from}", call.who);
        self.run_here(request, &Forward { who, ..call }, now)
    }

    /// Checks the condition against this node's state, runs the request, and audits it.
    fn run_here(&mut self, request: Request, call: &Forward<'_>, now: Nanos) -> Answer {
        let (form, condition) = (request.form(), call.condition.as_ref());
        if let Some(role) = condition.and_then(|condition| self.missing_role(&request, condition)) {
            return self.deny(call.who, form, role, now);
        }
        let answer = if form.scope == Scope::Leader && !self.controller.election().leads() {
            Err(Refusal::NotLeader)
        } else {
            self.execute(request, call, now)
        };
        self.audit(form, call.who, call.line, answer)
    }

    fn deny(&mut self, who: &str, form: Form, needed: Role, now: Nanos) -> Answer {
        Err(self.admin.access.deny(now, who, form.name(), needed, &mut self.events))
    }

    /// Completes an answer, and records it if the request can change something.
    fn audit(&mut self, form: Form, who: &str, line: &str, answer: Answer) -> Answer {
        let answer = match answer {
            Err(Refusal::NotLeader) if self.monitor.view.leader().is_none() => {
                Err(Refusal::NoQuorum)
            }
            other => other,
        };
        if form.is_audited {
            // A take-over and a forced recovery are confirmed by the same command.
            let is_take_over = matches!(line.parse(), Ok(Request::ConfirmRecovery(token))
                if self.cluster.recovery.is_take_over(&token));
            let note = if is_take_over { " (site take-over)" } else { "" };
            self.events.audit(who, line, audit_outcome(&answer), note);
        }
        if let Ok(Response::ChangeAccepted(change)) = &answer {
            self.cluster.members.attribute(change.number, who, line);
        }
        answer
    }

    /// Calls the request's handler. This node leads if the request's scope needs that.
    fn execute(&mut self, request: Request, call: &Forward<'_>, now: Nanos) -> Answer {
        let who = short_name(call.who);
        let (by, controller) = (Who::new(who.as_bytes()), &mut self.controller);
        let certificates = &self.security.keys.certificates;
        match request {
            Request::Status | Request::FreshStatus => {
                Ok(Response::Status(Box::new(self.status(now))))
            }
            Request::AwaitStop => {
                self.cluster.group_stop.wait_for_caller(now);
                self.execute(Request::Status, call, now)
            }
            Request::ConfirmStop => {
                self.cluster.group_stop.release(now);
                self.execute(Request::Status, call, now)
            }
            Request::Members => Ok(Response::Members(self.cluster.members.status(controller))),
            Request::Group => {
                let own = self.status(now);
                Ok(self.admin.survey.request(now, own, self.security.has_certificate()))
            }
            Request::Sites => Ok(Response::Sites(sites::list(now, controller))),
            Request::Upgrade => Ok(Response::Upgrade(Box::new(self.upgrade(now).status()))),
            Request::Relayed(number) => {
                let survey = self.admin.survey.result(number);
                let answer = survey.map_or_else(|| self.admin.forwarded.answer(now, number), Ok);
                answer.map_err(|refusal| certificates.explain(now, refusal))
            }
            Request::Frame(node, position) => self.request_frame(node, position, now),
            Request::Stages(node, entry, checksum) => {
                self.request_stages(who, node, &Request::OwnStages(entry, checksum), now)
            }
            Request::OwnStages(entry, checksum) => Ok(self.own_stages(entry, checksum)),
            Request::ProbeDisk => {
                Ok(Response::Queued(disk_health::request_probe(&self.storage.activity)))
            }
            Request::Events(_) | Request::Outage | Request::Slow(..) => {
                Err(Refusal::invalid("only the HTTP server answers this command"))
            }

            Request::ExportConfiguration => Ok(self.admin.exports.configuration()),
            Request::ExportTrust => exports::trust(certificates),
            Request::ExportGuardKey(location) => self.admin.exports.guard_key(location),
            Request::ExportClientKey => Ok(exports::client_key(self.security.keys.guard.keys())),
            Request::Snapshot => Ok(Response::Queued(self.storage.snapshots.request())),
            Request::Bootstrap => super::cluster::founding::request(now, controller),
            Request::BackupDone => {
                self.monitor.probes.vitals.on_disk(|| self.admin.last_backup.record())
            }
            Request::ReloadKeys => self.security.keys.reload(&mut self.events),
            Request::SpreadOperators => {
                Ok(self.security.operators.spread(controller, &mut self.events))
            }
            Request::StopCluster => self.cluster.group_stop.request(now, by, controller),
            Request::Stop | Request::TransferAndStop => {
                self.departure.set_transfer(request == Request::TransferAndStop);
                self.stop.store(true, Ordering::Release);
                Ok(Response::Stopping)
            }
            Request::CheckRestart(node, _)
            | Request::CheckRollBack(node, _)
            | Request::CheckKeepResults(node, _)
            | Request::RestartGateway(node, _)
            | Request::ClaimRestart(node)
            | Request::ReleaseRestart(node)
            | Request::Restart(node, _)
                if node != controller.members().own() =>
            {
                self.forward_to_member(node, call, now)
            }
            Request::CheckRestart(_, ticket) => self.ask_process(Task::Restart, ticket, now),
            Request::CheckRollBack(_, ticket) => self.ask_process(Task::RollBack, ticket, now),
            Request::CheckKeepResults(_, ticket) => {
                self.ask_process(Task::KeepResults, ticket, now)
            }
            Request::RestartGateway(_, ticket) => self.ask_process(Task::Gateway, ticket, now),
            Request::ClaimRestart(_) => Ok(self.departure.claim(Some(now))),
            Request::ReleaseRestart(_) => Ok(self.departure.claim(None)),
            Request::Restart(_, instance) => self.departure.restart(now, instance),

            Request::StepDown => {
                controller.step_down(now).map(transferring).map_err(Refusal::declined)
            }
            Request::Transfer(to) => self.transfer(to, now),
            Request::Member(change) => {
                if self.monitor.identity.drill {
                    member_request::check_for_drill(&change.action)?;
                }
                member_request::request(now, &change, controller)
            }
            Request::SetServiceVersion(version) => {
                service_version::request(controller, version, by)
            }
            Request::Set(setting) => {
                let may_lower = call.condition != Some(Condition::KeepsDurability);
                self.cluster.settings.set(controller, setting, may_lower, by)
            }
            Request::SetExpiredNames(rule) => {
                Ok(self.security.names.set_expired(rule, by, &self.core))
            }
            Request::RaiseLimit(name, value) => limits::request(controller, &name, value, by),
            Request::FinalizeUpgrade => {
                let is_needed = self.upgrade(now).may_finalize()?;
                upgrade::finalize(&mut self.controller, is_needed)
            }
            Request::Skip(entry) => skip::request(controller, Resolution { entry, skip: true }, by),
            Request::Resume(entry) => {
                skip::request(controller, Resolution { entry, skip: false }, by)
            }
            Request::SwitchSite(site) => sites::switch(now, site, controller),
            Request::RenameSite(old, new) => sites::rename(now, old, new, controller),
            Request::RejoinSite(site) => sites::rejoin(now, site, controller),

            Request::PlanRecovery(request) => self.plan_recovery(request, false, now),
            Request::PlanTakeOver(request) => self.plan_recovery(request, true, now),
            Request::ConfirmRecovery(token) => {
                self.cluster.recovery.confirm(now, &token, who, controller)
            }
            Request::RecoveryResult => Ok(Response::RecoveryResult(self.cluster.recovery.result())),
            Request::Surplus => Ok(Response::Surplus(recovery::surplus(controller))),
            Request::Discard => recovery::discard(now, false, who, controller),
            Request::DiscardAll => recovery::discard(now, true, who, controller),

            Request::ListIdentities(after) => Ok(self.security.identities.list(after)),
            Request::ShowIdentity(name, owner) => Ok(self.security.identities.show(name, owner)),
            Request::DeriveCredential(name) => {
                self.security.identities.derive(name, false, &self.security.keys)
            }
            Request::DeriveRenewal(name) => {
                self.security.identities.derive(name, true, &self.security.keys)
            }
            Request::Issue(name, id, key) => {
                self.change_identity(&request, by, &|all| identities::issue(all, name, id, key))
            }
            Request::Replace(name, id, key) | Request::ReplaceAndHold(name, id, key) => {
                self.change_identity(&request, by, &|all| identities::replace(all, name, id, key))
            }
            Request::Revoke(name) | Request::RevokeAndHold(name) => {
                self.change_identity(&request, by, &|all| identities::revoke(all, name))
            }
            Request::Grant(name, owner) => {
                self.change_identity(&request, by, &|all| identities::grant(all, name, owner))
            }
            Request::Withdraw(name, owner) => {
                self.change_identity(&request, by, &|all| identities::withdraw(all, name, owner))
            }

            Request::ListNames(ticket, below, identity) => {
                let filter = identity.map_or(NameFilter::All, NameFilter::Of);
                Ok(self.security.names.list(ticket, below, filter, &self.core))
            }
            Request::ListRetiredNames(ticket, below) => {
                Ok(self.security.names.list(ticket, below, NameFilter::Retired, &self.core))
            }
            Request::ShowNames(ticket, rows) => {
                Ok(self.security.names.show(ticket, &rows, &self.core))
            }
            Request::FindName(ticket, name, identity, id, key) => {
                Ok(self.security.names.find(ticket, &name, identity, id.zip(key), &self.core))
            }
            Request::KeepName(row, identity, name) => {
                self.security.names.keep(row, identity, &name, by, &self.core)
            }
            Request::EndNames(used_ns, rows) => {
                Ok(self.security.names.end(used_ns, &rows, by, &self.core))
            }

            Request::ListCalls(after, ticket) => self.calls.list(after, ticket),
            Request::EndHold(ticket) => self.calls.decide(Decision::EndHold, by, ticket),
            Request::ReleaseCalls(first, last, ticket) => {
                self.calls.decide(Decision::Release { first, last }, by, ticket)
            }
            Request::DropCalls(first, last, ticket) => {
                self.calls.decide(Decision::Drop { first, last }, by, ticket)
            }
            Request::AnswerCall(number, ticket, command) => {
                self.calls.answer(number, &command.unwrap_or_default(), ticket)
            }
            Request::CallReport(ticket) => Ok(self.calls.report(ticket)),

            Request::ListFix(after) => self.list_fix_sessions(after, now),
            Request::ShowFix(name) => self.show_fix_session(&name, now),
            Request::LogOutFix(name, ticket) => self.operate_fix(name, Action::LogOut, ticket, by),
            Request::SuspendFix(name, ticket) => {
                self.operate_fix(name, Action::Suspend, ticket, by)
            }
            Request::ResumeFix(name, ticket) => self.operate_fix(name, Action::Resume, ticket, by),
            Request::CancelFix(name, ticket) => self.operate_fix(name, Action::Cancel, ticket, by),
            Request::KillFix(name, ticket) => self.operate_fix(name, Action::Kill, ticket, by),
            Request::ReconcileFix(name, ticket) => self.reconcile_fix(name, ticket, by),
            Request::SetFixNumbers(name, inbound, outbound, ticket) => {
                self.set_fix_numbers(name, inbound, outbound, ticket, by)
            }

            Request::ShowRotation(node)
            | Request::FinishRotation(node, _)
            | Request::TrustAuthority(node, _)
            | Request::CertificateKey(node)
            | Request::InstallCertificate(node, _)
            | Request::PruneAuthorities(node, _)
                if node != controller.members().own() =>
            {
                self.forward_rotation_step(node, call, now)
            }
            Request::ShowRotation(_) => Ok(self.show_rotation(now)),
            Request::StartRotation => self.start_rotation(false),
            Request::StartRotationWithIdentity => self.start_rotation(true),
            Request::RestartRotation(key) => self.restart_rotation(key, false),
            Request::RestartRotationWithIdentity(key) => self.restart_rotation(key, true),
            Request::AbortRotation(key) => self.abort_rotation(key),
            Request::FinishRotation(_, key) => self.finish_rotation(key),
            Request::TrustAuthority(_, it) => self.security.keys.certificates.trust(&it),
            Request::CertificateKey(_) => self.security.keys.certificates.request(),
            Request::InstallCertificate(_, it) => self.security.keys.certificates.install(&it),
            Request::PruneAuthorities(_, kept) => self.security.keys.certificates.prune(kept.0),

            Request::Locations(kind, id) => {
                Ok(self.locations.records(now, kind.as_deref().zip(id.as_deref())))
            }
            Request::Edges(only) => {
                self.locations.list_edges(self.commit_position(), only.as_deref())
            }
            Request::Location(change) => {
                self.locations.change_location(self.core.port(controller), &change, who, now)
            }
            Request::Task(ref task) | Request::Part(ref task) | Request::Look(ref task) => {
                self.locations.task(now, request.form().name(), task)
            }
            Request::TaskResult(number) => self.locations.tasks.result(number),
        }
    }

    pub(super) fn upgrade(&self, now: Nanos) -> upgrade::View<'_> {
        upgrade::View {
            now,
            controller: &self.controller,
            locations: &self.locations,
            words: self.shared.words(),
            settings: &self.cluster.settings,
            encrypts_by_default: self.security.keys.encrypts_by_default(),
        }
    }

    fn transfer(&mut self, to: NodeId, now: Nanos) -> Answer {
        if self.controller.overwrite().never_leads(to) {
            return Err(Refusal::AlwaysFollows(to));
        }
        self.controller.transfer(now, to).map(|()| transferring(to)).map_err(Refusal::declined)
    }

    fn ask_process(&mut self, task: Task, ticket: Hex, now: Nanos) -> Answer {
        let has_logged_members = self.controller.members().is_logged();
        let running = Running { status: self.status(now), has_logged_members, task };
        self.departure.check(now, ticket, running)
    }

    fn plan_recovery(&mut self, request: PlanRequest, is_take_over: bool, now: Nanos) -> Answer {
        let (words, addresses) = (self.shared.words(), &self.cluster.members.addresses);
        let last = CoreStatus::of(words).recency.last;
        let is_astray = self.storage.disk.store.state().is_some_and(|state| state.is_astray(last));
        let node = Survivor { controller: &mut self.controller, words, addresses, is_astray };
        self.cluster.recovery.plan(now, request, is_take_over, node)
    }

    fn change_identity(
        &self,
        request: &Request,
        by: Who,
        check: &dyn Fn(&Contents) -> Result<Change, Refusal>,
    ) -> Answer {
        let holds_names =
            matches!(request, Request::ReplaceAndHold(..) | Request::RevokeAndHold(_));
        self.security.identities.propose(check, holds_names, by, &self.core)
    }

    fn forward_to_leader(&mut self, call: &Forward<'_>, now: Nanos) -> Answer {
        if self.controller.is_removed() {
            return Err(Refusal::declined("this node was removed from the cluster"));
        }
        // Without certificates the leader cannot tell who forwards a command.
        let leader = self.monitor.view.leader().filter(|_| self.security.has_certificate());
        Ok(self.forward(leader.ok_or(Refusal::NotLeader)?, call, now))
    }

    fn forward_to_member(&mut self, node: NodeId, call: &Forward<'_>, now: Nanos) -> Answer {
        if !self.controller.members().list().members().any(|member| member.node() == node) {
            return Err(Refusal::Invalid(format!("node {node} is not a member")));
        }
        if !self.security.has_certificate() {
            let why = "asking another node requires certificates; set keys.certificate";
            return Err(Refusal::invalid(why));
        }
        Ok(self.forward(node, call, now))
    }

    pub(super) fn forward(&mut self, to: NodeId, call: &Forward<'_>, now: Nanos) -> Response {
        let number = self.admin.forwarded.begin(now, to);
        self.catch_up.order(to, TransferCommand::PassOn(to, number, call.encode()));
        Response::Relayed(number)
    }

    /// Asks another node for the header of its committed frame at a position.
    fn request_frame(&mut self, node: NodeId, from: Position, now: Nanos) -> Answer {
        if from.0 >= LOG_MAX {
            return Err(Refusal::Invalid(format!("position {from} is not below {LOG_MAX}")));
        }
        let number = self.admin.forwarded.begin(now, node);
        let to = from.plus(FRAME_HEADER_BYTES as u64);
        let range = RangeRequest { number, purpose: Purpose::Repair, from, to };
        self.catch_up.order(node, TransferCommand::Ask(node, CatchUpRequest::Range(range)));
        Ok(Response::Relayed(number))
    }

    /// Asks another node for the latency trace of an entry.
    fn request_stages(&mut self, who: &str, node: NodeId, request: &Request, now: Nanos) -> Answer {
        if !self.security.has_certificate() {
            let why = "asking another node requires certificates; set keys.certificate";
            return Err(Refusal::invalid(why));
        }
        Ok(self.forward(node, &Forward { who, line: &request.to_string(), condition: None }, now))
    }

    fn own_stages(&self, entry: Sequence, checksum: Chain) -> Response {
        let layout = Layout::parse(&SharedWords::layout()).unwrap_or_default();
        Response::Stages(stages::trace(&layout, &self.shared.words().values(), entry, checksum))
    }
}

fn transferring(to: NodeId) -> Response {
    Response::Transferring(Transferring { handing_to: to.0 })
}
