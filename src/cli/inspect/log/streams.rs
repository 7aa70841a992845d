//! `quorate-log streams` and `quorate-log messages`: list, verify and dump output streams.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::failure::{Failure, Outcome, with_output};
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS};
use quorate_base::frame::output::StreamName;
use quorate_base::text::counted;
use quorate_base::text::escape;
use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::output::inspect::{Damage, Inspection, StreamSummary, inspect};

use crate::log::args::Source;
use crate::log::printer::Printer;
use crate::log::render::{hex, json_line, table};

/// The output files to read.
#[derive(clap::Args)]
struct Files {
    /// Data directory of a node
    path: PathBuf,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// List or verify the output streams that a node has stored
///
/// Reads every output file and checks its checksums, numbering and index. Exits with 3 if a file is corrupt. A running node
/// writes its messages within about 100 ms.
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log streams cluster/node-0
  quorate-log streams cluster/node-0 --verify --json"))]
pub struct Streams {
    #[command(flatten)]
    files: Files,
    /// Print only the problems and a verdict; exit with 1 if the last write is incomplete
    #[arg(long)]
    verify: bool,
}

/// Print the stored messages of an output stream
///
/// Exits with 1 if the stream is unknown or the node lacks a requested message, and with 3 if a file is corrupt.
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log messages cluster/node-0 commands
  quorate-log messages cluster/node-0 @alice --from 100 -n 20 --json"))]
pub struct Messages {
    #[command(flatten)]
    files: Files,
    /// Name of a public stream, or @ and the name of an identity
    stream: StreamName,
    /// Start at this message number [default: the oldest stored]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    from: Option<u64>,
    /// Stop after this many messages
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
}

/// Reads the output files beside a log.
fn read(
    path: &Path,
    visit: impl FnMut(StreamName, u64, &[u8]) -> bool,
) -> Result<Inspection, Failure> {
    // Opening the log explains a wrong path, and yields the CPU to a running node.
    Source::at(path).open()?;
    if !path.is_dir() {
        return Err(Failure::usage("output streams are read from a data directory").at(path));
    }
    inspect(&BesideDisk::new(path), visit).map_err(|error| {
        Failure::failed(format_args!("cannot read the output files: {error}")).at(path)
    })
}

pub fn streams(args: &Streams) -> Outcome {
    let found = read(&args.files.path, |_, _, _| true)?;
    let json = args.files.json;
    with_output(|out| {
        if args.verify {
            return verify(out, json, &found);
        }
        let titles = ["STREAM", "FIRST", "LAST", "MESSAGES", "BYTES", "HOLES"];
        let mut rows = vec![titles.map(str::to_owned).to_vec()];
        for (name, stream) in &found.streams {
            let first = stream.ranges.first().map(|range| range.0);
            let last = stream.next - 1;
            let count = count(stream);
            let bytes = stream.bytes;
            let holes = holes(stream);
            if json {
                let line = json!({
                    "stream": name.as_str(),
                    "first": first,
                    "last": last,
                    "messages": count,
                    "bytes": bytes,
                    "holes": holes,
                });
                json_line(out, &line)?;
            } else {
                let first = first.map_or("-".to_owned(), |first| first.to_string());
                let numbers = [last, count, bytes, holes.len() as u64].map(|n| n.to_string());
                rows.push([name.to_string(), first].into_iter().chain(numbers).collect());
            }
        }
        if !json {
            table(out, &rows, &["STREAM"])?;
        }
        report_corruption(out, json, &found)
    })
}

fn count(stream: &StreamSummary) -> u64 {
    stream.ranges.iter().map(|(first, last)| last - first + 1).sum()
}

/// The first and last number of each missing range after the oldest stored message.
fn holes(stream: &StreamSummary) -> Vec<(u64, u64)> {
    let starts = stream.ranges.iter().skip(1).map(|range| range.0).chain([stream.next]);
    let between = stream.ranges.iter().zip(starts).map(|(range, next)| (range.1 + 1, next - 1));
    between.filter(|(first, last)| first <= last).collect()
}

fn verify(out: &mut dyn Write, json: bool, found: &Inspection) -> io::Result<u8> {
    found.damage.iter().try_for_each(|damage| print_damage(out, json, damage))?;
    let (verdict, code) = match &found.damage[..] {
        [] => ("good", EXIT_DONE),
        [only] if only.torn_tail => ("torn", EXIT_FINDINGS),
        _ => ("damage", EXIT_FAILURE),
    };
    let segments = found.segments;
    let streams = found.streams.len();
    let problems = found.damage.len();
    let messages: u64 = found.streams.values().map(count).sum();
    if json {
        let summary = json!({
            "verified": "streams",
            "verdict": verdict,
            "segments": segments,
            "streams": streams,
            "messages": messages,
            "position": found.position.0,
            "problems": problems,
        });
        json_line(out, &summary)?;
    } else {
        writeln!(
            out,
            "streams: {verdict}: {} of {} in {}, {}",
            counted(messages, "message"),
            counted(streams, "stream"),
            counted(segments, "segment"),
            counted(problems, "problem")
        )?;
    }
    Ok(code)
}

/// An incomplete last write is normal beside a running node, and is left out.
fn report_corruption(out: &mut dyn Write, json: bool, found: &Inspection) -> io::Result<u8> {
    let mut code = EXIT_DONE;
    for damage in found.damage.iter().filter(|damage| !damage.torn_tail) {
        print_damage(out, json, damage)?;
        code = EXIT_FAILURE;
    }
    Ok(code)
}

fn print_damage(out: &mut dyn Write, json: bool, damage: &Damage) -> io::Result<()> {
    let Damage { file, offset, problem, .. } = damage;
    if json {
        json_line(out, &json!({"file": file, "offset": offset, "problem": problem}))
    } else {
        writeln!(out, "! {file} at offset {offset}: {}", escape::text(problem))
    }
}

pub fn messages(args: &Messages) -> Outcome {
    let path = &args.files.path;
    let json = args.files.json;
    let wanted = args.stream;
    let printer = Printer::of(path);
    with_output(|out| {
        let mut next = args.from;
        let mut left = args.limit.unwrap_or(u64::MAX);
        let mut code = EXIT_DONE;
        let mut written = Ok(());
        let found = read(path, |stream, number, bytes| {
            if stream != wanted || next.is_some_and(|next| number < next) {
                return true;
            }
            if let Some(first) = next.filter(|&next| next < number) {
                (code, written) = (EXIT_FINDINGS, print_hole(out, json, first, number - 1));
            }
            if written.is_ok() {
                written = print_message(out, json, stream, number, bytes, &printer);
            }
            (next, left) = (Some(number + 1), left - 1);
            written.is_ok() && left > 0
        })?;
        written?;
        let stream = found.streams.get(&wanted);
        if let Some((first, stream)) = next.zip(stream)
            && left > 0
            && first < stream.next
        {
            print_hole(out, json, first, stream.next - 1)?;
            code = EXIT_FINDINGS;
        }
        code = code.max(report_corruption(out, json, &found)?);
        if stream.is_none() && code == EXIT_DONE {
            let unknown = Failure::finding(format_args!("there is no stream {wanted}")).at(path);
            return Err(unknown
                .hint(crate::program::spelled("`quorate-log streams` lists the streams"))
                .into());
        }
        Ok(code)
    })
}

fn print_hole(out: &mut dyn Write, json: bool, first: u64, last: u64) -> io::Result<()> {
    if json {
        json_line(out, &json!({"problem": "not stored", "first": first, "last": last}))
    } else {
        writeln!(out, "! messages {first} to {last} are not stored on this node")
    }
}

fn print_message(
    out: &mut dyn Write,
    json: bool,
    stream: StreamName,
    number: u64,
    bytes: &[u8],
    printer: &Printer,
) -> io::Result<()> {
    let text = escape::printable(bytes);
    let readable = printer.message(stream, bytes);
    if json {
        let mut line = json!({"stream": stream.as_str(), "number": number, "payload": hex(bytes), "text": text});
        if let Some(value) = printer.exact_message(stream, bytes) {
            line["message"] = value;
        }
        if let Some(value) = readable.filter(|value| *value != line["message"]) {
            line["readable"] = value;
        }
        json_line(out, &line)
    } else if let Some(value) = readable {
        // A declared stream prints as JSON even if its messages are strings.
        match value.as_str().filter(|_| printer.exact_message(stream, bytes).is_none()) {
            Some(text) => writeln!(out, "{number} {}", escape::text(text)),
            None => writeln!(out, "{number} {}", escape::json(&value.to_string())),
        }
    } else if let Some(text) = text {
        writeln!(out, "{number} {text}")
    } else {
        writeln!(out, "{number} 0x{}", hex(bytes))
    }
}
