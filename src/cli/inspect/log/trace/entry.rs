//! What the log and the nodes' counters say of one command, whatever its service.

use core::ops::ControlFlow;
use std::path::Path;

use serde_json::{Map, Value, json};
use zerocopy::FromBytes;

use quorate_admin::protocol::views::Verbatim;
use quorate_admin::telemetry::stages::{self, TIME_KEY, Trace};
use quorate_admin::terminal::complain;
use quorate_base::frame::expiry::Expiry;
use quorate_base::frame::identities::SessionCredential;
use quorate_base::frame::lineage::Stamp;
use quorate_base::frame::payload::{CommandPrefix, SessionOpen, TermStart, call_result};
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::types::{Position, Sequence, Timestamp};
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::log_reader::{LogReader, Target};
use quorate_io::memory::shared_page::SharedReader;
use quorate_journal::segment::reader::{Found, ReadFailure};
use quorate_journal::snapshot::snapshots;

use super::Args;
use super::event::Event;
use crate::log::counters::page;
use crate::log::decode::client_name;
use crate::log::find::arrive;
use crate::log::ignored::mark;
use crate::log::peer::{Peer, others};
use crate::log::select::{client_sequence_of, session_of};
use crate::log::walk::{Step, walk};

/// The command itself.
pub(super) struct Command {
    position: Position,
    end: Position,
    pub(super) header: FrameHeader,
    pub(super) prefix: CommandPrefix,
    /// An atomic batch has several.
    pub(super) parts: Vec<Vec<u8>>,
}

impl Command {
    /// The label of a command after the last commit position that the log records.
    pub(super) fn doubt(&self, reader: &LogReader) -> Option<Event> {
        let commit = reader.commit()?.position();
        let label = || Event::new("not known to be committed", json!({ "known_commit": commit.0 }));
        (commit < self.end).then(label)
    }
}

/// The command's session, term and place in the log.
pub(super) fn origin(reader: &mut LogReader, command: &Command) -> Result<Vec<Event>, ReadFailure> {
    let mut events = Vec::new();
    let session = command.prefix.session.get();
    if let Some(found) = entry(reader, Target::Sequence(Sequence(session)))?
        && let Ok((_, name)) = SessionOpen::read_from_prefix(found.payload)
        && found.header.kind() == Some(Kind::SessionOpen)
        && found.header.sequence().0 == session
    {
        let detail = json!({ "session": session, "name": client_name(name) });
        events.push(Event { what: "session opened", time: Some(found.header.timestamp()), detail });
    }
    let header = command.header;
    if let Some(found) = entry(reader, Target::Term(header.term()))?
        && let Ok((start, _)) = TermStart::read_from_prefix(found.payload)
        && found.header.kind() == Some(Kind::TermStart)
        && found.header.term() == header.term()
    {
        let detail = json!({ "term": header.term().0, "leader": start.leader.get() });
        events.push(Event { what: "term began", time: Some(found.header.timestamp()), detail });
    }
    let detail = json!({
        "sequence": header.sequence().0,
        "position": command.position.0,
        "client_sequence": command.prefix.client_sequence.get(),
        "chain": format!("{:08x}", header.chain().0),
    });
    events.push(Event { what: "appended", time: Some(header.timestamp()), detail });
    let mut ignored = reader.ignored_commands();
    if let Some(found) = entry(reader, Target::Position(command.position))?
        && let Some((key, earlier)) = mark(&mut ignored, &found)
    {
        let what = if key == "repeat_of" { "repeat" } else { "ignored" };
        events.push(Event { what, time: None, detail: json!({ key: earlier }) });
    }
    Ok(events)
}

/// What became of the entry: its acknowledgement, its commit, and its sampled stages.
pub(super) fn replication(
    args: &Args,
    path: &Path,
    reader: &mut LogReader,
    command: &Command,
) -> Result<Vec<Event>, ReadFailure> {
    entry(reader, Target::Position(command.position))?;
    let mut events = afterwards(reader, command);
    // A run is stored, committed and compared as a whole.
    reader.keep_all_runs_packed();
    let frame = entry(reader, Target::Position(command.position))?.and_then(|found| of(&found));
    let frame = frame.as_ref().unwrap_or(command);
    events.extend(facts(path, reader, frame));
    let header = &command.header;
    events.push(match reader.shared() {
        Some(page) => stages(&[], Some(&of_page(page, header))),
        None => Event { detail: json!({ "recorded": "nothing" }), ..stages(&[], None) },
    });
    // The directory of a whole cluster has no counters.
    for path in args.recorders.also.iter().filter(|path| !path.join("node-0").is_dir()) {
        let page = page(path).map_err(|trouble| complain(&trouble.text)).ok();
        let whose = ("directory", json!(path.display().to_string()));
        events.push(stages(&[whose], page.map(|page| of_page(&page, header)).as_ref()));
    }
    if args.nodes {
        events.extend(elsewhere(path, command, frame));
    }
    Ok(events)
}

pub(super) fn by_sequence(
    reader: &mut LogReader,
    sequence: u64,
) -> Result<Option<Command>, ReadFailure> {
    let found = entry(reader, Target::Sequence(Sequence(sequence)))?;
    Ok(found.filter(|found| found.header.sequence().0 == sequence).and_then(|found| of(&found)))
}

/// The stamp that the messages of this log's entry have.
pub(super) fn stamp(reader: &mut LogReader, sequence: Sequence) -> Option<Stamp> {
    let header = entry(reader, Target::Sequence(sequence)).ok()??.header;
    (header.sequence() == sequence).then(|| Stamp { sequence, time: header.timestamp() })
}

/// Whether the entry is a command, a timer or the result of a call.
pub(super) fn is_for_service(reader: &mut LogReader, sequence: Sequence) -> bool {
    let Ok(Some(found)) = entry(reader, Target::Sequence(sequence)) else { return false };
    found.header.sequence() == sequence
        && match found.header.kind() {
            Some(Kind::EventCursor) => call_result(found.payload).is_some(),
            kind => matches!(kind, Some(Kind::Command | Kind::CommandBatch | Kind::Timer)),
        }
}

/// The name of a session's client and whether it is an identity, if the log still has the session's start.
pub(crate) fn client(reader: &mut LogReader, session: u64) -> Option<(String, bool)> {
    let found = entry(reader, Target::Sequence(Sequence(session))).ok()??;
    let (_, name) = SessionOpen::read_from_prefix(found.payload).ok()?;
    let is_start =
        found.header.kind() == Some(Kind::SessionOpen) && found.header.sequence().0 == session;
    is_start.then(|| (client_name(name), SessionCredential::read(name).is_some()))
}

pub(super) fn by_session(
    reader: &mut LogReader,
    session: u64,
    number: u64,
) -> Result<Option<Command>, ReadFailure> {
    if !ends(reader.go_to(Target::Sequence(Sequence(session))))?.unwrap_or(false) {
        return Ok(None);
    }
    while let Some(found) = ends(reader.next_frame())?.flatten() {
        if client_sequence_of(&found) == Some(number) && session_of(&found) == Some(session) {
            return Ok(of(&found));
        }
    }
    Ok(None)
}

fn of(found: &Found<'_>) -> Option<Command> {
    let is_command = matches!(found.header.kind(), Some(Kind::Command | Kind::CommandBatch));
    let (prefix, _) = CommandPrefix::read_from_prefix(found.payload).ok().filter(|_| is_command)?;
    let (position, header) = (found.position, found.header);
    let parts = found.commands().map(<[u8]>::to_vec).collect();
    Some(Command { position, end: position.plus(header.span()), header, prefix, parts })
}

/// Maps an error that may just be the end of the log to `None`.
fn ends<T>(result: Result<T, ReadFailure>) -> Result<Option<T>, ReadFailure> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(trouble) if trouble.may_be_end() => Ok(None),
        Err(trouble) => Err(trouble),
    }
}

fn entry(reader: &mut LogReader, target: Target) -> Result<Option<Found<'_>>, ReadFailure> {
    if !ends(arrive(reader, target))?.unwrap_or(false) {
        return Ok(None);
    }
    Ok(ends(reader.next_frame())?.flatten())
}

/// The later events of the command's session, until it acknowledges the reply or closes.
fn afterwards(reader: &mut LogReader, command: &Command) -> Vec<Event> {
    let session = command.prefix.session.get();
    let number = command.prefix.client_sequence.get();
    let mut events = Vec::new();
    // A walk fails only if its visitor does, and this one never fails.
    let _ = walk(reader, |step| {
        let Step::Frame(_, found, _) = step else { return Ok(ControlFlow::Continue(())) };
        if session_of(&found) != Some(session) {
            return Ok(ControlFlow::Continue(()));
        }
        let time = found.header.timestamp();
        let detail = json!({
            "sequence": found.header.sequence().0,
            "after_ns": time.0.saturating_sub(command.header.timestamp().0),
        });
        if found.header.kind() == Some(Kind::SessionClose) {
            events.push(Event { what: "session closed", time: Some(time), detail });
            return Ok(ControlFlow::Break(()));
        }
        if Expiry::in_frame(&found.header, found.payload).is_some() {
            return Ok(ControlFlow::Continue(()));
        }
        if found.header.kind() == Some(Kind::GroupSetting) {
            events.push(Event { what: "session taken over", time: Some(time), detail });
            return Ok(ControlFlow::Continue(()));
        }
        if client_sequence_of(&found) == Some(number) {
            events.push(Event { what: "repeated", time: Some(time), detail });
            return Ok(ControlFlow::Continue(()));
        }
        let has_reply = CommandPrefix::read_from_prefix(found.payload)
            .is_ok_and(|(prefix, _)| prefix.received_through.get() >= number);
        if has_reply {
            // The log says that the reply had arrived by this entry, but not when it did.
            let detail = json!({ "sequence": found.header.sequence().0, "after_ns": null });
            events.push(Event { what: "reply received", time: None, detail });
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    });
    events
}

/// Whether the command is committed, durable and covered by a snapshot on this node.
fn facts(path: &Path, reader: &LogReader, command: &Command) -> Vec<Event> {
    let mut events: Vec<_> = command.doubt(reader).into_iter().collect();
    let mut fact = |what, yes: bool, detail| {
        if yes {
            events.push(Event { what, time: None, detail });
        }
    };
    if let Some(commit) = reader.commit() {
        let here = commit.position() >= command.end;
        fact("committed", here, json!({ "known_commit": commit.position().0 }));
    }
    if let Some(seal) = reader.seal() {
        let certain = seal.certain.position;
        fact("durable here", certain >= command.end, json!({ "certain": certain.0 }));
    }
    let disk = BesideDisk::new(path);
    let above = snapshots(&disk).unwrap_or_default();
    if let Some(first) = above.into_iter().find(|&at| at >= command.end) {
        fact("in a snapshot", true, json!({ "snapshot_position": first.0 }));
    }
    events
}

/// Asks each other member whether it has committed the command, and for its stage latencies.
fn elsewhere(path: &Path, command: &Command, frame: &Command) -> Vec<Event> {
    let others = match others(path) {
        Ok(others) => others,
        Err(error) => {
            complain(&error);
            return Vec::new();
        }
    };
    let events = |peer: Peer| {
        let whose = ("node", json!(peer.node));
        let what = match peer.has(frame.position, &frame.header) {
            Ok(true) => "committed there, too",
            Ok(false) => "not committed there",
            Err(_) => "no answer from there",
        };
        let has = Event { what, time: None, detail: json!({ "node": peer.node }) };
        let trace = peer.stages(&command.header).map_err(|error| complain(&error)).ok();
        [has, stages(&[whose], trace.as_ref())]
    };
    others.into_iter().flat_map(events).collect()
}

/// The command's stage latencies in a node's counters page.
fn of_page(page: &SharedReader, command: &FrameHeader) -> Verbatim<Trace> {
    stages::trace(page.layout(), &page.values(), command.sequence(), command.chain()).into()
}

/// Turns stage latencies into an event. `whose` names the node or directory, and is empty for the
/// local node. `trace` is `None` if they could not be read.
fn stages(whose: &[(&str, Value)], trace: Option<&Verbatim<Trace>>) -> Event {
    let (what, received_ns) = match (trace.map(|trace| &**trace), whose) {
        (Some(Trace::Recorded { received_ns, .. }), []) => ("stages here", *received_ns),
        (Some(Trace::Recorded { received_ns, .. }), _) => ("stages there", *received_ns),
        (_, []) => ("no stages here", None),
        (_, _) => ("no stages there", None),
    };
    let mut detail: Map<_, _> =
        whose.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
    if let Value::Object(keys) = json!(trace) {
        detail.extend(keys.into_iter().filter(|(key, _)| key != TIME_KEY));
    }
    Event { what, time: received_ns.map(Timestamp), detail: detail.into() }
}
