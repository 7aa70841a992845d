//! One step of each simulated thread, and the start and end of a process. `control.rs` has the
//! control thread.

use core::sync::atomic::Ordering::{Acquire, Relaxed};

use super::machine::{Part, Process, Stopping};
use crate::campaigns::skipping::Skipping;
use crate::check::Violation;
use crate::faults::slow_commands;
use crate::world::wire::Endpoint;
use crate::world::{Event, World};
use quorate_base::link::{ControlToCore, CoreToControl};
use quorate_base::types::{Durable, Nanos, Position};
use quorate_control::controller::Input;
use quorate_journal::recovery::RecoveryError;
use quorate_journal::segment::allocator::AllocatorEvent;
use quorate_journal::state::node_state::CleanMark;
use quorate_replica::waits::Cause;
use quorate_replica::{Now, RoleState};

/// Longest sleep of the sync thread while there are unsynced bytes, ns.
const SYNC_SLEEP_NS: u64 = 20 * Nanos::MILLISECOND;
/// Sleep of the segment allocator, ns.
const ALLOCATOR_SLEEP_NS: u64 = 20 * Nanos::MILLISECOND;
/// The longest delay past a soft deadline, ns.
const SOFT_NS: u64 = 2 * Nanos::MILLISECOND;
/// The longest time until the supervisor restarts a process, ns.
pub(crate) const SUPERVISOR_NS: u64 = 300 * Nanos::MILLISECOND;

/// How the trace and the coverage name a stop that has written its clean mark.
const ORDERLY: &str = "stopped in order";

impl World {
    /// Runs one thread of a node.
    pub(crate) fn step(&mut self, node: usize, part: Part) -> Result<(), Violation> {
        if self.machines[node].process.is_none() {
            return Ok(());
        }
        self.trace.event(self.now, [1, node as u64, part as u64]);
        match part {
            Part::Core => self.step_core(node),
            Part::Sync => {
                self.step_sync(node);
                Ok(())
            }
            Part::Keeper => self.step_allocator(node),
            Part::Control => self.step_control(node),
        }
    }

    pub(crate) fn process(&mut self, node: usize) -> &mut Process {
        self.machines[node].process.as_mut().expect("only running processes are stepped")
    }

    fn step_core(&mut self, node: usize) -> Result<(), Violation> {
        let (now, at) = (self.now, self.machines[node].clock.local(self.now));
        let applied = self.begin_timed_cycle(node);
        self.begin_reported_cycle(node, at)?;
        let machine = &mut self.machines[node];
        let process = machine.process.as_mut().expect("it runs");
        let step = || process.core.step(Now { at, time: process.clock_guard.time(now) });
        let work = machine.poison.in_core(machine.is_fixed, step);
        slow_commands::stop_clock();
        // A panic ends the process before anything of this step leaves it.
        if let Some(entry) = process.core.state().service().met_poison()
            && Skipping::of(self).meet_poison(self, node, entry)?
        {
            return Ok(());
        }
        let machine = &mut self.machines[node];
        let process = machine.process.as_mut().expect("it runs");
        process.core.report_holds(at, &mut |hold, _| {
            let is_turn = hold.cause == Cause::Overload;
            self.coverage.hit(if is_turn { "held-for-turn" } else { "held-for-events" }, 1);
            true
        });
        let observed = process.core.observe();
        self.trace.event(self.now, [observed.tail.position.0, observed.commit.0.0, work as u64]);
        let (control, sync) = (process.control_wake.take(), process.sync_wake.take());
        let deadlines = process.core.deadlines();
        let clock = machine.clock;
        Violation::keyed(machine.port.borrow_mut().witness.wrong())?;
        machine.port.borrow().hellos.check(node)?;
        self.checks.core_stepped(self.now, node, &process.core, &observed, &process.shared)?;
        let next = process.core.log().frames(observed.applied.0, observed.commit.0).next();
        let is_inside = next.is_some_and(|(_, run, _)| {
            run.is_run() && run.first_sequence() <= process.core.state().sequence()
        });
        self.coverage.hit("stopped-inside-run", is_inside.into());
        let is_mixed = next.is_some_and(|(_, run, _)| run.is_mixed_run());
        self.coverage.hit("mixed-run", is_mixed.into());
        self.checks.effects(node, self.now, process, &mut self.coverage)?;
        self.follow_output(node)?;
        self.faults.host.lend().check_cluster_time(self, node)?;
        match observed.doing {
            RoleState::Leads { quorum, .. } => {
                self.coverage.hit("leader", 1);
                self.coverage.hit("quorum-lost", u64::from(!quorum));
            }
            RoleState::Follows { matched: true } if self.plan.observers[node] => {
                self.coverage.hit("observer-follows", 1);
            }
            RoleState::Follows { matched: true } => self.coverage.hit("follower-matched", 1),
            _ => {}
        }
        self.end_timed_cycle(node, applied);
        self.end_reported_cycle(node);
        self.checks.sends(Endpoint::Node(node), &self.machines[node].port)?;
        self.transmit(Endpoint::Node(node));
        if control {
            self.wake_soon(node, Part::Control);
        }
        if sync {
            self.wake_soon(node, Part::Sync);
        }
        let next = if work > 0 {
            self.now.plus(1_000 + self.random.below(2_000))
        } else {
            let late = self.random.below(SOFT_NS);
            let soft = deadlines.soft.map(|at| clock.world(at).plus(late));
            let sharp = deadlines.sharp.map(|at| clock.world(at));
            let at = [soft, sharp].into_iter().flatten().min().unwrap_or(Nanos(u64::MAX));
            at.max(self.now.plus(1_000))
        };
        self.wake(node, Part::Core, next);
        Ok(())
    }

    fn step_sync(&mut self, node: usize) {
        let local = self.machines[node].clock.local(self.now);
        if self.waits_for_disk(node, Part::Sync) {
            return;
        }
        let Some(process) = &mut self.machines[node].process else { return };
        let delay = process.sync_delay();
        process.syncer.set_group_delay_ns(delay);
        let worked = process.syncer.step(local) > 0;
        let mail = process.core.has_mail();
        let words = process.shared.words();
        let waits = words.durable.load(Acquire) < words.verified.load(Acquire);
        let deadline = process.syncer.deadline();
        if mail {
            self.wake_soon(node, Part::Core);
        }
        let next = if worked {
            self.now.plus(1_000 + self.random.below(self.plan.sync_ns))
        } else {
            let at = deadline.map(|at| self.machines[node].clock.world(at));
            let longest = if waits { SYNC_SLEEP_NS } else { 10 * SYNC_SLEEP_NS };
            let longest = self.now.plus(longest);
            at.map_or(longest, |at| at.min(longest)).max(self.now.plus(10_000))
        };
        self.wake(node, Part::Sync, next);
    }

    /// Whether the node's disk is stalled. If so, reschedules the thread for the end of the stall.
    fn waits_for_disk(&mut self, node: usize, part: Part) -> bool {
        let until = self.machines[node].disk_stalls_until;
        if self.now < until {
            self.wake(node, part, until);
        }
        self.now < until
    }

    fn step_allocator(&mut self, node: usize) -> Result<(), Violation> {
        let local = self.machines[node].clock.local(self.now);
        if self.waits_for_disk(node, Part::Keeper) {
            return Ok(());
        }
        self.step_output(node, local);
        self.step_worker(node, local)?;
        let Some(process) = &mut self.machines[node].process else { return Ok(()) };
        let worked = process.allocator.step(local) > 0;
        self.coverage.hit("segment-recycled", core::mem::take(&mut process.allocator.recycled));
        let mail = process.core.has_mail();
        self.step_repair_worker(node, local);
        let Some(process) = &mut self.machines[node].process else { return Ok(()) };
        while let Some(event) = process.allocator.poll_event() {
            let blocked = matches!(event, AllocatorEvent::Blocked { .. });
            self.coverage.hit("segments-blocked", u64::from(blocked));
        }
        if mail {
            self.wake_soon(node, Part::Core);
        }
        let sleep = if worked { self.random.below(200_000) + 1 } else { ALLOCATOR_SLEEP_NS };
        self.wake(node, Part::Keeper, self.now.plus(sleep));
        Ok(())
    }

    /// Advances a clean stop: waits for the core's final tail and its sync, then writes the clean mark.
    pub(crate) fn step_stopping(&mut self, node: usize) -> Result<(), Violation> {
        self.record_hashes(node);
        let process = self.process(node);
        process.control_link.pass_over_lists();
        while let Ok(notification) = process.control_link.from_core.try_recv() {
            if let CoreToControl::Stopped { tail, commit } = notification {
                process.stopping = Stopping::Said(tail, commit);
            }
        }
        if process.shared.words().sync_failed.load(Relaxed) != 0 {
            self.end(node, "stopped");
            return Ok(());
        }
        if let Stopping::Said(tail, commit) = process.stopping {
            let durable = Durable(Position(process.shared.words().durable.load(Acquire)));
            if durable.0 >= tail.position {
                let marked =
                    process.store.update(|state| state.stop(CleanMark { tail, commit }, durable));
                return self.finish_stop(node, tail.position, marked.is_ok());
            }
        }
        self.wake(node, Part::Control, self.now.plus(Nanos::MILLISECOND));
        Ok(())
    }

    /// Ends a stopped process. A node that restarts by itself keeps its modes, and carries out its order.
    fn finish_stop(
        &mut self,
        node: usize,
        tail: Position,
        is_marked: bool,
    ) -> Result<(), Violation> {
        self.process(node).handle(Input::Stopped);
        self.carry_out(node)?;
        self.renew(node, tail);
        let Process { controller, restart, core, .. } = self.process(node);
        let restarts = is_marked && restart.is_some();
        let modes = restarts.then(|| controller.modes());
        let order = controller.order().filter(|_| restarts);
        let order = order.map(|order| (order.clone(), core.state().service().entries().to_vec()));
        self.end(node, if is_marked { ORDERLY } else { "stopped" });
        self.machines[node].modes = modes;
        order.map_or(Ok(()), |(order, entries)| self.carry_out_order(node, &order, entries))
    }

    /// Begins a clean stop.
    pub(crate) fn stop(&mut self, node: usize) {
        let Some(process) = &mut self.machines[node].process else { return };
        if process.stopping == Stopping::No
            && process.control_link.to_core.try_send(ControlToCore::Stop).is_ok()
        {
            process.stopping = Stopping::Asked;
            self.wake_soon(node, Part::Core);
            self.wake_soon(node, Part::Control);
        }
    }

    /// Ends the process and schedules its restart.
    pub(crate) fn end(&mut self, node: usize, how: &'static str) {
        self.trace.line(self.now, || format!("node {node}: {how}"));
        self.coverage.hit(how, 1);
        if how == "halted"
            && let Some(end) = &self.group_end
        {
            end.lend().halts_one();
        }
        let alone = self.machines[node].alone.filter(|_| how == ORDERLY);
        self.crash(node);
        self.machines[node].alone = alone;
        let at = self.now.plus(self.random.below(SUPERVISOR_NS));
        self.schedule(at, Event::Start(node));
    }

    /// Starts a node's process, unless it is running or must stay down.
    pub(crate) fn start(&mut self, node: usize) -> Result<(), Violation> {
        let is_down = self.lost.as_ref().is_some_and(|lost| lost.lend().is_down(node))
            || self.group_end.as_ref().is_some_and(|end| end.lend().has_ended(node))
            || self.operator.keeps_down(node)
            || self.machines[node].has_command;
        if !self.machines[node].is_down() || is_down {
            return Ok(());
        }
        let seed = self.random.next_u64();
        let local = self.machines[node].clock.local(self.now);
        self.choose_build(node);
        self.rising_limits.lend().choose_room(self, node);
        if self.skipping.is_some() {
            Skipping::of(self).pause_at_start(self, node);
        }
        self.faults.interruptions.lend().interrupt_opening(self, node)?;
        self.machines[node].files.0.check_notes(node, seed)?;
        let started = self.machines[node].start(&self.plan, local, seed);
        if let Some(why) = self.machines[node].stopped {
            return Err(Violation::service_stopped(node, why));
        }
        if let Some(entry) = self.machines[node].panicked.take() {
            return Skipping::of(self).meet_poison(self, node, entry).map(drop);
        }
        match started {
            Ok(mut started) => {
                started.foreign_disk = self.has_foreign_disk(node);
                started.stateless |= started.foreign_disk;
                // An observer is stateless for good, so that does not tell its damage from a new disk.
                let is_damaged = core::mem::take(&mut self.machines[node].has_rotted)
                    || self.faults.corruption.since[node].is_some();
                started.rotted = is_damaged || (self.is_blank(node) && !started.stateless);
                if let Some(opened) = &mut started.opened {
                    self.see_opened(node, opened);
                }
                let (tail, provisional) = (started.tail, started.provisional);
                self.trace.line(self.now, || {
                    format!("node {node}: starts, ends at {tail:?}, provisional: {provisional}")
                });
                self.coverage.hit("provisional", u64::from(provisional));
                let state = self.process(node).core.state();
                let upgraded = state.sequence().0 > 0 && state.service_version() > 1;
                self.coverage.hit("started-after-upgrade", upgraded.into());
                self.coverage.hit("torn-tail", u64::from(started.torn));
                self.coverage.hit("went-on-alone", u64::from(started.opened.is_some()));
                self.checks.started(node, &started)?;
                self.process(node).update_addresses();
                self.group_end.as_ref().map_or(Ok(()), |end| end.lend().starts(node, &started))?;
                self.faults.corruption.since[node] = None; // recovery found no corruption
                self.coverage.hit("lost-segment-noticed", started.rolled_back.into());
                // What a damaged node has lost counts against the fault budget until it is readmitted.
                let lacks_entries = self.plan.host_faults && started.rotted && provisional;
                if !started.stateless && !lacks_entries {
                    self.nemesis.blank &= !(1 << node);
                }
                for part in Part::ALL {
                    self.wake_soon(node, part);
                }
                Ok(())
            }
            Err(error) if self.machines[node].is_failing() => {
                // The disk is full or is losing power: retry later.
                self.trace.line(self.now, || format!("node {node}: does not start: {error}"));
                let at = self.now.plus(SUPERVISOR_NS);
                self.schedule(at, Event::Start(node));
                Ok(())
            }
            // An injected sync failure has hit the recovery. The operator repairs the disk.
            Err(RecoveryError::Io { .. } | RecoveryError::NodeState(_))
                if self.machines[node].disk.has_failing_syncs() =>
            {
                self.machines[node].disk.syncs_succeed();
                self.schedule(self.now.plus(SUPERVISOR_NS), Event::Start(node));
                Ok(())
            }
            Err(error @ (RecoveryError::Damage { .. } | RecoveryError::Header { .. }))
                if self.is_blank(node) =>
            {
                self.start_refused(node, &error);
                Ok(())
            }
            // The first segments were lost, and no seal shows how far the log went.
            Err(RecoveryError::NoStart { .. }) if self.plan.host_faults && self.is_blank(node) => {
                self.replace_damaged_disk(node);
                Ok(())
            }
            Err(error) => Err(Violation::recovery(format!("node {node} does not start: {error}"))),
        }
    }

    /// The node has refused to start, and the operator gives it an empty disk.
    pub(crate) fn replace_damaged_disk(&mut self, node: usize) {
        self.trace.line(self.now, || format!("node {node}: damaged"));
        self.coverage.hit("damage-named", 1);
        self.wipe(node);
        let at = self.now.plus(self.random.below(SUPERVISOR_NS));
        self.schedule(at, Event::Start(node));
    }

    /// Runs a client.
    pub(crate) fn step_client(&mut self, client: usize) -> Result<(), Violation> {
        self.trace.event(self.now, [2, client as u64, 0]);
        let mut ended = Vec::new();
        let (lives, redirects) = (self.clients[client].lives, self.clients[client].redirects());
        let (forwarded, resolved) =
            (self.clients[client].forwarded(), self.clients[client].resolved);
        self.clients[client].step(self.now, &self.plan, &mut ended);
        self.coverage.hit("session-lost", self.clients[client].lives - lives);
        let more = self.clients[client].redirects().saturating_sub(redirects);
        self.coverage.hit("redirect", more);
        let more = self.clients[client].forwarded().saturating_sub(forwarded);
        self.coverage.hit("forwarded", more);
        if self.plan.has_gateway(client) {
            self.coverage.hit("gateway-answered", ended.len() as u64);
        }
        self.coverage.hit("resolved-later", self.clients[client].resolved - resolved);
        for note in core::mem::take(&mut self.clients[client].notes) {
            if let Some(state) = note.what.state() {
                self.trace.line(self.now, || format!("client {client}: {state}"));
                self.coverage.hit(state, 1);
            }
            self.checks.note(note)?;
        }
        for ended in &ended {
            self.trace.line(self.now, || format!("client {client}: {ended:?}"));
            let waited_ns = self.now.since(ended.sent_at);
            self.pace.answers += 1;
            self.pace.waited_ns += waited_ns;
            self.pace.longest_wait_ns = self.pace.longest_wait_ns.max(waited_ns);
            self.coverage.hit(ended.reported.state().unwrap_or("answered"), 1);
            self.checks.ended(self.now, ended)?;
            self.faults.credentials.lend().check(self.clients[client].credential, ended)?;
            if let Some(lost) = &self.lost {
                lost.lend().record_reply(ended);
            }
            if let Some(skipping) = &self.skipping {
                skipping.lend().record_reply(ended);
            }
            if let Some(contention) = &self.contention {
                contention.lend().record_reply(self.now, client, ended);
            }
        }
        self.checks.sends(Endpoint::Client(client), &self.clients[client].port)?;
        self.transmit(Endpoint::Client(client));
        let at = self.clients[client].wake_at.max(self.now.plus(10_000));
        self.wake_client(client, at);
        Ok(())
    }

    /// Adds the counters of a node's process to the coverage.
    pub(crate) fn count_process(&mut self, node: usize) {
        let Some(process) = &self.machines[node].process else { return };
        let words = process.shared.words();
        for (name, word) in [
            ("nak", &words.naks_sent),
            ("repair", &words.repairs_sent),
            ("stale-dropped", &words.dropped_stale),
            ("bad-frame", &words.bad_frames),
            ("duplicate-answered", &words.duplicates),
            ("no-space-refused", &words.no_space_refusals),
        ] {
            self.coverage.hit(name, word.load(Relaxed));
        }
    }

    /// Adds the counters of all processes to the coverage.
    pub(crate) fn count_processes(&mut self) {
        (0..self.machines.len()).for_each(|node| self.count_process(node));
    }
}
