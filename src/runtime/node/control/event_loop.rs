//! The control thread's loop: sleeps in `poll`, feeds the state machines and handlers, and carries out their outputs.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crossbeam_channel::Receiver;
use serde_json::json;
use zerocopy::IntoBytes;

use super::disk_health::report_allocator;
use super::ended::Ended;
use super::network_monitor::NetworkMonitor;
use super::overwrite::Situation;
use super::restart::RestartReason;
use super::sources::Sources;
use super::thread::ControlThread;
use crate::control::cluster::skip::{SkipMessage, skip_count, with_skip_count};
use crate::control::election::{Glance, Input, Output};
use crate::control::event::Event;
use crate::control::forced_recovery::online::Notice;
use crate::control::holdings::Holdings;
use crate::control::lane::{LaneInput, LaneOutput};
use crate::control::message::{ControlDatagram, Envelope, Standing, feature_level};
use crate::control::monitor::backlog::{LIMIT_FEATURE_LEVEL, decode_limit, encode_limit};
use crate::frame::Predecessor;
use crate::frame::members::ListedMember;
use crate::io::clock::wall_time;
use crate::io::cpu::Refused;
use crate::io::wake::Waker;
use crate::journal::node_state::CleanMark;
use crate::link::{ControlToCore, CoreToControl, ThreadOf};
use crate::runtime::doctor::NodeState;
use crate::runtime::edge::leader::CorePort;
use crate::runtime::environment::{ControlNetwork, Storage};
use crate::runtime::node::catch_up::transport::TransferCommand;
use crate::runtime::node::cycle_timer::Cycles;
use crate::runtime::telemetry::event_sink::{EventCode, Severity};
use crate::types::{Commit, Durable, Nanos, NodeId, Position, Timestamp};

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
        self.update_electorate(now);
        self.receive_lists(now);
        self.update_addresses();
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
        self.feature_level.follow(now, self.shared.words(), &mut self.events);
        let failed = matches!(ended, Ended::Unsynced | Ended::Halted);
        self.events.emit_as(
            if failed { Severity::Error } else { Severity::Info },
            EventCode::NODE_STOPPED,
            format!("stopped: {}", ended.text()),
            json!({"synced": !failed, "restart": matches!(ended, Ended::Renewed | Ended::Alone)}),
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
        let (leader, words) = (self.view.leader(), self.shared.words());
        if self.members.follow_addresses(now, leader, words, &self.core, &mut self.events) {
            self.update_addresses();
        }
        self.run_queue.look(now);
        self.disk.look(now, self.shared.words(), &mut self.election, &mut self.events);
        self.election.handle(now, Input::Glance(Glance::of(self.shared.words())));
        self.receive_datagrams(&mut sources.network, now);
        // Before any order to lead goes to the core.
        let cluster_time = Timestamp(self.shared.words().cluster_time.load(Ordering::Relaxed));
        self.wall.update(&self.members.changes.members(), cluster_time, &mut self.events);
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
        self.receive_from_core(now);
        self.service_version.mark_directory(now, &mut self.events);
        self.drive_feature_level(now);
        if self.service_version.stopped {
            // The log is intact: after a clean stop, another build starts as a full voter.
            self.stop_core(now);
            return Some(Ended::Halted);
        }
        self.locations.take_locations(now, &self.core.channels, &mut self.events);
        let words = self.shared.words();
        self.view.look(now, words, &self.election);
        self.health.look(now, self.election.leads(), self.view.quorum(), words);
        self.latency.look(now, self.election.leads(), words);
        self.network.look(now, words, &self.members.addresses, &mut self.events);
        NetworkMonitor::share_absent_voters(words, &self.election, &self.members.changes);
        self.catch_up.receive(now, &mut self.forwarded);
        self.receive_forwarded(now);
        self.catch_up.repair(now, &mut self.events);
        self.drive_skips(&mut sources.network, now);
        self.drive_recovery(&mut sources.network, now);
        self.identities.poll(self.keys.guard.keys(), &self.core, &mut self.events);
        self.limit_intake(&mut sources.network, now);
        sources.serve_admin(|peer, line| self.answer(peer, line, now).to_string());
        // An older release that won on a false hint would not extend its edge waits.
        if sources.network.has_tcp_catch_up() && self.feature_level.in_force() > 0 {
            let members = self.members.addresses.located();
            self.crash_watch.poll(now, &mut self.election, members, |stream| sources.watch(stream));
        }
        self.election.handle(now, Input::Tick);
        self.crash_watch.report(&self.election, &mut self.events);
        let words = self.shared.words();
        self.members.advance(now, &mut self.election, words, &self.core, &mut self.events);
        let (link, waker) = (&self.core.channels, &*self.core.waker);
        let core = CorePort {
            link,
            waker,
            leads: self.election.leads(),
            feature_level: self.feature_level.in_force(),
        };
        self.locations.charge_locations(now, core, self.election.hears(now), &mut self.events);
        // An output of either machine can be an input of the other.
        let mut halts = self.drive_election(&mut sources.network, now);
        while !halts && self.drive_catch_up(now) {
            halts = self.drive_election(&mut sources.network, now);
        }
        if halts {
            self.report_storage();
            return Some(Ended::Halted);
        }
        self.keys.look(now, self.feature_level.level_in_use(), &mut self.events);
        #[cfg(feature = "http")]
        self.serve_http(now);
        self.survey.poll(now, &self.members, &mut self.catch_up);
        if let Some(subscribers) = &mut self.subscribers {
            subscribers.look(now, &self.keys, self.view.is_current(), &mut self.events);
        }
        self.keys.certificates.look(now, &self.catch_up, &self.locations, &mut self.events);
        if self.stop.load(Ordering::Acquire) {
            self.locations.leave(now);
            return Some(self.stop_core(now));
        }
        let reason = self.restart.due(now, self.shared.words(), &mut self.catch_up.machine)?;
        Some(match self.stop_core(now) {
            Ended::Orderly => self.restart.prepare(reason, self.shared.words(), &mut self.events),
            failed => failed,
        })
    }

    fn drive_feature_level(&mut self, now: Nanos) {
        self.feature_level.follow(now, self.shared.words(), &mut self.events);
        let (in_force, members) = (self.feature_level.in_force(), self.members.changes.list());
        if let Some(order) = self.feature_level.switch.poll(now, in_force, &self.election, members)
        {
            self.core.send(order);
        }
    }

    fn drive_recovery(&mut self, network: &mut impl ControlNetwork, now: Nanos) {
        self.overwrite.look(now, &self.election, &self.view);
        let (from, leadership) = (self.members.changes.own(), self.election.promised());
        for (node, message) in self.recovery.questions(now, self.members.changes.list()) {
            if let Some(address) = self.members.address(node) {
                self.send(network, (Some(node), address), Envelope { from, leadership, message });
            }
        }
        if self.recovery.must_restart(now) {
            self.restart.request(RestartReason::NewGeneration);
        }
    }

    fn update_electorate(&mut self, now: Nanos) {
        self.election.set_members(now, &self.overwrite.electorate(self.members.changes.members()));
    }

    /// Passes a listed member's message to the handlers of forced generations.
    fn hear_forced(&mut self, envelope: &Envelope, bytes: &[u8], now: Nanos) {
        self.recovery.hear(envelope);
        let Some(notice) = Notice::read(&envelope.message, bytes) else { return };
        if self.overwrite.hear_eligibility(envelope.from, notice) {
            self.update_electorate(now);
        }
        let situation = Situation {
            now,
            list: self.members.changes.list(),
            view: &self.view,
            log: Glance::of(self.shared.words()).recency.last.generation,
            has_marks: self.feature_level.is_reached(),
        };
        let (election, events) = (&mut self.election, &mut self.events);
        if self.overwrite.hear((envelope, notice), &situation, election, events) {
            self.restart.request(RestartReason::NewGeneration);
        }
    }

    fn drive_skips(&mut self, network: &mut impl ControlNetwork, now: Nanos) {
        if self.election.standing() == Standing::Clean || !self.election.is_voter() {
            let tail = Position(self.shared.words().verified.load(Ordering::Acquire));
            self.guard.unapplied.caught_up(tail);
        }
        let (own, addresses) = (self.members.changes.own(), &self.members.addresses);
        let members = addresses.located().members().map(ListedMember::node);
        for (node, message) in self.skips.poll(now, members, &self.core, &mut self.events) {
            if let Some(address) = self.members.address(node) {
                let mut datagram = message.encode(self.group, own).as_bytes().to_vec();
                self.keys.protect(own, &mut datagram);
                network.send(address, &datagram);
            }
        }
    }

    /// Slows the leader, whether it is this node or another, while snapshots are behind.
    fn limit_intake(&mut self, network: &mut impl ControlNetwork, now: Nanos) {
        let (own, leads) = (self.members.changes.own(), self.election.leads());
        if let Some(limit) = self.snapshots.backlog.poll(now, own, leads, &mut self.events)
            && self.members.addresses.member_below(LIMIT_FEATURE_LEVEL, own).is_none()
            && let Some(leader) = self.view.leader().and_then(|node| self.members.address(node))
        {
            let mut datagram = encode_limit(self.group, own, limit).as_bytes().to_vec();
            self.keys.protect(own, &mut datagram);
            network.send(leader, &datagram);
        }
    }

    /// The time until the next deadline of any state machine.
    fn sleep(&self, now: Nanos) -> Duration {
        let until = self
            .election
            .deadline()
            .min(self.catch_up.machine.deadline())
            .min(self.members.changes.deadline())
            .min(self.locations.masters.deadline())
            .since(now);
        Duration::from_nanos(until.clamp(Nanos::MILLISECOND, SLEEP_NS))
    }

    fn publish_liveness(&self, cycles: &Cycles, now: Nanos) {
        let words = self.shared.words();
        cycles.share(words);
        words.clock.store(now.0, Ordering::Relaxed);
        words.time.store(self.wall.reader().timestamp(now).0, Ordering::Relaxed);
    }

    fn durable(&self) -> Durable {
        Durable(Position(self.shared.words().durable.load(Ordering::Acquire)))
    }

    /// Passes each new member list from the core to every handler that knows the members.
    fn receive_lists(&mut self, now: Nanos) {
        while let Ok(list) = self.core.channels.from_lists.try_recv() {
            self.members.adopt(&list, self.view.leader().is_some(), &mut self.events);
            self.update_electorate(now);
            let changes = &self.members.changes;
            let (own, list) = (changes.own(), changes.list());
            self.catch_up.set_members(own, list);
            self.retention.set_nodes(own, list.members().map(ListedMember::node));
            self.keys.certificates.set_members(list, &self.catch_up);
            if changes.is_logged() {
                self.validator.set_constants(self.validator.constants().listed_by_log());
            }
            self.update_addresses();
        }
    }

    /// Passes the members' current addresses to the core and the catch-up transport.
    fn update_addresses(&mut self) {
        for message in self.members.addresses.update(&self.members.changes) {
            self.core.send(message);
        }
        self.catch_up.set_addresses(self.members.addresses.located());
    }

    fn receive_from_core(&mut self, now: Nanos) {
        while let Ok(fact) = self.core.channels.from_core.try_recv() {
            self.receive_lists(now); // the core may have sent a list before this message
            self.members.on_core(&fact, &self.election);
            self.settings.on_core(&fact);
            self.service_version.on_core(&fact, &mut self.events);
            self.group_stop.on_core(&fact);
            self.skips.on_core(&fact);
            self.catch_up.repairs.truncations.on_core(&fact);
            self.restart.on_core(&fact, &mut self.events);
            self.view.on_core(&fact);
            self.overwrite.on_core(&fact);
            self.catch_up.on_core(now, &fact);
            if let CoreToControl::Opened(leadership) = fact {
                let (link, start) = (&self.core.channels, self.election.edge_waits_start(now));
                self.locations.lead_locations((now, start), leadership, link, &mut self.events);
            }
            self.election.handle(now, Input::Core(fact));
        }
        let (members, words) = (self.members.changes.list(), self.shared.words());
        let (election, events) = (&mut self.election, &mut self.events);
        if self.group_stop.is_due(now, election, members, words, &self.core, events) {
            self.stop.store(true, Ordering::Release);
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

    fn report_state_failure(&mut self, what: &str, error: &impl ToString) {
        let error = error.to_string();
        let text = format!("cannot write {what}: {error}");
        self.events.emit(EventCode::DISK_FAILED, text, json!({"error": error}));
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
        if let Some((to, message)) = self.members.removal_notice() {
            let (from, leadership) = (self.members.changes.own(), self.election.promised());
            self.send(network, (None, to), Envelope { from, leadership, message });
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
            node: self.members.changes.own(),
            leader: self.view.leader(),
            hears: self.election.present().collect(),
            tls: self.keys.certificates.is_used(),
        };
        let credentials = (self.group, self.keys.guard.keys());
        self.responder.answer(now, bytes, credentials, state, |reply| network.send(from, reply))
    }

    fn send(
        &mut self,
        network: &mut impl ControlNetwork,
        (node, to): (Option<NodeId>, SocketAddr),
        envelope: Envelope,
    ) {
        let datagram = envelope.encode(self.group, self.validator.constants());
        let datagram = datagram.with_versions(self.service_version.build);
        let mut datagram = with_skip_count(datagram, self.skips.count());
        let notice = self.overwrite.notice(self.members.changes.list(), node);
        notice.write(&envelope.message, &mut datagram);
        let mut datagram = datagram.with_clock(wall_time()).as_bytes().to_vec();
        self.keys.protect(envelope.from, &mut datagram);
        network.send(to, &datagram);
    }

    /// Returns whether the datagram was accepted.
    fn receive_datagram(&mut self, bytes: &mut [u8], from: SocketAddr, now: Nanos) -> bool {
        let Self { members, keys, .. } = self;
        let is_elsewhere = |node| members.is_elsewhere(node, from);
        let is_listed = |node| members.addresses.control_address(node) == Some(from);
        let Some(bytes) = keys.admit(now, bytes, is_elsewhere, is_listed) else { return false };
        if let Some((node, message)) = SkipMessage::decode(bytes, self.group) {
            let listed = self.members.addresses.control_address(node) == Some(from);
            self.skips.hear((node, listed), message, &self.core, &mut self.events);
            return true;
        }
        if let Some((node, limit)) = decode_limit(bytes, self.group) {
            let listed = self.members.addresses.control_address(node) == Some(from);
            if listed {
                self.snapshots.backlog.hear(now, node, limit);
            }
            return listed;
        }
        let (envelope, constants) = match Envelope::decode(bytes, self.group) {
            Ok(message) => message,
            Err(error) => {
                self.dropped.count(error);
                return false;
            }
        };
        let (sender, level) = ((envelope.from, from), feature_level(bytes));
        if !self.members.addresses.hear(now, sender, level, &mut self.events) {
            self.dropped.count_stranger();
            return false;
        }
        let listed = self.members.knows(&envelope, from);
        if let Err(refused) = self.validator.admit(&envelope, &constants, listed) {
            self.dropped.count_stranger();
            self.members.reject(now, envelope.from, from);
            // Anyone can claim a node id, so only a datagram from the member's address says something about the member.
            if listed {
                self.election.handle(now, Input::Refused(envelope.from));
            }
            if let Some(event) = refused.event {
                self.events.event(&event);
            }
            return false;
        }
        let in_use = self.members.level_in_use().max(self.service_version.level_in_use());
        let in_use = in_use.max(self.feature_level.level_in_use());
        if !self.members.levels.admit((envelope.from, level), in_use, &mut self.events) {
            self.dropped.count_stranger();
            self.election.handle(now, Input::Refused(envelope.from));
            return false;
        }
        if !self.skips.admits(now, envelope.from, skip_count(bytes)) {
            return true;
        }
        if let Some(wall) = ControlDatagram::clock(bytes).filter(|_| listed) {
            self.wall.hear(envelope.from, wall);
        }
        if let Some(level) = level.filter(|_| listed) {
            self.feature_level.switch.hear(envelope.from, level);
            self.service_version.reports.hear(envelope.from, ControlDatagram::versions(bytes));
        }
        if listed {
            self.hear_forced(&envelope, bytes, now);
        }
        self.retention.hear(&envelope);
        self.members.hear(&envelope, self.election.promised().generation, &mut self.events);
        self.election.handle(now, Input::Message(envelope));
        true
    }

    /// Carries out the outputs of the election. Returns whether the node must halt.
    fn drive_election(&mut self, network: &mut impl ControlNetwork, now: Nanos) -> bool {
        while let Some(output) = self.election.poll() {
            match output {
                Output::ToCore(message) => {
                    if let ControlToCore::Lead(_) = message {
                        let members = self.members.changes.list();
                        self.core.send(self.feature_level.switch.bootstrap_request(members));
                    }
                    self.core.send(message);
                }
                Output::Persist(promise) => {
                    // Term and vote are durable before anything follows from them.
                    let durable = self.durable();
                    if let Err(error) = self.store.update(|state| state.keep(&promise, durable)) {
                        self.report_state_failure("the node state", &error);
                        return true;
                    }
                    // A fresh time, so that the write does not shorten a timeout that starts now.
                    self.election.handle(self.clock.now(), Input::Persisted);
                }
                Output::Send(to, _) if self.members.levels.excludes(to) => {}
                Output::Send(to, envelope) => {
                    if let Some(address) = self.members.address(to) {
                        let envelope = Holdings::fill_in(envelope, self.durable());
                        self.send(network, (Some(to), address), envelope);
                    }
                }
                Output::Pull { from, recency } => {
                    self.catch_up.machine.handle(now, LaneInput::Pull { from, recency });
                }
                Output::Event(event) => {
                    self.view.note(&event);
                    self.recording.on_event(&event);
                    let leader = match event {
                        Event::RoleChange { leadership, .. } => self.election.leader_of(leadership),
                        _ => None,
                    };
                    self.events.event_with_leader(&event, leader);
                }
                Output::Renew => self.restart.request(RestartReason::NewGeneration),
                Output::GoAlone => self.restart.request(RestartReason::Solo),
                Output::Halt => return true,
            }
        }
        self.view.handing_to = self.election.handing();
        false
    }

    /// Carries out the outputs of catch-up. Returns whether the election received an input.
    fn drive_catch_up(&mut self, now: Nanos) -> bool {
        let mut election_input = false;
        while let Some(output) = self.catch_up.machine.poll() {
            match output {
                LaneOutput::ToCore(message) => self.core.send(message),
                LaneOutput::Chunk(chunk) => {
                    // No more chunks are in flight than the channel holds, so this fails only if the core has ended.
                    let _ = self.core.channels.to_lane.try_send(chunk);
                    self.core.waker.wake();
                }
                LaneOutput::Ask(to, request) => {
                    self.catch_up.order(now, to, TransferCommand::Ask(to, request));
                }
                LaneOutput::Answer(to, answer) => {
                    self.catch_up.order(now, to, TransferCommand::Answer(to, answer));
                }
                LaneOutput::Ended(whole) => {
                    self.election.handle(now, Input::Pulled(whole));
                    election_input = true;
                }
                LaneOutput::Resume(number) => {
                    self.catch_up.snapshot(TransferCommand::Resume(number));
                }
                LaneOutput::Discard => self.catch_up.snapshot(TransferCommand::Discard),
                LaneOutput::Install(at) => self.restart.request(RestartReason::Snapshot(at)),
                LaneOutput::Event(event) => {
                    self.overwrite.on_catch_up(&event);
                    self.events.event(&event);
                }
            }
        }
        election_input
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
                let Err(error) = self.store.update(|state| state.stop(mark, durable)) else {
                    return Ended::Orderly;
                };
                self.report_state_failure("the clean-shutdown mark", &error);
                break;
            }
        }
        Ended::Unsynced
    }
}
