//! Carries out the controller's outputs with sockets, files and events.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde_json::json;
use zerocopy::IntoBytes;

use super::cluster::{overwrite, sites};
use super::sources::ControlPort;
use super::thread::ControlThread;
use crate::control::controller::Input;
use crate::control::event::Event;
use crate::control::output::{Output, Record, Report, Stop};
use crate::io::clock::{HostClock, wall_time};
use crate::runtime::node::catch_up::transport::TransferCommand;
use crate::runtime::telemetry::event_sink::EventCode;
use crate::types::{Durable, Position};

impl ControlThread {
    /// Drains the controller. Returns why the node must end, if it must.
    pub(super) fn carry_out(&mut self, network: &mut dyn ControlPort) -> Option<Stop> {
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
                Output::Ask(to, request) => {
                    self.catch_up.order(to, TransferCommand::Ask(to, request));
                }
                Output::Answer(to, answer) => {
                    self.catch_up.order(to, TransferCommand::Answer(to, answer));
                }
                Output::ResumeSnapshot(number) => {
                    self.catch_up.snapshot(TransferCommand::Resume(number));
                }
                Output::DiscardSnapshot => self.catch_up.snapshot(TransferCommand::Discard),
                Output::Store(record) => {
                    let durable =
                        Arc::clone(&self.monitor.probes.vitals).on_disk(|| self.store(record));
                    // A fresh time, so that the write does not shorten a timeout that starts now.
                    self.controller.handle(HostClock.now(), Input::Stored { record, durable });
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
                let stored = self.storage.disk.update_state(&|stored| stored.keep(&state, durable));
                stored.map_err(|error| self.report_state_failure("the node state", &error)).is_ok()
            }
            Record::FeatureLevel(level) => {
                self.cluster.levels.store_marker(level, &mut self.events)
            }
            Record::Finalizing => self.cluster.levels.store_finalizing_marker(&mut self.events),
            Record::PauseConfirmed(since) => {
                self.cluster.skips.confirm_pause(since, &mut self.events)
            }
            Record::Resolution { resolution, is_new_skip, ends_pause } => {
                self.cluster.skips.resolve(resolution, is_new_skip, ends_pause, &mut self.events)
            }
            Record::OverwriteUsed { .. } => self.cluster.overwrite.record_use(&mut self.events),
        }
    }

    pub(super) fn report_state_failure(&mut self, what: &str, error: &impl ToString) {
        let error = error.to_string();
        let text = format!("cannot write {what}: {error}");
        self.events.emit(EventCode::DISK_FAILED, text, json!({"error": error}));
    }

    fn report(&mut self, report: Report) {
        let (code, text, fields) = match report {
            Report::Event(event) => return self.report_event(&event),
            // The election reports what follows from it.
            Report::LogSynced => return,
            Report::OverwriteIgnored(why) => {
                return overwrite::report_ignored(why, &mut self.events);
            }
            Report::ClusterStopFailed { absent } => {
                return self.cluster.group_stop.report_failure(&absent, &mut self.events);
            }
            Report::Removed { by } => (
                EventCode::NODE_REMOVED,
                format!("this node was removed from the group, according to node {by}"),
                json!({"peer": by.0}),
            ),
            Report::FewVoters { voters, configured } => (
                EventCode::FEW_VOTERS,
                format!(
                    "only {voters} of {configured} voters can vote, so committed entries \
                     have fewer copies than intended; run `quorate member promote` for the others"
                ),
                json!({"voters": voters, "configured": configured}),
            ),
            Report::SplitBrain { node, generation } => (
                EventCode::SPLIT_BRAIN,
                format!(
                    "split brain: node {node} is in generation {generation}, which has its own \
                     leader; run `quorate stop --group` on one side, and choose a history"
                ),
                json!({"peer": node.0, "generation": generation.to_string()}),
            ),
            Report::SplitBrainEnded => (
                EventCode::SPLIT_BRAIN_ENDED,
                "this node no longer hears two leaders".to_owned(),
                json!({}),
            ),
            Report::PeerExcluded { node, level, in_use } => (
                EventCode::PEER_REJECTED,
                format!(
                    "ignoring node {node}: its release supports feature level {level}, but the log \
                     uses level {in_use}. Stop it, empty its data directory, and start it with this \
                     release"
                ),
                json!({"peer": node.0, "feature_level": level, "in_use": in_use}),
            ),
            Report::LevelRaised(level) => (
                EventCode::FEATURE_LEVEL_RAISED,
                format!("feature level {level} is in force: releases without it cannot join"),
                json!({"level": level}),
            ),
            Report::EntrySkipped(entry) => (
                EventCode::ENTRY_SKIPPED,
                format!("the group skips entry {entry}"),
                json!({"id": entry.to_string()}),
            ),
            Report::ApplyResumed(entry) => (
                EventCode::APPLY_RESUMED,
                format!("applying resumes at entry {entry}"),
                json!({"id": entry.to_string()}),
            ),
            Report::OverwriteUsed { leader, generation } => (
                EventCode::STARTUP_OVERWRITE_USED,
                format!(
                    "{}=YES: this node cannot join generation {generation}, led by node {leader}, \
                     and overwrites it with its own log",
                    overwrite::VARIABLE
                ),
                json!({"peer": leader.0, "generation": generation.to_string()}),
            ),
            Report::IntakeSlowed { node, bytes_per_second } => (
                EventCode::INTAKE_SLOWED,
                format!(
                    "slowing commands to {bytes_per_second} bytes of log a second, so that the \
                     snapshots of node {node} keep up"
                ),
                json!({"peer": node.0, "bytes_per_second": bytes_per_second}),
            ),
            Report::SiteSwitchBegun(site) => {
                sites::event(EventCode::SITE_SWITCH_BEGUN, site, "has begun")
            }
            Report::SiteSwitchDone(site) => {
                sites::event(EventCode::SITE_SWITCH_DONE, site, "is complete")
            }
            Report::SiteSwitchStalled(site) => sites::event(
                EventCode::SITE_SWITCH_STALLED,
                site,
                "makes no progress; check `quorate site list`",
            ),
            Report::IntakeRestored => {
                (EventCode::INTAKE_RESTORED, "commands are no longer slowed".to_owned(), json!({}))
            }
        };
        self.events.emit(code, text, fields);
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
        self.events.event_with_leader(event, leader);
    }
}
