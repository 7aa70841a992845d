//! `slow`: lists a period's slowest commands by cause.

use std::cmp::Reverse;
use std::io::{self, Write};
use std::path::PathBuf;

use quorate_admin::telemetry::slow_files::SlowRecord;
use quorate_admin::terminal::complain;
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE};
use quorate_base::text::counted;
use quorate_base::types::{Nanos, Timestamp};
use quorate_replica::waits::Cause;
use quorate_sdk::config::{Settings, units};

use super::{Recorders, hold_sentence, sentence, to_json};
use crate::failure::{Failure, Outcome, with_output};
use crate::log::parse::time;
use crate::log::render::{json_line, time_text};

/// List the slowest commands of a period, by what they waited for
///
/// A leader records every batch of entries that takes 1 ms or more, in its own data directory. Pass an entry to `trace` to
/// see its command. Exits with 3 if a node cannot be read.
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log slow cluster/node-0 --since '1 hour ago'
  quorate-log slow cluster --over 100ms -n 20 --json"))]
pub struct Args {
    /// Data directory of a node, or the directory of a local cluster
    path: Option<PathBuf>,
    /// Start at this time: 2026-11-22T09:30:00Z, 09:30 (today, UTC) or "2 hours ago"
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Timestamp>,
    /// End at this time
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,
    /// Leave out shorter waits, in milliseconds or with a unit
    #[arg(long, value_name = "TIME", default_value = "1", value_parser = units::milliseconds)]
    over: u64,
    /// Show this many batches for each cause
    #[arg(short = 'n', long, value_name = "N", default_value_t = 5)]
    limit: usize,
    #[command(flatten)]
    recorders: Recorders,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

impl Args {
    pub fn lacks_nodes(&self) -> bool {
        self.path.is_none() && self.recorders.or_from_environment().is_empty()
    }
}

/// `settings` are those of the node to read if the arguments name no directory.
pub fn run(args: &Args, settings: Option<&Settings>) -> Outcome {
    let path = args.path.as_deref().or(settings.map(|settings| &*settings.node.data_dir));
    match path {
        Some(path) if !path.is_dir() => return Err(Failure::usage("not a directory").at(path)),
        None if args.lacks_nodes() => {
            return Err(Failure::usage("name a data directory, or pass --remote"));
        }
        _ => {}
    }
    let period = args.since.map_or(0, |time| time.0)..args.until.map_or(u64::MAX, |time| time.0);
    if period.is_empty() {
        return Err(Failure::usage("--since must be earlier than --until"));
    }
    let recorders =
        if path.is_some() { &args.recorders } else { &args.recorders.or_from_environment() };
    let mut all = recorders.collect(path, None, &period)?;
    if let Some(path) = path.filter(|_| all.nodes + all.failures == 0) {
        let why = "no node has run here; backups and archives hold no timings";
        return Err(Failure::finding(why).at(path));
    }
    all.records.retain(|it| it.batch.longest_ns() >= args.over.saturating_mul(Nanos::MILLISECOND));
    all.records.sort_by_key(|it| Reverse(it.batch.longest_ns()));
    if all.records.is_empty() && all.nodes > 0 {
        let nodes = counted(all.nodes, "node");
        complain(&format_args!(
            "found no such batch on {nodes}; a node records them only while it leads"
        ));
    }
    let code = if all.failures > 0 { EXIT_FAILURE } else { EXIT_DONE };
    with_output(|out| print(out, args, &all.records).map(|()| code))
}

/// `records` start with the slowest, and so do the causes.
fn print(out: &mut dyn Write, args: &Args, records: &[SlowRecord]) -> io::Result<()> {
    let mut causes = Cause::ALL;
    causes.sort_by_cached_key(|cause| records.iter().position(|it| it.batch.cause() == *cause));
    for cause in causes {
        let own: Vec<_> = records.iter().filter(|it| it.batch.cause() == cause).collect();
        if !own.is_empty() && !args.json {
            let holds = own.iter().filter(|it| it.held().is_some()).count() as u64;
            let sizes = own.iter().map(|it| it.batch.last.saturating_sub(it.batch.first));
            let entries = sizes.fold(own.len() as u64 - holds, u64::saturating_add);
            let counts = [(entries, "entry"), (holds, "hold")].into_iter().filter(|it| it.0 > 0);
            let counts: Vec<_> = counts.map(|(count, noun)| counted(count, noun)).collect();
            writeln!(out, "{}: {}", cause.name(), counts.join(", "))?;
        }
        for record in own.into_iter().take(args.limit) {
            if args.json {
                json_line(out, &to_json(record))?;
                continue;
            }
            let batch = &record.batch;
            if let Some(held) = record.held() {
                let time = time_text(Timestamp(batch.began()));
                writeln!(out, "  {time}  {}", hold_sentence(record, held, batch.unread_ns))?;
                continue;
            }
            let time = time_text(Timestamp(batch.received));
            let text = sentence(record, batch.measured_ns());
            write!(out, "  {time}  entry {} {text}", batch.first)?;
            match batch.last.saturating_sub(batch.first) {
                0 => writeln!(out)?,
                more => writeln!(out, ", with {more} more behind it")?,
            }
        }
    }
    Ok(())
}
