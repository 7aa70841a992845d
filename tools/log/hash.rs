//! `quorate-log hash`: prints running checksums, for comparing logs as text.

use core::ops::ControlFlow;
use std::io::{self, Write};

use serde_json::json;

use quorate::cli::failure::Outcome;
use quorate::error::EXIT_DONE;
use quorate::frame::{Kind, Predecessor};
use quorate::io::log_reader::LogReader;

use crate::args::Source;
use crate::dump::say_end;
use crate::list::starts;
use crate::render;
use crate::walk::{Step, start_at, walk};

/// Print the running checksum at each segment start and at the end
///
/// Each checksum covers everything before it, so two logs that print the same line are identical up to that position. Without
/// --every, reads only the segment headers and the last segment.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log hash cluster/node-0
  quorate-log hash cluster/node-0 --every 5 --json")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// Print the checksum after every Nth entry instead; reads the whole log
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    every: Option<u64>,
}

pub(crate) fn run(args: &Args) -> Outcome {
    args.source.read(|out, reader| hash(out, args, reader))
}

fn hash(out: &mut dyn Write, args: &Args, reader: &mut LogReader) -> io::Result<u8> {
    let json = args.source.json;
    if !json {
        writeln!(out, "{:>16} {:>12} {:>8}  CHAIN", "POSITION", "SEQUENCE", "TERM")?;
    }
    if args.every.is_none() {
        for start in starts(reader) {
            line(out, json, start)?;
        }
        start_at(reader, |_| true);
    }
    let mut code = EXIT_DONE;
    let mut last = None;
    let end = walk(reader, |step| {
        match (step, args.every) {
            (Step::Problem(problem), _) => {
                render::problem(out, json, problem)?;
                code = code.max(problem.what.code(false));
            }
            (Step::Frame(_, found, at), Some(every)) => {
                let wanted = found.header.kind() != Some(Kind::Padding)
                    && found.header.sequence().0.is_multiple_of(every);
                if wanted {
                    line(out, json, at)?;
                    last = Some(at);
                }
            }
            _ => {}
        }
        Ok(ControlFlow::Continue(()))
    })?;
    if last != Some(end.at) {
        line(out, json, end.at)?;
    }
    out.flush()?;
    say_end(reader, end);
    Ok(code)
}

fn line(out: &mut dyn Write, json: bool, at: Predecessor) -> io::Result<()> {
    let Predecessor { position, sequence, term, chain } = at;
    if json {
        let chain = format!("{:08x}", chain.0);
        let line = json!({ "position": position.0, "sequence": sequence.0, "term": term.0, "chain": chain });
        return writeln!(out, "{line}");
    }
    writeln!(out, "{position:>16} {sequence:>12} {term:>8}  {:08x}", chain.0)
}
