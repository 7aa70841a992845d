//! `quorate-log events`: what a node told its operators, alone or among the entries of its log.

use core::ops::ControlFlow;
use core::time::Duration;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::thread;

use jiff::Timestamp as Time;
use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::frame::Kind;
use quorate::io::log_reader::{LogReader, ReadOptions};
use quorate::runtime::EventReader;
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::types::Timestamp;
use regex::bytes::Regex;
use serde_json::Value;

use crate::args::refused;
use crate::decode::Commands;
use crate::dump::say_end;
use crate::parse::{kind, pattern, time};
use crate::render::{self, paint, time_text};
use crate::select::Selection;
use crate::walk::{Step, walk};

/// How long the end of the file is left alone before it is looked at again.
const PAUSE: Duration = Duration::from_millis(100);
/// What a terminal is told for the codes: yellow.
const CODE_COLOUR: &str = "33";

/// Shows what a node told its operators: `events.1.jsonl`, then `events.jsonl`
///
/// With --entries each stands among the entries of the log, by time.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log events group/node-0 --since '2 hours ago'
  quorate-log events group/node-0 --code Q-1010,Q-1014 -r -n 5")]
pub(crate) struct Args {
    /// Data directory
    path: PathBuf,
    /// Only events from then on: a time as for the other verbs
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Timestamp>,
    /// Only events before then
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,
    /// Only events of these codes
    #[arg(long, value_name = "Q-…,…", value_delimiter = ',', value_parser = code)]
    code: Vec<u16>,
    /// Only events whose text holds this pattern
    #[arg(long, value_name = "REGEX", value_parser = pattern)]
    text: Option<Regex>,
    /// End after so many
    #[arg(short = 'n', value_name = "N")]
    count: Option<usize>,
    /// The newest first
    #[arg(short, long)]
    reverse: bool,
    /// Go on as more are written
    #[arg(short, long, conflicts_with_all = ["reverse", "entries"])]
    follow: bool,
    /// Among the entries of the log (or only those of some kinds: --entries=term-start,membership), by time
    #[arg(long, value_name = "KIND,…", value_delimiter = ',', value_parser = kind)]
    #[arg(num_args = 0.., require_equals = true, conflicts_with_all = ["reverse", "count"])]
    entries: Option<Vec<Kind>>,
    /// One JSON object to a line, as in the files
    #[arg(long)]
    json: bool,
}

fn code(text: &str) -> Result<u16, String> {
    let number = text.strip_prefix("Q-").unwrap_or(text).parse();
    number.map_err(|_| "a code such as Q-1010".to_owned())
}

pub(crate) fn run(args: &Args) -> u8 {
    let files = match EventReader::open(&args.path) {
        Ok(files) => files,
        Err(error) => {
            let path = args.path.display();
            let (text, code) = match error.kind() {
                ErrorKind::NotFound if args.path.is_dir() => {
                    ("no node has written events here".to_owned(), EXIT_FINDINGS)
                }
                ErrorKind::NotFound | ErrorKind::NotADirectory => (error.to_string(), EXIT_USAGE),
                _ => (error.to_string(), EXIT_FAILURE),
            };
            complain(&format_args!("{path}: {text}"));
            return code;
        }
    };
    with_stdout(|out| match &args.entries {
        Some(kinds) => among(out, args, kinds, files),
        None => alone(out, args, files),
    })
}

/// One event.
struct Written {
    time: Timestamp,
    node: u64,
    code: u16,
    /// What it says, without its code.
    text: String,
    /// As it stands in the file.
    line: String,
}

impl Written {
    fn parse(line: String) -> Result<Self, String> {
        let parsed = || {
            let object: Value = serde_json::from_str(&line).ok()?;
            let [time, code, text] = ["time", "code", "text"].map(|name| object[name].as_str());
            let (time, code, text): (Time, _, _) = (time?.parse().ok()?, code?, text?);
            let text = text.strip_prefix(code).map_or(text, str::trim_start).to_owned();
            let time = Timestamp(time.as_nanosecond().try_into().ok()?);
            Some((time, object["node"].as_u64()?, self::code(code).ok()?, text))
        };
        match parsed() {
            Some((time, node, code, text)) => Ok(Self { time, node, code, text, line }),
            None => Err(line),
        }
    }
}

impl Args {
    fn wants(&self, event: &Written) -> bool {
        self.since.is_none_or(|since| event.time >= since)
            && self.until.is_none_or(|until| event.time < until)
            && (self.code.is_empty() || self.code.contains(&event.code))
            && self.text.as_ref().is_none_or(|text| text.is_match(event.text.as_bytes()))
    }

    /// The next one that is wanted; a line that is no event is said, and passed over.
    fn next(&self, files: &mut EventReader, code: &mut u8) -> io::Result<Option<Written>> {
        while let Some(line) = files.next_line()? {
            match Written::parse(line) {
                Ok(event) if self.wants(&event) => return Ok(Some(event)),
                Ok(_) => {}
                Err(line) => {
                    complain(&format_args!("no event: {line}"));
                    *code = EXIT_FAILURE;
                }
            }
        }
        Ok(None)
    }

    fn show(&self, out: &mut dyn Write, event: &Written) -> io::Result<()> {
        if self.json {
            return writeln!(out, "{}", event.line);
        }
        let Written { time, node, code, text, .. } = event;
        let code = paint(CODE_COLOUR, &format!("Q-{code}"));
        writeln!(out, "{} node {node} {code} {text}", time_text(*time))
    }
}

fn alone(out: &mut dyn Write, args: &Args, mut files: EventReader) -> io::Result<u8> {
    let (mut code, mut left) = (EXIT_DONE, args.count.unwrap_or(usize::MAX));
    if args.reverse {
        let mut newest = VecDeque::new();
        while let Some(event) = args.next(&mut files, &mut code)? {
            newest.push_front(event);
            newest.truncate(left);
        }
        newest.iter().try_for_each(|event| args.show(out, event))?;
        return Ok(code);
    }
    while left > 0 {
        if let Some(event) = args.next(&mut files, &mut code)? {
            args.show(out, &event)?;
            left -= 1;
        } else if args.follow {
            out.flush()?;
            thread::sleep(PAUSE);
        } else {
            break;
        }
    }
    Ok(code)
}

fn among(
    out: &mut dyn Write,
    args: &Args,
    kinds: &[Kind],
    mut files: EventReader,
) -> io::Result<u8> {
    let mut reader = match LogReader::open(&args.path, ReadOptions::default()) {
        Ok(reader) => reader,
        Err(error) => return Ok(refused(&error)),
    };
    let selection = Selection::between(args.since, args.until, kinds);
    reader.end_here();
    selection.stretch().start(&mut reader);
    let show = Commands { json: args.json, ..Commands::PLAIN };
    let mut code = EXIT_DONE;
    let mut event = args.next(&mut files, &mut code)?;
    let end = walk(&mut reader, |step| {
        let found = match step {
            Step::Frame(_, found) => found,
            Step::Problem(problem) => {
                code = code.max(problem.what.code(false));
                render::problem(out, args.json, problem)?;
                return Ok(ControlFlow::Continue(()));
            }
        };
        if selection.wants(&found) {
            while let Some(earlier) = event.take_if(|event| event.time <= found.header.timestamp())
            {
                args.show(out, &earlier)?;
                event = args.next(&mut files, &mut code)?;
            }
            render::entry(out, show, &found)?;
        }
        let over = selection.stretch().is_over(&found);
        Ok(if over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    while let Some(later) = event {
        args.show(out, &later)?;
        event = args.next(&mut files, &mut code)?;
    }
    out.flush()?;
    say_end(&reader, end);
    Ok(code)
}
