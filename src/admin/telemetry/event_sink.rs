//! A node's events, and the sink that publishes them to stderr, `events.jsonl`, the embedding program and `tracing`.
//!
//! Every output has a bounded queue, so a stalled output loses events and never blocks the node.

use std::fmt::Display;
use std::io;
use std::path::Path;
use std::time::{Instant, SystemTime};

use crossbeam_channel::{Sender, TrySendError};
use serde_json::{Map, Value};

use super::event_file::EventFile;
use super::event_queue::EventQueue;
pub use super::node_event::NodeEvent;
use crate::terminal::{journal_prefix, stderr_writer};
use quorate_base::link::Shared;
use quorate_base::text::escape;
use quorate_base::types::{NodeId, Position, Sequence};
use quorate_control::event::Event;
pub use quorate_control::event::code::{EventCode, EventInfo, Severity};
pub use quorate_control::event::fields::loss_json;
use quorate_control::repair::RepairEvent;
use quorate_io::disk::host_files;
use quorate_journal::sync::loss::Uncounted;
use quorate_sdk::config::Settings;
use quorate_sdk::line_writer::{FLUSH_TIMEOUT, LineWriter};

/// The event file in a data directory.
pub const EVENTS_NAME: &str = host_files::EVENTS_NAME;
/// The previous event file, after the node has rotated it.
pub const EVENTS_ASIDE_NAME: &str = host_files::EVENTS_ASIDE_NAME;

/// What a node has done with an admin command.
#[derive(Clone, Copy)]
pub enum AuditOutcome<'a> {
    Accepted,
    Forwarded,
    Refused(&'a dyn Display),
}

/// Where a starting node sends its events, in addition to the event file.
#[derive(Debug)]
pub struct Outputs {
    /// Nothing is written to stderr.
    pub quiet: bool,
    /// Nothing is written to the event file.
    pub dry_run: bool,
    pub queue: EventQueue,
}

impl Outputs {
    pub fn open(&self, settings: &Settings) -> io::Result<EventSink> {
        let node = settings.node.id;
        let mut sink = if self.dry_run {
            EventSink::with_file(
                LineWriter::spawn("quorate-events", |_| Ok(()))?,
                node,
                self.quiet,
            )?
        } else {
            EventSink::open(&settings.node.data_dir, node, self.quiet)?
        };
        sink.queue = Some(self.queue.clone());
        Ok(sink)
    }
}

/// Publishes the events of one node. Dropping it waits up to two seconds for queued lines to be written.
#[doc(hidden)]
#[derive(Debug)]
pub struct EventSink {
    node: NodeId,
    /// `None` if the node is quiet.
    stderr: Option<LineWriter>,
    file: LineWriter,
    /// `None` without the feature `tracing`.
    tracing: Option<LineWriter<NodeEvent>>,
    queue: Option<EventQueue>,
    listener: Option<Sender<Event>>,
    counters: Option<Shared>,
}

impl EventSink {
    /// Appends to the event file in `data_dir` and, unless `quiet`, to stderr.
    ///
    /// # Errors
    /// The file cannot be opened, or a writer thread cannot be started.
    pub fn open(data_dir: &Path, node: NodeId, quiet: bool) -> io::Result<Self> {
        let mut file = EventFile::open(data_dir)?;
        let file = LineWriter::spawn("quorate-events", move |line| file.append(line))?;
        Self::with_file(file, node, quiet)
    }

    fn with_file(file: LineWriter, node: NodeId, quiet: bool) -> io::Result<Self> {
        let stderr = (!quiet).then(stderr_writer).transpose()?;
        #[cfg(feature = "tracing")]
        let tracing = Some(LineWriter::spawn_for("quorate-tracing", None, |event: &NodeEvent| {
            event.trace();
            Ok(())
        })?);
        #[cfg(not(feature = "tracing"))]
        let tracing = None;
        Ok(Self { node, stderr, file, tracing, queue: None, listener: None, counters: None })
    }

    /// Another handle to the same outputs, for another thread.
    pub fn duplicate(&self) -> Self {
        Self {
            node: self.node,
            stderr: self.stderr.clone(),
            file: self.file.clone(),
            tracing: self.tracing.clone(),
            queue: self.queue.clone(),
            listener: None,
            counters: self.counters.clone(),
        }
    }

    /// Also counts events by code on the node's page of counters.
    pub fn count_in(&mut self, shared: Shared) {
        self.counters = Some(shared);
    }

    /// Also sends the events passed to [`EventSink::event`] to `listener`, unless it is full.
    pub fn listen(&mut self, listener: Sender<Event>) {
        self.listener = Some(listener);
    }

    /// Publishes an event. `fields` is a JSON object with the values in `text`. Without a `severity`,
    /// the event has the catalogue's.
    pub(super) fn publish(
        &mut self,
        severity: Option<Severity>,
        code: EventCode,
        text: String,
        fields: Value,
    ) {
        let severity = severity.or_else(|| Some(code.info()?.severity)).unwrap_or(Severity::Info);
        let fields = if let Value::Object(fields) = fields { fields } else { Map::new() };
        let (time, node) = (SystemTime::now(), self.node);
        let event = NodeEvent { time, node, code, severity, text, fields };
        if let Some(shared) = &self.counters {
            let ns = u64::try_from(event.timestamp().as_nanosecond()).unwrap_or(0);
            shared.words().count_event(code.number(), ns, &event.text);
        }
        if let Some(stderr) = &self.stderr {
            stderr.push(format!("{}{event}\n", journal_prefix(severity)));
        }
        self.file.push(format!("{}\n", escape::json(&event.to_json().to_string())));
        if let Some(tracing) = &self.tracing {
            tracing.push(event.clone());
        }
        if let Some(queue) = &self.queue {
            queue.push(event);
        }
    }

    /// Publishes an event of the election, catch-up or disk state machine.
    pub fn event(&mut self, event: &Event) {
        self.event_with_leader(event, None);
    }

    /// As [`EventSink::event`], with the additional field `leader`.
    pub fn event_with_leader(&mut self, event: &Event, leader: Option<NodeId>) {
        let mut fields = event.fields();
        if let Some(leader) = leader {
            fields["leader"] = leader.0.into();
        }
        self.publish_event(event, event.text().to_string(), fields);
    }

    /// As [`EventSink::event`], for a count of lost entries that may be incomplete.
    pub fn loss(&mut self, event: &Event, uncounted: Option<Uncounted>) {
        let Some(uncounted) = uncounted else { return self.event(event) };
        let mut fields = event.fields();
        fields["incomplete"] = true.into();
        self.publish_event(event, format!("{}; {uncounted}", event.text()), fields);
    }

    fn publish_event(&mut self, event: &Event, text: String, fields: Value) {
        let severity = matches!(event, Event::PossiblyCommitted { .. }).then_some(Severity::Error);
        self.publish(severity, event.event_code(), text, fields);
        if let Some(listener) = &self.listener
            && let Err(TrySendError::Disconnected(_)) = listener.try_send(event.clone())
        {
            self.listener = None;
        }
    }

    /// Publishes an event of the repair state machine.
    pub fn repair(&mut self, event: &RepairEvent) {
        self.publish(None, event.event_code(), event.to_string(), event.fields());
    }

    /// Publishes the audit record of an admin command and its answer, as the admin socket sends it.
    pub fn order(&mut self, who: &str, order: &str, answer: &Value) {
        let refusal = answer["error"].as_str();
        let outcome = match &refusal {
            Some(why) => AuditOutcome::Refused(why),
            None if answer["relayed"].is_u64() => AuditOutcome::Forwarded,
            None => AuditOutcome::Accepted,
        };
        self.audit(who, order, outcome, "");
    }

    /// Publishes the audit record of an admin command. `note` ends its text, and is in no field.
    pub fn audit(&mut self, who: &str, order: &str, outcome: AuditOutcome<'_>, note: &str) {
        // Programs read `outcome`, so its values are fixed.
        let (outcome, result) = match outcome {
            AuditOutcome::Refused(why) => (format!("refused: {why}"), None),
            AuditOutcome::Forwarded => {
                ("passed on to the leader".to_owned(), Some("forwarded to the leader"))
            }
            AuditOutcome::Accepted => ("taken".to_owned(), Some("accepted")),
        };
        let result = format!("{}{note}", result.unwrap_or(&outcome));
        self.admin_command(who, order, &outcome, &result);
    }

    /// Publishes that the whole group stops after this entry.
    pub fn group_stops(&mut self, position: Position, sequence: Sequence) {
        self.group_stopped(position, sequence);
    }

    /// Publishes an event of the calling program, without fields.
    pub fn line(&mut self, code: u16, text: &str) {
        let code = EventCode::new(code);
        let text = text.strip_prefix(&format!("{code} ")).unwrap_or(text);
        self.publish(None, code, text.to_owned(), Value::Null);
    }

    /// Reports the events that an output has dropped, once that output works again.
    #[inline]
    pub fn report_dropped(&mut self) {
        for (output, dropped) in [
            ("stderr", self.stderr.as_ref().and_then(LineWriter::take_dropped)),
            (EVENTS_NAME, self.file.take_dropped()),
            ("tracing", self.tracing.as_ref().and_then(LineWriter::take_dropped)),
            ("node_events", self.queue.as_ref().and_then(EventQueue::take_dropped)),
        ] {
            let Some(dropped) = dropped else { continue };
            self.events_dropped(output, dropped);
        }
    }

    /// Waits, with a timeout, until the writer threads have written their queued events.
    pub fn flush(&self) {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        self.file.flush(deadline);
        if let Some(stderr) = &self.stderr {
            stderr.flush(deadline);
        }
        if let Some(tracing) = &self.tracing {
            tracing.flush(deadline);
        }
    }

    /// The writers of the event file and of stderr, for their queue statistics.
    pub fn writers(&self) -> (&LineWriter, Option<&LineWriter>) {
        (&self.file, self.stderr.as_ref())
    }
}

impl Drop for EventSink {
    fn drop(&mut self) {
        self.flush();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn full_queue_drops_events_and_reports_the_count_once_it_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let mut sink = EventSink::open(directory.path(), NodeId(2), true).unwrap();
        let (queue, events) = EventQueue::new();
        sink.queue = Some(queue);
        let capacity = events.capacity().unwrap();
        for number in 0..capacity + 7 {
            sink.output_purged(number as u64);
        }
        sink.report_dropped();
        let numbers: Vec<_> =
            events.try_iter().map(|event| event.fields["segments"].clone()).collect();
        assert_eq!(numbers, (0..capacity).collect::<Vec<_>>());
        sink.report_dropped();
        sink.report_dropped();
        let reports: Vec<_> =
            events.try_iter().map(|event| (event.code, event.fields.into())).collect();
        let fields = json!({"output": "node_events", "dropped": 7});
        assert_eq!(reports, [(EventCode::EVENTS_DROPPED, fields)]);
    }

    #[test]
    fn acknowledged_loss_is_an_error_and_a_torn_write_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let mut sink = EventSink::open(directory.path(), NodeId(2), true).unwrap();
        sink.line(1104, "Q-1104 torn");
        sink.event(&Event::PossiblyCommitted { bytes: 96 });
        drop(sink);
        let lines = std::fs::read_to_string(directory.path().join(EVENTS_NAME)).unwrap();
        let lines: Vec<Value> =
            lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let time = &lines[0]["time"];
        let torn =
            json!({"time": time, "node": 2, "code": "Q-1104", "text": "torn", "severity": "info"});
        assert_eq!(lines[0].to_string(), torn.to_string());
        assert_eq!((&lines[1]["code"], &lines[1]["severity"]), (&json!("Q-1104"), &json!("error")));
        assert_eq!(lines[1]["details"], json!({"promised_bytes": 96}));
    }
}
