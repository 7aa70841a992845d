//! `quorate-log export`: writes entries as JSON lines, CSV or a packet capture.

use std::io::{self, Write};

use clap::ValueEnum;
use serde_json::{Map, Value, json};

use quorate::cli::failure::Outcome;
use quorate::frame::run::is_inner;
use quorate::frame::{Kind, Predecessor};
use quorate::io::log_reader::{IgnoredCommands, LogReader};
use quorate::runtime::terminal::complain;
use quorate::text::escape;
use quorate::types::{Generation, GroupId};

use crate::args::Source;
use crate::decode::{Commands, Fields, fields};
use crate::dump::{Look, say_end};
use crate::ignored::marked;
use crate::list::{Entry, Listing, Visit};
use crate::pcap;
use crate::problem::Problem;
use crate::render::{hex, json_line, pair, time_text};
use crate::select::{client_sequence_of, session_of};

/// Version of the lines of `--format jsonl`.
pub(crate) const EXPORT_VERSION: u64 = 1;

/// Export entries as JSON lines, CSV or a packet capture
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log export cluster/node-0 --format jsonl > log.jsonl
  quorate-log export cluster/node-0 --format csv --kind command -n 100")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// Output format
    #[arg(long, short, value_name = "FORMAT", default_value = "jsonl")]
    format: Format,
    #[command(flatten)]
    listing: Listing,
    #[command(flatten)]
    look: Look,
}

/// The output format.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// A header line, then one line per entry with every byte; `import` rebuilds the log from it
    Jsonl,
    /// One row per entry, with text escaped for spreadsheets
    Csv,
    /// The UDP datagrams that would carry each entry, at the entry's timestamp
    Pcap,
}

pub(crate) fn run(args: &Args) -> Outcome {
    args.look.read(&args.source, |out, show, reader| export(out, args, show, reader))
}

fn export(
    out: &mut dyn Write,
    args: &Args,
    show: Commands<'_>,
    reader: &mut LogReader,
) -> io::Result<u8> {
    let show = Commands { json: args.format != Format::Csv, whole: true, ..show };
    let listing = match args.format {
        Format::Csv => args.listing.clone(),
        Format::Jsonl | Format::Pcap => args.listing.with_padding(),
    };
    let (log, ignored) = (About::of(reader), reader.ignored_commands());
    let mut writer = Writer { format: args.format, show, log, ignored, begun: false };
    match args.format {
        Format::Csv => writeln!(out, "{CSV_HEADING}")?,
        Format::Pcap => {
            reader.keep_all_runs_packed();
            pcap::begin(out)?;
        }
        Format::Jsonl => {}
    }
    let listed = listing.list(out, true, reader, &mut writer)?;
    out.flush()?;
    if let Some(end) = listed.end {
        say_end(reader, end);
    }
    Ok(listed.code)
}

/// The properties of a log that its entries do not record.
struct About {
    group: u64,
    segment_bytes: u64,
    commit: Option<u64>,
    /// Generation before each segment.
    generations: Vec<(u64, Generation)>,
}

impl About {
    fn of(reader: &LogReader) -> Self {
        let headers = reader.segments().iter().filter_map(|segment| segment.header.ok());
        Self {
            group: reader.group().0,
            segment_bytes: reader.segment_bytes(),
            commit: reader.commit().map(|commit| commit.position().0),
            generations: headers.map(|h| (h.before.position.0, h.generation)).collect(),
        }
    }

    /// The generation in the header of the segment that holds `position`.
    fn generation(&self, position: u64) -> Generation {
        let below = self.generations.iter().filter(|(base, _)| *base <= position);
        below.max_by_key(|(base, _)| *base).map_or(Generation::default(), |(_, found)| *found)
    }

    /// The first line of an export, which has what `import` needs besides the entries.
    fn line(&self, before: Predecessor) -> Value {
        json!({
            "quorate_log": EXPORT_VERSION,
            "group": format!("{:016x}", self.group),
            "segment_bytes": self.segment_bytes,
            "generation": format!("{:016x}", self.generation(before.position.0).to_u64()),
            "position": before.position.0,
            "sequence": before.sequence.0,
            "term": before.term.0,
            "chain": format!("{:08x}", before.chain.0),
            "commit": self.commit,
        })
    }
}

struct Writer<'a> {
    format: Format,
    show: Commands<'a>,
    log: About,
    ignored: IgnoredCommands,
    begun: bool,
}

impl Visit for Writer<'_> {
    fn entry(&mut self, out: &mut dyn Write, entry: Entry<'_>) -> io::Result<bool> {
        if !self.begun && self.format == Format::Jsonl {
            writeln!(out, "{}", self.log.line(entry.before))?;
        }
        self.begun = true;
        let mut details =
            || marked(&mut self.ignored, &entry.found, fields(&entry.found, self.show));
        match self.format {
            Format::Jsonl => jsonl_line(out, details(), &entry)?,
            Format::Csv => csv_line(out, details(), &entry)?,
            Format::Pcap => {
                let position = entry.found.position.0;
                let before = self.log.generation(position);
                if let Some(opened) = entry.found.leadership(before) {
                    self.log.generations.push((position, opened.generation));
                }
                let generation = self.log.generation(position);
                pcap::frame(out, GroupId(self.log.group), generation, &entry.found)?;
            }
        }
        Ok(entry.found.header.kind() != Some(Kind::Padding))
    }

    /// JSON lines get a line that `import` refuses. The other formats have no place for it.
    fn problem(&mut self, out: &mut dyn Write, problem: &Problem) -> io::Result<()> {
        if self.format == Format::Jsonl {
            return json_line(out, &problem.json());
        }
        complain(problem);
        Ok(())
    }
}

fn jsonl_line(out: &mut dyn Write, details: Fields, entry: &Entry<'_>) -> io::Result<()> {
    let found = &entry.found;
    let header = &found.header;
    let detail: Map<_, _> =
        details.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    let mut line = json!({
        "position": found.position.0,
        "sequence": header.sequence().0,
        "term": header.term().0,
        "time_ns": header.timestamp().0,
        "time": time_text(header.timestamp()),
        "kind": header.kind().map_or("unknown", Kind::name),
        "length": header.length(),
        "chain": format!("{:08x}", header.chain().0),
        "payload": hex(found.payload),
        "detail": detail,
    });
    if is_inner(entry.after.position) {
        line["run_continues"] = true.into();
    }
    json_line(out, &line)
}

const CSV_HEADING: &str =
    "position,sequence,term,time_ns,time,kind,length,chain,session,client_sequence,detail,payload";

fn csv_line(out: &mut dyn Write, details: Fields, entry: &Entry<'_>) -> io::Result<()> {
    let found = &entry.found;
    let header = &found.header;
    let optional = |number: Option<u64>| number.map_or(String::new(), |number| number.to_string());
    let detail: Vec<_> = details
        .into_iter()
        .filter(|(key, _)| !matches!(*key, "session" | "client_sequence"))
        .map(|(key, value)| pair(key, &value))
        .collect();
    let cells = [
        found.position.to_string(),
        header.sequence().to_string(),
        header.term().to_string(),
        header.timestamp().0.to_string(),
        time_text(header.timestamp()),
        header.kind().map_or("unknown", Kind::name).to_owned(),
        header.length().to_string(),
        format!("{:08x}", header.chain().0),
        optional(session_of(found)),
        optional(client_sequence_of(found)),
        escape::cell(&detail.join(" ")),
        hex(found.payload),
    ];
    // A writer on `out` itself would flush it after each row.
    let mut row = csv::Writer::from_writer(Vec::new());
    row.write_record(cells)?;
    row.flush()?;
    out.write_all(row.get_ref())
}
