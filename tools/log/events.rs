//! `quorate-log events`: prints a node's events, alone or interleaved with its log entries.

use core::ops::ControlFlow;
use core::time::Duration;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;

use quorate::cli::failure::{Failure, Outcome, with_output};
use quorate::cli::follow::{StoredEvent, event_code, follow_events};
use quorate::error::{EXIT_DONE, EXIT_FAILURE};
use quorate::frame::Kind;
use quorate::io::log_reader::{LogReader, ReadOptions};
use quorate::runtime::EventReader;
use quorate::runtime::terminal::complain;
use quorate::text::escape;
use quorate::types::Timestamp;
use regex::bytes::Regex;

use crate::args::refused;
use crate::decode::Commands;
use crate::dump::say_end;
use crate::parse::{kind, time};
use crate::pattern::pattern;
use crate::render::{self, paint, time_text};
use crate::select::Selection;
use crate::walk::{Step, walk};

/// How often `--follow` checks the file for new events.
const PAUSE: Duration = Duration::from_millis(100);
/// The terminal colour of event codes: yellow.
const CODE_COLOUR: &str = "33";

/// Show a node's events, optionally interleaved with its log entries
///
/// Reads `events.1.jsonl`, then `events.jsonl`. Exits with 1 if there is no event file, and with 3 if a line is not an event.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log events cluster/node-0 --since '2 hours ago'
  quorate-log events cluster/node-0 --code Q-1010,Q-1014 -r -n 5")]
pub(crate) struct Args {
    /// Data directory
    path: PathBuf,
    /// Show events at or after this time: 2026-11-22T09:30:00Z, 09:30 (today, UTC), 5m, "2 hours ago", or nanoseconds since
    /// 1970
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Timestamp>,
    /// Show events before this time
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,
    /// Show only these event codes
    #[arg(long, value_name = "Q-…,…", value_delimiter = ',', value_parser = event_code)]
    code: Vec<u16>,
    /// Show events whose text matches this regular expression
    #[arg(long, value_name = "REGEX", value_parser = pattern)]
    text: Option<Regex>,
    /// Stop after N events
    #[arg(short = 'n', value_name = "N")]
    count: Option<usize>,
    /// Show the newest events first
    #[arg(short, long)]
    reverse: bool,
    /// Keep printing events as they are written
    #[arg(short, long, conflicts_with_all = ["reverse", "entries"])]
    follow: bool,
    /// Interleave log entries by time: all, or some kinds, as in --entries=term-start,membership
    #[arg(long, value_name = "KIND,…", value_delimiter = ',', value_parser = kind)]
    #[arg(num_args = 0.., require_equals = true, conflicts_with_all = ["reverse", "count"])]
    entries: Option<Vec<Kind>>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let files = EventReader::open(&args.path).map_err(|error| {
        let failure = match error.kind() {
            ErrorKind::NotFound if args.path.is_dir() => Failure::finding(
                "no events.jsonl here; expected the data directory of a node that has run",
            ),
            ErrorKind::NotFound | ErrorKind::NotADirectory => Failure::usage(error),
            _ => Failure::failed(error),
        };
        failure.at(&args.path)
    })?;
    with_output(|out| match &args.entries {
        Some(kinds) => among(out, args, kinds, files),
        None => alone(out, args, files),
    })
}

impl Args {
    fn wants(&self, event: &StoredEvent) -> bool {
        self.since.is_none_or(|since| event.time >= since)
            && self.until.is_none_or(|until| event.time < until)
            && (self.code.is_empty() || self.code.contains(&event.code))
            && self.text.as_ref().is_none_or(|text| text.is_match(event.text.as_bytes()))
    }

    /// The next selected event. A line that is not an event is reported, and sets the exit `code`.
    fn next(&self, files: &mut EventReader, code: &mut u8) -> io::Result<Option<StoredEvent>> {
        let unreadable =
            |error| Failure::failed(format_args!("cannot read the events: {error}")).at(&self.path);
        while let Some(line) = files.next_line().map_err(unreadable)? {
            match StoredEvent::parse(&line) {
                Some(event) if self.wants(&event) => return Ok(Some(event)),
                Some(_) => {}
                None => {
                    complain(&format_args!(
                        "skipping a line that is not an event: {}",
                        escape::excerpt(&line)
                    ));
                    *code = EXIT_FAILURE;
                }
            }
        }
        Ok(None)
    }

    fn show(&self, out: &mut dyn Write, event: &StoredEvent) -> io::Result<()> {
        if self.json {
            return writeln!(out, "{}", escape::json(&event.line));
        }
        let StoredEvent { time, node, code, text, .. } = event;
        let code = paint(CODE_COLOUR, &format!("Q-{code}"));
        writeln!(out, "{} node {node} {code} {}", time_text(*time), escape::text(text))
    }
}

fn alone(out: &mut dyn Write, args: &Args, mut files: EventReader) -> io::Result<u8> {
    let (mut code, count) = (EXIT_DONE, args.count.unwrap_or(usize::MAX));
    if args.reverse {
        let mut newest = VecDeque::new();
        while let Some(event) = args.next(&mut files, &mut code)? {
            newest.push_front(event);
            newest.truncate(count);
        }
        newest.iter().try_for_each(|event| args.show(out, event))?;
        return Ok(code);
    }
    let (pause, next) = (args.follow.then_some(PAUSE), || args.next(&mut files, &mut code));
    follow_events(out, count, pause, next, |out, event| args.show(out, event))?;
    Ok(code)
}

fn among(
    out: &mut dyn Write,
    args: &Args,
    kinds: &[Kind],
    mut files: EventReader,
) -> io::Result<u8> {
    let mut reader =
        LogReader::open(&args.path, ReadOptions::default()).map_err(|error| refused(&error))?;
    let selection = Selection::between(args.since, args.until, kinds);
    reader.end_here();
    selection.stretch().start(&mut reader);
    let show = Commands { json: args.json, ..Commands::PLAIN };
    let mut code = EXIT_DONE;
    let mut event = args.next(&mut files, &mut code)?;
    let end = walk(&mut reader, |step| {
        let (found, after) = match step {
            Step::Frame(_, found, after) => (found, after),
            Step::Problem(problem) => {
                code = code.max(problem.what.code(false));
                render::problem(out, args.json, problem)?;
                return Ok(ControlFlow::Continue(()));
            }
        };
        if selection.wants(&found, after) {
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
