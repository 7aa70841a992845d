//! `quorate-log replay`: applies a log to a built-in service, or prints it at its original pace.

use core::ops::ControlFlow;
use core::time::Duration;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::PathBuf;
use std::thread;
use std::time::Instant;

use serde_json::{Value, json};

use quorate::cli::failure::{Failure, Outcome, with_output};
use quorate::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate::frame::payload::batch_items;
use quorate::frame::{Kind, Predecessor};
use quorate::io::disk::read_only::BesideDisk;
use quorate::io::log_reader::LogReader;
use quorate::journal::segment::reader::Found;
use quorate::journal::snapshot::{SnapshotReader, Stamp, snapshots};
use quorate::journal::state::service_name;
use quorate::limits::REPLY_BYTES_MAX;
use quorate::replica::ReplayLog;
use quorate::runtime::config::ConfigBuilder;
use quorate::runtime::node::state_limits;
use quorate::runtime::terminal::complain;
use quorate::service::built_in::book::BookLimits;
use quorate::service::{BuiltIn, Reply, ServiceKind};
use quorate::session::{self, Answer, State, StateLimits};
use quorate::text::escape;
use quorate::types::{Position, Timestamp};

use crate::args::Source;
use crate::decode::Commands;
use crate::dump::say_end;
use crate::ignored::mark;
use crate::render::{self, json_line, plain, print_record, time_text};
use crate::select::Stretch;
use crate::walk::{Step, lowest, walk};

/// The default query for the `book` service.
const BOOK_QUESTION: &str = "depth 5";

/// Replay a log into a built-in service and query its past state
///
/// Replays up to the end of the selected range, such as --sequence ..500 or --until 09:30, starting from the newest usable
/// snapshot. The state is compared with each later snapshot on the way; a mismatch exits with 1. Without --service, prints
/// the entries.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log replay cluster/node-0 --service echo --sequence ..100
  quorate-log replay cluster/node-0 --service echo --sequence 100..110 --replies --json
  quorate-log replay cluster/node-0 --speed 10x -n 5")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    stretch: Stretch,
    /// Apply the log to this built-in service: book, echo or sequencer
    #[arg(long, value_name = "NAME")]
    service: Option<ServiceKind>,
    /// Show the reply to each selected command
    #[arg(long, requires = "service")]
    replies: bool,
    /// Query the final state, as `quorate query` does; can be repeated
    #[arg(long, value_name = "QUERY", requires = "service")]
    ask: Vec<String>,
    /// Take the session limits from this configuration file instead of the defaults
    #[arg(long, value_name = "FILE", requires = "service")]
    config: Option<PathBuf>,
    /// Replay speed: 1x for the original pace, 10x, 0.5x, or max
    #[arg(long, value_name = "SPEED", default_value = "max", value_parser = speed)]
    speed: Speed,
    /// Stop after N selected entries
    #[arg(short = 'n', value_name = "N")]
    most: Option<u64>,
}

/// The replay speed as a multiple of the original pace. `None` is as fast as possible.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Speed(Option<f64>);

fn speed(text: &str) -> Result<Speed, String> {
    let factor = text.strip_suffix('x').unwrap_or(text).parse::<f64>().ok();
    match factor.filter(|factor| factor.is_finite() && *factor > 0.0) {
        _ if text == "max" => Ok(Speed(None)),
        Some(factor) => Ok(Speed(Some(factor))),
        None => Err("expected a speed such as 1x, 10x, 0.5x or max".to_owned()),
    }
}

/// Waits until an entry is due.
struct Pace {
    speed: Speed,
    begun: Option<(Instant, Timestamp)>,
}

impl Pace {
    /// How long until an entry of this time is due.
    fn left(&mut self, time: Timestamp) -> Duration {
        let Some(factor) = self.speed.0 else { return Duration::ZERO };
        let (begun, first) = *self.begun.get_or_insert((Instant::now(), time));
        let after = time.0.saturating_sub(first.0) as f64 / 1e9 / factor;
        let due = Duration::try_from_secs_f64(after).unwrap_or(Duration::MAX);
        due.saturating_sub(begun.elapsed())
    }
}

pub(crate) fn run(args: &Args) -> Outcome {
    let mut reader = args.source.open()?;
    let Some(kind) = args.service else {
        args.stretch.start(&mut reader);
        return with_output(|out| play(out, args, &mut reader, None));
    };
    let (path, group) = (args.source.path(), reader.group());
    service_name::check(&BesideDisk::new(path), group, reader.segment_bytes(), kind.name())
        .map_err(|error| Failure::failed(format_args!("{}: {error}", escape::path(path))))?;
    let (book, limits) = limits(args)?;
    let state = State::new(BuiltIn::new(kind, book), limits);
    let mut player = Player::begin(args, kind, state, &mut reader)?;
    with_output(|out| {
        let code = play(out, args, &mut reader, Some(&mut player))?;
        player.tell(out, args)?;
        Ok(if player.differs { code.max(EXIT_FINDINGS) } else { code })
    })
}

/// The limits with which the log begins.
fn limits(args: &Args) -> Result<(BookLimits, StateLimits), Failure> {
    let Some(file) = &args.config else { return Ok(Default::default()) };
    let settings = ConfigBuilder::new().file(file).check().map_err(Failure::usage)?;
    Ok((settings.group.book, state_limits(&settings)))
}

/// Fails if retention has deleted the start of the log. Without a snapshot, no state can then be rebuilt.
pub(crate) fn require_whole_log(reader: &LogReader) -> Result<(), Failure> {
    match lowest(reader) {
        Position(0) => Ok(()),
        first => Err(Failure::failed(format_args!(
            "the log starts at position {first}, and no usable snapshot covers the entries before it"
        ))),
    }
}

/// Goes through the log from where the reader stands.
fn play(
    out: &mut dyn Write,
    args: &Args,
    reader: &mut LogReader,
    mut player: Option<&mut Player>,
) -> io::Result<u8> {
    let json = args.source.json;
    let show = Commands { json, ..Commands::PLAIN };
    if player.is_none() {
        render::heading(out, show)?;
    }
    let mut pace = Pace { speed: args.speed, begun: None };
    let (mut code, mut shown) = (EXIT_DONE, 0);
    let mut ignored = reader.ignored_commands();
    let end = walk(reader, |step| {
        let (found, after) = match step {
            Step::Frame(_, found, after) => (found, after),
            Step::Problem(problem) => {
                render::problem(out, json, problem)?;
                code = code.max(problem.what.code(false));
                // A service's state cannot be rebuilt past a gap in the log.
                let goes_on = player.is_none();
                return Ok(if goes_on {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                });
            }
        };
        let is_padding = found.header.kind() == Some(Kind::Padding);
        if !is_padding && (args.stretch.ends_before(&found) || args.most == Some(shown)) {
            return Ok(ControlFlow::Break(()));
        }
        // With a service, the session table recognizes the commands to ignore.
        let wanted = !is_padding
            && args.stretch.holds(&found, after)
            && (player.is_some() || mark(&mut ignored, &found).is_none());
        if wanted {
            shown += 1;
            let left = pace.left(found.header.timestamp());
            if !left.is_zero() {
                out.flush()?;
                thread::sleep(left);
            }
        }
        match &mut player {
            Some(player) => player.apply(out, after, &found, wanted && args.replies, json)?,
            None if wanted => render::entry(out, show, &found)?,
            None => {}
        }
        Ok(ControlFlow::Continue(()))
    })?;
    out.flush()?;
    say_end(reader, end);
    Ok(code)
}

/// A service state to which the log is being applied.
struct Player {
    kind: ServiceKind,
    state: State<BuiltIn>,
    /// The snapshot from which the replay started, if any.
    begun: Option<Stamp>,
    /// The end of the last applied entry.
    at: Predecessor,
    /// The state hashes of the node's snapshots, by position.
    known: BTreeMap<Position, u64>,
    compared: u64,
    differs: bool,
}

impl Player {
    /// Restores the newest snapshot that skips no required entry, and moves the reader to the entry
    /// after it.
    fn begin(
        args: &Args,
        kind: ServiceKind,
        mut state: State<BuiltIn>,
        reader: &mut LogReader,
    ) -> Result<Self, Failure> {
        let path = args.source.path();
        let disk = BesideDisk::new(path);
        let group = reader.group();
        let there = if path.is_dir() { snapshots(&disk).unwrap_or_default() } else { Vec::new() };
        let stamps = there.iter().filter_map(|&at| SnapshotReader::open(&disk, group, at).ok());
        let stamps: Vec<_> = stamps.map(|found| found.stamp().clone()).collect();
        let helps = |stamp: &&Stamp| {
            let (before, time) = (&stamp.before, stamp.time);
            let misses = args.replies || args.speed.0.is_some() || args.most.is_some();
            before.position <= reader.limit()
                && args.stretch.reaches(before, time)
                && (!misses || args.stretch.is_above(before, time))
        };
        let begun = stamps.iter().rfind(helps).and_then(|stamp| {
            let log = ReplayLog { disk: &disk, group, segment_bytes: reader.segment_bytes() };
            let (begun, refused) = log.restore(stamp.before.position, &mut state);
            for (position, error) in refused {
                complain(&format_args!("cannot use the snapshot at position {position}: {error}"));
            }
            begun
        });
        if let Some(stamp) = &begun {
            reader.restart(stamp.before);
        } else {
            require_whole_log(reader)?;
        }
        let known = stamps.iter().map(|stamp| (stamp.before.position, stamp.state_hash)).collect();
        *state.skipped_mut() = reader.skipped_entries();
        let at = reader.before();
        Ok(Self { kind, state, begun, at, known, compared: 0, differs: false })
    }

    fn apply(
        &mut self,
        out: &mut dyn Write,
        after: Predecessor,
        found: &Found<'_>,
        shown: bool,
        json: bool,
    ) -> io::Result<()> {
        let kind = found.header.kind().expect("the walk lets only known kinds pass");
        let applied = self.state.apply_frame(kind, &found.header, found.payload);
        self.at = after;
        if let Some(&hash) = self.known.get(&self.at.position) {
            self.compared += 1;
            if hash != self.state.state_hash() {
                self.differs = true;
                complain(&format_args!(
                    "state mismatch at position {}: the snapshot has hash {hash:016x}, the replay {:016x}; check --service and --config",
                    self.at.position,
                    self.state.state_hash()
                ));
            }
        }
        if !shown {
            return Ok(());
        }
        let session::Outcome::Replied { session, client_sequence: number, answer } =
            applied.outcome
        else {
            return Ok(());
        };
        let mut bytes = vec![0; REPLY_BYTES_MAX];
        let reply = self.state.sessions().reply(session, number);
        let length = reply.and_then(|reply| reply.copy_to(&mut bytes)).unwrap_or(0);
        let reply = self.describe(kind, answer, &bytes[..length], json);
        let sequence = applied.sequence;
        if json {
            let line = json!({ "sequence": sequence.0, "session": session.0,
                "client_sequence": number.0, "applied": answer == Answer::Applied, "reply": reply });
            return json_line(out, &line);
        }

        writeln!(
            out,
            "{sequence:>10}  session {session} command {number}: {}",
            escape::text(&*plain(&reply))
        )
    }

    fn describe(&self, kind: Kind, answer: Answer, bytes: &[u8], json: bool) -> Value {
        let one = |bytes: &[u8]| {
            let described = self.kind.describe_reply(bytes);
            let fields = serde_json::from_str(&described.to_json()).ok().filter(|_| json);
            fields.unwrap_or(Value::String(described.text))
        };
        match (answer, kind) {
            (Answer::Rejected(rejection), _) => json!(self.kind.describe_rejection(rejection)),
            (_, Kind::CommandBatch) => batch_items(bytes).flatten().map(one).collect(),
            _ => one(bytes),
        }
    }

    /// Prints a summary of the final state, and its answers to the queries.
    fn tell(&self, out: &mut dyn Write, args: &Args) -> io::Result<()> {
        let begun = self.begun.as_ref().map(|stamp| stamp.before.sequence.0);
        let mut fields = vec![
            ("position", json!(self.at.position.0)),
            ("sequence", json!(self.state.sequence().0)),
            ("time", json!(time_text(self.state.time()))),
            ("state_hash", json!(format!("{:016x}", self.state.state_hash()))),
            ("sessions", json!(self.state.sessions().count())),
            ("from_snapshot", json!(begun)),
            ("snapshots_compared", json!(self.compared)),
        ];
        let usual = (self.kind == ServiceKind::Book).then(|| BOOK_QUESTION.to_owned());
        let questions: Vec<_> = args.ask.iter().cloned().chain(usual).collect();
        let asked = questions.iter().take(args.ask.len().max(1));
        let answers: Vec<_> =
            asked.map(|line| (line, self.answer(line, args.source.json))).collect();
        if args.source.json {
            let answers = answers.iter().map(|(line, answer)| ((*line).clone(), answer.clone()));
            fields.push(("answers", Value::Object(answers.collect())));
            return print_record(out, true, fields);
        }
        print_record(out, false, fields)?;
        for (line, answer) in answers {
            writeln!(out, "{}: {}", escape::text(line), escape::text(&*plain(&answer)))?;
        }
        Ok(())
    }

    fn answer(&self, line: &str, json: bool) -> Value {
        let mut question = Vec::new();
        if let Err(error) = self.kind.encode_query(1, line.as_bytes(), &mut question) {
            return json!(error.to_string());
        }
        let mut bytes = vec![0; REPLY_BYTES_MAX];
        let mut reply = Reply::new(&mut bytes);
        let answer = match self.state.query(&question, &mut reply) {
            Ok(()) => Answer::Applied,
            Err(rejection) => Answer::Rejected(rejection),
        };
        self.describe(Kind::Command, answer, reply.written(), json)
    }
}
