//! Publishes events: as text on stderr, as JSON in `events.jsonl`, and to a listener in the same process.
//!
//! Writer threads do the I/O, so a stalled output costs lines and never blocks the caller.

use std::io;
use std::path::Path;
use std::time::{Instant, SystemTime};

use crossbeam_channel::{Sender, TrySendError};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::event_file::EventFile;
use super::line_writer::{FLUSH_TIMEOUT, LineWriter};
use crate::control::event::Event;
use crate::frame::loss::Loss;
use crate::io::host_files;
use crate::link::Shared;
use crate::runtime::terminal::stderr_writer;
use crate::types::{NodeId, Position, Sequence};

/// The event file in a data directory.
pub const EVENTS_NAME: &str = host_files::EVENTS_NAME;
/// The previous event file, after the node has rotated it.
pub const EVENTS_ASIDE_NAME: &str = host_files::EVENTS_ASIDE_NAME;

/// Publishes the events of one node. Dropping it waits up to two seconds for queued lines to be written.
#[derive(Debug)]
pub struct EventSink {
    node: NodeId,
    /// `None` if the node is quiet.
    stderr: Option<LineWriter>,
    file: LineWriter,
    listener: Option<Sender<Event>>,
    counted: Option<Shared>,
}

impl EventSink {
    /// Appends to the event file in `data_dir` and, unless `quiet`, to stderr.
    ///
    /// # Errors
    /// The file cannot be opened, or a writer thread cannot be started.
    pub fn open(data_dir: &Path, node: NodeId, quiet: bool) -> io::Result<Self> {
        let mut file = EventFile::open(data_dir)?;
        let file = LineWriter::spawn("quorate-events", move |line| file.append(line))?;
        let stderr = (!quiet).then(stderr_writer).transpose()?;
        Ok(Self { node, stderr, file, listener: None, counted: None })
    }

    /// Reports lines that an output has dropped, once that output works again.
    pub(crate) fn report_dropped(&mut self) {
        let stderr = self.stderr.as_ref().and_then(LineWriter::take_dropped);
        for (output, dropped) in [("stderr", stderr), (EVENTS_NAME, self.file.take_dropped())] {
            let Some(dropped) = dropped else { continue };
            let text = format!("dropped {dropped} events because {output} was blocked or failing");
            self.write(1240, &text, json!({"output": output, "dropped": dropped}));
        }
    }

    /// Waits, with a timeout, until both outputs have written their queued lines.
    pub(crate) fn flush(&self) {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        self.file.flush(deadline);
        if let Some(stderr) = &self.stderr {
            stderr.flush(deadline);
        }
    }

    /// The `events` object of `quorate status --json`.
    pub(crate) fn json(&self) -> Value {
        let of =
            |writer: &LineWriter| json!({"pending": writer.pending(), "dropped": writer.dropped()});
        json!({"file": of(&self.file), "stderr": self.stderr.as_ref().map(of)})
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
        if let Some(stderr) = &self.stderr {
            stderr.push(format!("{time:.3} node {} Q-{code} {told}\n", self.node));
        }
        let mut object = json!({
            "time": time.to_string(), "node": self.node.0, "code": format!("Q-{code}"), "text": told,
        });
        if !details.is_null() {
            object["details"] = details;
        }
        self.file.push(format!("{object}\n"));
    }
}

impl Drop for EventSink {
    fn drop(&mut self) {
        self.flush();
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
