//! Carries out the controller's outputs with sockets, files and events.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use zerocopy::IntoBytes;

use super::thread::ControlThread;
use crate::erased::AnyControl;
use crate::node::catch_up::transport::TransferCommand;
use quorate_admin::status::Fork;
use quorate_base::generations::{Discarded, Superseded};
use quorate_base::types::{Durable, Nanos, Position};
use quorate_control::controller::Input;
use quorate_control::event::Event;
use quorate_control::output::{Output, Record, Report, Stop};
use quorate_io::clock::{SystemClock, wall_time};
use quorate_journal::state::history_notes::{store_discarded, store_wait};
use quorate_sdk::environment::ControlNetwork;

impl ControlThread {
    /// Drains the controller. Returns why the node must end, if it must.
    pub(super) fn carry_out(&mut self, network: &mut AnyControl) -> Option<Stop> {
        while let Some(output) = self.controller.poll() {
            match output {
                Output::ToCore(request) => self.core.send(request),
                Output::AppendMembers(list) => {
                    let _ = self.core.channels.to_lists.try_send(list);
                    self.core.waker.wake();
                }
                Output::Chunk(chunk) => {
                    // This fails only if the core has ended.
                    let _ = self.core.channels.to_lane.try_send(chunk);
                    self.core.waker.wake();
                }
                Output::Send(to, datagram) => {
                    let mut bytes = datagram.encode(self.group, wall_time()).as_bytes().to_vec();
                    self.security.keys.protect(datagram.sender(), &mut bytes);
                    network.send(to, &bytes);
                }
                Output::Ask { to, request, is_parallel: true } => {
                    self.catch_up.order(to, TransferCommand::AskInParallel(to, request));
                }
                Output::Ask { to, request, is_parallel: false } => {
                    self.catch_up.order(to, TransferCommand::Ask(to, request));
                }
                Output::Answer(to, answer) => {
                    self.catch_up.order(to, TransferCommand::Answer(to, answer));
                }
                Output::ResumeSnapshot(number) => {
                    self.catch_up.snapshot(TransferCommand::Resume(number));
                }
                Output::DiscardSnapshot => self.catch_up.snapshot(TransferCommand::Discard),
                Output::Store(Record::PeerNotes) => {
                    self.storage.peer_notes.start(self.controller.rollbacks().notes());
                }
                Output::Store(record @ Record::Panic { entry, cause, since }) => {
                    let store = || {
                        self.cluster.skips.pause_after_panic(entry, &cause, since, &mut self.events)
                    };
                    if let Some(durable) = self.monitor.probes.vitals.on_disk(store) {
                        self.controller
                            .handle(SystemClock.now(), Input::Stored { record, durable });
                    }
                }
                Output::Store(record) => {
                    let durable =
                        Arc::clone(&self.monitor.probes.vitals).on_disk(|| self.store(record));
                    // A fresh time, so that the write does not shorten a timeout that starts now.
                    self.controller.handle(SystemClock.now(), Input::Stored { record, durable });
                }
                Output::Report(report) => self.report(report),
                Output::Stop(Stop::Cluster(position, entry)) => {
                    self.cluster.group_stop.complete(position, entry);
                }
                Output::Stop(stop) => return Some(stop),
            }
        }
        self.monitor.view.handing_to = self.controller.election().handing();
        None
    }

    pub(super) fn durable(&self) -> Durable {
        Durable(Position(self.shared.words().durable.load(Ordering::Acquire)))
    }

    /// Returns whether the record is durable, and reports a failure.
    fn store(&mut self, record: Record) -> bool {
        match record {
            Record::HardState(state) => {
                let durable = self.durable();
                let stored = self.storage.disk.store.update(|stored| stored.keep(&state, durable));
                stored.map_err(|error| self.events.write_failed(&error, "the node state")).is_ok()
            }
            Record::SetBack(seen) => {
                let stored = self.storage.disk.store.update(|stored| stored.admit_rollback(seen));
                stored.map_err(|error| self.events.write_failed(&error, "the node state")).is_ok()
            }
            Record::PeerNotes => unreachable!("another thread stores them"),
            Record::FeatureLevel(level) => {
                self.cluster.levels.store_marker(level, &mut self.events)
            }
            Record::Wait(wait) => self.report_store(store_wait(&self.storage.disk.disk, wait)),
            Record::DiscardReported => {
                self.report_store(store_discarded(&self.storage.disk.disk, None))
            }
            Record::Finalizing => self.cluster.levels.store_finalizing_marker(&mut self.events),
            Record::Panic { .. } => unreachable!("it may get no answer"),
            Record::PauseConfirmed(since) => {
                self.cluster.skips.confirm_pause(since, &mut self.events)
            }
            Record::Resolution { resolution, is_new_skip, ends_pause } => {
                self.cluster.skips.resolve(resolution, is_new_skip, ends_pause, &mut self.events)
            }
            Record::OverwriteUsed { .. } => self.cluster.overwrite.record_use(&mut self.events),
        }
    }

    fn report_store(&mut self, stored: std::io::Result<()>) -> bool {
        let report = |error| {
            self.events
                .host_refused(format!("cannot update a record about another history: {error}"));
        };
        stored.map_err(report).is_ok()
    }

    fn report(&mut self, report: Report) {
        let events = &mut self.events;
        match report {
            Report::Event(event) => self.report_event(&event),
            // The election reports what follows from it.
            Report::LogSynced => {}
Report::SetBack { by } => events.data_rolled_back(&format_args!(
"node {by} has seen this node further than its disk has come, so its volume was set back. It may have lost \
                 acknowledged entries, and restarts as provisional")),
            Report::ClusterStopFailed { absent } => {
                self.cluster.group_stop.report_failure(&absent, events);
            }
            Report::Removed { by } => events.removal_reported(by),
            Report::CatchUpTooSlow(rates) => events.catch_up_too_slow(rates.received, rates.growth),
            Report::FewVoters { voters, configured } => events.few_voters(voters, configured),
            Report::SplitBrain { node, generation } => events.split_brain(node, generation),
            Report::SplitBrainEnded => events.split_brain_ended(),
            Report::RivalHistory(it) => {
                events.rival_history(it.node, it.generation, &Fork::from(&it).to_string());
            }
            Report::Incomplete(what) => events.logs_incomplete(&what),
            Report::MemberDiscarded { node, discarded } => {
                let Discarded { generation, first, last, commands, is_whole_log } = discarded;
                events.member_discarded(node, generation, first, last, commands, is_whole_log);
            }
            Report::Superseded(why @ Superseded::Restored { kept, .. }) => {
                events.restore_undone(kept, &why);
            }
            Report::Superseded(why) => events.history_superseded(why.generation(), &why),
            Report::PeerExcluded { node, level, in_use } => {
                events.peer_too_old(node, level, in_use);
            }
            Report::LevelRaised(level) => events.feature_level_raised(level),
            Report::PanickedAlone { entry, by } => events.panicked_alone(entry, Some(by)),
Report::EntrySkipped(entry) => events.entry_skipped(entry),
            Report::ApplyResumed(entry) => events.apply_resumed(entry),
            Report::OverwriteUsed { leader, generation } => {
                events.overwrite_used(leader, generation);
            }
            Report::IntakeSlowed { node, bytes_per_second } => {
                events.intake_slowed(node, bytes_per_second);
            }
            Report::IntakeRestored => events.intake_restored(),
            Report::SiteSwitchBegun(site) => events.site_switch_begun(site.as_str()),
            Report::SiteSwitchDone(site) => events.site_switch_done(site.as_str()),
            Report::SiteSwitchStalled(site) => events.site_switch_stalled(site.as_str()),
        }
    }

    fn report_event(&mut self, event: &Event) {
        self.monitor.view.note(event);
        let agreed = self.controller.election().state_hashes().agreed();
        self.storage.recording.on_event(event, agreed, &mut self.events);
        let leader = match *event {
            Event::RoleChange { leadership, .. } => {
                self.controller.election().leader_of(leadership)
            }
            _ => None,
        };
        let now = SystemClock.now();
        let is_held = self.monitor.held.holds(now, event);
        if let Some(stall) = self.monitor.held.overdue_stall(now) {
            self.events.event_with_leader(&stall, None);
        }
        if !is_held {
            self.events.event_with_leader(event, leader);
        }
    }

    /// Publishes the warnings whose cause has not passed.
    pub(super) fn report_lasting_problems(&mut self, now: Nanos) {
        let machine = self.controller.catch_up();
        let is_lacking = machine.is_behind() || self.monitor.view.leader().is_none();
        let copied = machine.progress(now).map_or(0, |it| it.snapshot.map_or(0, |_| it.position.0));
        let reached = self.shared.words().verified.load(Ordering::Relaxed).saturating_add(copied);
        if machine.is_copying(now) {
            self.monitor.held.note_progress(now);
        }
        while let Some(event) = self.monitor.held.due(now, is_lacking.then_some(reached)) {
            self.events.event_with_leader(&event, None);
        }
    }
}
