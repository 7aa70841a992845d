//! `quorate replay`: rebuilds the state of the program's service at any entry.

pub mod build_check;
pub(crate) mod dump;
pub(crate) mod log_end;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS};
use quorate_base::text::escape;
use quorate_base::types::{Position, Sequence};
use quorate_io::disk::archive::history_of;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::log_reader::{LogReader, ReadOptions, Tiers};
use quorate_io::process::background;
use quorate_io::process::panic_shield::{self, Panic, Shield};
use quorate_journal::segment::files::first_segment;
use quorate_journal::snapshot::Stamp;
use quorate_machine::service::{MessageKind, Rejection, Reply, Service};
use quorate_machine::session::State;
use quorate_replica::{Place, ReplayLog};
use quorate_runtime::erased::AnyService;
use quorate_runtime::node::check_service;
use quorate_runtime::state_limits;
use quorate_sdk::config::Settings;

use self::dump::Dump;
use super::client::send::reply_json;
use super::codec::Codec;
use crate::failure::{Failure, Outcome};
use crate::flags::ConfigFlags;
use crate::program::Program;

/// The largest answer to a query. No session has to carry it.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Rebuild the service's state at any entry, and print its hash, reports or collections
///
/// Reads the committed log on this node's disk, starting from the newest snapshot at or before the entry. The node may be
/// running or stopped, and no file is changed. Exits with 1 if the log does not hold the entry or a query is rejected, and
/// with 3 if a query panics, or the replay fails or contradicts the hashes that the node recorded.
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Stop after this entry [default: the last committed entry]
    #[arg(long, value_name = "SEQUENCE")]
    to: Option<u64>,
    /// Ignore the snapshots, and replay from the first entry
    #[arg(long)]
    from_start: bool,
    /// Query the rebuilt state (repeatable)
    ///
    /// A query may take any time, and its answer up to 64 MiB. The program then runs at the lowest priority, so that it
    /// delays no node.
    #[arg(long, value_name = "QUERY")]
    query: Vec<String>,
    /// Print a collection of a typed service as JSON lines (repeatable)
    ///
    /// Without a name, lists the collections and exits with 2. The program runs at the lowest priority. It prints the
    /// entry, and the position from which a subscriber continues, on stderr.
    #[arg(long, value_name = "COLLECTION", num_args = 0..=1, default_missing_value = "")]
    #[arg(conflicts_with_all = ["query", "json"])]
    dump: Vec<String>,
    /// After a complete dump, write its entry and the positions of the streams to this file, as JSON
    #[arg(long, value_name = "FILE", requires = "dump")]
    position_file: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// How often a replay is tried on a log that is being trimmed.
const ATTEMPTS_MAX: u32 = 5;

struct Rebuilt {
    state: State<AnyService>,
    snapshot: Option<Stamp>,
    reached: Place,
}

/// The rebuilt state, and what it answered.
struct Report {
    sequence: Sequence,
    position: Position,
    state_hash: u64,
    from_snapshot: Option<Sequence>,
    answers: Vec<Answer>,
}

enum Answer {
    Answered(Vec<u8>),
    Rejected(Rejection, Vec<u8>),
    Panicked(Panic),
}

pub fn run(args: &Args, program: &dyn Program) -> Outcome {
    let position_file = args.position_file.as_deref().map(Dump::open_position_file).transpose()?;
    let settings = super::backup::copy_settings::load(&args.config)?;
    super::node::local_node::require_files(&settings)?;
    let (group, directory) = (&settings.group, &settings.node.data_dir);
    let directory =
        &history_of(directory, group.id).map_err(|error| Failure::file(directory, error))?;
    let codec = program.codec(group);
    let queries = parse_queries(args, codec)?;
    let prepare = || Dump::prepare(codec, &args.dump, position_file);
    let dump = (!args.dump.is_empty()).then(prepare).transpose()?;
    if (dump.is_some() || !queries.is_empty())
        && let Err(refused) = background::stand_back(background::Work::Guest)
    {
        complain(&format_args!("warning: {refused}"));
    }
    let disk = BesideDisk::new(directory);
    check_service(&disk, &settings, codec.name()).map_err(Failure::failed)?;
    let mut attempts = 0;
    let Rebuilt { mut state, snapshot, reached } = loop {
        let start = first_segment(&disk).ok();
        let rebuilt = rebuild(args, &settings, directory, program);
        attempts += 1;
        // A running node or edge may have trimmed the log meanwhile. It then has a newer snapshot.
        if rebuilt.is_ok() || attempts == ATTEMPTS_MAX || first_segment(&disk).ok() == start {
            break rebuilt?;
        }
    };
    if let Some(dump) = dump {
        return dump.print(&state);
    }

    let report = Report {
        answers: answer(&mut state, &queries).map_err(Failure::host("starting a thread"))?,
        sequence: state.sequence(),
        position: reached.before.position,
        state_hash: state.state_hash(),
        from_snapshot: snapshot.map(|stamp| stamp.before.sequence),
    };
    Ok(with_stdout(|out| print(out, args, codec, &report)))
}

fn rebuild(
    args: &Args,
    settings: &Settings,
    directory: &Path,
    program: &dyn Program,
) -> Result<Rebuilt, Failure> {
    let group = &settings.group;
    let disk = BesideDisk::new(directory);
    let end = end_position(directory, args.to)?;
    if args.to.is_none() {
        log_end::check(directory, end)?;
        // An edge's copy that awaits its first snapshot would pass for an empty log.
        if first_segment(&disk).is_ok_and(|first| first > Some(end)) {
            return Err(Failure::file(
                directory,
                "the log lacks its start, and has no committed entry yet",
            ));
        }
    }

    let mut state = State::new(program.service(group), state_limits(settings));
    let log = ReplayLog { disk: &disk, group: group.id, segment_bytes: group.segment_bytes };
    match log.check_against_records(&mut state) {
        Ok(0) => {}
        Ok(corrupt) => complain(&format_args!("ignoring {corrupt} corrupt replay hashes")),
        Err(error) => complain(&format_args!("cannot read the replay hashes: {error}")),
    }
    let (snapshot, refused) =
        if args.from_start { (None, Vec::new()) } else { log.restore(end, &mut state) };
    for (position, error) in refused {
        complain(&format_args!("cannot use the snapshot at position {position}: {error}"));
    }
    let from = snapshot.as_ref().map_or_else(|| Place::genesis(group.id), Place::of);
    // A record beyond `end` can skip an entry before it. Damage on the way to `end` is reported below.
    let _ = log.find_skipped(from, end_position(directory, None)?, state.skipped_mut());
    let reached = log.apply(from, end, u64::MAX, &mut state).map_err(|failure| {
        Failure::file(directory, format_args!("cannot replay the log: {failure}"))
    })?;
    Ok(Rebuilt { state, snapshot, reached })
}

/// Runs each query, even if an earlier one has panicked.
fn answer<S: Service>(state: &mut State<S>, queries: &[Vec<u8>]) -> io::Result<Vec<Answer>> {
    panic_shield::install_hook();
    let (mut shield, mut buffer) = (Shield::new()?, vec![0; ANSWER_BYTES_MAX]);
    let answers = queries.iter().map(|query| {
        let mut answer = Answer::Answered(Vec::new());
        // The shield may use another thread, and a state can be sent but not shared.
        let (state, buffer, place) = (&mut *state, &mut buffer[..], &mut answer);
        let ended = shield.run(&mut move || {
            let mut reply = Reply::new(buffer);
            *place = match state.query(query, &mut reply) {
                Ok(()) => Answer::Answered(reply.written().to_vec()),
                Err(why) => {
                    Answer::Rejected(why, reply.written()[..reply.rejection_bytes()].to_vec())
                }
            };
        });
        ended.map_or_else(Answer::Panicked, |()| answer)
    });
    Ok(answers.collect())
}

fn parse_queries(args: &Args, codec: Codec) -> Result<Vec<Vec<u8>>, Failure> {
    let parse = |line: &String| {
        codec
            .parse(MessageKind::Query, line.as_bytes())
            .map_err(|why| Failure::usage(format_args!("--query {}: {why}", escape::quoted(line))))
    };
    args.query.iter().map(parse).collect()
}

/// The position after entry `to`, or the end of the log that is committed and on disk.
pub(crate) fn end_position(directory: &Path, to: Option<u64>) -> Result<Position, Failure> {
    let options = ReadOptions { tiers: Tiers::Durable, ..ReadOptions::default() };
    let mut reader = LogReader::open(directory, options).map_err(Failure::failed)?;
    let Some(to) = to else { return Ok(reader.limit()) };
    if to == 0 {
        return Ok(Position(0));
    }
    let first = reader.before().sequence.0 + 1;
    if to < first {
        return Err(Failure::refused(format_args!(
            "retention has deleted entry {to}; the log starts at entry {first}"
        )));
    }
    let unreadable = |failure| Failure::file(directory, failure);
    let found = reader.seek_sequence(Sequence(to)).map_err(unreadable)?
        && reader.next_frame().map_err(unreadable)?.is_some();
    if !found {
        return Err(Failure::refused(format_args!(
            "entry {to} is beyond the committed log on this node's disk"
        )));
    }
    Ok(reader.before().position)
}

fn print(out: &mut dyn Write, args: &Args, codec: Codec, report: &Report) -> io::Result<u8> {
    let (sequence, position) = (report.sequence.0, report.position.0);
    let state_hash = format!("{:016x}", report.state_hash);
    let from_snapshot = report.from_snapshot.map(|sequence| sequence.0);
    if !args.json {
        let snapshot = from_snapshot.map_or_else(|| "none".to_owned(), |entry| entry.to_string());
        writeln!(out, "sequence      {sequence}\nposition      {position}")?;
        writeln!(out, "state_hash    {state_hash}\nfrom_snapshot {snapshot}")?;
    }
    let mut answers = Vec::new();
    let mut code = EXIT_DONE;
    for (query, answer) in args.query.iter().zip(&report.answers) {
        let (outcome, line, reply) = match answer {
            Answer::Answered(bytes) => {
                let answer = codec.describe(MessageKind::Answer, bytes);
                ("answered", answer.text.clone(), reply_json(&answer))
            }
            Answer::Panicked(panic) => {
                code = EXIT_FAILURE;
                let text = panic.to_string();
                let line = format!("panicked: {}", escape::text(&text));
                complain(&format_args!("--query {} {line}", escape::quoted(query)));
                ("panicked", line, Value::from(text))
            }
            Answer::Rejected(rejection, bytes) => {
                code = code.max(EXIT_FINDINGS);
                let text = codec.describe_rejection(*rejection, bytes);
                ("rejected", format!("rejected: {text}"), Value::from(text))
            }
        };
        if args.json {
            answers.push(json!({ "query": query, "outcome": outcome, "reply": reply }));
        } else {
            writeln!(out, "{}: {line}", escape::text(query))?;
        }
    }
    if args.json {
        let object = json!({
            "sequence": sequence, "position": position, "state_hash": state_hash,
            "from_snapshot": from_snapshot, "answers": answers,
        });
        writeln!(out, "{}", escape::json(&object.to_string()))?;
    }
    Ok(code)
}

#[cfg(test)]
mod tests {
    use quorate_machine::service::ServiceKind;
    use quorate_machine::session::StateLimits;
    use quorate_machine::typed::prelude::*;

    use super::*;

    state! {
        struct Divider {
            unused: Cell<u8>,
        }
    }

    impl Machine for Divider {
        const NAME: &'static str = "divider";
        type Command = ();
        type Reply = ();
        type Error = ();
        type Query = u8;
        type Answer = u8;
        type Event = ();

        fn apply(&mut self, _: &mut Cx<'_, Self>, (): ()) -> Result<(), ()> {
            Ok(())
        }

        fn query(&self, divisor: u8) -> u8 {
            100 / divisor
        }
    }

    #[test]
    fn query_that_panics_is_named_and_the_others_are_answered() {
        let mut state = State::new(Divider::default(), StateLimits::default());
        let answers = answer(&mut state, &[vec![2], vec![0], Vec::new(), vec![4]]).unwrap();
        assert!(matches!(&answers[3], Answer::Answered(bytes) if bytes == &[25]));

        let query = ["two", "zero", "none", "four"].map(String::from).into();
        let config = ConfigFlags::default();
        let args = Args {
            config,
            to: None,
            from_start: false,
            query,
            dump: Vec::new(),
            position_file: None,
            json: true,
        };
        let (sequence, position) = (Sequence(0), Position(0));
        let report = Report { sequence, position, state_hash: 0, from_snapshot: None, answers };
        let mut out = Vec::new();
        let code = print(&mut out, &args, Codec::BuiltIn(ServiceKind::Echo), &report).unwrap();
        assert_eq!(code, EXIT_FAILURE);
        let answers = &serde_json::from_slice::<Value>(&out).unwrap()["answers"];
        let outcomes = [0, 1, 2, 3].map(|index| answers[index]["outcome"].as_str().unwrap());
        assert_eq!(outcomes, ["answered", "panicked", "rejected", "answered"]);
        assert_eq!(answers[1]["query"], "zero");
        assert!(answers[1]["reply"].as_str().unwrap().contains("divide by zero (at "));
    }
}
