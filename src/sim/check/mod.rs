//! The safety checkers. The simulator reports thread steps and client replies to `Checks`, which
//! passes them to one submodule per family of properties.
//!
//! # Invariants
//!
//! Four of the five properties in Figure 3 of the Raft paper have direct checkers:
//!
//! * Election Safety: `one_leader`, `one_vote` and `elected`, in `leadership.rs`.
//! * Log Matching: `log_matching`, in `log.rs`.
//! * Leader Completeness: `leader_completeness`, in `log.rs`.
//! * State Machine Safety: `committed_changed` in `log.rs`; `applied_order` and `state_hash` in
//!   `history.rs`.
//!
//! Each submodule lists its further invariants. Most checks are suspended after a forced recovery,
//! which may lose committed entries.

pub(crate) mod bank;
mod claims;
mod commands;
mod effects;
mod frames;
mod held_names;
pub(crate) mod hellos;
mod history;
mod leadership;
mod levels;
mod local;
mod log;
mod output;
mod quotas;
mod room;
mod sessions;
pub(crate) mod slow_reports;

use bank::Bank;
use claims::Claims;
use commands::Commands;
use effects::Effects;
use history::History;
use leadership::Leaderships;
use local::Locals;
use log::Logs;
pub(crate) use output::Subscribers;
use room::Room;
use sessions::Sessions;
pub(crate) use sessions::{Note, Noted, command_hash};

use crate::faults::members::Voters;
use crate::host::machine::{Process, SimCore, Started};
use crate::workload::client::{ClientResult, Ended};
use crate::workload::reader::Read;
use crate::world::coverage::Coverage;
use crate::world::plan::Plan;
use crate::world::wire::{Endpoint, SharedPort};
use quorate_base::frame::Predecessor;
use quorate_base::frame::versions::ApplyStop;
use quorate_base::link::{HardState, Shared};
use quorate_base::types::{Leadership, Nanos, NodeId, Position, Sequence};
use quorate_client::ReadOutcome;
use quorate_control::membership::changes::{Changes, MembershipChange};
use quorate_control::message::VoterStatus;
use quorate_control::output::Report;
use quorate_journal::storage::memory_disk::MemoryDisk;
use quorate_replica::Observation;

/// A violated property.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The name of the checker that detected it.
    pub checker: &'static str,
    /// What happened.
    pub text: String,
}

impl Violation {
    pub(crate) fn new(checker: &'static str, text: String) -> Self {
        Self { checker, text }
    }

    /// The cluster did not recover in time.
    pub(crate) fn liveness(text: String) -> Self {
        Self::new("liveness", text)
    }

    /// A follower abandoned a leader that it could still hear.
    pub(crate) fn deposed(text: String) -> Self {
        Self::new("heard_leader_deposed", text)
    }

    /// Fails if `wrong` describes a forged or replayed datagram that a node accepted.
    pub(crate) fn keyed(wrong: Option<String>) -> Result<(), Self> {
        wrong.map_or(Ok(()), |text| Err(Self::new("keyed", text)))
    }

    /// A node has met a version or a limit that it cannot run, or its replay contradicts its records.
    pub(crate) fn service_stopped(node: usize, why: ApplyStop) -> Self {
        let checker = match why {
            ApplyStop::Mismatch { .. } => "replay_hash",
            ApplyStop::Room { .. } => "limits",
            _ => "service_version",
        };
        Self::new(checker, format!("node {node}: {why}"))
    }

    /// A node failed to restart.
    pub(crate) fn recovery(text: String) -> Self {
        Self::new("recovery", text)
    }
}

/// Names of all checkers.
pub const CHECKERS: &[&str] = &[
    "one_leader",
    "leader_completeness",
    "one_vote",
    "never_leads",
    "elected",
    "one_generation",
    "heard_leader_deposed",
    "readmitted_early",
    "site_switch",
    "cluster_time",
    "timers",
    "events",
    "output",
    "stream_resume",
    "stream_history",
    "stream_current",
    "stream_access",
    "stream_whole",
    "stream_progress",
    "mold_requests",
    "typed_state",
    "typed_effects",
    "session_close",
    "cut_kept",
    "fence",
    "log_matching",
    "committed_cut",
    "committed_changed",
    "committed_on_a_quorum",
    "snapshot_committed",
    "own_term_commit",
    "check_quorum",
    "durable_lost",
    "promise_lost",
    "state_hash",
    "replay_hash",
    "service_version",
    "limits",
    "applied_twice",
    "logged_twice",
    "same_bytes",
    "expired",
    "fenced",
    "takeover",
    "applied_order",
    "answered_too_early",
    "acknowledged_lost",
    "linearizable",
    "local_answer",
    "local_lag",
    "local_demand",
    "local_backward",
    "local_wait",
    "wrong_answer",
    "keyed",
    "replayed_hello",
    "in_charge",
    "lost_in_silence",
    "one_end",
    "skip",
    "forced_needlessly",
    "overwrite",
    "one_history",
    "accepted_loss",
    "keeps_serving",
    "client_history",
    "backlog",
    "fairness",
    "feature_level",
    "revoked",
    "session_quota",
    "held_names",
    "discard_report",
    "history_notes",
    "failback",
    "raised_durability",
    "bad_disk",
    "tie_breaker",
    "key_rotation",
    "site_take_over",
    "catches_up",
    "snapshot_request",
    "snapshot_history",
    "snapshot_rot",
    "space_returned",
    "log_reserve",
    "space_refusal",
    "serves_on_tight_disk",
    "backup",
    "restore",
    "log_copy",
    "fix_operation",
    "sole_voter",
    "site_edit",
    "replacement",
    "dns_name",
    "new_address",
    "schema",
    "slow_report",
    "catch_up_frame",
    "operator_success",
    "corrupt_frame",
    "liveness",
    "recovery",
];

/// All checkers of a run.
pub(crate) struct Checks {
    plan: Plan,
    logs: Logs,
    leaderships: Leaderships,
    claims: Claims,
    history: History,
    commands: Commands,
    levels: levels::Levels,
    /// `None` for a guest service, whose clients take no notes.
    sessions: Option<Sessions>,
    locals: Locals,
    room: Room,
    effects: Effects,
    /// Takes the place of `effects`, and is never suspended.
    pub(crate) bank: Option<Bank>,
    /// Checks are suspended, because the quorum was lost permanently or the service panics.
    pub(crate) rests: bool,
    /// The last node whose service was made to diverge.
    last_diverged: Option<usize>,
    /// The survivor of a forced recovery. Its log is still checked for duplicate commands.
    survivor: Option<usize>,
}

type Checked = Result<(), Violation>;

fn voters(plan: &Plan) -> Vec<NodeId> {
    plan.voters().map(|node| NodeId(node as u16)).collect()
}

impl Checks {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            plan: plan.clone(),
            logs: Logs::new(plan),
            leaderships: Leaderships::new(plan),
            claims: Claims::default(),
            history: History::new(plan.nodes, voters(plan)),
            commands: Commands::default(),
            levels: levels::Levels::default(),
            sessions: plan.guest.is_none().then(Sessions::default),
            locals: Locals::default(),
            room: Room::new(plan),
            effects: Effects::default(),
            bank: plan.pays.then(Bank::default),
            rests: false,
            last_diverged: None,
            survivor: None,
        }
    }

    /// Runs the leadership, log and state checks after a step of the core of `node`.
    pub(crate) fn core_stepped(
        &mut self,
        now: Nanos,
        node: usize,
        core: &SimCore,
        observed: &Observation,
        shared: &Shared,
    ) -> Checked {
        if self.survivor == Some(node) {
            return self.commands.follow(core, observed.applied.0);
        }
        if self.rests {
            return Ok(());
        }
        let voters = Voters::of(&self.plan, core);
        self.leaderships.fence(node, observed)?;
        self.leaderships.quorum(now, node, observed, voters)?;
        self.logs.follow(now, node, core, observed, voters)?;
        self.claims.see_list(core.list(), observed.commit);
        self.history.time(node, core.state().time())?;
        if self.leaderships.role(node, observed, voters)? {
            self.logs.leader_is_complete(node, observed.fence)?;
        }
        self.room.look(&self.plan, node, core);
        self.levels.follow(core, observed.applied.0)?;
        quotas::check(&self.plan, node, core)?;
        self.history.applied(node, core.state().service())?;
        self.commands.follow(core, observed.applied.0)?;
        self.sessions.as_mut().map_or(Ok(()), |it| it.follow(core, observed.applied.0))?;
        self.history.hash(node, shared)
    }

    /// Checks timers and service events after a step of the core of `node`.
    pub(crate) fn effects(
        &mut self,
        node: usize,
        now: Nanos,
        process: &mut Process,
        coverage: &mut Coverage,
    ) -> Checked {
        if let Some(bank) = &mut self.bank {
            return bank.look(node, now, process, coverage);
        }
        if self.rests {
            // The handler goes on unchecked, or the senders would wait for it. It may still owe an
            // acknowledgement from before.
            process.event_receiver.taken_through(process.event_seen);
            while let Some((delivery, _)) = process.event_receiver.try_take() {
                process.event_receiver.acknowledge(delivery);
            }
            return Ok(());
        }
        claims::restoring(node, process)?;
        let handler_ns = if now.0 < self.plan.chaos_ns { self.plan.load.handler_ns } else { 0 };
        let asks = self.effects.asks(now, handler_ns);
        self.room.check_admission(&self.plan, node, &process.core, asks)?;
        self.effects.look(node, now, handler_ns, process, coverage)
    }

    /// Checks the datagrams that the owner of `port` is about to send.
    pub(crate) fn sends(&mut self, from: Endpoint, port: &SharedPort) -> Checked {
        if self.rests {
            return Ok(());
        }
        self.levels.sends(from, &port.borrow().outbox)
    }

    /// Records that `node` has accepted the operator's request with this number.
    pub(crate) fn change_asked(&mut self, node: usize, number: u64, change: MembershipChange) {
        self.claims.note_request(node, number, change);
    }

    /// Checks what `node` would now answer about that request.
    pub(crate) fn change_answered(&mut self, node: usize, members: &Changes) -> Checked {
        if self.rests {
            return Ok(());
        }
        self.claims.answer(node, members)
    }

    /// Checks that a report of `node` is true.
    pub(crate) fn reported(&self, node: usize, report: &Report, members: &Changes) -> Checked {
        if self.rests {
            return Ok(());
        }
        self.claims.report(node, report, members)
    }

    /// Checks that `node` has a reason to report a frame that failed verification.
    pub(crate) fn bad_frame_reported(&mut self, node: usize, position: Position) -> Checked {
        if self.rests {
            return Ok(());
        }
        self.logs.frames.bad_frame_reported(node, position)
    }

    /// Records that `node` received from `from` an echo of a timestamp that it sent at `now`.
    pub(crate) fn heard(&mut self, now: Nanos, node: usize, from: usize) {
        self.leaderships.heard(now, node, from);
    }

    /// Checks the hard state that `node` has just persisted, with voter status `by`.
    pub(crate) fn promised(
        &mut self,
        node: usize,
        promise: &HardState,
        by: VoterStatus,
    ) -> Checked {
        if self.rests {
            return Ok(());
        }
        if promise.readmitted.is_some() {
            self.logs.readmitted(node)?;
        }
        self.leaderships.promised(node, promise, by)
    }

    /// Records that the control thread of `node` has asked its core to fence.
    pub(crate) fn fence_sent(&mut self, node: usize, to: Leadership) {
        self.logs.fence_sent(node, to);
    }

    /// Checks the tail in a fence reply against the log at the end of the step that fenced.
    pub(crate) fn ended_at_fence(
        &mut self,
        node: usize,
        at: Leadership,
        tail: Position,
    ) -> Checked {
        if self.rests {
            return Ok(());
        }
        self.logs.ended_at_fence(node, at, tail)
    }

    /// Checks the tail in a fence reply against `now`, the core's state when control reads the reply.
    pub(crate) fn fenced(
        &self,
        node: usize,
        answer: (Leadership, Position),
        now: &Observation,
    ) -> Checked {
        if self.rests {
            return Ok(());
        }
        self.logs.fenced(node, answer, now)
    }

    /// Records that the control thread of `node` has asked its core to start a log sync.
    pub(crate) fn take_over(&mut self, node: usize) {
        self.logs.take_over(node);
    }

    /// Records a truncation event from the core of `node`.
    pub(crate) fn truncation_reported(&mut self, node: usize, from: Position, to: Position) {
        self.logs.truncation_reported(node, from, to);
    }

    /// Checks that every truncation on `node` was reported and saved in quarantine.
    pub(crate) fn truncations_are_saved(&mut self, node: usize, disk: &MemoryDisk) -> Checked {
        if self.rests {
            return Ok(());
        }
        self.logs.truncations_are_saved(node, disk)
    }

    /// Adopts a changed configuration for all nodes.
    pub(crate) fn configured(&mut self, plan: &Plan) {
        self.plan = plan.clone();
        self.leaderships.configured(plan);
        self.logs.configured(plan);
        self.history.configured(voters(plan));
    }

    /// Suspends the checks for a phase that has its own.
    pub(crate) const fn suspend(&mut self) {
        self.rests = true;
    }

    /// Suspends the checks after a permanent quorum loss. The log of `survivor` is authoritative.
    pub(crate) fn rest(&mut self, survivor: usize) {
        (self.rests, self.survivor, self.commands) = (true, Some(survivor), Commands::default());
    }

    /// Whether `other` lacks entries that `node` knows to be committed.
    pub(crate) fn knows_more(&self, node: usize, other: usize) -> bool {
        self.logs.knows_more(node, other)
    }

    /// The frame boundary at `position` in the last observed log of `node`.
    pub(crate) fn end_at(&self, node: usize, position: Position) -> Option<Predecessor> {
        self.logs.end_at(node, position)
    }

    /// Records that `node` has been given an empty disk.
    pub(crate) fn wiped(&mut self, node: usize) {
        self.leaderships.wiped(node);
        self.logs.wiped(node);
        self.history.restarted(node);
    }

    /// Records that the service state of `node` has been made to diverge.
    pub(crate) fn diverged(&mut self, node: usize) {
        self.history.diverged(node);
        self.last_diverged = Some(node);
    }

    /// A node that reports a diverged state needs an operator, so the report must have a cause.
    pub(crate) fn halt_has_cause(
        &self,
        node: usize,
        event: &quorate_control::event::Event,
    ) -> Checked {
        use quorate_control::event::Event::{NoMajorityState, StateHashMismatch};
        if matches!(event, StateHashMismatch { .. } | NoMajorityState { .. })
            && self.last_diverged.is_none()
        {
            return Err(Violation::new("state_hash", format!("node {node} halts: {event:?}")));
        }
        Ok(())
    }

    /// Records a state hash that `node` received from a peer.
    pub(crate) fn hash_received(&mut self, node: usize, from: NodeId, after: Sequence, hash: u64) {
        self.history.hash_received(node, from, after, hash);
    }

    /// Whether any node's service has been made to diverge.
    pub(crate) fn has_diverged(&self) -> bool {
        self.history.has_diverged()
    }

    /// Whether a node has not restarted although a majority has reported a different state hash.
    pub(crate) fn is_contradicted(&self) -> bool {
        !self.rests && self.history.is_contradicted()
    }

    /// Checks a vote that `node` sends while its core is fenced at `fence`. Returns whether the vote
    /// had been reserved in advance.
    pub(crate) fn votes(
        &mut self,
        node: usize,
        of: Leadership,
        to: NodeId,
        fence: Leadership,
        by: VoterStatus,
    ) -> Result<bool, Violation> {
        if self.rests {
            return Ok(false);
        }
        self.leaderships.votes(node, of, to, fence, by)
    }

    /// Checks the state that `node` recovered at start.
    pub(crate) fn started(&mut self, node: usize, started: &Started) -> Checked {
        if self.rests {
            return Ok(());
        }
        self.history.restarted(node);
        self.logs.frames.restarted(node);
        self.leaderships.started(node, started)?;
        self.logs.started(node, started)
    }

    /// Checks the result of a client request.
    pub(crate) fn ended(&mut self, now: Nanos, ended: &Ended) -> Checked {
        if self.rests {
            return Ok(());
        }
        if let ClientResult::NoRoom { number, why } = ended.reported {
            self.room.refused(number, why)?;
        }
        self.history.ended(now, ended)
    }

    /// Checks what a client has done or learnt in its session.
    pub(crate) fn note(&mut self, note: Note) -> Checked {
        self.sessions.as_mut().filter(|_| !self.rests).map_or(Ok(()), |it| it.note(note))
    }

    /// Checks the result of a local read. `life` is the answering node's current process instance.
    pub(crate) fn read(
        &mut self,
        now: Nanos,
        read: &Read,
        life: u64,
        certain: Option<Nanos>,
    ) -> Checked {
        if self.rests {
            return Ok(());
        }
        self.locals.ended(&self.history, read, life, certain)?;
        if let (ReadOutcome::Answered, Some((count, _))) = (read.outcome, read.reported) {
            self.history.client_learned(now, count);
        }
        Ok(())
    }

    /// Checks at the end of a run that every member has applied every acknowledged command.
    pub(crate) fn finish(&self, belongs: impl Fn(usize) -> bool) -> Checked {
        self.sessions.as_ref().filter(|_| !self.rests).map_or(Ok(()), Sessions::finish)?;
        self.history.finish(belongs)
    }

    /// The longest commit lag of an observer while it was following, in nanoseconds.
    pub(crate) fn observer_lag_ns(&self) -> u64 {
        self.logs.observer_lag_ns
    }

    /// The numbers of applied commands and of committed entries.
    pub(crate) fn totals(&self) -> (u64, u64) {
        (self.history.commands(), self.logs.committed())
    }
}
