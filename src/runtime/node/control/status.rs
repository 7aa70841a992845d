//! Assembles the node's status from the handlers and the shared counters.

use std::sync::atomic::{AtomicU64, Ordering};

use super::cluster::{limits, service_version, sites};
use super::storage::disk_health;
use super::subscribers::SubscriberHandler;
use super::thread::ControlThread;
use crate::node::answer::answer;
use quorate_admin::forks;
use quorate_admin::status::LastPanic;
use quorate_admin::status::{
    Divergence, Durability, EventOutput, EventOutputs, Histories, Positions, Role, Status,
    VoterStatus,
};
use quorate_admin::telemetry::counters;
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_assembly::staleness::staleness;
use quorate_base::frame::members::ListedMember;
use quorate_base::generations::Superseded;
use quorate_base::link::{CoreRole, Layout, SharedWords};
use quorate_base::types::{Generation, Nanos, Position};
use quorate_control::controller::Advice;
use quorate_control::event::Event;
use quorate_control::message;
use quorate_control::monitor::histories::Apart;
use quorate_io::process::resident_bytes;
use quorate_sdk::line_writer::LineWriter;
use quorate_subscription::currency::{Stale, Verdict};

impl ControlThread {
    pub(super) fn status(&self, now: Nanos) -> Status {
        let words = self.shared.words();
        let load = |word: &AtomicU64| word.load(Ordering::Relaxed);
        let diverged = self.divergence();
        let role = match words.role() {
            // A diverged node hears the leader, but replicates nothing.
            _ if diverged.is_some() => Role::None,
            CoreRole::Follower => Role::Follower,
            CoreRole::Leader => Role::Leader,
            CoreRole::Idle => Role::None,
        };
        let mut identity = self.monitor.identity.clone();
        let member_transports =
            self.monitor.network.transports(now, words, &mut identity.transport);
        let durability = self.controller.election().durability();
        let layout = Layout::parse(&SharedWords::layout()).unwrap_or_default();
        let (file, stderr) = self.events.writers();
        answer!(Status {
            identity,
            role,
            generation: Generation::from_u64(load(&words.generation)).to_string(),
            term: load(&words.term),
            handing_to: self
                .controller
                .election()
                .handing()
                .or(self.monitor.view.handing_to)
                .map(|node| node.0),
            standing: self.standing(),
            durability: answer!(Durability {
                leader: durability.leader.name().to_owned(),
                follower: durability.follower.name().to_owned(),
            }),
            sequence: load(&words.applied_sequence),
            positions: answer!(Positions {
                tail: load(&words.verified),
                durable: load(&words.durable),
                commit: load(&words.commit),
                applied: load(&words.applied),
            }),
            state_hash: format!("{:016x}", load(&words.state_hash)),
            present: self.controller.election().present().map(|node| node.0).collect(),
            sites: sites::status(now, &self.controller),
            counters: counters::describe(&layout, &words.values()),
            control_dropped: self.monitor.dropped.status(),
            leader: self.monitor.view.leader().map(|node| node.0),
            quorum: self.monitor.view.quorum(),
            since: format!("{:.3}", self.monitor.view.since()),
            since_ms: self.monitor.view.lasts_ms(now),
            last_transfer: self.monitor.view.last_transfer().map(str::to_owned),
            diverged,
            histories: self.histories(now),
            paused_before: self.controller.skips().pause().map(|(entry, _)| entry.to_string()),
            skipped_entries: self.controller.skips().count() as u64,
            last_panic: self.controller.skips().last_panic().map(|(entry, cause)| answer!(
                LastPanic { entry: entry.to_string(), message: cause.as_str().to_owned() }
            )),
            stale: self.currency(now).stale.map(|why| why.to_string()),
            snapshot: self.storage.snapshots.status(self.controller.intake().slowed_by()),
            catch_up: self.catch_up.status(now, self.controller.catch_up()),
            retention: self.storage.retention.status(),
            memory_bytes: resident_bytes(std::process::id()),
            disk: disk_health::status(
                self.controller.disk(),
                words,
                &self.storage.activity,
                self.storage.full_bytes
            ),
            event_outputs: answer!(EventOutputs { file: output(file), stderr: stderr.map(output) }),
            clock: self.monitor.clock.status(),
            controls: self.cluster.settings.status(self.security.names.setting()),
            session_names: self.security.names.status(),
            service_version: service_version::status(&self.controller),
            group_stop: self.cluster.group_stop.status(&self.controller),
            restart: Some(self.departure.status(now)),
            scrub: self.catch_up.repairs.status(),
            keys: self.security.keys.status(words),
            subscribers: self.subscribers.as_ref().map(SubscriberHandler::status),
            output_history: Some(self.storage.output.status()),
            member_transports,
            send_error: send_error(load(&words.send_errno)),
            elections: self.monitor.view.elections(),
            latency: self.monitor.latency.status(),
            health: Some(self.monitor.health.describe(
                now,
                words,
                self.currency(now),
                self.incomplete().or_else(|| self.storage.snapshots.problem()),
            )),
            upgrade: Some(self.upgrade(now).summary()),
            slow_requests: self.monitor.slow.status(),
            capacities: limits::status(&self.controller),
            missing_code: self.locations.missing_code.clone(),
        })
    }

    pub(super) fn commit_position(&self) -> Position {
        Position(self.shared.words().commit.load(Ordering::Relaxed))
    }

    /// Whether the node is current.
    pub(super) fn currency(&self, now: Nanos) -> Verdict {
        let mut verdict = self.monitor.health.lag.judge(now, staleness(&self.controller));
        // A short pause leaves a node current.
        if verdict.stale == Some(Stale::Behind) && self.controller.skips().pause().is_some() {
            verdict.stale = Some(Stale::Paused);
        }
        verdict
    }

    /// Why the node cannot follow a leader until an operator acts.
    fn divergence(&self) -> Option<Divergence> {
        let why = self.controller.history().superseded();
        // A node that was restored beside a running cluster waits only for its leader.
        let waits =
            self.controller.history().wait().is_some_and(|wait| wait.own.generation.counter > 0);
        let (code, text) = match (self.monitor.view.divergence(), why) {
            // The event's own advice holds only while the other history has a leader.
            (Some(Event::KeepsLog { sequence, .. }), _) if !self.monitor.view.quorum() => {
                let text = format!(
                    "the cluster continued without this node's entries after {sequence}. The line \
                     `next` of `quorate status` says how to go on"
                );
                (EventCode::GENERATION_CONFLICT, text)
            }
            (Some(event), _) => (event.event_code(), event.text().to_string()),
            (None, Some(why @ Superseded::Restored { .. })) => {
                (EventCode::RESTORE_UNDONE, why.to_string())
            }
            (None, Some(why)) if waits || why.generation().is_abandoned() => {
                (EventCode::HISTORY_SUPERSEDED, why.to_string())
            }
            _ if self.controller.histories().has_diverged() => {
                let text = "the leader's log does not continue this node's, and the point where \
                            they diverge is unknown";
                (EventCode::CATCH_UP_FAILED, text.to_owned())
            }
            _ => return None,
        };
        Some(answer!(Divergence { code: code.to_string(), text }))
    }

    fn histories(&self, now: Nanos) -> Histories {
        let histories = self.controller.histories();
        let members = |reasons: &[Apart]| {
            let nodes = self.controller.members().list().members().map(ListedMember::node);
            nodes
                .filter(|node| histories.apart(now, *node).is_some_and(|it| reasons.contains(&it)))
                .map(|node| node.0)
                .collect()
        };
        let step = self.controller.next_step();
        let advice = step.as_ref().map(|step| &step.advice);
        // Advice that gives up a history always comes with what is known about both sides.
        let gives_up = advice.is_some_and(Advice::gives_up_history);
        let forks = forks::known(self.controller.history(), gives_up);
        answer!(Histories {
            can_rejoin: advice == Some(&Advice::Rejoin),
            next: step.as_ref().map(ToString::to_string),
            since_fork: forks::sentences(&forks, gives_up),
            forks: forks,
            can_restart: self.controller.can_restart(),
            incomplete: self.incomplete(),
            diverged: members(&[Apart::Diverged, Apart::Abandoned]),
            other_generation: members(&[Apart::OtherGeneration, Apart::Abandoned]),
            superseded: self.controller.history().superseded().map(|why| why.to_string()),
            rival: self.controller.history().rival_history().map(|it| it.node.0),
            split_brain: histories.rival().map(|rival| rival.node.0),
        })
    }

    fn incomplete(&self) -> Option<String> {
        let Advice::Incomplete(what) = self.controller.next_step()?.advice else { return None };
        Some(format!("{what} (Q-1423)"))
    }

    fn standing(&self) -> VoterStatus {
        match self.controller.election().standing() {
            _ if self.controller.is_removed() => VoterStatus::Removed,
            _ if self.divergence().is_some() => VoterStatus::Diverged,
            _ if !self.controller.election().is_voter() => VoterStatus::Observer,
            message::VoterStatus::Clean => VoterStatus::Voter,
            message::VoterStatus::Provisional => VoterStatus::Provisional,
            message::VoterStatus::Stateless => VoterStatus::Stateless,
        }
    }
}

fn output(writer: &LineWriter) -> EventOutput {
    answer!(EventOutput { pending: writer.pending(), dropped: writer.dropped() })
}

fn send_error(errno: u64) -> Option<String> {
    (errno != 0).then(|| std::io::Error::from_raw_os_error(errno as i32).to_string())
}
