//! The control thread's loop: sleeps in `poll`, and feeds the controller and the handlers.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crossbeam_channel::Receiver;
use serde_json::json;

use super::disk_health::report_allocator;
use super::ended::Ended;
use super::network_monitor::NetworkMonitor;
use super::sources::Sources;
use super::thread::ControlThread;
use super::{membership, service_version, upgrade};
use crate::control::controller::{Admission, Input};
use crate::control::datagram::Datagram;
use crate::control::election::Glance;
use crate::control::message::ControlDatagram;
use crate::control::output::Stop;
use crate::frame::Predecessor;
use crate::frame::members::ListedMember;
use crate::io::process::cpu::Refused;
use crate::io::wake::Waker;
use crate::journal::state::node_state::CleanMark;
use crate::link::{ControlToCore, CoreToControl, ThreadOf};
use crate::runtime::admin::vitals::Phase;
use crate::runtime::doctor::NodeState;
use crate::runtime::edge::leader::CorePort;
use crate::runtime::environment::{ControlNetwork, Storage};
use crate::runtime::node::cycle_timer::Cycles;
use crate::runtime::telemetry::event_sink::{EventCode, Severity};
use crate::types::{Commit, Nanos, Timestamp};

/// Longest sleep, ns. The clock is anchored and the stop flag is checked at least this often.
const SLEEP_NS: u64 = 50 * Nanos::MILLISECOND;
/// How long an orderly stop waits for the disk before the node ends without a clean mark, ns.
const STOP_TIMEOUT_NS: u64 = 10 * Nanos::SECOND;

impl<E: Storage> ControlThread<E> {
    /// Runs until the node is stopped or must stop. `refused` brings the scheduling requests that the host denied.
    pub(crate) fn run<C: ControlNetwork>(
        mut self,
        mut sources: Sources<C>,
        refused: &Receiver<Refused>,
    ) -> Ended {
        let (mut cycles, mut now) = (Cycles::new(ThreadOf::Control), self.clock.now());
        let started = self.wall.reader().timestamp(now);
        self.shared.words().started.store(started.0, Ordering::Relaxed);
        self.receive_lists(now);
        self.update_addresses(now);
        let ended = loop {
            let done = self.clock.now();
            cycles.took(true, done.since(now));
            self.publish_liveness(&cycles, done);
            if let Err(error) = sources.wait(self.sleep(done)) {
                let text = format!("the control thread cannot poll its sockets: {error}");
                self.events.emit(EventCode::POLL_FAILED, text, json!({"error": error.to_string()}));
                break Ended::Halted;
            }
            now = self.clock.now();
            if let Some(ended) = self.cycle(&mut sources, refused, now) {
                break ended;
            }
        };
        self.levels.follow_gate(now, &mut self.controller);
        self.controller.handle(now, Input::Stopped);
        self.carry_out(&mut sources.network);
        self.overwrite.hand_over(&self.controller);
        let restarts = matches!(ended, Ended::Renewed | Ended::Alone);
        self.monitoring.vitals.enter(if restarts { Phase::Restarting } else { Phase::Stopping });
        let failed = matches!(ended, Ended::Unsynced | Ended::Halted);
        self.events.emit_as(
            if failed { Severity::Error } else { Severity::Info },
            EventCode::NODE_STOPPED,
            format!("stopped: {}", ended.text()),
            json!({"synced": !failed, "restart": restarts}),
        );
        self.ended.store(true, Ordering::Release);
        self.sleepers.iter().for_each(Waker::wake);
        self.catch_up.wake();
        self.events.flush(); // before the admin socket closes
        ended
    }

    /// One duty cycle. Returns `Some` if the node ends.
    fn cycle<C: ControlNetwork>(
        &mut self,
        sources: &mut Sources<C>,
        refused: &Receiver<Refused>,
        now: Nanos,
    ) -> Option<Ended> {
        if self.guard.has_panicked() {
            return Some(Ended::Halted);
        }
        self.receive_lists(now);
        let (controller, words) = (&mut self.controller, self.shared.words());
        if self.members.follow_addresses(now, controller, words, &self.core, &mut self.events) {
            self.update_addresses(now);
        }
        self.levels.follow_gate(now, &mut self.controller);
        self.controller.handle(now, Input::Sample(Glance::of(self.shared.words())));
        self.receive_datagrams(&mut sources.network, now);
        // Before any order to lead goes to the core.
        let cluster_time = Timestamp(self.shared.words().cluster_time.load(Ordering::Relaxed));
        self.wall.update(&self.controller.members().members(), cluster_time, &mut self.events);
        self.report_other_threads(now, refused);
        self.receive_from_core(now);
        self.locations.take_locations(now, &self.core.channels, &mut self.events);
        self.monitor(now);
        if self.settings.has_changed_durability() {
            self.controller.ignore_configured_durability();
        }
        while let Some(input) = self.catch_up.receive(now, &mut self.forwarded) {
            self.controller.handle(now, Input::CatchUp(input));
        }
        self.receive_forwarded(now);
        self.catch_up.repair(now, &mut self.events);
        if let Some(tail) = self.controller.recovered_tail() {
            self.guard.unapplied.caught_up(tail);
        }
        self.identities.poll(self.keys.guard.keys(), &self.core, &mut self.events);
        let limit = self.snapshots.backlog.poll(now, &mut self.events);
        self.controller.handle(now, Input::Backlog(limit));
        self.recovery.uses_ip = sources.network.has_tcp_catch_up();
        sources.serve_admin(|peer, line| self.answer(peer, line, now).to_string());
        if sources.network.has_tcp_catch_up() {
            let members = self.members.addresses.located();
            self.crash_watch
                .poll(now, &mut self.controller, members, |stream| sources.watch(stream));
        }
        self.follow_upgrade(now);
        self.controller.handle(now, Input::Tick);
        let (election, levels) = (self.controller.election(), self.controller.levels());
        self.crash_watch.report(election, &mut self.events);
        let (link, waker) = (&self.core.channels, &*self.core.waker);
        let core =
            CorePort { link, waker, leads: election.leads(), feature_level: levels.in_force() };
        self.locations.charge_locations(now, core, election.hears(now), &mut self.events);
        let stop = self.carry_out(&mut sources.network);
        // After the election's outputs, which a slow command must not delay.
        #[cfg(feature = "http")]
        let stop = stop.or_else(|| {
            self.serve_http(now);
            self.carry_out(&mut sources.network)
        });
        self.keys.look(now, self.controller.levels().in_use(), &mut self.events);
        self.survey.poll(now, (&self.controller, &self.members), &mut self.catch_up);
        let verdict = self.currency(now);
        if let Some(subscribers) = &mut self.subscribers {
            let members = self.controller.members().list();
            subscribers.look(now, (&self.keys, members), verdict, &mut self.events);
        }
        self.keys.certificates.look(now, &self.catch_up, &self.locations, &mut self.events);
        self.end(now, stop.max(self.group_stop.due(now)))
    }

    /// Warns of edges that may not read runs, and finalizes an upgrade if the node is set to.
    fn follow_upgrade(&mut self, now: Nanos) {
        if self.shared.words().packs_runs.load(Ordering::Relaxed) != 0 {
            self.locations.report_old_edges(&mut self.events);
        }
        if self.levels.finalizes_automatically && self.upgrade(now).is_ready() {
            let answer = upgrade::finalize(&mut self.controller, true);
            self.events.order("node.auto_finalize", "upgrade-finalize", &answer);
        }
    }

    /// Ends the node if the controller or an operator asks for it.
    fn end(&mut self, now: Nanos, stop: Option<Stop>) -> Option<Ended> {
        if let Some(Stop::Cluster(position, sequence)) = stop {
            self.events.group_stops(position, sequence);
            self.stop.store(true, Ordering::Release);
        }
        match stop {
            Some(Stop::Halt) => {
                self.report_storage();
                Some(Ended::Halted)
            }
            Some(Stop::CannotApply) => {
                self.stop_core(now);
                Some(Ended::Halted)
            }
            _ if self.stop.load(Ordering::Acquire) => {
                self.locations.leave(now);
                Some(self.stop_core(now))
            }
            Some(Stop::Restart(reason)) => Some(match self.stop_core(now) {
                Ended::Orderly => {
                    self.restart.prepare(reason, self.shared.words(), &mut self.events)
                }
                failed => failed,
            }),
            Some(Stop::Cluster(..)) | None => None,
        }
    }

    fn report_other_threads(&mut self, now: Nanos, refused: &Receiver<Refused>) {
        for refused in refused.try_iter() {
            self.events.host_refused(refused.to_string());
        }
        self.report_storage();
        self.events.report_dropped();
        self.snapshots.report(&mut self.events);
        self.retention.report(&mut self.events);
        self.catch_up.repairs.truncations.report(&mut self.events);
        self.recording.report(&mut self.events);
        self.output.report(now, &mut self.events);
    }

    /// Updates what the status and the metrics show.
    fn monitor(&mut self, now: Nanos) {
        let (words, election) = (self.shared.words(), self.controller.election());
        self.run_queue.look(now);
        self.service.look(now, words, election, &mut self.events);
        self.view.look(words, &self.controller);
        self.health.lag.look(election.leads(), self.view.quorum(), words);
        self.health.lacks_space = election.lacks_space();
        self.latency.look(now, election.leads(), words);
        self.network.look(now, words, &self.members.addresses, &mut self.events);
        NetworkMonitor::share_absent_voters(words, election, self.controller.members());
    }

    /// The time until the next deadline of any state machine.
    fn sleep(&self, now: Nanos) -> Duration {
        let until = self.controller.deadline().min(self.locations.masters.deadline()).since(now);
        Duration::from_nanos(until.clamp(Nanos::MILLISECOND, SLEEP_NS))
    }

    fn publish_liveness(&self, cycles: &Cycles, now: Nanos) {
        let words = self.shared.words();
        cycles.share(words);
        words.clock.store(now.0, Ordering::Relaxed);
        words.time.store(self.wall.reader().timestamp(now).0, Ordering::Relaxed);
    }

    /// Passes each new member list from the core to the controller and the handlers.
    fn receive_lists(&mut self, now: Nanos) {
        while let Ok(list) = self.core.channels.from_lists.try_recv() {
            membership::adopt(now, &list, &mut self.controller, &mut self.events);
            let (own, list) = (self.controller.members().own(), self.controller.members().list());
            self.catch_up.repairs.set_nodes(own, list.members().map(ListedMember::node));
            self.retention.set_nodes(own, list.members().map(ListedMember::node));
            self.keys.certificates.set_members(list, &self.catch_up);
            self.update_addresses(now);
        }
    }

    /// Passes the members' current addresses to the core, the controller and the catch-up transport.
    fn update_addresses(&mut self, now: Nanos) {
        for message in self.members.addresses.update(self.controller.members()) {
            self.core.send(message);
        }
        self.controller.handle(now, Input::Addresses(self.members.addresses.located()));
        self.catch_up.set_addresses(self.members.addresses.located());
    }

    fn receive_from_core(&mut self, now: Nanos) {
        while let Ok(notification) = self.core.channels.from_core.try_recv() {
            self.receive_lists(now); // the core may have sent a list before this message
            self.settings.on_core(&notification);
            service_version::report(&notification, &mut self.events);
            self.catch_up.repairs.truncations.on_core(&notification);
            self.restart.on_core(&notification, &mut self.events);
            self.view.on_core(&notification);
            if let CoreToControl::Opened(leadership) = notification {
                let (link, start) =
                    (&self.core.channels, self.controller.election().edge_waits_start(now));
                self.locations.lead_locations((now, start), leadership, link, &mut self.events);
            }
            self.controller.handle(now, Input::Core(notification));
        }
    }

    fn report_storage(&mut self) {
        for event in self.allocator.try_iter() {
            report_allocator(event, &mut self.events);
        }
        for failure in self.sync_failures.1.try_iter() {
            self.events.emit(EventCode::DISK_FAILED, &failure, json!({"error": failure}));
        }
    }

    fn receive_datagrams(&mut self, network: &mut impl ControlNetwork, now: Nanos) {
        let mut buffer = [0; 2048];
        while let Some((length, from)) = network.receive(&mut buffer) {
            let bytes = &mut buffer[..length];
            let answered = self.answer_doctor(network, bytes, from, now);
            if !answered.unwrap_or_else(|| self.receive_datagram(bytes, from, now)) {
                self.shared.words().control_refused.fetch_add(1, Ordering::Relaxed);
            }
        }
        self.dropped.report(now, &mut self.events);
        self.keys.report_refusals(now, self.shared.words(), &mut self.events);
    }

    /// Replies if `bytes` is a request of `quorate doctor`, and returns whether it is authentic. `None` for other datagrams.
    fn answer_doctor(
        &mut self,
        network: &mut impl ControlNetwork,
        bytes: &[u8],
        from: SocketAddr,
        now: Nanos,
    ) -> Option<bool> {
        let state = || NodeState {
            node: self.controller.members().own(),
            leader: self.view.leader(),
            hears: self.controller.election().present().collect(),
            tls: self.keys.certificates.is_used(),
        };
        let credentials = (self.group, self.keys.guard.keys());
        self.responder.answer(now, bytes, credentials, state, |reply| network.send(from, reply))
    }

    /// Returns whether the datagram was accepted.
    fn receive_datagram(&mut self, bytes: &mut [u8], from: SocketAddr, now: Nanos) -> bool {
        let addresses = &mut self.members.addresses;
        let is_elsewhere = |node| addresses.control_address(node).is_some_and(|at| at != from);
        let is_listed = |node| addresses.control_address(node) == Some(from);
        let Some(bytes) = self.keys.admit(now, bytes, is_elsewhere, is_listed) else {
            return false;
        };
        let datagram = match Datagram::decode(bytes, self.group) {
            Ok(datagram) => datagram,
            Err(error) => {
                self.dropped.count(error);
                return false;
            }
        };
        let is_misplaced = matches!(datagram, Datagram::Election(..))
            && !addresses.hear(now, (datagram.sender(), from), &mut self.events);
        let admission = if is_misplaced {
            Admission::Rejected
        } else {
            self.controller.receive(now, from, &datagram)
        };
        match (admission, &datagram) {
            (Admission::Rejected, _) => self.dropped.count_stranger(),
            (Admission::Admitted, Datagram::Election(envelope, _)) => {
                if let Some(wall) = ControlDatagram::clock(bytes) {
                    self.wall.hear(envelope.from, wall);
                }
                self.retention.hear(envelope);
            }
            _ => {}
        }
        admission != Admission::Rejected
    }

    /// An orderly stop: the core stops acknowledging, the sync thread writes the rest, and the clean mark is written last.
    fn stop_core(&mut self, now: Nanos) -> Ended {
        self.core.send(ControlToCore::Stop);
        let deadline = now.plus(STOP_TIMEOUT_NS);
        let mut end: Option<(Predecessor, Commit)> = None;
        while self.clock.now() < deadline {
            self.core.channels.pass_over_lists();
            if let Ok(CoreToControl::Stopped { tail, commit }) =
                self.core.channels.from_core.recv_timeout(Duration::from_millis(1))
            {
                end = Some((tail, commit));
            }
            let durable = self.durable();
            if self.shared.words().sync_failed.load(Ordering::Relaxed) != 0
                || self.guard.has_panicked()
            {
                return Ended::Halted;
            }
            if let Some((tail, commit)) = end
                && durable.0 >= tail.position
            {
                let mark = CleanMark { tail, commit };
                let write = || self.store.update(|state| state.stop(mark, durable));
                let Err(error) = self.monitoring.vitals.on_disk(write) else {
                    return Ended::Orderly;
                };
                self.report_state_failure("the clean-shutdown mark", &error);
                break;
            }
        }
        Ended::Unsynced
    }
}
