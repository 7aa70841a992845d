//! Drives a node's controller, as the runtime's control thread does, with a simulated socket and
//! disk. The checkers and the simulated operator look on between the inputs.

use core::net::SocketAddr;
use core::sync::atomic::Ordering::Acquire;
use std::rc::Rc;

use zerocopy::IntoBytes;

use super::addresses;
use super::catch_up::CatchUpMessage;
use super::machine::{GROUP, Part, Process, Stopping};
use super::steps::SUPERVISOR_NS;
use crate::campaigns::closing::GroupEnd;
use crate::check::Violation;
use crate::faults::locations;
use crate::faults::nemesis::Phase;
use crate::features::Feature;
use crate::operator::settings;
use crate::world::wire::Endpoint;
use crate::world::{Event, World};
use quorate_base::frame::members::ListedMember;
use quorate_base::link::{ControlToCore, CoreEvent, CoreToControl, HardState, mail};
use quorate_base::mutants::Mutant;
use quorate_base::types::{Durable, Nanos, NodeId, Position};
use quorate_control::controller::{Admission, Input};
use quorate_control::datagram::Datagram;
use quorate_control::election::CoreStatus;
use quorate_control::event::{self, CatchUpFailure};
use quorate_control::message::{ControlDatagram, Envelope, Message, is_ours};
use quorate_control::monitor::stall::CoreSample;
use quorate_control::output::{Output, Record, Report, Restart, Stop};

/// Shortest sleep of the control thread, ns.
const SLEEP_NS_MIN: u64 = Nanos::MILLISECOND;

impl Process {
    /// Passes an input to the controller, at the time of the current cycle.
    pub(crate) fn handle(&mut self, input: Input<'_>) {
        self.controller.handle(self.cycle_at, input);
    }

    /// Passes on the member lists that the core has sent.
    fn receive_lists(&mut self) {
        while let Some(list) = mail(&self.control_link.from_lists) {
            self.handle(Input::Members(&list));
            self.update_addresses();
            let members = self.controller.members();
            let nodes = || members.list().members().map(ListedMember::node);
            self.repairs.set_nodes(members.own(), nodes());
            if let Some(worker) = &mut self.worker {
                worker.peer_progress.set_nodes(members.own(), nodes());
            }
        }
    }
}

impl World {
    /// Queues a control datagram in the node's socket, or drops it if the node is down or the queue full.
    pub(crate) fn control_arrives(&mut self, to: usize, bytes: Rc<[u8]>) {
        const WAITING_MAX: usize = 512;
        self.faults.captured[to].control(&bytes);
        let machine = &mut self.machines[to];
        let is_bound = machine.process.is_some() || machine.has_command;
        if !is_bound || machine.control_datagrams.len() >= WAITING_MAX {
            return;
        }
        machine.control_datagrams.push_back(bytes);
        if machine.process.is_some() {
            let at = self.now.plus(self.random.below(50_000));
            self.wake(to, Part::Control, at);
        }
    }

    pub(crate) fn step_control(&mut self, node: usize) -> Result<(), Violation> {
        let local = self.machines[node].clock.local(self.now);
        if !self.finish_write(node, local)? || self.is_held_up(node, local) {
            return Ok(());
        }
        let datagrams = core::mem::take(&mut self.machines[node].control_datagrams);
        if self.process(node).stopping != Stopping::No {
            return self.step_stopping(node);
        }
        locations::see_locations(self, node, local)?;
        let now = self.now;
        let process = self.process(node);
        // After a delay, the cycle continues with the stale sample and its time.
        let fresh = (CoreStatus::of(process.shared.words()), local);
        let (sample, local) = process.looked.take().unwrap_or(fresh);
        process.cycle_at = local;
        let handing = process.controller.election().handing();
        process.receive_lists();
        addresses::follow(self, node)?;
        let process = self.process(node);
        process.handle(Input::Sample(sample));
        process.handle(Input::WallTime(process.clock_guard.time(now)));
        if let Some(applying) = process.applying {
            process.handle(Input::Stall(CoreSample {
                cycle_ns: now.since(applying.since),
                query: applying.query.map(|query| (query, now.since(applying.since))),
            }));
        }
        for bytes in datagrams {
            self.receive_datagram(node, local, &bytes)?;
        }
        self.check_clock(node);
        self.receive_notifications(node, local)?;
        addresses::follow(self, node)?;
        self.checks.truncations_are_saved(node, &self.machines[node].disk)?;
        self.receive_catch_up(node)?;
        self.drive_repairs(node);
        let process = self.process(node);
        if let Some(tail) = process.controller.recovered_tail() {
            process.unapplied.caught_up(tail);
        }
        let limit = process.backlog_limit();
        process.handle(Input::Backlog(limit));
        self.operate(node, local)?;
        self.faults.hints.lend().tick_controller(self, node, local, sample)?;
        self.operator.settings.lend().check_own_transfer(self, node, handing)?;
        self.faults.locations.lend().drive_location_ownership(self, node, local)?;
        if self.carry_out(node)? {
            let process = self.process(node);
            let deadline = process.controller.deadline().min(process.masters.deadline());
            let at = self.machines[node].clock.world(deadline).max(self.now.plus(SLEEP_NS_MIN));
            self.wake(node, Part::Control, at);
        }
        Ok(())
    }

    /// The operator's requests that depend on the state of this node.
    fn operate(&mut self, node: usize, local: Nanos) -> Result<(), Violation> {
        self.upgrade_service(node)?;
        self.rising_limits.lend().raise_limits(self, node)?;
        self.replace_old_release(node);
        self.finalize_upgrade(node);
        self.agree_on_designated_primary(node, local);
        self.count_member_change(node);
        self.switch_sites(node, local);
        self.faults.credentials.lend().manage_identities(self, node);
        self.faults.names.lend().manage_names(self, node);
        self.do_duties(node)
    }

    /// Ends a pending write of the hard state if it is due, and carries out what follows from it.
    /// Returns whether the thread can begin a cycle.
    fn finish_write(&mut self, node: usize, local: Nanos) -> Result<bool, Violation> {
        let Some((state, until)) = self.process(node).persisting else { return Ok(true) };
        if self.now < until {
            self.wake(node, Part::Control, until);
            return Ok(false);
        }
        let durable = self.store_hard_state(node, state)?;
        let process = self.process(node);
        (process.persisting, process.cycle_at) = (None, local);
        process.handle(Input::Stored { record: Record::HardState(state), durable });
        self.carry_out(node)
    }

    /// Randomly delays control after it has sampled the core status, so that it later acts on a stale
    /// sample. Returns whether it did.
    fn is_held_up(&mut self, node: usize, local: Nanos) -> bool {
        const ONE_IN: u64 = 2;
        let (held_ns, calm) = (self.plan.look_ns, self.phase != Phase::Chaos);
        let process = self.process(node);
        if process.looked.is_some() || held_ns == 0 || calm || process.stopping != Stopping::No {
            return false;
        }
        let sample = CoreStatus::of(process.shared.words());
        if self.random.below(ONE_IN) > 0 {
            return false;
        }
        self.process(node).looked = Some((sample, local));
        let until = self.now.plus(1 + self.random.below(held_ns));
        self.machines[node].paused_until[Part::Control as usize] = until;
        self.wake(node, Part::Control, until);
        true
    }

    /// Authenticates, decodes and delivers a datagram. Checks that a follower that hears its leader
    /// does not help to depose it.
    fn receive_datagram(
        &mut self,
        node: usize,
        local: Nanos,
        received: &[u8],
    ) -> Result<(), Violation> {
        let process = self.machines[node].process.as_mut().expect("it runs");
        let ours = |bytes: &[u8]| is_ours(bytes, GROUP);
        let Some(bytes) = process.guard.strip(received, ours, |_| false) else { return Ok(()) };
        if process.guard.is_keyed() && ours(bytes) {
            process.witness.control_datagram(received, process.guard.keys());
            Violation::keyed(process.witness.wrong())?;
        }
        let Ok(datagram) = Datagram::decode(bytes, GROUP) else { return Ok(()) };
        let (from, election) = (datagram.sender(), process.controller.election());
        // Leaders are exempt: one that learns of a newer term campaigns again, in a higher term.
        let backed_another =
            election.backs_leader(local) && !election.leads() && !election.is_led_by(from);
        let address = self.plan.control_address(usize::from(from.0));
        // The simulated configuration files have no DNS names.
        if let Datagram::Election(envelope, _) = &datagram
            && process.controller.follow_sender(local, address, envelope, |_| None)
        {
            process.update_addresses();
            self.coverage.hit("moved-leader-followed", 1);
        }
        let addresses = &mut process.address_book.addresses;
        let admission =
            addresses.receive(local, address, &datagram, &mut process.controller).admission;
        let (Admission::Admitted, Datagram::Election(envelope, _)) = (admission, datagram) else {
            self.trace.line(self.now, || format!("node {node}: {admission:?}: from node {from}"));
            return Ok(());
        };
        self.trace.line(self.now, || format!("node {node}: hears {envelope:?}"));
        self.faults.hints.lend().heard(node, from, local);
        if let Message::StateHash { sequence, hash } = envelope.message {
            self.checks.hash_received(node, from, sequence, hash);
        }
        let now = self.now;
        let process = self.process(node);
        if let Some(wall) = ControlDatagram::clock(bytes) {
            process.clock_guard.hear(now, from, wall);
        }
        if let Some(worker) = &mut process.worker {
            worker.peer_progress.hear(&envelope);
        }
        let asked = matches!(envelope.message, Message::VoteRequest { transfer: false, .. });
        if asked && backed_another && !process.controller.election().backs_leader(local) {
            let text = format!("node {node} hears its leader, and gives it up for {envelope:?}");
            return Err(Violation::deposed(text));
        }
        Ok(())
    }

    fn check_clock(&mut self, node: usize) {
        let (now, wall) = (self.now, self.machines[node].clock.wall(self.now));
        let process = self.process(node);
        process.clock_guard.update(now, wall, &process.controller.members().members());
    }

    fn receive_notifications(&mut self, node: usize, local: Nanos) -> Result<(), Violation> {
        while let Some(notification) = mail(&self.process(node).control_link.from_core) {
            self.check_notification(node, &notification)?;
            if let CoreToControl::Opened(leadership) = notification {
                locations::lead_locations(self, node, local, leadership)?;
            }
            let process = self.process(node);
            process.receive_lists();
            process.handle(Input::Core(notification));
            let process = self.machines[node].process.as_ref().expect("it runs");
            self.checks.change_answered(node, process.controller.members())?;
        }
        Ok(())
    }

    fn check_notification(
        &mut self,
        node: usize,
        notification: &CoreToControl,
    ) -> Result<(), Violation> {
        self.trace.line(self.now, || format!("node {node}: {notification:?}"));
        match *notification {
            CoreToControl::Event(CoreEvent::Cut { from, to, .. }) => {
                self.coverage.hit("cut", 1);
                self.checks.truncation_reported(node, from, to);
            }
            CoreToControl::Fenced { leadership, recency, .. } => {
                let now = self.process(node).core.observe();
                self.checks.fenced(node, (leadership, recency.tail.0), &now)?;
                self.checks.ended_at_fence(node, leadership, recency.tail.0)?;
            }
            CoreToControl::Event(CoreEvent::KeepsLog { position, .. }) => {
                if let Some(lost) = &self.lost {
                    lost.lend().keeps(node, position);
                }
            }
            // A peer whose file has rotted sends the same bad frame in each catch-up.
            CoreToControl::Event(CoreEvent::BadFrame { position })
                if self.faults.corruption.since.iter().all(Option::is_none) =>
            {
                self.checks.bad_frame_reported(node, position)?;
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
            CoreToControl::LimitRaised { id, to, entry } => {
                self.rising_limits.lend().limit_raised(self, node, id, to, entry);
            }
            CoreToControl::ApplyStopped(why) => return Err(Violation::service_stopped(node, why)),
            CoreToControl::Event(CoreEvent::RangeGone { .. }) => self.coverage.hit("range-gone", 1),
            CoreToControl::Event(CoreEvent::OutOfSegments { .. }) => {
                self.coverage.hit("out-of-segments", 1);
            }
            _ => {}
        }
        Ok(())
    }

    /// Drains the controller. Returns false if the thread blocks on a write, or the process has ended.
    pub(crate) fn carry_out(&mut self, node: usize) -> Result<bool, Violation> {
        while let Some(output) = self.process(node).controller.poll() {
            match output {
                Output::ToCore(request) => {
                    self.check_request(node, &request)?;
                    // The core drains its channel every duty cycle, so a full channel means that it is stuck.
                    if self.process(node).control_link.to_core.try_send(request).is_err() {
                        self.end(node, "halted");
                        return Ok(false);
                    }
                    self.wake_soon(node, Part::Core);
                }
                Output::AppendMembers(list) => {
                    self.see_site_step(node, &list.list)?;
                    let _ = self.process(node).control_link.to_lists.try_send(list);
                    self.wake_soon(node, Part::Core);
                }
                Output::Chunk(chunk) => self.pass_chunk(node, chunk),
                Output::Send(to, datagram) => self.send_datagram(node, to, &datagram)?,
                Output::Ask { to, request, is_parallel: true } => {
                    super::catch_up::ask_in_parallel(self, node, to, request)?;
                }
                Output::Ask { to, request, is_parallel: false } => {
                    self.send_catch_up(node, to, &CatchUpMessage::Request(request));
                }
                Output::Answer(to, answer) => self.answer_divergence_query(node, to, answer),
                Output::ResumeSnapshot(number) => self.resume_snapshot(node, number),
                Output::DiscardSnapshot => self.discard_snapshot(node),
                Output::Store(Record::HardState(state)) => {
                    self.begin_write(node, state);
                    return Ok(false);
                }
                Output::Store(record) => {
                    let durable = self.store_marker(node, record)?;
                    self.process(node).handle(Input::Stored { record, durable });
                }
                Output::Report(report) => {
                    if let Report::Event(event) = &report
                        && self.plan.guest.is_none()
                    {
                        self.checks.halt_has_cause(node, event)?;
                        settings::see_setting(self, node, event)?;
                    }
                    self.operator.discards.lend().see_discard_report(self, &report);
                    let process = self.machines[node].process.as_ref().expect("it runs");
                    self.checks.reported(node, &report, process.controller.members())?;
                    self.count_report(node, &report);
                }
                Output::Stop(Stop::Halt | Stop::CannotApply) => {
                    self.end(node, "halted");
                    return Ok(false);
                }
                Output::Stop(Stop::Cluster(position, sequence)) => {
                    GroupEnd::of(self).stop_with_cluster(self, node, (position, sequence));
                }
                Output::Stop(Stop::Restart(reason)) => {
                    self.process(node).restart = Some(reason);
                    if reason == Restart::Solo {
                        self.machines[node].alone = Some(super::machine::Alone::Agreed);
                    }
                    self.stop(node);
                }
            }
        }
        Ok(true)
    }

    fn check_request(&mut self, node: usize, request: &ControlToCore) -> Result<(), Violation> {
        self.trace.line(self.now, || format!("node {node}: core is told {request:?}"));
        match *request {
            ControlToCore::Fence(to) => self.checks.fence_sent(node, to),
            ControlToCore::LeaderCommitted { .. } => self.coverage.hit("stall-notice", 1),
            ControlToCore::TakeOver { .. } => self.checks.take_over(node),
            ControlToCore::RaiseLevel(level) => return self.check_switch(node, level),
            _ => {}
        }
        Ok(())
    }

    fn send_datagram(
        &mut self,
        node: usize,
        address: SocketAddr,
        datagram: &Datagram,
    ) -> Result<(), Violation> {
        let Endpoint::Node(to) = Endpoint::at(address) else { unreachable!("members are nodes") };
        match datagram {
            Datagram::Election(envelope, _) => {
                self.trace.line(self.now, || format!("node {node}: to {to} {envelope:?}"));
                self.check_vote(node, envelope, NodeId(to as u16))?;
            }
            other => self.trace.line(self.now, || format!("node {node}: to {to} {other:?}")),
        }
        if address != self.plan.control_address(to) {
            return Ok(()); // the node has moved away
        }
        let wall = self.machines[node].clock.wall(self.now);
        let mut bytes = datagram.encode(GROUP, wall).as_bytes().to_vec();
        self.process(node).guard.append(datagram.sender(), &mut bytes);
        self.transmit_control(node, to, &bytes.into());
        Ok(())
    }

    /// Sends a control datagram over the path between two nodes.
    pub(crate) fn transmit_control(&mut self, node: usize, to: usize, bytes: &Rc<[u8]>) {
        let ends = (Endpoint::Node(node), Endpoint::Node(to));
        let deliveries = self.paths.draw_deliveries(&mut self.random, &self.plan, ends, true);
        for delivery in deliveries.into_iter().flatten() {
            let passed = self.paths.narrow.pass_control(self.now, ends, bytes.len());
            let Some(link_ns) = passed else { continue };
            let changed = delivery.corrupt && self.plan.uses(Feature::Keys);
            let bytes = if changed { self.changed(bytes, 0) } else { Rc::clone(bytes) };
            self.schedule(self.now.plus(link_ns + delivery.after_ns), Event::Control { to, bytes });
        }
    }

    fn check_vote(
        &mut self,
        node: usize,
        envelope: &Envelope,
        to: NodeId,
    ) -> Result<(), Violation> {
        if let Message::Vote { granted: true, .. } = envelope.message {
            let process = self.process(node);
            let (fence, by) =
                (process.core.observe().fence, process.controller.election().standing());
            let kept = self.checks.votes(node, envelope.leadership, to, fence, by)?;
            self.coverage.hit("kept-vote-given", u64::from(kept));
        }
        Ok(())
    }

    /// Blocks the thread until the write completes. Schedules a pending `VoteCrash` near that time.
    fn begin_write(&mut self, node: usize, state: HardState) {
        self.trace.line(self.now, || format!("node {node}: persists {state:?}"));
        let took = 1_000 + self.plan.slow_state_ns + self.random.below(self.plan.sync_ns);
        let until = self.now.max(self.machines[node].disk_stalls_until).plus(took);
        if let Some((before, down_ns)) =
            self.nemesis.dies_voting[node].take_if(|_| state.vote.is_some())
            && self.now < before
            && self.phase == Phase::Chaos
        {
            let at = self.now.plus(self.random.below(2 * took + 400_000));
            let life = self.machines[node].life;
            self.record_planned_crash(node, at);
            self.schedule(at, Event::Die { node, life, down_ns });
        }
        self.process(node).persisting = Some((state, until));
        self.wake(node, Part::Control, until);
    }

    /// Returns whether the state is durable.
    fn store_hard_state(&mut self, node: usize, promise: HardState) -> Result<bool, Violation> {
        use Mutant::{ForgetVote, ReadmitAnyLife, ReservedVoteTwice, VoteTwice};
        let forced = matches!(
            self.plan.mutant,
            Some(VoteTwice | ReservedVoteTwice | ForgetVote | ReadmitAnyLife)
        );
        let process = self.process(node);
        let durable = Durable(Position(process.shared.words().durable.load(Acquire)));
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
            let standing = process.controller.election().standing();
            self.checks.promised(node, &promise, standing)?;
            if promise.admitted || promise.readmitted.is_some() {
                self.check_release_of_voter(node)?;
                self.nemesis.blank &= !(1 << node);
            }
        }
        Ok(update.is_ok())
    }

    /// Stores a record that has a small file of its own. Returns whether it is durable.
    fn store_marker(&mut self, node: usize, record: Record) -> Result<bool, Violation> {
        self.trace.line(self.now, || format!("node {node}: stores {record:?}"));
        if self.machines[node].is_failing() {
            return Ok(false);
        }
        let files = self.machines[node].files.clone();
        match record {
            Record::HardState(_) => unreachable!("its write takes time"),
            Record::FeatureLevel(level) => files.0.mark_level(level),
            Record::Wait(wait) => files.0.store_wait(wait),
            Record::PeerNotes => {
                files.0.store_peers(self.process(node).controller.rollbacks().notes());
            }
            Record::SetBack(seen) => {
                // The scenarios that set a volume back rest the checkers.
                if !self.checks.rests && !self.is_blank(node) && self.plan.mutant.is_none() {
                    let text = format!("node {node} is found set back, but has lost nothing");
                    return Err(Violation::new("durable_lost", text));
                }
                return Ok(self
                    .process(node)
                    .store
                    .update(|state| state.admit_rollback(seen))
                    .is_ok());
            }
            Record::DiscardReported => self.operator.discards.lend().forget_discard(self, node)?,
            Record::Finalizing => self.store_finalizing_marker(node)?,
            Record::Panic { entry, cause, since } => {
                let stored =
                    self.process(node).unapplied.pause_after_panic(entry, &cause, Some(since));
                return Ok(matches!(stored, Ok(true)));
            }
            Record::PauseConfirmed(since) => return Ok(files.confirm_pause(since).is_ok()),
            Record::Resolution { resolution, is_new_skip, ends_pause } => {
                if resolution.skip {
                    let skipped = &self.process(node).skipped;
                    skipped.lock().expect("one thread").insert(resolution.entry);
                }
                return Ok(files.resolve(resolution.entry, is_new_skip, ends_pause).is_ok());
            }
            Record::OverwriteUsed { .. } => self.use_overwrite(node)?,
        }
        Ok(true)
    }

    fn count_report(&mut self, node: usize, report: &Report) {
        self.trace.line(self.now, || match report {
            Report::Event(event) => format!("node {node}: {event:?}"),
            other => format!("node {node}: {other:?}"),
        });
        let state = match report {
            Report::LogSynced => "leader-sync",
            Report::PeerExcluded { .. } => "old-release-excluded",
            Report::EntrySkipped(_) => "entry-skipped",
            Report::ApplyResumed(_) => "apply-resumed",
            Report::PanickedAlone { .. } => "panicked-alone",
            Report::SiteSwitchDone(_) => "site-switched",
            Report::IntakeSlowed { .. } => "intake-slowed",
            Report::ClusterStopFailed { .. } => "group-not-stopped",
            Report::Event(event::Event::Founded { .. }) => {
                self.founders |= 1 << node;
                "founded"
            }
            Report::Event(event::Event::Transferred { .. }) => "handed-over",
            Report::Event(event::Event::TransferFailed { .. }) => "hand-over-failed",
            Report::Event(event::Event::Updated { .. }) => "durability-changed",
            Report::Event(event::Event::Intruder { .. }) => "intruder",
            Report::Event(event::Event::GaveUpLead { .. }) => "lead-given-up",
            Report::Event(event::Event::DiskStalled { .. }) => "disk-stall-told",
            Report::Event(event::Event::LeaderSync { .. }) => "pull",
            Report::Event(event::Event::CaughtUp { .. }) => "caught-up",
            Report::Event(event::Event::CatchUpFailed {
                why: CatchUpFailure::OtherGeneration,
                ..
            }) => {
                return match &self.lost {
                    Some(lost) => lost.lend().is_cut_off(node),
                    None => self.machines[node].stranded = self.plan.solo,
                };
            }
            _ => return,
        };
        self.coverage.hit(state, 1);
    }
}
