//! One step of each simulated thread. This stands in for the thread loops of `src/runtime`, and drives
//! the same state machines.

use core::sync::atomic::Ordering::{Acquire, Relaxed};
use std::rc::Rc;

use zerocopy::IntoBytes;

use super::check::Violation;
use super::machine::{GROUP, Part, Process, Stopping};
use super::wire::Endpoint;
use super::world::{Event, World};
use crate::control;
use crate::control::constants::GroupConstants;
use crate::control::disk::DiskFacts;
use crate::control::election::{Glance, Input, Output};
use crate::control::holdings::Holdings;
use crate::control::lane::LaneInput;
use crate::control::message::{ControlDatagram, Envelope, Message, is_ours};
use crate::journal::keeper::KeeperEvent;
use crate::journal::node_state::{CleanMark, NodeStateError};
use crate::journal::recovery::RecoveryError;
use crate::link::{ControlToCore, CoreEvent, CoreToControl, Promise};
use crate::mutants::Mutant;
use crate::replica::{Doing, Now};
use crate::types::{Durable, Nanos, NodeId, Position};

/// Shortest and longest sleep of the control thread, ns.
const CONTROL_SLEEP_NS: (u64, u64) = (Nanos::MILLISECOND, 50 * Nanos::MILLISECOND);
/// Longest sleep of the sync thread while there are unsynced bytes, ns.
const SYNC_SLEEP_NS: u64 = 20 * Nanos::MILLISECOND;
/// Sleep of the segment allocator, ns.
const ALLOCATOR_SLEEP_NS: u64 = 20 * Nanos::MILLISECOND;
/// The longest delay past a soft deadline, ns.
const SOFT_NS: u64 = 2 * Nanos::MILLISECOND;
/// The longest time until the supervisor restarts a process, ns.
const SUPERVISOR_NS: u64 = 300 * Nanos::MILLISECOND;

impl World {
    /// Runs one thread of a node.
    pub(super) fn step(&mut self, node: usize, part: Part) -> Result<(), Violation> {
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
            Part::Keeper => {
                self.step_allocator(node);
                Ok(())
            }
            Part::Control => self.step_control(node),
        }
    }

    pub(super) fn process(&mut self, node: usize) -> &mut Process {
        self.machines[node].process.as_mut().expect("only running processes are stepped")
    }

    fn step_core(&mut self, node: usize) -> Result<(), Violation> {
        let machine = &mut self.machines[node];
        let Some(process) = &mut machine.process else { return Ok(()) };
        let now =
            Now { at: machine.clock.local(self.now), time: process.clock_guard.time(self.now) };
        let work = process.core.step(now);
        let observed = process.core.observe();
        self.trace.event(self.now, [observed.tail.position.0, observed.commit.0.0, work as u64]);
        let (control, sync) = (process.control_wake.take(), process.sync_wake.take());
        let deadlines = process.core.deadlines();
        let clock = machine.clock;
        Violation::keyed(machine.port.borrow_mut().witness.wrong())?;
        self.checks.core_stepped(self.now, node, &process.core, &observed, &process.shared)?;
        self.checks.effects(node, self.now, process, &mut self.coverage)?;
        self.follow_output(node)?;
        self.check_cluster_time(node)?;
        match observed.doing {
            Doing::Leads { quorum, .. } => {
                self.coverage.hit("leader", 1);
                self.coverage.hit("quorum-lost", u64::from(!quorum));
            }
            Doing::Follows { matched: true } if self.plan.observers[node] => {
                self.coverage.hit("observer-follows", 1);
            }
            Doing::Follows { matched: true } => self.coverage.hit("follower-matched", 1),
            _ => {}
        }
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

    fn step_allocator(&mut self, node: usize) {
        let local = self.machines[node].clock.local(self.now);
        if self.waits_for_disk(node, Part::Keeper) {
            return;
        }
        self.step_output(node, local);
        self.step_worker(node, local);
        let Some(process) = &mut self.machines[node].process else { return };
        let worked = process.allocator.step(local) > 0;
        let mail = process.core.has_mail();
        self.step_repair_worker(node, local);
        let Some(process) = &mut self.machines[node].process else { return };
        while let Some(event) = process.allocator.poll_event() {
            let blocked = matches!(event, KeeperEvent::Blocked { .. });
            self.coverage.hit("segments-blocked", u64::from(blocked));
        }
        if mail {
            self.wake_soon(node, Part::Core);
        }
        let sleep = if worked { self.random.below(200_000) + 1 } else { ALLOCATOR_SLEEP_NS };
        self.wake(node, Part::Keeper, self.now.plus(sleep));
    }

    /// Queues a control datagram in the node's socket, or drops it if the node is down or the queue full.
    pub(super) fn control_arrives(&mut self, to: usize, bytes: Rc<[u8]>) {
        const WAITING_MAX: usize = 512;
        self.captured[to].control(&bytes);
        if self.machines[to].process.is_none()
            || self.machines[to].control_datagrams.len() >= WAITING_MAX
        {
            return;
        }
        self.machines[to].control_datagrams.push_back(bytes);
        let at = self.now.plus(self.random.below(50_000));
        self.wake(to, Part::Control, at);
    }

    fn step_control(&mut self, node: usize) -> Result<(), Violation> {
        let now = self.now;
        let local = self.machines[node].clock.local(now);
        if let Some((promise, until)) = self.process(node).persisting {
            if now < until {
                self.wake(node, Part::Control, until);
                return Ok(());
            }
            self.process(node).persisting = None;
            if self.persist(node, promise)?.is_err() {
                self.end(node, "halted");
                return Ok(());
            }
            self.process(node).control.handle(local, Input::Persisted);
        }
        if self.is_held_up(node, local) {
            return Ok(());
        }
        let control_datagrams = core::mem::take(&mut self.machines[node].control_datagrams);
        if self.process(node).stopping != Stopping::No {
            self.step_stopping(node);
            return Ok(());
        }
        self.see_locations(node, local)?;
        let process = self.process(node);
        process.take_lists(local);
        let fresh = Glance::of(process.shared.words());
        // After a delay, control continues with the stale sample and its time.
        let (glance, local) = process.looked.take().unwrap_or((fresh, local));
        process.control.handle(local, Input::Glance(glance));
        for datagram in control_datagrams {
            self.receive_control_datagram(node, local, &datagram)?;
        }
        self.check_clock(node);
        self.look_at_disk(node, local);
        self.receive_notifications(node, local)?;
        if self.group_end.is_some() {
            self.see_group_stop(node, local);
        }
        self.checks.truncations_are_saved(node, &self.machines[node].disk)?;
        self.tick_election(node, local, glance)?;
        self.upgrade_service(node)?;
        self.switch_level(node, local);
        self.agree_on_designated_primary(node, local);
        self.change_members(node, local);
        self.drive_location_ownership(node, local)?;
        self.receive_catch_up(node);
        // The election and catch-up state machines can each produce input for the other.
        let alive = self.execute_election_outputs(node)?
            && self.execute_catch_up_outputs(node)
            && self.execute_election_outputs(node)?
            && self.execute_catch_up_outputs(node);
        self.execute_repair_outputs(node);
        if !alive {
            self.end(node, "halted");
            return Ok(());
        }
        let process = self.process(node);
        let persisting = process.persisting;
        let deadline = process.control.deadline().min(process.lane.deadline());
        let deadline = deadline.min(process.changes.deadline()).min(process.masters.deadline());
        let (shortest, longest) = CONTROL_SLEEP_NS;
        let next = if let Some((_, until)) = persisting {
            until
        } else {
            let at = self.machines[node].clock.world(deadline);
            at.clamp(self.now.plus(shortest), self.now.plus(longest))
        };
        self.wake(node, Part::Control, next);
        Ok(())
    }

    /// Handles the notifications from the core.
    fn receive_notifications(&mut self, node: usize, local: Nanos) -> Result<(), Violation> {
        let facts: Vec<_> = self.process(node).control_link.from_core.try_iter().collect();
        for notification in facts {
            self.check_notification(node, &notification)?;
            if let CoreToControl::Fenced { leadership, recency, .. } = notification {
                self.checks.ended_at_fence(node, leadership, recency.tail.0)?;
            }
            match notification {
                CoreToControl::Lane(notification) => {
                    self.handle_catch_up_input(node, LaneInput::Core(notification));
                }
                CoreToControl::Fenced { leadership, .. } => {
                    self.handle_catch_up_input(node, LaneInput::Fenced(leadership));
                }
                CoreToControl::Opened(leadership) => {
                    self.lead_locations(node, local, leadership)?;
                }
                _ => {}
            }
            self.process(node).closing.on_core(&notification);
            self.process(node).handle_notification(local, notification);
        }
        Ok(())
    }

    /// Authenticates, decodes and handles a control datagram.
    fn receive_control_datagram(
        &mut self,
        node: usize,
        local: Nanos,
        datagram: &[u8],
    ) -> Result<(), Violation> {
        let process = self.process(node);
        let ours = |bytes: &[u8]| is_ours(bytes, GROUP);
        let Some(bytes) = process.guard.strip(datagram, ours, |_| false) else { return Ok(()) };
        if process.guard.is_keyed() && ours(bytes) {
            process.witness.control_datagram(datagram);
            Violation::keyed(process.witness.wrong())?;
        }
        let Ok((envelope, _)) = Envelope::decode(bytes, GROUP) else { return Ok(()) };
        if let Some(wall) = ControlDatagram::clock(bytes) {
            let now = self.now;
            self.process(node).clock_guard.hear(now, envelope.from, wall);
        }
        if matches!(envelope.message, Message::Announce(_)) {
            self.process(node).versions.hear(envelope.from, ControlDatagram::versions(bytes));
            self.receive_level(node, envelope.from, ControlDatagram::versions(bytes));
        }
        self.trace.line(self.now, || format!("node {node}: hears {envelope:?}"));
        self.receive_envelope(node, local, envelope)
    }

    fn check_clock(&mut self, node: usize) {
        let (now, wall) = (self.now, self.machines[node].clock.wall(self.now));
        let process = self.process(node);
        process.clock_guard.update(now, wall, &process.changes.members());
    }

    fn look_at_disk(&mut self, node: usize, local: Nanos) {
        let process = self.process(node);
        process.disk_watch.look(local, DiskFacts::of(process.shared.words()));
        process.control.set_disk(local, process.disk_watch.state());
        let events: Vec<_> = core::iter::from_fn(|| process.disk_watch.poll()).collect();
        for event in events {
            let stalled = matches!(event, control::event::Event::DiskStalled { .. });
            self.coverage.hit("disk-stall-told", u64::from(stalled));
            self.trace.line(self.now, || format!("node {node}: {event:?}"));
        }
    }

    fn check_notification(
        &mut self,
        node: usize,
        notification: &CoreToControl,
    ) -> Result<(), Violation> {
        self.trace.line(self.now, || format!("node {node}: {notification:?}"));
        match notification {
            CoreToControl::Event(CoreEvent::Cut { from, to, .. }) => {
                self.coverage.hit("cut", 1);
                self.checks.truncation_reported(node, *from, *to);
            }
            CoreToControl::Fenced { leadership, recency, .. } => {
                let now = self.process(node).core.observe();
                self.checks.fenced(node, (*leadership, recency.tail.0), &now)?;
            }
            CoreToControl::Event(CoreEvent::KeepsLog { position, .. }) => {
                if let Some(lost) = &mut self.lost {
                    lost.keeps(node, *position);
                }
            }
            CoreToControl::Event(CoreEvent::DiskFailed) => {
                self.coverage.hit("disk-failed", 1);
                // The supervisor restarts the process, and recovery rewrites the range into a new file.
                let at = self.now.plus(self.random.below(SUPERVISOR_NS));
                let life = self.machines[node].life;
                self.schedule(at, Event::Replace { node, life });
            }
            CoreToControl::ServiceVersion { entry, .. } => {
                self.coverage.hit("version-raised", u64::from(entry.0 > 1));
            }
            CoreToControl::Event(CoreEvent::RangeGone { .. }) => self.coverage.hit("range-gone", 1),
            CoreToControl::Event(CoreEvent::OutOfSegments { .. }) => {
                self.coverage.hit("out-of-segments", 1);
            }
            _ => {}
        }
        Ok(())
    }

    /// Executes the election's outputs. Returns false if the process must halt.
    fn execute_election_outputs(&mut self, node: usize) -> Result<bool, Violation> {
        let constants = GroupConstants::from_fn(|_| 0);
        while let Some(output) = self.process(node).control.poll() {
            match output {
                Output::ToCore(order) => {
                    self.trace.line(self.now, || format!("node {node}: core is told {order:?}"));
                    if let ControlToCore::Fence(to) = order {
                        self.checks.fence_sent(node, to);
                    }
                    if let ControlToCore::Lead(_) = order {
                        self.send_bootstrap_level(node);
                    }
                    // The core drains its channel every duty cycle, so a full channel means that it is stuck.
                    if self.process(node).control_link.to_core.try_send(order).is_err() {
                        return Ok(false);
                    }
                    self.wake_soon(node, Part::Core);
                }
                Output::Persist(promise) => {
                    self.trace.line(self.now, || format!("node {node}: persists {promise:?}"));
                    let until = self.write_ends(node, &promise);
                    self.process(node).persisting = Some((promise, until));
                    return Ok(true); // the thread blocks until the write completes
                }
                Output::Send(to, envelope) => {
                    self.trace.line(self.now, || format!("node {node}: to {to:?} {envelope:?}"));
                    if let Message::Vote { granted: true, .. } = envelope.message {
                        self.votes(node, &envelope, to)?;
                    }
                    let durable = self.process(node).shared.words().durable.load(Acquire);
                    let envelope = Holdings::fill_in(envelope, Durable(Position(durable)));
                    let wall = self.machines[node].clock.wall(self.now);
                    let datagram = envelope.encode(GROUP, &constants).with_clock(wall);
                    let datagram = datagram.with_versions((1..=self.machines[node].build).into());
                    let mut bytes = datagram.as_bytes().to_vec();
                    self.process(node).guard.append(envelope.from, &mut bytes);
                    let bytes: Rc<[u8]> = bytes.into();
                    let to = usize::from(to.0);
                    let ends = (Endpoint::Node(node), Endpoint::Node(to));
                    let fates = self.paths.fates(&mut self.random, &self.plan, ends, true);
                    for fate in fates.into_iter().flatten() {
                        let changed = fate.corrupt && self.plan.is_keyed();
                        let bytes =
                            if changed { self.changed(&bytes, 0) } else { Rc::clone(&bytes) };
                        self.schedule(self.now.plus(fate.after_ns), Event::Control { to, bytes });
                    }
                }
                Output::Event(event) => {
                    match event {
                        control::event::Event::Founded { .. } => {
                            self.coverage.hit("founded", 1);
                            self.founders |= 1 << node;
                        }
                        control::event::Event::Transferred { .. } => {
                            self.coverage.hit("handed-over", 1);
                        }
                        control::event::Event::Updated { .. } => {
                            self.coverage.hit("durability-changed", 1);
                        }
                        control::event::Event::Intruder { .. } => {
                            self.coverage.hit("intruder", 1);
                        }
                        control::event::Event::GaveUpLead { .. } => {
                            self.coverage.hit("lead-given-up", 1);
                        }
                        control::event::Event::TransferFailed { .. } => {
                            self.coverage.hit("hand-over-failed", 1);
                        }
                        _ => {}
                    }
                    self.trace.line(self.now, || format!("node {node}: {event:?}"));
                }
                Output::Pull { from, recency } => {
                    self.coverage.hit("pull", 1);
                    self.trace.line(self.now, || format!("node {node}: takes over {from:?}'s log"));
                    self.handle_catch_up_input(node, LaneInput::Pull { from, recency });
                }
                Output::Renew => self.stop(node),
                Output::GoAlone => self.stop_to_continue_alone(node),
                Output::Halt => return Ok(false),
            }
        }
        Ok(true)
    }

    fn votes(&mut self, node: usize, vote: &Envelope, to: NodeId) -> Result<(), Violation> {
        let fence = self.process(node).core.observe().fence;
        let by = self.process(node).control.standing();
        let kept = self.checks.votes(node, vote.leadership, to, fence, by)?;
        self.coverage.hit("kept-vote-given", u64::from(kept));
        Ok(())
    }

    fn persist(
        &mut self,
        node: usize,
        promise: Promise,
    ) -> Result<Result<(), NodeStateError>, Violation> {
        let process = self.process(node);
        let durable = Durable(Position(process.shared.words().durable.load(Acquire)));
        let forced = matches!(
            self.plan.mutant,
            Some(
                Mutant::VoteTwice
                    | Mutant::ReservedVoteTwice
                    | Mutant::ForgetVote
                    | Mutant::ReadmitAnyLife
            )
        );
        let process = self.process(node);
        let update = process.store.update(|state| {
            let kept = state.keep(&promise, durable);
            if kept.is_err() && forced && promise.leadership >= state.leadership {
                // The node state is a second defence that would mask this planted bug, so bypass it.
                (state.leadership, state.vote) = (promise.leadership, promise.vote);
                state.provisional &= promise.readmitted.is_none();
                return Ok(());
            }
            kept
        });
        if update.is_ok() {
            let standing = self.process(node).control.standing();
            self.checks.promised(node, &promise, standing)?;
            if promise.admitted || promise.readmitted.is_some() {
                self.blank &= !(1 << node);
            }
        }
        Ok(update.map(drop))
    }

    /// Advances a clean stop: waits for the core's final tail and its sync, then writes the clean mark.
    fn step_stopping(&mut self, node: usize) {
        self.record_hashes(node);
        let process = self.process(node);
        process.control_link.pass_over_lists();
        while let Ok(notification) = process.control_link.from_core.try_recv() {
            if let CoreToControl::Stopped { tail, commit } = notification {
                process.stopping = Stopping::Said(tail, commit);
            }
        }
        if process.shared.words().sync_failed.load(Relaxed) != 0 {
            return self.end(node, "stopped");
        }
        if let Stopping::Said(tail, commit) = process.stopping {
            let durable = Durable(Position(process.shared.words().durable.load(Acquire)));
            if durable.0 >= tail.position {
                let marked =
                    process.store.update(|state| state.stop(CleanMark { tail, commit }, durable));
                let how = if marked.is_ok() { "stopped in order" } else { "stopped" };
                self.renew(node, tail.position);
                return self.end(node, how);
            }
        }
        self.wake(node, Part::Control, self.now.plus(Nanos::MILLISECOND));
    }

    /// Begins a clean stop.
    pub(super) fn stop(&mut self, node: usize) {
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
    pub(super) fn end(&mut self, node: usize, how: &'static str) {
        self.trace.line(self.now, || format!("node {node}: {how}"));
        self.coverage.hit(how, 1);
        if how == "halted"
            && let Some(end) = &mut self.group_end
        {
            end.halts_one();
        }
        let alone = self.machines[node].alone.filter(|_| how == "stopped in order");
        self.crash(node);
        self.machines[node].alone = alone;
        let at = self.now.plus(self.random.below(SUPERVISOR_NS));
        self.schedule(at, Event::Start(node));
    }

    /// Randomly delays control after it has sampled the core status, so that it later acts on a stale
    /// sample. Returns whether it did.
    fn is_held_up(&mut self, node: usize, local: Nanos) -> bool {
        const ONE_IN: u64 = 2;
        let held_ns = self.plan.look_ns;
        let calm = self.phase != super::nemesis::Phase::Chaos;
        let process = self.process(node);
        if process.looked.is_some() || held_ns == 0 || calm || process.stopping != Stopping::No {
            return false;
        }
        let glance = Glance::of(process.shared.words());
        if self.random.below(ONE_IN) > 0 {
            return false;
        }
        self.process(node).looked = Some((glance, local));
        let until = self.now.plus(1 + self.random.below(held_ns));
        self.machines[node].paused_until[Part::Control as usize] = until;
        self.wake(node, Part::Control, until);
        true
    }

    /// Returns when the write of `promise` completes. Schedules a pending `VoteCrash` near that time.
    fn write_ends(&mut self, node: usize, promise: &Promise) -> Nanos {
        let took = 1_000 + self.plan.slow_state_ns + self.random.below(self.plan.sync_ns);
        let until = self.now.max(self.machines[node].disk_stalls_until).plus(took);
        if let Some((before, down_ns)) = self.dies_voting[node]
            && promise.vote.is_some()
        {
            self.dies_voting[node] = None;
            if self.now < before && self.phase == super::nemesis::Phase::Chaos {
                let at = self.now.plus(self.random.below(2 * took + 400_000));
                let life = self.machines[node].life;
                self.doom(node, at);
                self.schedule(at, Event::Die { node, life, down_ns });
            }
        }
        until
    }

    /// Delivers a control message, and checks that a follower that hears its leader does not help to
    /// depose it.
    fn receive_envelope(
        &mut self,
        node: usize,
        local: Nanos,
        envelope: Envelope,
    ) -> Result<(), Violation> {
        if let Some(worker) = &mut self.process(node).worker {
            worker.holdings.hear(&envelope);
        }
        self.hints.heard(node, envelope.from, local);
        let control = &mut self.process(node).control;
        // Leaders are exempt: one that learns of a newer term campaigns again, in a higher term.
        let follows = control.backs_leader(local) && !control.leads();
        let before = follows && !control.is_led_by(envelope.from);
        control.handle(local, Input::Message(envelope));
        if let Message::StateHash { sequence, hash } = envelope.message {
            self.checks.hash_received(node, envelope.from, sequence, hash);
        }
        let control = &mut self.process(node).control;
        let asked = matches!(envelope.message, Message::VoteRequest { transfer: false, .. });
        if asked && before && !control.backs_leader(local) {
            let text = format!("node {node} hears its leader, and gives it up for {envelope:?}");
            return Err(Violation::deposed(text));
        }
        Ok(())
    }

    /// Starts a node's process, unless it is running or must stay down.
    pub(super) fn start(&mut self, node: usize) -> Result<(), Violation> {
        let is_down = self.lost.as_ref().is_some_and(|lost| lost.is_down(node))
            || self.group_end.as_ref().is_some_and(|end| end.has_ended(node));
        if !self.machines[node].is_down() || is_down {
            return Ok(());
        }
        let seed = self.random.next_u64();
        let local = self.machines[node].clock.local(self.now);
        self.choose_build(node);
        let started = self.machines[node].start(&self.plan, local, seed);
        if let Some(why) = self.machines[node].stopped {
            return Err(Violation::service_stopped(node, why));
        }
        match started {
            Ok(mut started) => {
                started.foreign_disk = self.has_foreign_disk(node);
                started.stateless |= started.foreign_disk;
                started.rotted = self.is_blank(node) && !started.stateless;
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
                self.group_end.as_ref().map_or(Ok(()), |end| end.starts(node, &started))?;
                self.rotten[node] = None; // recovery found no corruption
                self.coverage.hit("lost-segment-noticed", started.rolled_back.into());
                // What a damaged node has lost counts against the fault budget until it is readmitted.
                let lacks_entries = self.plan.host_faults && started.rotted && provisional;
                if !started.stateless && !lacks_entries {
                    self.blank &= !(1 << node);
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
    pub(super) fn replace_damaged_disk(&mut self, node: usize) {
        self.trace.line(self.now, || format!("node {node}: damaged"));
        self.coverage.hit("damage-named", 1);
        self.wipe(node);
        let at = self.now.plus(self.random.below(SUPERVISOR_NS));
        self.schedule(at, Event::Start(node));
    }

    /// Runs a client.
    pub(super) fn step_client(&mut self, client: usize) -> Result<(), Violation> {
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
        self.coverage.hit("resolved-later", self.clients[client].resolved - resolved);
        for ended in &ended {
            self.trace.line(self.now, || format!("client {client}: {ended:?}"));
            let waited_ns = self.now.since(ended.sent_at);
            self.pace.answers += 1;
            self.pace.waited_ns += waited_ns;
            self.pace.longest_wait_ns = self.pace.longest_wait_ns.max(waited_ns);
            self.checks.ended(self.now, ended)?;
            if let Some(lost) = &mut self.lost {
                lost.record_reply(ended);
            }
        }
        self.transmit(Endpoint::Client(client));
        let at = self.clients[client].wake_at.max(self.now.plus(10_000));
        self.wake_client(client, at);
        Ok(())
    }

    /// Adds the counters of a node's process to the coverage.
    pub(super) fn count_process(&mut self, node: usize) {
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
    pub(super) fn count_processes(&mut self) {
        (0..self.machines.len()).for_each(|node| self.count_process(node));
    }
}
