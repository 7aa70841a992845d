//! The fault injector and the phases of a run: faults, then a healed majority that must make progress,
//! then the whole cluster, which must converge.
//!
//! # Invariants
//!
//! * `may_strike` skips a fault that could destroy the last good copy of an acknowledged command.
//! * A phase that misses its deadline is a `liveness` violation, unless the cluster needs an operator
//!   (`is_hopeless`).

use core::sync::atomic::Ordering::Relaxed;

use crate::campaigns::closing::{self, GroupEnd};
use crate::campaigns::contention::{self, Contention};
use crate::campaigns::skipping::{self, Skipping};
use crate::campaigns::survivors::Stage;
use crate::campaigns::survivors::{self, Lost};
use crate::check::Violation;
use crate::faults::locations;
use crate::faults::{self, Fault, Strike};
use crate::features::Feature;
use crate::host::machine::Part;
use crate::operator::{accepted_loss, take_over};
use crate::workload::client::SimClient;
use crate::world::paths::Traffic;
use crate::world::plan::Plan;
use crate::world::{Event, World};
use quorate_base::frame::controls::{GroupControl, Who};
use quorate_base::link::{Durability, DurabilityLevel};
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, NodeId, Position};
use quorate_journal::segment_name;
use quorate_replica::RoleState;

/// Time in which a healed quorum must answer every client, ns.
pub(crate) const PROGRESS_NS: u64 = 10 * Nanos::SECOND;
/// Time in which the whole cluster must converge, ns.
pub(crate) const AGREE_NS: u64 = 10 * Nanos::SECOND;
/// The interval at which a phase checks whether it is complete, ns.
const LOOK_NS: u64 = 20 * Nanos::MILLISECOND;
/// Time for restarted processes to come up before the healed majority is chosen, ns.
const SETTLE_NS: u64 = Nanos::MILLISECOND;
/// Commands that each client may send after the faults.
const AFTERWARDS: u64 = 5;

/// The phase of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    /// Faults are injected.
    Chaos,
    /// No more faults; every process is started.
    Calm,
    /// At least a majority is connected. It must answer every client before `until`.
    Quorum { until: Nanos },
    /// All nodes are connected, and the operator works through chores, which have their own deadlines.
    Operating,
    /// All nodes are connected, and must converge before `until`.
    Whole { until: Nanos },
    /// Busy clients overload the service beside a modest one.
    Contended,
    /// A group stop has been requested, and must finish before `until`.
    Closing { until: Nanos },
    /// The service panics on an entry. The cluster must serve again before `until`.
    Skipping { until: Nanos },
    /// The clients send more than `node` can replay.
    Overloaded { node: usize, since: Nanos },
    /// The quorum is lost permanently, and an operator forces a recovery.
    Lost(Stage),
    /// The run has ended.
    Over,
}

/// The state of the fault injector.
pub(crate) struct Nemesis {
    pub(crate) random: Prng,
    hand_over_random: Prng,
    /// The durability changes in this run, so committed entries may exist only in memory.
    memory_may_count: bool,
    /// By node: crash at the next vote before this time, and stay down for this many nanoseconds.
    pub(crate) dies_voting: Vec<Option<(Nanos, u64)>>,
    /// By node: the time of its latest scheduled crash or power loss.
    pub(crate) doomed_until: Vec<Nanos>,
    /// Bit mask of the nodes that are stateless or damaged.
    pub(crate) blank: u32,
    /// Stall the next core that receives log sync data before this time, for this many nanoseconds.
    pub(crate) stalls_pulling: Option<(Nanos, u64)>,
    /// Each client's reply count when the faults ended.
    pub(crate) answered_before: Vec<u64>,
    /// When those counts were taken.
    progress_from: Nanos,
    /// When a start-up repair last ran a step. Convergence waits for it.
    pub(crate) repair_seen_at: Nanos,
}

impl Nemesis {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            random: Prng::new(plan.seed ^ 0x4641_554C),
            hand_over_random: Prng::new(plan.seed ^ 0x4F56_4552),
            memory_may_count: false,
            dies_voting: vec![None; plan.nodes],
            doomed_until: vec![Nanos(0); plan.nodes],
            blank: 0,
            stalls_pulling: None,
            answered_before: Vec::new(),
            progress_from: Nanos(0),
            repair_seen_at: Nanos(0),
        }
    }
}

impl World {
    /// Schedules the first events.
    pub(crate) fn begin(&mut self) {
        for node in 0..self.plan.nodes {
            let at = Nanos(self.random.below(50 * Nanos::MILLISECOND));
            self.schedule(at, Event::Start(node));
        }
        for client in 0..self.plan.clients {
            let at = Nanos(self.random.below(100 * Nanos::MILLISECOND));
            self.wake_client(client, at);
        }
        for reader in 0..self.plan.askers {
            self.wake_reader(reader, Nanos(50 * Nanos::MILLISECOND));
        }
        self.draw_strike();
        self.draw_hand_over();
        self.draw_rot();
        self.faults.host.lend().draw_host_fault(self);
        self.faults.hints.lend().draw_false_hints(self);
        for (at, strike) in faults::draw_durability_policy(&self.plan) {
            self.nemesis.memory_may_count = true;
            self.schedule(Nanos(at), Event::Strike(strike));
        }
        for (at, strike) in faults::draw_members(&self.plan) {
            self.schedule(Nanos(at), Event::Strike(strike));
        }
        self.faults.restrictions.lend().draw_restriction(self);
        self.faults.client_pauses.lend().draw_client_pause(self);
        self.faults.takeovers.lend().draw_takeover(self);
        self.faults.departures.lend().draw_departure(self);
        self.begin_stories();
        self.schedule(Nanos(self.plan.chaos_ns), Event::Next(Phase::Calm));
    }

    pub(crate) fn is_over(&self) -> bool {
        self.phase == Phase::Over
    }

    pub(crate) fn draw_strike(&mut self) {
        let (wait, strike) = faults::draw(&mut self.nemesis.random, &self.plan);
        let at = self.now.plus(wait);
        if at.0 < self.plan.chaos_ns {
            self.schedule(at, Event::Drawn(strike));
        }
    }

    pub(crate) fn draw_hand_over(&mut self) {
        if !self.plan.has(Fault::HandOver) {
            return;
        }
        let (wait, strike) = faults::draw_hand_over(&mut self.nemesis.hand_over_random, &self.plan);
        let at = self.now.plus(wait);
        if at.0 < self.plan.chaos_ns {
            self.schedule(at, Event::HandOver(strike));
        }
    }

    /// Injects a fault, if the phase and the fault budget allow it.
    pub(crate) fn strike(&mut self, strike: &Strike) {
        let strike = &self.aim(strike);
        if self.phase != Phase::Chaos || !self.may_strike(strike) {
            return;
        }
        self.coverage.hit(strike.fault.name(), 1);
        self.trace.line(self.now, || format!("fault: {strike:?}"));
        let &Strike { fault, node, sides, lasts_ns, .. } = strike;
        let until = self.now.plus(lasts_ns);
        match fault {
            Fault::Crash => {
                self.crash(node);
                self.schedule(until, Event::Start(node));
            }
            Fault::VoteCrash => {
                self.nemesis.dies_voting[node] =
                    Some((self.now.plus(500 * Nanos::MILLISECOND), lasts_ns));
            }
            Fault::Replay => self.replay(node, sides),
            Fault::OldWords => self.replay_old_acknowledgements(node),
            Fault::PullStall => self.stall_next_log_sync(lasts_ns),
            Fault::OtherFounding => self.give_foreign_disk(strike),
            Fault::Wipe => {
                self.wipe(node);
                self.install_old_release(node, until);
                self.schedule(until, Event::Start(node));
            }
            Fault::Rot => {
                self.rot(node, sides);
                self.schedule(until, Event::Start(node));
            }
            Fault::DiskStall => {
                let until = self.now.plus(lasts_ns % Nanos::SECOND * 4);
                self.machines[node].disk_stalls_until = until;
            }
            Fault::Diverge => {
                self.machines[node].twist.store(sides | 1, Relaxed);
                self.checks.diverged(node);
            }
            Fault::PowerLoss => self.lose_power(node, sides, until),
            Fault::Blackout => {
                for node in 0..self.plan.nodes {
                    self.lose_power(node, sides.rotate_left(node as u32), until);
                }
            }
            Fault::Restart => self.stop(node),
            Fault::Pause => {
                self.machines[node].paused_until = [until; 4];
            }
            Fault::Stall => {
                self.machines[node].paused_until[(sides % 4) as usize] = until;
            }
            Fault::ClockStep => {
                let range = 2 * Nanos::SECOND;
                let by = (sides % (2 * range)).cast_signed() - range.cast_signed();
                self.machines[node].clock.step_wall(by);
            }
            Fault::SyncFails => {
                let base = self.machines[node].tail_segment();
                self.machines[node].disk.fail_syncs(&segment_name(base));
            }
            Fault::DiskFull => {
                self.machines[node].disk.set_space(Some(0));
                self.schedule(until, Event::EndFault(*strike));
            }
            Fault::ClientDies => self.end_client(node % self.plan.clients, sides & 1 == 1),
            Fault::HandOver => self.hand_over(strike.other),
            Fault::Nap => self.pause_client(strike),
            Fault::Ladder => {
                self.change_durability(sides);
                locations::change_location(self, sides);
            }
            Fault::Members => self.change_member(node, sides),
            _ => {
                self.cut(strike, true);
                self.schedule(until, Event::EndFault(*strike));
            }
        }
    }

    /// Crashes a client. With `resumes`, its successor continues the session.
    fn end_client(&mut self, client: usize, resumes: bool) {
        if resumes {
            self.clients[client].resume(&self.plan);
        } else {
            self.clients[client].restart(&self.plan);
        }
    }

    /// The fault budget: one good copy of everything acknowledged must remain, so that a stalled
    /// cluster is always a bug.
    pub(crate) fn may_strike(&self, strike: &Strike) -> bool {
        if self.plan.excludes(strike.fault) {
            return false;
        }
        let memory_counts =
            self.plan.durability.leader == DurabilityLevel::Memory || self.nemesis.memory_may_count;
        // A power loss during bootstrap can leave a stateless node beside nodes with state. That is a
        // known limit, which an operator must resolve.
        let founded = self.founders.count_ones() as usize == self.plan.voters().count();
        if matches!(strike.fault, Fault::Blackout | Fault::PowerLoss) && !founded {
            return false;
        }
        // A damaged node may have held the only durable copy of what the others have in memory.
        let damaged = self.plan.host_faults && self.nemesis.blank != 0;
        match strike.fault {
            Fault::Blackout if damaged => false,
            Fault::PowerLoss if damaged && self.nemesis.blank != 1 << strike.node => false,
            // Committed entries may exist only in memory, so only a minority may lose power.
            Fault::Blackout => !memory_counts,
            // While members change, no minority is known.
            Fault::PowerLoss if self.plan.members_change => !memory_counts,
            Fault::PowerLoss if self.plan.observers[strike.node] => true,
            Fault::PowerLoss if memory_counts => {
                let shaky = |node: usize| {
                    let process = self.machines[node].process.as_ref();
                    process.is_none_or(|process| process.core.observe().provisional)
                        || self.has_foreign_disk(node)
                };
                let others = self.plan.voters().filter(|&node| node != strike.node);
                others.filter(|&node| shaky(node)).count() + 1 < self.plan.majority()
                    && self.plan.voters().count() > 2
            }
            Fault::OneWay | Fault::Lag => strike.node != strike.other,
            Fault::Bridge => self.plan.nodes > 2,
            // Only a minority may be stateless or damaged, so that any leader has all committed entries.
            Fault::Wipe | Fault::Rot | Fault::OtherFounding => {
                let blank = |&node: &usize| node != strike.node && self.is_blank(node);
                let others = (0..self.plan.nodes).filter(blank).count();
                founded && others + 1 < self.voters().majority() && !self.is_blank(strike.node)
            }
            // A node stops when a majority contradicts its state hash. Two voters would both stop for good.
            Fault::Diverge => {
                let runs = self.machines[strike.node].process.is_some();
                runs && self.plan.voters().count() > 2 && !self.checks.has_diverged()
            }
            // Sessions of crashed clients remain until they time out; leave room for new ones.
            Fault::ClientDies => self.may_abandon_session(),
            _ => true,
        }
    }

    /// Asks the leader to transfer leadership to `other`, or to the best candidate if `other` leads.
    fn hand_over(&mut self, other: usize) {
        for node in 0..self.plan.nodes {
            let machine = &mut self.machines[node];
            let local = machine.clock.local(self.now);
            let Some(process) = &mut machine.process else { continue };
            let begun = if node == other {
                process.controller.step_down(local).is_ok()
            } else {
                process.controller.transfer(local, NodeId(other as u16)).is_ok()
            };
            if begun {
                self.coverage.hit("hand-over-begun", 1);
                self.wake_soon(node, Part::Control);
            }
        }
    }

    /// Asks the leader to set the durability policy that the two lowest bits encode.
    fn change_durability(&mut self, bits: u64) {
        let level = |bit: u64| {
            if bits >> bit & 1 == 0 { DurabilityLevel::Memory } else { DurabilityLevel::Disk }
        };
        let wanted = Durability { leader: level(0), follower: level(1) };
        for node in 0..self.plan.nodes {
            let Some(process) = &mut self.machines[node].process else { continue };
            let control = GroupControl::Durability;
            if process.controller.set(control, wanted.value(), Who::new(b"operator")).is_ok() {
                self.wake_soon(node, Part::Control);
            }
        }
    }

    fn lose_power(&mut self, node: usize, seed: u64, until: Nanos) {
        // The disk stops within a few operations, possibly in the middle of a batch of writes.
        self.machines[node].disk.stop_after(seed % 16);
        let at = self.now.plus(seed % (2 * Nanos::MILLISECOND));
        self.record_planned_crash(node, at);
        self.schedule(at, Event::PowerOff { node, seed });
        self.schedule(until.max(at.plus(1)), Event::Start(node));
    }

    pub(crate) fn power_off(&mut self, node: usize, seed: u64) {
        self.count_process(node);
        self.machines[node].power_off(seed);
        self.trace.line(self.now, || format!("node {node}: no power"));
    }

    /// A fault ends.
    pub(crate) fn end_fault(&mut self, strike: &Strike) {
        if self.phase != Phase::Chaos {
            return; // everything is healed already
        }
        self.trace.line(self.now, || format!("over: {strike:?}"));
        match strike.fault {
            Fault::DiskFull => self.machines[strike.node].disk.set_space(None),
            Fault::OtherFounding => self.end_estrangement(strike.node),
            _ => self.cut(strike, false),
        }
    }

    /// Cuts the network paths of a fault, or restores them if `cut` is false.
    pub(crate) fn cut(&mut self, strike: &Strike, cut: bool) {
        let &Strike { fault, node, other, sides, .. } = strike;
        let nodes = self.plan.nodes;
        let all = |paths: &mut crate::world::paths::Paths, traffic| {
            for other in (0..nodes).filter(|&other| other != node) {
                paths.cut(node, other, traffic, cut);
                paths.cut(other, node, traffic, cut);
            }
        };
        let side = |who: usize| sides >> who & 1;
        match fault {
            Fault::OneWay => self.paths.cut(node, other, Traffic::Both, cut),
            Fault::Lag => self.paths.cut(node, other, Traffic::Data, cut),
            Fault::Bridge => {
                let rest = |&who: &usize| who != node;
                for from in (0..nodes).filter(rest) {
                    for to in (0..nodes).filter(rest).filter(|&to| side(from) != side(to)) {
                        self.paths.cut(from, to, Traffic::Both, cut);
                    }
                }
            }
            Fault::ControlCut => all(&mut self.paths, Traffic::Control),
            Fault::DataCut => all(&mut self.paths, Traffic::Data),
            Fault::Isolate => {
                all(&mut self.paths, Traffic::Both);
                let ends = self.plan.clients + self.plan.askers;
                (0..ends).for_each(|end| self.paths.cut_client(end, node, cut));
            }
            Fault::Partition => {
                for from in 0..nodes {
                    for to in (0..nodes).filter(|&to| side(from) != side(to)) {
                        self.paths.cut(from, to, Traffic::Both, cut);
                    }
                    // Each local reader is on the same side as the client with its index.
                    let clients = (0..self.plan.clients).map(|client| (client, client));
                    let readers = (0..self.plan.askers).map(|at| (self.plan.clients + at, at));
                    for (end, beside) in clients.chain(readers) {
                        if side(from) != side(32 + beside) {
                            self.paths.cut_client(end, from, cut);
                        }
                    }
                }
            }
            Fault::OneDoor => self.restrict_client(sides as usize, other, cut),
            _ => unreachable!("{fault:?} cuts no way"),
        }
    }

    /// Returns whether the phase is new.
    pub(crate) fn set_phase(&mut self, phase: Phase) -> bool {
        let first = phase != self.phase;
        if first {
            self.trace.line(self.now, || format!("phase: {phase:?}"));
        }
        self.phase = phase;
        first
    }

    /// Enters a phase, or checks again whether it is complete.
    pub(crate) fn enter(&mut self, phase: Phase) -> Result<(), Violation> {
        let first = self.set_phase(phase);
        match phase {
            Phase::Chaos | Phase::Over => {}
            Phase::Calm => {
                self.calm();
                let until = self.now.plus(PROGRESS_NS);
                let at = self.now.plus(SETTLE_NS);
                self.schedule(at, Event::Next(Phase::Quorum { until }));
            }
            Phase::Quorum { until } => {
                if first {
                    self.cut_off_the_rest();
                }
                if self.is_hopeless() {
                    self.stop_as_it_must();
                    return Ok(());
                }
                if self.clients_are_answered() {
                    self.paths.heal();
                    return self.finish_duties();
                }
                self.look_again(until, phase)?;
            }
            Phase::Operating => self.see_chores()?,
            Phase::Whole { until } => {
                if self.is_hopeless() {
                    self.stop_as_it_must();
                    return Ok(());
                }
                if first {
                    // The nodes cannot all be at the end of a log that keeps growing.
                    self.clients.iter_mut().for_each(|client| client.allow(0));
                    self.faults.restrictions.lend().restrict_one_client(self);
                }
                self.faults.restrictions.lend().free_client_of_removed_node(self);
                self.discard_stranded_logs();
                if self.all_agree()
                    && self.faults.restrictions.lend().restricted_client_is_served(self)
                {
                    self.phase = Phase::Over;
                    self.checks.finish(|node| self.belongs(node))?;
                    return self.begin_last_operation();
                }
                self.look_again(until, phase)?;
            }
            Phase::Contended => Contention::of(self).see_contention(self)?,
            Phase::Closing { until } => GroupEnd::of(self).see_closing(self, until)?,
            Phase::Skipping { until } => Skipping::of(self).see_skipping(self, until)?,
            Phase::Overloaded { node, since } => self.see_overload(node, since)?,
            Phase::Lost(stage) => Lost::of(self).enter_loss(self, stage)?,
        }
        Ok(())
    }

    /// Begins the next operation that follows the convergence, if the run has one.
    fn begin_last_operation(&mut self) -> Result<(), Violation> {
        if self.plan.uses(Feature::Contention) && self.contention.is_none() {
            contention::begin_contention(self)
        } else if (0..self.plan.nodes).any(|node| !self.belongs(node)) {
            // The simulated operator of the other ones waits for every configured node.
            Ok(())
        } else if self.plan.stops && self.group_end.is_none() {
            closing::begin_closing(self)
        } else if self.plan.loses_its_quorum() {
            self.group_end = None; // a forced recovery may shorten the logs that the stop has left
            survivors::begin_loss(self)
        } else if self.plan.uses(Feature::SiteTakeOver) {
            self.group_end = None;
            take_over::begin_take_over(self)
        } else if self.plan.uses(Feature::Skip) {
            skipping::begin_skipping(self)
        } else if self.plan.uses(Feature::Backlog) {
            self.begin_overload()
        } else if self.plan.host_faults && self.plan.nodes == 1 {
            accepted_loss::begin_damage_of_sole_voter(self)
        } else {
            Ok(())
        }
    }

    pub(crate) fn look_again(&mut self, until: Nanos, phase: Phase) -> Result<(), Violation> {
        // A start-up repair that cannot succeed takes longer than a phase, and then needs time to rejoin.
        let repairing = self.machines.iter().any(|machine| machine.repairing.is_some());
        if !repairing && self.now >= until.max(self.nemesis.repair_seen_at.plus(AGREE_NS)) {
            return Err(Violation::liveness(format!("{phase:?}: {}", self.describe())));
        }
        self.schedule(self.now.plus(LOOK_NS), Event::Next(phase));
        Ok(())
    }

    fn calm(&mut self) {
        self.faults.host.lend().correct_clock(self);
        self.paths.heal();
        for node in 0..self.plan.nodes {
            self.machines[node].disk.set_space(None);
            self.machines[node].disk.syncs_succeed();
            self.machines[node].paused_until = [Nanos(0); 4];
            self.machines[node].disk_stalls_until = Nanos(0);
            self.nemesis.dies_voting[node] = None;
            self.end_estrangement(node);
            if self.machines[node].process.is_none() {
                self.schedule(self.now.plus(1), Event::Start(node));
            }
            for part in Part::ALL {
                self.wake_soon(node, part);
            }
        }
        self.expect_progress(AFTERWARDS);
    }

    /// Lets each client send `commands` more. See [`World::clients_are_answered`].
    pub(crate) fn expect_progress(&mut self, commands: u64) {
        self.nemesis.answered_before = self.clients.iter().map(|client| client.answered).collect();
        self.nemesis.progress_from = self.now;
        for client in &mut self.clients {
            client.budget = client.budget.max(client.used()) + commands;
        }
    }

    /// In half of the runs, isolates all nodes but a majority. The majority excludes provisional and
    /// corrupt nodes, and nodes with a crash or a halt still pending from the fault phase.
    fn cut_off_the_rest(&mut self) {
        let sides = self.nemesis.random.next_u64();
        let whole = |node: usize| {
            let process = self.machines[node].process.as_ref();
            let whole = process.is_some_and(|process| !process.core.observe().provisional);
            whole
                && self.nemesis.doomed_until[node] < self.now
                && self.machines[node].twist.load(Relaxed) == 0
                && self.faults.corruption.since[node].is_none()
        };
        let electable = |node: &usize| self.plan.is_electable(*node);
        let mut order: Vec<usize> = self.plan.voters().filter(|&node| whole(node)).collect();
        let has_never_leads_story = self.plan.stories.contains(&super::stories::Story::NeverLeads);
        if self.plan.members_change {
            return; // the set of voters may still change
        }
        if (sides.is_multiple_of(2) && !has_never_leads_story) || order.len() < self.plan.majority()
        {
            return;
        }
        // In half of those runs, exclude the current leader.
        let leader = self.leader().filter(|_| sides & 2 != 0 || has_never_leads_story);
        if order.len() > self.plan.majority() {
            order.retain(|node| Some(*node) != leader);
        }
        let turn = (sides >> 8) as usize % order.len();
        order.rotate_left(turn);
        order.truncate(self.plan.majority());
        // Until one of them has an entry, an election needs every voter.
        let has_entry = |node: &usize| {
            let process = self.machines[*node].process.as_ref();
            process.is_some_and(|process| process.core.observe().tail.position.0 > 0)
        };
        if !order.iter().any(electable) || !order.iter().any(has_entry) {
            return;
        }
        let rest: Vec<_> = (0..self.plan.nodes).filter(|node| !order.contains(node)).collect();
        self.trace.line(self.now, || format!("cut off: {rest:?}"));
        for node in rest {
            let fault = Fault::Isolate;
            self.cut(
                &Strike { fault, aimed: false, node, other: node, sides: 0, lasts_ns: 0 },
                true,
            );
        }
    }

    /// Whether every client has had an answer since [`World::expect_progress`], and waits for no
    /// earlier request. The clients need not all be idle at once.
    pub(crate) fn clients_are_answered(&self) -> bool {
        self.clients.iter().zip(&self.nemesis.answered_before).all(|(client, before)| {
            client.answered > *before
                && client.waits_since().is_none_or(|since| since > self.nemesis.progress_from)
        })
    }

    pub(crate) fn all_agree(&self) -> bool {
        let group = self.machines.iter().filter(|machine| self.belongs(machine.node));
        let mut ends = group.map(|machine| {
            let observed = machine.process.as_ref()?.core.observe();
            let whole = observed.applied.0 == observed.tail.position;
            (whole && observed.cutting_at.is_none()).then_some(observed.tail)
        });
        let first = ends.next().flatten();
        first.is_some()
            && (0..self.plan.nodes).all(|node| self.is_repaired(node) || !self.belongs(node))
            && ends.all(|end| end == first)
            && !self.checks.is_contradicted()
            && !self.timers_are_overdue()
            && self.sites_are_settled()
            && self.clients.iter().all(SimClient::is_satisfied)
    }

    /// Whether a leader has an overdue timer. Ignores a removed node that still believes that it leads.
    fn timers_are_overdue(&self) -> bool {
        self.machines.iter().filter(|machine| self.belongs(machine.node)).any(|machine| {
            let Some(process) = &machine.process else { return false };
            let (state, doing) = (process.core.state(), process.core.observe().doing);
            let time = state.time().max(process.clock_guard.time(self.now));
            let first = state.effects().timers.first();
            matches!(doing, RoleState::Leads { .. }) && first.is_some_and(|timer| timer.due <= time)
        })
    }

    /// Describes all nodes and clients, for a liveness violation.
    pub(crate) fn describe(&self) -> String {
        use core::fmt::Write;
        let mut text = format!("by {:?}", self.voters());
        for machine in &self.machines {
            let process = machine.process.as_ref();
            let seen = process.map(|process| process.core.observe());
            let _ = write!(text, "\n    node {}: {seen:?}", machine.node);
            let _ = write!(
                text,
                ", {:?}",
                process.map(|process| process.controller.election().standing())
            );
        }
        for (number, client) in self.clients.iter().enumerate() {
            let before = self.nemesis.answered_before.get(number).unwrap_or(&0);
            let (state, more) = (client.state(), client.answered - before);
            let _ = write!(text, "\n    client: {state:?}, {more} answers since, ");
            text += if client.is_satisfied() { "nothing open" } else { "waits" };
            let _ = write!(text, ", {:?}", client.library.counters());
        }
        let damaged: Vec<_> =
            (0..self.plan.nodes).filter(|&node| !self.is_repaired(node)).collect();
        let contradicted = self.checks.is_contradicted();
        let overdue = self.timers_are_overdue();
        let _ = write!(
            text,
            "\n    not mended: {damaged:?}, contradicted: {contradicted}, timers overdue: {overdue}, all agree: {}",
            self.all_agree()
        );
        text
    }
}

impl crate::host::machine::Machine {
    fn tail_segment(&self) -> Position {
        let process = self.process.as_ref();
        let tail = process.map_or(Position(0), |process| process.core.observe().tail.position);
        tail.segment_base(self.segment_bytes)
    }
}
