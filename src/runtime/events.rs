//! Where events go: one line each to stderr for people, one JSON object each to `events.jsonl` for programs, and to
//! whoever listens in process.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crossbeam_channel::{Sender, TrySendError};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::control::event::Event;
use crate::frame::loss::Loss;
use crate::link::Shared;
use crate::types::{NodeId, Position, Sequence};

/// Name of the file of events in a data directory.
pub const EVENTS_NAME: &str = "events.jsonl";
/// Name of the one before it.
pub const EVENTS_ASIDE_NAME: &str = "events.1.jsonl";
/// Size at which the file of events is set aside, bytes.
const EVENTS_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Writes events down.
#[derive(Debug)]
pub struct EventSink {
    node: NodeId,
    quiet: bool,
    path: PathBuf,
    file: File,
    written_bytes: u64,
    listener: Option<Sender<Event>>,
    counted: Option<Shared>,
}

impl EventSink {
    /// Appends to the file of events in `data_dir`.
    ///
    /// # Errors
    /// The host's.
    pub fn open(data_dir: &Path, node: NodeId, quiet: bool) -> io::Result<Self> {
        let path = data_dir.join(EVENTS_NAME);
        let file = OpenOptions::new().create(true).append(true).open(&path)?;
        let written_bytes = file.metadata()?.len();
        Ok(Self { node, quiet, path, file, written_bytes, listener: None, counted: None })
    }

    /// Also counts every event by its kind among the words that the node shares.
    pub fn count_in(&mut self, shared: Shared) {
        self.counted = Some(shared);
    }

    /// Also hands every event to `listener`; one that does not keep up misses some.
    pub fn listen(&mut self, listener: Sender<Event>) {
        self.listener = Some(listener);
    }

    /// Takes an event.
    pub fn event(&mut self, event: &Event) {
        self.write(event.code(), &event.to_string(), details(event));
        if let Some(listener) = &self.listener
            && let Err(TrySendError::Disconnected(_)) = listener.try_send(event.clone())
        {
            self.listener = None;
        }
    }

    /// Takes an order that a person gave, and what the node answered.
    pub fn order(&mut self, who: &str, order: &str, answer: &Value) {
        let outcome = match answer["error"].as_str() {
            Some(why) => format!("refused: {why}"),
            None if answer["relayed"].is_u64() => "passed on to the leader".to_owned(),
            None => "taken".to_owned(),
        };
        let text = format!("{who} ordered {order:?}: {outcome}");
        self.write(1140, &text, json!({"who": who, "order": order, "outcome": outcome}));
    }

    /// Takes it that this node ends with its group, behind this entry.
    pub fn group_stops(&mut self, position: Position, sequence: Sequence) {
        let text = format!("the group stops at position {position}, behind entry {sequence}");
        self.write(1124, &text, json!({"position": position.0, "entry": sequence.0}));
    }

    /// Takes a line of its own: what the host refused, how the node started and stopped.
    pub fn line(&mut self, code: u16, text: &str) {
        self.write(code, text, Value::Null);
    }

    /// Writes a line; `details` say again, for programs, what stands in the text.
    fn write(&mut self, code: u16, text: &str, details: Value) {
        let time = Timestamp::try_from(SystemTime::now()).unwrap_or_default();
        // Its code has a place of its own there.
        let told = text.strip_prefix(&format!("Q-{code} ")).unwrap_or(text);
        if let Some(shared) = &self.counted {
            let ns = u64::try_from(time.as_nanosecond()).unwrap_or(0);
            shared.words().count_event(code, ns, told);
        }
        if !self.quiet {
            // In one piece, since nodes may share a terminal. Nobody to tell if stderr is gone.
            let line = format!("{time:.3} node {} Q-{code} {told}\n", self.node);
            let _ = io::stderr().write_all(line.as_bytes());
        }
        let mut object = json!({
            "time": time.to_string(), "node": self.node.0, "code": format!("Q-{code}"), "text": told,
        });
        if !details.is_null() {
            object["details"] = details;
        }
        let line = format!("{object}\n");
        if self.written_bytes > EVENTS_BYTES_MAX {
            let aside = self.path.with_file_name(EVENTS_ASIDE_NAME);
            let fresh = std::fs::rename(&self.path, aside)
                .and_then(|()| OpenOptions::new().create(true).append(true).open(&self.path));
            if let Ok(fresh) = fresh {
                (self.file, self.written_bytes) = (fresh, 0);
            }
        }
        // A full disk must not stop the node over a line of text; stderr has it.
        if self.file.write_all(line.as_bytes()).is_ok() {
            self.written_bytes += line.len() as u64;
        }
    }
}

/// What an event says, for programs, where there is more than a line to it.
fn details(event: &Event) -> Value {
    let (loss, file) = match event {
        Event::Lost { loss, file } => (loss, file.as_str()),
        Event::Replaced { loss } => (loss, "quarantine/"),
        _ => return Value::Null,
    };
    let mut details = loss_json(loss);
    details["file"] = file.into();
    details
}

/// What was cut, as events and `quorate-log loss` tell it.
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
