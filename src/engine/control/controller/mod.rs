//! The control thread's decisions, and the order in which they are made. The runtime and the
//! simulator both drive this one state machine.
//!
//! A driver repeats this cycle:
//!
//! 1. Pass in [`Input::Members`] for each waiting member list, then [`Input::Sample`].
//! 2. Call [`Controller::receive`] for each datagram (`peers.rs`).
//! 3. Pass in each [`Input::Core`], after every member list that the core sent before it, and each
//!    [`Input::CatchUp`].
//! 4. Pass on operators' requests (`requests.rs`).
//! 5. Pass in [`Input::Tick`].
//! 6. Carry out each output of [`Controller::poll`], then sleep until [`Controller::deadline`] or
//!    the next input.
//!
//! The election checks its timers on every input, so the sample comes first: it says when the leader
//! was last heard.
//!
//! The controller reads the core's positions from the shared counters, and writes only the intake
//! limit to them. Keys, DNS, files, log repair and the ownership of remote sites belong to the driver.
//!
//! # Invariants
//!
//! * The election sees only control messages that `admission.rs` has admitted. It also learns of a
//!   leader from the log stream, but follows it only if that peer's control messages are admitted.
//! * Nothing follows from a [`Record`] before [`Input::Stored`] confirms it (Raft §5.1: hard state
//!   is durable before the node responds).
//! * The core learns the feature level for a new log before the request to lead.

mod admission;
mod peers;
mod requests;
mod sites;
#[cfg(test)]
mod tests;
mod tie_breakers;

use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::{Acquire, Relaxed};

pub use self::admission::Admission;
pub use self::requests::{ClusterStopRefusal, Resolved};
pub use crate::history::arbiter::{Resistance, Surplus};
pub use crate::history::next_step::{Advice, Incomplete};

use self::peers::Addresses;
use crate::admission::{Constant, GroupConstants, PeerValidator};
use crate::catch_up::rates::{RateWatch, Sample};
use crate::catch_up::{CatchUpInput, CatchUpMachine, CatchUpOutput};
use crate::cluster::feature_level::FeatureLevels;
use crate::cluster::limits::Limits;
use crate::cluster::service_version::VersionReports;
use crate::cluster::skips::Skips;
use crate::cluster::stop::{Closing, Ending, Surroundings};
use crate::datagram::Datagram;
use crate::election::{self, CoreStatus, Election, ElectionSettings, Founding};
use crate::forced_recovery::ancestry::Ancestry;
use crate::forced_recovery::discards::Discards;
use crate::forced_recovery::former_voters;
use crate::forced_recovery::online::Order;
use crate::forced_recovery::overwrite::{Modes, Overwrite};
use crate::forced_recovery::precedence::Activity;
use crate::forced_recovery::survivor::Recovery;
use crate::history::arbiter::{Arbiter, HistoryUpdate, HistoryView, NodeState};
use crate::history::next_step::NextStep;
use crate::membership::changes::{ChangeOutput, Changes};
use crate::message::{Envelope, VoterStatus};
use crate::monitor::disk::{DiskSample, DiskSettings, DiskState, DiskWatch};
use crate::monitor::histories::Histories;
use crate::monitor::intake::IntakeLimiter;
use crate::monitor::lag::Lags;
use crate::monitor::peer_progress::PeerProgress;
use crate::monitor::stall::{CoreSample, Stalls};
use crate::monitor::view::View;
use crate::output::{Output, Outputs, Record, Report, Restart, Stop};
use crate::rollback::{Own, RollbackStart, RollbackWatch};
use crate::sites::progress::Progress;
use crate::sites::switch::Switch;
use quorate_base::frame::controls::GroupControl;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::frame::versions::VersionRange;
use quorate_base::link::{
    ControlToCore, CoreToControl, DurabilityLevel, InitialDurability, ListInForce, ListRequest,
    Shared, SharedWords,
};
use quorate_base::mutants::Mutants;
use quorate_base::types::{Commit, Durable, Nanos, NodeId, Position, Timestamp};

/// Longest time between two ticks, ns. Only deadlines that must be sharper are tracked.
const TICK_NS: u64 = 50 * Nanos::MILLISECOND;
/// Time between two reports of too few voters, ns.
const FEW_VOTERS_NS: u64 = 60 * Nanos::SECOND;

/// What a node has recovered and is configured with.
#[derive(Debug)]
pub struct ControllerSettings {
    pub election: ElectionSettings,
    pub heartbeat_ns: u64,
    /// Starts with the configured member list. The logged one is waiting for the first cycle.
    pub members: Changes,
    /// An empty log begins with the leader's snapshot, even if the peers still have all entries.
    pub wants_snapshot: bool,
    /// The length of one second of a designated primary's wait, ns.
    pub primary_second_ns: u64,
    /// How often failed attempts have doubled that wait. They count until the cluster has a leader.
    pub primary_doublings: u32,
    /// How long a tie-breaker that nobody can replace may be silent before it loses its vote, ns.
    pub reboot_ns: u64,
    pub constants: GroupConstants,
    pub levels: FeatureLevels,
    /// The service versions that this build can run.
    pub service_versions: VersionRange,
    pub service_version: u32,
    pub limits: Limits,
    pub skips: Skips,
    pub modes: Modes,
    pub ancestry: Ancestry,
    pub disk: DiskSettings,
    pub durability: InitialDurability,
    pub rollback: RollbackStart,
}

/// An input to the controller.
#[derive(Debug)]
pub enum Input<'a> {
    /// The member list in the core's log has changed.
    Members(&'a ListInForce),
    /// The members with the addresses that are in use, if these differ from the listed ones.
    Addresses(&'a MemberList),
    /// A cycle begins, with this sample of the core's status.
    Sample(CoreStatus),
    /// What this node's wall clock shows.
    WallTime(Timestamp),
    /// How long the core has been at its current work.
    Stall(CoreSample),
    Core(CoreToControl),
    CatchUp(CatchUpInput),
    /// The log rate that this node's snapshots can keep up with, while they are behind.
    Backlog(Option<u64>),
    /// The result of an [`Output::Store`].
    Stored {
        record: Record,
        durable: bool,
    },
    /// An operator asks for a new cluster.
    Bootstrap,
    /// Takes the place of a tick after an orderly stop, until [`RollbackWatch::may_leave`] holds.
    Leaving,
    Tick,
    /// The core has stopped. Only the records of what it applied last are still stored.
    Stopped,
}

/// The state machines of one node's control thread.
pub struct Controller {
    own: NodeId,
    shared: Shared,
    /// The time of the last input.
    now: Nanos,
    election: Election,
    catch_up: CatchUpMachine,
    catch_up_rates: RateWatch,
    members: Changes,
    addresses: Addresses,
    validator: PeerValidator,
    initial_durability: InitialDurability,
    rollbacks: RollbackWatch,
    levels: FeatureLevels,
    service_versions: VersionRange,
    service_version: u32,
    version_reports: VersionReports,
    limits: Limits,
    skips: Skips,
    recovery: Recovery,
    overwrite: Overwrite,
    /// Work on the log for the driver, before it starts the node again.
    order: Option<Order>,
    cluster_stop: Closing,
    /// The members for which the last cluster stop does not wait.
    not_stopped: Vec<NodeId>,
    intake: IntakeLimiter,
    stalls: Stalls,
    lags: Lags,
    site_progress: Progress,
    site_switch: Switch,
    /// During a site switch: the end of the first member list of it that this node saw.
    site_switch_start: Option<Position>,
    /// The log syncs that the current take-over has started.
    take_over_syncs: u8,
    disk: DiskWatch,
    view: View,
    arbiter: Arbiter,
    discards: Discards,
    reboot_ns: u64,
    primary_second_ns: u64,
    primary_doublings: u32,
    few_voters_report_at: Nanos,
    outputs: Outputs,
    stop: Option<Stop>,
    has_stopped: bool,
    mutants: Mutants,
}

impl Controller {
    pub fn new(now: Nanos, settings: ControllerSettings, shared: Shared) -> Self {
        let ElectionSettings { node: own, leader_timeout_ns, seed, mutants, .. } =
            settings.election;
        let mut catch_up = CatchUpMachine::new(seed, own, []);
        catch_up.set_members(own, settings.members.list());
        catch_up.set_stream_window(settings.constants.numbers()[Constant::WindowBytes as usize]);
        let mut version_reports = VersionReports::default();
        version_reports.hear(own, Some(settings.service_versions));
        let is_suspect = settings.election.standing == VoterStatus::Clean
            && Capability::RollbackWatch.is_enabled_at(settings.levels.in_use());
        let mut election = Election::new(settings.election).with_heartbeat(settings.heartbeat_ns);
        election.set_was_set_aside(settings.modes.was_set_aside);
        let mut controller = Self {
            own,
            shared,
            now,
            election,
            catch_up,
            catch_up_rates: RateWatch::default(),
            addresses: Addresses::new(settings.members.list()),
            members: settings.members,
            validator: PeerValidator::new(settings.constants),
            initial_durability: settings.durability,
            rollbacks: RollbackWatch::new(&settings.rollback, is_suspect),
            levels: settings.levels,
            service_versions: settings.service_versions,
            service_version: settings.service_version,
            version_reports,
            limits: settings.limits,
            skips: settings.skips,
            recovery: Recovery::new(own, mutants),
            overwrite: Overwrite::new(own, &settings.modes, leader_timeout_ns, mutants),
            order: None,
            cluster_stop: Closing::default(),
            not_stopped: Vec::new(),
            intake: IntakeLimiter::new(own, mutants),
            stalls: Stalls::default(),
            lags: Lags::default(),
            site_progress: Progress::default(),
            site_switch: Switch::new(own, leader_timeout_ns, mutants),
            site_switch_start: None,
            take_over_syncs: 0,
            disk: DiskWatch::new(settings.disk),
            view: View::new(now),
            arbiter: Arbiter::new(
                own,
                leader_timeout_ns,
                &settings.modes,
                settings.ancestry,
                mutants,
            ),
            discards: Discards::new(settings.modes.unreported),
            reboot_ns: settings.reboot_ns,
            primary_second_ns: settings.primary_second_ns,
            primary_doublings: settings.primary_doublings,
            few_voters_report_at: Nanos(0),
            outputs: Outputs::default(),
            stop: None,
            has_stopped: false,
            mutants,
        };
        controller.update_history().await_verdicts();

        controller.catch_up.set_wants_snapshot(settings.wants_snapshot);
        controller.members.number_from(seed);
        controller.update_electorate(now);
        controller
    }

    pub fn handle(&mut self, now: Nanos, input: Input<'_>) {
        self.now = now;
        match input {
            Input::Members(list) => self.adopt_members(now, list),
            Input::Addresses(list) => self.addresses.locate(list),
            Input::Sample(status) => self.sample(now, status),
            Input::WallTime(time) => self.arbiter.set_wall_time(time),
            Input::Stall(core) => self.report_stall(now, core),
            Input::Core(notification) => self.on_core(now, notification),
            Input::CatchUp(input) => self.catch_up.handle(now, input),
            Input::Backlog(limit) => self.intake.set_own(limit),
            Input::Stored { record, durable } => self.on_stored(now, record, durable),
            Input::Bootstrap => self.election.raise_founding(Founding::Asked),
            Input::Leaving => {
                self.rollbacks.leave(now);
                self.compare_progress(now);
            }
            Input::Tick => self.tick(now),
            Input::Stopped => {
                (self.has_stopped, self.outputs) = (true, Outputs::default());
                self.follow_level();
                self.levels.store_markers(now, &mut self.outputs);
            }
        }
    }

    /// Keeps this node from campaigning until a leader, if there is one, has had time to announce itself.
    pub fn listen_for_leader(&mut self) {
        let duration_ns = self.election.announcements_ns();
        self.update_history().listen(duration_ns);
    }

    /// The next output, if any.
    pub fn poll(&mut self) -> Option<Output> {
        // An output of either of the election and catch-up can be an input of the other.
        loop {
            if let Some(output) = self.outputs.pop() {
                return Some(output);
            } else if self.has_stopped {
                return None;
            } else if self.stop == Some(Stop::Halt) {
                return self.stop.take().map(Output::Stop);
            } else if let Some(output) = self.election.poll() {
                self.on_election_output(output);
            } else if let Some(output) = self.catch_up.poll() {
                self.on_catch_up_output(output);
            } else {
                match self.stop.take()? {
                    // The log has reached the snapshot in the meantime.
                    Stop::Restart(Restart::Snapshot(at))
                        if self.commit().0.max(self.tail()) >= at =>
                    {
                        self.catch_up.handle(self.now, CatchUpInput::NotInstalled);
                    }
                    stop => return Some(Output::Stop(stop)),
                }
            }
        }
    }

    /// When to tick again.
    pub fn deadline(&self) -> Nanos {
        let machines = [
            self.election.deadline(),
            self.catch_up.deadline(),
            self.members.deadline(),
            self.skips.deadline(),
        ];
        machines.into_iter().fold(self.now.plus(TICK_NS), Nanos::min)
    }

    fn adopt_members(&mut self, now: Nanos, list: &ListInForce) {
        self.members.adopt(list);
        let list = self.members.list();
        self.addresses.adopt(list);
        self.catch_up.set_members(self.own, list);
        if self.members.is_logged() {
            self.validator.set_constants(self.validator.constants().listed_by_log());
        }
        self.update_electorate(now);
    }

    fn update_electorate(&mut self, now: Nanos) {
        self.election.set_has_sites(self.members.list().sites().is_some());
        self.election.set_members(now, &self.overwrite.electorate(self.members.members()));
    }

    fn sample(&mut self, now: Nanos, status: CoreStatus) {
        self.update_history().await_verdicts();
        let mut disk = DiskSample::of(self.shared.words());
        if self.election.leads() && self.election.durability().leader == DurabilityLevel::Disk {
            disk.committed = self.commit().0;
        }
        self.disk.look(now, disk);
        self.election.set_disk(now, self.disk.state());
        while let Some(event) = self.disk.poll() {
            self.outputs.report(Report::Event(event));
        }
        self.lags.sample(now, self.shared.words(), |node, lag| self.election.set_lag(node, lag));
        self.election.handle(now, election::Input::Glance(status));
        self.view.sample(now, self.shared.words(), &self.election);
        self.follow_level();
        let constants = self.validator.constants();
        self.validator.set_constants(
            constants.with_default_durability(self.initial_durability, self.levels.in_force()),
        );
    }

    fn follow_level(&mut self) {
        self.levels
            .set_in_force(self.shared.words().feature_level.load(Relaxed), &mut self.outputs);
    }

    fn on_core(&mut self, now: Nanos, notification: CoreToControl) {
        self.cluster_stop.on_core(&notification);
        self.skips.on_core(&notification, &mut self.outputs);
        self.overwrite.on_core(&notification);
        self.arbiter.on_core(&notification);
        match notification {
            CoreToControl::Weighed(progress) => {
                self.members.weighed(&progress, |node| self.election.is_present(node));
            }
            CoreToControl::Lane(progress) => {
                self.catch_up.handle(now, CatchUpInput::Core(progress));
            }
            CoreToControl::Fenced { leadership, .. } => {
                self.catch_up.handle(now, CatchUpInput::Fenced(leadership));
            }
            // The nodes' files need no longer agree on it.
            CoreToControl::Control { control: GroupControl::Durability, now, .. }
                if now.is_chosen() =>
            {
                self.validator.set_constants(self.validator.constants().durability_by_log());
            }
            CoreToControl::ServiceVersion { to, .. } => self.service_version = to,
            CoreToControl::LimitRaised { id, to, .. } => self.limits.raised(id, to),
            CoreToControl::AwaitsEvents { wait_ns } => self.cluster_stop.postpone(now, wait_ns),
            CoreToControl::Entered { .. } => {
                self.primary_doublings = 0;
                self.catch_up.note_leader();
            }
            CoreToControl::HistoryCompared(answer) => {
                for (node, datagram) in self.update_history().on_compared(answer) {
                    self.send(node, &datagram);
                }
            }
            CoreToControl::ApplyStopped(_) => self.request_stop(Stop::CannotApply),
            _ => {}
        }
        self.election.handle(now, election::Input::Core(notification));
    }

    /// The steps before the election may act on a leadership that it is about to end. That is safe:
    /// the core drops a request to append unless it still leads.
    fn tick(&mut self, now: Nanos) {
        self.tick_cluster_stop(now);
        self.levels.store_markers(now, &mut self.outputs);
        self.levels.switch(now, &self.election, self.members.list(), &mut self.outputs);
        self.catch_up.note_presence(now, |node| self.election.is_present(node));
        self.catch_up.handle(now, CatchUpInput::Tick);
        let leader_commit = position(&self.shared.words().leader_commit);
        self.catch_up.review(now, leader_commit);
        let sample = self.catch_up.is_behind().then(|| Sample {
            at: now,
            leader_commit,
            gained_bytes: self.catch_up.gained_bytes(),
        });
        if let Some(rates) = self.catch_up_rates.look(sample) {
            self.outputs.report(Report::CatchUpTooSlow(rates));
        }
        let generation = self.election.promised().generation;
        for (node, message) in
            self.skips.tick(now, self.members.list(), generation, &mut self.outputs)
        {
            self.send(node, &Datagram::Skip(self.own, message));
        }
        if self.election.leads()
            && let Some(request) =
                self.skips.propose(now, self.tail(), self.members.list(), self.levels.in_force())
        {
            self.outputs.push(Output::ToCore(request));
        }
        self.tick_forced_recovery(now);
        self.limit_intake(now);
        self.compare_progress(now);
        if let Some(report) = self.limits.take_report(now) {
            // Every member gets the report, so that a new leader has it already.
            self.broadcast(&Datagram::Room(self.own, report));
        }
        self.election.handle(now, election::Input::Tick);
        // After the election, which decides whether this node still leads.
        self.tick_sites(now);
        self.tick_members(now);
    }

    fn tick_cluster_stop(&mut self, now: Nanos) {
        // A returning member may report its divergence only after the stop has begun.
        if self.cluster_stop.is_under_way() {
            for node in self.left_out_of_stop(now) {
                if self.histories().apart(now, node).is_some() {
                    self.stop_without(node);
                }
            }
        }
        let leader_timeout_ns = self.election.leader_timeout_ns();
        // The core may still follow, and owe the leader an acknowledgement, after the election has lost that leader.
        let core_heard = Nanos(self.shared.words().leader_heard.load(Acquire));
        let around = Surroundings {
            tail: self.tail(),
            leads: self.election.leads(),
            hears: self.election.hears(now) || now.since(core_heard) < leader_timeout_ns,
            leader_timeout_ns,
        };
        match self.cluster_stop.decide(now, around) {
            None => {}
            Some(Ending::Ends(position, entry)) => {
                self.request_stop(Stop::Cluster(position, entry));
            }
            Some(Ending::GoesOn) => {
                self.outputs.report(Report::ClusterStopFailed { absent: self.blocking_stop(now) });
                self.outputs.push(Output::ToCore(ControlToCore::KeepLead));
                self.election.ends_group(false);
            }
        }
    }

    fn compare_progress(&mut self, now: Nanos) {
        let own = own_progress(&self.election, &self.levels, self.shared.words());
        let others =
            self.members.list().members().map(ListedMember::node).filter(|node| *node != self.own);
        for (node, report) in self.rollbacks.tick(now, own, others, &mut self.outputs) {
            self.send(node, &Datagram::Mark(self.own, report));
        }
    }

    fn stop_without(&mut self, node: NodeId) {
        if !self.not_stopped.contains(&node) {
            self.not_stopped.push(node);
            self.outputs.push(Output::ToCore(ControlToCore::StopWithout(node)));
        }
    }

    fn tick_forced_recovery(&mut self, now: Nanos) {
        self.overwrite.tick(now, &self.election, &self.view);
        self.update_history().tick();
        if let Some(leader) = self.history().speaks_for().filter(|leader| *leader != self.own)
            && let Some(report) = self.discards.due(now)
        {
            self.send(leader, &Datagram::Discard(self.own, report));
        }
        self.remind_removed(now);
        let from = self.own;
        let leadership = self.election.promised();
        for (node, message) in self.recovery.questions(now, self.members.list()) {
            self.send_envelope(node, Envelope { from, leadership, message });
        }
        if self.recovery.must_restart(now) {
            self.request_stop(Stop::Restart(Restart::NewGeneration));
        }
    }

    /// Slows the leader, whether it is this node or another, while snapshots are behind.
    fn limit_intake(&mut self, now: Nanos) {
        let (leads, words) = (self.election.leads(), self.shared.words());
        if let Some(limit) = self.intake.tick(now, leads, words, &mut self.outputs)
            && let Some(leader) = self.view.leader()
        {
            self.send(leader, &Datagram::IntakeLimit(self.own, limit));
        }
    }

    fn report_stall(&mut self, now: Nanos, core: CoreSample) {
        // While the election leads, the core follows no other leader, so this is a prefix of its log.
        let (commit, applied) = (self.commit().0, position(&self.shared.words().applied));
        let led = self.election.role().filter(|_| self.election.leads() && commit > applied);
        let (unapplied, timeout_ns) =
            (led.map(|it| (it, commit)), self.election.leader_timeout_ns());
        if let Some(notice) = self.stalls.notice(now, core, unapplied, timeout_ns) {
            self.broadcast(&Datagram::Stall(self.own, notice));
        }
    }

    fn broadcast(&mut self, datagram: &Datagram) {
        let nodes = self.members.list().members().map(ListedMember::node);
        let others: Vec<_> = nodes.filter(|node| *node != self.own).collect();
        for node in others {
            self.send(node, datagram);
        }
    }

    fn tick_members(&mut self, now: Nanos) {
        let leads = self.election.leads();
        if leads
            && now >= self.few_voters_report_at
            && let Some((voters, configured)) = few_voters(&self.members)
        {
            self.few_voters_report_at = now.plus(FEW_VOTERS_NS);
            self.outputs.report(Report::FewVoters { voters, configured });
        }
        let primary = self.members.pact(self.commit());
        let wait_s = primary.map_or(0, |primary| u64::from(primary.wait_s));
        self.election.agree(primary, (wait_s * self.primary_second_ns) << self.primary_doublings);
        if leads {
            self.adjust_tie_breakers(now);
        }
        self.members.tick(now, leads);
        while let Some(output) = self.members.poll() {
            let output = match output {
                ChangeOutput::ToCore(request) => Output::ToCore(request),
                ChangeOutput::List(list) => {
                    Output::AppendMembers(ListRequest { gives_up: self.recalled_logs(), ..list })
                }
            };
            self.outputs.push(output);
        }
    }

    fn on_stored(&mut self, now: Nanos, record: Record, durable: bool) {
        match record {
            Record::HardState(_) if durable => {
                self.election.handle(now, election::Input::Persisted);
            }
            Record::SetBack(_) if durable => {
                self.request_stop(Stop::Restart(Restart::NewGeneration));
            }
            Record::HardState(_) | Record::SetBack(_) => self.request_stop(Stop::Halt),
            Record::PeerNotes => self.rollbacks.stored(now, durable),
            Record::Panic { .. } if durable => self.skips.panic_stored(),
            Record::Panic { .. } => self.request_stop(Stop::CannotApply),
            // The others are stored again later, or their action is dropped.
            _ if !durable => {}
            Record::FeatureLevel(level) => self.levels.marker_stored(level),
            Record::Wait(wait) => self.arbiter.on_wait_stored(wait),
            Record::DiscardReported => {}
            Record::Finalizing => self.levels.finalizing_marker_stored(),
            Record::PauseConfirmed(_) => self.skips.pause_stored(),
            Record::Resolution { resolution, .. } => {
                if self.skips.resolution_stored(resolution, &mut self.outputs) {
                    self.request_stop(Stop::CannotApply);
                }
            }
            Record::OverwriteUsed { leader, generation } => {
                self.outputs.report(Report::OverwriteUsed { leader, generation });
                self.restart_for(Order::Overwrite { above: generation });
            }
        }
    }

    fn on_election_output(&mut self, output: election::Output) {
        match output {
            election::Output::ToCore(request) => {
                let enters =
                    matches!(request, ControlToCore::Lead(_) | ControlToCore::Follow { .. });
                if enters && self.shared.words().applied_sequence.load(Acquire) > 0 {
                    self.follow_level();
                    self.levels.enter_term(self.now, &mut self.outputs);
                }
                if let ControlToCore::Lead(_) = request {
                    let level = self.levels.bootstrap_level(self.members.list());
                    self.outputs.push(Output::ToCore(ControlToCore::FoundingLevel(level)));
                }
                self.outputs.push(Output::ToCore(request));
            }
            election::Output::Persist(state) => {
                self.outputs.push(Output::Store(Record::HardState(state)));
            }
            election::Output::Send(to, envelope)
                if self.levels.withholds(self.now, to, &envelope.message) => {}
            election::Output::Send(to, envelope) => {
                let durable = Durable(position(&self.shared.words().durable));
                self.send_envelope(to, PeerProgress::fill_in(envelope, durable));
            }
            election::Output::Pull { from, recency } => {
                self.catch_up.handle(self.now, CatchUpInput::Pull { from, recency });
            }
            election::Output::Event(event) => self.outputs.report(Report::Event(event)),
            election::Output::Renew => self.request_stop(Stop::Restart(Restart::NewGeneration)),
            election::Output::GoAlone => self.request_stop(Stop::Restart(Restart::Solo)),
            election::Output::Halt => self.request_stop(Stop::Halt),
        }
    }

    fn on_catch_up_output(&mut self, output: CatchUpOutput) {
        match output {
            CatchUpOutput::ToCore(request) => self.outputs.push(Output::ToCore(request)),
            CatchUpOutput::Chunk(chunk) => self.outputs.push(Output::Chunk(chunk)),
            CatchUpOutput::Ask(to, request) => {
                // An earlier release takes a second connection for a sign that the first is dead.
                let level = self.levels.of(to).unwrap_or_else(|| self.levels.in_use());
                let is_parallel = Capability::ParallelCatchUp.is_enabled_at(level);
                self.outputs.push(Output::Ask { to, request, is_parallel });
            }
            CatchUpOutput::Answer(to, answer) => self.outputs.push(Output::Answer(to, answer)),
            CatchUpOutput::Resume(number) => self.outputs.push(Output::ResumeSnapshot(number)),
            CatchUpOutput::Discard => self.outputs.push(Output::DiscardSnapshot),
            CatchUpOutput::Install(at) => self.request_stop(Stop::Restart(Restart::Snapshot(at))),
            CatchUpOutput::Ended(complete) => {
                if complete {
                    self.outputs.report(Report::LogSynced);
                }
                self.election.handle(self.now, election::Input::Pulled(complete));
            }
            CatchUpOutput::Event(event) => {
                if self.arbiter.on_catch_up(&event, &self.election) {
                    self.overwrite.on_unusable_log();
                }
                self.overwrite.on_catch_up(&event);
                self.outputs.report(Report::Event(event));
            }
        }
    }

    fn update_history(&mut self) -> HistoryUpdate<'_> {
        let node = NodeState {
            now: self.now,
            members: &self.members,
            overwrite: &self.overwrite,
            view: &self.view,
            words: self.shared.words(),
            is_behind: self.catch_up.is_behind(),
            is_removed: self.is_removed(),
        };
        self.arbiter.update(&mut self.election, &mut self.outputs, node)
    }

    fn request_stop(&mut self, stop: Stop) {
        self.stop = self.stop.max(Some(stop));
    }

    fn restart_for(&mut self, order: Order) {
        self.order.get_or_insert(order);
        self.request_stop(Stop::Restart(Restart::NewGeneration));
    }

    fn tail(&self) -> Position {
        position(&self.shared.words().verified)
    }

    fn commit(&self) -> Commit {
        Commit(position(&self.shared.words().commit))
    }

    /// The members that a cluster stop needs, and that do not respond.
    fn blocking_stop(&self, now: Nanos) -> Vec<NodeId> {
        let left_out = self.left_out_of_stop(now);
        let nodes = self.members.list().members().map(ListedMember::node);
        nodes.filter(|node| !self.election.is_present(*node) && !left_out.contains(node)).collect()
    }
}

/// What the driver may read.
impl Controller {
    #[must_use]
    pub const fn election(&self) -> &Election {
        &self.election
    }

    #[must_use]
    pub const fn catch_up(&self) -> &CatchUpMachine {
        &self.catch_up
    }

    #[must_use]
    pub const fn members(&self) -> &Changes {
        &self.members
    }

    #[must_use]
    pub const fn levels(&self) -> &FeatureLevels {
        &self.levels
    }

    #[must_use]
    pub const fn limits(&self) -> &Limits {
        &self.limits
    }

    #[must_use]
    pub const fn rollbacks(&self) -> &RollbackWatch {
        &self.rollbacks
    }

    #[must_use]
    pub const fn skips(&self) -> &Skips {
        &self.skips
    }

    #[must_use]
    pub const fn overwrite(&self) -> &Overwrite {
        &self.overwrite
    }

    #[must_use]
    pub const fn intake(&self) -> &IntakeLimiter {
        &self.intake
    }

    #[must_use]
    pub const fn disk(&self) -> &DiskWatch {
        &self.disk
    }

    #[must_use]
    pub const fn histories(&self) -> &Histories {
        self.arbiter.histories()
    }

    #[must_use]
    pub fn history(&self) -> HistoryView<'_> {
        let node = NodeState {
            now: self.now,
            members: &self.members,
            overwrite: &self.overwrite,
            view: &self.view,
            words: self.shared.words(),
            is_behind: self.catch_up.is_behind(),
            is_removed: self.is_removed(),
        };
        self.arbiter.view(&self.election, node)
    }

    /// `None` if the cluster needs no operator, as far as this node can tell.
    #[must_use]
    pub fn next_step(&self) -> Option<NextStep> {
        self.history().next_step(|promotion| self.follower_needed_for_quorum(promotion))
    }

    /// Whether this node can restart itself, which a recovery or a discard needs while it runs.
    #[must_use]
    pub fn can_restart(&self) -> bool {
        self.overwrite.modes().supervised && self.election.disk() < DiskState::Full
    }

    /// The state for the next controller of this process.
    #[must_use]
    pub fn modes(&self) -> Modes {
        let activity = match self.order {
            Some(Order::Recover { .. } | Order::Overwrite { .. }) => Activity::Serving,
            Some(Order::Discard { .. }) => Activity::Starting,
            None => self.histories().activity(),
        };
        Modes { activity, seen: self.history().known_logs(), ..self.overwrite.modes() }
    }

    #[must_use]
    pub const fn view(&self) -> &View {
        &self.view
    }

    /// The service version in force, and those that this build can run.
    #[must_use]
    pub const fn service_versions(&self) -> (u32, VersionRange) {
        (self.service_version, self.service_versions)
    }

    /// Whether this leader waits for the other members to stop.
    #[must_use]
    pub const fn is_stopping_cluster(&self) -> bool {
        self.cluster_stop.is_under_way()
    }

    #[must_use]
    pub fn not_stopped(&self) -> &[NodeId] {
        &self.not_stopped
    }

    /// The end of the log, once the log has every entry that this node can have applied before it
    /// lost data. An observer answers no commands, so it need not wait.
    #[must_use]
    pub fn recovered_tail(&self) -> Option<Position> {
        let recovered = self.election.standing() == VoterStatus::Clean || !self.election.is_voter();
        recovered.then(|| self.tail())
    }

    /// What to do with the log after the node has stopped for a restart.
    #[must_use]
    pub const fn order(&self) -> Option<&Order> {
        self.order.as_ref()
    }
}

fn few_voters(members: &Changes) -> Option<(usize, usize)> {
    let list = members.list();
    // This runs in every cycle, and a list is too large to copy without need.
    if list.members().all(|member| member.solo == 0) {
        return members.few_voters_of(list);
    }
    members.few_voters_of(&former_voters::restored(list))
}

fn own_progress(election: &Election, levels: &FeatureLevels, words: &SharedWords) -> Own {
    // A truncation lowers the durable position, but not below the commit position that is read before it.
    let commit = position(&words.commit);
    Own {
        is_enabled: Capability::RollbackWatch.is_enabled_at(levels.in_use()),
        is_clean: election.standing() == VoterStatus::Clean,
        generation: election.promised().generation,
        position: commit.min(position(&words.durable)),
    }
}

fn position(counter: &AtomicU64) -> Position {
    Position(counter.load(Acquire))
}
