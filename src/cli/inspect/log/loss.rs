//! `quorate-log loss`: counts the entries that were truncated from a log, as event Q-1122 does.

use core::cell::OnceCell;
use core::ops::ControlFlow;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::failure::{Failure, Outcome, with_output};
use quorate_admin::telemetry::event_sink::loss_json;
use quorate_admin::terminal::complain;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::frame::loss::Loss;
use quorate_base::text::escape;
use quorate_base::types::Position;
use quorate_io::log_reader::{LogReader, SegmentFile};
use quorate_journal::parse_segment_name;

use crate::log::args::{EVERYTHING, Source, refused};
use crate::log::loss_reports::{self, promised_in_cut, promised_in_segment};
use crate::log::ls::{QUARANTINE, saved};
use crate::log::render::json_line;
use crate::log::walk::{Step, walk};

/// Count the truncated entries that are saved in quarantine/
///
/// Prints entries, sessions and bytes for each file. Exits with 1 if part of a file cannot be decoded.
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log loss cluster/node-0
  quorate-log loss cluster/node-0 --json"))]
pub struct Args {
    #[command(flatten)]
    source: Source,
    /// Count entries before this position as acknowledged [default: the count in the node's Q-1122 event]
    #[arg(long, value_name = "POSITION")]
    promised: Option<u64>,
}

pub fn run(args: &Args) -> Outcome {
    let path = args.source.path();
    if !path.exists() {
        return Err(Failure::usage("no such file or directory").at(path));
    }
    let directory = if path.is_file() { data_directory(path) } else { Some(path.to_owned()) };
    let reports = directory.as_deref().map(loss_reports::read).unwrap_or_default();
    let quarantined = directory.as_deref().map(saved).unwrap_or_default();
    let paths: Vec<_> = if path.is_file() {
        vec![path]
    } else {
        quarantined.iter().map(|file| file.path.as_path()).collect()
    };
    with_output(|out| {
        let mut code = EXIT_DONE;
        let segments = OnceCell::new();
        for path in paths {
            let (loss, is_complete) = match count(path, args.promised.unwrap_or(0), true) {
                Ok((loss, problem_code)) => {
                    code = code.max(problem_code.unwrap_or(EXIT_DONE));
                    (loss, problem_code.is_none())
                }
                Err(failure) => {
                    code = code.max(failure.report());
                    continue;
                }
            };
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let promised = if args.promised.is_some() || (loss.entries == 0 && is_complete) {
                Some(loss.promised_entries)
            } else if is_moved_segment(path) {
                let segments = segments.get_or_init(|| moved_segments(&quarantined));
                promised_in_segment(&reports, &segments.iter().collect::<Vec<_>>(), &loss)
            } else {
                promised_in_cut(&reports, &name, &loss)
            };
            print(out, args.source.json, path, loss, is_complete, promised)?;
        }
        Ok(code)
    })
}

/// The data directory whose `quarantine/` contains `file`.
fn data_directory(file: &Path) -> Option<PathBuf> {
    let file = file.canonicalize().ok()?;
    file.parent().filter(|folder| folder.ends_with(QUARANTINE))?.parent().map(Path::to_owned)
}

/// Whether the file is a whole segment of a discarded log: `<base>.qlog`, or `<number>-<base>.qlog` if that name was taken.
fn is_moved_segment(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let numbered = name.split_once('-').filter(|(number, _)| number.parse::<u32>().is_ok());
    parse_segment_name(numbered.map_or(&name, |(_, rest)| rest)).is_some()
}

/// Counts all whole segments in quarantine, in log order.
fn moved_segments(quarantined: &[SegmentFile]) -> Vec<Loss> {
    let moved = quarantined.iter().filter(|file| is_moved_segment(&file.path));
    let mut losses: Vec<_> =
        moved.filter_map(|file| Some(count(&file.path, 0, false).ok()?.0)).collect();
    losses.sort_by_key(|loss| loss.sequences);
    losses
}

/// Counts the entries of a file, and prints its problems if `verbose`. If it has any, also returns their exit code.
fn count(path: &Path, promised: u64, verbose: bool) -> Result<(Loss, Option<u8>), Failure> {
    let mut reader = LogReader::open(path, EVERYTHING).map_err(|error| refused(&error))?;
    reader.keep_all_runs_packed();
    let mut loss = Loss::default();
    let mut code = None;
    let walked = walk(&mut reader, |step| {
        match step {
            Step::Frame(_, found, _) => {
                loss.count(found.position, &found.header, found.payload, Position(promised));
            }
            // A torn frame is not an entry; the entries after it still count.
            Step::Problem(problem) => {
                if verbose {
                    complain(&format_args!("not counted: {problem}"));
                }
                code = code.max(Some(if problem.to.is_some() { EXIT_FINDINGS } else { EXIT_DONE }));
            }
        }
        Ok(ControlFlow::Continue(()))
    });
    walked.map_err(|error| Failure::failed(error).at(path))?;
    Ok((loss, code))
}

fn print(
    out: &mut dyn Write,
    json: bool,
    path: &Path,
    loss: Loss,
    is_complete: bool,
    promised: Option<u64>,
) -> io::Result<()> {
    let (file, path) = (path.display(), escape::path(path));
    let note = if is_complete { "" } else { "; the count is incomplete" };
    if json {
        let mut object = loss_json(&loss);
        object["promised_entries"] = json!(promised);
        object["file"] = json!(file.to_string());
        if !is_complete {
            object["incomplete"] = json!(true);
        }
        json_line(out, &object)
    } else if let Some(promised_entries) = promised {
        writeln!(out, "{path}: {}{note}", Loss { promised_entries, ..loss })
    } else {
        let totals = loss.totals();
        writeln!(
            out,
            "{path}: {totals}; unknown how many were acknowledged (no Q-1122 event){note}"
        )
    }
}
