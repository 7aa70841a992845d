//! The event record that every output receives.

use std::fmt;
use std::time::SystemTime;

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use quorate_base::text::escape;
use quorate_base::types::NodeId;
use quorate_control::event::code::{EventCode, Severity};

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
        #[deny(clippy::wildcard_enum_match_arm)]
        match self.severity {
            Severity::Info => trace!(info),
            Severity::Warning => trace!(warn),
            Severity::Error => trace!(error),
            _ => unreachable!("the lint above rejects a missing variant"),
        }
    }
}

impl fmt::Display for NodeEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = escape::text(&self.text);
        write!(f, "{:.3} node {} {} {text}", self.timestamp(), self.node, self.code)
    }
}
