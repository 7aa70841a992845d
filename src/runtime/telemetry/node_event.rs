//! The event record that every output receives, and the fields of the decision code's events.

use std::fmt;
use std::time::SystemTime;

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::control::event::{Event, IntruderReason};
use crate::control::event_code::{EventCode, Severity};
use crate::control::repair::RepairEvent;
use crate::frame::loss::Loss;
use crate::text::escape;
use crate::types::NodeId;

/// Something that happened on a node. It displays as the line that the node writes to stderr.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct NodeEvent {
    /// When it happened, by the host's wall clock.
    pub time: SystemTime,
    /// The node that reports it.
    pub node: NodeId,
    /// The kind of event. Codes are stable across releases.
    pub code: EventCode,
    /// How urgently it needs attention.
    pub severity: Severity,
    /// A description for people. The wording may change between releases. It can contain names
    /// chosen by other parties; `Display` escapes their control characters.
    pub text: String,
    /// The values in `text`, for programs. `events.jsonl` stores them under `details`.
    pub fields: Map<String, Value>,
}

impl NodeEvent {
    /// The event's object in `events.jsonl`.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut object = json!({
            "time": self.timestamp().to_string(),
            "node": self.node.0,
            "code": self.code.to_string(),
            "text": self.text,
        });
        if !self.fields.is_empty() {
            object["details"] = self.fields.clone().into();
        }
        object["severity"] = self.severity.name().into();
        object
    }

    pub(super) fn timestamp(&self) -> Timestamp {
        Timestamp::try_from(self.time).unwrap_or_default()
    }

    /// Passes the event to the global `tracing` subscriber, with the target `quorate`.
    #[cfg(feature = "tracing")]
    pub(super) fn trace(&self) {
        let Self { node, code, text, .. } = self;
        let (text, details) = (escape::text(text), Value::from(self.fields.clone()).to_string());
        let details = escape::json(&details);
        macro_rules! trace {
            ($level:ident) => {
                tracing::$level!(target: "quorate", node = node.0, %code, %details, "{text}")
            };
        }
        match self.severity {
            Severity::Info => trace!(info),
            Severity::Warning => trace!(warn),
            Severity::Error => trace!(error),
        }
    }
}

impl fmt::Display for NodeEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = escape::text(&self.text);
        write!(f, "{:.3} node {} {} {text}", self.timestamp(), self.node, self.code)
    }
}

/// The fields of an event of the election, catch-up or disk state machine.
pub(super) fn control_fields(event: &Event) -> Value {
    match event {
        Event::InsufficientNodes
        | Event::QuorumRegained
        | Event::DiskFailed
        | Event::SpaceBack
        | Event::Readmitted => json!({}),
        Event::Joined { node } | Event::Left { node } => json!({"peer": node.0}),
        Event::TransferRequested { to } | Event::Transferred { to } | Event::GaveUpLead { to } => {
            json!({"peer": to.0})
        }
        Event::TransferFailed { to, why } => json!({"peer": to.0, "error": why.to_string()}),
        Event::Intruder { node, why: IntruderReason::Constant(difference) } => {
            json!({"peer": node.0, "key": difference.constant.key()})
        }
        Event::Intruder { node, why } => json!({"peer": node.0, "error": why.to_string()}),
        Event::RoleChange { leadership, leads, tail } => json!({
            "role": if *leads { "leader" } else { "follower" },
            "generation": leadership.generation.to_string(),
            "term": leadership.term.0,
            "tail": tail.0.0,
        }),
        Event::Discarded { from, to, entries } => {
            json!({"from": from.0, "to": to.0, "entries": entries})
        }
        Event::Updated { control, before, now } => json!({
            "setting": control.name(),
            "value": control.text(now.value),
            "before": control.text(*before),
            "entry": now.sequence.0,
            "by": now.by.to_string(),
        }),
        Event::CatchUpNeeded { needed, lowest } => json!({"needed": needed.0, "lowest": lowest.0}),
        Event::Diverged { position }
        | Event::SpaceLow { position }
        | Event::BadFrame { position } => json!({"position": position.0}),
        Event::PossiblyCommitted { bytes } => json!({"promised_bytes": bytes}),
        Event::StateHashMismatch { sequence, own, majority } => json!({
            "entry": sequence.0,
            "state_hash": format!("{own:016x}"),
            "majority_hash": format!("{majority:016x}"),
        }),
        Event::NoMajorityState { sequence } => json!({"entry": sequence.0}),
        Event::Foreign { version, group } => json!({
            "version": version.map(|(found, _)| found),
            "group": group.map(|group| format!("{group:016x}")),
        }),
        Event::MayNotLead { stateless } => json!({"stateless": stateless}),
        Event::Founded { generation } => json!({"generation": generation.to_string()}),
        Event::LeaderSync { from, tail } => json!({"peer": from.0, "goal": tail.0.0}),
        Event::CatchUpStarted { from, position, goal } => {
            json!({"peer": from.0, "position": position.0, "goal": goal.0})
        }
        Event::CaughtUp { from, position, bytes, passed_ms } => {
            json!({"peer": from.0, "position": position.0, "bytes": bytes, "took_ms": passed_ms})
        }
        Event::CatchUpFailed { from, why } => json!({"peer": from.0, "error": why.to_string()}),
        Event::Lost { loss, file } => loss_fields(loss, file),
        Event::Replaced { loss } => loss_fields(loss, "quarantine/"),
        Event::SnapshotFetched { from, position } => {
            json!({"peer": from.0, "position": position.0})
        }
        Event::GenerationLeft { from, to } => {
            json!({"generation": to.to_string(), "before": from.to_string()})
        }
        Event::KeepsLog { position, sequence, bound } => {
            json!({"position": position.0, "entry": sequence.0, "to": bound.0})
        }
        Event::DiskLow { free_bytes }
        | Event::DiskFull { free_bytes }
        | Event::DiskRoom { free_bytes } => json!({"free_bytes": free_bytes}),
        Event::DiskStalled { passed_ms } | Event::DiskMoves { passed_ms } => {
            json!({"stalled_ms": passed_ms})
        }
    }
}

/// The fields of an event of the repair state machine.
pub(super) fn repair_fields(event: &RepairEvent) -> Value {
    match event {
        RepairEvent::Repaired { base, bytes, nodes, kept_at } => {
            let peers: Vec<_> = nodes.iter().map(|node| node.0).collect();
            json!({"segment": base.0, "bytes": bytes, "peers": peers, "file": kept_at})
        }
        RepairEvent::NotRepaired { base, why, again_ms } => {
            json!({"segment": base.0, "error": why.to_string(), "retry_ms": again_ms})
        }
        RepairEvent::Waits { base } => json!({"segment": base.0}),
        RepairEvent::Covered { base, by, node, segments } => json!({
            "segment": base.0,
            "snapshot": by.0,
            "peer": node.map(|node| node.0),
            "segments": segments,
        }),
        RepairEvent::Unfit { base, node } => json!({"segment": base.0, "peer": node.0}),
    }
}

fn loss_fields(loss: &Loss, file: &str) -> Value {
    let mut fields = loss_json(loss);
    fields["file"] = file.into();
    fields
}

/// The counts of truncated entries, as Q-1122 and `quorate-log loss` report them.
#[must_use]
pub fn loss_json(loss: &Loss) -> Value {
    let sessions: Vec<_> = loss
        .sessions
        .iter()
        .map(|(session, commands)| json!({"session": session.0, "commands": commands}))
        .collect();
    json!({
        "entries": loss.entries, "first": loss.sequences.map(|(first, _)| first.0),
        "last": loss.sequences.map(|(_, last)| last.0), "bytes": loss.bytes,
        "commands": loss.commands(), "sessions": sessions,
        "promised_entries": loss.promised_entries,
    })
}
