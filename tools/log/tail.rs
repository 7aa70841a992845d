//! `quorate-log tail`: prints the last entries and follows the log.

use core::ops::ControlFlow;
use core::time::Duration;
use std::collections::VecDeque;
use std::io::{self, Write};

use quorate::cli::failure::Outcome;
use quorate::cli::follow::LogFollower;
use quorate::error::{EXIT_DONE, EXIT_FAILURE};
use quorate::frame::Predecessor;
use quorate::io::log_reader::{IgnoredCommands, LogReader, Target};
use quorate::io::process::background;
use quorate::types::Sequence;

use crate::args::Source;
use crate::decode::Commands;
use crate::dump::{Look, say_end};
use crate::ignored::mark;
use crate::render;
use crate::select::Selection;
use crate::walk::{End, Step, Why, lowest, skim, start_at, walk};

/// How often `--follow` checks the log for new entries.
const PAUSE: Duration = Duration::from_millis(20);

/// Print the last entries, and optionally follow the log
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log tail cluster/node-0 -n 3
  quorate-log tail cluster/node-0 --kind term-start,session-open --json")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    look: Look,
    /// Number of entries to print
    #[arg(short = 'n', value_name = "N", default_value_t = 10)]
    count: usize,
    /// Keep printing entries as they are appended
    #[arg(short, long)]
    follow: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    args.look.read(&args.source, |out, show, reader| tail(out, args, show, reader))
}

fn tail(
    out: &mut dyn Write,
    args: &Args,
    show: Commands<'_>,
    reader: &mut LogReader,
) -> io::Result<u8> {
    render::heading(out, show)?;
    if args.selection.is_everything() {
        start_near_the_end(reader, args.count)?;
    } else {
        args.selection.stretch().start(reader);
    }
    let mut ignored = reader.ignored_commands();
    let (lines, mut code, mut end) = last(args, show, reader, &mut ignored)?;
    for line in lines {
        out.write_all(&line)?;
    }
    out.flush()?;
    if !args.follow {
        say_end(reader, end);
        return Ok(code);
    }
    let mut follower = LogFollower::new(PAUSE);
    loop {
        if end.why == Why::Undecodable {
            return Ok(code.max(EXIT_FAILURE));
        }
        if end.why == Why::Enough {
            return Ok(code);
        }
        follower.wait(reader)?;
        end = walk(reader, |step| print(out, args, show, &mut ignored, &mut code, step))?;
        background::give_way();
        out.flush()?;
    }
}

fn print(
    out: &mut dyn Write,
    args: &Args,
    show: Commands<'_>,
    ignored: &mut IgnoredCommands,
    code: &mut u8,
    step: Step<'_>,
) -> io::Result<ControlFlow<()>> {
    background::give_way();
    match step {
        Step::Problem(problem) => {
            render::problem(out, show.json, problem)?;
            *code = (*code).max(problem.what.code(false));
        }
        Step::Frame(_, found, _) if args.selection.stretch().is_over(&found) => {
            return Ok(ControlFlow::Break(()));
        }
        Step::Frame(_, found, after)
            if args.selection.wants(&found, after) && mark(ignored, &found).is_none() =>
        {
            render::entry(out, show, &found)?;
        }
        Step::Frame(..) => {}
    }
    Ok(ControlFlow::Continue(()))
}

type Lines = VecDeque<Vec<u8>>;

/// Reads to the end of the log, and returns the last lines. Lines that report a problem count too.
fn last(
    args: &Args,
    show: Commands<'_>,
    reader: &mut LogReader,
    ignored: &mut IgnoredCommands,
) -> io::Result<(Lines, u8, End)> {
    let mut lines = Lines::new();
    let mut code = EXIT_DONE;
    let end = walk(reader, |step| {
        let mut line = Vec::new();
        let flow = print(&mut line, args, show, ignored, &mut code, step)?;
        if !line.is_empty() {
            lines.push_back(line);
        }
        if lines.len() > args.count {
            lines.pop_front();
        }
        Ok(flow)
    })?;
    Ok((lines, code, end))
}

/// Seeks to at least `count` entries before the end, without reading the earlier ones.
fn start_near_the_end(reader: &mut LogReader, count: usize) -> io::Result<()> {
    let start = reader.before();
    if reader.go_to(Target::Sequence(Sequence(u64::MAX))).is_ok() {
        let first = Sequence(reader.before().sequence.0.saturating_sub(count as u64));
        if reader.go_to(Target::Sequence(first)).is_ok() {
            return Ok(());
        }
    }
    // The log is damaged or its end is not recorded, so whole segments must be read.
    reader.restart(start);
    start_at(reader, |_: &Predecessor| true);
    let last = skim(reader, |_, _| true, |_| Ok(ControlFlow::Continue(())))?.at.sequence;
    let first = Sequence(last.0.saturating_sub(count as u64));
    let bottom = lowest(reader);
    start_at(reader, |start| start.sequence <= first || start.position == bottom);
    Ok(())
}
