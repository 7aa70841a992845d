//! The control thread's loop: sleeps in `poll`, and then runs one duty cycle.
//!
//! A cycle first gives the controller all input, then lets it decide, and does slow work last:
//!
//! 1. Member lists and addresses, because they decide whose datagrams count.
//! 2. The core's status, and the datagrams of the control port.
//! 3. The wall clock, which must be checked before the core is told to lead.
//! 4. The reports of the other threads, and the core's notifications.
//! 5. The monitors, so that admin commands see the result of all that input.
//! 6. Catch-up traffic, client identities, FIX sessions and the limit on intake.
//! 7. The commands at the admin socket.
//! 8. The controller's timers, and then all its outputs.
//! 9. One job of the HTTP thread, which must not delay the outputs of an election.
//! 10. The program's messages, reloads, surveys and subscribers, on which no decision waits.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crossbeam_channel::Receiver;

use super::cluster::founding;
use super::cluster::{limits, membership, service_version, upgrade};
use super::ended::Ended;
use super::sources::Sources;
use super::storage::restart;
use super::thread::ControlThread;
use crate::erased::AnyControl;
use crate::node::recovery::restored_point;
use crate::node::threads::cycle_timer::Cycles;
use crate::node::threads::refresh::Freshness;
use quorate_admin::protocol::Request;
use quorate_admin::protocol::response::audit_outcome;
use quorate_admin::telemetry::liveness::core_age_ns;
use quorate_admin::vitals::Phase;
use quorate_base::frame::Predecessor;
use quorate_base::frame::members::ListedMember;
use quorate_base::link::{ControlToCore, CoreToControl, ThreadOf};
use quorate_base::types::{Commit, Nanos, Timestamp};
use quorate_control::controller::Input;
use quorate_control::election::CoreStatus;
use quorate_control::output::Record;
use quorate_control::output::Stop;
use quorate_io::clock::SystemClock;
use quorate_io::process::cpu::Refused;
use quorate_io::wake::Waker;
use quorate_journal::state::node_state::CleanMark;
use quorate_sdk::environment::ControlNetwork;

/// Longest sleep, ns. The clock is anchored and the stop flag is checked at least this often.
const SLEEP_NS: u64 = 50 * Nanos::MILLISECOND;
/// How long an orderly stop waits for the disk before the node ends without a clean mark, ns.
const STOP_TIMEOUT_NS: u64 = 10 * Nanos::SECOND;

impl ControlThread {
    /// Runs until the node is stopped or must stop. `refused` brings the scheduling requests that the host denied.
    pub(crate) fn run(mut self, mut sources: Sources, refused: &Receiver<Refused>) -> Ended {
        let (mut cycles, mut now) = (Cycles::new(ThreadOf::Control), SystemClock.now());
        let started = self.monitor.clock.reader().timestamp(now);
        self.shared.words().started.store(started.0, Ordering::Relaxed);
        self.cluster.recovery.uses_ip = sources.network.has_tcp_catch_up();
        self.receive_lists(now);
        self.update_addresses(now);
        let ended = loop {
            let done = SystemClock.now();
            cycles.took(true, done.since(now));
            self.publish_liveness(&cycles, done);
            if let Err(error) = sources.wait(self.sleep(done)) {
                self.events.poll_failed(&error);
                break Ended::Halted;
            }
            now = SystemClock.now();
            if let Some(ended) = self.cycle(&mut sources, refused, now) {
                break ended;
            }
        };
        self.departure.event_gate.set_leads(false);
        self.controller.handle(now, Input::Stopped);
        self.carry_out(&mut sources.network);
        if ended == Ended::Orderly {
            self.take_leave(&mut sources.network);
        }
        if matches!(ended, Ended::Orderly | Ended::Renewed | Ended::Alone) {
            self.storage.peer_notes.finish(self.controller.rollbacks().last_notes());
        }
        self.cluster.overwrite.hand_over(&self.controller);
        let restarts = matches!(ended, Ended::Renewed | Ended::Alone)
            || (self.departure.restarts() && !self.stop.load(Ordering::Acquire));
        self.monitor.probes.vitals.enter(if restarts {
            Phase::Restarting
        } else {
            Phase::Stopping
        });
        match ended {
            Ended::Unsynced | Ended::Halted => self.events.node_failed(ended.text()),
            _ => self.events.node_stopped(restarts, ended.text()),
        }
        self.ended.store(true, Ordering::Release);
        self.sleepers.iter().for_each(Waker::wake);
        self.catch_up.wake();
        self.events.flush(); // before the admin socket closes
        ended
    }

    /// One duty cycle, in the order that the module's header explains. Returns `Some` if the node ends.
    fn cycle(
        &mut self,
        sources: &mut Sources,
        refused: &Receiver<Refused>,
        now: Nanos,
    ) -> Option<Ended> {
        if self.guard.has_panicked() {
            return Some(Ended::Halted);
        }
        // This is read first, so that all the input below is at least as new.
        let published = self.core.refresh.published();
        let core_age_ns = core_age_ns(self.shared.words(), now).unwrap_or(0);
        self.follow_members(now);
        self.receive_election_input(&mut sources.network, now);
        self.check_wall_clock(now);
        self.report_other_threads(now, refused);
        self.receive_from_core(now);
        let (words, addresses) = (self.shared.words(), &self.cluster.members.addresses);
        self.monitor.observe(now, words, &self.controller, addresses, &mut self.events);
        self.receive_from_catch_up(now);
        self.share_identities();
        if let Some(fix) = &mut self.fix {
            fix.poll();
        }
        self.limit_intake(now);
        sources.serve_admin(|line| {
            self.answer_socket(line, Freshness { now, published, core_age_ns })
        });
        self.run_timers(sources, now);
        let stop = self.carry_out(&mut sources.network);
        #[cfg(feature = "http")]
        let stop = stop.or_else(|| {
            self.serve_http(now);
            self.carry_out(&mut sources.network)
        });
        self.send_messages(&mut sources.network);
        self.do_background_work(now);
        self.end(now, stop.max(self.cluster.group_stop.due(now)))
    }

    fn follow_members(&mut self, now: Nanos) {
        self.receive_lists(now);
        let (members, words) = (&mut self.cluster.members, self.shared.words());
        if members.addresses.follow(now, &mut self.controller, words, &self.core, &mut self.events)
        {
            self.update_addresses(now);
        }
    }

    fn receive_election_input(&mut self, network: &mut AnyControl, now: Nanos) {
        self.controller.handle(now, Input::Sample(CoreStatus::of(self.shared.words())));
        let core = self.monitor.slow.sample(now, self.shared.words(), &mut self.events);
        self.controller.handle(now, Input::Stall(core));
        self.receive_datagrams(network, now);
    }

    fn check_wall_clock(&mut self, now: Nanos) {
        let cluster_time = Timestamp(self.shared.words().cluster_time.load(Ordering::Relaxed));
        let members = self.controller.members().members();
        let time = self.monitor.clock.update(&members, cluster_time, &mut self.events);
        self.controller.handle(now, Input::WallTime(time));
    }

    fn receive_from_catch_up(&mut self, now: Nanos) {
        while let Some(input) = self.catch_up.receive(now, &mut self.admin.forwarded) {
            self.controller.handle(now, Input::CatchUp(input));
        }
        self.receive_forwarded(now);
        self.catch_up.repair(now, &mut self.events);
        if let Some(tail) = self.controller.recovered_tail() {
            self.guard.unapplied.caught_up(tail);
        }
    }

    fn share_identities(&mut self) {
        let keys = self.security.keys.guard.keys();
        self.security.identities.poll(keys, &self.core, &mut self.events);
        self.security.names.poll(&mut self.events);
    }

    /// Tells the controller how much log this node's snapshots can keep up with.
    fn limit_intake(&mut self, now: Nanos) {
        let limit = self.storage.snapshots.backlog.poll(now, &mut self.events);
        self.controller.handle(now, Input::Backlog(limit));
    }

    /// Lets the controller and the location handler act on the time that has passed.
    fn run_timers(&mut self, sources: &Sources, now: Nanos) {
        if sources.network.has_tcp_catch_up() {
            let (watch, members) = (&mut self.cluster.crash_watch, &self.cluster.members);
            let members = members.addresses.located();
            watch.poll(now, &mut self.controller, members, |stream| sources.watch(stream));
        }
        self.follow_upgrade(now);
        self.controller.handle(now, Input::Tick);
        let (election, core) = (self.controller.election(), self.core.port(&self.controller));
        self.cluster.crash_watch.report(election, &mut self.events);
        self.locations.charge_locations(now, core, election.hears(now), &mut self.events);
    }

    fn do_background_work(&mut self, now: Nanos) {
        self.report_lasting_problems(now);
        founding::withdraw_used(&mut self.permit, &self.controller, &mut self.events);
        let election = self.controller.election();
        let has_leader = election.leader_of(election.promised()).is_some();
        if let Some(directory) = self.storage.restored.take_if(|_| has_leader)
            && let Err(error) = restored_point::forget(&directory)
        {
            self.events
                .host_refused(format!("cannot delete the record of the restored point: {error}"));
        }
        self.cluster.members.audit_refusal(self.controller.members(), &mut self.events);
        let verdict = self.currency(now);
        let (keys, events) = (&mut self.security.keys, &mut self.events);
        keys.advance(now, self.controller.levels().in_use(), events);
        self.security.rotation.poll(now, keys, &self.controller, &mut self.catch_up, events);
        self.security.operators.poll(now, &self.controller, &mut self.catch_up, events);
        self.admin.survey.poll(now, &self.controller, &self.cluster.members, &mut self.catch_up);
        if let Some(subscribers) = &mut self.subscribers {
            subscribers.update(now, keys, self.controller.members().list(), verdict, events);
        }
        keys.certificates.distribute_and_report(now, &self.catch_up, &self.locations, events);
    }

    /// Finalizes an upgrade if the node is set to.
    fn follow_upgrade(&mut self, now: Nanos) {
        if self.cluster.levels.finalizes_automatically && self.upgrade(now).is_ready() {
            let answer = upgrade::finalize(&mut self.controller, true);
            let line = Request::FinalizeUpgrade.to_string();
            self.events.audit("node.auto_finalize", &line, audit_outcome(&answer), "");
        }
    }

    /// Ends the node if the controller or an operator asks for it.
    fn end(&mut self, now: Nanos, stop: Option<Stop>) -> Option<Ended> {
        if let Some(Stop::Cluster(position, sequence)) = stop {
            self.events.group_stops(position, sequence);
            self.departure.set_transfer(false);
            self.stop.store(true, Ordering::Release);
        }
        self.departure.event_gate.set_leads(self.controller.election().leads());
        let leaves = (self.stop.load(Ordering::Acquire) || self.departure.restarts())
            && (stop.is_some()
                || (self.departure.event_gate.close(now, &mut self.events)
                    && self.departure.may_stop(now, &mut self.controller, self.shared.words())));
        match stop {
            Some(Stop::Halt) => {
                self.storage.report_failures(&mut self.events);
                Some(Ended::Halted)
            }
            Some(Stop::CannotApply) => {
                self.stop_core(now);
                Some(Ended::Halted)
            }
            _ if leaves => {
                self.locations.leave(now);
                Some(self.stop_core(now))
            }
            Some(Stop::Restart(reason)) => Some(match self.stop_core(now) {
                Ended::Orderly => restart::prepare(
                    reason,
                    &self.storage.disk,
                    self.shared.words(),
                    &mut self.events,
                ),
                failed => failed,
            }),
            Some(Stop::Cluster(..)) | None => None,
        }
    }

    fn report_other_threads(&mut self, now: Nanos, refused: &Receiver<Refused>) {
        for refused in refused.try_iter() {
            self.events.host_refused(refused.to_string());
        }
        self.storage.report_failures(&mut self.events);
        self.events.report_dropped();
        self.poll_peer_notes(now);
        self.storage.report_maintenance(now, &mut self.events);
        self.catch_up.repairs.truncations.report(&mut self.events);
    }

    fn poll_peer_notes(&mut self, now: Nanos) {
        if let Some(durable) = self.storage.peer_notes.poll() {
            self.controller.handle(now, Input::Stored { record: Record::PeerNotes, durable });
        }
    }

    /// Lets the other members record that this node has stopped. The rollback watch limits the wait.
    fn take_leave(&mut self, network: &mut AnyControl) {
        loop {
            let now = SystemClock.now();
            self.receive_datagrams(network, now);
            self.poll_peer_notes(now);
            self.controller.handle(now, Input::Leaving);
            self.carry_out(network);
            if self.controller.rollbacks().may_leave(now) {
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// The time until the next deadline of any state machine.
    fn sleep(&self, now: Nanos) -> Duration {
        let until = self.controller.deadline().min(self.locations.masters.deadline()).since(now);
        // A leader must see that its core is stalled before its followers time out.
        let election = self.controller.election();
        let look_ns = if election.leads() { election.leader_timeout_ns() / 3 } else { SLEEP_NS };
        Duration::from_nanos(until.min(look_ns).clamp(Nanos::MILLISECOND, SLEEP_NS))
    }

    fn publish_liveness(&self, cycles: &Cycles, now: Nanos) {
        let words = self.shared.words();
        cycles.share(words);
        words.clock.store(now.0, Ordering::Relaxed);
        words.time.store(self.monitor.clock.reader().timestamp(now).0, Ordering::Relaxed);
    }

    /// Passes each new member list from the core to the controller and the handlers.
    fn receive_lists(&mut self, now: Nanos) {
        while let Ok(list) = self.core.channels.from_lists.try_recv() {
            membership::adopt(now, &list, &mut self.controller, &mut self.events);
            let (own, list) = (self.controller.members().own(), self.controller.members().list());
            self.catch_up.repairs.set_nodes(own, list.members().map(ListedMember::node));
            self.storage.retention.set_nodes(own, list.members().map(ListedMember::node));
            self.security.keys.certificates.set_members(list, &self.catch_up);
            self.update_addresses(now);
        }
    }

    /// Passes the members' current addresses to the core, the controller and the catch-up transport.
    pub(super) fn update_addresses(&mut self, now: Nanos) {
        for message in self.cluster.members.addresses.update(self.controller.members()) {
            self.core.send(message);
        }
        self.controller.handle(now, Input::Addresses(self.cluster.members.addresses.located()));
        self.catch_up.set_addresses(self.cluster.members.addresses.located());
    }

    fn receive_from_core(&mut self, now: Nanos) {
        while let Ok(notification) = self.core.channels.from_core.try_recv() {
            self.receive_lists(now); // the core may have sent a list before this message
            self.cluster.settings.on_core(&notification);
            service_version::report(&notification, &mut self.events);
            limits::report(&notification, &self.controller, &mut self.events);
            self.catch_up.repairs.truncations.on_core(&notification);
            self.storage.divergence.on_core(&notification, &self.storage.disk, &mut self.events);
            self.monitor.view.on_core(&notification);
            if let CoreToControl::EventsInterrupted { waited_ns } = notification {
                self.events.events_interrupted(waited_ns / Nanos::MILLISECOND);
            }
            if let CoreToControl::Opened(leadership) = notification {
                let (link, start) =
                    (&self.core.channels, self.controller.election().edge_waits_start(now));
                self.locations.lead_locations(now, start, leadership, link, &mut self.events);
            }
            self.controller.handle(now, Input::Core(notification));
        }
        if !self.core.channels.from_locations.is_empty() {
            self.locations.take_locations(now, &self.core.channels, &mut self.events);
        }
    }

    /// An orderly stop: the core stops acknowledging, the sync thread writes the rest, and the clean mark is written last.
    fn stop_core(&mut self, now: Nanos) -> Ended {
        self.core.send(ControlToCore::Stop);
        let deadline = now.plus(STOP_TIMEOUT_NS);
        let mut end: Option<(Predecessor, Commit)> = None;
        while SystemClock.now() < deadline {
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
                let write = || self.storage.disk.store.update(|state| state.stop(mark, durable));
                let Err(error) = self.monitor.probes.vitals.on_disk(write) else {
                    return Ended::Orderly;
                };
                self.events.write_failed(&error, "the clean-shutdown mark");
                break;
            }
        }
        if end.is_none() {
            self.events.node_failed("the core thread is still in a command or a query (Q-1506)");
            return Ended::Halted;
        }
        Ended::Unsynced
    }
}
