//! `quorate-log trace`: follows one command from its session to its reply.

use core::ops::ControlFlow;
use std::io::{self, Write};
use std::path::PathBuf;

use serde_json::{Map, Value, json};
use zerocopy::FromBytes;

use quorate::cli::failure::{Failure, Outcome};
use quorate::error::EXIT_DONE;
use quorate::frame::payload::{CommandPrefix, SessionOpen, TermStart};
use quorate::frame::{FrameHeader, Kind};
use quorate::io::disk::read_only::BesideDisk;
use quorate::io::log_reader::{LogReader, Target};
use quorate::io::memory::shared_page::SharedReader;
use quorate::journal::segment::reader::{Found, ReadFailure};
use quorate::journal::snapshot::snapshots;
use quorate::runtime::admin::protocol::views::Verbatim;
use quorate::runtime::stages::{self, TIME_KEY, Trace};
use quorate::runtime::terminal::complain;
use quorate::types::{Position, Sequence, Timestamp};

use crate::args::Source;
use crate::counters::page;
use crate::find::arrive;
use crate::get::{gone, wanted};
use crate::ignored::mark;
use crate::peer::{Peer, others};
use crate::render::{json_line, pair, table, time_text};
use crate::select::session_of;
use crate::walk::{Step, walk};

/// Trace one command from its session to its reply
///
/// Shows the command's session, term, position and commit status. Times are the leader's timestamps. The time at which the
/// reply arrived comes from the client's next command. Exits with 1 if the command is not in the log.
///
/// Nodes also record per-stage latencies for one entry in 64 (`node.stages_every`) and keep the newest 1,024 samples. Each
/// `stages` row gives the time at which a node received the entry, and the nanoseconds until it was appended, sent, durable,
/// acknowledged, stored by a quorum, applied and replied to. Each row uses that node's clock.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log trace cluster/node-0 5
  quorate-log trace cluster/node-0 64 --also cluster/node-1
  quorate-log trace cluster/node-0 --session 2 --client-sequence 3 --json")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// Sequence number of the command's entry
    #[arg(value_parser = wanted, required_unless_present = "session", conflicts_with = "session")]
    sequence: Option<u64>,
    /// Find the command by its session id, with --client-sequence
    #[arg(long, value_name = "ID", requires = "client_sequence")]
    session: Option<u64>,
    /// The client's sequence number of the command
    #[arg(long, value_name = "NUMBER", requires = "session")]
    client_sequence: Option<u64>,
    /// Also query the other members; the node at PATH must be running
    #[arg(long)]
    nodes: bool,
    /// Also show the stages from this data directory, whose node may be stopped; can be repeated
    #[arg(long, value_name = "DIR")]
    also: Vec<PathBuf>,
}

/// One step in the life of the traced command.
struct Event {
    what: &'static str,
    /// The cluster time, or `None` for a fact that has no time.
    time: Option<Timestamp>,
    detail: Value,
}

/// The command itself.
struct Command {
    position: Position,
    end: Position,
    header: FrameHeader,
    prefix: CommandPrefix,
}

pub(crate) fn run(args: &Args) -> Outcome {
    args.source.read(|out, reader| {
        let events = trace(args, reader).map_err(|trouble| gone(reader, &trouble))?;
        let events = events.ok_or_else(|| Failure::finding("no such command in this log"))?;
        print(out, args.source.json, &events)
    })
}

fn trace(args: &Args, reader: &mut LogReader) -> Result<Option<Vec<Event>>, ReadFailure> {
    let Some(command) = command(args, reader)? else { return Ok(None) };
    let behind = reader.before();
    let mut events = Vec::new();
    let session = command.prefix.session.get();
    if let Some(found) = entry(reader, Target::Sequence(Sequence(session)))?
        && let Ok((_, name)) = SessionOpen::read_from_prefix(found.payload)
        && found.header.kind() == Some(Kind::SessionOpen)
    {
        let detail = json!({ "session": session, "name": crate::decode::client_name(name) });
        events.push(Event { what: "session opened", time: Some(found.header.timestamp()), detail });
    }
    let header = command.header;
    if let Some(found) = entry(reader, Target::Term(header.term()))?
        && let Ok((start, _)) = TermStart::read_from_prefix(found.payload)
        && found.header.kind() == Some(Kind::TermStart)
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
    reader.restart(behind);
    events.extend(afterwards(reader, &command));
    // A run is stored, committed and compared as a whole.
    reader.keep_all_runs_packed();
    let frame = entry(reader, Target::Position(command.position))?.and_then(|found| of(&found));
    let frame = frame.as_ref().unwrap_or(&command);
    events.extend(facts(args, reader, frame));
    let header = &command.header;
    events.push(match reader.shared() {
        Some(page) => stages(&[], Some(&of_page(page, header))),
        None => Event { detail: json!({ "recorded": "nothing" }), ..stages(&[], None) },
    });
    for path in &args.also {
        let page = page(path).map_err(|trouble| complain(&trouble.text)).ok();
        let whose = ("directory", json!(path.display().to_string()));
        events.push(stages(&[whose], page.map(|page| of_page(&page, header)).as_ref()));
    }
    if args.nodes {
        events.extend(elsewhere(args, &command, frame));
    }
    Ok(Some(events))
}

/// Finds the command, and leaves the reader just after it.
fn command(args: &Args, reader: &mut LogReader) -> Result<Option<Command>, ReadFailure> {
    let Some((session, number)) = args.session.zip(args.client_sequence) else {
        let target = Target::Sequence(Sequence(args.sequence.unwrap_or(0)));
        let found = entry(reader, target)?;
        return Ok(found
            .filter(|found| Some(found.header.sequence().0) == args.sequence)
            .and_then(|found| of(&found)));
    };
    if !ends(reader.go_to(Target::Sequence(Sequence(session))))?.unwrap_or(false) {
        return Ok(None);
    }
    while let Some(found) = ends(reader.next_frame())?.flatten() {
        let command = of(&found).filter(|command| command.prefix.session.get() == session);
        if command.as_ref().is_some_and(|c| c.prefix.client_sequence.get() == number) {
            return Ok(command);
        }
    }
    Ok(None)
}

fn of(found: &Found<'_>) -> Option<Command> {
    let is_command = matches!(found.header.kind(), Some(Kind::Command | Kind::CommandBatch));
    let (prefix, _) = CommandPrefix::read_from_prefix(found.payload).ok().filter(|_| is_command)?;
    let (position, header) = (found.position, found.header);
    Some(Command { position, end: position.plus(header.span()), header, prefix })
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
        if found.header.kind() == Some(Kind::GroupSetting) {
            events.push(Event { what: "session taken over", time: Some(time), detail });
            return Ok(ControlFlow::Continue(()));
        }
        if of(&found).is_some_and(|later| later.prefix.client_sequence.get() == number) {
            events.push(Event { what: "repeated", time: Some(time), detail });
            return Ok(ControlFlow::Continue(()));
        }
        let has_reply = CommandPrefix::read_from_prefix(found.payload)
            .is_ok_and(|(prefix, _)| prefix.received_through.get() >= number);
        if has_reply {
            events.push(Event { what: "reply received", time: Some(time), detail });
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    });
    events
}

/// Whether the command is committed, durable and covered by a snapshot on this node.
fn facts(args: &Args, reader: &LogReader, command: &Command) -> Vec<Event> {
    let mut events = Vec::new();
    let mut fact = |what, yes: bool, detail| {
        if yes {
            events.push(Event { what, time: None, detail });
        }
    };
    if let Some(commit) = reader.commit() {
        let here = commit.position() >= command.end;
        fact("committed", here, json!({ "known_commit": commit.position().0 }));
        fact("not known to be committed", !here, json!({ "known_commit": commit.position().0 }));
    }
    if let Some(seal) = reader.seal() {
        let certain = seal.certain.position;
        fact("durable here", certain >= command.end, json!({ "certain": certain.0 }));
    }
    let disk = BesideDisk::new(args.source.path());
    let above = snapshots(&disk).unwrap_or_default();
    if let Some(first) = above.into_iter().find(|&at| at >= command.end) {
        fact("in a snapshot", true, json!({ "snapshot_position": first.0 }));
    }
    events
}

/// Asks each other member whether it has committed the command, and for its stage latencies.
fn elsewhere(args: &Args, command: &Command, frame: &Command) -> Vec<Event> {
    let others = match others(args.source.path()) {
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

fn print(out: &mut dyn Write, json: bool, events: &[Event]) -> io::Result<u8> {
    let mut rows = vec![["EVENT", "TIME", "DETAIL"].map(str::to_owned).to_vec()];
    for Event { what, time, detail } in events {
        if json {
            let mut object = json!({ "event": what, "time": time.map(time_text) });
            for (key, value) in detail.as_object().into_iter().flatten() {
                object[key] = value.clone();
            }
            json_line(out, &object)?;
            continue;
        }
        let detail = detail.as_object().into_iter().flatten().map(|(key, value)| pair(key, value));
        let detail = detail.collect::<Vec<_>>().join(" ");
        rows.push(vec![(*what).to_owned(), time.map_or("-".to_owned(), time_text), detail]);
    }
    if !json {
        table(out, &rows, &["EVENT", "TIME", "DETAIL"])?;
    }
    Ok(EXIT_DONE)
}
